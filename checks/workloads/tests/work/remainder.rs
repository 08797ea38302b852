//! Once all grains are deleted and the retention has passed, the database has only the library's own records.

mod grains;
mod readers;
mod starts;
mod topics;

use futures_util::future::join_all;
use gristmill::{ClusterContext, Kind};
use gristmill_core::transaction::STORED_TOPIC_KIND;
use gristmill_core::transaction::keys::SLOTS;
use gristmill_core::transaction::subscription::SubscriberKeys;
use gristmill_storage::{Commit, RowChange};
use gristmill_testkit::internal::{Internals as _, run_once};
use gristmill_testkit::{World, WorldBuilder};
use tokio::time::sleep;

use self::grains::{
    Basket, BasketClient, EVENTS, Effect, LIVE, Order, OrderClient, Room, RoomClient, Table, TableClient,
};
use crate::admin::AdminApi;
use crate::deletion::traces_of;
use crate::harness::{DAY, MINUTE, SECOND};

/// The grain that outlives the others.
const SURVIVOR: &str = "survivor";

#[derive(Debug, Clone, Copy)]
enum Feature {
    Turn(Effect),
    IdempotencyKey,
    StoredRefusal,
    WriteBehind,
    MemoryGrain,
    AtomicCall,
    RefusedAtomicCall,
    AtomicRead,
    Stream,
    TopicWithoutSubscribers,
    TopicStreams,
    FormerSubscriber,
    RemovedSubscriber,
    /// Version 0.1.2 deleted a subscriber without telling its topic.
    StaleSubscriber,
    UntypedTopic,
    Inspection,
    HooksAndPresence,
    MovableGrain,
    Erasure,
}

const FEATURES: &[Feature] = &[
    Feature::Turn(Effect::IndexEntry),
    Feature::Turn(Effect::CollectionRow),
    Feature::Turn(Effect::DurableCall),
    Feature::Turn(Effect::FailingCall),
    Feature::Turn(Effect::DeadLetter),
    Feature::Turn(Effect::ScheduledCall),
    Feature::Turn(Effect::Series),
    Feature::Turn(Effect::Reminder),
    Feature::Turn(Effect::SleepingJob),
    Feature::Turn(Effect::RefusedJob),
    Feature::Turn(Effect::DurableTopic),
    Feature::Turn(Effect::DeferredMessage),
    Feature::Turn(Effect::LiveTopic),
    Feature::Turn(Effect::Timer),
    Feature::IdempotencyKey,
    Feature::StoredRefusal,
    Feature::WriteBehind,
    Feature::MemoryGrain,
    Feature::AtomicCall,
    Feature::RefusedAtomicCall,
    Feature::AtomicRead,
    Feature::Stream,
    Feature::TopicWithoutSubscribers,
    Feature::TopicStreams,
    Feature::FormerSubscriber,
    Feature::RemovedSubscriber,
    Feature::StaleSubscriber,
    Feature::UntypedTopic,
    Feature::Inspection,
    Feature::HooksAndPresence,
    Feature::MovableGrain,
    Feature::Erasure,
];

fn with_short_retention() -> WorldBuilder {
    World::builder().configure(|config| config.idempotency_retention(MINUTE))
}

