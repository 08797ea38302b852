//! Chooses the runs of a test, and shrinks one that fails.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::engine::{self, Body, Run};
use super::fault::{Action, FaultKind};
use super::handle::World;
use super::injector::{FaultSpace, Injector, Numbering};
use super::plan::{Plan, ReachedPoint};
use super::report::{Divergence, Failure};
use super::settings::Settings;
use super::systematic::{
    self, LONG_PASSES, PASSES, PASSES_AFTER_UPGRADE, Pass, ROLLING_PASSES, ROLLING_PASSES_AFTER_UPGRADE,
};

/// The simulated time after which shrinking gives up. Only a test that hangs reaches it.
const SHRINK_BUDGET: Duration = Duration::from_secs(60 * 60);

/// The runs of one test.
pub struct Search<'a> {
    settings: Arc<Settings>,
    body: Box<Body<'a>>,
    space: FaultSpace,
    /// The simulated time of the run without faults, or zero before it. `None` if no run reports a delay.
    pub(super) usual_duration: Option<Duration>,
    /// The number of runs so far.
    pub runs: usize,
    /// Their simulated time.
    pub simulated: Duration,
    /// Set if the two runs without faults were different.
    pub divergence: Option<Divergence>,
}

impl<'a> Search<'a> {
    pub(super) fn new(settings: Settings, body: &'a (impl AsyncFn(&World) + Sync)) -> Self {
        Self::with_body(settings, Box::new(move |world| Box::pin(async move { body(&world).await })))
    }

    fn with_body(settings: Settings, body: Box<Body<'a>>) -> Self {
        let space = FaultSpace {
            actions: Vec::new(),
            has_long_faults: settings.has_long_faults,
            members: 0,
            points: Vec::new(),
            numbering: Numbering::PerGrain,
        };
        Self {
            settings: Arc::new(settings),
            body,
            space,
            usual_duration: None,
            runs: 0,
            simulated: Duration::ZERO,
            divergence: None,
        }
    }

    /// Runs the test without faults, with a fault at each point, and with the random faults of these seeds.
    pub fn check_all(&mut self, seeds: Range<u64>) -> Result<(), Box<Failure>> {
        self.check_without_faults()?;
        self.check_passes(PASSES, &Plan::default(), &self.space.points.clone())?;
        let is_rolling = self.settings.has_only_rolling_restarts;
        if is_rolling {
            self.check_passes(ROLLING_PASSES, &Plan::default(), &self.space.points.clone())?;
        }
        if self.space.actions.contains(&Action::RollingUpgrade) {
            let upgraded = self.check_plan(&systematic::upgrade())?;
            let passes = if is_rolling { ROLLING_PASSES_AFTER_UPGRADE } else { PASSES_AFTER_UPGRADE };
            self.check_passes(passes, &upgraded.plan, &upgraded.points)?;
        }
        if self.settings.has_long_faults {
            self.check_passes(LONG_PASSES, &Plan::default(), &self.space.points.clone())?;
        }
        eprintln!("runs with random faults: the seeds {seeds:?}");
        for seed in seeds {
            let run = self.run_seed(seed);
            self.check(run)?;
        }
        Ok(())
    }

    /// Finds the injection points of the test. A second run shows whether they are the same each time.
    pub fn check_without_faults(&mut self) -> Result<(), Box<Failure>> {
        let first = self.check_plan(&Plan::default())?;
        self.usual_duration = self.usual_duration.map(|_| first.duration);
        let mut second = self.run(&Plan::default());
        let divergence = Divergence::between(&first, &second);
        if second.violation.is_some() {
            return Err(Box::new(Failure { run: second, divergence }));
        }
        self.divergence = divergence;

        if first.points.iter().map(|it| it.point).ne(second.points.iter().map(|it| it.point)) {
            self.space.numbering = Numbering::Global;
            second = self.check_plan(&Plan::default())?;
        }
        self.space.actions = Action::ALL.iter().copied().filter(|action| self.allows(*action, &second)).collect();
        self.space.members = second.members;
        self.space.points = second.points;
        Ok(())
    }

