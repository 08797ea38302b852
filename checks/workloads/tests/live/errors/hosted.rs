//! The errors of hosted ractor actors.

use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use gristmill::ractor::{Actor, ActorProcessingErr, ActorRef};
use gristmill::{GrainContext, GrainError, HostedCall};

use super::*;
use crate::harness::MINUTE;

/// Its name says how it fails.
struct Consumer;

struct Name(String);

struct FailingChild;

impl Name {
    fn fail_in(&self, handler: &str) -> Result<(), ActorProcessingErr> {
        if self.0 == handler { Err(CAUSE.into()) } else { Ok(()) }
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        if self.0 == "drop" {
            bug();
        }
    }
}

impl Actor for Consumer {
    type Msg = HostedCall;
    type State = Name;
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<HostedCall>, context: Arc<GrainContext>) -> Result<Name, ActorProcessingErr> {
        let name = Name(context.identity().identity.clone());
        name.fail_in("pre_start")?;
        Ok(name)
    }

    async fn post_start(&self, _: ActorRef<HostedCall>, name: &mut Name) -> Result<(), ActorProcessingErr> {
        name.fail_in("post_start")
    }

    async fn post_stop(&self, _: ActorRef<HostedCall>, name: &mut Name) -> Result<(), ActorProcessingErr> {
        name.fail_in("post_stop")
    }

    async fn handle(
        &self,
        myself: ActorRef<HostedCall>,
        call: HostedCall,
        name: &mut Name,
    ) -> Result<(), ActorProcessingErr> {
        let answer = call.open(|_, answer| answer);
        match &*name.0 {
            "answer" => answer.send(Err(GrainError::internal(CAUSE))),
            "panic" => bug(),
            "hang" => pending().await,
            "child" => drop(Actor::spawn_linked(None, FailingChild, (), myself.get_cell()).await?),
            _ => myself.stop(None),
        }
        name.fail_in("handle")
    }
}

impl Actor for FailingChild {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn post_start(&self, _: ActorRef<()>, (): &mut ()) -> Result<(), ActorProcessingErr> {
        Err(CAUSE.into())
    }
}

fn consumer() -> Kind {
    Kind::actor("consumer", || Consumer)
}

async fn notify(context: &ClusterContext, name: &str) {
    context.grain(("consumer", name)).notify_encoded("poll", Bytes::new()).await.unwrap();
}

#[test]
fn each_failure_of_an_actor_is_reported() {
    for name in ["handle", "panic", "answer", "post_stop", "child", "drop"] {
        assert_reported_once(consumer, async |context| notify(context, name).await);
    }
}

#[test]
fn handler_that_times_out_is_reported() {
    run(async |world| {
        notify(&start(world, consumer().turn_timeout(SECOND)).await, "hang").await;
        assert_eq!(reported(world, "took longer than 1s").await, 1);
    });
}

#[test]
fn singleton_is_a_problem_as_long_as_it_fails() {
    for name in ["pre_start", "post_start"] {
        run(async |world| {
            start(world, consumer().singleton(name)).await;
            let before = reported(world, CAUSE).await;
            sleep(MINUTE + 10 * SECOND).await;
            assert!(reported(world, CAUSE).await > before);
        });
    }
}

#[test]
fn panic_of_a_factory_is_logged_with_its_text() {
    run(async |world| {
        start(world, Kind::actor("consumer", || -> Consumer { bug() }).singleton("main")).await;
        assert!(take_log().contains(CAUSE));
        reported(world, "the factory panicked").await;
    });
}
