//! How members find each other.

use gristmill::{
    Address, ClusterActor, ClusterConfig, ClusterProvider, Discovery, Member, MemoryProvider, ProviderError,
    ProviderFuture, SeedNodes, Shutdown, StartError, StaticList,
};

use crate::is;

/// Implements only what has no default.
#[derive(Debug)]
struct Alone;

impl ClusterProvider for Alone {
    fn start_client(&self, discovery: Discovery) -> ProviderFuture<'_> {
        discovery.report(Vec::<Address>::new());
        Box::pin(async { Ok(()) })
    }
}

/// Implements all of it.
#[derive(Debug)]
struct Reports(Vec<Address>);

impl ClusterProvider for Reports {
    fn start_member<'a>(&'a self, member: &'a Member, discovery: Discovery) -> ProviderFuture<'a> {
        let discovery: Discovery = discovery.clone();
        discovery.report(self.0.iter().cloned().chain([member.address.clone()]).collect());
        Box::pin(async move {
            tokio::spawn(async move { discovery.closed().await });
            Ok(())
        })
    }

    fn start_client(&self, _: Discovery) -> ProviderFuture<'_> {
        Box::pin(async { Err(ProviderError::Backend("no clients".into())) })
    }

    fn shutdown(&self, graceful: bool) -> ProviderFuture<'_> {
        is::<bool>(graceful);
        Box::pin(async { Ok(()) })
    }
}

#[tokio::test]
async fn providers_bring_members_together() {
    let config = |provider: Reports| ClusterConfig::builder("providers").provider(provider).build().unwrap();
    let alone = ClusterConfig::builder("providers").provider(Alone).build().unwrap();
    let (first, context) = ClusterActor::start_member(alone).await.unwrap();
    let there = || vec![context.address().clone()];
    let (second, other) = ClusterActor::start_member(config(Reports(there()))).await.unwrap();
    assert_eq!(other.topology().members().len(), 2);
    let client = ClusterActor::start_client(config(Reports(there()))).await;
    assert!(matches!(client, Err(StartError::Provider(ProviderError::Backend(text))) if text == "no clients"));
    second.shutdown(Shutdown::graceful(std::time::Duration::from_secs(5))).await.unwrap();

    let seeds: SeedNodes = SeedNodes::new(there());
    let client = ClusterConfig::builder("providers").provider(seeds).build().unwrap();
    let (client, _) = ClusterActor::start_client(client).await.unwrap();
    client.shutdown(Shutdown::immediate()).await.unwrap();
    first.shutdown(Shutdown::immediate()).await.unwrap();
}

#[tokio::test]
async fn a_wrong_provider_says_why() {
    let start = async |provider: StaticList| {
        ClusterActor::start_member(ClusterConfig::builder("providers").provider(provider).build().unwrap()).await
    };
    match start(StaticList::new(["localhost:1"])).await {
        Err(StartError::Provider(ProviderError::NotListed { address })) => is::<Address>(address),
        other => panic!("{other:?}"),
    }
    let registry: MemoryProvider = MemoryProvider::new();
    let provider: MemoryProvider = registry.node();
    let config = ClusterConfig::builder("providers").provider(provider).build().unwrap();
    let (member, _) = ClusterActor::start_member(config.clone()).await.unwrap();
    let again = ClusterActor::start_client(config).await;
    assert!(matches!(again, Err(StartError::Provider(ProviderError::AlreadyRunning))));
    member.shutdown(Shutdown::immediate()).await.unwrap();
}
