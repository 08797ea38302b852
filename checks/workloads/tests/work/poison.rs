//! Poison is bounded, and only the culprit is blamed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use gristmill::durable::{DurableCallStatus, Job};
use gristmill::{Kind, Turn};
use gristmill_testkit::World;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{
    MINUTE, SECOND, Service, Task, Work, WorkerClient, await_workers, calls, crash, distribute, eventually, matrix,
};

const POISON: Task = 100;

matrix!(
    #[ignore = "drill"]
    only_the_culprit_becomes_a_dead_letter
);
async fn only_the_culprit_becomes_a_dead_letter(world: &World, work: Work) {
    // The others take longer than the culprit's backoffs, which the test skips.
    let service = Service::new(world, async |world, attempt| {
        if attempt.task == POISON {
            sleep(SECOND / 2).await;
            return crash(&world).await;
        }
        sleep(6 * SECOND).await;
        Ok(())
    });
    let context = world.start(1, [service.kind()]).await;
    let mut others = distribute(&context, work, 0..20).await;
    for (other, task) in [Work::DurableCall, Work::ScheduledCall, Work::Job, Work::Subscription].into_iter().zip(20..) {
        others.extend(distribute(&context, other, [task]).await);
    }
    distribute(&context, work, [POISON]).await;
    eventually(world, MINUTE, "a first attempt", async || !service.attempts_of(POISON).is_empty()).await;

    await_dead_letter(world).await;
    await_workers(world, 3 * MINUTE, &others).await;
    let dead_letters = calls(world, DurableCallStatus::Refused).await;
    assert_eq!(dead_letters.iter().map(|call| call.target().identity).collect::<Vec<_>>(), ["worker-100"]);
    // Only a job is claimed before its first attempt.
    let unrecorded = usize::from(work != Work::Job);
    assert_eq!(service.attempts_of(POISON).len(), 8 + unrecorded);
}

matrix!(work_behind_a_poison_message_is_done);
async fn work_behind_a_poison_message_is_done(world: &World, work: Work) {
    let service = Service::new(world, async |world, attempt| {
        sleep(SECOND / 10).await;
        if attempt.task == POISON { crash(&world).await } else { Ok(()) }
    });
    let context = world.start(1, [service.kind()]).await;
    let worker = WorkerClient::new(&context, "worker");
    worker.submit(work, vec![1, 2, POISON, 3, 4]).await.unwrap();

    await_dead_letter(world).await;
    world.settle().await;
    let mut done = worker.done().await.unwrap();
    if work == Work::Job {
        done.sort_unstable();
    }
    assert_eq!(done, [1, 2, 3, 4]);
    assert!(service.attempts_of(POISON).len() <= 10);
}

struct Crashes {
    world: World,
    count: Arc<AtomicU32>,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Parser;

#[gristmill::grain]
impl Parser {
    fn start(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().parse());
    }

    async fn parse(job: &Job<Self>, crashes: &Crashes) {
        job.sleep("pause", SECOND).await;
        crashes.count.fetch_add(1, Ordering::Relaxed);
        crash::<()>(&crashes.world).await;
    }
}

matrix!(crash_between_steps_is_counted: job);
async fn crash_between_steps_is_counted(world: &World, _: Work) {
    let count = Arc::default();
    let kind = Kind::with::<Parser>(Crashes { world: world.clone(), count: Arc::clone(&count) });
    let context = world.start(1, [kind]).await;
    ParserClient::new(&context, "parser").start().await.unwrap();
    await_dead_letter(world).await;
    assert_eq!(count.load(Ordering::Relaxed), 8);
}

async fn await_dead_letter(world: &World) {
    let is_rejected = async || {
        world.jump(MINUTE);
        let dead_letters = calls(world, DurableCallStatus::Refused).await;
        dead_letters.iter().any(|call| call.last_error().unwrap().starts_with("DEADLY"))
    };
    eventually(world, 4 * MINUTE, "a dead letter", is_rejected).await;
}
