//! Counts of faults and calls for the whole run, and the timeline of faults for the current round.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};

use crate::database::Database;
use crate::diary::{Mode, Source};
use crate::history::{Action, History, Names, Outcome, Time};
use crate::messages::Effect;
use crate::oracle::Verdict;
use crate::settings::Settings;
use crate::snapshot::Snapshot;
use crate::workers;

/// A run in which one of these counts is zero has not exercised all checks.
const REQUIRED_WORK: &[&str] = &[
    "deposits",
    "transfers",
    "rejections",
    "constraint_violations",
    "saves",
    "reads",
    "duplicates",
    "credits",
    "refunds",
    "dead_letters",
    "alarms_fired",
    "alarms_renewed",
    "alarms_cancelled",
    "wallet_answers",
    "wallet_rejections",
    "jobs_finished",
    "jobs_cancelled",
    "steps_failed",
    "steps_repeated",
    "messages_received",
    "unsubscriptions",
    "writes_behind",
    "writes_plain",
    "writes_keyed",
    "writes_sending",
    "on_activate_stored",
    "on_deactivate_stored",
    "losses_by_kill",
    "counted_losses",
    "counted_hook_failures",
    "moved_states",
];

const REQUIRED_FAULTS: &[Fault] = &[
    Fault::Kill,
    Fault::ShortStall,
    Fault::LongStall,
    Fault::KillDuringStep,
    Fault::StallDuringStep,
    Fault::Eviction,
    Fault::CutAll,
    Fault::CutCommit,
    Fault::DroppedAnswer,
    Fault::DelayedAnswer,
    Fault::LateCommit(Subject::TraitGrain),
    Fault::LateCommit(Subject::StructGrain),
    Fault::LateCommit(Subject::Job),
    Fault::LateCommit(Subject::Topic),
    Fault::LateCommit(Subject::WriteBehind),
    Fault::SharedCommit,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    Kill,
    /// A kill during a backup, after members have begun to treat its snapshot as old.
    KillDuringBackup,
    ShortStall,
    /// A stall that lasts until the member is evicted.
    LongStall,
    /// The eviction of a member during a long stall.
    Eviction,
    /// A kill of a member that runs the step of a job.
    KillDuringStep,
    StallDuringStep,
    /// A kill of a member that has just written behind.
    KillWhileUnsaved,
    StallWhileUnsaved,
    /// One member alone loses the database.
    Outage,
    /// Two members lose their connections to each other, and those that others have opened to them.
    Partition,
    /// Each member shuts down gracefully, and starts again.
    RollingRestart,
    CutAll,
    CutCommit,
    DroppedAnswer,
    DelayedAnswer,
    /// A commit that reaches the database after the commit timeout.
    LateCommit(Subject),
    /// A commit that reaches the database after its member was killed. It occurs only by coincidence.
    OrphanedCommit,
    /// Any fault in a commit that has the statements of several grains.
    SharedCommit,
    /// A crash of a Citus worker.
    WorkerCrash,
    /// A commit that has taken place, but that such a worker has only prepared when it is back.
    HiddenCommit,
    WorkerPause,
    /// A move of the shards of one slot to another worker.
    ShardMove,
    /// A worker joins the cluster and gets shards, after it was drained and removed.
    WorkerAdded,
}

/// Whose data a commit changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    TraitGrain,
    StructGrain,
    Job,
    Topic,
    WriteBehind,
    /// Any commit of the bank.
    AtomicCall,
}

#[derive(Clone)]
pub(crate) struct Tally(Arc<Mutex<Counts>>);

#[derive(Default)]
struct Counts {
    required_faults: Vec<Fault>,
    required_work: Vec<&'static str>,
    faults: BTreeMap<Fault, usize>,
    work: BTreeMap<&'static str, usize>,
    timeline: Vec<String>,
    /// While a backup runs, whether a member has treated its snapshot as old.
    is_backup_noticed: Option<bool>,
}

impl Subject {
    /// Those of the main workload.
    pub(crate) const MIXED: [Self; 5] =
        [Self::TraitGrain, Self::StructGrain, Self::Job, Self::Topic, Self::WriteBehind];
}