async fn use_and_delete(world: &World, context: &ClusterContext, feature: Feature) {
    let name = format!("alice-{feature:?}");
    let order = OrderClient::new(context, &name);
    let survivor = OrderClient::new(context, SURVIVOR);
    // No change of these succeeds, so a program has no reason to delete them.
    let [first, last] = ["a", "z"].map(|prefix| OrderClient::new(context, format!("{prefix}-{name}")));
    let topic = EVENTS.with_key(&name);
    match feature {
        Feature::Turn(effect) => order.cause(effect).await.unwrap(),
        Feature::IdempotencyKey => survivor.touch().once(&name).await.unwrap(),
        Feature::StoredRefusal => assert!(first.refuse().once("key").await.is_err()),
        Feature::WriteBehind => order.touch().await.unwrap(),
        Feature::MemoryGrain => BasketClient::new(context, &name).submit().once("key").await.unwrap(),
        Feature::AtomicCall => {
            context.atomically((first.events(), order.touch(), survivor.touch())).once(&name).await.unwrap();
        }
        Feature::RefusedAtomicCall => {
            context.atomically((first.touch(), last.refuse())).once(&name).await.unwrap_err();
        }
        Feature::AtomicRead => drop(context.atomically((first.events(), last.events())).await.unwrap()),
        Feature::Stream => drop(first.watch().await.unwrap().next().await),
        Feature::TopicWithoutSubscribers => topic.publish(context, &1).await.unwrap(),
        Feature::TopicStreams => {
            for topic in [topic, LIVE.with_key(&name)] {
                let mut stream = topic.subscribe(context).await.unwrap();
                topic.publish(context, &1).await.unwrap();
                stream.next().await.unwrap().unwrap();
            }
        }
        Feature::FormerSubscriber => {
            topics::receive(world, context, &survivor, &name, &[1]).await;
            survivor.unsubscribe(name).await.unwrap();
        }
        Feature::RemovedSubscriber => {
            topics::receive(world, context, &order, &name, &[1]).await;
            topic.remove_subscriber(context, order.as_ref().identity().clone()).await.unwrap();
        }
        Feature::StaleSubscriber => {
            topics::receive(world, context, &order, &name, &[1]).await;
            let topic = (STORED_TOPIC_KIND, format!("typed/{}", topic.name())).into();
            let row = (SubscriberKeys::new(order.as_ref().identity(), &topic).subscribed, RowChange::Remove);
            world.database().unwrap().commit(&Commit::new(None, vec![row])).await.unwrap();
        }
        Feature::UntypedTopic => {
            context.subscribe_grain(&name, order.as_ref().identity().clone()).await.unwrap();
            context.unsubscribe_grain(&name, order.as_ref().identity().clone()).await.unwrap();
        }
        Feature::Inspection => drop(AdminApi::new(world).get(&format!("grains/order/a-{name}/data")).await),
        Feature::HooksAndPresence => {
            let room = RoomClient::new(context, &name);
            let _follower = room.attend().follow().await.unwrap();
            room.as_ref().deactivate().await.unwrap();
            sleep(2 * SECOND).await;
            room.as_ref().delete().await.unwrap();
            sleep(2 * SECOND).await;
        }
        Feature::MovableGrain => TableClient::new(context, &name).submit().once("key").await.unwrap(),
        Feature::Erasure => {
            last.cause(Effect::SleepingJob).await.unwrap();
            context.operator("test").erase_all(["order"]).first_part(format!("z-{name}")).run().await.unwrap();
        }
    }
    // Until failing work is retried, and a series has run.
    sleep(4 * SECOND).await;
    order.as_ref().delete().await.unwrap();
}

/// Waits until this text occurs nowhere in the database.
async fn await_erasure(world: &World, text: &str) {
    let end = world.elapsed() + 3 * MINUTE;
    while let traces @ [_, ..] = &*traces_of(world, text) {
        assert!(world.elapsed() < end, "{traces:#?}");
        sleep(SECOND).await;
    }
}

/// Such as `upkeep/schedule/15`.
fn is_cursor_of_a_slot(name: &str) -> bool {
    let ["upkeep", job, slot] = Vec::from_iter(name.split('/'))[..] else { return false };
    !job.contains(char::is_numeric) && slot.parse().is_ok_and(|slot: u8| slot < SLOTS)
}

#[test]
fn every_feature_leaves_only_a_constant_remainder() {
    run_once(with_short_retention(), 0, async |world| {
        let kinds = [Kind::of::<Order>(), Kind::of::<Basket>(), Kind::of::<Room>(), Kind::of::<Table>()];
        let context = world.start(2, kinds).await;
        join_all(FEATURES.iter().map(|feature| use_and_delete(world, &context, *feature))).await;
        world.jump(2 * DAY);
        await_erasure(world, "alice").await;

        OrderClient::new(&context, SURVIVOR).as_ref().delete().await.unwrap();
        let remainder = world.backup();
        assert_eq!(remainder.rows, []);
        assert!(remainder.reminders.is_empty());
        for (record, _) in remainder.records {
            let name = record.identity.as_str();
            let is_fixed = ["storage", "members", "witness", "gristmill/index/order/owner"].contains(&name);
            assert!(record.kind == "gristmill" && (is_fixed || is_cursor_of_a_slot(name)), "{record}");
        }
    });
}
