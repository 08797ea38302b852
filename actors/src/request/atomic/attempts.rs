//! The attempts of an atomic call, and the messages that precede and follow them.

use std::iter::once;
use std::mem::take;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill_core::request::{Effect, Failure, NotDeliveredReason, Request};
use gristmill_core::transaction::atomic::{Mode, wait_limit};
use gristmill_core::transaction::derived_key;
use smol_str::SmolStr;
use tokio::time::{Instant, sleep};

use super::hop::Hop;
use crate::call::atomic::{AtomicCall, LaterPart, is_refusal, refused_part};
use crate::call::request_error::RequestError;
use crate::call::storage_error::is_shed_query;
use crate::call::{ErrorCode, GrainError, Reply};
use crate::node::context::ClusterContext;
use crate::request::GrainRef;
use crate::runtime::environment::random;
use crate::runtime::timer::deadline_in;

pub(super) struct Attempts<'a> {
    cluster: &'a ClusterContext,
    first: LaterPart,
    /// The message for the first part.
    call: AtomicCall,
    hop: Hop,
    trace: SmolStr,
    timeout: Duration,
    deadline: Instant,
}

/// The grains that are activated before an attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Activate {
    None,
    /// Those that are not in the PID cache.
    Unknown,
    /// The last attempt may have failed because that cache is out of date.
    All,
}

impl<'a> Attempts<'a> {
    /// All parts of `call` are still later ones. Returns `None` if it has none.
    pub(super) fn new(
        cluster: &'a ClusterContext,
        mut call: AtomicCall,
        trace: SmolStr,
        timeout: Duration,
    ) -> Option<Self> {
        let first = call.later_parts.first()?.clone();
        let hop = Hop::new(cluster, call.advance()?, trace.clone());
        Some(Self { cluster, first, call, hop, trace, timeout, deadline: deadline_in(timeout) })
    }

    /// Sends attempts to the first grain until one has a final answer, or no time is left.
    pub(super) async fn run(&mut self, is_idempotent: bool, are_located: bool) -> Result<Reply, RequestError> {
        let cluster = self.cluster;
        let clock = cluster.current_node().clock;
        let mut request =
            Request::new(clock.at(self.deadline), cluster.current_node().config.timing.retry, is_idempotent);
        let mut activate = if are_located { Activate::None } else { Activate::Unknown };
        loop {
            let error = match self.attempt(activate).await {
                Ok(reply) => return Ok(reply),
                Err(RequestError::DeadlineExceeded { .. }) => RequestError::DeadlineExceeded { after: self.timeout },
                Err(RequestError::Rejected(error)) if is_shed_query(&error) => RequestError::Overloaded,
                Err(error) if is_from_older_member(&error) && take(&mut self.call.checks_absence) => continue,
                Err(error) => error,
            };
            let earlier = request.maybe_ran();
            let attempts = request.attempts();
            // An outage would exhaust the retry budget. Admission control limits the attempts instead.
            let effect = failure_of(&error).map(|failure| request.handle(clock.now(), failure, random(), || true));
            let Some(Effect::Retry { after, .. }) = effect else {
                return Err(final_error(&self.call, error, earlier, attempts));
            };
            sleep(after).await;
            // A timer can fire late. An attempt without any time would replace a known outcome by an unknown one.
            if Instant::now() >= self.deadline {
                return Err(final_error(&self.call, error, earlier, attempts));
            }
            cluster.current_node().telemetry.metrics.atomic_retries.add_one();
            activate = Activate::All;
        }
    }

    /// Has the owner of the key store the refusal too. That is final already, so a busy owner is not awaited.
    pub(super) async fn copy_refusal(&self, refusal: &GrainError) {
        // An operator's retry of a job removes only the row in the first grain.
        if self.call.job_depth > 0 {
            return;
        }
        let mut parts = (1..).zip(&self.call.later_parts);
        let Some((position, owner)) = parts.find(|(_, part)| part.stores_key && part.owns_key) else { return };
        let (mut call, receiver) = self.call.for_one_grain(owner);
        call.skips_interceptors = refused_part(refusal).is_none_or(|refused| position <= refused);
        call.refusal = Some(Box::new(refusal.clone().into()));
        drop(Hop::new(self.cluster, receiver, self.trace.clone()).send(&call, self.wait_limit(1)).await);
    }

