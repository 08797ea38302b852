//! The database: one record with compare-and-swap, behind the same faulty network as the members.

use std::time::Duration;

use gristmill_core::membership::Config;
use gristmill_core::membership::witness::{Motion, Operation, OperationOutcome, Roster};
use rand::RngExt;

use super::{SlowDatabase, Step, World};
use crate::witness::defect::Defect;
use crate::witness::plan::Plan;

/// A member that has learned of a challenger this long before its verdict has lost its lease by then.
const NOTICE: Duration = Duration::from_millis(700);

#[derive(Debug, Clone, Default)]
pub(in crate::witness) struct Database {
    /// Every version, encoded, oldest first.
    history: Vec<(u64, Vec<u8>)>,
    pub(in crate::witness) has_lost_writes: bool,
}

impl Database {
    pub(in crate::witness) fn roster(&self) -> Roster {
        self.history.last().and_then(|(_, bytes)| Roster::decode(bytes)).unwrap_or_default()
    }

    fn version(&self) -> Option<u64> {
        self.history.last().map(|(version, _)| *version)
    }

    pub(super) fn lose(&mut self, writes: usize) {
        self.history.truncate(self.history.len().saturating_sub(writes));
        self.has_lost_writes = true;
    }
}

impl World {
    pub(super) fn submit(&mut self, process: usize, operation: Operation) {
        let number = self.next_serial();
        let host = self.processes[process].host;
        assert_eq!(self.processes[process].operation.replace(number), None, "one operation at a time");
        let sender = &mut self.processes[process];
        let Some(operation) = sender.injector.operation(&sender.machine, operation) else {
            self.after(Config::lan().witness_interval(), Step::Complete(process, number, OperationOutcome::Conflict));
            return;
        };

        // An operation on a broken link fails at once, or hangs.
        let fails_at_once = !self.connects(host, Plan::DATABASE) && self.rng.random();
        let timeout = if fails_at_once { Duration::from_millis(1) } else { Config::lan().witness_timeout() };
        self.after(timeout, Step::Complete(process, number, OperationOutcome::Failed("no answer".into())));
        if let [Some(latency), _] = self.network.transmit(&mut self.rng, host, Plan::DATABASE) {
            let after = latency + self.slowness(process);
            self.after(after, Step::Apply(process, number, operation));
        }
    }

    pub(super) fn apply(&mut self, process: usize, number: u64, operation: Operation) {
        let host = self.processes[process].host;
        let index = self.processes[process].database;
        let version = self.databases[index].version();
        let before = self.databases[index].roster();
        let outcome = match operation {
            Operation::Load => OperationOutcome::Stored { version, roster: before },
            Operation::Replace { expected, roster } => {
                let is_verdict = roster.members.len() < before.members.len();
                if expected == version || is_verdict && self.defect == Some(Defect::BlindVerdict) {
                    self.write(process, number, &before, &roster);
                    OperationOutcome::Stored { version: Some(number), roster }
                } else {
                    OperationOutcome::Conflict
                }
            }
        };
        if let [Some(latency), _] = self.network.transmit(&mut self.rng, Plan::DATABASE, host) {
            let after = latency + self.slowness(process);
            self.after(after, Step::Complete(process, number, outcome));
        }
    }

    fn write(&mut self, process: usize, version: u64, before: &Roster, roster: &Roster) {
        let index = self.processes[process].database;
        self.databases[index].history.push((version, roster.encode()));
        self.log(|world| {
            let members: Vec<_> = roster.members.iter().map(|entry| entry.id.bits()).collect();
            let motion = roster.motion.as_ref().map(|Motion { by, against, keeps, .. }| {
                let against: Vec<_> = against.iter().map(|id| id.bits()).collect();
                format!("{} against {against:?}, keeps {keeps}", by.bits())
            });
            format!("{} writes {members:?} {}", world.processes[process].name(), motion.unwrap_or_default())
        });

        let Some(challenge) = before.motion.as_ref().filter(|motion| motion.is_challenge()) else { return };
        for replaced in challenge.against.iter().filter(|node| !roster.lists(**node)) {
            let replaced = &mut self.processes[replaced.bits() as usize];
            let heard_at = replaced.heard_of.get(&challenge.by);
            let read_at = replaced.read_of.get(&(challenge.by, challenge.number));
            let had_notice = heard_at.into_iter().chain(read_at).any(|at| *at + NOTICE <= self.now);
            replaced.is_excused |= replaced.database == index && !had_notice;
        }
    }

    pub(super) fn complete(&mut self, number: usize, operation: u64, outcome: OperationOutcome) {
        let process = &mut self.processes[number];
        if process.operation.take_if(|pending| *pending == operation).is_none() {
            return;
        }
        if let OperationOutcome::Stored { roster: Roster { motion: Some(motion), .. }, .. } = &outcome {
            process.read_of.entry((motion.by, motion.number)).or_insert(self.now);
        }
        self.run(number, |process, now, out| process.injector.complete(&mut process.machine, now, outcome, out));
    }

    fn slowness(&mut self, process: usize) -> Duration {
        let SlowDatabase { delay, until } = self.hosts[self.processes[process].host.0].slow_database;
        if self.now < until && self.rng.random() {
            self.rng.random_range(Duration::ZERO..=delay)
        } else {
            Duration::ZERO
        }
    }
}
