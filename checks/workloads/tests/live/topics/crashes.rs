//! A crash may lose the messages that a member has not yet sent to their topic.

use gristmill::Timing;

use super::*;
use crate::harness::{MINUTE, run_with};

#[test]
fn quiet_topic_reports_a_crash_despite_a_short_quarantine() {
    let builder = || World::builder().without_database().configure(|config| config.timing(Timing::test()));
    // The topic ticks every 5 s, and the quarantine lasts 2 s.
    for (distance, delay) in [(0, 0), (1, 0), (1, 2)] {
        run_with(builder, async |world| {
            let context = world.start(3, [Kind::of::<Sensor>()]).await;
            let mut stream = LIVE.subscribe(&context).await.unwrap();
            let member = (owner_of(world, &context, live_grain()).await + distance) % 3;
            sleep(delay * SECOND).await;
            inject(world, Action::Crash, member, MINUTE).await;
            assert_eq!(expect_gap(&mut stream).await, 1);
        });
    }
}
