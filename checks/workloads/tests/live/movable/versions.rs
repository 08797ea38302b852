//! A room moves to another version of the program.

use serde::{Deserialize, Serialize};

use super::*;

macro_rules! version {
    ($name:ident, [$($option:tt)*], $($fields:tt)*) => {
        #[derive(Default, Clone, Serialize, Deserialize)]
        struct $name {
            count: u32,
            $($fields)*
        }

        #[gristmill::grain(kind = "room", $($option)*)]
        impl $name {
            fn run(&mut self, _steps: Vec<Step>) {
                self.count += 1;
            }

            fn count(&self) -> u32 {
                self.count
            }
        }
    };
}

version!(Compatible, [memory, movable], title: Option<String>);
version!(Unmovable, [memory],);
version!(Stored, [],);

/// Upgrades the member that does not have the room, and moves the room there.
async fn upgrade(world: &World, next: Kind) -> Site<'_> {
    world.next_version([next]);
    let site = Site::start(world, plain).await;
    site.run([Step::StartTimer('a', SECOND)]).await;
    let owner = site.owner().await;
    inject(world, Action::Canary, 1 - owner, SECOND).await;
    world.await_recovery().await;
    if site.owner().await == owner {
        site.begin_move().await;
    }
    site
}

#[test]
fn unknown_fields_and_timers_are_dropped_with_a_warning() {
    run(async |world| {
        upgrade(world, Kind::of::<Compatible>()).await.assert_kept(1).await;
        assert_eq!(count_logged("`$.is_broken`"), 1, "{}", take_log());
        assert_eq!(count_logged("the timer of `tick`"), 1);
    });
}

#[test]
fn version_without_movable_gives_the_state_up() {
    for next in [Kind::of::<Unmovable>(), Kind::of::<Stored>()] {
        run(async |world| upgrade(world, next.clone()).await.assert_lost("not movable").await);
    }
}

#[test]
fn reset_of_a_grain_that_is_not_movable_is_explained() {
    run_with(without_database, async |world| {
        let site = Site::start(world, |_| Kind::of::<Unmovable>()).await;
        site.begin_move().await;
        assert_eq!(site.room.count().await, Ok(0));
        assert_eq!(count_logged("#[grain(memory, movable)]"), 1);
    });
}
