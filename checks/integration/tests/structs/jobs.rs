//! Durable jobs.

mod deletion;
mod late_steps;
mod moves;
mod operator_races;
mod operators;
mod scheduled;
mod steps;
mod waits;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::durable::{Job, StepContext, StepError};
use gristmill::storage::{Sql, StorageError};
use gristmill::{Kind, Turn};
use gristmill_testkit::{TestCluster, TestClusterBuilder};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{SECOND, becomes, deploy, rows};

/// A grain whose job interprets a list of actions.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Worker {
    log: Vec<String>,
    signal: Option<u64>,
    #[serde(skip)]
    progress: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Action {
    /// A step that takes so many seconds. Its result is logged in an update.
    Step(String, u64),
    /// Such steps, concurrently.
    Join(Vec<(String, u64)>),
    /// A step that gives up after so many failures.
    Try(u32),
    /// Concurrent steps that give up after so many failures.
    TryAll(Vec<String>, u32),
    /// A step that returns so many bytes.
    Large(usize),
    /// So many steps.
    Many(u32),
    Log(String),
    Until(Duration),
    Sleep(Duration),
    Take(u64),
    /// An update that panics or executes a statement.
    Break(Option<String>),
    Refuse,
    Cancel,
    Delete,
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("out of stock")]
struct OutOfStock;

/// The world outside the cluster.
#[derive(Default)]
struct World {
    /// The name and the key of each step that has begun.
    begun: Vec<(String, String)>,
    finished: Vec<String>,
    /// The number of further failures of a step.
    failures: BTreeMap<String, u32>,
    /// Replaces the actions of all jobs, like a new version of the code.
    actions: Option<Vec<Action>>,
    /// Makes `Break` and `Refuse` do nothing.
    is_repaired: bool,
}

#[derive(Default, Clone)]
struct Outside(Arc<Mutex<World>>);

impl Outside {
    fn world(&self) -> std::sync::MutexGuard<'_, World> {
        self.0.lock().unwrap()
    }

    fn begun(&self) -> Vec<String> {
        self.world().begun.iter().map(|(name, _)| name.clone()).collect()
    }

    async fn await_begun(&self, steps: usize) {
        becomes(async || self.begun().len(), steps).await;
    }

    async fn work(
        &self,
        job: &Job<Worker>,
        name: &str,
        seconds: u64,
        attempt: StepContext,
    ) -> Result<String, StepError> {
        self.world().begun.push((name.into(), attempt.key));
        for second in 1..=seconds {
            sleep(SECOND).await;
            drop(job.me().progressed(second).one_way().await);
        }
        let mut world = self.world();
        if let Some(failures) = world.failures.get_mut(name).filter(|failures| **failures > 0) {
            *failures -= 1;
            return Err("injected".into());
        }
        world.finished.push(name.into());
        Ok(name.to_uppercase())
    }

    fn kind(&self) -> Kind {
        Kind::with::<Worker>(self.clone()).idle_after(5 * SECOND)
    }
}

#[gristmill::grain]
impl Worker {
    fn start(&mut self, turn: &Turn<Self>, actions: Vec<Action>) {
        turn.send(turn.me().run(actions).named("job"));
    }

    fn start_unnamed(&mut self, turn: &Turn<Self>, grain: String, actions: Vec<Action>, count: usize) {
        for _ in 0..count {
            turn.send(WorkerClient::new(turn, &grain).run(actions.clone()));
        }
    }

    fn start_or(&mut self, turn: &Turn<Self>, actions: Vec<Action>) {
        turn.send(turn.me().run(actions)).or(turn.me().run(vec![log("fallback")]));
    }

    fn start_later(&mut self, turn: &Turn<Self>, actions: Vec<Action>) {
        turn.after(5 * SECOND).named("job").send(turn.me().run(actions));
    }

    fn start_and_refuse(&mut self, turn: &Turn<Self>, sql: Option<String>) -> Result<(), OutOfStock> {
        turn.cancel_named("job");
        turn.send(turn.me().run(vec![step("undone", 0)]));
        sql.map(|sql| turn.execute(Sql::new(sql))).ok_or(OutOfStock)
    }

    fn cancel(&mut self, turn: &Turn<Self>, equal: Option<Vec<Action>>) {
        match equal {
            Some(actions) => turn.cancel(turn.me().run(actions)),
            None => turn.cancel_named("job"),
        }
    }

    fn signal(&mut self, signal: u64) {
        self.signal = Some(signal);
    }

