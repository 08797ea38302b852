//! A topic that is used again, during or after its removal, delivers each message once and in order.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::{ClusterContext, ClusterIdentity, Kind, Turn};
use gristmill_core::transaction::STORED_TOPIC_KIND;
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once, seeds_or};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::grains::{EVENTS, Order, OrderClient};
use super::{await_erasure, with_short_retention};
use crate::admin::AdminApi;
use crate::deletion::traces_of;
use crate::harness::{DAY, MINUTE, SECOND, eventually};

/// Subscribes a grain, and waits until it has handled these new events.
pub(super) async fn receive(world: &World, context: &ClusterContext, order: &OrderClient, key: &str, events: &[u32]) {
    order.subscribe(key.into()).await.unwrap();
    for event in events {
        EVENTS.with_key(key).publish(context, event).await.unwrap();
    }
    eventually(world, MINUTE, key, async || order.events().await.unwrap().ends_with(events)).await;
}

#[derive(Debug, Clone, Copy)]
enum Return {
    BeforeTheSearch,
    DuringTheRemoval,
    AfterTheRemoval,
}

async fn leave_and_return(world: &World, context: &ClusterContext, moment: Return) {
    let key = format!("{moment:?}");
    let order = OrderClient::new(context, &key);
    receive(world, context, &order, &key, &[1, 2, 3]).await;
    order.unsubscribe(key.clone()).await.unwrap();
    match moment {
        Return::BeforeTheSearch => sleep(MINUTE).await,
        Return::DuringTheRemoval => {
            sleep(80 * SECOND).await;
            while !traces_of(world, &format!("{key}\\x00P")).is_empty() {
                assert!(world.elapsed() < 2 * MINUTE, "the position stays");
                sleep(SECOND / 200).await;
            }
        }
        Return::AfterTheRemoval => await_erasure(world, &format!("events/{key}")).await,
    }
    receive(world, context, &order, &key, &[4, 5]).await;
    await_erasure(world, "events/unused").await;
    receive(world, context, &order, &key, &[6, 7]).await;
    assert_eq!(order.events().await.unwrap(), [1, 2, 3, 4, 5, 6, 7], "{key}");
}

#[test]
fn former_subscriber_misses_nothing_when_it_returns() {
    for seed in seeds_or(1) {
        run_once(with_short_retention(), seed, async |world| {
            // The subscribers keep what they have cached of their positions.
            let context = world.start(1, [Kind::of::<Order>().idle_after(None)]).await;
            let other = OrderClient::new(&context, "other");
            other.subscribe("unused".into()).await.unwrap();
            other.unsubscribe("unused".into()).await.unwrap();
            let moments = [Return::BeforeTheSearch, Return::DuringTheRemoval, Return::AfterTheRemoval];
            other.subscribe("quiet".into()).await.unwrap();
            join_all(moments.map(|moment| leave_and_return(world, &context, moment))).await;

            EVENTS.with_key("quiet").publish(&context, &1).await.unwrap();
            eventually(world, MINUTE, "a quiet topic stays", async || other.events().await.unwrap() == [1]).await;
        });
    }
}

#[test]
fn grain_subscribes_to_an_active_topic_after_its_removal() {
    run_once(World::builder(), 1, async |world| {
        let context = world.start(1, [Kind::of::<Order>()]).await;
        let grain = ClusterIdentity::new("order", "alice");
        context.subscribe_grain("news", grain.clone()).await.unwrap();
        context.unsubscribe_grain("news", grain.clone()).await.unwrap();

        let topic = ClusterIdentity::new(STORED_TOPIC_KIND, "untyped/news");
        let database = world.database().unwrap();
        let version = database.load(&topic).await.unwrap().unwrap().version;
        database.replace(&topic, Some(version), None).await.unwrap();
        context.subscribe_grain("news", grain).await.unwrap();
    });
}

/// Publishes to the topic with its name. A repeated call publishes nothing.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Publisher {
    last: u32,
}

