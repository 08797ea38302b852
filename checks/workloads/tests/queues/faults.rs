//! A fault at each turn, step and commit.

use gristmill_testkit::World;

use crate::harness::Rule::{Concurrency, MaxOpen};
use crate::harness::{HOUR, MILLISECOND, Mailer, Receiver, SECOND, Shape, Task, Test, kind, tasks};

async fn start(world: &World) -> Test {
    let receiver = Receiver::new(world);
    let kind = kind::<Mailer>(&receiver);
    Test::start(world, receiver, kind).await
}

#[test]
#[ignore = "drill"]
fn queued_jobs_run_once_in_order_or_are_cancelled() {
    World::builder().seeds(5).simulate(async |world| {
        let test = start(world).await;
        let mailer = &test.mailer;
        world.retry(|| mailer.set("ordered".into(), vec![MaxOpen(1)])).await;
        world.retry(|| mailer.set("paused".into(), vec![Concurrency(0)])).await;
        world.retry(|| mailer.enqueue("spam".into(), tasks("paused", 10..12, MILLISECOND)).once("spam")).await;
        world.retry(|| mailer.enqueue("mail".into(), tasks("ordered", 0..2, MILLISECOND)).once("mail")).await;
        world.retry(|| mailer.cancel("spam".into(), false)).await;
        world.retry(|| mailer.set("paused".into(), Vec::new())).await;
        world.settle().await;
        assert_eq!(mailer.done().await.unwrap(), [0, 1]);
        assert_eq!(mailer.count(None).await.unwrap(), (0, 0));
        assert!(test.receiver.requests("paused").is_empty());
    });
}

#[test]
#[ignore = "drill"]
fn each_child_runs_and_answers_once() {
    World::builder().seeds(5).simulate(async |world| {
        let test = start(world).await;
        let children = vec![Task::new("a", 1, MILLISECOND), Task::new("a", 2, SECOND).shaped(Shape::Refusing)];
        let parent = Task::new("a", 0, SECOND).shaped(Shape::Parent("smtp".into(), children, HOUR));
        let campaign = test.grain("campaign");
        world.retry(|| campaign.enqueue("parent".into(), vec![parent.clone()]).once("parent")).await;
        world.settle().await;
        assert!(matches!(campaign.results().await.unwrap()[..], [Ok(1), Err(_)]));
        assert_eq!(test.mailer.done().await.unwrap(), [1]);
    });
}