    fn take(&mut self, count: u64) -> Result<u64, OutOfStock> {
        self.signal = Some(self.signal.unwrap_or_default().checked_sub(count).ok_or(OutOfStock)?);
        Ok(self.signal.unwrap_or_default())
    }

    #[call(self_only)]
    fn progressed(&mut self, progress: u64) {
        self.progress = progress;
    }

    fn progress(&self) -> u64 {
        self.progress
    }

    fn log(&self) -> Vec<String> {
        self.log.clone()
    }

    async fn run(job: &Job<Self>, outside: &Outside, actions: Vec<Action>) -> Result<(), OutOfStock> {
        let replaced = outside.world().actions.clone();
        let is_repaired = outside.world().is_repaired;
        let step =
            async |name: &str, seconds| job.step(name, |attempt| outside.work(job, name, seconds, attempt)).await;
        for action in replaced.unwrap_or(actions) {
            let (name, line) = match action {
                Action::Step(name, seconds) => (format!("log {name}"), step(&name, seconds).await),
                Action::Join(steps) => {
                    let steps = steps.iter().map(|(name, seconds)| step(name, *seconds));
                    ("log".into(), futures_util::future::join_all(steps).await.concat())
                }
                Action::Try(limit) => {
                    let work = |attempt: StepContext| async move {
                        if attempt.failures < limit {
                            outside.work(job, "try", 0, attempt).await
                        } else {
                            Ok("gave up".into())
                        }
                    };
                    ("log".into(), job.step("try", work).await)
                }
                Action::TryAll(names, limit) => {
                    let work = async |name: &str, step: StepContext| {
                        if step.failures < limit { outside.work(job, name, 0, step).await } else { Ok("-".into()) }
                    };
                    let steps = names.iter().map(|name| job.step(name, |step| work(name, step)));
                    ("log".into(), futures_util::future::join_all(steps).await.concat())
                }
                Action::Large(bytes) => {
                    ("log".into(), job.step("large", async |_| Ok("x".repeat(bytes))).await.len().to_string())
                }
                Action::Many(count) => {
                    for number in 0..count {
                        assert_eq!(job.step("many", async |_| Ok(number)).await, number);
                    }
                    continue;
                }
                Action::Log(line) => ("log".into(), line),
                Action::Until(timeout) => {
                    ("log".into(), format!("{:?}", job.until("signal", timeout, |it| it.signal).await))
                }
                Action::Sleep(duration) => ("log".into(), format!("{:?}", job.sleep("sleep", duration).await)),
                Action::Take(count) => {
                    ("log".into(), format!("{:?}", job.call("take", WorkerClient::new(job, "stock").take(count)).await))
                }
                Action::Break(_) | Action::Refuse if is_repaired => continue,
                Action::Break(sql) => {
                    let change = |worker: &mut Self, turn: &Turn<Self>| {
                        worker.log.push("undone".into());
                        turn.execute(Sql::new(sql.expect("told to panic")));
                    };
                    job.update("break", change).await;
                    continue;
                }
                Action::Refuse => return Err(OutOfStock),
                Action::Cancel => {
                    job.update("cancel", |_, turn| turn.cancel_named("job")).await;
                    continue;
                }
                Action::Delete => {
                    job.update("delete", |_, turn| turn.delete_grain()).await;
                    continue;
                }
            };
            job.update(&name, |worker, _| worker.log.push(line)).await;
        }
        Ok(())
    }
}

fn step(name: &str, seconds: u64) -> Action {
    Action::Step(name.into(), seconds)
}

fn log(line: &str) -> Action {
    Action::Log(line.into())
}

/// Member 1 hosts the grain, and member 0 calls.
async fn start(builder: TestClusterBuilder) -> (TestCluster, WorkerClient, Outside) {
    let mut cluster = builder.start().await;
    let outside = Outside::default();
    deploy(&mut cluster, outside.kind()).await;
    let worker = WorkerClient::new(cluster.member(0).context(), "a");
    (cluster, worker, outside)
}

/// Waits, without calling a grain, until no job, no step and no wake-up is stored.
async fn await_end(cluster: &TestCluster) {
    let stored =
        async || [rows(cluster, b'J').await, rows(cluster, b'S').await, rows(cluster, b'Q').await].concat().len();
    becomes(stored, 0).await;
}

fn injected() -> Result<(), StorageError> {
    Err(StorageError::Failed("injected".into()))
}
