//! The streams of typed topics.

use gristmill::network::TransportConfig;

use super::*;
use crate::harness::{metrics_of, run_with};

#[test]
fn deploy_neither_loses_nor_delays_a_message() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        let sensor = SensorClient::new(&context, "sensor");
        let report = async |number| {
            timeout(SECOND, sensor.report(number)).await.unwrap().unwrap();
            if number % 10 == 9 {
                expect(&mut stream, number - 9..number + 1).await;
            }
        };
        let count = publish_during(world, Action::RollingRestart, report).await.end;
        expect(&mut stream, count - count % 10..count).await;
        assert!(timeout(45 * SECOND, stream.receive()).await.is_err(), "neither a duplicate nor a gap follows");
    });
}

#[test]
fn deploy_loses_no_message_of_a_durable_topic() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let mut stream = DURABLE.subscribe(&context).await.unwrap();
        let publish = async |number| DURABLE.publish(&context, &number).await.unwrap();
        expect(&mut stream, publish_during(world, Action::RollingRestart, publish).await).await;
    });
}

#[test]
fn quick_moves_lose_no_message() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        for number in 0..20 {
            LIVE.publish(&context, &number).await.unwrap();
            context.grain(live_grain()).deactivate().await.unwrap();
            sleep(Duration::from_millis((number % 5).into())).await;
            context.grain(live_grain()).deactivate().await.unwrap();
        }
        expect(&mut stream, 0..20).await;
    });
}

#[test]
fn stopped_reader_delays_nobody_and_learns_its_loss() {
    run(async |world| {
        let (context, _) = start(world, 1).await;
        let mut stopped = TEXTS.subscribe(&context).await.unwrap();
        let mut healthy = TEXTS.subscribe(&context).await.unwrap();
        for _ in 0..FLOOD {
            timeout(SECOND, TEXTS.publish(&context, &large())).await.unwrap().unwrap();
            timeout(SECOND, healthy.receive()).await.unwrap().unwrap().unwrap();
        }
        let kept = 16 * 1024 * 1024 / (large().len() as u64 + 2);
        assert_eq!(stopped.missed(), FLOOD - kept);
        assert_eq!(expect_gap(&mut stopped).await, FLOOD - kept);
        assert_eq!(context.metrics().unwrap().missed_topic_messages, FLOOD - kept);
    });
}

#[test]
fn slow_and_stalled_nodes_cost_a_client_no_message() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let stalled = (owner_of(world, &context, live_grain()).await + 1) % 3;
        let read_slowly = async |context: ClusterContext| {
            let mut stream = LIVE.subscribe(&context).await.unwrap();
            for number in 0..3_000 {
                assert_eq!(stream.receive().await, Some(Ok(number)));
                sleep(SECOND / 250).await;
            }
        };
        let slow = [stalled, (stalled + 1) % 3].map(|member| world.spawn_on(member, read_slowly));
        let mut healthy = LIVE.subscribe(&context).await.unwrap();
        sleep(SECOND).await;

        inject(world, Action::Stall, stalled, 2 * SECOND).await;
        for first in (0..3_000).step_by(100) {
            let numbers = first..first + 100;
            let published = try_join_all(numbers.clone().map(|number| LIVE.publish(&context, &number)));
            timeout(SECOND / 2, published).await.unwrap().unwrap();
            timeout(SECOND / 2, expect(&mut healthy, numbers)).await.unwrap();
            sleep(SECOND / 10).await;
        }
        for reader in slow {
            reader.await.unwrap();
        }
    });
}

#[test]
fn crash_of_the_topic_is_reported_without_a_later_message() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let mut stream = LIVE.subscribe(&context).await.unwrap();
        inject(world, Action::Crash, owner_of(world, &context, live_grain()).await, SECOND).await;
        assert_eq!(expect_gap(&mut stream).await, 1);
        LIVE.publish(&context, &0).await.unwrap();
        expect(&mut stream, 0..1).await;
    });
}

#[test]
fn older_client_keeps_its_stream_in_a_deploy() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        // It subscribes like this, but decodes JSON.
        let mut stream = context.subscribe::<()>(live_grain().identity).await.unwrap();
        let reader = tokio::spawn(async move { count_remaining(&mut stream).await });
        let publish = async |number| LIVE.publish(&context, &number).await.unwrap();
        let published = publish_during(world, Action::RollingRestart, publish).await;
        assert_eq!(reader.await.unwrap(), u64::from(published.end));
    });
}

#[test]
fn streams_of_many_topics_leave_room_for_calls() {
    let builder = || {
        World::builder().configure(|config| {
            let mut transport = TransportConfig::lan();
            transport.window = 8;
            config.transport(transport)
        })
    };
    run_with(builder, async |world| {
        let (context, _) = start(world, 2).await;
        let topics: Vec<_> = (0..24).map(|key| LIVE.with_key(key)).collect();
        let mut streams = Vec::new();
        for topic in &topics {
            streams.push(timeout(SECOND, topic.subscribe(&context)).await.unwrap().unwrap());
        }
        let mut publish = async |number| {
            for (topic, stream) in topics.iter().zip(&mut streams) {
                timeout(SECOND, topic.publish(&context, &number)).await.unwrap().unwrap();
                expect(stream, number..number + 1).await;
            }
        };
        publish(0).await;
        inject(world, Action::RollingRestart, 0, SECOND / 2).await;
        for number in 1..12 {
            publish(number).await;
            sleep(SECOND / 2).await;
        }
    });
}

#[test]
fn slow_handover_loses_nothing() {
    let builder = || {
        World::builder().configure(|config| {
            let mut transport = TransportConfig::lan();
            transport.frame_limit = 4_096;
            config.transport(transport)
        })
    };
    run_with(builder, async |world| {
        let (context, _) = start(world, 2).await;
        sleep(20 * SECOND).await;
        // A new topic keeps these messages, so its state takes a hundred round trips.
        let text = "x".repeat(1_000);
        try_join_all((0..200).map(|_| TEXTS.publish(&context, &text))).await.unwrap();
        let mut stream = TEXTS.subscribe(&context).await.unwrap();

        let owner = owner_of(world, &context, ("topic", "gristmill/typed/texts")).await;
        world.inject(Fault::new(Action::Restart, owner, SECOND));
        eventually(world, SECOND, "the topic has ended", async || metrics_of(world, owner).await.activations == 0)
            .await;
        sleep(SECOND / 5).await;
        assert_eq!(metrics_of(world, 1 - owner).await.activations, 0, "the handover is already over");
        world.inject(Fault { action: Action::CutLink, member: 1 - owner, peer: owner, duration: 2 * SECOND });

        world.await_recovery().await;
        TEXTS.publish(&context, &"next".into()).await.unwrap();
        assert_eq!(timeout(SECOND, stream.receive()).await, Ok(Some(Ok("next".into()))));
    });
}

#[test]
fn slow_older_client_keeps_its_backlog_in_a_move() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let mut stream = context.subscribe::<()>(live_grain().identity).await.unwrap();
        publish_and_move(world, &context, 0..2_000).await;
        assert_eq!(count_remaining(&mut stream).await, 2_000);
    });
}
