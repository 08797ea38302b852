//! Runs the [`Sweeper`]s and the [`Upkeep`]s of the slots that this member owns.
//!
//! Each round ticks all machines at once, so that the backend can batch their reads, and its distance counts once. A
//! machine that is still busy skips the round, and delays no other.

mod gauges;
mod requests;

use std::ops::RangeInclusive;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use gristmill_core::Outbox;
use gristmill_core::transaction::{Job, Request, Response, Sweep, Sweeper, Upkeep, keys};
use tokio::time::sleep;

use self::gauges::Gauges;
use self::requests::{MachineKind, NoTransactions, RequestExecutor};
use crate::call::reserved::SWEEPER_KIND;
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::persistence::effects::report;
use crate::runtime::clock::wall_clock;
use crate::runtime::environment::{random, random_range};
use crate::runtime::sync::lock;
use crate::telemetry::CountedCalls;

/// The interval between two rounds is random, so that members do not poll at the same time. It is below a second,
/// so that a call can begin within a second of its commit.
const ROUND_INTERVAL: RangeInclusive<Duration> = Duration::from_millis(850)..=Duration::from_millis(900);

/// Sweeps for as long as the node runs. Returns if the storage backend does not support transactions.
pub(crate) async fn sweep(cluster: ClusterContext, storage: Store) {
    let executor = RequestExecutor::new(&cluster, &storage);
    let execute = async |Step { machine, kind, requests }| (machine, executor.execute(requests, kind).await);
    let mut slots = Slots { cluster: &cluster, slots: Default::default() };
    let mut in_flight = FuturesUnordered::new();
    loop {
        let mut next_round = pin!(sleep(random_range(ROUND_INTERVAL)));
        in_flight.extend(slots.begin_round(storage.append_horizon()).into_iter().map(&execute));

        while !in_flight.is_empty() {
            let (machine, response) = tokio::select! {
                biased;
                () = &mut next_round => break,
                Some(executed) = in_flight.next() => executed,
            };
            match response {
                Ok(response) => in_flight.extend(slots.respond(machine, response).map(&execute)),
                Err(NoTransactions) => {
                    lock(&cluster.original_node().telemetry.durable_calls).slots = CountedCalls::ALL_SLOTS;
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
    slots: [Slot; keys::SLOTS as usize],
}

#[derive(Default)]
struct Slot {
    /// As of the start of the round.
    is_owned: bool,
    machines: Vec<RunningMachine>,
}

struct RunningMachine {
    id: MachineId,
    machine: Machine,
    /// It waits for a response.
    is_busy: bool,
}

enum Machine {
    Sweeper(Sweep, Box<Sweeper>),
    Calls(Box<Upkeep>),
    Answers(Box<Upkeep>),
}

#[derive(Clone, Copy)]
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
    /// Follows the topology, and ticks the idle machines. Those of a slot that has moved finish their ticks first.
    fn begin_round(&mut self, horizon: Option<u64>) -> Vec<Step> {
        let cluster = self.cluster;
        let now = wall_clock();
        let mut steps = Vec::new();
        for (number, slot) in (0..keys::SLOTS).zip(&mut self.slots) {
            slot.is_owned = cluster.owner((SWEEPER_KIND, number.to_string())).is_some_and(|it| it.id == cluster.id());
            if !slot.is_owned {
                if slot.machines.iter().all(|machine| !machine.is_busy) {
                    slot.machines.clear();
                }
                continue;
            }
            if slot.machines.is_empty() {
                slot.machines = RunningMachine::all(cluster, number);
            }
            for machine in &mut slot.machines {
                if !machine.is_busy
                    && let Some(step) = machine.advance(cluster, now, Response::Tick(horizon))
                {
                    steps.push(step);
                }
            }
        }
        steps
    }

    /// There is no response if the machine has requested only wakes. Its tick has then ended.
    fn respond(&mut self, id: MachineId, response: Option<Response>) -> Option<Step> {
        let machine = self.slots.get_mut(usize::from(id.slot))?.machines.get_mut(id.position)?;
        machine.is_busy = false;
        machine.advance(self.cluster, wall_clock(), response?)
    }

    fn publish(&self) {
        let mut gauges = Gauges::default();
        for slot in self.slots.iter().filter(|slot| slot.is_owned) {
            for RunningMachine { id, machine, .. } in &slot.machines {
                match machine {
                    Machine::Sweeper(_, sweeper) => gauges.add_oldest(sweeper.oldest()),
                    Machine::Calls(upkeep) => gauges.add_table(id.slot, upkeep),
                    Machine::Answers(_) => {}
                }
            }
        }
        gauges.publish(&self.cluster.original_node().telemetry);
    }
}

impl RunningMachine {
    fn all(cluster: &ClusterContext, slot: u8) -> Vec<Self> {
        let machines = Machine::all(cluster, slot).into_iter().enumerate();
        machines.map(|(position, machine)| Self { id: MachineId { slot, position }, machine, is_busy: false }).collect()
    }

    /// Returns `None` once its tick has ended.
    fn advance(&mut self, cluster: &ClusterContext, now: u64, input: Response) -> Option<Step> {
        let mut out = Outbox::new();
        let kind = match &mut self.machine {
            Machine::Sweeper(sweep, sweeper) => {
                sweeper.handle(now, input, &mut out);
                MachineKind::Sweeper(*sweep)
            }
            Machine::Calls(upkeep) | Machine::Answers(upkeep) => {
                upkeep.handle(now, input, &mut out);
                MachineKind::Upkeep
            }
        };
        // Most inputs of an idle member end here.
        if out.is_empty() {
            return None;
        }
        for event in out.drain_events() {
            report(cluster.original_node(), event);
        }

        let requests: Vec<_> = out.drain_effects().collect();
        self.is_busy = !requests.is_empty();
        self.is_busy.then_some(Step { machine: self.id, kind, requests })
    }
}

impl Machine {
    fn all(cluster: &ClusterContext, slot: u8) -> Vec<Self> {
        let upkeep = |job| Box::new(Upkeep::new(job, slot, random()));
        let retention = cluster.original_node().config.idempotency_retention;
        let mut all = Vec::from(Sweep::ALL.map(|sweep| Self::Sweeper(sweep, Box::new(Sweeper::new(sweep, slot)))));
        all.extend(Job::CALLS.map(|job| Self::Calls(upkeep(job))));
        all.push(Self::Answers(upkeep(Job::Answers { retention })));
        all
    }
}
