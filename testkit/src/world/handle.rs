//! What the body of a test calls.

use std::fmt::Display;
use std::future::pending;
use std::ops::Range;
use std::panic::Location;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gristmill::durable::EncodedCall;
use gristmill::generated::simulation::Retryable;
#[cfg(feature = "sqlite")]
use gristmill::storage::{Sql, SqlRow};
use gristmill::{ClusterActor, ClusterContext, Kind, StartError};
use tokio::time::sleep;

use super::history::{CommitOutcome, Entry, Event, SentCommit};
use super::host::ProcessId;
use super::node::Node;
use super::plan::PointKind;
use super::settings::Settings;
use super::settle::{WORK_TIMEOUT, settle, stale_grains};
use super::state::{Command, CreateKinds, Injection, Shared};
use super::storage::complete;
use crate::boxed::BoxFuture;
use crate::encoded;
use crate::stored::summarize;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(4);

/// How long a call may keep failing on a stable cluster.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Without a witness, a new member counts towards the majority after this time.
const MAJORITY_DELAY: Duration = Duration::from_secs(1);

const MAX_JUMP: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// One run of a [simulation](crate::simulate): its members, network, database and clocks.
///
/// A clone refers to the same run, so a fake service or a spawned task can keep one.
#[derive(Debug, Clone)]
pub struct World {
    pub(super) shared: Shared,
    pub(super) settings: Arc<Settings>,
}

