//! A hosted actor is idle only while it handles no message at all, unless its kind ignores ractor messages.

use std::sync::Arc;
use std::time::Duration;

use gristmill::ractor::{Actor, ActorProcessingErr, ActorRef, ActorStatus};
use gristmill::{GrainContext, HostedCall, Kind};
use gristmill_support::log::{capture_log, count_logged, take_log};
use gristmill_testkit::World;
use gristmill_testkit::internal::Internals as _;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::harness::{SECOND, eventually, run_with, without_database};

const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// An idle actor has stopped by then.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Gives out its address. The one with the name `stopping` stops in `pre_start`.
struct Consumer(mpsc::UnboundedSender<ActorRef<Work>>);

struct Work(Duration);

/// The call is never opened.
impl From<HostedCall> for Work {
    fn from(_: HostedCall) -> Self {
        Self(Duration::ZERO)
    }
}

impl Actor for Consumer {
    type Msg = Work;
    type State = ();
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, myself: ActorRef<Work>, context: Arc<GrainContext>) -> Result<(), ActorProcessingErr> {
        if context.identity().identity == "stopping" {
            context.stop();
        }
        Ok(self.0.send(myself)?)
    }

    async fn handle(&self, _: ActorRef<Work>, Work(duration): Work, (): &mut ()) -> Result<(), ActorProcessingErr> {
        if !duration.is_zero() {
            sleep(duration).await;
        }
        Ok(())
    }
}

async fn start(world: &World, name: &str) -> ActorRef<Work> {
    start_with(world, name, |kind| kind).await
}

async fn start_with(world: &World, name: &str, configure: fn(Kind) -> Kind) -> ActorRef<Work> {
    let (sender, mut actors) = mpsc::unbounded_channel();
    let kind = Kind::actor("consumer", move || Consumer(sender.clone())).idle_after(IDLE_TIMEOUT);
    world.start(1, [configure(kind)]).await.notify(("consumer", name), ()).await.unwrap();
    actors.recv().await.unwrap()
}

/// Sends a message at each interval. Returns the status of the actor after [`STOP_TIMEOUT`].
async fn feed(world: &World, actor: ActorRef<Work>, interval: Duration, work: Duration) -> ActorStatus {
    let feed = async move |_| {
        for _ in 0..STOP_TIMEOUT.as_millis() / interval.as_millis() {
            let _ = actor.cast(Work(work));
            sleep(interval).await;
        }
        actor.get_status()
    };
    world.spawn_on(0, feed).await.unwrap()
}

#[test]
fn ractor_messages_keep_an_actor_active() {
    run_with(without_database, async |world| {
        let actor = start(world, "a").await;
        assert_eq!(feed(world, actor.clone(), SECOND / 10, Duration::ZERO).await, ActorStatus::Running);
        eventually(world, STOP_TIMEOUT, "it is idle", async || actor.get_status() == ActorStatus::Stopped).await;
    });
}

#[test]
fn long_handler_keeps_an_actor_active() {
    run_with(without_database, async |world| {
        let actor = start(world, "a").await;
        assert_eq!(feed(world, actor, STOP_TIMEOUT, STOP_TIMEOUT).await, ActorStatus::Running);
    });
}

#[test]
fn ractor_messages_do_not_delay_a_stop_in_pre_start() {
    run_with(without_database, async |world| {
        let actor = start(world, "stopping").await;
        assert_eq!(feed(world, actor, SECOND / 10, Duration::ZERO).await, ActorStatus::Stopped);
    });
}

#[test]
fn kind_can_ignore_ractor_messages() {
    run_with(without_database, async |world| {
        let actor = start_with(world, "a", |kind| kind.idle_ignores_ractor_messages(true)).await;
        assert_eq!(feed(world, actor, SECOND / 10, Duration::ZERO).await, ActorStatus::Stopped);
    });
}

/// Feeds an actor for 4 idle timeouts at a time, and checks the number of warnings after each.
fn assert_warnings(configure: fn(Kind) -> Kind, expected: [usize; 4]) {
    capture_log();
    run_with(without_database, async move |world| {
        take_log();
        let actor = start_with(world, "a", configure).await;
        for count in expected {
            assert_eq!(feed(world, actor.clone(), SECOND, Duration::ZERO).await, ActorStatus::Running);
            assert_eq!(count_logged("idle_ignores_ractor_messages"), count);
        }
    });
}

#[test]
fn ractor_messages_alone_cause_one_warning() {
    assert_warnings(|kind| kind, [0, 0, 1, 1]);
}

#[test]
fn explicit_setting_causes_no_warning() {
    assert_warnings(|kind| kind.idle_ignores_ractor_messages(false), [0; 4]);
}
