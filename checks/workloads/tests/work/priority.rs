//! Callers come before a backlog.

use std::num::NonZeroUsize;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::durable::Job;
use gristmill::storage::Sql;
use gristmill::{Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Internals as _, run_once};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{MINUTE, SECOND, Service, Work, WorkerClient, eventually, matrix};

const TASK_TIME: Duration = Duration::from_millis(100);

matrix!(caller_waits_for_one_task_at_most: durable_call, scheduled_call, subscription);
async fn caller_waits_for_one_task_at_most(world: &World, work: Work) {
    let context = world.start(1, [Service::taking(world, TASK_TIME).kind()]).await;
    let worker = WorkerClient::new(&context, "worker");
    worker.submit(work, (0..500).collect()).await.unwrap();

    for _ in 0..45 {
        sleep(SECOND / 2).await;
        worker.ping().deadline(2 * TASK_TIME).await.unwrap();
    }
    assert!(worker.done().await.unwrap().len() < 500);
    eventually(world, MINUTE, "all are done", async || worker.done().await.unwrap().into_iter().eq(0..500)).await;
}

matrix!(backlog_does_not_delay_a_move);
async fn backlog_does_not_delay_a_move(world: &World, work: Work) {
    let context = world.start(1, [Service::taking(world, TASK_TIME).kind()]).await;
    let worker = WorkerClient::new(&context, "worker");
    worker.submit(work, (0..100).collect()).await.unwrap();
    sleep(2 * SECOND).await;

    let began = world.elapsed();
    worker.as_ref().deactivate().await.unwrap();
    worker.ping().await.unwrap();
    assert!(world.elapsed() - began < 5 * TASK_TIME);
    eventually(world, MINUTE, "all are done", async || worker.done().await.unwrap().len() == 100).await;
}

matrix!(callers_and_backlog_share_a_small_mailbox);
async fn callers_and_backlog_share_a_small_mailbox(world: &World, work: Work) {
    let kind = Service::taking(world, TASK_TIME).kind().mailbox(NonZeroUsize::new(8).unwrap());
    let context = world.start(1, [kind]).await;
    let worker = WorkerClient::new(&context, "worker");
    worker.submit(work, (0..40).collect()).await.unwrap();

    let call_until_done = async |_| {
        while worker.done().await.unwrap().len() < 40 {
            worker.ping().await.unwrap();
        }
    };
    join_all((0..3).map(call_until_done)).await;
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Importer {
    imported: u32,
}

#[gristmill::grain]
impl Importer {
    fn start(&mut self, turn: &Turn<Self>, jobs: u32) -> u32 {
        for _ in 0..jobs {
            turn.send(turn.me().import());
        }
        self.imported
    }

    /// A turn with a statement has a commit of its own.
    async fn import(job: &Job<Self>) {
        let insert = |importer: &mut Self, turn: &Turn<Self>| {
            importer.imported += 1;
            turn.execute(Sql::new("INSERT INTO imports VALUES (1)"));
        };
        job.update("insert", insert).await;
    }
}

#[test]
fn caller_passes_the_updates_of_jobs() {
    run_once(World::builder().tables("CREATE TABLE imports (value INTEGER)"), 0, async |world| {
        let context = world.start(1, [Kind::of::<Importer>()]).await;
        let importer = ImporterClient::new(&context, "importer");
        importer.start(100).await.unwrap();
        sleep(TASK_TIME).await;
        assert!((1..50).contains(&importer.start(0).await.unwrap()));
        world.settle().await;
        assert_eq!(importer.start(0).await.unwrap(), 100);
    });
}