impl World {
    /// Starts members that each host these kinds, and returns the context of a client that never fails. Faults begin
    /// when it returns. A member that crashes or is evicted is restarted.
    ///
    /// # Panics
    /// If `members` is zero, or the cluster was already started.
    #[track_caller]
    pub fn start<K: IntoIterator<Item = Kind>>(
        &self,
        members: usize,
        kinds: K,
    ) -> impl Future<Output = ClusterContext> + use<'_, K> {
        let kinds: Vec<_> = kinds.into_iter().collect();
        self.start_members(members, Arc::new(move || kinds.clone()));
        self.join()
    }

    /// Like [`start`](Self::start), but each process of a member calls `kinds` when it starts, as your `main` would.
    /// A service that `kinds` creates belongs to that process, and is new after a restart, like a cache. One that it
    /// captures is shared and survives, like an external system.
    ///
    /// # Panics
    /// If `members` is zero, or the cluster was already started.
    #[track_caller]
    pub fn start_with<K, F>(&self, members: usize, kinds: F) -> impl Future<Output = ClusterContext> + use<'_, K, F>
    where
        K: IntoIterator<Item = Kind>,
        F: Fn() -> K + Send + Sync + 'static,
    {
        self.start_members(members, Arc::new(move || kinds().into_iter().collect()));
        self.join()
    }

    /// Names the kinds that your program's next version changes or adds. Some runs then deploy it while the test runs,
    /// to one member or to all, and some roll it back. The test must pass with either version and any mix of them.
    ///
    /// # Panics
    /// If it is called after [`start`](Self::start).
    #[track_caller]
    pub fn next_version(&self, kinds: impl IntoIterator<Item = Kind>) {
        assert!(!self.has_started(), "call `next_version` before `start`");
        let kinds = kinds.into_iter().collect();
        self.shared.lock().commands.push(Command::SetNextVersion(kinds));
    }

    /// Repeats a call until it is answered, as a persistent client would, even if it may already have run.
    ///
    /// It returns what the method returns: a `T`, or a `Result<T, E>` if it can refuse with an `E`. The run fails if
    /// the error is final, or lasts for 30 simulated seconds without a fault. The call may also be a query, a
    /// publication, or an `async` block that returns one of their errors.
    #[track_caller]
    pub fn retry<T, E: Retryable, F>(&self, mut call: impl FnMut() -> F) -> impl Future<Output = E::Answer<T>>
    where
        F: IntoFuture<Output = Result<T, E>>,
    {
        let place = Location::caller();
        async move {
            let _wait = self.shared.lock().begin_wait(&format!("`retry` at {place}"));
            let began = self.resume_faults();
            let mut backoff = FIRST_BACKOFF;
            loop {
                match E::answer(call().await) {
                    Ok(answer) => return answer,
                    Err(error) => self.report_attempt(place, began, &error, error.is_final()),
                }
                sleep(backoff).await;
                backoff = MAX_BACKOFF.min(backoff * 2);
            }
        }
    }

    /// Waits until the faults have ended, the cluster has recovered, and all durable calls, jobs and messages of topics
    /// are done. Plain reads then succeed: faults resume only with the next [`retry`](Self::retry),
    /// [`may_crash`](Self::may_crash), [`jump`](Self::jump) or `settle`, or a call that commits a change.
    ///
    /// It waits for retries, and for scheduled calls, waiting jobs and flushes that are due within ten seconds. The run
    /// fails if work keeps failing, or keeps running for five simulated minutes. A dead letter counts as done.
    ///
    /// It also waits for the commit of an `on_deactivate` that has begun, and about ten seconds for a grain that is
    /// moving. It waits only briefly for messages in memory and for spawned tasks. A commit that such a task causes
    /// later makes the faults resume.
    ///
    /// It skips backoffs by advancing the wall clocks, and deactivates a grain that may have missed a late commit.
    pub async fn settle(&self) {
        self.settle_boxed().await
    }

    #[inline(never)]
    fn settle_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _wait = self.shared.lock().begin_wait("`settle`");
            self.note("settle begins");
            self.resume_faults();
            self.await_work().await;
            self.deactivate_stale_grains().await;
            self.shared.lock().injection = Injection::AfterChange { called: Vec::new() };
            self.note("settle returns");
        })
    }

    /// Advances all wall clocks at once, so that scheduled calls and the waits of jobs become due. Timers and
    /// deadlines are unaffected. Call [`settle`](Self::settle) before, so that the waits have begun, and afterwards.
    ///
    /// # Panics
    /// If `by` exceeds 100 years.
    #[track_caller]
    pub fn jump(&self, by: Duration) {
        assert!(by <= MAX_JUMP, "cannot jump by more than 100 years");
        self.resume_faults();
        let mut state = self.shared.lock();
        state.jumped += by;
        state.note(format!("the clocks jump by {by:?}"));
    }

    /// The simulated wall-clock time, without any member's skew. Each run begins on 2030-01-01 at 00:00 UTC.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.shared.lock().wall_clock()
    }

    /// Returns an integer that depends on the seed of the run, and is the same in a replay.
    ///
    /// # Panics
    /// If the range is empty.
    #[track_caller]
    pub fn random<T: TryFrom<i128> + TryInto<i128>>(&self, range: Range<T>) -> T {
        // Only a `u128` can be too large.
        let start = range.start.try_into().unwrap_or(i128::MAX);
        let end = range.end.try_into().unwrap_or(i128::MAX);
        assert!(start < end, "the range {start}..{end} is empty");

        let mut state = self.shared.lock();
        let is_test = state.process() == Some(ProcessId::CLIENT);
        let random = if is_test { &mut state.random_of_test } else { &mut state.random_of_members };
        let value = random.between(start, end);
        drop(state);
        T::try_from(value).unwrap_or_else(|_| panic!("{value} is not a value of the range's type"))
    }

    /// Adds a line to the history that a failure prints, such as a request to a fake service.
    pub fn note(&self, text: impl Display) {
        let text = text.to_string();
        self.shared.lock().note(text);
    }

    /// Runs a read-only query on the [tables](crate::WorldBuilder::tables). No fault affects it. The run fails if the
    /// query does. Requires the feature `sqlite`.
    #[cfg(feature = "sqlite")]
    pub async fn query(&self, sql: Sql) -> Vec<SqlRow> {
        let backend = self.shared.lock().backend.clone();
        let Some(backend) = backend.filter(|backend| backend.runs_sql()) else {
            return self.fail("a query has failed", "there are no tables: call `WorldBuilder::tables`".into()).await;
        };
        match backend.select(&sql).await {
            Ok(rows) => rows,
            Err(error) => self.fail("a query has failed", format!("`{}`: {error}", sql.text())).await,
        }
    }

    /// Stands in for a transaction of the application that sends this call and commits. Returns `false` if the call
    /// is [unique](EncodedCall::unique) and was sent before. No fault affects that commit, but the faults resume for
    /// the delivery.
    ///
    /// # Panics
    /// If the key of the call is too long.
    pub async fn send_encoded(&self, call: &EncodedCall) -> bool {
        self.resume_faults();
        let mut state = self.shared.lock();
        let Some(backend) = state.backend.clone() else { panic!("a durable call needs a storage backend") };
        let now = state.wall_clock().as_millis() as u64;
        // The length of the history is unique, because each call that is sent adds an entry.
        let commit = encoded::commit(call, state.history.len() as u128, now);
        let is_sent = encoded::is_sent(complete(backend.commit(&commit)));
        if is_sent {
            let at = state.now;
            let process = state.running.as_ref().map(|running| running.process);
            let sent = Arc::new(SentCommit { summary: summarize(&commit), commit, sent_at: at, is_part: false });
            state.history.push(Entry { at, process, event: Event::Commit(sent, CommitOutcome::Applied) });
        }
        is_sent
    }

    #[track_caller]
    fn start_members(&self, members: usize, kinds: Arc<CreateKinds>) {
        assert!(members > 0, "a cluster needs at least one member");
        assert!(!self.has_started(), "a world has one cluster: call `start` once");
        let mut state = self.shared.lock();
        state.members = members;
        state.commands.push(Command::StartMembers(kinds));
    }

    fn has_started(&self) -> bool {
        self.shared.lock().members > 0
    }

    #[inline(never)]
    fn join(&self) -> BoxFuture<'_, ClusterContext> {
        Box::pin(async move {
            let _wait = self.shared.lock().begin_wait("`start`");
            self.await_stable_cluster().await;
            let context = match self.start_client().await {
                Ok(context) => context,
                Err(error) => self.fail("the client fails to start", error.to_string()).await,
            };
            self.shared.lock().commands.push(Command::ClientStarted(context.clone()));
            if !self.settings.has_witness {
                sleep(MAJORITY_DELAY).await;
            }

            self.resume_faults();
            self.shared.lock().reach(PointKind::Start, None);
            // A short test would end before the next version has handled any of its calls.
            if self.shared.lock().faults.iter().any(|fault| fault.action.needs_next_version()) {
                self.await_stable_cluster().await;
            }
            context
        })
    }

    async fn start_client(&self) -> Result<ClusterContext, StartError> {
        let node =
            Node { shared: self.shared.clone(), settings: Arc::clone(&self.settings), process: ProcessId::CLIENT };
        let config = Arc::new(node.configure(Vec::new())?);
        self.shared.lock().client_config = Arc::downgrade(&config);
        let (cluster, context) = ClusterActor::start_client((*config).clone()).await?;
        tokio::spawn(async move {
            let _config = config;
            cluster.ended().await
        });
        Ok(context)
    }

    pub(super) async fn await_stable_cluster(&self) {
        self.shared.lock().stable_since = None;
        while self.shared.lock().stable_since.is_none() {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn await_work(&self) {
        if let Err(unfinished) = settle(&self.shared, WORK_TIMEOUT).await {
            self.fail("work does not finish", unfinished.describe()).await
        }
    }

    /// Makes sure that the reads of the test's assertions see all commits.
    async fn deactivate_stale_grains(&self) {
        let stale = {
            let state = &mut *self.shared.lock();
            let start = std::mem::replace(&mut state.settled_entries, state.history.len());
            stale_grains(state.history.get(start..).unwrap_or_default())
        };
        let config = self.shared.lock().client_config.upgrade();
        let Some(context) = config.and_then(|config| config.health().context()) else { return };
        for grain in &stale {
            self.note(format!("settle deactivates {grain}, which may have missed a late commit"));
            // On a stable cluster, this fails only if no member hosts the kind.
            drop(context.grain(grain.clone()).deactivate().await);
        }
        if !stale.is_empty() {
            self.await_work().await;
        }
    }

    /// Returns the current time.
    pub(super) fn resume_faults(&self) -> Duration {
        let mut state = self.shared.lock();
        state.injection = Injection::On;
        state.now
    }

    /// Records a failed attempt of `retry`, and fails the run if a further one is pointless.
    fn report_attempt(&self, place: &Location<'_>, began: Duration, error: &dyn Display, is_final: bool) {
        let text = error.to_string();
        let mut state = self.shared.lock();
        state.note(format!("the call in line {} fails: {text}", place.line()));
        if is_final {
            state.fail(format!("the call at {place} fails, and a retry cannot help"), text);
        } else if state.stable_since.is_some_and(|since| state.now > since.max(began) + RETRY_TIMEOUT) {
            state.fail(format!("the call at {place} keeps failing"), text);
        }
    }

    /// Never returns, because the engine drops the test.
    async fn fail<T>(&self, rule: &str, message: String) -> T {
        self.shared.lock().fail(rule, message);
        pending().await
    }
}
