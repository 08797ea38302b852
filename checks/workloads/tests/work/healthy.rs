//! A healthy topic pays nothing for the rules.

use std::time::Duration;

use gristmill_testkit::World;
use gristmill_testkit::internal::{Event, Internals as _};

use crate::harness::{Service, Work, WorkerClient, matrix};

matrix!(healthy_subscriber_stores_only_its_position: subscription);
async fn healthy_subscriber_stores_only_its_position(world: &World, work: Work) {
    let context = world.start(2, [Service::taking(world, Duration::ZERO).kind()]).await;
    let worker = WorkerClient::new(&context, "worker");
    worker.submit(work, (0..500).collect()).await.unwrap();
    let position = world.position();
    world.settle().await;
    assert!(worker.done().await.unwrap().into_iter().eq(0..500));

    let mut commits = 0;
    let mut rows = 0;
    let mut rows_of_subscriber = Vec::new();
    for entry in world.history_from(position) {
        if let Event::Commit(sent, _) = entry.event
            && sent.summary.is_some()
        {
            commits += 1;
            rows += sent.commit.rows.len();
            if sent.commit.state.as_ref().is_some_and(|state| state.grain.identity == "worker") {
                rows_of_subscriber.push(sent.commit.rows.len());
            }
        }
    }
    println!("500 messages: {commits} commits, {rows} row changes");
    assert!((1..100).contains(&rows_of_subscriber.len()), "messages share their commits");
    assert!(rows_of_subscriber.iter().all(|rows| *rows == 1));
    // Each message leaves the topic's inbox, and enters and leaves its log.
    assert!(rows - rows_of_subscriber.len() < 3 * 500 + 10);
}
