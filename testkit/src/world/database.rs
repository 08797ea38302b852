//! The simulated connections to the database: the operations in flight, their latency and their faults.
//!
//! An operation belongs to this module once it is sent, so it can be applied after its process has given up or crashed.

mod model;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use gristmill::ClusterIdentity;
use gristmill::generated::simulation::SYSTEM_KIND;
use gristmill::storage::{GrainStorage, StorageError};
use tokio::sync::oneshot;

pub use self::model::{DatabaseModel, Operation};
use super::history::{CommitOutcome, Entry, Event, SentCommit};
use super::host::{Host, ProcessId};
use super::queue::Queue;
use super::random::Random;
use crate::stored::CommitSummary;

/// How long the PostgreSQL backend waits for a server that does not respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The time until a process notices that a connection has broken.
const BROKEN_CONNECTION_DELAY: Duration = Duration::from_millis(3);

/// The service time of a commit while the capacity is limited.
const SERVICE_TIME: Duration = Duration::from_millis(100);

pub(super) type Response = Result<Box<dyn Any + Send>, StorageError>;
type Execute = Box<dyn FnOnce(&dyn GrainStorage) -> Response + Send>;

pub(super) struct Database {
    conditions: Vec<Period>,
    grain_outage: Option<GrainOutage>,
    limit: CapacityLimit,
    random: Random,
    pub(super) model: Option<Box<dyn DatabaseModel>>,
    pub(super) requests: Queue<Request>,
    pub(super) replies: Queue<Reply>,
}

pub(super) struct Request {
    pub(super) process: ProcessId,
    /// Empty for a read. Only an atomic call has several.
    pub(super) commits: Vec<Arc<SentCommit>>,
    pub(super) is_query: bool,
    pub(super) execute: Execute,
    /// `None` once the caller has been sent an error.
    pub(super) caller: Option<oneshot::Sender<Response>>,
}

pub(super) struct Reply {
    pub(super) process: ProcessId,
    caller: oneshot::Sender<Response>,
    response: Response,
}

/// In the order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    Slow,
    UnreliableCommits,
    Down,
    Unreachable,
}

/// What happens to a commit whose connection breaks.
#[derive(Debug, Clone, Copy)]
pub(super) enum Interruption {
    Lost,
    AppliedAfter(Duration),
}

#[derive(Debug)]
pub(super) struct Period {
    pub(super) condition: Condition,
    /// `None` for all hosts.
    pub(super) host: Option<Host>,
    pub(super) until: Duration,
}

/// The commits of one grain fail, as they do while its row is locked or its shard is down.
struct GrainOutage {
    grain: ClusterIdentity,
    until: Duration,
}

/// The commits of all members are served one at a time, in the order of their arrival.
#[derive(Default)]
struct CapacityLimit {
    until: Duration,
    /// When the last queued commit has been served.
    free_at: Duration,
}

impl Database {
    pub(super) fn new(seed: u64) -> Self {
        let random = Random::new(seed, "database");
        Self {
            conditions: Vec::new(),
            grain_outage: None,
            limit: CapacityLimit::default(),
            random,
            model: None,
            requests: Queue::new(),
            replies: Queue::new(),
        }
    }

    pub(super) fn degrade(&mut self, period: Period) {
        self.conditions.push(period);
    }

    pub(super) fn limit_capacity(&mut self, until: Duration) {
        self.limit.until = self.limit.until.max(until);
    }

    /// Makes further commits of grains wait until then.
    pub(super) fn block_commits(&mut self, until: Duration) {
        self.limit_capacity(until);
        self.limit.free_at = self.limit.free_at.max(until);
    }

    /// Delays the commits of grains that a host has in flight. Their connections stay open.
    pub(super) fn delay_commits(&mut self, host: Host, until: Duration) {
        let is_delayed = |it: &Request| it.process.host == host && it.is_commit() && !it.is_control_plane();
        for request in self.requests.extract_before(until, is_delayed) {
            self.requests.push(until, request);
        }
    }

    /// A run has at most one such outage: the first call counts.
    pub(super) fn fail_commits_of(&mut self, grain: &ClusterIdentity, until: Duration) {
        self.grain_outage.get_or_insert_with(|| GrainOutage { grain: grain.clone(), until });
    }

    /// The duration of an outage for a host that reconnects early: shorter by between 1/64 and one half.
    pub(super) fn shorten_outage(&mut self, outage: Duration) -> Duration {
        let unit = (outage.as_millis() as u64 / 64).max(1);
        outage.saturating_sub(self.random.log_milliseconds(unit..=32 * unit))
    }

    /// Requests that are in flight keep their due times.
    pub(super) fn heal(&mut self) {
        self.conditions.clear();
        self.grain_outage = None;
        self.limit = CapacityLimit::default();
    }

    /// Whether a commit whose caller has received an error may still be applied.
    pub(super) fn has_late_commits(&self) -> bool {
        self.requests.iter().any(|request| request.caller.is_none())
    }

