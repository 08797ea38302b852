//! A cluster whose grains keep counters in memory, and the rules that hold under any broken links.
#![allow(unreachable_pub, reason = "`pub` makes a method part of a grain's client")]

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::report::Wanted;
use gristmill::{ClusterContext, ClusterEvent, Kind, Unhealthy};
use gristmill_support::log::{capture_log, take_log};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Event, Fault, Internals as _};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::load::Load;

pub(super) const SECOND: Duration = Duration::from_secs(1);
const COUNTERS: usize = 40;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Counter {
    count: u32,
}

#[gristmill::grain(memory, movable)]
impl Counter {
    pub fn add(&mut self, amount: u32) -> u32 {
        self.count += amount;
        self.count
    }

    pub async fn wait(&mut self, seconds: u32) {
        sleep(SECOND * seconds).await;
    }
}

pub(super) struct Site {
    pub(super) world: World,
    pub(super) client: ClusterContext,
    pub(super) load: Load,
    members: usize,
    /// The value of every counter.
    count: u32,
}

impl Site {
    pub(super) async fn start(world: &World, members: usize) -> Self {
        capture_log();
        let mut load = Load::new(world, members);
        load.call_interval = SECOND / 4;
        let client = world.start(members, [load.kind(), Kind::of::<Counter>().idle_after(None)]).await;
        let mut site = Self { world: world.clone(), client, load, members, count: 0 };
        site.assert_calls_succeed().await;
        site.load.start();
        sleep(3 * SECOND).await;
        take_log();
        site
    }

    /// Breaks a link until the test heals it. That of a member with itself stands for its link with the client.
    pub(super) fn break_link(&self, action: Action, member: usize, peer: usize) {
        self.world.inject(Fault { action, member, peer, duration: 3600 * SECOND });
    }

    pub(super) async fn withdrawn(&self) -> Vec<usize> {
        let mut withdrawn = Vec::new();
        for member in 0..self.members {
            match self.world.spawn_on(member, async |context| context.health()).await {
                Ok(Ok(())) => {}
                Ok(Err(Unhealthy::Withdrawn(_))) => withdrawn.push(member),
                other => panic!("member {member}: {other:?}\n{}", take_log()),
            }
        }
        withdrawn
    }

    pub(super) async fn warnings(&self, member: usize) -> String {
        let report = self.world.spawn_on(member, async |context| context.report(Wanted::default()).await);
        report.await.unwrap().warnings.join("\n")
    }

    /// The number of withdrawals that have ended.
    pub(super) fn returns(&self) -> usize {
        let is_return = |event: &Event| matches!(event, Event::Cluster(ClusterEvent::WithdrawalEnded { .. }));
        self.world.history_from(0).iter().filter(|entry| is_return(&entry.event)).count()
    }

    /// Begins turns that outlast the grace period of a shutdown.
    pub(super) fn keep_counters_busy(&self) {
        for counter in counters(&self.client) {
            tokio::spawn(async move { counter.wait(25).deadline(30 * SECOND).await });
        }
    }

    /// The shutdown must report that it has stopped the busy counters.
    pub(super) async fn restart_while_busy(&self, member: usize) {
        self.world.inject(Fault::new(Action::Restart, member, Duration::ZERO));
        sleep(25 * SECOND).await;
        let is_report = |event: &Event| matches!(event, Event::Note(note) if note.contains("stopped forcibly"));
        assert!(self.world.history_from(0).iter().any(|entry| is_report(&entry.event)));
    }

    /// Every node calls every counter, which must have kept its memory.
    pub(super) async fn assert_calls_succeed(&mut self) {
        for member in 0..self.members {
            let counts = self.world.spawn_on(member, |context| add_to_all(context, 1)).await.unwrap();
            self.count += 1;
            assert_eq!(counts, [Ok(self.count)].into(), "the calls of member {member}\n{}", take_log());
        }
        assert_eq!(add_to_all(self.client.clone(), 0).await, [Ok(self.count)].into(), "{}", take_log());
    }

    /// Heals all links, and checks that the cluster is complete again and has lost nothing.
    pub(super) async fn recover(&mut self) {
        self.world.heal();
        sleep(10 * SECOND).await;
        self.world.await_recovery().await;
        self.load.stop().await;
        self.assert_calls_succeed().await;
        for member in 0..self.members {
            assert_eq!(self.warnings(member).await, "");
        }
        self.load.no_grain_was_active_twice();
        assert_eq!(self.load.calls().repeated_turn(), None);
    }
}

pub(super) fn counters(context: &ClusterContext) -> impl Iterator<Item = CounterClient> {
    (0..COUNTERS).map(|name| CounterClient::new(context, name.to_string()))
}

pub(super) async fn add_to_all(context: ClusterContext, amount: u32) -> BTreeSet<Result<u32, String>> {
    let mut calls = Vec::new();
    for counter in counters(&context) {
        calls.push(async move { counter.add(amount).await.map_err(|error| error.to_string()) });
    }
    join_all(calls).await.into_iter().collect()
}
