//! One run: concurrent operations under faults, the recovery, and then the rules.

use std::env;
use std::iter::repeat_n;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use gristmill::ClusterContext;
use gristmill_testkit::World;
use gristmill_testkit::internal::Internals as _;
use tokio::time::sleep;

use crate::caller::Caller;
use crate::counts::Counts;
use crate::feature::{Feature, Operation, Rule};
use crate::grains;
use crate::history::{History, Settled};
use crate::random::Random;
use crate::recorder::Recorder;
use crate::setup::Setup;

/// The final operations of the first three must precede any call that could wake a grain.
const FEATURES: &[Feature] = &[
    crate::liveness::FEATURE,
    crate::singletons::FEATURE,
    crate::followers::FEATURE,
    crate::turns::FEATURE,
    crate::calls::FEATURE,
    crate::atomic::FEATURE,
    crate::reads::FEATURE,
    crate::queries::FEATURE,
    crate::streams::FEATURE,
    crate::durable_calls::FEATURE,
    crate::encoded_calls::FEATURE,
    crate::series::FEATURE,
    crate::topics::FEATURE,
    crate::jobs::FEATURE,
    crate::queues::FEATURE,
    crate::tables::FEATURE,
    crate::metadata::FEATURE,
    crate::reminders::FEATURE,
    crate::deletion::FEATURE,
    crate::operator::FEATURE,
    crate::hooks::FEATURE,
    crate::timers::FEATURE,
    crate::joins::FEATURE,
    crate::activations::FEATURE,
    crate::moves::FEATURE,
    crate::memory::FEATURE,
];

/// The rules of the others need their final operations, and so a database.
const FEATURES_WITHOUT_DATABASE: &[Feature] = &[
    crate::singletons::FEATURE,
    crate::turns::FEATURE,
    crate::calls::FEATURE,
    crate::metadata::FEATURE,
    crate::operator::FEATURE,
    crate::joins::FEATURE,
    crate::activations::FEATURE,
    crate::moves::FEATURE,
    crate::memory::FEATURE,
];

/// The same in each run, because the faults of all seeds are spread over the length of seed 0.
const OPERATIONS: usize = 40;

/// How long work may run on a stable cluster. It covers the 30 s for which a topic waits for a handler.
const WORK_TIMEOUT: Duration = Duration::from_secs(45);

struct Workload {
    context: ClusterContext,
    recorder: Recorder,
    setup: Setup,
    random: Random,
    started: u32,
}

pub(crate) async fn run(world: &World, setup: Setup, counts: Counts) {
    let recorder = Recorder::new(world.clone(), counts);
    world.next_version(grains::next_version(&recorder, setup));
    let context = world.start(setup.members, grains::first_version(&recorder, setup)).await;

    let mut workload = Workload { context, recorder, setup, random: Random::new(world), started: 0 };
    workload.run_operations().await;

    world.note("settle begins");
    let unfinished = world.try_settle(WORK_TIMEOUT).await.err().unwrap_or_default();
    workload.recorder.record_and_note(Settled);
    for work in &unfinished.work {
        workload.recorder.record_and_note(work.clone());
    }
    workload.run_final_operations().await;

    let history = History::read(&workload.recorder, setup, unfinished).await;
    let only = only_rule();
    let features = if setup.has_database() { FEATURES } else { FEATURES_WITHOUT_DATABASE };
    let rules = features.iter().flat_map(|feature| feature.rules);
    for rule in rules.filter(|rule| only.as_ref().is_none_or(|only| only == rule.name)) {
        if let Err(message) = (rule.check)(&history) {
            return world.violate(rule.name, message);
        }
    }
}

/// The search for a planted defect checks one rule, so that no other hides its violation.
pub(crate) fn only_rule() -> Option<String> {
    let name = env::var("GRISTMILL_RULE").ok().filter(|name| !name.is_empty())?;
    // The simulation checks the recovery itself, before any rule.
    let mut names = rules().map(|rule| rule.name).chain(["the cluster does not recover"]);
    assert!(names.any(|known| known == name), "GRISTMILL_RULE: no rule is named {name}");
    Some(name)
}

pub(crate) fn expected_counts() -> impl Iterator<Item = &'static str> {
    let others = FEATURES.iter().flat_map(|feature| feature.expected_counts).copied();
    operations().map(|operation| operation.name).chain(others)
}

fn rules() -> impl Iterator<Item = &'static Rule> {
    FEATURES.iter().flat_map(|feature| feature.rules)
}

fn operations() -> impl Iterator<Item = &'static Operation> {
    FEATURES.iter().flat_map(|feature| feature.operations)
}

impl Workload {
    async fn run_operations(&mut self) {
        // With a subset, the same few features meet repeatedly (Groce et al., "Swarm Testing", 2012).
        let suitable = operations().filter(|operation| operation.suits(self.setup));
        let enabled = suitable.filter(|operation| self.random.one_in(operation.rarity));
        let weighted: Vec<_> = enabled.flat_map(|operation| repeat_n(operation, operation.weight)).collect();

        let mut running = Vec::new();
        for _ in 0..OPERATIONS {
            let operation = self.random.pick(&weighted);
            running.push(self.start(operation));
            let longest_pause = self.random.pick(&[3, 30, 1_000]);
            sleep(self.random.milliseconds(0..longest_pause)).await;
        }
        join_all(running).await;
    }

    /// Returns a future for the end of the operation, or of its process.
    fn start(&mut self, operation: &'static Operation) -> BoxFuture<'static, ()> {
        let mut caller = self.next_caller();
        let task = move |context| {
            caller.context = context;
            caller.recorder.counts.add(operation.name);
            caller.recorder.world.note(operation.name);
            (operation.run)(caller)
        };
        if self.random.one_in(3) {
            let member = self.random.range(0..self.setup.members);
            self.recorder.world.spawn_on(member, task).map(drop).boxed()
        } else {
            tokio::spawn(task(self.context.clone())).map(drop).boxed()
        }
    }

    async fn run_final_operations(&mut self) {
        let setup = self.setup;
        for operation in FEATURES.iter().flat_map(|feature| feature.final_operations).filter(|it| it.suits(setup)) {
            (operation.run)(self.next_caller()).await;
        }
    }

    fn next_caller(&mut self) -> Caller {
        self.started += 1;
        Caller::new(self.context.clone(), self.recorder.clone(), self.setup, self.random.fork(), self.started)
    }
}
