//! Durable calls share their grain with live callers, and are not blamed for what happens while they wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gristmill::{ClusterContext, DurableCallStatus, GrainContext, GrainError, Rows, State, Turn};
use gristmill_testkit::TestCluster;
use tokio::time::{Instant, sleep};

use crate::journal::{Batch, Failure, Fixture, SECOND, becomes};
use crate::order::Numbers;
use crate::scripted::Scripted;

const JOB_TIME: Duration = Duration::from_millis(100);

#[gristmill::grain]
trait Worker {
    /// Sends this number of jobs to the worker "bob".
    async fn assign(&mut self, jobs: u64, turn: &Turn) -> Result<(), GrainError>;
    /// Job 0 reads a row.
    async fn work(&mut self, job: u64) -> Result<(), GrainError>;
    async fn done(&self) -> Result<Numbers, GrainError>;
}

#[derive(Default)]
struct Bench {
    done: State<Numbers>,
    manual: Rows<u64, u64>,
    begun: Arc<AtomicU64>,
}

impl Worker for Bench {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.done = State::load(context).await?;
        self.manual = Rows::open(context, "manual").await?;
        Ok(())
    }

    async fn assign(&mut self, jobs: u64, turn: &Turn) -> Result<(), GrainError> {
        let bob = WorkerClient::new(turn.cluster(), "bob");
        for job in 0..jobs {
            turn.send(bob.work(job));
        }
        Ok(())
    }

    async fn work(&mut self, job: u64) -> Result<(), GrainError> {
        self.begun.fetch_add(1, Ordering::SeqCst);
        if job == 0 {
            self.manual.get(&job).await?;
        }
        sleep(JOB_TIME).await;
        Ok(self.done.save(|done| done.all.push(job)).await?)
    }

    async fn done(&self) -> Result<Numbers, GrainError> {
        Ok((*self.done).clone())
    }
}

/// Also returns the number of attempts that have begun.
async fn start(storage: &Scripted) -> (TestCluster, [WorkerClient; 2], Arc<AtomicU64>) {
    let begun = Arc::default();
    let shared = Arc::clone(&begun);
    let cluster = storage.start(Bench::kind(move || Bench { begun: Arc::clone(&shared), ..Bench::default() })).await;
    let workers = ["alice", "bob"].map(|name| WorkerClient::new(cluster.member(0).context(), name));
    (cluster, workers, begun)
}

/// The attempts of each call with this status.
async fn attempts(context: &ClusterContext, status: DurableCallStatus) -> Vec<u32> {
    context.durable_calls(status).page(100).await.unwrap().calls.iter().map(|call| call.attempts()).collect()
}

#[tokio::test(start_paused = true)]
async fn live_call_overtakes_a_backlog_of_its_grain() {
    let (_cluster, [alice, bob], begun) = start(&Scripted::new()).await;
    alice.assign(300).await.unwrap();
    // Calls are read in pages that grow, so each size gets a live call.
    for progress in [1, 10, 40, 150, 260] {
        becomes("progress", true, async || begun.load(Ordering::SeqCst) >= progress).await;
        let begin = Instant::now();
        bob.done().await.unwrap();
        assert!(begin.elapsed() <= 3 * JOB_TIME, "{:?} after {progress} jobs", begin.elapsed());
    }
    becomes("jobs", Vec::from_iter(0..300), async || bob.done().await.unwrap().all).await;
}

#[tokio::test(start_paused = true)]
async fn failed_read_costs_no_attempt_or_position() {
    let storage = Scripted::new();
    let (cluster, [alice, bob], begun) = start(&storage).await;
    let context = cluster.member(0).context();
    storage.fail_scans(Some(b'C'));
    alice.assign(3).await.unwrap();
    becomes("repeated attempts", true, async || begun.load(Ordering::SeqCst) >= 12).await;
    assert_eq!(attempts(context, DurableCallStatus::Waiting).await, [0, 0, 0]);
    assert_eq!(context.metrics().unwrap().failed_stored_calls, 0);
    storage.fail_scans(None);
    becomes("jobs", vec![0, 1, 2], async || bob.done().await.unwrap().all).await;
}

#[tokio::test(start_paused = true)]
async fn crash_counts_only_against_the_running_call() {
    let mut fixture = Fixture::start().await;
    fixture.controls().failure = Some(("bob", Failure::AppendHangs));
    // The direct call begins while the inbox is read, and the durable call is old enough to be a suspect by then.
    fixture.storage.delay_scans(|key| if key.ends_with(b"bob\0") { 2 * SECOND } else { Duration::ZERO });
    fixture.journal("alice").post(Batch::new("bob", 0..1)).await.unwrap();
    sleep(SECOND).await;
    let bob = fixture.journal("bob");
    let direct = tokio::spawn(async move { bob.append(7).await });
    sleep(3 * SECOND).await;
    assert!(!direct.is_finished() && fixture.controls().attempts == 1);

    for (begun, status, crashes) in [(2, DurableCallStatus::Waiting, 0), (3, DurableCallStatus::Failing, 1)] {
        fixture.cluster.crash(0).await;
        fixture.cluster.restart(0).await;
        becomes("the durable call begins", begun, async || fixture.controls().attempts).await;
        assert_eq!(attempts(fixture.context(), status).await, [crashes]);
    }
}
