//! The caller's side of an [atomic call](gristmill_core::transaction::atomic).
//!
//! # The path of a call
//! 1. `grain/struct_grain/client/parts.rs` collects the requests, and later gives the results their types. This module
//!    sorts them. `attempts.rs` activates their grains, and sends attempts to the first one as `+atomic`
//!    (`call/atomic.rs`).
//! 2. At each grain, `grain/cell/atomic.rs` waits for earlier commits, checks the key, and runs the method as a turn.
//!    `core/src/transaction/atomic/visit.rs` decides on keys and answers.
//! 3. `core/src/transaction/machine/parts.rs` turns the part into a write instead of a commit. In
//!    `persistence/driver/participant/`, `next.rs` passes that to the next grain, or after the last one to `commit.rs`.
//!    If the answer is late, `wait.rs` probes or cancels the attempt, and `grain/cell/atomic/caller.rs` answers.
//! 4. `persistence/driver/participant.rs` gives the answer to the machine, which keeps, undoes or fences the part. The
//!    answer then returns to the previous grain.
//!
//! # Together with other features
//! - The caller holds no grain while it activates them. A kind with interceptors runs no hook before these have
//!   accepted the part. They see it once in the first attempt, and up to twice in each retry.
//! - A read, a refusal or a duplicate is answered after a check of the grain's version. A deactivation waits up to 1 s
//!   for that check. After that the outcome is unknown, and the caller retries if that is safe.
//! - A grain that is stopped by force fences its write first. The shutdown of the caller's node waits for all attempts,
//!   within its grace period.
//! - A part without a record leaves a receipt, which expires a day after `idempotency_retention`. A condition creates
//!   no record, except on a custom backend, which may be unable to lock a missing one.
//! - At-most-once messages of different parts have no order.

mod attempts;
pub(crate) mod hop;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::transaction::atomic::{self, Mode};
use gristmill_core::transaction::{RefusalLog, scoped_key};
use gristmill_messages::Payload;
use smol_str::SmolStr;
use tokio::time::Instant;

use self::attempts::Attempts;
use super::GrainRef;
use super::message::Expect;
use super::retry::shed;
use crate::call::atomic::{AtomicCall, LaterPart, is_refusal};
use crate::call::metadata::{Values, WithMetadata};
use crate::call::request_error::RequestError;
use crate::call::{CallMode, ErrorCode, GrainError, Reply, Running, json};
use crate::node::InternalCaller;
use crate::node::context::ClusterContext;
use crate::telemetry::warn_throttled;

/// The method in errors, spans and metrics.
const METHOD: &str = "atomically";

/// The call of one grain.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) grain: Arc<GrainRef>,
    pub(crate) method: &'static str,
    pub(crate) arguments: Payload,
    pub(crate) is_read: bool,
}

/// Parts that can form an atomic call, in the order of their visits.
pub(crate) struct Plan {
    cluster: ClusterContext,
    parts: Vec<Part>,
    /// The index of each part among the caller's arguments.
    pub(crate) order: Vec<usize>,
}

/// What the caller has set for the whole call.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) key: Option<SmolStr>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) metadata: Values,
    /// Set for the step of a job, with its earlier failures. Its key has no scope, so that a deploy cannot change it.
    pub(crate) step_failures: Option<u32>,
}

impl Plan {
    pub(crate) fn new(cluster: &ClusterContext, parts: Vec<Part>) -> Result<Self, RequestError> {
        for part in &parts {
            part.check(cluster)?;
        }
        let grains: Vec<_> = parts.iter().map(|part| part.grain.identity()).collect();
        let order = atomic::order(&grains).map_err(|error| invalid(error.to_string()))?;

        let mut unsorted: Vec<_> = parts.into_iter().map(Some).collect();
        let parts = order.iter().filter_map(|index| unsorted.get_mut(*index)?.take()).collect();
        Ok(Self { cluster: cluster.clone(), parts, order })
    }

    /// Whether the grains after the first seem to be active.
    fn are_located(&self) -> bool {
        self.parts.iter().skip(1).all(|part| hop::is_located(&part.grain))
    }

    fn mode(&self) -> Mode {
        Mode::of(self.parts.iter().map(|part| part.is_read))
    }

    /// Makes attempts until the deadline. Returns the JSON array of the results, in the order of the visits.
    pub(crate) async fn run(&self, options: &Options) -> Result<Bytes, RequestError> {
        let Some(first) = self.parts.first() else { return Ok(Bytes::from_static(b"[]")) };
        if Running::is_turn() {
            let problem = "a change cannot call `atomically`, because its own state would not be included: send a job \
                           that calls `job.atomically`, or use durable calls";
            return Err(RequestError::Rejected(GrainError::new(ErrorCode::FailedPrecondition, problem)));
        }

        let mut observed = first.grain.observe(self.cluster.current_node(), METHOD, Expect::Reply, Instant::now());
        let trace = observed.span.as_ref().map_or(&*first.grain.trace, |span| &span.context);
        match self.call(options, SmolStr::new(trace)).await {
            Ok(reply) => {
                observed.succeeded();
                Ok(reply.data())
            }
            Err(error) => Err(observed.failed(&first.grain, METHOD, error)),
        }
    }

