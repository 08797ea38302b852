//! A grain that holds one piece of work in a given status, until the test releases it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::{CallError, Turn};
use gristmill_testkit::World;
use serde::{Deserialize, Serialize};
use tokio::sync::SetOnce;

use crate::harness::{Work, crash};

/// How long scheduled and sleeping work waits.
pub(super) const DELAY: Duration = Duration::from_secs(60 * 60);

const CASES: Topic<Case> = Topic::durable("cases");

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Status {
    Scheduled,
    /// Behind a slow durable call.
    Waiting,
    Running,
    Sleeping,
    Failing,
    CrashBackoff,
    DeadLetter,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Case {
    pub(super) work: Work,
    pub(super) status: Status,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Effect {
    Result,
    Fallback,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("refused")]
pub(super) struct Refused;

/// An external service that keeps each case in its status.
pub(super) struct Script {
    world: World,
    /// Ends the slow requests.
    pub(super) unblocked: SetOnce<()>,
    /// Ends failures, crashes and refusals.
    pub(super) repaired: SetOnce<()>,
    requests: Mutex<Vec<(Case, String)>>,
}

impl Case {
    pub(super) fn name(self) -> String {
        format!("{:?}-{:?}", self.work, self.status)
    }
}

impl Script {
    pub(super) fn new(world: &World) -> Arc<Self> {
        let world = world.clone();
        Arc::new(Self { world, unblocked: SetOnce::new(), repaired: SetOnce::new(), requests: Mutex::default() })
    }

    /// The idempotency key of each request.
    pub(super) fn keys(&self, case: Case) -> Vec<String> {
        self.requests.lock().unwrap().iter().filter(|(of, _)| *of == case).map(|(_, key)| key.clone()).collect()
    }

    async fn request(&self, case: Case, key: String) -> Result<(), CallError> {
        self.requests.lock().unwrap().push((case, key));
        match case.status {
            _ if self.repaired.initialized() => {}
            Status::Running => *self.unblocked.wait().await,
            Status::Failing => return Err(CallError::failed("the service is down")),
            Status::CrashBackoff => crash(&self.world).await,
            _ => {}
        }
        Ok(())
    }

    fn approve(&self, case: Case) -> Result<(), Refused> {
        if case.status == Status::DeadLetter && !self.repaired.initialized() { Err(Refused) } else { Ok(()) }
    }
}

/// Receives the effects of the case with its name.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Observer {
    effects: Vec<Effect>,
}

#[gristmill::grain]
impl Observer {
    pub(super) fn add(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(super) fn effects(&self) -> Vec<Effect> {
        self.effects.clone()
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Holder {}

#[gristmill::grain]
impl Holder {
    pub(super) fn subscribe(&mut self, turn: &Turn<Self>, case: Case) {
        turn.subscribe(&CASES.with_key(case.name()));
    }

    pub(super) fn submit(&mut self, turn: &Turn<Self>, case: Case) {
        if case.status == Status::Waiting {
            turn.send(turn.me().block());
        }
        let delay = if case.status == Status::Scheduled { DELAY } else { Duration::from_millis(100) };
        let sent = match (case.work, case.status) {
            (Work::DurableCall, _) => turn.send(turn.me().perform(case)),
            (Work::ScheduledCall, _) => turn.after(delay).send(turn.me().perform(case)),
            (Work::Job, Status::Scheduled | Status::Waiting) => turn.after(delay).send(turn.me().run(case)),
            (Work::Job, _) => turn.send(turn.me().run(case)),
            (Work::Subscription, _) => return turn.publish(&CASES.with_key(case.name()), &case),
        };
        if case.status != Status::DeadLetter {
            sent.or(ObserverClient::new(turn, case.name()).add(Effect::Fallback));
        }
    }

    async fn block(&mut self, script: &Arc<Script>) {
        script.unblocked.wait().await;
    }

    async fn perform(&mut self, turn: &Turn<Self>, script: &Arc<Script>, case: Case) -> Result<(), CallError<Refused>> {
        script.request(case, turn.id()).await?;
        script.approve(case)?;
        send_result(turn, case);
        Ok(())
    }

    #[call(subscriber)]
    async fn consume(&mut self, turn: &Turn<Self>, script: &Arc<Script>, case: Case) -> Result<(), CallError<Refused>> {
        self.perform(turn, script, case).await
    }

    async fn run(job: &Job<Self>, script: &Arc<Script>, case: Case) -> Result<(), Refused> {
        job.step("request", |step| async move { Ok(script.request(case, step.key).await?) }).await;
        script.approve(case)?;
        if case.status == Status::Sleeping {
            job.sleep("pause", DELAY).await;
        }
        job.update("finish", move |_, turn| send_result(turn, case)).await;
        Ok(())
    }
}

fn send_result(turn: &Turn<Holder>, case: Case) {
    turn.send(ObserverClient::new(turn, case.name()).add(Effect::Result));
}

/// The version of a [`Holder`] that has none of its methods yet.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct OldHolder {}

#[gristmill::grain(kind = "holder")]
impl OldHolder {
    fn block(&mut self) {}
}
