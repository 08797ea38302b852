//! Decides which faults begin at each injection point of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill::ClusterIdentity;

use super::fault::{Action, CRASHES_OF_A_LOOP, Fault, FaultKind, MAX_LONG_FAULT, MAX_SHORT_FAULT, MAX_UPTIME};
use super::plan::{Plan, PlannedFault, Point, PointKind, ReachedPoint};
use super::random::{Random, hash};

/// Fewer than the eight crashes after which a call counts as a poison message.
const MAX_RANDOM_FAULTS: usize = 6;

#[derive(Debug)]
pub(super) struct Injector {
    planned: Vec<PlannedFault>,
    drawn: Vec<DrawnFault>,
    /// The number of points so far that random faults use.
    position: usize,
    numbering: Numbering,
    counts: BTreeMap<(PointKind, Option<u16>), u32>,
    /// The points so far.
    pub(super) points: Vec<ReachedPoint>,
    /// The faults so far. This plan repeats the run.
    pub(super) injected: Plan,
}

/// How a run identifies the points that it records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Numbering {
    PerGrain,
    /// For a test whose grains have other names in each run.
    Global,
}

/// What the faults of a test are chosen from, according to its run without faults.
#[derive(Debug)]
pub(super) struct FaultSpace {
    pub(super) actions: Vec<Action>,
    pub(super) has_long_faults: bool,
    pub(super) members: usize,
    pub(super) points: Vec<ReachedPoint>,
    pub(super) numbering: Numbering,
}

/// A random fault. The points of its run are not known in advance, so it takes the first suitable one from `position`.
#[derive(Debug)]
struct DrawnFault {
    position: usize,
    delay: Duration,
    fault: Fault,
}

impl Injector {
    pub(super) fn planned(plan: &Plan, numbering: Numbering) -> Self {
        Self {
            planned: plan.faults.clone(),
            drawn: Vec::new(),
            position: 0,
            numbering,
            counts: BTreeMap::new(),
            points: Vec::new(),
            injected: Plan::new(plan.seed),
        }
    }

    pub(super) fn random(seed: u64, space: &FaultSpace) -> Self {
        let plan = Plan { seed, faults: Vec::from_iter(draw_caller_crash(seed, space)) };
        let mut drawn = draw_faults(seed, space);
        drawn.extend(draw_limited_database(seed, space));
        drawn.extend(draw_deploy(seed, space, &drawn));
        Self { drawn, ..Self::planned(&plan, space.numbering) }
    }

    /// Returns the faults that this event triggers.
    pub(super) fn reach(
        &mut self,
        at: Duration,
        kind: PointKind,
        grain: Option<&ClusterIdentity>,
    ) -> Vec<PlannedFault> {
        let global = self.count(kind, None);
        let of_grain = grain.map_or(global, |grain| self.count(kind, Some(hash(grain) as u16)));
        let point = match self.numbering {
            Numbering::PerGrain => of_grain,
            Numbering::Global => global,
        };
        self.points.push(ReachedPoint { point, at });
        let position = self.position;
        self.position += usize::from(kind.is_random());

        let mut faults: Vec<_> = self.planned.extract_if(.., |it| [global, of_grain].contains(&it.point)).collect();
        let is_due = |drawn: &mut DrawnFault| {
            let is_suitable =
                if drawn.fault.action.needs_commit() { kind == PointKind::Commit } else { kind.is_random() };
            is_suitable && drawn.position <= position
        };
        for DrawnFault { delay, fault, .. } in self.drawn.extract_if(.., is_due) {
            faults.push(PlannedFault { point, delay, fault });
        }
        self.injected.faults.extend(&faults);
        faults
    }

    fn count(&mut self, kind: PointKind, grain: Option<u16>) -> Point {
        let count = self.counts.entry((kind, grain)).or_default();
        let number = *count;
        *count += 1;
        Point { kind, grain, number }
    }
}

impl FaultSpace {
    fn random_positions(&self) -> usize {
        self.points.iter().filter(|reached| reached.point.kind.is_random()).count()
    }
}

/// A caller that may crash does so in half of the seeds, in addition to the faults of the cluster.
fn draw_caller_crash(seed: u64, space: &FaultSpace) -> Option<PlannedFault> {
    let mut random = Random::new(seed, "caller");
    if !space.actions.contains(&Action::CallerCrash) || random.one_in(2) {
        return None;
    }
    let points: Vec<_> = space.points.iter().filter(|reached| reached.point.kind == PointKind::Caller).collect();
    let point = points.get(random.below(points.len()))?.point;
    Some(PlannedFault { point, delay: Duration::ZERO, fault: Fault::new(Action::CallerCrash, 0, Duration::ZERO) })
}

