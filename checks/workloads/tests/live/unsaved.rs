//! Unsaved write-behind state moves with its grain: a member that is alive and reaches a successor loses none.

mod commits;
mod truck;

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::{ClusterContext, GrainClient as _, Kind};
use gristmill_support::log::{capture_log, count_logged};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::sleep;

use self::truck::{Truck, TruckClient, identity, stored};
use crate::harness::{MINUTE, SECOND, eventually, inject, metrics_of, owner_of, run, run_with, without_witness};

const MEMBERS: usize = 3;
const TRUCKS: u64 = 12;

/// A database that refuses, and one that does not answer.
const OUTAGES: [Action; 2] = [Action::Outage, Action::LoseDatabase];

#[derive(Default, Clone)]
struct Gate;

#[gristmill::grain(memory)]
impl Gate {
    async fn open_for(&mut self, time: Duration) {
        sleep(time).await;
    }
}

struct Fleet<'a> {
    world: &'a World,
    context: ClusterContext,
    /// The first owner of truck 0.
    owner: usize,
    /// The acknowledged reports of each truck.
    reports: u64,
}

impl<'a> Fleet<'a> {
    /// Each truck has one stored report.
    async fn start(world: &'a World) -> Self {
        let context = world.start(MEMBERS, [Kind::of::<Truck>().write_behind_delay(SECOND)]).await;
        world.retry(|| async { context.find(Truck::REPORTS).count().await }).await;
        let owner = owner_of(world, &context, identity("0")).await;
        let mut fleet = Self { world, context, owner, reports: 0 };
        fleet.report(1, SECOND).await;
        fleet
    }

    async fn report(&mut self, times: u32, interval: Duration) {
        for _ in 0..times {
            self.reports += 1;
            let report = async |number: u64| TruckClient::new(&self.context, number.to_string()).report().await;
            let (answers, ()) = tokio::join!(join_all((0..TRUCKS).map(report)), sleep(interval));
            assert!(answers.iter().all(|answer| *answer == Ok(self.reports)), "{answers:?}");
        }
    }

    async fn begin_outage(&self, action: Action, duration: Duration) {
        for member in 0..MEMBERS {
            inject(self.world, action, member, duration).await;
        }
    }

    /// No truck is called, so its new owner has to act by itself.
    async fn assert_nothing_is_lost(&self) {
        self.world.await_recovery().await;
        self.world.settle().await;
        let database = self.world.database().unwrap();
        let mut total = 0;
        for number in 0..TRUCKS {
            total += stored(&*database, &number.to_string()).await.unwrap().reports;
        }
        assert_eq!(total, TRUCKS * self.reports, "the stored and the acknowledged reports");

        let entries = || self.context.find(Truck::REPORTS);
        assert_eq!(self.world.retry(|| async { entries().count().await }).await, TRUCKS);
        assert_eq!(self.world.retry(|| async { entries().equal(self.reports).count().await }).await, TRUCKS);
        for member in 0..MEMBERS {
            assert_eq!(metrics_of(self.world, member).await.lost_unsaved_states, 0);
        }
    }
}

async fn outage_that_ends_later_for_one_member(world: &World, seconds: u32) {
    let mut fleet = Fleet::start(world).await;
    let before = fleet.context.owner(identity("0")).unwrap().id;
    inject(world, Action::Outage, 0, seconds * SECOND).await;
    inject(world, Action::LoseDatabase, fleet.owner, (seconds + 7) * SECOND).await;
    fleet.report(seconds / 2, 2 * SECOND).await;
    fleet.assert_nothing_is_lost().await;
    assert!(fleet.context.topology().member(before).is_none(), "the member has withdrawn");
}

#[test]
fn withdrawal_after_an_outage_loses_nothing() {
    run(async |world| outage_that_ends_later_for_one_member(world, 6).await);
}

#[test]
#[ignore = "drill"]
fn withdrawal_after_a_long_outage_loses_nothing() {
    run(async |world| outage_that_ends_later_for_one_member(world, 120).await);
}

