//! The way of a message to its topic.

use gristmill::pubsub::{Producer, ProducerConfig};

use super::*;
use crate::harness::metrics_of;

/// The reply comes before a link to the topic has recovered.
const SHORT_DEADLINE: Duration = Duration::from_millis(200);

async fn publish_in_each_way(context: &ClusterContext, stream: &mut Subscription<u32>) {
    LIVE.publish(context, &0).await.unwrap();
    let producer = Producer::new(context, &LIVE, ProducerConfig::default());
    producer.send(&1).await.unwrap().await.unwrap();
    SensorClient::new(context, "sensor").report(2).await.unwrap();
    expect(stream, 0..3).await;
}

#[test]
fn publishing_needs_no_commit_and_no_database() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        inject(world, Action::Outage, 0, 5 * SECOND).await;
        let began = world.elapsed();
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        publish_in_each_way(&context, &mut stream).await;
        assert!(world.elapsed() < began + SECOND);

        world.await_recovery().await;
        let position = world.position();
        publish_in_each_way(&context, &mut stream).await;
        assert_eq!(commits_since(world, position), 0);
    });
}

#[test]
fn undone_turn_publishes_nothing() {
    run(async |world| {
        let (context, _) = start(world, 1).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        let sensor = SensorClient::new(&context, "sensor");
        sensor.regret(9).await.unwrap_err();
        // Only the first of these commits.
        tokio::try_join!(sensor.report(0).once("key").into_future(), sensor.report(1).into_future()).unwrap();
        expect(&mut stream, 0..2).await;
    });
}

#[test]
fn retried_batch_is_published_once() {
    run(async |world| {
        let (context, _) = start(world, 1).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        let producer = Producer::new(&context, &LIVE, ProducerConfig::default().max_messages(1));
        producer.send(&0).await.unwrap().await.unwrap();
        expect(&mut stream, 0..1).await;
        for number in 1..4 {
            // The batch arrives, but its acknowledgement does not.
            inject(world, Action::CutLink, 0, SECOND / 5).await;
            let pending = producer.send(&number).await.unwrap();
            sleep(SECOND / 10).await;
            inject(world, Action::ResetConnections, 0, Duration::ZERO).await;
            pending.await.unwrap();
            expect(&mut stream, number..number + 1).await;
        }
        assert_eq!(count_remaining(&mut stream).await, 0);
    });
}

#[test]
fn messages_of_a_moving_grain_keep_their_order() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        let name = apart_from_topic(&context, "sensor");
        let sensor = SensorClient::new(&context, &name);
        sensor.report(0).await.unwrap();
        expect(&mut stream, 0..1).await;

        cut_off_from_topic(world, &context, ("sensor", &name), SECOND).await;
        sensor.report(1).deadline(SHORT_DEADLINE).await.unwrap();
        context.grain(("sensor", &name)).deactivate().await.unwrap();
        // The next activation could be on a member with a shorter way to the topic, as the client has.
        sensor.regret(9).await.unwrap_err();
        LIVE.publish(&context, &2).await.unwrap();
        expect(&mut stream, 1..3).await;
    });
}

#[test]
fn full_outbox_is_reported_to_the_readers() {
    run(async |world| {
        let (context, _) = start(world, 1).await;
        let mut stream = TEXTS.subscribe(&context).await.unwrap();
        let sensor = SensorClient::new(&context, "sensor");
        let (flooded, received) = tokio::join!(sensor.flood().into_future(), count_remaining(&mut stream));
        flooded.unwrap();
        assert!(received < FLOOD);
        assert_eq!(stream.missed(), FLOOD - received);
        assert_eq!(metrics_of(world, 0).await.missed_topic_messages, FLOOD - received);
    });
}

#[test]
fn crash_of_a_publisher_is_reported_to_the_readers() {
    // With this seed, the topic moves to the restarted member before its next tick.
    run_also_with_seed(2, async |world| {
        let (context, _) = start(world, 3).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        let name = apart_from_topic(&context, "sensor");
        SensorClient::new(&context, &name).report(0).await.unwrap();
        expect(&mut stream, 0..1).await;
        assert!(timeout(15 * SECOND, stream.receive()).await.is_err(), "closing an idle queue is no gap");

        let member = cut_off_from_topic(world, &context, ("sensor", &name), SECOND).await;
        SensorClient::new(&context, &name).report(1).deadline(SHORT_DEADLINE).await.unwrap();
        inject(world, Action::HostFailure, member, SECOND).await;
        eventually(world, 20 * SECOND, "a gap is reported", async || stream.missed() == 1).await;
    });
}

