//! The grain, its messages, and the configuration of both nodes.

use gristmill::{ClusterConfig, ClusterContext, ConfigError, GrainContext, GrainError, RequestError};

/// What a greeter can be asked.
#[gristmill::grain]
trait Greeter {
    async fn hello(&self, context: &GrainContext) -> Result<Greeting, GrainError>;
}

/// A virtual actor: it is called by its name, and no code creates it.
#[derive(Default)]
struct Polite;

impl Greeter for Polite {
    async fn hello(&self, context: &GrainContext) -> Result<Greeting, GrainError> {
        let name = context.identity().identity.clone();
        Ok(Greeting { name, member: context.cluster().address().to_string() })
    }
}

/// A member that hosts greeters. Without a seed it forms a cluster.
pub(crate) fn config(seed: Option<&str>) -> Result<ClusterConfig, ConfigError> {
    ClusterConfig::builder("two-node-example")
        .listen("127.0.0.1:0")
        .seeds(seed)
        .kind(Polite::kind(Polite::default))
        .build()
}

/// Calls the greeter of this name, and returns the address of its member.
pub(crate) async fn greet(cluster: &ClusterContext, name: &str) -> Result<String, RequestError> {
    let Greeting { name, member } = GreeterClient::new(cluster, name).hello().await?;
    println!("hello {name}, says the greeter at {member}");
    Ok(member)
}

/// A name whose greeter lives at `member`. Every node computes the same owner from the members alone.
pub(crate) fn name_at(cluster: &ClusterContext, member: &str) -> Option<&'static str> {
    const NAMES: [&str; 16] = [
        "ada", "bob", "carl", "dora", "emil", "fay", "gus", "hal", "ida", "jon", "kim", "leo", "mia", "ned", "olga",
        "pia",
    ];
    let owner = |name: &str| cluster.owner(("greeter", name)).map(|owner| owner.address.to_string());
    NAMES.into_iter().find(|name| owner(name).as_deref() == Some(member))
}

#[derive(Clone, PartialEq, prost::Message)]
struct Greeting {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    member: String,
}

/// For a topic, whose messages have names.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct News {
    #[prost(string, tag = "1")]
    pub(crate) text: String,
}

impl prost::Name for News {
    const PACKAGE: &'static str = "example";
    const NAME: &'static str = "News";
}