    /// Runs the test with random faults.
    ///
    /// # Panics
    /// Unless [`check_without_faults`](Self::check_without_faults) has seen the test start a cluster.
    pub fn run_seed(&mut self, seed: u64) -> Run {
        assert!(self.space.members > 0, "the test starts no cluster: call `world.start(members, kinds).await`");
        self.run_with(Injector::random(seed, &self.space))
    }

    /// Runs the test with exactly these faults.
    pub fn run(&mut self, plan: &Plan) -> Run {
        self.run_with(Injector::planned(plan, self.space.numbering))
    }

    /// Returns a run that has passed, and shrinks one that has failed.
    pub fn check(&mut self, run: Run) -> Result<Run, Box<Failure>> {
        if run.violation.is_none() {
            return Ok(run);
        }
        let run = self.shrink(run);
        let divergence = Divergence::between(&run, &self.run(&run.plan)).or(self.divergence.take());
        Err(Box::new(Failure { run, divergence }))
    }

    /// Adds each fault of the passes to `base`, whose run has these points.
    fn check_passes(&mut self, passes: &[Pass], base: &Plan, points: &[ReachedPoint]) -> Result<(), Box<Failure>> {
        for pass in passes {
            if !self.space.actions.contains(&pass.fault.action) {
                continue;
            }
            let faults = pass.faults(points);
            if !faults.is_empty() {
                eprintln!("runs with the fault `{}`: {}", pass.fault.action.name(), faults.len());
            }
            for fault in faults {
                let mut plan = base.clone();
                plan.faults.push(fault);
                self.check_plan(&plan)?;
            }
        }
        Ok(())
    }

    fn check_plan(&mut self, plan: &Plan) -> Result<Run, Box<Failure>> {
        let run = self.run(plan);
        self.check(run)
    }

    fn run_with(&mut self, injector: Injector) -> Run {
        let run = engine::run(&self.settings, injector, &self.body, self.usual_duration);
        self.runs += 1;
        self.simulated += run.duration;
        run
    }

    fn allows(&self, action: Action, run: &Run) -> bool {
        let is_included = |kind| !self.settings.excluded.contains(&kind);
        let waits_for_successor = self.settings.shutdown == self.settings.shutdown.wait_for_successor();
        let keeps_memory = action.is_rolling() || action == Action::ReplaceAll && waits_for_successor;
        action.kind().is_none_or(is_included)
            && (keeps_memory || !self.settings.has_only_rolling_restarts)
            && (action != Action::Disconnect || is_included(FaultKind::Outage))
            && (action != Action::StaggeredOutage || self.settings.has_long_faults)
            && (action != Action::LimitedDatabase || self.settings.has_limited_database)
            && (!action.adds_members() || self.settings.deploys.contains(&action))
            && (self.settings.has_database || !action.needs_database())
            && (run.has_next_version || !action.needs_next_version())
    }

    /// Removes faults for as long as the same rule is violated.
    fn shrink(&mut self, mut failed: Run) -> Run {
        let rule = |run: &Run| run.violation.as_ref().map(|violation| violation.rule.clone());
        let deadline = self.simulated + SHRINK_BUDGET;
        let mut tried = Vec::new();
        while self.simulated < deadline
            && let Some(plan) = smaller_plans(&failed.plan).into_iter().find(|plan| !tried.contains(plan))
        {
            let run = self.run(&plan);
            tried.push(plan);
            if rule(&run) == rule(&failed) {
                failed = run;
            }
        }
        failed
    }
}

/// The plans with a single one of the faults, and then those with all but one.
fn smaller_plans(plan: &Plan) -> Vec<Plan> {
    let mut plans = Vec::new();
    if plan.faults.len() > 2 {
        plans.extend(plan.faults.iter().map(|fault| Plan { seed: plan.seed, faults: vec![*fault] }));
    }
    for index in (0..plan.faults.len()).rev() {
        let mut smaller = plan.clone();
        smaller.faults.remove(index);
        plans.push(smaller);
    }
    plans
}

impl fmt::Debug for Search<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Search").field("runs", &self.runs).finish_non_exhaustive()
    }
}
