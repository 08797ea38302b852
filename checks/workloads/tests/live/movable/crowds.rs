//! Many rooms move at once.

use std::num::NonZeroU32;
use std::time::Duration;

use gristmill::Timing;
use gristmill_testkit::TestCluster;

use super::grains::{Events, RoomClient, Step, plain};
use crate::harness::MINUTE;

/// Rooms whose count is 1, as member 0 calls them.
async fn fill(cluster: &TestCluster, rooms: usize) -> Vec<RoomClient> {
    let rooms = Vec::from_iter((0..rooms).map(|name| RoomClient::new(cluster.member(0).context(), name.to_string())));
    for room in &rooms {
        room.run(vec![Step::Add(1)]).await.unwrap();
    }
    rooms
}

async fn total(rooms: &[RoomClient]) -> u32 {
    let mut total = 0;
    for room in rooms {
        total += room.count().deadline(MINUTE).await.unwrap();
    }
    total
}

/// On real time, so that packing the first rooms uses up the timeout of the last ones.
#[tokio::test]
async fn room_moves_although_its_timeout_expires_before_its_drain_begins() {
    let kind = plain(Events::default()).deactivation_timeout(Duration::from_millis(1));
    let mut cluster = TestCluster::builder().members(1).timing(Timing::lan()).kind(kind).start().await;
    let rooms = fill(&cluster, 2_000).await;
    // A room in a turn has a task, which a stop ends at once.
    for room in &rooms[1_900..] {
        room.run(vec![Step::Hang]).one_way().await.unwrap();
    }
    cluster.add_member_with(|config| config.weight(NonZeroU32::MAX)).await;
    assert_eq!(total(&rooms[1_900..]).await, 100);
}
