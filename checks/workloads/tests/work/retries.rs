//! Retries spread out, and waiting is cheap.

use gristmill_testkit::World;
use gristmill_testkit::internal::{Event, Internals as _};
use tokio::time::sleep;

use crate::harness::{MINUTE, SECOND, Service, Work, await_workers, distribute, eventually, matrix};

matrix!(
    #[ignore = "long"]
    burst_gets_through_a_small_service
);
async fn burst_gets_through_a_small_service(world: &World, work: Work) {
    let service = Service::new(world, async |_, attempt| {
        if attempt.concurrency > 10 {
            return Err("too many requests".into());
        }
        sleep(SECOND).await;
        Ok(())
    });
    let context = world.start(1, [service.kind()]).await;
    let workers = distribute(&context, work, 0..300).await;
    await_workers(world, 5 * MINUTE, &workers).await;
    println!("{work:?}: all are done after {:?}, in {} attempts", world.elapsed(), service.attempts().len());
}

matrix!(long_backoff_commits_nothing);
async fn long_backoff_commits_nothing(world: &World, work: Work) {
    let service = Service::new(world, async |_, _| Err("unavailable".into()));
    let context = world.start(1, [service.kind()]).await;
    distribute(&context, work, [1]).await;
    for attempts in 1..=11 {
        world.jump(10 * MINUTE);
        eventually(world, MINUTE, "a retry", async || service.attempts().len() >= attempts).await;
        sleep(SECOND / 10).await;
    }

    // A job's wake-up runs once more.
    sleep(12 * SECOND).await;
    let position = world.position();
    sleep(25 * SECOND).await;
    let commits = world.history_from(position).into_iter().filter(|entry| matches!(entry.event, Event::Commit(..)));
    let of_worker: Vec<_> = commits.map(|entry| entry.to_string()).filter(|text| text.contains("worker-1")).collect();
    assert_eq!(of_worker, [""; 0]);
    assert!(
        world
            .history_from(0)
            .iter()
            .any(|entry| { matches!(entry.event, Event::Commit(..)) && entry.to_string().contains("worker-1") })
    );
}
