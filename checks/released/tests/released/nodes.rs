//! The start and the end of a node.

use std::io;
use std::time::Duration;

use gristmill::ractor::concurrency::JoinHandle;
use gristmill::ractor::{Actor, ActorRef, RpcReplyPort};
use gristmill::{
    Address, Cluster, ClusterActor, ClusterArguments, ClusterConfig, ClusterContext, ClusterMessage, ClusterState,
    ConfigError, FenceReason, JoinError, NotRunning, ProviderError, SeedFailure, Shutdown, ShutdownError, StartError,
    Unhealthy,
};

use crate::is;

fn config() -> ClusterConfig {
    ClusterConfig::builder("nodes").build().unwrap()
}

#[tokio::test]
async fn a_member_and_a_client_start_and_end() {
    let started: Result<(Cluster, ClusterContext), StartError> = ClusterActor::start_member(config()).await;
    let (member, context) = started.unwrap();
    let seeds = [context.address().clone()];
    let client = ClusterConfig::builder("nodes").seeds(seeds).build().unwrap();
    let started: Result<(Cluster, ClusterContext), StartError> = ClusterActor::start_client(client).await;
    let (client, client_context) = started.unwrap();
    assert_eq!(client_context.address().as_str(), "");
    let ended: Result<(), ShutdownError> = client.shutdown(Shutdown::immediate()).await;
    assert_eq!(ended, Ok(()));

    let actor: &ActorRef<ClusterMessage> = member.actor();
    assert!(actor.get_name().is_none());
    let graceful: Shutdown = Shutdown::graceful(Duration::from_secs(5));
    assert_eq!(member.shutdown(graceful).await, Ok(()));
    let ended: Result<(), ShutdownError> = member.ended().await;
    assert_eq!((ended, context.health()), (Ok(()), Err(Unhealthy::NotRunning)));
}

#[tokio::test]
async fn a_node_is_a_ractor_actor() {
    let arguments: ClusterArguments = ClusterArguments::member(config());
    let (node, ended): (ActorRef<ClusterMessage>, JoinHandle<()>) =
        Actor::spawn(None, ClusterActor, arguments).await.unwrap();
    let context: ClusterContext = ractor::call!(node, ClusterMessage::Context).unwrap();
    let client = ClusterConfig::builder("nodes").seeds([context.address().clone()]).build().unwrap();
    let (client, _) = Actor::spawn(None, ClusterActor, ClusterArguments::client(client)).await.unwrap();
    for node in [client, node] {
        let down = |reply: RpcReplyPort<Result<(), ShutdownError>>| {
            ClusterMessage::Shutdown(Shutdown::graceful(Duration::from_secs(5)), reply)
        };
        assert_eq!(node.call(down, None).await.unwrap().unwrap(), Ok(()));
    }
    ended.await.unwrap();
}

/// The actor can be part of a user's own type.
#[derive(Default)]
struct Supervised(ClusterActor);

impl Supervised {
    async fn state(&self, me: ActorRef<ClusterMessage>, arguments: ClusterArguments) -> ClusterState {
        self.0.pre_start(me, arguments).await.unwrap()
    }
}

#[tokio::test]
async fn a_failed_start_says_why() {
    let (member, context) = ClusterActor::start_member(config()).await.unwrap();
    let taken = ClusterConfig::builder("nodes").listen(context.address().as_str()).build().unwrap();
    match ClusterActor::start_member(taken).await {
        Err(StartError::Listen { address, source }) => {
            let _: (String, io::Error) = (address, source);
        }
        other => panic!("{other:?}"),
    }
    let other = ClusterConfig::builder("other").seeds([context.address().clone()]).build().unwrap();
    match ClusterActor::start_member(other).await {
        Err(StartError::Join(JoinError::Refused { address, reason })) => {
            let (address, _): (Address, String) = (address, reason);
            assert_eq!(&address, context.address());
        }
        other => panic!("{other:?}"),
    }
    let without_seeds = ClusterActor::start_client(config()).await;
    assert!(matches!(without_seeds, Err(StartError::Provider(ProviderError::NoSeeds))));
    member.shutdown(Shutdown::immediate()).await.unwrap();
}

/// What each error tells.
fn start_error(error: StartError) {
    match error {
        StartError::Config(error) => is::<ConfigError>(error),
        StartError::Listen { address, source } => is::<(String, io::Error)>((address, source)),
        StartError::Provider(error) => is::<ProviderError>(error),
        StartError::Join(error) => join_error(error),
        StartError::NoMember(reason) => is::<String>(reason),
        StartError::Part { part, reason } => is::<(&'static str, String)>((part, reason)),
        _ => {}
    }
}

fn join_error(error: JoinError) {
    match error {
        JoinError::NoSeedAnswered { failures } => {
            for (address, failure) in failures {
                is::<Address>(address);
                match failure {
                    SeedFailure::Silent
                    | SeedFailure::NotReady
                    | SeedFailure::CutOff
                    | SeedFailure::Undecided
                    | SeedFailure::ShuttingDown => {}
                    SeedFailure::Absent(why) | SeedFailure::Unreachable(why) | SeedFailure::Refused(why) => {
                        is::<String>(why);
                    }
                    _ => {}
                }
            }
        }
        JoinError::NotReached { address, by } => is::<(Address, Vec<Address>)>((address, by)),
        JoinError::Refused { address, reason } => is::<(Address, String)>((address, reason)),
        JoinError::Blocked { address, reason, retry_after } => {
            is::<(Address, String, Duration)>((address, reason, retry_after));
        }
        _ => {}
    }
}

fn shutdown_error(error: ShutdownError) {
    match error {
        ShutdownError::Fenced(reason) => is::<FenceReason>(reason),
        ShutdownError::PartFailed { part, reason } => is::<(&'static str, String)>((part, reason)),
        ShutdownError::CutOff { grains } => is::<usize>(grains),
        ShutdownError::Stuck { part } => is::<&'static str>(part),
        ShutdownError::Aborted => {}
        _ => {}
    }
}

#[test]
fn errors_can_be_made_and_taken_apart() {
    start_error(StartError::NoMember("none".into()));
    start_error(StartError::from(ConfigError::clone(&ClusterConfig::builder("").build().unwrap_err())));
    start_error(StartError::from(ProviderError::NoSeeds));
    start_error(StartError::from(JoinError::NoSeedAnswered { failures: vec![] }));
    shutdown_error(ShutdownError::Aborted);
    match Unhealthy::NotRunning {
        Unhealthy::NotRunning => {}
        Unhealthy::Fenced(reason) => is::<FenceReason>(reason),
        Unhealthy::Isolated(reason) => is::<String>(reason),
        _ => {}
    }
    let NotRunning = NotRunning;
}
