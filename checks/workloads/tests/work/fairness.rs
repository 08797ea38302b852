//! Grains take turns under a concurrency limit, however long the wait is.

use std::num::NonZeroUsize;

use futures_util::future::join_all;
use gristmill::durable::DurableCallStatus;
use gristmill::{ClusterContext, Kind, Turn};
use gristmill_testkit::World;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{MINUTE, SECOND, Service, TASKS, Task, Work, calls, eventually, matrix};

const FILLER: Task = 0;
const ACCEPTED: Task = 1;
const REFUSED: Task = 2;

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("refused")]
struct Refused;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Consumer;

#[gristmill::grain]
impl Consumer {
    /// Each message has a topic of its own.
    fn submit(&mut self, turn: &Turn<Self>, work: Work, task: Task, count: u32) {
        for index in 0..count {
            if work == Work::Subscription {
                let topic = TASKS.with_key(format!("{}-{index}", turn.name()));
                turn.subscribe(&topic);
                turn.publish(&topic, &task);
            } else {
                turn.send(turn.me().consume(task));
            }
        }
    }

    #[call(subscriber)]
    async fn consume(&mut self, turn: &Turn<Self>, service: &Service, task: Task) -> Result<(), Refused> {
        service.request(task, turn.id()).await.unwrap();
        if task == REFUSED { Err(Refused) } else { Ok(()) }
    }
}

fn limited(service: &Service, limit: usize) -> Kind {
    Kind::with::<Consumer>(service.clone()).max_concurrent_durable_calls(NonZeroUsize::new(limit))
}

/// Gives each of some grains this many durable calls, and lets them ask for a permit.
async fn occupy(context: &ClusterContext, grains: u32, count: u32) {
    let submit = async |index| {
        let consumer = ConsumerClient::new(context, format!("busy-{index}"));
        consumer.submit(Work::DurableCall, FILLER, count).await.unwrap();
    };
    join_all((0..grains).map(submit)).await;
    sleep(SECOND / 10).await;
}

matrix!(long_queue_starves_no_work: durable_call, subscription);
async fn long_queue_starves_no_work(world: &World, work: Work) {
    let service = Service::taking(world, 4 * SECOND);
    // The wait is longer than the idle timeout, and than a topic waits for one delivery.
    let context = world.start(1, [limited(&service, 1).idle_after(SECOND)]).await;
    occupy(&context, 4, 100).await;
    ConsumerClient::new(&context, "late").submit(work, REFUSED, 1).await.unwrap();

    eventually(world, 22 * SECOND, "an attempt", async || !service.attempts_of(REFUSED).is_empty()).await;
    let is_rejected = async || !calls(world, DurableCallStatus::Refused).await.is_empty();
    eventually(world, 6 * SECOND, "a dead letter", is_rejected).await;
    assert_eq!(service.attempts_of(REFUSED).len(), 1);
}

matrix!(grain_with_many_topics_takes_one_permit: subscription);
async fn grain_with_many_topics_takes_one_permit(world: &World, work: Work) {
    let service = Service::taking(world, SECOND);
    let context = world.start(1, [limited(&service, 3)]).await;
    occupy(&context, 3, 1).await;
    ConsumerClient::new(&context, "popular").submit(work, FILLER, 12).await.unwrap();
    eventually(world, MINUTE, "two messages", async || service.attempts().len() >= 5).await;

    ConsumerClient::new(&context, "late").submit(Work::DurableCall, ACCEPTED, 1).await.unwrap();
    eventually(world, 2 * SECOND, "an attempt", async || !service.attempts_of(ACCEPTED).is_empty()).await;
    eventually(world, MINUTE, "all messages", async || service.attempts_of(FILLER).len() == 15).await;
}
