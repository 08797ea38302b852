//! Scripted faults, and waits for their effects.

use std::collections::BTreeSet;
use std::time::Duration;

use gristmill::{ClusterEvent, MemberId, OnEviction, Timing};
use gristmill_testkit::internal::{Action, Fault, Internals, ProcessId};
use gristmill_testkit::{World, WorldBuilder};
use tokio::time::sleep;

use crate::history::History;
use crate::load::Load;

/// In simulated time. Only a failing test waits this long.
const WAIT_TIMEOUT: Duration = Duration::from_secs(200);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The duration of a fault that the test ends itself.
const INDEFINITE: Duration = Duration::from_secs(3600);

pub(crate) struct Cluster {
    pub(crate) world: World,
    pub(crate) load: Load,
    history: History,
    /// The number of the world's entries that `history` covers.
    position: usize,
}

/// A snapshot of a running member.
pub(crate) struct Node {
    pub(crate) process: ProcessId,
    pub(crate) id: MemberId,
    topology: BTreeSet<MemberId>,
}

/// Members that have no database, and rejoin after an eviction.
pub(crate) fn rejoining() -> WorldBuilder {
    World::builder().without_database().configure(|config| config.on_eviction(OnEviction::Rejoin))
}

impl Cluster {
    pub(crate) async fn start(world: &World, members: usize) -> Self {
        let load = Load::new(world, members);
        world.start(members, [load.kind()]).await;
        Self { world: world.clone(), load, history: History::default(), position: 0 }
    }

    /// Begins a fault that lasts until the test heals it, or restarts the member.
    pub(crate) fn inject(&self, action: Action, member: usize) {
        self.world.inject(Fault::new(action, member, INDEFINITE));
    }

    /// Drops what the senders send to the receivers.
    pub(crate) fn cut(&self, senders: &[usize], receivers: &[usize]) {
        for &member in senders {
            for &peer in receivers {
                self.world.inject(Fault { action: Action::CutLink, member, peer, duration: INDEFINITE });
            }
        }
    }

    pub(crate) fn partition(&self, these: &[usize], those: &[usize]) {
        self.cut(these, those);
        self.cut(those, these);
    }

    /// Kills a member's process if it has one, and starts another on the same address.
    pub(crate) fn restart(&self, member: usize) {
        self.inject(Action::Crash, member);
        self.world.start_now(member);
    }

    pub(crate) fn history(&mut self) -> &History {
        self.history.extend(self.world.history_from(self.position));
        self.position = self.world.position();
        &self.history
    }

    /// `None` unless the member has started.
    pub(crate) async fn node(&self, member: usize) -> Option<Node> {
        let world = self.world.clone();
        let node = self.world.spawn_on(member, async move |context| Node {
            process: world.process().unwrap(),
            id: context.id(),
            topology: context.topology().members().iter().map(|member| member.id).collect(),
        });
        node.await.ok()
    }

    pub(crate) async fn id(&self, member: usize) -> MemberId {
        self.node(member).await.expect("it runs").id
    }

    /// Waits until the current process of a member has published a matching event.
    pub(crate) async fn sees(&mut self, member: usize, what: &str, matches: impl Fn(&ClusterEvent) -> bool) {
        let process = self.node(member).await.expect("it runs").process;
        let began = self.world.elapsed();
        while !self.history().events(process).any(|entry| matches(&entry.event)) {
            self.pause(began, &format!("member {member} sees {what}")).await;
        }
    }

    pub(crate) async fn sees_fence(&mut self, member: usize, id: MemberId) {
        let is_fence = |event: &_| matches!(event, ClusterEvent::Fenced { member, .. } if *member == id);
        self.sees(member, "its fence", is_fence).await;
    }

    /// Waits until the topology of each of these members consists of exactly them, and returns their processes.
    pub(crate) async fn agree(&mut self, members: &[usize]) -> Vec<ProcessId> {
        let began = self.world.elapsed();
        loop {
            let nodes = futures_util::future::join_all(members.iter().map(|member| self.node(*member))).await;
            let ids: BTreeSet<_> = nodes.iter().flatten().map(|node| node.id).collect();
            let agreeing = nodes.iter().flatten().filter(|node| node.topology == ids);
            let processes: Vec<_> = agreeing.map(|node| node.process).collect();
            // The events may come later than the topology.
            if processes.len() == members.len() && self.history().all_agree(&processes).is_ok() {
                return processes;
            }
            self.pause(began, &format!("{members:?} agree")).await;
        }
    }

    async fn pause(&mut self, began: Duration, awaited: &str) {
        assert!(self.world.elapsed() < began + WAIT_TIMEOUT, "timed out waiting until {awaited}\n{}", self.history());
        sleep(POLL_INTERVAL).await;
    }

    /// The invariants of every run.
    pub(crate) fn check_invariants(&mut self) {
        self.history().no_member_returns(Timing::lan().membership.quarantine_ttl / 2).unwrap();
        assert_eq!(self.load.calls().repeated_turn(), None);
    }
}
