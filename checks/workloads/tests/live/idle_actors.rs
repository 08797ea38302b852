//! A hosted actor is idle only while it handles no message at all.

use std::sync::Arc;
use std::time::Duration;

use gristmill::ractor::{Actor, ActorProcessingErr, ActorRef, ActorStatus};
use gristmill::{GrainContext, HostedCall, Kind};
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
    let (sender, mut actors) = mpsc::unbounded_channel();
    let kind = Kind::actor("consumer", move || Consumer(sender.clone())).idle_after(IDLE_TIMEOUT);
    world.start(1, [kind]).await.notify(("consumer", name), ()).await.unwrap();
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
