//! Runs the [`Sweeper`]s and the [`Upkeep`]s of the slots that this member owns.
//!
//! Each round ticks all machines at once, so that the backend can batch their reads, and its distance counts once. A
//! machine that is still busy skips the round, and delays no other.

mod gauges;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use gristmill_core::Outbox;
use gristmill_core::transaction::{Job, Request, Response, Sweep, Sweeper, Upkeep, keys};
use tokio::time::sleep;

use self::requests::{MachineKind, NoTransactions, RequestExecutor};
use crate::call::reserved::SWEEPER_KIND;
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::persistence::effects::report;
use crate::runtime::clock::{milliseconds, wall_clock};
use crate::runtime::environment::{random, random_range};
use crate::runtime::sync::lock;
use crate::telemetry::CountedCalls;

/// The longest interval between two rounds. The actual one is random, so that members do not poll at the same time.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Sweeps for as long as the node runs. Returns if the storage backend does not support transactions.
pub(crate) async fn sweep(cluster: ClusterContext, storage: Store) {
    let executor = RequestExecutor::new(&cluster, &storage);
    let execute = async |Step { machine, kind, requests }| (machine, executor.execute(requests, kind).await);
    let mut slots = Slots { cluster: &cluster, machines: BTreeMap::new(), busy: BTreeSet::new() };
    let mut in_flight = FuturesUnordered::new();
    loop {
        let mut next_round = pin!(sleep(random_range(ROUND_INTERVAL * 3 / 4..=ROUND_INTERVAL)));
        for machine in slots.begin_round() {
            in_flight.extend(slots.advance(machine, Response::Tick(storage.append_horizon())).map(&execute));
        }

        while !in_flight.is_empty() {
            let (machine, response) = tokio::select! {
                biased;
                () = &mut next_round => break,
                Some(executed) = in_flight.next() => executed,
            };
            match response {
                Ok(Some(response)) => in_flight.extend(slots.advance(machine, response).map(&execute)),
                // The machine has requested only wakes, so its tick has ended.
                Ok(None) => slots.mark_idle(machine),
                Err(NoTransactions) => {
                    lock(&cluster.instance().telemetry.durable_calls).slots = CountedCalls::ALL_SLOTS;
                    return;
                }
            }
        }
        slots.publish();
        next_round.await;
    }
}

struct Slots<'a> {
    cluster: &'a ClusterContext,
    machines: BTreeMap<u8, Vec<Machine>>,
    /// The machines that wait for a response.
    busy: BTreeSet<MachineId>,
}

enum Machine {
    Sweeper(Sweep, Sweeper),
    Calls(Box<Upkeep>),
    Answers(Box<Upkeep>),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MachineId {
    slot: u8,
    position: usize,
}

/// What a machine has requested after one input.
struct Step {
    machine: MachineId,
    kind: MachineKind,
    requests: Vec<Request>,
}

impl Slots<'_> {
    /// Follows the topology, and returns the machines to tick. Those of a slot that has moved finish their ticks first.
    fn begin_round(&mut self) -> Vec<MachineId> {
        let mut idle = Vec::new();
        for slot in 0..keys::SLOTS {
            if self.owns(slot) {
                let machines = self.machines.entry(slot).or_insert_with(|| Machine::all(self.cluster, slot));
                let all = (0..machines.len()).map(|position| MachineId { slot, position });
                idle.extend(all.filter(|machine| !self.busy.contains(machine)));
            } else if self.busy.iter().all(|machine| machine.slot != slot) {
                self.machines.remove(&slot);
            }
        }
        idle
    }

    fn owns(&self, slot: u8) -> bool {
        self.cluster.owner((SWEEPER_KIND, slot.to_string())).is_some_and(|owner| owner.id == self.cluster.id())
    }

    /// Passes an input to a machine. Returns `None` once its tick has ended.
    fn advance(&mut self, id: MachineId, input: Response) -> Option<Step> {
        self.mark_idle(id);
        let mut out = Outbox::new();
        let kind = match self.machines.get_mut(&id.slot)?.get_mut(id.position)? {
            Machine::Sweeper(sweep, sweeper) => {
                sweeper.handle(wall_clock(), input, &mut out);
                MachineKind::Sweeper(*sweep)
            }
            Machine::Calls(upkeep) | Machine::Answers(upkeep) => {
                upkeep.handle(wall_clock(), input, &mut out);
                MachineKind::Upkeep
            }
        };
        for event in out.drain_events() {
            report(self.cluster.instance(), event);
        }

        let requests: Vec<_> = out.drain_effects().collect();
        if requests.is_empty() {
            return None;
        }
        self.busy.insert(id);
        Some(Step { machine: id, kind, requests })
    }

    fn mark_idle(&mut self, id: MachineId) {
        self.busy.remove(&id);
    }

    fn publish(&self) {
        let mut sweepers = Vec::new();
        let mut tables: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (slot, machines) in self.machines.iter().filter(|(slot, _)| self.owns(**slot)) {
            for machine in machines {
                match machine {
                    Machine::Sweeper(_, sweeper) => sweepers.push(sweeper),
                    Machine::Calls(upkeep) => tables.entry(*slot).or_default().push(&**upkeep),
                    Machine::Answers(_) => {}
                }
            }
        }
        gauges::publish(&self.cluster.instance().telemetry, &sweepers, &tables);
    }
}

impl Machine {
    fn all(cluster: &ClusterContext, slot: u8) -> Vec<Self> {
        let upkeep = |job| Box::new(Upkeep::new(job, slot, random()));
        let retention = milliseconds(cluster.instance().config.idempotency_retention);
        let mut all = Vec::from(Sweep::ALL.map(|sweep| Self::Sweeper(sweep, Sweeper::new(sweep, slot))));
        all.extend(Job::CALLS.map(|job| Self::Calls(upkeep(job))));
        all.push(Self::Answers(upkeep(Job::Answers { retention })));
        all
    }
}
