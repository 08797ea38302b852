//! What a member does as it resumes from a stall, also if that was longer than the others remember its death.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::{GrainClient as _, Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals, run_once};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::cluster::rejoining;

const SECOND: Duration = Duration::from_secs(1);

/// The changes that are in the mailbox when the stall begins, or have run by then.
const CHANGES: u32 = 20;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Room {
    changes: u32,
}

#[gristmill::grain(memory, movable)]
impl Room {
    /// Returns the member that has made the change.
    async fn change(&mut self, turn: &Turn<Self>) -> String {
        self.changes += 1;
        sleep(SECOND / 10).await;
        turn.cluster().id().to_string()
    }

    fn touch(&mut self) -> u32 {
        self.changes += 1;
        self.changes
    }
}

/// Returns how many changes the stalled activation acknowledges after it has resumed.
fn changes_after(stall: Duration, stalled: &[usize]) -> usize {
    let late = Arc::new(Mutex::new(0));
    run_once(rejoining(), 1, async |world| {
        world.start(3, [Kind::of::<Room>()]).await;
        sleep(7 * SECOND).await;
        let member = stalled[0];
        let resumed = world.elapsed() + stall;
        let late = Arc::clone(&late);
        let clock = world.clone();
        let calls = world.spawn_on(member, async move |context| {
            let me = context.id();
            let is_own = |name: &String| context.owner((RoomClient::KIND, &**name)).unwrap().id == me;
            let room = RoomClient::new(&context, (0..100).map(|number| number.to_string()).find(is_own).unwrap());
            let change = async |_| {
                let answer = room.change().deadline(2 * stall).await;
                if answer.is_ok_and(|host| host == me.to_string()) && clock.elapsed() >= resumed {
                    *late.lock().unwrap() += 1;
                }
            };
            join_all((0..CHANGES).map(change)).await;
        });
        let faults = async {
            sleep(SECOND / 4).await;
            for &member in stalled {
                world.inject(Fault::new(Action::Stall, member, stall));
            }
            sleep(stall - SECOND).await;
            world.inject(Fault::new(Action::Restart, member, Duration::ZERO));
            sleep(30 * SECOND).await;
        };
        drop(tokio::join!(calls, faults));
    });
    *late.lock().unwrap()
}

#[test]
fn replaced_member_starts_no_turn_while_it_shuts_down() {
    for seconds in [30, 80, 110, 300] {
        for member in [0, 2] {
            // The running turn may finish.
            let changes = changes_after(seconds * SECOND, &[member]);
            assert!(changes <= 1, "member {member} has made {changes} changes after {seconds} s");
        }
    }
}

#[test]
fn member_that_has_stalled_with_all_others_still_drains() {
    assert_eq!(changes_after(110 * SECOND, &[2, 0, 1]), CHANGES as usize - 2);
}

#[test]
fn stall_does_not_shorten_the_next_idle_timeout() {
    const IDLE: Duration = Duration::from_secs(4);

    // One of these stalls delays a sweep, which then competes with a call.
    for delay in 0..5_u32 {
        run_once(World::builder().without_database(), delay.into(), async |world| {
            let context = world.start(1, [Kind::of::<Room>().idle_after(IDLE)]).await;
            let room = RoomClient::new(&context, "a");
            sleep(delay * SECOND).await;
            room.touch().await.unwrap();
            world.inject(Fault::new(Action::Stall, 0, 3 * SECOND));
            sleep(SECOND).await;
            let touch = async |member| RoomClient::new(&member, "a").touch().await;
            assert_eq!(world.spawn_on(0, touch).await, Ok(Ok(2)));
            sleep(IDLE - SECOND / 10).await;
            assert_eq!(room.touch().await, Ok(3), "after {delay} s");
        });
    }
}
