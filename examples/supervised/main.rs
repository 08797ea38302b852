//! A node under your own ractor supervisor, called with `context.request` and prost messages.
//!
//! The example kills the node, and the supervisor restarts it:
//!
//! ```text
//! $ cargo run --example supervised
//! supervisor: the node is up at 127.0.0.1:43001
//! hello ada; greetings so far: 1
//! hello bob; greetings so far: 2
//! supervisor: the node has stopped
//! supervisor: the node is up at 127.0.0.1:43002
//! hello carl; greetings so far: 1
//! greeter: deactivated gracefully
//! supervisor: the node has left the cluster
//! ok: supervised
//! ```
//!
//! This file is a complete program. In a crate of your own, it needs these dependencies:
//!
//! ```toml
//! gristmill = { path = "../gristmill/actors" } # re-exports ractor 0.16
//! prost = "0.14"
//! tokio = { version = "1", features = ["macros", "rt-multi-thread", "sync"] }
//! ```

use std::time::Duration;

use gristmill::ractor::{self, Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use gristmill::{
    Call, ClusterActor, ClusterArguments, ClusterConfig, ClusterContext, ClusterMessage, DeactivationReason, ErrorCode,
    Grain, GrainContext, GrainError, Kind, Reply, RequestError, Shutdown,
};
use tokio::sync::watch;

const RETRY_DELAY: Duration = Duration::from_secs(1);
const GRACE_PERIOD: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() -> Result<(), ActorProcessingErr> {
    // For a cluster, listen on fixed ports, and give every member, the first one too, the same
    // `.seeds(["127.0.0.1:7711", "127.0.0.1:7712", "127.0.0.1:7713"])`. A node that restarts without seeds forms a
    // cluster of its own, and runs duplicates of the grains until the others find it.
    let config = ClusterConfig::builder("supervised-example")
        .listen("127.0.0.1:0")
        .kind(Kind::new("greeter", Greeter::default))
        .on_stop(Shutdown::graceful(GRACE_PERIOD))
        .build()?;
    let (sender, mut contexts) = watch::channel(None);
    let (supervisor, stopped) = Actor::spawn(None, Supervisor { config, contexts: sender }, ()).await?;

    let context = next_context(&mut contexts).await?;
    assert_eq!(greet(&context, "ada").await?, 1);
    assert_eq!(greet(&context, "bob").await?, 2);
    assert!(matches!(greet(&context, "").await, Err(RequestError::Rejected(_))));

    for node in supervisor.get_children() {
        node.kill();
    }

    // A context belongs to one node, so callers need the new one. The grain's state was only in memory.
    let new_context = next_context(&mut contexts).await?;
    assert_eq!(greet(&context, "carl").await, Err(RequestError::NotRunning));
    assert_eq!(greet(&new_context, "carl").await?, 1);

    supervisor.stop(None);
    stopped.await?;
    println!("ok: supervised");
    Ok(())
}

/// Calls the grain of the kind `greeter` that is named `lobby`, and returns its number of greetings.
async fn greet(context: &ClusterContext, name: &str) -> Result<u32, RequestError> {
    let greeting: Greeting = context.request(("greeter", "lobby"), Hello { name: name.into() }).await?;
    println!("{}; greetings so far: {}", greeting.text, greeting.count);
    Ok(greeting.count)
}

/// Waits until the supervisor has started a node that this receiver has not seen.
async fn next_context(
    contexts: &mut watch::Receiver<Option<ClusterContext>>,
) -> Result<ClusterContext, ActorProcessingErr> {
    contexts.changed().await?;
    Ok(contexts.borrow_and_update().clone().ok_or("no node has started")?)
}

/// Keeps a node running, and shuts it down gracefully when it is stopped itself.
struct Supervisor {
    config: ClusterConfig,
    /// The context of the latest node.
    contexts: watch::Sender<Option<ClusterContext>>,
}

struct Restart;

impl Supervisor {
    /// Returns once the node has joined the cluster, or has given up. A `stop` of the supervisor waits for that.
    async fn start_node(&self, myself: &ActorRef<Restart>) -> Result<ActorRef<ClusterMessage>, ActorProcessingErr> {
        let arguments = ClusterArguments::member(self.config.clone());
        let (node, _) = Actor::spawn_linked(None, ClusterActor, arguments, myself.get_cell()).await?;
        let context = ractor::call!(node, ClusterMessage::Context)?;
        println!("supervisor: the node is up at {}", context.address());
        self.contexts.send_replace(Some(context));
        Ok(node)
    }
}

impl Actor for Supervisor {
    type Msg = Restart;
    /// The node, while it runs.
    type State = Option<ActorRef<ClusterMessage>>;
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<Restart>, (): ()) -> Result<Self::State, ActorProcessingErr> {
        Ok(Some(self.start_node(&myself).await?))
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Restart>,
        event: SupervisionEvent,
        node: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        // A node that was evicted, or lost a system actor, terminates rather than fails. It logs the reason with
        // `tracing`, and publishes it to `config.events()`.
        let (SupervisionEvent::ActorTerminated(child, ..) | SupervisionEvent::ActorFailed(child, _)) = event else {
            return Ok(());
        };
        if node.take_if(|node| node.get_id() == child.get_id()).is_some() {
            println!("supervisor: the node has stopped");
            myself.cast(Restart)?;
        }
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<Restart>,
        _: Restart,
        node: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match self.start_node(&myself).await {
            Ok(started) => *node = Some(started),
            Err(error) => {
                println!("supervisor: the node did not start: {error}");
                myself.send_after(RETRY_DELAY, || Restart);
            }
        }
        Ok(())
    }

    /// Without this, ractor would kill the node, and the other members would see a crash.
    async fn post_stop(&self, myself: ActorRef<Restart>, _: &mut Self::State) -> Result<(), ActorProcessingErr> {
        myself.stop_children_and_wait(None, None).await;
        println!("supervisor: the node has left the cluster");
        Ok(())
    }
}

/// An untyped grain, which receives every message in one method, like `Receive` in protoactor-go.
#[derive(Default)]
struct Greeter {
    count: u32,
}

impl Grain for Greeter {
    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        // Any other message is an error for the caller. To handle several, branch on `call.is::<Hello>()`.
        let Hello { name } = call.decode()?;
        if name.is_empty() {
            return Err(GrainError::new(ErrorCode::InvalidArgument, "the name is empty"));
        }
        self.count += 1;
        Reply::message(&Greeting { text: format!("hello {name}"), count: self.count })
    }

    /// Runs when the node is stopped, but not when it is killed.
    async fn on_deactivate(&mut self, _: DeactivationReason, _: &GrainContext) {
        println!("greeter: deactivated gracefully");
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct Hello {
    #[prost(string, tag = "1")]
    name: String,
}

// Requests and replies are sent with their names. prost-build generates these with `enable_type_names()`.
impl prost::Name for Hello {
    const PACKAGE: &str = "example";
    const NAME: &str = "Hello";
}

#[derive(Clone, PartialEq, prost::Message)]
struct Greeting {
    #[prost(string, tag = "1")]
    text: String,
    #[prost(uint32, tag = "2")]
    count: u32,
}

impl prost::Name for Greeting {
    const PACKAGE: &str = "example";
    const NAME: &str = "Greeting";
}