impl Tally {
    pub(crate) fn new(database: &Database, settings: &Settings) -> Self {
        if !settings.requires_coverage {
            return Self(Arc::default());
        }

        let mut required_faults = REQUIRED_FAULTS.to_vec();
        let mut required_work = REQUIRED_WORK.to_vec();
        if settings.has_outages() {
            required_faults.push(Fault::Outage);
            required_work.push("blocked_connections");
        }
        required_faults.extend(database.is_single_postgres().then_some(Fault::KillDuringBackup));
        required_faults.extend(workers::required_faults(&database.target));
        required_work.extend(database.target.may_crash_workers().then_some(workers::DIRECT_COMMITS));
        // Another engine may not have the column `xmin`, by which they are counted.
        let has_xmin = database.is_single_postgres() || database.target.is_distributed;
        required_work.extend(has_xmin.then_some("shared_transactions"));
        Self(Arc::new(Mutex::new(Counts { required_faults, required_work, ..Counts::default() })))
    }

    pub(crate) fn requiring(faults: &[Fault]) -> Self {
        Self(Arc::new(Mutex::new(Counts { required_faults: faults.into(), ..Counts::default() })))
    }

    pub(crate) fn requires(&self, work: &str) -> bool {
        self.0.lock().unwrap().required_work.contains(&work)
    }

    pub(crate) fn requires_fault(&self, fault: Fault) -> bool {
        self.0.lock().unwrap().required_faults.contains(&fault)
    }

    pub(crate) fn lacks(&self, fault: Fault) -> bool {
        !self.0.lock().unwrap().faults.contains_key(&fault)
    }

    /// Whether this fault should lose unsaved changes, but has lost none in the rounds so far.
    pub(crate) fn lacks_loss_by(&self, fault: Fault) -> bool {
        let losses = match fault {
            Fault::Kill => "losses_by_kill",
            Fault::LongStall => "counted_losses",
            _ => return false,
        };
        self.0.lock().unwrap().work.get(losses) == Some(&0)
    }

    pub(crate) fn fault(&self, fault: Fault, detail: impl fmt::Display) {
        *self.0.lock().unwrap().faults.entry(fault).or_default() += 1;
        self.note(format!("{fault:?} {detail}"));
        if fault == Fault::Kill && self.0.lock().unwrap().is_backup_noticed == Some(true) {
            self.fault(Fault::KillDuringBackup, "");
        }
    }

    pub(crate) fn set_backup(&self, is_running: bool) {
        self.0.lock().unwrap().is_backup_noticed = is_running.then_some(false);
        self.note(format!("the backup {}", if is_running { "begins" } else { "ends" }));
    }

    pub(crate) fn add_horizon_query(&self) {
        self.add("horizon_queries", 1);
        if let Some(is_noticed) = &mut self.0.lock().unwrap().is_backup_noticed {
            *is_noticed = true;
        }
    }

    pub(crate) fn note(&self, event: String) {
        self.0.lock().unwrap().timeline.push(format!("{} {event}", Time::now()));
    }

    pub(crate) fn add(&self, name: &'static str, count: usize) {
        *self.0.lock().unwrap().work.entry(name).or_default() += count;
    }

    pub(crate) fn count(&self, name: &str) -> usize {
        self.0.lock().unwrap().work.get(name).copied().unwrap_or_default()
    }

