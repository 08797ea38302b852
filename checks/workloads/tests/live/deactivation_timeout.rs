//! How long a grain that moves or deactivates may finish its turn.

use std::time::Duration;

use gristmill::{ClusterContext, Kind};
use gristmill_testkit::World;
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::harness::{MINUTE, SECOND, eventually, run};

const GRAINS: usize = 20;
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

/// Lets a member join while many grains run a turn, and returns the end of one that has moved.
async fn move_during_turn(world: &World, kind: Kind) -> TurnEnd {
    let context = world.start(2, [kind]).await;
    let operator = context.operator("test");
    let first = context.topology().members()[0].clone();
    operator.drain(first.id).await.unwrap();
    let mut turns: Vec<_> = (0..GRAINS).map(|number| start_turn(&context, number)).collect();
    sleep(SECOND).await;

    let topology = context.topology();
    let drained = topology.members().iter().find(|member| member.address == first.address).unwrap();
    operator.host(drained.id).await.unwrap();
    let has_moved = |number: &usize| context.owner(("export", number.to_string())).unwrap().address == first.address;
    let moved = || (0..GRAINS).find(has_moved);
    eventually(world, SECOND * 5, "a grain moves", async || moved().is_some()).await;
    end_of(turns.remove(moved().unwrap())).await
}

/// The task returns whether the turn has finished.
fn start_turn(context: &ClusterContext, number: usize) -> JoinHandle<bool> {
    let export = ExportClient::new(context, number.to_string());
    tokio::spawn(async move {
        let has_finished = export.run().deadline(MINUTE).await.is_ok();
        assert_eq!(export.finished().await.unwrap(), u32::from(has_finished));
        has_finished
    })
}

async fn end_of(turn: JoinHandle<bool>) -> TurnEnd {
    let start = Instant::now();
    if turn.await.unwrap() {
        return TurnEnd::Finished;
    }
    TurnEnd::CutOff { after_seconds: (start.elapsed() + SECOND / 2).as_secs() }
}

#[test]
fn default_is_ten_seconds() {
    run(async |world| {
        let kind = Kind::of::<Export>().turn_timeout(MINUTE);
        assert_eq!(move_during_turn(world, kind).await, TurnEnd::CutOff { after_seconds: 10 });
    });
}

#[test]
fn long_turn_finishes_within_the_setting() {
    run(async |world| {
        let kind = Kind::of::<Export>().deactivation_timeout(MINUTE);
        assert_eq!(move_during_turn(world, kind).await, TurnEnd::Finished);
    });
}

#[test]
fn setting_overrides_the_default() {
    run(async |world| {
        let kind = Kind::of::<Export>().deactivation_timeout(SECOND * 20).turn_timeout(MINUTE);
        assert_eq!(move_during_turn(world, kind).await, TurnEnd::CutOff { after_seconds: 20 });
    });
}

#[test]
fn requested_deactivation_takes_ten_seconds_at_most() {
    run(async |world| {
        let context = world.start(1, [Kind::of::<Export>().deactivation_timeout(Duration::MAX)]).await;
        let turn = start_turn(&context, 0);
        sleep(SECOND).await;
        context.grain(("export", "0")).deactivate().await.unwrap();
        assert_eq!(end_of(turn).await, TurnEnd::CutOff { after_seconds: 10 });
    });
}
