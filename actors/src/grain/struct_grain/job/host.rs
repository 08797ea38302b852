//! The state of an activation's jobs that is not stored.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use gristmill_core::transaction::job::{JobId, Jobs, Round, Runner, Runners};
use tokio::sync::SetOnce;

use crate::grain::settings::KindSettings;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::run::Run;
use crate::grain::struct_grain::shared::scheduler::SharedScheduler;
use crate::runtime::clock::wall_clock;

/// What the turns of an activation share with its supervisor.
///
/// Lock order: `runners`, `runs`, the scheduler, the driver's pipeline, and then the state of a [`Run`].
pub(crate) struct JobHost {
    pub(super) activation: Arc<Activation>,
    pub(super) me: Runner,
    pub(super) settings: Arc<KindSettings>,
    pub(super) runners: Mutex<Runners>,
    /// The attempts that are running.
    pub(super) runs: Mutex<BTreeMap<JobId, Arc<Run>>>,
    /// The jobs and ids of the waits that an operator has ended, for attempts that load their steps before that commit.
    pub(super) ended_waits: Mutex<Vec<(JobId, u64)>>,
    /// The job that awaits the deletion of the grain.
    pub(super) deleting_job: Mutex<Option<JobId>>,
    /// The jobs that the last turn has left. `None` once the supervisor has ended, since this host may outlive it.
    pub(super) latest: Mutex<Option<Jobs>>,
    pub(super) is_supervised: AtomicBool,
    /// False if the activation has begun on a stopping member, whose wake-ups are never late.
    pub(super) has_served: bool,
    pub(super) early_wake_up: Mutex<EarlyWakeUp>,
    /// Set once the grain has limits or a pause. It is set, and attempts are added to it, under the lock of `runs`.
    pub(super) scheduler: SetOnce<Arc<SharedScheduler>>,
    /// The round that is being sent, until its turn takes it.
    pub(super) round: Mutex<Option<Box<Round>>>,
}

/// The state of a wake-up for the memory budget.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EarlyWakeUp {
    Possible,
    InFlight,
    /// The grain is left to its scheduled wake-ups, so that the budget turns to others.
    Failed,
}

impl JobHost {
    pub(crate) fn new(activation: Arc<Activation>, settings: Arc<KindSettings>) -> Arc<Self> {
        let me = Runner::new(activation.context.cluster.original_node().me.id, activation.context.activation.get());
        let runners = Mutex::new(Runners::new(me, wall_clock()));
        let has_served = !activation.context.cluster.original_node().departure.has_stopped_serving();
        Arc::new(Self {
            activation,
            me,
            settings,
            runners,
            runs: Mutex::default(),
            ended_waits: Mutex::default(),
            deleting_job: Mutex::default(),
            latest: Mutex::new(Some(Jobs::default())),
            is_supervised: AtomicBool::new(false),
            has_served,
            early_wake_up: Mutex::new(EarlyWakeUp::Possible),
            scheduler: SetOnce::new(),
            round: Mutex::default(),
        })
    }

    /// Whether the node lets jobs begin.
    pub(super) fn may_run(&self) -> bool {
        !self.activation.context.cluster.original_node().departure.has_stopped_serving()
    }
}
