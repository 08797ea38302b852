//! The streams of untyped topics.

use super::*;

#[test]
fn client_misses_nothing_in_a_deploy() {
    // With this seed, a message is due while the client has opened only its control lane.
    run_also_with_seed(4, async |world| {
        let (context, _) = start(world, 3).await;
        let mut stream = context.subscribe::<u32>("untyped").await.unwrap();
        for number in 0..3 {
            let owner = owner_of(world, &context, ("topic", "untyped")).await;
            // A member learns of the move before the client does.
            let numbers = number * 200..(number + 1) * 200;
            let published = numbers.clone();
            let publisher = world.spawn_on((owner + 1) % 3, async move |context| {
                for number in published {
                    context.publish("untyped", number).await.unwrap();
                }
            });
            inject(world, Action::Restart, owner, SECOND / 2).await;
            expect(&mut stream, numbers).await;
            publisher.await.unwrap();
            world.await_recovery().await;
        }
        assert_eq!(stream.missed(), 0);
    });
}

#[test]
fn full_stream_reports_its_gap_in_order() {
    run(async |world| {
        let (context, _) = start(world, 1).await;
        let mut stream = context.subscribe::<u32>("untyped").await.unwrap();
        context.publish_batch("untyped", 0..1_024_u32).await.unwrap();
        context.publish_batch("untyped", 0..5_u32).await.unwrap();
        expect(&mut stream, 0..1_024).await;
        assert_eq!(expect_gap(&mut stream).await, 5);
    });
}

#[test]
fn crash_of_the_topic_is_reported() {
    run(async |world| {
        let (context, _) = start(world, 3).await;
        let mut stream = context.subscribe::<u32>("untyped").await.unwrap();
        inject(world, Action::Crash, owner_of(world, &context, ("topic", "untyped")).await, SECOND).await;
        assert_eq!(expect_gap(&mut stream).await, 1);
    });
}
