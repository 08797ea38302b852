use std::num::NonZeroU64;

use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, Payload};
use ractor::ActorProcessingErr;
use tokio::sync::mpsc;

use super::*;
use crate::call::Origin;
use crate::{ClusterActor, ClusterConfig, Kind, Shutdown, Timing};

/// Forwards its calls to the test.
struct Keeper(mpsc::UnboundedSender<HostedCall>);

impl Actor for Keeper {
    type Msg = HostedCall;
    type State = ();
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<HostedCall>, _: Arc<GrainContext>) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<HostedCall>, call: HostedCall, (): &mut ()) -> Result<(), ActorProcessingErr> {
        drop(self.0.send(call));
        Ok(())
    }
}

#[tokio::test]
async fn actor_with_a_call_to_answer_is_not_idle() {
    let config = ClusterConfig::builder("hosted").timing(Timing::test()).build().unwrap();
    let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
    let context = GrainContext::new(
        Arc::new(ClusterIdentity::new("keeper", "a")),
        ActivationId::new(NonZeroU64::MIN),
        ActivationEpoch::new(1),
        context,
    );
    let (calls, mut kept) = mpsc::unbounded_channel();
    let other = calls.clone();
    let second = Duration::from_secs(1);
    let settings = Kind::actor("keeper", move || Keeper(other.clone())).idle_after(second).settings();
    let handle = HostedHandle::start(settings, context, Keeper(calls));
    let sweeps = || [handle.sweep(second), handle.sweep(second), handle.sweep(second)];
    assert_eq!(sweeps(), [false, true, true]);
    let deliver = || {
        let message = "test".into();
        let data = Payload::default();
        let reply = ReplyTo::default();
        handle.deliver(Envelope { message, data, origin: Origin::default(), reply }).unwrap();
    };

    deliver();
    let call = kept.recv().await.unwrap();
    assert_eq!(sweeps(), [false; 3], "the call is unopened");
    let answer = call.open(|_, answer| answer);
    assert_eq!(sweeps(), [false; 3], "the call is unanswered");
    drop(answer);
    assert_eq!(sweeps(), [false, true, true]);

    deliver();
    drop(kept.recv().await.unwrap());
    assert_eq!(sweeps(), [false, true, true], "the call was dropped");
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
}

#[tokio::test]
async fn panic_counts_as_a_failure_of_the_member() {
    let (calls, mut kept) = mpsc::unbounded_channel();
    let kind = Kind::actor("keeper", move || Keeper(calls.clone()));
    let config = ClusterConfig::builder("hosted").timing(Timing::test()).kind(kind).build().unwrap();
    let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
    for panics in [false, true] {
        let grain = context.grain(("keeper", "a"));
        let call = kept.recv();
        let handle = async { tokio::spawn(call.await.unwrap().open(|_, answer| fail(answer, panics))).await };
        let (reply, handled) = tokio::join!(grain.request_encoded("test", Default::default()), handle);
        assert_eq!((reply.is_err(), handled.is_err()), (true, panics));
        let served = context.current_node().telemetry.statistics.served.totals();
        assert_eq!(served.iter().map(|it| it.calls.failures()).sum::<u64>(), u64::from(panics));
    }
    cluster.shutdown(Shutdown::immediate()).await.unwrap();

    async fn fail(answer: Answer, panics: bool) {
        assert!(!panics, "while it holds {answer:?}");
    }
}

/// Fails to start once for each of these errors.
struct Late(Arc<Mutex<Vec<ActorProcessingErr>>>);

impl Actor for Late {
    type Msg = HostedCall;
    type State = ();
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<HostedCall>, _: Arc<GrainContext>) -> Result<(), ActorProcessingErr> {
        lock(&self.0).pop().map_or(Ok(()), Err)
    }

    async fn handle(&self, _: ActorRef<HostedCall>, call: HostedCall, (): &mut ()) -> Result<(), ActorProcessingErr> {
        call.open(|_, answer| answer.send(Reply::empty()));
        Ok(())
    }
}

#[tokio::test]
async fn actor_start_is_retried_after_a_storage_outage() {
    let errors = Arc::new(Mutex::new(Vec::new()));
    let shared = Arc::clone(&errors);
    let kind = Kind::actor("late", move || Late(Arc::clone(&shared)));
    let config = ClusterConfig::builder("hosted").timing(Timing::test()).kind(kind).build().unwrap();
    let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
    let grain = context.grain(("late", "a")).deadline(Duration::from_secs(30));
    let outage = StorageError::Unavailable("outage".into());
    *lock(&errors) = vec![outage.clone().into(), GrainError::from(outage).into(), RequestError::Overloaded.into()];
    assert_eq!(grain.request::<_, ()>(()).await, Ok(()));

    grain.deactivate().await.unwrap();
    *lock(&errors) = vec![StorageError::NoStorage.into()];
    let failed = grain.request::<_, ()>(()).await;
    assert!(matches!(failed, Err(RequestError::NotDelivered { .. })), "{failed:?}");
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a runtime would wait for a task that has deadlocked")]
fn actor_may_ask_to_stop_while_a_message_is_admitted() {
    let ending = ActorEnding::new(false);
    let (done, returned) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let _admission = ending.admit();
        ending.end(Cause::StopRequested, Start::Deferred);
        done.send(ending.get().is_reset())
    });
    assert_eq!(returned.recv_timeout(Duration::from_secs(60)), Ok(true));
}
