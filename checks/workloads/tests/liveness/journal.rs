//! What the callers, the grains and an operator have seen in a run.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use gristmill::{ErrorCode, GrainError, RequestError};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Host, Internals as _};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::scenario::Defect;

#[derive(Clone)]
pub(crate) struct Journal {
    world: World,
    records: Arc<Mutex<Records>>,
}

/// All times are counted from the start of the load.
#[derive(Default, Clone)]
pub(crate) struct Records {
    origin: Duration,
    pub(crate) calls: Vec<Call>,
    /// When each item of an import was done, or each job of a batch has made its first step.
    pub(crate) imported: BTreeMap<String, Duration>,
    /// When a job has killed its process.
    pub(crate) crashes: Vec<Duration>,
    pub(crate) deployed: Option<Deployed>,
    pub(crate) reports: Vec<Report>,
    /// When the erasure has ended, and the number of grains that it has deleted or its error.
    pub(crate) erased: Option<(Duration, Result<u64, String>)>,
    /// How often the grains that are erased have run their hook.
    pub(crate) profile_hooks: u32,
    pub(crate) rooms: Rooms,
}

#[derive(Default, Clone)]
pub(crate) struct Rooms {
    /// The defect that is in effect, and the number of the first new member.
    pub(crate) defect: Option<(Defect, usize)>,
    pub(crate) first_failure: Option<Duration>,
    /// The times at which the members were probed, and whether one was unready because of a moved state.
    pub(crate) probes: Vec<(Duration, bool)>,
    /// The number of those that have kept their state after the rollback.
    pub(crate) kept: Option<u32>,
}

/// All members are ready after a deploy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deployed {
    pub(crate) at: Duration,
    pub(crate) spread_of_starts: Duration,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct CallId(usize);

#[derive(Clone)]
pub(crate) struct Call {
    /// Its position in [`Scenario::streams`](crate::scenario::Scenario::streams).
    pub(crate) stream: usize,
    pub(crate) sent: Duration,
    pub(crate) answer: Option<Answer>,
    /// When the background work that it has sent was done.
    pub(crate) completed: Option<Duration>,
}

#[derive(Clone)]
pub(crate) struct Answer {
    pub(crate) at: Duration,
    pub(crate) error: Option<RequestError>,
}

/// The problems of the admin API.
#[derive(Clone)]
pub(crate) struct Report {
    pub(crate) at: Duration,
    pub(crate) problems: Vec<Value>,
}

impl Journal {
    pub(crate) fn new(world: &World) -> Self {
        Self { world: world.clone(), records: Arc::default() }
    }

    pub(crate) fn begin_load(&self) {
        let mut records = self.records();
        records.origin = self.world.elapsed();
        records.profile_hooks = 0;
    }

    pub(crate) fn now(&self) -> Duration {
        self.world.elapsed() - self.records().origin
    }

    pub(crate) fn send(&self, stream: usize) -> CallId {
        let call = Call { stream, sent: self.now(), answer: None, completed: None };
        let mut records = self.records();
        records.calls.push(call);
        CallId(records.calls.len() - 1)
    }

    pub(crate) fn answer(&self, call: CallId, error: Option<RequestError>) {
        let answer = Answer { at: self.now(), error };
        self.records().calls[call.0].answer = Some(answer);
    }

    pub(crate) fn complete(&self, call: CallId) {
        let now = self.now();
        self.records().calls[call.0].completed.get_or_insert(now);
    }

    pub(crate) fn complete_import(&self, item: &str) {
        let now = self.now();
        self.records().imported.entry(item.into()).or_insert(now);
    }

    /// Kills the calling process, which restarts at once.
    pub(crate) async fn crash(&self) {
        let Host::Member(member) = self.world.process().unwrap().host else { panic!("the client runs no job") };
        let now = self.now();
        if self.records().crashes.last() != Some(&now) {
            self.records().crashes.push(now);
            self.world.inject(Fault::new(Action::Crash, member, Duration::ZERO));
        }
        std::future::pending().await
    }

    /// Fails if the defect affects the calling process.
    pub(crate) fn start_room(&self) -> Result<(), GrainError> {
        let Host::Member(member) = self.world.process().unwrap().host else { panic!("the client hosts no room") };
        let now = self.now();
        let rooms = &mut self.records().rooms;
        let code = match rooms.defect {
            Some((Defect::Abandoned, _)) => ErrorCode::NotFound,
            Some((Defect::BadVersion { is_transient }, first_new)) if member >= first_new => {
                if is_transient {
                    ErrorCode::Unavailable
                } else {
                    ErrorCode::InvalidArgument
                }
            }
            _ => return Ok(()),
        };
        rooms.first_failure.get_or_insert(now);
        Err(GrainError::new(code, "the room cannot start"))
    }

    pub(crate) fn complete_deploy(&self, spread_of_starts: Duration) {
        let deployed = Deployed { at: self.now(), spread_of_starts };
        self.records().deployed = Some(deployed);
    }

    pub(crate) fn report(&self, problems: Vec<Value>) {
        let report = Report { at: self.now(), problems };
        self.records().reports.push(report);
    }

    pub(crate) fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().unwrap()
    }
}

impl CallId {
    pub(crate) const fn number(self) -> usize {
        self.0
    }
}

impl Call {
    pub(crate) fn error(&self) -> Option<&RequestError> {
        self.answer.as_ref()?.error.as_ref()
    }
}

impl Report {
    pub(crate) fn problem(&self, condition: &str) -> Option<&Value> {
        self.problems.iter().find(|problem| problem["condition"] == condition)
    }
}