#[test]
fn commit_in_doubt_publishes_once_it_is_resolved() {
    run(async |world| {
        let (context, _) = start(world, 1).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        let sensor = SensorClient::new(&context, "sensor");
        inject(world, Action::UnreliableCommits, 0, 60 * SECOND).await;
        for number in 0..40 {
            world.retry(|| sensor.report(number).once(number.to_string())).await;
        }
        expect(&mut stream, 0..40).await;
        assert_eq!(stream.missed(), 0);
    });
}

/// The first commit of a stored grain is never resolved.
#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Ticket {
    number: u32,
}

#[gristmill::grain]
impl Ticket {
    pub(crate) fn issue(&mut self, turn: &Turn<Self>, number: u32) {
        self.number = number;
        turn.publish(&LIVE, &number);
    }
}

#[test]
fn commit_in_doubt_is_reported_to_the_readers() {
    run(async |world| {
        let context = world.start(1, [Kind::of::<Ticket>()]).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        inject(world, Action::UnreliableCommits, 0, 60 * SECOND).await;
        for number in 0..40 {
            world.retry(|| TicketClient::new(&context, number.to_string()).issue(number).once("key")).await;
        }
        let received = count_remaining(&mut stream).await;
        assert!(received < 40, "no commit was applied without an answer");
        assert!(stream.missed() >= 40 - received);
    });
}

#[test]
fn message_of_an_answered_call_is_not_overtaken() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        let name = apart_from_topic(&context, "sensor");
        let sensor = SensorClient::new(&context, &name);
        sensor.regret(9).await.unwrap_err();
        // Only the second of these commits.
        for report in [sensor.report(0), sensor.report(0).once("key")] {
            cut_off_from_topic(world, &context, ("sensor", &name), SECOND / 4).await;
            report.await.unwrap();
            LIVE.publish(&context, &1).await.unwrap();
            expect(&mut stream, 0..2).await;
        }
    });
}

#[test]
fn unreachable_topic_delays_replies_only_at_first() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let name = apart_from_topic(&context, "sensor");
        let sensor = SensorClient::new(&context, &name);
        sensor.report(0).await.unwrap();
        cut_off_from_topic(world, &context, ("sensor", &name), 3 * SECOND).await;
        let began = world.elapsed();
        for number in 1..10 {
            sensor.report(number).await.unwrap();
        }
        assert!(world.elapsed() < began + 2 * SECOND);
    });
}

#[test]
fn write_behind_change_does_not_wait_for_the_topic() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let name = apart_from_topic(&context, "tracker");
        let tracker = TrackerClient::new(&context, &name);
        tracker.report(0).await.unwrap();
        cut_off_from_topic(world, &context, ("tracker", &name), SECOND).await;
        timeout(SHORT_DEADLINE, tracker.report(1)).await.unwrap().unwrap();
    });
}

#[test]
fn first_batch_survives_a_lost_connection() {
    run(async |world| {
        let (context, _) = start(world, 1).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        for number in 0..30 {
            let producer = Producer::new(&context, &LIVE, ProducerConfig::default().max_messages(1));
            let publish = async {
                sleep(Duration::from_millis((number % 10).into())).await;
                producer.send(&number).await.unwrap().await.unwrap();
            };
            let reset = async {
                sleep(Duration::from_millis(5)).await;
                inject(world, Action::ResetConnections, 0, Duration::ZERO).await;
            };
            tokio::join!(publish, reset);
            sleep(SECOND / 2).await;
        }
        expect(&mut stream, 0..30).await;
    });
}

#[test]
fn crash_with_the_very_first_message_is_reported() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        let name = apart_from_topic(&context, "sensor");
        let sensor = SensorClient::new(&context, &name);
        sensor.regret(9).await.unwrap_err();
        let member = cut_off_from_topic(world, &context, ("sensor", &name), SECOND).await;
        sensor.report(0).deadline(SHORT_DEADLINE).await.unwrap();
        inject(world, Action::HostFailure, member, SECOND).await;
        assert_eq!(expect_gap(&mut stream).await, 1);
    });
}

#[test]
fn forced_stop_does_not_wait_for_the_topic() {
    run(async |world| {
        let context = world.start(3, [Kind::of::<Sensor>().deactivation_timeout(SECOND / 10)]).await;
        let name = apart_from_topic(&context, "sensor");
        let sensor = SensorClient::new(&context, &name);
        sensor.report(0).await.unwrap();
        cut_off_from_topic(world, &context, ("sensor", &name), 3 * SECOND).await;
        sensor.report(1).deadline(SHORT_DEADLINE).await.unwrap();

        let began = world.elapsed();
        context.grain(("sensor", &name)).deactivate().await.unwrap();
        sensor.regret(9).await.unwrap_err();
        assert!(world.elapsed() < began + SECOND / 2);
    });
}
