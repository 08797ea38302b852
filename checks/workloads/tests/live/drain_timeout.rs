//! How long a grain that moves or deactivates may finish its turn.

use std::time::Duration;

use gristmill::{ClusterContext, Kind};
use gristmill_testkit::World;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::harness::{MINUTE, SECOND, eventually, run};

const TURN: Duration = Duration::from_secs(30);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Export {
    finished: u32,
}

#[gristmill::grain]
impl Export {
    async fn run(&mut self) {
        sleep(TURN).await;
        self.finished += 1;
    }

    fn finished(&self) -> u32 {
        self.finished
    }
}

#[derive(Debug, PartialEq)]
enum TurnEnd {
    Finished,
    CutOff { after_seconds: u64 },
}

/// Moves a grain to a joining member during its turn.
async fn move_during_turn(world: &World, kind: Kind) -> TurnEnd {
    let context = world.start(2, [kind]).await;
    let operator = context.operator("test");
    let owner = || context.owner(("export", "a")).unwrap();
    let first = owner();
    operator.drain(first.id).await.unwrap();
    eventually(world, MINUTE, "it has another owner", async || owner().address != first.address).await;

    let moves = async {
        let topology = context.topology();
        let drained = topology.members().iter().find(|member| member.address == first.address).unwrap();
        operator.host(drained.id).await.unwrap();
        eventually(world, SECOND * 5, "it moves back", async || owner().address == first.address).await;
    };
    run_turn(&context, moves).await
}

async fn run_turn(context: &ClusterContext, disturbance: impl Future<Output = ()>) -> TurnEnd {
    let export = ExportClient::new(context, "a");
    let disturb = async {
        sleep(SECOND).await;
        disturbance.await;
        Instant::now()
    };
    let (result, disturbed) = tokio::join!(export.run().deadline(MINUTE), disturb);
    let after_seconds = (disturbed.elapsed() + SECOND / 2).as_secs();
    assert_eq!(export.finished().await.unwrap(), u32::from(result.is_ok()));
    if result.is_ok() { TurnEnd::Finished } else { TurnEnd::CutOff { after_seconds } }
}

#[test]
fn default_is_ten_seconds() {
    run(async |world| {
        assert_eq!(move_during_turn(world, Kind::of::<Export>()).await, TurnEnd::CutOff { after_seconds: 10 });
    });
}

#[test]
fn default_covers_a_longer_turn_timeout() {
    run(async |world| {
        assert_eq!(move_during_turn(world, Kind::of::<Export>().turn_timeout(MINUTE)).await, TurnEnd::Finished);
    });
}

#[test]
fn setting_overrides_the_default() {
    run(async |world| {
        let kind = Kind::of::<Export>().drain_timeout(SECOND * 20).turn_timeout(MINUTE);
        assert_eq!(move_during_turn(world, kind).await, TurnEnd::CutOff { after_seconds: 20 });
    });
}

#[test]
fn requested_deactivation_takes_ten_seconds_at_most() {
    run(async |world| {
        let context = world.start(1, [Kind::of::<Export>().drain_timeout(Duration::MAX)]).await;
        let deactivate = async { context.grain(("export", "a")).deactivate().await.unwrap() };
        assert_eq!(run_turn(&context, deactivate).await, TurnEnd::CutOff { after_seconds: 10 });
    });
}
