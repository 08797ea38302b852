use gristmill::{ClusterActor, ClusterArguments, ClusterConfig};
use ractor::Actor;

#[inline(never)]
pub fn run(config: ClusterConfig) -> crate::Task {
    Box::pin(async move {
        let (_, ended) = Actor::spawn(None, ClusterActor, ClusterArguments::member(config)).await.ok()?;
        ended.await.ok()?;
        None
    })
}