    pub(super) fn submit(&mut self, now: Duration, mut request: Request, history: &mut Vec<Entry>) {
        match self.condition(now, request.process.host).max(self.condition_of_grain(now, &request)) {
            Some(Condition::Unreachable) => {
                self.fail(now + RESPONSE_TIMEOUT, &mut request, StorageError::Failed("no response".into()));
                history.extend(request.entries(now, CommitOutcome::Lost));
            }
            Some(Condition::Down) => {
                // A real backend reconnects until a deadline that depends on the caller.
                let due = now + self.random.log_milliseconds(50..=2_000);
                self.fail(due, &mut request, StorageError::Unavailable("the database is down".into()));
                history.extend(request.entries(now, CommitOutcome::Lost));
            }
            Some(Condition::UnreliableCommits) if request.is_commit() && self.random.one_in(2) => {
                let interruption = match self.random.below(3) {
                    0 => Interruption::Lost,
                    1 => Interruption::AppliedAfter(Duration::ZERO),
                    _ => Interruption::AppliedAfter(self.random.log_milliseconds(2..=4_000)),
                };
                self.interrupt(now, request, interruption, history);
            }
            Some(Condition::Slow | Condition::UnreliableCommits) | None => {
                if let Some(model) = self.model.as_mut().filter(|_| !request.is_control_plane()) {
                    return model.submit(now, Operation(request));
                }
                let latency = self.latency(now, &request);
                let served = self.limit.enqueue(now, &request);
                self.requests.push(served + latency, request);
            }
        }
    }

    /// Breaks the connections on which a host has commits in flight.
    pub(super) fn interrupt_commits(&mut self, now: Duration, host: Host, how: Interruption, history: &mut Vec<Entry>) {
        let is_hit = |it: &Request| it.process.host == host && it.is_commit() && it.caller.is_some();
        for request in self.requests.extract(is_hit) {
            self.interrupt(now, request, how, history);
        }
    }

    pub(super) fn next_due(&self) -> Duration {
        let model = self.model.as_ref().map_or(Duration::MAX, |model| model.next_due());
        model.min(self.requests.next_due()).min(self.replies.next_due())
    }

    /// Executes the requests that have reached the database.
    pub(super) fn execute_due(&mut self, now: Duration, backend: &dyn GrainStorage, history: &mut Vec<Entry>) {
        while let Some(Operation(request)) = self.model.as_mut().and_then(|model| model.pop_served(now)) {
            self.requests.push(now, request);
        }
        while let Some(request) = self.requests.pop_due(now) {
            let latency = self.latency(now, &request);
            let Request { process, commits, execute, caller, .. } = request;
            let response = execute(backend);
            let caller = caller.filter(|caller| !caller.is_closed());
            for commit in commits {
                let outcome = match (&response, &caller) {
                    (Ok(_), Some(_)) => CommitOutcome::Applied,
                    (Ok(_), None) => CommitOutcome::Unacknowledged,
                    (Err(error), _) => CommitOutcome::Rejected(error.clone()),
                };
                history.push(Entry { at: now, process: Some(process), event: Event::Commit(commit, outcome) });
            }
            if let Some(caller) = caller {
                self.replies.push(now + latency, Reply { process, caller, response });
            }
        }
    }

    fn interrupt(&mut self, now: Duration, mut request: Request, how: Interruption, history: &mut Vec<Entry>) {
        self.fail(now + BROKEN_CONNECTION_DELAY, &mut request, StorageError::Failed("the connection broke".into()));
        match how {
            Interruption::Lost => history.extend(request.entries(now, CommitOutcome::Lost)),
            Interruption::AppliedAfter(delay) => self.requests.push(now + delay, request),
        }
    }

    fn fail(&mut self, due: Duration, request: &mut Request, error: StorageError) {
        if let Some(caller) = request.caller.take() {
            self.replies.push(due, Reply { process: request.process, caller, response: Err(error) });
        }
    }

    /// The latency in one direction. Reads can overtake commits and their acknowledgements.
    fn latency(&mut self, now: Duration, request: &Request) -> Duration {
        match (self.condition(now, request.process.host), request.is_commit()) {
            (Some(Condition::Slow), _) => self.random.log_milliseconds(10..=400),
            (_, true) => self.random.milliseconds(1..=5),
            (_, false) => Duration::ZERO,
        }
    }

    fn condition_of_grain(&self, now: Duration, request: &Request) -> Option<Condition> {
        let outage = self.grain_outage.as_ref()?;
        let is_affected = request.summaries().any(|summary| summary.grain == outage.grain);
        (now < outage.until && is_affected).then_some(Condition::Down)
    }

    fn condition(&self, now: Duration, host: Host) -> Option<Condition> {
        let applies = |period: &&Period| now < period.until && period.host.is_none_or(|only| only == host);
        self.conditions.iter().filter(applies).map(|period| period.condition).max()
    }
}

impl CapacityLimit {
    /// Returns when a request has been served. The queue drains at once when the limit ends.
    fn enqueue(&mut self, now: Duration, request: &Request) -> Duration {
        if now >= self.until || !request.is_commit() || request.is_control_plane() {
            return now;
        }
        self.free_at = self.until.min(self.free_at.max(now) + SERVICE_TIME);
        self.free_at
    }
}

impl Request {
    pub(super) fn summaries(&self) -> impl Iterator<Item = &CommitSummary> {
        self.commits.iter().filter_map(|commit| commit.summary.as_ref())
    }

    const fn is_commit(&self) -> bool {
        !self.commits.is_empty()
    }

    /// On PostgreSQL, the cluster's own records have a reserved connection.
    fn is_control_plane(&self) -> bool {
        self.commits.iter().filter_map(|sent| sent.commit.state.as_ref()).any(|state| state.grain.kind == SYSTEM_KIND)
    }

    fn entries(&self, at: Duration, outcome: CommitOutcome) -> impl Iterator<Item = Entry> {
        let events = self.commits.iter().map(move |commit| Event::Commit(Arc::clone(commit), outcome.clone()));
        events.map(move |event| Entry { at, process: Some(self.process), event })
    }
}

impl Reply {
    pub(super) fn deliver(self) {
        // The caller may have given up.
        drop(self.caller.send(self.response));
    }
}