/// It has its own random numbers, so that a seed draws the same other faults with and without it.
fn draw_limited_database(seed: u64, space: &FaultSpace) -> Option<DrawnFault> {
    let mut random = Random::new(seed, "capacity");
    if !space.actions.contains(&Action::LimitedDatabase) || !random.one_in(4) {
        return None;
    }
    // A queue needs time and further work to build up.
    let position = random.below(space.random_positions() / 2);
    let duration = random.milliseconds(2_000..=MAX_SHORT_FAULT.as_millis() as u64);
    Some(DrawnFault { position, delay: Duration::ZERO, fault: Fault::new(Action::LimitedDatabase, 0, duration) })
}

/// Half of the seeds have one that adds members. It has its own random numbers too.
fn draw_deploy(seed: u64, space: &FaultSpace, others: &[DrawnFault]) -> Option<DrawnFault> {
    let mut random = Random::new(seed, "deploy");
    let crashes = others.iter().filter(|drawn| drawn.fault.action.kind() == Some(FaultKind::Crash)).count();
    let mut actions: Vec<_> = space.actions.iter().copied().filter(|action| action.adds_members()).collect();
    actions.retain(|action| *action != Action::CrashLoop || crashes + CRASHES_OF_A_LOOP <= MAX_RANDOM_FAULTS);
    if random.one_in(2) {
        return None;
    }

    let action = *actions.get(random.below(actions.len()))?;
    let longest = match action {
        Action::CrashLoop => MAX_UPTIME.as_millis() as u64,
        Action::LateNetwork | Action::RecycledAddress => MAX_SHORT_FAULT.as_millis() as u64,
        _ => 3_000,
    };
    let fault = Fault::new(action, random.below(space.members), random.milliseconds(0..=longest));
    Some(DrawnFault { position: random.below(space.random_positions()), delay: Duration::ZERO, fault })
}

fn draw_faults(seed: u64, space: &FaultSpace) -> Vec<DrawnFault> {
    let mut random = Random::new(seed, "faults");
    let actions: Vec<_> = space.actions.iter().copied().filter(|action| action.is_random()).collect();
    // Each seed uses a few kinds only, so that they occur repeatedly (Groce et al., "Swarm Testing", 2012).
    let mut kinds: Vec<_> = actions.chunk_by(|one, other| one.kind() == other.kind()).collect();
    let enabled = 1 + random.below(4);
    while kinds.len() > enabled {
        kinds.remove(random.below(kinds.len()));
    }

    let positions = space.random_positions();
    let mut faults: Vec<DrawnFault> = Vec::new();
    let count = 1 + random.below(MAX_RANDOM_FAULTS);
    while faults.len() < count
        && let Some(actions) = kinds.get(random.below(kinds.len()))
        && let Some(&action) = actions.get(random.below(actions.len()))
    {
        // Half of the faults disturb the recovery from the previous one.
        let position = match faults.last() {
            Some(previous) if random.one_in(2) => previous.position + random.below(5),
            _ => random.below(positions),
        };
        if action.kind() == Some(FaultKind::Rollback) {
            let upgrade = if random.one_in(2) { Action::Canary } else { Action::RollingUpgrade };
            let fault = Fault::new(upgrade, random.below(space.members), Duration::ZERO);
            faults.push(DrawnFault { position: 0, delay: Duration::ZERO, fault });
        }
        faults.push(draw_fault(&mut random, action, position, space.members));
    }
    if space.has_long_faults && random.one_in(2) {
        lengthen_one(&mut random, &mut faults);
    }
    faults
}

/// One long fault is enough for a timeout to expire, and more would multiply the cost of a run.
fn lengthen_one(random: &mut Random, faults: &mut [DrawnFault]) {
    let mut candidates: Vec<_> = faults.iter_mut().filter(|drawn| drawn.fault.action.may_be_long()).collect();
    let chosen = random.below(candidates.len());
    if let Some(drawn) = candidates.get_mut(chosen) {
        let extension = (MAX_LONG_FAULT - MAX_SHORT_FAULT).as_millis() as u64;
        drawn.fault.duration = MAX_SHORT_FAULT + random.milliseconds(1..=extension);
    }
}

fn draw_fault(random: &mut Random, action: Action, position: usize, members: usize) -> DrawnFault {
    let duration = match action {
        Action::LateCommit => random.log_milliseconds(2..=6_000),
        // Long enough for an eviction, with the default timing.
        _ if random.one_in(3) => random.milliseconds(4_000..=MAX_SHORT_FAULT.as_millis() as u64),
        _ => random.log_milliseconds(100..=4_000),
    };
    let mut drawn = DrawnFault { position, delay: Duration::ZERO, fault: Fault::new(action, 0, duration) };
    if action.needs_commit() {
        return drawn;
    }

    if random.one_in(2) {
        drawn.delay = random.log_milliseconds(1..=4_000);
    }
    if random.one_in(2) {
        drawn.fault.member = random.below(members);
    }
    if action == Action::CutLink {
        drawn.fault.peer = random.below(members);
    }
    drawn
}