#[gristmill::grain]
impl Publisher {
    fn announce(&mut self, turn: &Turn<Self>, event: u32) {
        if event > self.last {
            self.last = event;
            turn.publish(&EVENTS.with_key(turn.name()), &event);
        }
    }
}

fn inject_random_fault(world: &World) {
    const ACTIONS: [Action; 8] = [
        Action::UnreliableCommits,
        Action::UnreliableCommits,
        Action::SlowDatabase,
        Action::LoseDatabase,
        Action::Crash,
        Action::Stall,
        Action::Partition,
        Action::Restart,
    ];
    let duration = Duration::from_millis(world.random(1_000..10_000));
    world.inject(Fault::new(ACTIONS[world.random(0..ACTIONS.len())], world.random(0..2), duration));
}

async fn return_under_a_fault(world: &World, context: &ClusterContext, key: &str) {
    let order = OrderClient::new(context, key);
    let publisher = PublisherClient::new(context, key);
    inject_random_fault(world);
    world.retry(|| order.subscribe(key.into())).await;
    for event in [3, 4] {
        world.retry(|| publisher.announce(event)).await;
    }
}

/// The first cleanup removes the positions about 90 s after the start, unless a fault delays it.
async fn race_with_the_cleanup(world: &World, context: &ClusterContext) {
    sleep((86 * SECOND).saturating_sub(world.elapsed())).await;
    let early = async {
        sleep(Duration::from_millis(world.random(0..5_000))).await;
        return_under_a_fault(world, context, "early").await;
    };
    let racing = async {
        while world.elapsed() < 100 * SECOND && !traces_of(world, "racing\\x00P").is_empty() {
            sleep(SECOND / 200).await;
        }
        return_under_a_fault(world, context, "racing").await;
    };
    tokio::join!(early, racing);
    world.settle().await;
}

async fn await_removal(world: &World, key: &str) {
    let topic = ClusterIdentity::new(STORED_TOPIC_KIND, format!("typed/{}", EVENTS.with_key(key).name()));
    while world.database().unwrap().load(&topic).await.unwrap().is_some() {
        assert!(world.elapsed() < 8 * MINUTE, "{topic} stays");
        // A cleanup that a fault has slowed down postpones the next one.
        world.jump(DAY);
        sleep(10 * SECOND).await;
    }
}

/// Each member checks the stored kinds before and after the grace period.
async fn assert_no_kind_is_unhosted(world: &World) {
    sleep(31 * SECOND).await;
    world.jump(5 * MINUTE);
    sleep(31 * SECOND).await;
    let cluster = AdminApi::new(world).wait_for("cluster", |cluster| cluster["problems"].is_array()).await;
    let problems = cluster["problems"].to_string();
    assert!(!problems.contains("unhosted_kind"), "{problems}");
}

#[test]
#[ignore = "drill"]
fn cleanup_under_faults_loses_and_repeats_no_message() {
    const KEYS: [&str; 3] = ["early", "racing", "late"];

    for seed in seeds_or(2) {
        run_once(with_short_retention(), seed, async |world| {
            let context = world.start(2, [Kind::of::<Order>().idle_after(None), Kind::of::<Publisher>()]).await;
            for key in KEYS {
                let order = OrderClient::new(&context, key);
                receive(world, &context, &order, key, &[1, 2]).await;
                order.unsubscribe(key.into()).await.unwrap();
            }
            race_with_the_cleanup(world, &context).await;
            await_removal(world, "late").await;
            return_under_a_fault(world, &context, "late").await;
            world.settle().await;
            assert_no_kind_is_unhosted(world).await;

            for key in KEYS {
                let publisher = PublisherClient::new(&context, key);
                world.retry(|| publisher.announce(5)).await;
                world.settle().await;
                assert_eq!(OrderClient::new(&context, key).events().await.unwrap(), [1, 2, 3, 4, 5], "{key}");
            }
        });
    }
}
