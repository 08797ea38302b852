//! The database of limited capacity.

use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill::Kind;
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once};
use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Lamp {
    is_on: bool,
}

#[gristmill::grain]
impl Lamp {
    fn toggle(&mut self) {
        self.is_on = !self.is_on;
    }
}

#[test]
fn limited_database_queues_commits_until_the_fault_ends() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(2, [Kind::of::<Lamp>()]).await;
        let milliseconds_for_ten = async || {
            let began = world.elapsed();
            try_join_all((0..10).map(|lamp| LampClient::new(&context, lamp.to_string()).toggle())).await.unwrap();
            (world.elapsed() - began).as_millis()
        };
        milliseconds_for_ten().await;

        world.inject(Fault::new(Action::LimitedDatabase, 0, Duration::from_millis(1_500)));
        for expected in [1_000..1_100, 400..600, 0..100] {
            let time = milliseconds_for_ten().await;
            assert!(expected.contains(&time), "{time} ms instead of {expected:?}");
        }
    });
}