    async fn call(&self, options: &Options, trace: SmolStr) -> Result<Reply, RequestError> {
        // A shutdown waits for the call, also between its attempts.
        let _in_flight = self.cluster.current_node().begin_call().ok_or(RequestError::NotRunning)?;
        if self.cluster.current_node().cpu.sheds(|| (!InternalCaller::is_current()).then(|| self.timeout(options))) {
            return shed().await;
        }
        let mut call = self.message(options)?;
        // A step that has failed may need the longer wait limits at once.
        call.attempt = options.step_failures.unwrap_or(0).saturating_mul(2);
        let is_idempotent = call.has_key() || self.parts.iter().all(|part| part.is_read || part.grain.idempotent);
        let number = call.has_key().then(|| Running::with_keyed_calls(RefusalLog::begin)).flatten();
        let attempts = Attempts::new(&self.cluster, call, trace, self.timeout(options));
        let mut attempts = attempts.ok_or_else(|| invalid("it has no parts".into()))?;

        let answer = attempts.run(is_idempotent, self.are_located()).await;
        if let (Some(key), Err(RequestError::Rejected(error))) = (&options.key, &answer)
            && is_refusal(error)
        {
            Box::pin(attempts.copy_refusal(error)).await;
            if let Some(number) = number {
                attempts.note_refusal(number, key, error);
            }
        }
        answer
    }

    /// Builds the message, in which all parts are still later ones.
    fn message(&self, options: &Options) -> Result<AtomicCall, RequestError> {
        options.metadata.check(METHOD)?;
        let mode = self.mode();
        let mut call = AtomicCall { mode: mode.into(), job_depth: Running::job_depth(), ..AtomicCall::default() };
        call.order = self.order.iter().map(|index| *index as u32).collect();
        call.checks_absence = mode == Mode::Commit && self.parts.iter().any(|part| part.is_read);
        if let Some(key) = options.key.as_ref().filter(|_| mode == Mode::Commit) {
            let scope = self.scope(options);
            if options.step_failures.is_none() {
                self.report_ignored_scope(&scope);
            }
            call.key = scoped_key(&scope, key);
            call.digest = self.digest();
        }

        for (part, index) in self.parts.iter().zip(&self.order) {
            let owns_key = atomic::owns_key(*index, options.step_failures.is_some());
            let stores_key = call.has_key();
            let grain = part.grain.identity().clone();
            call.later_parts.push(LaterPart { grain, call: part.to_wire(&options.metadata)?, stores_key, owns_key });
        }
        Ok(call)
    }

    /// The scope of the idempotency key, which belongs to the caller's first argument.
    fn scope<'a>(&'a self, options: &'a Options) -> Vec<(&'a str, &'a str)> {
        if options.step_failures.is_some() {
            return Vec::new();
        }
        let mut scope = BTreeMap::from_iter(options.metadata.idempotency_scope());
        for (part, _) in self.parts.iter().zip(&self.order).filter(|(_, index)| **index == 0) {
            scope.extend(part.grain.metadata.idempotency_scope());
        }
        scope.into_iter().collect()
    }

    /// Two callers with the same key would otherwise take each other's calls for duplicates, without a trace.
    fn report_ignored_scope(&self, scope: &[(&str, &str)]) {
        for part in &self.parts {
            let own = part.grain.metadata.idempotency_scope();
            if let Some((key, _)) = own.into_iter().find(|entry| !scope.contains(entry)) {
                return warn_throttled!(
                    self.cluster.current_node(),
                    grain = %part.grain.identity(),
                    method = part.method,
                    key,
                    "an atomic call ignores the idempotency scope of a later part; set it on the whole call"
                );
            }
        }
    }

    fn digest(&self) -> Bytes {
        let arguments: Vec<_> = self.parts.iter().map(|part| json::canonical(&part.arguments)).collect();
        let parts = self.parts.iter().zip(&arguments);
        let parts = parts.map(|(part, arguments)| (part.grain.identity(), part.method, arguments.as_slice()));
        Bytes::copy_from_slice(&atomic::digest(parts))
    }

    fn timeout(&self, options: &Options) -> Duration {
        let shortest = || self.parts.iter().filter_map(|part| part.grain.timeout).min();
        let inherited = || Some(Running::deadline()?.saturating_duration_since(Instant::now()));
        options
            .timeout
            .or_else(shortest)
            .or_else(inherited)
            .unwrap_or(self.cluster.current_node().config.request_timeout)
    }
}

impl Part {
    fn check(&self, cluster: &ClusterContext) -> Result<(), RequestError> {
        let Self { grain, method, .. } = self;
        grain.identity.validate()?;
        if grain.has_key() {
            return Err(invalid(format!("`{method}` has an idempotency key: set it on the atomic call instead")));
        }
        if grain.cluster.current_node().config.name != cluster.current_node().config.name {
            return Err(invalid(format!("`{method}` is for another cluster: an atomic call covers only one")));
        }
        Ok(())
    }

    fn to_wire(&self, shared: &Values) -> Result<WithMetadata, RequestError> {
        let Self { grain, method, arguments, .. } = self;
        // The caller may be a read that a turn of this grain awaits, which would deadlock.
        let destination = || grain.cluster.current_node().destination(&grain.identity);
        let context = Running::context_for(grain.cluster.id(), &grain.identity, CallMode::Turn, "", destination);
        context.map_err(|path| RequestError::CallCycle { path })?;

        grain.metadata.check(method)?;
        let metadata = grain.inherit_metadata(&grain.metadata.inheriting(shared), method)?;
        Ok(metadata.with_call(method, arguments.into()))
    }
}

fn invalid(problem: String) -> RequestError {
    RequestError::InvalidArguments { method: METHOD.into(), problem }
}
