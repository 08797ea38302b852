//! The entry points of a simulation, and the environment variables that they read.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gristmill::{ClusterConfigBuilder, Shutdown};

use super::fault::{Action, FaultKind};
use super::handle::World;
use super::plan::Plan;
use super::report::{Failure, print_history};
use super::search::Search;
use super::settings::Settings;
use crate::stored::counted;

/// Runs a test many times on simulated members: without faults, with a fault at each of its commits and steps, and
/// with the random faults of 20 seeds. [`World::builder`] changes the defaults.
///
/// Each run calls `test` again, with an empty database, so create fake services inside it. The guide's page
/// `docs/guide/simulation.md` has an example.
///
/// | variable | effect |
/// | --- | --- |
/// | `GRISTMILL_SEEDS=1000`, or `1000..2000` | runs these seeds instead |
/// | `GRISTMILL_REPLAY=…` | repeats only the run of a failure that has printed this value |
///
/// # Panics
/// If a run fails: the test or a grain panics, a call keeps failing, or work does not finish. The message has the
/// history of that run, without the faults that the failure does not need.
#[track_caller]
pub fn simulate(test: impl AsyncFn(&World) + Sync) {
    World::builder().simulate(test);
}

/// The settings of a [simulation](simulate).
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until `simulate` is called"]
pub struct WorldBuilder(pub(super) Settings);

impl World {
    /// Creates a builder for a simulation with all kinds of fault, on members that use a database as their witness.
    pub fn builder() -> WorldBuilder {
        WorldBuilder(Settings::default())
    }
}

impl WorldBuilder {
    /// The number of runs with random faults; default 20. The variable `GRISTMILL_SEEDS` overrides it.
    pub const fn seeds(mut self, seeds: u64) -> Self {
        self.0.seeds = seeds;
        self
    }

    /// Adds faults that last up to two minutes instead of ten seconds, so that your timeouts expire, and database
    /// outages that end at a different time for each member. Such runs take longer, and each seed has other faults.
    ///
    /// In some runs, one grain cannot commit while the others continue. Some seeds get a long crash, stall,
    /// partition or outage.
    pub const fn long_faults(mut self) -> Self {
        self.0.has_long_faults = true;
        self
    }

    /// Injects no faults of this kind. Members may still be evicted and restart because of other kinds.
    pub fn without_fault(mut self, kind: FaultKind) -> Self {
        self.0.excluded.push(kind);
        self
    }

    /// Injects only graceful restarts, upgrades and rollbacks of one member at a time, and adds a restart after each
    /// turn. With two or more members, a test can then assert that a movable grain keeps its state.
    pub const fn only_rolling_restarts(mut self) -> Self {
        self.0.has_only_rolling_restarts = true;
        self
    }

    /// Adds deploys that start extra members: a rolling restart or upgrade with a surge of one member, a scale-out by
    /// two members that leave again, and a new member that starts while all others shut down.
    /// [`only_rolling_restarts`](Self::only_rolling_restarts) excludes the last, unless the
    /// [`shutdown`](Self::shutdown) waits for a successor.
    ///
    /// This adds runs. In the history, extra members have the next free numbers.
    pub fn surges(mut self) -> Self {
        self.0.deploys.extend([Action::Surge, Action::SurgeUpgrade, Action::ScaleOut, Action::ReplaceAll]);
        self
    }

    /// Adds a deploy whose first member crashes about a second after each start, or sooner. The deploy is cancelled
    /// after three crashes, and stops no other member. It also occurs with
    /// [`only_rolling_restarts`](Self::only_rolling_restarts).
    ///
    /// This adds runs. The member resets the movable grains that it has taken over, unless you
    /// [`configure`](Self::configure) a `warm_up`. A deploy waits for each warm-up to end.
    pub fn crashing_version(mut self) -> Self {
        self.0.deploys.push(Action::CrashLoop);
        self
    }

    /// How a restart or a deploy stops each member; default: gracefully within 8 s, without waiting for a successor.
    pub const fn shutdown(mut self, shutdown: Shutdown) -> Self {
        self.0.shutdown = shutdown;
        self
    }

    /// Gives the members no storage backend, and therefore no witness.
    pub const fn without_database(mut self) -> Self {
        self.0.has_database = false;
        self.without_witness()
    }

    /// Lets the nodes find each other through seed nodes, and the majority decide after a failure.
    pub const fn without_witness(mut self) -> Self {
        self.0.has_witness = false;
        self
    }

    /// Makes the database an in-memory SQLite database, so that grains can run their own SQL. The script creates the
    /// tables before each run. Several scripts run in the order of the calls. Requires the feature `sqlite`.
    #[cfg(feature = "sqlite")]
    pub fn tables(mut self, script: impl Into<String>) -> Self {
        self.0.scripts.push(script.into());
        self
    }

    /// Changes the configuration of every node, including the test's client. Several changes apply in the order of the
    /// calls. The simulation overrides the addresses, discovery, health checks, network and storage backend.
    pub fn configure(
        mut self,
        configure: impl Fn(ClusterConfigBuilder) -> ClusterConfigBuilder + Send + Sync + 'static,
    ) -> Self {
        self.0.configure.push(Arc::new(configure));
        self
    }

    /// Like [`simulate`], with these settings.
    ///
    /// # Panics
    /// If a run fails.
    #[track_caller]
    pub fn simulate(self, test: impl AsyncFn(&World) + Sync) {
        let seeds = seeds_or(self.0.seeds);
        check(Search::new(self.0, &test), seeds);
    }
}

#[track_caller]
fn check(mut search: Search<'_>, seeds: Range<u64>) {
    search.usual_duration = Some(Duration::ZERO);
    if replay_if_asked(&mut search) {
        return;
    }
    if let Err(failure) = search.check_all(seeds) {
        panic!("{failure}");
    }
    if let Some(divergence) = &search.divergence {
        eprintln!("{divergence}");
    }
    eprintln!("{} passed, in {} s of simulated time", counted(search.runs, "run"), search.simulated.as_secs());
}

/// The seeds of `GRISTMILL_SEEDS`, or else the first `default` ones.
///
/// # Panics
/// If the variable is malformed.
#[track_caller]
#[must_use]
pub fn seeds_or(default: u64) -> Range<u64> {
    let Some(text) = variable("GRISTMILL_SEEDS") else { return 0..default };
    let (start, end) = text.split_once("..").unwrap_or(("0", &text));
    match (start.parse(), end.parse()) {
        (Ok(start), Ok(end)) if start <= end => start..end,
        _ => panic!("GRISTMILL_SEEDS is `{text}`: write a number such as 1000, or a range such as 1000..2000"),
    }
}

/// Performs the run of `GRISTMILL_REPLAY`. Returns `false` if the variable is not set.
///
/// # Panics
/// If the variable is malformed, or the run fails.
#[track_caller]
pub fn replay_if_asked(search: &mut Search<'_>) -> bool {
    let Some(text) = variable("GRISTMILL_REPLAY") else { return false };
    let plan: Plan = match text.parse() {
        Ok(plan) => plan,
        Err(problem) => panic!("GRISTMILL_REPLAY is malformed ({problem}): copy it from the message of a failure"),
    };
    let run = search.run(&plan);
    if run.violation.is_some() {
        panic!("{:#}", Failure { run, divergence: None });
    }
    assert!(
        run.plan.faults.len() == plan.faults.len(),
        "the replay has not reached all of its faults, because this is another test or the code has changed: unset \
         GRISTMILL_REPLAY"
    );
    print_history(&run);
    true
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?;
    Some(value.to_string_lossy().trim().to_owned()).filter(|value| !value.is_empty())
}
