//! What follows a part: the next grain, or after the last one the commit.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gristmill_core::request::Unresolved;
use gristmill_core::transaction::atomic::{self, Mode, WaitLimit};
use gristmill_core::transaction::{CommitError, Write};
use gristmill_storage::internal::Caller as StorageCaller;
use gristmill_storage::{Commit, Sql, StorageError};
use smol_str::SmolStr;
use tokio::time::{Instant, timeout};

use crate::call::atomic::write::PartWrite;
use crate::call::atomic::{AtomicCall, Receiver, too_large};
use crate::call::request_error::{RequestError, Undelivered};
use crate::call::storage_error::after_activation;
use crate::call::{ATOMIC, ErrorCode, GrainError, Origin, Reply};
use crate::persistence::driver::Driver;
use crate::request::atomic::Hop;
use crate::runtime::clock::milliseconds;
use crate::runtime::timer::deadline_in;

/// The room that a reply leaves in its frame for the header.
const REPLY_OVERHEAD: usize = 128;

/// The results of all parts, or an error.
type HopResult = Result<Reply, GrainError>;

pub(super) struct Next<'a> {
    driver: &'a Arc<Driver>,
    call: AtomicCall,
    write: Option<Box<Write<Sql>>>,
    trace: &'a str,
    deadline: Instant,
}

/// The attempt has no definite answer.
pub(super) struct InDoubt {
    pub(super) cause: String,
    /// The answer for the caller if the write turns out to be stored. Dropping it cancels the call to the next grain.
    pub(super) if_stored: BoxFuture<'static, HopResult>,
}

impl<'a> Next<'a> {
    /// `call` has the results of all parts so far, including this one.
    pub(super) fn new(
        driver: &'a Arc<Driver>,
        call: AtomicCall,
        write: Option<Box<Write<Sql>>>,
        origin: &'a Origin,
    ) -> Self {
        driver.record_size_after(write.as_ref().and_then(|write| write.state.as_ref()));
        let default = || deadline_in(driver.cluster.instance().config.request_timeout);
        let deadline = origin.deadline.map_or_else(default, |deadline| deadline.end);
        Self { driver, call, write, trace: origin.trace(), deadline }
    }

    /// Returns the definite answer, if there is one in time.
    pub(super) async fn wait(mut self) -> Result<HopResult, InDoubt> {
        match self.call.advance() {
            Some(receiver) => self.forward(receiver).await,
            None => self.commit().await,
        }
    }

    async fn forward(self, receiver: Receiver) -> Result<HopResult, InDoubt> {
        let Self { driver, mut call, write, trace, deadline } = self;
        if let Some(write) = write {
            let Some(write) = PartWrite::new(*write) else { return Ok(Err(unknown_write())) };
            call.writes.push(write);
        }
        let remaining = milliseconds(deadline.saturating_duration_since(Instant::now()));
        let limit = WaitLimit::new(call.attempt, remaining);

        let next = receiver.grain.clone();
        let mut hop = Hop::new(&driver.cluster, receiver, SmolStr::new(trace));
        let mut answer = async move { hop.send(&call, deadline).await }.boxed();
        match within_wait_limit(driver, limit, &mut answer)
            .await
            .map(|answer| answer.map_err(|error| error_of_hop(error, &next)))
        {
            Some(Err(error)) if error.may_have_committed() => {
                Err(InDoubt { cause: error.message.clone(), if_stored: ready(Err(error)).boxed() })
            }
            Some(answer) => Ok(answer),
            None => {
                let cause = format!("{} has waited too long for {next}", driver.grain);
                let unknown = GrainError::new(ErrorCode::Unknown, cause.clone());
                Err(InDoubt { cause, if_stored: answer.map(|answer| answer.map_err(|_| unknown)).boxed() })
            }
        }
    }

