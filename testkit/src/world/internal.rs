//! What the project's own workloads need beyond the public API: single runs, scripted faults, and the history as data.
//! Not a stable API.

use std::sync::Arc;
use std::time::Duration;

use gristmill::storage::GrainStorage;
use gristmill::{ClusterConfig, ClusterContext};
use tokio::sync::{Mutex, oneshot};

pub use super::backup::Backup;
use super::builder::WorldBuilder;
pub use super::builder::{replay_if_asked, seeds_or};
pub use super::database::{DatabaseModel, Operation};
pub use super::engine::Run;
pub use super::fault::{Action, Fault};
use super::handle::World;
pub use super::history::{CommitOutcome, Entry, Event, SentCommit, Version};
pub use super::host::{Host, ProcessId};
pub use super::plan::Plan;
pub use super::report::{Divergence, Failure};
pub use super::search::Search;
pub use super::settle::Unfinished;
use super::settle::settle;
pub use super::state::Violation;
use super::state::{Command, Task};
use super::waits::describe_waits;

/// Prepares the runs of a test, and leaves their choice to the caller.
pub fn search(builder: WorldBuilder, test: &(impl AsyncFn(&World) + Sync)) -> Search<'_> {
    Search::new(builder.0, test)
}

/// Adds [`Action::LimitedDatabase`] to the random faults of a quarter of the seeds.
pub fn with_limited_database(mut builder: WorldBuilder) -> WorldBuilder {
    builder.0.has_limited_database = true;
    builder
}

/// Adds [`Action::LateNetwork`], [`Action::RecycledAddress`] and [`Action::ForeignSeed`] to the random deploys. They
/// need a cluster without a witness.
pub fn with_troubled_joins(mut builder: WorldBuilder) -> WorldBuilder {
    builder.0.deploys.extend([Action::LateNetwork, Action::RecycledAddress, Action::ForeignSeed]);
    builder
}

/// Runs a test once, with only the faults that it [injects](Internals::inject) itself.
///
/// # Panics
/// If the run fails.
#[track_caller]
pub fn run_once(builder: WorldBuilder, seed: u64, test: impl AsyncFn(&World) + Sync) -> Run {
    let run = search(builder, &test).run(&Plan::new(seed));
    if run.violation.is_some() {
        panic!("{}", Failure { run, divergence: None });
    }
    run
}

/// Further methods of a [`World`]. Grains and fake services may call them too.
pub trait Internals {
    /// The simulated time since the start, as in the history.
    fn elapsed(&self) -> Duration;

    /// The calling process; `None` in a destructor of one that has crashed.
    fn process(&self) -> Option<ProcessId>;

    /// The length of the history, which orders an observation relative to its entries.
    fn position(&self) -> usize;

    /// The entries from a position on.
    fn history_from(&self, position: usize) -> Vec<Entry>;

    /// What the report of a hang would list now.
    fn waits(&self) -> String;

    /// Fails the run.
    fn violate(&self, rule: &str, message: impl Into<String>);

    /// The backend, without latency or faults.
    fn database(&self) -> Option<Arc<dyn GrainStorage>>;

    /// Gives the database a latency and a capacity, for the rest of the run.
    fn set_database_model(&self, model: impl DatabaseModel + 'static);

    /// Copies the data of the database.
    fn backup(&self) -> Backup;

    /// Kills all members, replaces the database by a backup, and waits until the cluster has formed again. The clocks
    /// do not go back, and the user's SQL tables are recreated. Only the body of a test may call it.
    fn restore(&self, backup: &Backup) -> impl Future<Output = ()> + Send;

    /// The configuration of the client, which an admin server needs; `None` unless the client is running.
    fn client_config(&self) -> Option<Arc<ClusterConfig>>;

    /// Begins a fault as soon as the calling process yields.
    fn inject(&self, fault: Fault);

    /// Sets the faults that begin when the next commit of an atomic call is sent. Their members are counted from its
    /// sender.
    fn inject_at_atomic_commit(&self, faults: Vec<Fault>);

    /// Ends stalls and the faults of the network and the database, as soon as the calling process yields.
    fn heal(&self);

    /// Waits until the faults and deploys have ended and all nodes agree on the members, but not for any work.
    fn await_recovery(&self) -> impl Future<Output = ()> + Send;

    /// Ends the downtime of a member that has crashed.
    fn start_now(&self, member: usize);

    /// Runs a task in the process of a member. The receiver fails if that is not running, or ends first.
    fn spawn_on<F>(
        &self,
        member: usize,
        task: impl FnOnce(ClusterContext) -> F + Send + 'static,
    ) -> oneshot::Receiver<F::Output>
    where
        F: Future<Output: Send> + Send + 'static;

    /// Like [`World::settle`], but returns the work that is left after `timeout` on a stable cluster.
    fn try_settle(&self, timeout: Duration) -> impl Future<Output = Result<(), Unfinished>> + Send;
}

impl Internals for World {
    fn elapsed(&self) -> Duration {
        self.shared.lock().now
    }

    fn process(&self) -> Option<ProcessId> {
        self.shared.lock().process()
    }

    fn position(&self) -> usize {
        self.shared.lock().history.len()
    }

    fn history_from(&self, position: usize) -> Vec<Entry> {
        self.shared.lock().history.get(position..).unwrap_or_default().to_vec()
    }

    fn waits(&self) -> String {
        describe_waits(&self.shared.lock())
    }

    fn violate(&self, rule: &str, message: impl Into<String>) {
        self.shared.lock().fail(rule, message);
    }

    fn database(&self) -> Option<Arc<dyn GrainStorage>> {
        self.shared.lock().backend.clone()
    }

    fn set_database_model(&self, model: impl DatabaseModel + 'static) {
        self.shared.lock().database.model = Some(Box::new(model));
    }

    fn backup(&self) -> Backup {
        Backup::of(self)
    }

    fn restore(&self, backup: &Backup) -> impl Future<Output = ()> + Send {
        backup.restore(self)
    }

    fn client_config(&self) -> Option<Arc<ClusterConfig>> {
        self.shared.lock().client_config.upgrade()
    }

    fn inject(&self, fault: Fault) {
        self.shared.lock().inject(Duration::ZERO, fault);
    }

    fn inject_at_atomic_commit(&self, faults: Vec<Fault>) {
        self.shared.lock().faults_at_atomic_commit = faults;
    }

    fn heal(&self) {
        self.shared.lock().commands.push(Command::Heal);
    }

    fn await_recovery(&self) -> impl Future<Output = ()> + Send {
        self.await_stable_cluster()
    }

    fn start_now(&self, member: usize) {
        self.shared.lock().commands.push(Command::StartNow(member));
    }

    fn spawn_on<F>(
        &self,
        member: usize,
        task: impl FnOnce(ClusterContext) -> F + Send + 'static,
    ) -> oneshot::Receiver<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (sender, output) = oneshot::channel();
        let sender = Arc::new(Mutex::new(Some(sender)));
        let own_sender = Arc::clone(&sender);
        let run = |context| async move {
            let output = task(context).await;
            if let Some(sender) = own_sender.lock().await.take() {
                drop(sender.send(output));
            }
        };
        let task = Task { run: Box::new(|context| Box::pin(run(context))), sender };
        self.shared.lock().commands.push(Command::Spawn(member, task));
        output
    }

    fn try_settle(&self, timeout: Duration) -> impl Future<Output = Result<(), Unfinished>> + Send {
        settle(&self.shared, timeout)
    }
}
