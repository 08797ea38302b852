//! Grains without types, and ractor actors that are hosted as grains.

use std::future::Future;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill::ractor::{Actor, ActorProcessingErr, ActorRef};
use gristmill::{
    ActivationEpoch, ActivationId, Answer, Call, ClusterActor, ClusterConfig, ClusterContext, ClusterIdentity,
    DeactivationReason, ErrorCode, Grain, GrainContext, GrainError, GrainRef, HostedCall, Kind, KindName, OnPanic,
    Reply, RequestError, Shutdown,
};
use tokio::task::AbortHandle;

/// Implements only what has no default.
struct Echo;

impl Grain for Echo {
    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Ok(Reply::encoded(call.name(), call.data()))
    }
}

/// Implements all of it, with the signatures of the trait.
struct Inspector {
    sum: i64,
}

impl Grain for Inspector {
    fn on_activate(&mut self, context: &GrainContext) -> impl Future<Output = Result<(), GrainError>> + Send {
        let identity: &ClusterIdentity = context.identity();
        assert_eq!(identity.kind, "inspector");
        let (activation, epoch): (ActivationId, ActivationEpoch) = (context.activation(), context.epoch());
        assert!(activation.get() > 0 && epoch.get() > 0);
        async { Ok(()) }
    }

    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        let left: Option<Duration> = call.time_left();
        assert!(left.is_some_and(|left| left <= Duration::from_secs(2)));
        let traceparent: Option<&str> = call.traceparent();
        assert_eq!(traceparent, Some("00-1-1-01"));
        match call.name() {
            name if call.is::<String>() => {
                assert_eq!(name, "google.protobuf.StringValue");
                if call.decode::<String>()? == "panic" {
                    panic!("told to");
                }
                context.stop();
                Reply::empty()
            }
            _ => {
                let data: Bytes = call.data();
                self.sum += call.decode::<i64>()?;
                assert!(!data.is_empty());
                let work: AbortHandle = context.spawn(async { std::future::pending().await });
                work.abort();
                let cluster: &ClusterContext = context.cluster();
                let echo: i64 = cluster.request(("echo", "a"), self.sum).await?;
                Reply::message(&echo)
            }
        }
    }

    async fn on_deactivate(&mut self, reason: DeactivationReason, _: &GrainContext) {
        match reason {
            DeactivationReason::Idle
            | DeactivationReason::Stopped
            | DeactivationReason::OwnershipMoved
            | DeactivationReason::ShuttingDown
            | DeactivationReason::Panicked
            | DeactivationReason::Unresponsive
            | DeactivationReason::Unspecified => {}
            _ => {}
        }
        let word: &'static str = reason.as_str();
        assert_eq!(word, reason.to_string());
    }
}

/// A ractor actor with a message of its own.
struct Adder;

enum Message {
    Call(HostedCall),
}

impl From<HostedCall> for Message {
    fn from(call: HostedCall) -> Self {
        Self::Call(call)
    }
}

impl Actor for Adder {
    type Msg = Message;
    type State = i64;
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<Message>, context: Arc<GrainContext>) -> Result<i64, ActorProcessingErr> {
        assert_eq!(context.identity().kind, "adder");
        Ok(0)
    }

    async fn handle(&self, _: ActorRef<Message>, message: Message, sum: &mut i64) -> Result<(), ActorProcessingErr> {
        let Message::Call(call) = message;
        let (amount, answer): (i64, Answer) = call.open(|call, answer| (call.decode().unwrap(), answer));
        *sum += amount;
        answer.send(Reply::message(sum));
        Ok(())
    }
}

fn kinds() -> [Kind; 3] {
    let inspector: Kind = Kind::new("inspector", || Inspector { sum: 0 })
        .mailbox(NonZeroUsize::new(10).unwrap())
        .on_panic(OnPanic::Keep)
        .idle_after(Duration::from_secs(10))
        .activation_timeout(Duration::from_secs(10))
        .turn_timeout(Duration::from_secs(10));
    let name: &KindName = inspector.name();
    assert_eq!(name.as_str(), "inspector");
    let adder: Kind = Kind::actor("adder", || Adder).on_panic(OnPanic::Deactivate).on_panic(OnPanic::default());
    let echo = Kind::new(String::from("echo"), || Echo).idle_after(None).activation_timeout(None).turn_timeout(None);
    [inspector, adder, echo]
}

#[tokio::test]
async fn grains_are_called_by_name() {
    let builder = kinds().into_iter().fold(ClusterConfig::builder("grains"), |builder, kind| builder.kind(kind));
    let (cluster, context) = ClusterActor::start_member(builder.build().unwrap()).await.unwrap();
    let echo: Result<String, RequestError> = context.request(("echo", "a"), "hello".to_owned()).await;
    assert_eq!(echo, Ok("hello".into()));
    let told: Result<(), RequestError> = context.notify(("echo", "a"), 1_i64).await;
    assert_eq!(told, Ok(()));
    let sum: Result<i64, RequestError> = context.request(ClusterIdentity::new("adder", "a"), 2_i64).await;
    assert_eq!((sum, context.request(("adder", "a"), 3_i64).await), (Ok(2), Ok(5_i64)));

    let grain: GrainRef = context.grain(("inspector", "a"));
    let grain: GrainRef = grain.deadline(Duration::from_secs(2)).idempotent().traceparent("00-1-1-01");
    let identity: &ClusterIdentity = grain.identity();
    assert_eq!(identity.to_string(), "inspector/a");
    assert_eq!(grain.request(4_i64).await, Ok(4_i64));
    let panicked: Result<(), RequestError> = grain.request(String::from("panic")).await;
    assert!(matches!(panicked, Err(RequestError::Rejected(error)) if error.code == ErrorCode::Panicked));
    assert_eq!(grain.request(4_i64).await, Ok(8_i64), "OnPanic::Keep");
    assert_eq!(grain.request(String::from("stop")).await, Ok(()));
    assert_eq!(grain.request(4_i64).await, Ok(4_i64), "it was activated anew");
    let ended: Result<(), RequestError> = grain.deactivate().await;
    assert_eq!((ended, grain.request(4_i64).await), (Ok(()), Ok(4_i64)));

    let echo = context.grain(("echo", "a"));
    let answer: Result<Reply, RequestError> = echo.request_encoded("any.Name", Bytes::from_static(b"any")).await;
    let answer = answer.unwrap();
    let (name, data): (&str, Bytes) = (answer.name(), answer.data());
    assert_eq!((name, &*data), ("any.Name", &b"any"[..]));
    assert_eq!(echo.notify(1_i64).await, Ok(()));
    assert_eq!(echo.notify_encoded(String::from("any.Name"), Bytes::new()).await, Ok(()));
    cluster.shutdown(Shutdown::graceful(Duration::from_secs(5))).await.unwrap();
}
