//! Actors of the service, written as the enabled features of ractor require.

use std::sync::Arc;

use gristmill::{
    ClusterActor, ClusterArguments, ClusterConfig, ClusterMessage, GrainContext, HostedCall, Kind, Reply, Shutdown,
};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::Outcome;

/// An actor whose message type is `HostedCall`.
struct Echo;

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Echo {
    type Msg = HostedCall;
    type State = ();
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<HostedCall>, _: Arc<GrainContext>) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<HostedCall>, call: HostedCall, _: &mut ()) -> Result<(), ActorProcessingErr> {
        call.open(|call, answer| {
            answer.send(Reply::message(&call.decode::<i64>()?));
            Ok(())
        })
    }
}

/// An actor whose message type wraps a `HostedCall`.
struct Counter;

enum Count {
    Bonus(i64),
    Add(HostedCall),
}

#[cfg(feature = "cluster")]
impl ractor::Message for Count {}

impl From<HostedCall> for Count {
    fn from(call: HostedCall) -> Self {
        Self::Add(call)
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Counter {
    type Msg = Count;
    type State = i64;
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<Count>, _: Arc<GrainContext>) -> Result<i64, ActorProcessingErr> {
        Ok(0)
    }

    async fn handle(&self, myself: ActorRef<Count>, count: Count, sum: &mut i64) -> Result<(), ActorProcessingErr> {
        match count {
            Count::Bonus(bonus) => *sum += bonus,
            Count::Add(call) => call.open(|call, answer| {
                *sum += call.decode::<i64>()?;
                myself.cast(Count::Bonus(100)).map_err(|_| "the actor has stopped")?;
                answer.send(Reply::message(sum));
                Ok::<_, ActorProcessingErr>(())
            })?,
        }
        Ok(())
    }
}

pub async fn run() -> Outcome {
    let config = ClusterConfig::builder("shop").kind(Kind::actor("echo", || Echo));
    let config = config.kind(Kind::actor("counter", || Counter)).build()?;
    let (node, stopped) = Actor::spawn(None, ClusterActor, ClusterArguments::member(config)).await?;
    let context = ractor::call!(node, ClusterMessage::Context)?;
    // A serialized message, as `ractor_cluster` delivers it, must not stop an actor of the node.
    #[cfg(feature = "cluster")]
    for actor in ractor::registry::get_all_pids() {
        let variant = String::new();
        let args = b"text".to_vec();
        drop(actor.send_serialized(ractor::message::SerializedMessage::Cast { variant, args, metadata: None }));
    }
    assert_eq!(context.request::<_, i64>(("echo", "hall"), 7_i64).await?, 7);
    assert_eq!(context.request::<_, i64>(("counter", "visitors"), 5_i64).await?, 5);
    assert_eq!(context.request::<_, i64>(("counter", "visitors"), 5_i64).await?, 110);

    ractor::call!(node, ClusterMessage::Shutdown, Shutdown::immediate())??;
    Ok(stopped.await?)
}