    async fn commit(self) -> Result<HopResult, InDoubt> {
        let Self { driver, call, write, deadline, .. } = self;
        let mode = call.mode();
        // A duplicate has the writes of earlier grains if these have lost their key.
        let earlier = call.writes.into_iter().filter(|_| mode == Mode::Commit);
        let earlier: Option<Vec<_>> = earlier.map(PartWrite::into_write).collect();
        let Some(mut writes) = earlier else { return Ok(Err(unknown_write())) };
        writes.extend(write.map(|write| *write));

        let results = atomic::complete(&mut writes, &call.results);
        let limit = driver.cluster.instance().peers.local().config().frame_limit;
        if results.len() + REPLY_OVERHEAD > limit {
            return Ok(Err(too_large(results.len() + REPLY_OVERHEAD, limit)));
        }
        let results = Ok(Reply { message: SmolStr::new_static(ATOMIC), data: results.into() });
        if writes.is_empty() {
            return Ok(results);
        }

        match commit_all(driver, writes, deadline).await {
            Ok(()) => Ok(results),
            Err(CommitError::Unknown(error)) => {
                Err(InDoubt { cause: error.to_string(), if_stored: ready(results).boxed() })
            }
            Err(CommitError::Conflict(error) | CommitError::NotStored(error) | CommitError::Statement(error, _)) => {
                Ok(Err(after_activation(error).into()))
            }
        }
    }
}

/// Returns `None` if the next grain has not answered in time. This member's own writes show how slow the backend is.
async fn within_wait_limit<T>(driver: &Driver, mut limit: WaitLimit, answer: &mut BoxFuture<'_, T>) -> Option<T> {
    let writes = &driver.storage.monitor().writes;
    while let Some(step) = limit.next_step(milliseconds(writes.peak_latency())) {
        let began = Instant::now();
        let successes = writes.successes();
        if let Ok(answer) = timeout(Duration::from_millis(step), &mut *answer).await {
            return Some(answer);
        }
        let has_stalled = writes.has_in_flight() && writes.successes() == successes;
        limit.waited(milliseconds(began.elapsed()).max(step), has_stalled);
    }
    None
}

/// The caller retries the whole call, so the commit does not keep all its grains waiting for the end of an outage.
async fn commit_all(
    driver: &Driver,
    writes: Vec<Write<Sql>>,
    deadline: Instant,
) -> Result<(), CommitError<StorageError>> {
    let commits: Vec<_> = writes.into_iter().map(commit_of).collect();
    let storage = driver.storage.on_behalf_of(StorageCaller { deadline: Some(deadline), ..StorageCaller::default() });
    let committed = driver.cluster.instance().end_of_commits.run_until_cancelled(storage.commit_all(&commits)).await;
    let committed = committed.unwrap_or_else(|| Err(StorageError::Failed("this member has withdrawn".into())));
    committed.map_err(|error| {
        let statements: Vec<_> = commits.into_iter().flat_map(|commit| commit.sql).collect();
        driver.commit_error(error, &statements)
    })
}

fn commit_of(Write { state, rows, statements }: Write<Sql>) -> Commit {
    let mut commit = Commit::new(state, rows);
    commit.sql = statements;
    commit
}

/// Converts the error of the call to the `next` grain to one for the previous grain.
fn error_of_hop(error: RequestError, next: &dyn std::fmt::Display) -> GrainError {
    let code = match error {
        RequestError::Rejected(error) => return error,
        RequestError::TooLarge { bytes, limit } => return too_large(bytes, limit),
        _ if error.may_have_run() => ErrorCode::Unknown,
        // Another attempt would fail in the same way.
        RequestError::UnknownKind { .. }
        | RequestError::NotDelivered { reason: Undelivered::Unresolved(Unresolved::ActivationFailed(_)), .. } => {
            ErrorCode::Internal
        }
        _ => ErrorCode::Aborted,
    };
    GrainError::new(code, format!("the call to {next} has failed: {error}"))
}

fn unknown_write() -> GrainError {
    let problem = "a part of the atomic call has a write that this member does not know: it may be an older version";
    GrainError::new(ErrorCode::Unimplemented, problem)
}
