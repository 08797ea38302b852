//! Further attempts, until there is an answer or [`gristmill_core::request`] gives up.

use std::time::Duration;

use gristmill_core::request::{Effect, Failure, NotDeliveredReason, Request, Unresolved};
use tokio::time::Instant;

use super::attempt::{Attempts, Expect, Stop};
use super::{GrainRef, RequestError, Undelivered};
use crate::call::{ErrorCode, KEYED, Reply};
use crate::sync::lock;

impl Attempts<'_> {
    /// Goes on after a first attempt without an answer.
    pub(super) async fn retry(&mut self, mut stop: Stop) -> Result<Reply, RequestError> {
        let node = &**self.grain.cluster.node();
        let mut view = node.view_applied.subscribe();
        let mut retries = Request::new(node.clock.at(self.deadline), node.config.timing.retry, self.idempotent);
        loop {
            // The node may have begun another life meanwhile.
            let pids = &self.grain.cluster.node().pids;
            let failure = match self.reconsider(stop) {
                Stop::Failed(failure) => failure,
                Stop::Final(RequestError::NotRunning) => {
                    let maybe_ran = retries.maybe_ran();
                    return Err(maybe_ran.map_or(RequestError::NotRunning, |ran| self.error(ran, 0)));
                }
                Stop::Final(RequestError::Rejected(error)) => {
                    // An earlier attempt may have run on a member that has the method.
                    let maybe_ran = retries.maybe_ran().filter(|_| error.is_unknown_call());
                    return Err(maybe_ran.map_or(RequestError::Rejected(error), |ran| self.error(ran, 0)));
                }
                Stop::Final(error) => return Err(error),
            };
            if let Some(kept) = &self.grain.kept {
                kept.store(None);
            }
            if matches!(failure, Failure::Unresolved(_)) {
                node.metrics.unresolved.add_one();
                self.tried.take().into_iter().for_each(|activation| pids.remove(self.grain.hash, activation));
            }
            let now = node.clock.now();
            // A one-way message waits for room, which adds no load.
            let may_add_load = || {
                matches!(self.expect, Expect::Nothing)
                    || lock(&node.retry_budget).withdraw(now, node.metrics.requests.get())
            };
            match retries.handle(now, failure, rand::random(), may_add_load) {
                Effect::GiveUp(failure) => return Err(self.error(failure, retries.attempts())),
                Effect::Retry { after, refresh } => {
                    node.metrics.retries.add_one();
                    if let (true, Some(tried)) = (refresh, self.tried) {
                        pids.remove(self.grain.hash, tried);
                    }
                    if !after.is_zero() {
                        // The next attempt may find another owner as soon as the topology changes.
                        drop(tokio::time::timeout(after, view.changed()).await);
                    }
                }
            }
            let begun = self.begin(Instant::now());
            stop = match self.finish(begun).await {
                Ok(reply) => return Ok(reply),
                Err(stop) => stop,
            };
        }
    }

    /// A call with a key is sent again if its grain does not know whether it was stored, and while the grain lives on a
    /// member of an older version.
    fn reconsider(&self, stop: Stop) -> Stop {
        let Stop::Final(RequestError::Rejected(error)) = stop else { return stop };
        let error = error.answered_by(&self.grain.identity);
        match error.code {
            ErrorCode::Aborted | ErrorCode::Unknown if self.grain.key.is_some() => {
                Failure::UnknownOutcome(error.message).into()
            }
            // Any other one comes from a method that has run.
            ErrorCode::Unimplemented
                if self.grain.key.is_some() && (error.is_unknown_call() || error.message.contains(KEYED)) =>
            {
                Failure::NotDelivered(NotDeliveredReason::TryAgain, error.message).into()
            }
            _ => Stop::Final(RequestError::Rejected(error)),
        }
    }

    pub(super) fn error(&self, failure: Failure, attempts: u32) -> RequestError {
        self.grain.error(failure, self.timeout, attempts)
    }
}

impl GrainRef {
    pub(super) fn error(&self, failure: Failure, after: Duration, attempts: u32) -> RequestError {
        let reason = match failure {
            Failure::NotDelivered(NotDeliveredReason::Overloaded | NotDeliveredReason::Expired, _)
            | Failure::Unresolved(Unresolved::Overloaded) => return RequestError::Overloaded,
            Failure::Unresolved(Unresolved::UnknownKind) => {
                return RequestError::UnknownKind { kind: self.identity.kind.as_str().into() };
            }
            Failure::UnknownOutcome(detail) => return RequestError::UnknownOutcome { detail },
            Failure::DeadlinePassed { sent: true } => return RequestError::DeadlineExceeded { after },
            Failure::DeadlinePassed { sent: false } => Undelivered::DeadlinePassed { after },
            Failure::NotDelivered(reason, detail) => Undelivered::Refused { reason, detail },
            Failure::Unresolved(reason) => Undelivered::Unresolved(reason),
        };
        RequestError::NotDelivered { reason, attempts }
    }
}
