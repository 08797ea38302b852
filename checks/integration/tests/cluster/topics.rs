use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use gristmill::{
    Call, ClusterActor, ClusterConfig, ClusterContext, DeliveryStatus, Grain, GrainContext, GrainError, Kind,
    MemoryNetwork, MemoryStorage, PublishReceipt, Reply, RequestError, StorageError, Subscriber, Subscription, Timing,
};
use gristmill_support::log::{capture_log, take_log};
use gristmill_testkit::{Probe, Say, TestCluster, Wait};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

async fn next(room: &mut Subscription<Say>) -> String {
    room.next().await.unwrap().unwrap().text
}

async fn publish(context: &ClusterContext, topic: &str, text: &str) -> PublishReceipt {
    context.publish(topic, Say::new(text)).await.unwrap()
}

fn delivered(count: u32) -> PublishReceipt {
    PublishReceipt { accepted: count, delivered: count, failed: Vec::new() }
}

// proves PS-1, CX-4.2
#[tokio::test(start_paused = true)]
async fn messages_reach_subscribers_on_all_nodes() {
    let mut cluster = TestCluster::builder().members(3).start().await;
    let client = cluster.add_client().await;
    for topic in ["a", "b", "c"] {
        let mut rooms = Vec::new();
        for node in [0, 1, client] {
            rooms.push(cluster.member(node).context().subscribe::<Say>(topic).await.unwrap());
        }
        for from in [0, 1, 2, client] {
            let text = format!("from {from}");
            assert_eq!(publish(cluster.member(from).context(), topic, &text).await, delivered(3));
            for room in &mut rooms {
                assert_eq!(next(room).await, text);
            }
        }
        let batch = ["one", "two", "three"].map(Say::new);
        assert_eq!(cluster.member(2).context().publish_batch(topic, batch).await.unwrap(), delivered(3));
        for room in &mut rooms {
            assert_eq!([next(room).await, next(room).await, next(room).await], ["one", "two", "three"]);
        }
    }
}

// proves PS-1
#[tokio::test(start_paused = true)]
async fn publishing_without_subscribers_succeeds() {
    let cluster = TestCluster::builder().members(2).start().await;
    assert_eq!(publish(cluster.member(0).context(), "empty", "").await, delivered(0));
    let none: [Say; 0] = [];
    assert_eq!(cluster.member(1).context().publish_batch("empty", none).await.unwrap(), delivered(0));
}

#[tokio::test(start_paused = true)]
async fn only_a_batch_over_the_limit_is_refused() {
    let cluster = TestCluster::builder().members(2).start().await;
    let context = cluster.member(0).context();
    let mut room = cluster.member(1).context().subscribe::<Say>("room").await.unwrap();
    let batch = |messages: usize| (0..messages).map(|number| Say::new(number.to_string()));
    let refused = context.publish_batch("room", batch(1_025)).await.unwrap_err();
    assert_eq!(refused, RequestError::BatchTooLong { messages: 1_025, limit: 1_024 });
    assert_eq!(context.publish_batch("room", batch(1_024)).await.unwrap(), delivered(1));
    for number in 0..1_024 {
        assert_eq!(next(&mut room).await, number.to_string());
    }
}

// proves PS-1
#[tokio::test(start_paused = true)]
async fn a_grain_subscribes_and_unsubscribes() {
    let probe = Probe::new();
    let cluster = TestCluster::builder().members(2).kind(probe.kind("test")).start().await;
    let [one, other] = [0, 1].map(|owner| cluster.owned_by(owner, "test").next().unwrap());
    let context = cluster.member(0).context();
    for grain in [&one, &other, &one] {
        context.subscribe_grain("room", grain).await.unwrap();
    }
    assert_eq!(publish(context, "room", "first").await, delivered(2));
    cluster.eventually("both have it", |_| (probe.turns(&one), probe.turns(&other)) == (1, 1)).await;
    cluster.member(1).context().unsubscribe_grain("room", &one).await.unwrap();
    assert_eq!(publish(context, "room", "second").await, delivered(1));
    cluster.eventually("the other has it", |_| probe.turns(&other) == 2).await;
    assert_eq!(probe.turns(&one), 1);
}

