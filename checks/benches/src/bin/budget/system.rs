//! The member of `tests/memory_limit.rs`, with the system's allocator.

mod member;

fn main() {
    member::run();
}