#[test]
fn withdrawal_waits_for_a_slow_successor() {
    run(async |world| {
        let mut fleet = Fleet::start(world).await;
        inject(world, Action::LoseDatabase, fleet.owner, 12 * SECOND).await;
        fleet.report(2, SECOND).await;
        // Its state is parked only at the end of the ordinary grace period.
        TruckClient::new(&fleet.context, "0").hang().one_way().await.unwrap();
        let has_left = async || fleet.context.topology().members().len() < MEMBERS;
        eventually(world, 6 * SECOND, "the member withdraws", has_left).await;
        inject(world, Action::SlowNetwork, fleet.owner, 2 * SECOND).await;
        fleet.assert_nothing_is_lost().await;
    });
}

#[test]
fn withdrawal_does_not_wait_for_a_hanging_turn() {
    run(async |world| {
        let context = world.start(MEMBERS, [Kind::of::<Gate>()]).await;
        let owner = owner_of(world, &context, (GateClient::KIND, "a")).await;
        let gate = GateClient::new(&context, "a");
        gate.open_for(MINUTE).one_way().await.unwrap();
        inject(world, Action::LoseDatabase, owner, 20 * SECOND).await;
        sleep(9 * SECOND).await;
        gate.open_for(Duration::ZERO).deadline(SECOND).await.unwrap();
    });
}

#[test]
fn drain_in_an_outage_loses_nothing() {
    for action in OUTAGES {
        run(async |world| {
            let mut fleet = Fleet::start(world).await;
            fleet.begin_outage(action, 10 * SECOND).await;
            fleet.report(3, SECOND).await;
            let member = fleet.context.owner(identity("0")).unwrap().id;
            let drained = fleet.context.operator("test").grace(5 * SECOND).drain(member).await;
            fleet.assert_nothing_is_lost().await;
            assert_eq!(drained.unwrap().cut_off, 0);
        });
    }
}

#[test]
fn drain_waits_beyond_its_grace_period_for_a_slow_successor() {
    run_with(without_witness, async |world| {
        let mut fleet = Fleet::start(world).await;
        fleet.begin_outage(Action::Outage, 10 * SECOND).await;
        fleet.report(2, SECOND).await;
        let member = fleet.context.owner(identity("0")).unwrap().id;
        inject(world, Action::Stall, (fleet.owner + 1) % MEMBERS, 2 * SECOND).await;

        let drain = async move |context: ClusterContext| context.operator("test").grace(SECOND).drain(member).await;
        let drained = world.spawn_on(fleet.owner, drain).await.unwrap();
        fleet.assert_nothing_is_lost().await;
        assert_eq!(drained.unwrap().cut_off, 0);
    });
}

#[test]
#[ignore = "drill"]
fn chain_of_drains_in_an_outage_loses_nothing() {
    for action in OUTAGES {
        run(async |world| {
            let mut fleet = Fleet::start(world).await;
            fleet.begin_outage(action, 20 * SECOND).await;
            fleet.report(3, SECOND).await;
            for _ in 1..MEMBERS {
                let member = fleet.context.owner(identity("0")).unwrap().id;
                let operator = fleet.context.operator("test").grace(4 * SECOND);
                // It cannot rejoin before the outage ends.
                tokio::time::timeout(6 * SECOND, operator.drain(member)).await.unwrap_err();
            }
            fleet.assert_nothing_is_lost().await;
        });
    }
}

#[test]
fn discard_on_the_successor_loses_nothing() {
    run_with(without_witness, async |world| {
        capture_log();
        let mut fleet = Fleet::start(world).await;
        fleet.begin_outage(Action::Outage, MINUTE / 2).await;
        fleet.report(2, SECOND).await;
        inject(world, Action::Restart, fleet.owner, SECOND).await;
        sleep(6 * SECOND).await;
        for member in (0..MEMBERS).filter(|member| *member != fleet.owner) {
            inject(world, Action::Stall, member, SECOND * 3 / 2).await;
        }
        fleet.assert_nothing_is_lost().await;
        assert!(count_logged("discarding all activations") > 0);
    });
}
