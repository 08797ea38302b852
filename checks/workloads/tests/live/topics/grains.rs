//! The subscribed grains of an at-most-once topic.

use super::*;

#[test]
fn handler_needs_no_commit_and_no_database() {
    run(async |world| {
        let (context, heard) = start(world, 3).await;
        ListenerClient::new(&context, "listener").listen().await.unwrap();
        world.settle().await;
        let position = world.position();
        inject(world, Action::Outage, 0, 5 * SECOND).await;
        let sensor = SensorClient::new(&context, "sensor");
        for number in 0..50 {
            sensor.report(number).with(TENANT, "acme".into()).await.unwrap();
        }
        heard.expect(world, 0..50).await;
        assert_eq!(heard.tenant.lock().unwrap().as_deref(), Some("acme"));
        assert_eq!(commits_since(world, position), 0);
    });
}

#[test]
fn grain_receives_exactly_what_follows_its_subscription() {
    run(async |world| {
        let (context, heard) = start(world, 3).await;
        LIVE.publish(&context, &9).await.unwrap();
        world.settle().await;
        let name = apart_from_topic(&context, "listener");
        cut_off_from_topic(world, &context, ("listener", &name), SECOND / 2).await;
        ListenerClient::new(&context, &name).listen().await.unwrap();
        LIVE.publish(&context, &0).await.unwrap();
        heard.expect(world, 0..1).await;
    });
}

#[test]
fn no_handler_runs_after_unsubscribing() {
    run(async |world| {
        let (context, heard) = start(world, 1).await;
        let listener = ListenerClient::new(&context, "listener");
        listener.listen().await.unwrap();
        let (left, published) = tokio::join!(listener.leave_slowly().into_future(), LIVE.publish(&context, &9));
        assert!(left.is_ok() && published.is_ok());
        world.settle().await;

        listener.listen().await.unwrap();
        LIVE.publish(&context, &0).await.unwrap();
        LIVE.remove_subscriber(&context, ("listener", "listener")).await.unwrap();
        LIVE.publish(&context, &9).await.unwrap();
        world.settle().await;
        heard.expect(world, 0..1).await;
    });
}

#[test]
fn grain_misses_nothing_in_a_deploy() {
    run(async |world| {
        let (context, heard) = start(world, 3).await;
        ListenerClient::new(&context, "listener").listen().await.unwrap();
        let publish = async |number| LIVE.publish(&context, &number).await.unwrap();
        heard.expect(world, publish_during(world, Action::RollingRestart, publish).await).await;
    });
}

#[test]
fn subscription_outlasts_a_crash_and_an_outage() {
    run(async |world| {
        let (context, heard) = start(world, 1).await;
        ListenerClient::new(&context, "listener").listen().await.unwrap();
        world.settle().await;
        inject(world, Action::Crash, 0, SECOND).await;
        world.await_recovery().await;

        inject(world, Action::Outage, 0, 15 * SECOND).await;
        LIVE.publish(&context, &0).await.unwrap();
        world.settle().await;
        heard.expect(world, 0..1).await;
    });
}

#[test]
fn slow_grain_keeps_its_backlog_when_the_topic_moves() {
    run(async |world| {
        let (context, heard) = start(world, 3).await;
        let listener = ListenerClient::new(&context, apart_from_topic(&context, "listener"));
        listener.listen().await.unwrap();
        listener.pause().one_way().await.unwrap();
        publish_and_move(world, &context, 0..500).await;
        heard.expect(world, 0..500).await;
    });
}
