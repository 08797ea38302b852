//! Ids for outside services are unique, and the same in each attempt.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gristmill::pubsub::Topic;
use gristmill::{Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::Internals as _;
use serde::{Deserialize, Serialize};

use crate::harness::{MINUTE, SECOND, Service, Task, Work, WorkerClient, eventually, matrix};

matrix!(other_work_gets_a_new_id_after_a_restore);
async fn other_work_gets_a_new_id_after_a_restore(world: &World, work: Work) {
    let service = Service::taking(world, SECOND / 100);
    let context = world.start(1, [service.kind()]).await;
    let worker = WorkerClient::new(&context, "worker");
    let perform = async |task: Task| {
        world.retry(|| worker.submit(work, vec![task]).once(task.to_string())).await;
        world.settle().await;
    };

    perform(1).await;
    let backup = world.backup();
    perform(2).await;
    world.restore(&backup).await;
    perform(3).await;

    assert_eq!(worker.done().await.unwrap(), [1, 3]);
    assert_eq!(ids(&service).len(), 3, "{:?}", service.attempts());
}

matrix!(restored_work_keeps_its_id);
async fn restored_work_keeps_its_id(world: &World, work: Work) {
    let is_up = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&is_up);
    let service =
        Service::new(world, move |_, _| ready(if seen.load(Ordering::Relaxed) { Ok(()) } else { Err("down".into()) }));
    let context = world.start(1, [service.kind()]).await;
    let worker = WorkerClient::new(&context, "worker");
    worker.submit(work, vec![1, 2]).await.unwrap();
    let backup = world.backup();
    eventually(world, MINUTE, "a retry", async || service.attempts_of(1).len() > 1).await;
    is_up.store(true, Ordering::Relaxed);
    world.settle().await;

    let attempts = service.attempts().len();
    world.restore(&backup).await;
    world.settle().await;
    assert_eq!(service.attempts().len(), attempts + 2);
    assert_eq!(ids(&service).len(), 2, "{:?}", service.attempts());
}

const NOTICES: Topic<Task> = Topic::at_most_once("notices");

#[derive(Default, Clone, Serialize, Deserialize)]
struct Listener;

#[gristmill::grain]
impl Listener {
    fn announce(&mut self, turn: &Turn<Self>, task: Task) {
        turn.subscribe(&NOTICES);
        turn.publish(&NOTICES, &task);
    }

    #[call(subscriber)]
    async fn hear(&mut self, turn: &Turn<Self>, service: &Service, task: Task) {
        service.request(task, turn.id()).await.unwrap();
    }
}

matrix!(at_most_once_message_gets_a_new_id: subscription);
async fn at_most_once_message_gets_a_new_id(world: &World, _: Work) {
    let service = Service::taking(world, SECOND / 100);
    let context = world.start(1, [Kind::with::<Listener>(service.clone())]).await;
    let listener = ListenerClient::new(&context, "listener");
    let backup = world.backup();
    listener.announce(1).await.unwrap();
    world.settle().await;
    world.restore(&backup).await;
    world.retry(|| listener.announce(2).once("2")).await;
    world.settle().await;
    assert_eq!(ids(&service).len(), 2, "{:?}", service.attempts());
}

fn ids(service: &Service) -> BTreeSet<String> {
    service.attempts().into_iter().map(|attempt| attempt.id).collect()
}