    pub(crate) fn add_round(&self, history: &History, snapshot: &Snapshot, verdict: &Verdict) {
        for operation in history.operations.iter().chain(&history.diary_operations) {
            let name = match (&operation.outcomes[0].1, &operation.action) {
                (Outcome::Answered(_), Action::StartJob(_)) => "jobs_started",
                (Outcome::Answered(_), Action::CancelJob { .. }) => "jobs_cancelled",
                (Outcome::Answered(_), Action::Subscribe) => "subscriptions",
                (Outcome::Answered(_), Action::Unsubscribe) => "unsubscriptions",
                (Outcome::Answered(_), Action::Publish { .. }) => "publications",
                (Outcome::Answered(_), _) if Names::is_wallet(&operation.grain) => "wallet_answers",
                (Outcome::Rejected(_), _) if Names::is_wallet(&operation.grain) => "wallet_rejections",
                (Outcome::Answered(_), Action::Deposit(_)) => "deposits",
                (Outcome::Answered(_), Action::Transfer(_)) => "transfers",
                (Outcome::Answered(_), Action::SetAlarm(request)) if request.due.is_none() => "alarms_cancelled",
                (Outcome::Answered(_), Action::SetAlarm(_)) => "alarms_set",
                (Outcome::Answered(_), Action::Write(Mode::Behind)) => "writes_behind",
                (Outcome::Answered(_), Action::Write(Mode::Plain)) => "writes_plain",
                (Outcome::Answered(_), Action::Write(Mode::Keyed)) => "writes_keyed",
                (Outcome::Answered(_), Action::Write(Mode::Sending)) => "writes_sending",
                (Outcome::Answered(_), Action::Save) => "saves",
                (Outcome::Answered(_), Action::Read { .. }) => "reads",
                (Outcome::Answered(_), Action::Deactivate) => "deactivations",
                (Outcome::Rejected(_), Action::Deposit(_)) => "constraint_violations",
                (Outcome::Rejected(_), _) => "rejections",
                (Outcome::NotApplied(_), _) => "not_applied",
                (Outcome::Unknown(_) | Outcome::Unexpected(_), _) => "unknown_outcomes",
            };
            self.add(name, 1);
            let duplicates = if Names::is_diary(&operation.grain) { "writes_duplicated" } else { "duplicates" };
            self.add(duplicates, operation.outcomes.len() - 1);
        }
        for entry in snapshot.grains.values().flat_map(|grain| &grain.journal) {
            match entry.effect() {
                Effect::Credited => self.add("credits", 1),
                Effect::Refunded => self.add("refunds", 1),
                Effect::AlarmFired => self.add("alarms_fired", 1),
                Effect::AlarmRenewed => self.add("alarms_renewed", 1),
                Effect::JobFinished => self.add("jobs_finished", 1),
                Effect::Received => self.add("messages_received", 1),
                _ => {}
            }
        }
        for line in snapshot.diaries.values().flat_map(|diary| &diary.lines) {
            match line.source {
                Source::OnActivate => self.add("on_activate_stored", 1),
                Source::OnDeactivate => self.add("on_deactivate_stored", 1),
                Source::Change(..) => {}
            }
        }
        let mut executed = BTreeSet::new();
        for execution in &snapshot.executions {
            if execution.result.is_none() {
                self.add("steps_failed", 1);
            } else if !executed.insert(execution.operation) {
                self.add("steps_repeated", 1);
            }
        }
        self.add("operations", history.operations.len() + history.diary_operations.len());
        self.add("evictions_observed", history.evictions.len());
        self.add("dead_letters", snapshot.dead_letters.len());
        self.add("stale_reads_during_overlap", verdict.excused_reads);
        self.add("losses_by_kill", verdict.losses_by_kill);
        self.add("counted_losses", verdict.counted_losses);
        self.add("counted_hook_failures", verdict.counted_hook_failures);
        self.add("moved_states", verdict.moved_states);
        self.add("violations", verdict.violations.len());
    }

    pub(crate) fn take_timeline(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap().timeline)
    }

    pub(crate) fn missing_faults(&self) -> Vec<String> {
        let Counts { faults, required_faults, .. } = &*self.0.lock().unwrap();
        required_faults.iter().filter(|fault| !faults.contains_key(fault)).map(|fault| format!("{fault:?}")).collect()
    }

    pub(crate) fn missing_work(&self) -> Vec<String> {
        let Counts { work, required_work, .. } = &*self.0.lock().unwrap();
        let is_missing = |name: &&str| work.get(name).is_none_or(|count| *count == 0);
        required_work.iter().copied().filter(is_missing).map(String::from).collect()
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.0.lock().unwrap();
        counts.work.iter().try_for_each(|(name, count)| write!(f, "{name}={count} "))?;
        write!(f, "| faults:")?;
        counts.faults.iter().try_for_each(|(fault, count)| write!(f, " {fault:?}={count}"))
    }
}

#[test]
fn fault_that_was_never_injected_is_reported() {
    for omitted in REQUIRED_FAULTS {
        let counts = Counts { required_faults: REQUIRED_FAULTS.to_vec(), ..Counts::default() };
        let tally = Tally(Arc::new(Mutex::new(counts)));
        for fault in REQUIRED_FAULTS.iter().filter(|fault| *fault != omitted) {
            tally.fault(*fault, "");
        }
        assert_eq!(tally.missing_faults(), [format!("{omitted:?}")]);
    }
}