// proves PS-1
#[tokio::test(start_paused = true)]
async fn dropping_a_subscription_unsubscribes() {
    let cluster = TestCluster::builder().members(2).start().await;
    let context = cluster.member(0).context();
    let mut kept = cluster.member(1).context().subscribe::<Say>("room").await.unwrap();
    let one = context.subscribe::<Say>("room").await.unwrap();
    let mut two = context.subscribe::<Say>("room").await.unwrap();
    drop(one);
    assert_eq!(publish(context, "room", "a").await, delivered(2), "two nodes have subscribers");
    assert_eq!((next(&mut kept).await, next(&mut two).await), ("a".into(), "a".into()));
    drop(two);
    loop {
        let receipt = publish(context, "room", "b").await;
        assert_eq!(next(&mut kept).await, "b");
        if receipt == delivered(1) {
            break;
        }
        // The node is still subscribed, without a subscriber.
        let statuses: Vec<_> = receipt.failed.iter().map(|(_, status)| *status).collect();
        assert_eq!(statuses, [DeliveryStatus::NoLongerReachable]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_of_another_type_is_an_error() {
    let cluster = TestCluster::builder().start().await;
    let context = cluster.member(0).context();
    let mut room = context.subscribe::<Say>("room").await.unwrap();
    context.publish("room", gristmill_testkit::Add { amount: 1 }).await.unwrap();
    assert_eq!(publish(context, "room", "a").await, delivered(1));
    assert!(room.next().await.unwrap().is_err());
    assert_eq!(next(&mut room).await, "a");
}

// proves PS-1
#[tokio::test(start_paused = true)]
async fn a_moving_topic_loses_no_message() {
    for crashes in [false, true] {
        let mut cluster = TestCluster::builder().members(3).start().await;
        let topics: Vec<_> = cluster.owned_by(2, "topic").take(8).map(|topic| topic.identity).collect();
        let mut publishers = Vec::new();
        for topic in topics {
            let mut room = cluster.member(0).context().subscribe::<Say>(&topic).await.unwrap();
            let context = cluster.member(1).context().clone();
            let (stop, mut stopped) = oneshot::channel::<()>();
            let publisher = tokio::spawn(async move {
                for count in 0.. {
                    let text = count.to_string();
                    // Calls may fail when the member that hosts the topic dies.
                    if let Ok(receipt) = context.publish(&topic, Say::new(&text)).await {
                        assert_eq!(receipt, delivered(1), "message {count} of {topic}");
                        while next(&mut room).await != text {}
                    }
                    if stopped.try_recv() != Err(TryRecvError::Empty) {
                        return;
                    }
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            });
            publishers.push((stop, publisher));
        }
        if crashes {
            cluster.crash(2).await;
        } else {
            cluster.shutdown(2).await.unwrap();
        }
        cluster.eventually("all members agree", TestCluster::all_agree).await;
        // Some of the topics move to a new member.
        cluster.add_member().await;
        cluster.eventually("all members agree", TestCluster::all_agree).await;
        for (stop, publisher) in publishers {
            drop(stop);
            publisher.await.unwrap();
        }
    }
}

// proves PS-1
#[tokio::test(start_paused = true)]
async fn subscription_takes_effect_immediately_after_a_join() {
    let mut cluster = TestCluster::builder().start().await;
    for _ in 0..4 {
        // The others may not know it yet.
        let joined = cluster.add_member().await;
        for subscriber in [0, joined] {
            let topics = (0..20).map(|number| format!("{joined} {subscriber} {number}"));
            let subscribe = |topic| cluster.member(subscriber).context().subscribe::<Say>(topic);
            let rooms = try_join_all(topics.map(subscribe)).await.unwrap();
            for number in 0..rooms.len() {
                let topic = format!("{joined} {subscriber} {number}");
                assert_eq!(publish(cluster.member(number % (joined + 1)).context(), &topic, "").await, delivered(1));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn full_stream_applies_backpressure_to_the_publisher() {
    const MESSAGES: usize = 10_000;
    let cluster = TestCluster::builder().members(2).start().await;
    let topic = cluster.owned_by(0, "topic").next().unwrap().identity;
    let mut room = cluster.member(1).context().subscribe::<Say>(&topic).await.unwrap();
    let mut other = cluster.member(1).context().subscribe::<Say>(&topic).await.unwrap();
    let publish = |number: usize| cluster.member(0).context().publish(&topic, Say::new(number.to_string()));
    let receipts = stream::iter(0..MESSAGES).map(publish).buffered(1_000);
    let read = async |room: &mut Subscription<Say>| {
        for number in 0..MESSAGES {
            assert_eq!(next(room).await, number.to_string());
            if number % 1_024 == 0 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    };
    let publish_all = receipts.for_each(|receipt| async { assert_eq!(receipt.unwrap(), delivered(1)) });
    tokio::join!(publish_all, read(&mut room), read(&mut other));

    // An unread stream delays the publisher once.
    let began = Instant::now();
    for number in 0..1_024 {
        assert_eq!(publish(number).await.unwrap(), delivered(1));
        next(&mut other).await;
    }
    for number in 0..100 {
        let failed = vec![(Subscriber::Member(cluster.member(1).id()), DeliveryStatus::Overloaded)];
        assert_eq!(publish(number).await.unwrap(), PublishReceipt { accepted: 1, delivered: 0, failed });
        assert_eq!(next(&mut other).await, number.to_string());
    }
    assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
}

/// Publishes to the topic "room" on request, and counts the messages that it receives from that topic.
struct Member(Arc<AtomicUsize>);

impl Grain for Member {
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        let said: Say = call.decode()?;
        if said.text == "to all" {
            self.0.fetch_add(1, Ordering::SeqCst);
            return Reply::empty();
        }
        let receipt = context.cluster().publish("room", Say::new("to all")).await.map_err(GrainError::internal)?;
        Reply::message(&Say::new(format!("{} of {}", receipt.delivered, receipt.accepted)))
    }
}

#[tokio::test(start_paused = true)]
async fn a_grain_publishes_to_its_own_topic() {
    let heard = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&heard);
    let kind = Kind::new("member", move || Member(Arc::clone(&count)));
    let cluster = TestCluster::builder().members(3).kind(kind).start().await;
    let context = cluster.member(0).context();
    let grains: Vec<_> = (0..3).map(|owner| cluster.owned_by(owner, "member").next().unwrap()).collect();
    for grain in &grains {
        context.subscribe_grain("room", grain).await.unwrap();
    }
    let began = Instant::now();
    for grain in &grains {
        let said: Say = context.request(grain, Say::new("tell them")).await.unwrap();
        assert_eq!(said.text, "3 of 3");
    }
    assert!(began.elapsed() < Duration::from_millis(500), "{:?}", began.elapsed());
    cluster.eventually("every grain has received every message", |_| heard.load(Ordering::SeqCst) == 9).await;
}

#[tokio::test(start_paused = true)]
async fn subscribed_grain_recovers_from_an_overload() {
    let probe = Probe::new();
    let cluster = TestCluster::builder().members(2).kind(probe.kind("test").mailbox(NonZeroUsize::MIN)).start().await;
    let context = cluster.member(0).context();
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "test").next().unwrap();
        let room = format!("room {owner}");
        context.subscribe_grain(&room, &identity).await.unwrap();
        let grain = context.grain(&identity).deadline(Duration::from_secs(60));
        let running = tokio::spawn(async move { grain.request::<_, Say>(Wait {}).await });
        cluster.eventually("it runs", |_| probe.waiting(&identity) == 1).await;
        while publish(context, &room, "overload").await.delivered > 0 {}
        probe.release(1);
        drop(running.await.unwrap());
        // The subscriber must recover although publishing never pauses.
        let mut missed = 0;
        while publish(context, &room, "heard").await.delivered == 0 {
            missed += 1;
            assert!(missed < 50, "the subscriber never recovers");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

// proves PS-1
#[tokio::test(start_paused = true)]
async fn messages_of_a_publisher_arrive_in_order() {
    const MESSAGES: usize = 50;
    let cluster = TestCluster::builder().members(3).start().await;
    for owner in [0, 1, 2] {
        let topic = cluster.owned_by(owner, "topic").next().unwrap().identity;
        let mut rooms = Vec::new();
        for node in [0, 1, 2] {
            rooms.push(cluster.member(node).context().subscribe::<Say>(&topic).await.unwrap());
        }
        let publisher = |node: usize| {
            let context = cluster.member(node).context().clone();
            let topic = topic.clone();
            tokio::spawn(async move {
                for count in 0..MESSAGES {
                    assert_eq!(publish(&context, &topic, &format!("{node} {count}")).await, delivered(3));
                }
            })
        };
        for published in [0, 1, 2].map(publisher) {
            published.await.unwrap();
        }
        for room in &mut rooms {
            let mut counts = BTreeMap::<String, usize>::new();
            for _ in 0..3 * MESSAGES {
                let text = next(room).await;
                let (publisher, count) = text.split_once(' ').unwrap();
                let expected = counts.entry(publisher.to_owned()).or_default();
                assert_eq!(count.parse::<usize>(), Ok(*expected));
                *expected += 1;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_publications_keep_order_and_own_receipts() {
    let cluster = TestCluster::builder().members(2).start().await;
    for owner in [0, 1] {
        let topic = cluster.owned_by(owner, "topic").next().unwrap().identity;
        let mut stream = cluster.member(1).context().subscribe::<u32>(&topic).await.unwrap();
        let publish = |number: u32| cluster.member(0).context().publish(&topic, number);
        publish(0).await.unwrap();
        // The stream is full in the middle of a call.
        for (receipt, number) in futures_util::future::join_all((1..1_100).map(publish)).await.into_iter().zip(1..) {
            let receipt = receipt.unwrap();
            assert_eq!((receipt.delivered, receipt.failed.len()), if number < 1_024 { (1, 0) } else { (0, 1) });
        }
        for number in 0..1_024 {
            assert_eq!(stream.next().await, Some(Ok(number)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn deactivating_topic_answers_in_flight_publications() {
    let cluster = TestCluster::builder().start().await;
    let context = cluster.member(0).context();
    let mut stream = context.subscribe::<u32>("news").await.unwrap();
    context.publish_batch("news", 0..1_024_u32).await.unwrap();
    // The clock is paused, so this returns once all other tasks are idle.
    let settled = || tokio::time::sleep(std::time::Duration::from_millis(1));
    let (receipt, _) = tokio::join!(context.publish("news", 7_u32), async {
        settled().await;
        context.grain(("topic", "news")).deactivate().await.unwrap();
        settled().await;
        stream.next().await
    });
    assert_eq!(receipt.unwrap().delivered, 1);
}

// proves PS-5
#[tokio::test(start_paused = true)]
async fn grain_stays_subscribed_when_its_topic_moves_or_dies() {
    let probe = Probe::new();
    let mut cluster = TestCluster::builder().members(4).kind(probe.kind("test")).start().await;
    let [stays, leaves] = [0, 1].map(|index| cluster.owned_by(0, "test").nth(index).unwrap());
    let context = cluster.member(0).context().clone();
    for (turns, owner) in (1..).zip([1, 2, 3]) {
        let topic = cluster.owned_by(owner, "topic").next().unwrap();
        context.subscribe_grain(&topic.identity, &stays).await.unwrap();
        context.subscribe_grain(&topic.identity, &leaves).await.unwrap();
        context.unsubscribe_grain(&topic.identity, &leaves).await.unwrap();
        match owner {
            1 => context.grain(&topic).deactivate().await.unwrap(),
            2 => cluster.crash(owner).await,
            _ => cluster.shutdown(owner).await.unwrap(),
        }
        cluster.eventually("all members agree", TestCluster::all_agree).await;
        assert_eq!(publish(&context, &topic.identity, "").await, delivered(1));
        cluster.eventually("it has the message", |_| probe.turns(&stays) == turns).await;
    }
    assert_eq!(probe.turns(&leaves), 0);
}

// proves PS-5
#[tokio::test(start_paused = true)]
async fn topic_serves_streams_until_it_can_load_its_grains() {
    capture_log();
    let cluster = TestCluster::builder().kind(Probe::new().kind("test")).start().await;
    let context = cluster.member(0).context();
    context.subscribe_grain("room", ("test", "a")).await.unwrap();
    let _room = context.subscribe::<Say>("room").await.unwrap();
    cluster.storage().before(async |_| Err(StorageError::Unavailable("injected".into())));
    context.grain(("topic", "room")).deactivate().await.unwrap();
    assert_eq!(publish(context, "room", "").await, delivered(1));
    assert!(take_log().contains("until it can read its subscribers"));
    assert!(context.subscribe_grain("room", ("test", "b")).await.is_err());
    cluster.storage().heal();
    let began = Instant::now();
    while publish(context, "room", "").await != delivered(2) {
        assert!(began.elapsed() < Duration::from_secs(30), "the grain is never restored");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

// proves PS-5
#[tokio::test(start_paused = true)]
async fn one_member_with_storage_keeps_the_subscriptions() {
    capture_log();
    let network = MemoryNetwork::new();
    let probe = Probe::new();
    let config = |host: &str| {
        let config = ClusterConfig::builder("test").listen(format!("{host}:1")).timing(Timing::test());
        config.network(Arc::new(network.host(host))).kind(probe.kind("test"))
    };
    let (_first, context) = ClusterActor::start_member(config("a").build().unwrap()).await.unwrap();
    context.subscribe_grain("room", ("test", "a")).await.unwrap();
    assert!(take_log().contains("this subscription will end if the topic's member crashes"));
    assert_eq!(publish(&context, "room", "").await, delivered(1));

    let second = config("b").seeds(["a:1"]).storage(MemoryStorage::new());
    let _second = ClusterActor::start_member(second.build().unwrap()).await.unwrap();
    while context.topology().members().len() < 2 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mut names = (0..).map(|number| number.to_string());
    let topic = names.find(|name| context.owner(("topic", name)).unwrap().id == context.id()).unwrap();
    context.subscribe_grain(&topic, ("test", "a")).await.unwrap();
    context.grain(("topic", &topic)).deactivate().await.unwrap();
    assert_eq!(publish(&context, &topic, "").await, delivered(1));
    assert!(!take_log().contains("this subscription will end"));
}

#[tokio::test(start_paused = true)]
async fn interceptor_does_not_see_the_messages_of_a_topic() {
    let probe = Probe::new();
    let kind = probe.kind("test").intercept(|_| Err(GrainError::permission_denied("no")));
    let cluster = TestCluster::builder().members(2).kind(kind).start().await;
    let context = cluster.member(0).context();
    let grain = cluster.owned_by(1, "test").next().unwrap();
    context.subscribe_grain("room", &grain).await.unwrap();
    assert_eq!(publish(context, "room", "").await, delivered(1));
    cluster.eventually("it has the message", |_| probe.turns(&grain) == 1).await;
}
