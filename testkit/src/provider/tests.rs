use gristmill::discovery::{MemoryProvider, SeedNodes, StaticList};

use super::{ADDRESSES, check_provider, check_registry};

// proves CX-3.1
#[tokio::test]
async fn seed_nodes_pass_the_suite() {
    check_provider(|| SeedNodes::new(ADDRESSES)).await;
}

// proves CX-3.1
#[tokio::test]
async fn a_static_list_passes_the_suite() {
    check_provider(|| StaticList::new(ADDRESSES)).await;
}

// proves CX-3.1
#[tokio::test]
async fn memory_provider_passes_the_suite() {
    let registry = MemoryProvider::new();
    check_provider(|| registry.node()).await;
    check_registry(|| registry.node()).await;
}

#[tokio::test]
#[should_panic(expected = "3 members formed a cluster")]
async fn members_that_miss_each_other_fail_the_suite() {
    check_registry(MemoryProvider::new).await;
}