    /// Tells the calling job which row has the refusal, so that an operator's retry can remove it.
    pub(super) fn note_refusal(&self, number: u32, key: &str, refusal: &GrainError) {
        let AtomicCall { key: plain, digest, method, owns_key, .. } = &self.call;
        let stored_key = if *owns_key { plain.clone() } else { derived_key(plain, digest) };
        let grain = GrainRef::for_one_call(self.cluster.clone(), self.first.grain.clone());
        grain.note_refusal(number, method, key, &stored_key, refusal);
    }

    async fn attempt(&mut self, activate: Activate) -> Result<Reply, RequestError> {
        if activate != Activate::None {
            Box::pin(self.activate(activate)).await?;
        }
        self.call.attempt = self.call.attempt.saturating_add(1);
        self.hop.send(&self.call, self.deadline).await
    }

    /// Fails only if an activation is shed. The attempt meets any other error again, unless an earlier grain has an
    /// answer.
    async fn activate(&self, which: Activate) -> Result<(), RequestError> {
        let deadline = self.wait_limit(u32::MAX);
        let mut activations = Vec::new();
        for part in once(&self.first).chain(&self.call.later_parts) {
            let (mut call, receiver) = self.call.for_one_grain(part);
            call.only_activates = true;
            // An interceptor may count calls, so it sees a part only once unless there are retries.
            call.skips_interceptors = which != Activate::All;
            let mut hop = Hop::new(self.cluster, receiver, self.trace.clone());
            if which == Activate::All || !hop.is_located() {
                activations.push(async move {
                    let answer = hop.send(&call, deadline).await;
                    // A message that expires in a mailbox has the same error.
                    matches!(answer, Err(RequestError::Overloaded)) && Instant::now() < deadline
                });
            }
        }
        let is_shed = join_all(activations).await.contains(&true);
        if is_shed { Err(RequestError::Overloaded) } else { Ok(()) }
    }

    /// When a grain that begins to wait now would reach the limit of this attempt.
    fn wait_limit(&self, attempt: u32) -> Instant {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        deadline_in(wait_limit(attempt, remaining))
    }
}

/// Whether the last grain may have rejected a write that it does not know.
fn is_from_older_member(error: &RequestError) -> bool {
    matches!(error, RequestError::Rejected(error) if error.code == ErrorCode::Unimplemented && !error.is_unknown_call())
}

/// Returns `None` if another attempt would not help.
fn failure_of(error: &RequestError) -> Option<Failure> {
    match error {
        RequestError::Rejected(error) if error.code == ErrorCode::Aborted => {
            Some(Failure::NotDelivered(NotDeliveredReason::TryAgain, String::new()))
        }
        RequestError::Rejected(error) if error.may_have_committed() => {
            Some(Failure::UnknownOutcome(error.message.clone()))
        }
        RequestError::UnknownOutcome { detail } => Some(Failure::UnknownOutcome(detail.clone())),
        _ => None,
    }
}

/// An attempt that has stored nothing says nothing about an `earlier` one, unless it has the answer to the key.
fn final_error(call: &AtomicCall, error: RequestError, earlier: Option<Failure>, attempts: u32) -> RequestError {
    let is_refused = matches!(&error, RequestError::Rejected(error) if is_refusal(error));
    let is_answer = is_refused && (call.has_key() || call.mode() == Mode::Read);
    match (earlier, error) {
        (Some(Failure::UnknownOutcome(detail)), error) if !is_answer && !error.may_have_committed() => {
            RequestError::UnknownOutcome { detail: format!("{detail}; the last attempt has failed: {error}") }
        }
        (_, RequestError::Rejected(error)) if error.code == ErrorCode::Aborted => {
            let message = format!("{}; the deadline allows no more than these {attempts} attempts", error.message);
            RequestError::Rejected(GrainError { message, ..error })
        }
        (_, error) => error,
    }
}
