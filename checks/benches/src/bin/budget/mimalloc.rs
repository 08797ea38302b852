//! The member of `tests/memory_limit.rs`, with mimalloc.

mod member;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    member::run();
}
