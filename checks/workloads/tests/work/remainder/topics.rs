//! A topic that is used again, during or after its removal, delivers each message once and in order.

use futures_util::future::join_all;
use gristmill::{ClusterContext, ClusterIdentity, Kind};
use gristmill_core::transaction::STORED_TOPIC_KIND;
use gristmill_testkit::World;
use gristmill_testkit::internal::{Internals as _, run_once, seeds_or};
use tokio::time::sleep;

use super::grains::{EVENTS, Order, OrderClient};
use super::{await_erasure, with_short_retention};
use crate::deletion::traces_of;
use crate::harness::{MINUTE, SECOND, eventually};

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
