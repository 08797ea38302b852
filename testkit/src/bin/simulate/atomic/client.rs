//! Performs a plan.

use std::convert::identity;
use std::time::Duration;

use gristmill::calls::MappedRequest;
use gristmill::{CallError, ClusterContext, ErrorCode, Kind, RequestError};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Host, Internals as _};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::account::{Account, AccountClient, Empty, REQUEST};
use super::plan::{Call, Grain, Method, Part, Plan, Round, Step, TIMEOUT};
use super::trace::{ExecutionId, FinishedRound, Read, Recorder, Reply, RequestId, SharedTrace};

/// A read that waits for a failed member must not keep later reads from reaching its successor.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone)]
struct Client {
    context: ClusterContext,
    recorder: Recorder,
}

pub(super) async fn perform(world: &World, plan: &Plan, trace: &SharedTrace) {
    let recorder = Recorder { world: world.clone(), trace: trace.clone() };
    let context = world.start(plan.members, [Kind::with::<Account>(recorder.clone())]).await;
    let client = Client { context, recorder };
    for round in &plan.rounds {
        client.perform_round(round).await;
    }
}

impl Client {
    async fn perform_round(&self, round: &Round) {
        let Recorder { world, trace } = &self.recorder;
        for grain in &round.funded {
            self.send(&Call::plain(Part::new(*grain, Method::Deposit)), TIMEOUT).await;
        }

        let start = self.recorder.note(format!("a round begins: {:?}", round.theme));
        world.inject_at_atomic_commit(round.faults_at_commit.clone());
        let steps = round.steps.iter().cloned().map(|(delay, step)| self.clone().perform_step(delay, step));
        JoinSet::from_iter(steps).join_all().await;
        world.inject_at_atomic_commit(Vec::new());
        world.await_recovery().await;
        let recovered = self.recorder.note("the cluster has recovered");

        for grain in &round.deleted {
            self.delete(*grain).await;
        }
        self.retry_calls(round).await;
        let parts = round.grains.iter().map(|grain| Part::new(*grain, Method::Deposit)).collect();
        self.send(&Call { parts, key: None, is_atomic: true }, TIMEOUT).await;

        let end = self.recorder.note("the round ends");
        trace.lock().rounds.push(FinishedRound { theme: round.theme, steps: start..recovered, end });
    }

    async fn perform_step(self, delay: Duration, step: Step) {
        sleep(delay).await;
        match step {
            Step::Send { call, from, timeout } => {
                if matches!(self.send_from(from, call.clone(), timeout).await, Reply::Returned(_)) {
                    JoinSet::from_iter(call.grains().map(|grain| self.clone().read(grain))).join_all().await;
                }
            }
            Step::Poll { grain, interval, duration } => {
                let end = Instant::now() + duration;
                while Instant::now() < end {
                    self.clone().read(grain).await;
                    if !interval.is_zero() {
                        sleep(interval).await;
                    }
                }
            }
            Step::Deactivate(grain) => drop(self.account(grain).as_ref().deactivate().await),
            Step::Delete(grain) => self.delete(grain).await,
            Step::Inject(fault) => self.recorder.world.inject(fault),
        }
    }

    /// Retries each call with a key in another order. One that is stored is then retried with other arguments.
    async fn retry_calls(&self, round: &Round) {
        let mut keys = Vec::new();
        for (_, step) in &round.steps {
            let Step::Send { call, .. } = step else { continue };
            let Some(key) = call.key.filter(|key| call.has_change() && !keys.contains(key)) else { continue };
            keys.push(key);

            let mut duplicate = call.clone();
            duplicate.parts.rotate_left(1);
            if let Reply::Returned(results) = self.send(&duplicate, TIMEOUT).await {
                self.send(&self.call_of(results[0]).with_other_arguments(), TIMEOUT).await;
            }
        }
    }

    fn call_of(&self, execution: ExecutionId) -> Call {
        let trace = self.recorder.trace.lock();
        trace.call_of(trace[execution].request).clone()
    }

    async fn send_from(&self, from: Option<Grain>, call: Call, timeout: Duration) -> Reply {
        let host =
            self.recorder.trace.lock().executions.iter().rfind(|it| Some(it.grain) == from).and_then(|it| it.host);
        let Some(Host::Member(member)) = host else { return self.send(&call, timeout).await };
        let recorder = self.recorder.clone();
        let task = move |context| async move { Self { context, recorder }.send(&call, timeout).await };
        self.recorder.world.spawn_on(member, task).await.unwrap_or(Reply::Unknown)
    }

    async fn send(&self, call: &Call, timeout: Duration) -> Reply {
        let id = self.recorder.begin_request(call);
        let result = self.request(id, call, timeout).await;
        let at = self.recorder.note(format!("{id:?} receives {result:?}"));
        let may_violate = call.parts.iter().any(|part| part.method == Method::Violate);
        let reply = match result {
            Ok(results) => Reply::Returned(results),
            Err(CallError::Refused(Empty(execution))) => Reply::Refused(execution),
            Err(error) if error.may_have_committed() => Reply::Unknown,
            Err(CallError::Failed(RequestError::Rejected(error))) if error.code == ErrorCode::InvalidArgument => {
                Reply::ReusedKey
            }
            Err(error) if error.is_final() && may_violate => Reply::ViolatedConstraint,
            Err(_) => Reply::Undone,
        };
        self.recorder.end_request(id, reply.clone(), at);
        reply
    }

    async fn request(
        &self,
        RequestId(id): RequestId,
        call: &Call,
        timeout: Duration,
    ) -> Result<Vec<ExecutionId>, CallError<Empty>> {
        if !call.is_atomic {
            let part = call.parts[0];
            return Ok(vec![self.account(part.grain).change(part).with(REQUEST, id as u64).deadline(timeout).await?]);
        }
        let parts: Vec<_> = call.parts.iter().map(|part| self.part(*part)).collect();
        let request = self.context.atomically(parts).with(REQUEST, id as u64).deadline(timeout);
        match call.key {
            Some(key) => request.once(key.to_string()).await,
            None => request.await,
        }
    }

    fn part(&self, part: Part) -> MappedRequest<ExecutionId, Empty> {
        let account = self.account(part.grain);
        if part.method.is_change() {
            account.change(part).map_refusal(identity)
        } else {
            account.inspect(part).map_refusal(identity)
        }
    }

    async fn read(self, grain: Grain) {
        let start = self.recorder.note(format!("reads {grain:?}"));
        if let Ok(found) = self.account(grain).state().deadline(READ_TIMEOUT).await {
            let end = self.recorder.note(format!("has read {found:?} in {grain:?}"));
            self.recorder.trace.lock().reads.push(Read { grain, found, period: start..end });
        }
    }

    /// The commits show whether it has succeeded.
    async fn delete(&self, grain: Grain) {
        drop(self.account(grain).close().await);
    }

    fn account(&self, grain: Grain) -> AccountClient {
        AccountClient::new(&self.context, grain.name())
    }
}
