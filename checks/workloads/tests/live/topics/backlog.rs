//! Messages that wait: in the queue of a node, for a busy grain, and for the list of subscribers.

use std::num::NonZeroUsize;

use futures_util::future::join_all;
use gristmill::monitoring::ClusterEvent;
use gristmill::storage::MemoryStorage;
use gristmill::{ClusterActor, ClusterConfig, Shutdown};

use super::*;
use crate::harness::{MINUTE, metrics_of, run_with, without_witness};

async fn publish_all(context: &ClusterContext, numbers: Range<u32>) {
    try_join_all(numbers.map(|number| LIVE.publish(context, &number))).await.unwrap();
}

/// Restarts the member of the topic while a grain on another member has a long turn, and ten messages to handle.
async fn move_during_turn(world: &World, turn: Duration) -> (ClusterContext, Arc<Heard>) {
    let (context, heard) = start(world, 3).await;
    let listener = ListenerClient::new(&context, apart_from_topic(&context, "listener"));
    listener.listen().await.unwrap();
    listener.pause_for(turn).one_way().await.unwrap();
    sleep(SECOND / 10).await;
    publish_and_move(world, &context, 0..10).await;
    sleep(turn).await;
    (context, heard)
}

#[test]
fn backlog_of_a_long_failover_expires_at_once() {
    run_with(without_witness, async |world| {
        let (context, _) = start(world, 3).await;
        TEXTS.publish(&context, &String::new()).await.unwrap();
        let owner = owner_of(world, &context, ("topic", "gristmill/typed/texts")).await;
        inject(world, Action::HostFailure, owner, 10 * MINUTE).await;

        let text = large();
        let backlog = join_all((0..200).map(|_| TEXTS.publish(&context, &text)));
        assert!(timeout(6 * SECOND, backlog).await.unwrap().iter().all(Result::is_err));
    });
}

#[test]
fn shutdown_waits_for_a_busy_subscriber() {
    run(async |world| {
        let (_, heard) = move_during_turn(world, 7 * SECOND).await;
        heard.expect(world, 0..10).await;
    });
}

#[test]
fn delivery_that_outlasts_a_shutdown_stalls_no_later_one() {
    run(async |world| {
        let (context, heard) = move_during_turn(world, 15 * SECOND).await;
        publish_all(&context, 10..11).await;
        eventually(world, 2 * SECOND, "it is heard", async || heard.numbers.lock().unwrap().contains(&10)).await;
    });
}

#[test]
fn only_member_lets_its_subscribers_catch_up() {
    run(async |world| {
        let (context, heard) = start(world, 1).await;
        let listener = ListenerClient::new(&context, "listener");
        listener.listen().await.unwrap();
        listener.pause().one_way().await.unwrap();
        publish_and_move(world, &context, 0..100).await;
        heard.expect(world, 0..100).await;

        let is_start = |event: &Event| match event {
            Event::Cluster(ClusterEvent::ActivationStarted { identity, .. }) => identity.kind == "listener",
            _ => false,
        };
        let activations = world.history_from(0).iter().filter(|entry| is_start(&entry.event)).count();
        assert_eq!(activations, 1, "the listener has kept its memory until the last message");
    });
}

#[test]
fn only_member_waits_for_the_list_of_subscribers() {
    run(async |world| {
        let (context, heard) = start(world, 1).await;
        ListenerClient::new(&context, "listener").listen().await.unwrap();
        world.settle().await;
        // The topic is deactivated meanwhile, and forgets the list.
        sleep(90 * SECOND).await;
        inject(world, Action::SlowDatabase, 0, 3 * SECOND).await;
        LIVE.publish(&context, &0).await.unwrap();
        inject(world, Action::Restart, 0, SECOND / 2).await;
        heard.expect(world, 0..1).await;
    });
}

#[tokio::test(start_paused = true)]
async fn backlog_that_no_member_takes_over_is_counted() {
    let kind = Kind::with::<Listener>(Arc::default());
    let network = Arc::new(gristmill::MemoryNetwork::new().host("a"));
    let config = ClusterConfig::builder("news").network(network).listen("a:1").storage(MemoryStorage::new()).kind(kind);
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let listener = ListenerClient::new(&context, "listener");
    listener.listen().await.unwrap();
    // The member has to leave during this turn.
    listener.pause_for(7 * SECOND).one_way().await.unwrap();
    publish_all(&context, 0..100).await;

    cluster.shutdown(Shutdown::graceful(8 * SECOND)).await.unwrap();
    assert_eq!(context.metrics().unwrap().missed_topic_messages, 100);
}

#[test]
fn topics_that_fill_a_mailbox_lose_no_message() {
    run(async |world| {
        let heard = Arc::<Heard>::default();
        let context = world.start(1, [Kind::with::<Listener>(Arc::clone(&heard)).mailbox(NonZeroUsize::MIN)]).await;
        let listener = ListenerClient::new(&context, "listener");
        // So many that their deliveries exhaust the retry budget.
        let keys = 0..40;
        for key in keys.clone() {
            listener.listen_to(key).await.unwrap();
        }
        listener.pause_for(8 * SECOND).one_way().await.unwrap();
        for key in keys {
            let topic = LIVE.with_key(key);
            try_join_all((0..5).map(|number| topic.publish(&context, &number))).await.unwrap();
        }
        eventually(world, MINUTE, "all are heard", async || heard.numbers.lock().unwrap().len() == 200).await;
    });
}

#[test]
fn topic_gives_up_on_its_subscribers_in_a_long_outage() {
    run(async |world| {
        let (context, _) = start(world, 1).await;
        inject(world, Action::Outage, 0, 10 * MINUTE).await;
        publish_all(&context, 0..3).await;

        let has_ended = |event: &Event| matches!(event, Event::Cluster(ClusterEvent::ActivationTerminated { identity, .. }) if **identity == live_grain());
        sleep(75 * SECOND).await;
        assert!(world.history_from(0).iter().any(|entry| has_ended(&entry.event)));
        assert_eq!(metrics_of(world, 0).await.missed_topic_messages, 3);
    });
}

#[test]
fn local_grain_cannot_subscribe_to_an_untyped_topic() {
    run(async |world| {
        world.start(1, [Kind::of::<Sensor>().local()]).await;
        let subscribed = world.spawn_on(0, async |context| context.subscribe_grain("news", ("sensor", "a")).await);
        assert!(subscribed.await.unwrap().unwrap_err().to_string().contains("cannot subscribe"));
    });
}
