//! Tracks the actual commits and replies, and checks the rules. It shares no logic with the state machines.

use std::collections::BTreeMap;

use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{MAX_DEATHS, RowChange, StoredCall, Write};
use gristmill_messages::ClusterIdentity;
use prost::Message as _;
use prost::bytes::Bytes;

use super::storage::{Statement, Storage};

/// The key prefix of the row that proves that a turn was stored. The turn's number follows.
pub(super) const JOURNAL: u8 = b'T';

pub(super) const DAY: u64 = 24 * 60 * 60 * 1_000;

/// The maximum one-way latency between a process and the storage backend.
pub(super) const MAX_LATENCY: u64 = 300;

/// The index of the stateless grain. Grains with lower indexes have state.
pub(super) const RELAY: usize = 2;

/// The grain that never activates.
pub(super) const BROKEN: usize = 3;

/// On failure, the violated rule and a description.
pub(super) type Checked = Result<(), (&'static str, String)>;

/// One attempt of a method that has changed something.
#[derive(Debug, Default)]
pub(super) struct Turn {
    pub(super) grain: usize,
    /// The state that the turn started from: the number of turns since the grain was created.
    pub(super) count: u64,
    pub(super) call: Option<usize>,
    pub(super) key: Option<usize>,
    pub(super) actions: Vec<Action>,
    pub(super) deletes: bool,
    pub(super) is_stored: bool,
    /// The caller received a reply that nothing was stored.
    pub(super) is_denied: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    Send(usize),
    Schedule(u64, usize),
    Cancel(u64),
}

/// A durable call. Its number is its id.
#[derive(Debug, Default, Clone)]
pub(super) struct Call {
    pub(super) sender: usize,
    pub(super) target: usize,
    pub(super) due: Option<u64>,
    /// The activation that sent the call. Activations are numbered in start order.
    pub(super) cell: usize,
    pub(super) fallback: Option<usize>,
    /// The call for which this one is the fallback.
    pub(super) replaces: Option<usize>,
    pub(super) is_poison: bool,
    /// The number of processes that the call has killed.
    pub(super) kills: u32,
    /// The number of crashes that may be charged to the call.
    pub(super) chargeable_crashes: u32,
    /// The method returned an error or an operator retried the call, so it has lost its due time and position.
    pub(super) has_failed: bool,
    pub(super) was_rejected: bool,
    pub(super) sent: Option<Sent>,
    pub(super) is_done: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sent {
    /// The call's position in the global send order.
    position: usize,
    /// When the send was stored.
    at: u64,
}

/// A change of the record or the rows of a grain.
#[derive(Debug)]
struct Written {
    at: u64,
    /// The activation that has waited for it.
    cell: Option<usize>,
}

#[derive(Debug)]
pub(super) struct Oracle {
    pub(super) grains: [ClusterIdentity; 4],
    pub(super) turns: Vec<Turn>,
    pub(super) calls: Vec<Call>,
    /// The state of each grain.
    pub(super) counts: [u64; 4],
    /// The latest state that was acknowledged to a client.
    pub(super) answered: [u64; 4],
    /// A turn has tried to delete the grain, so its state may be reset.
    pub(super) may_be_deleted: [bool; 4],
    /// The maximum difference between a process's clock and the true time.
    pub(super) skew: u64,
    /// The turn that was stored for an idempotency key.
    keys: BTreeMap<(usize, usize), usize>,
    /// The scheduled calls, by grain and name.
    schedule: BTreeMap<(usize, u64), usize>,
    /// The names that the current commit cancels or replaces.
    changing: Vec<(usize, u64)>,
    pub(super) sent: usize,
    /// By grain.
    writes: [Vec<Written>; 4],
}

pub(super) fn rule(holds: bool, rule: &'static str, what: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err((rule, what())) }
}

/// The number of a call that the oracle knows.
pub(super) fn number_of(call: &StoredCall) -> Option<usize> {
    usize::try_from(u128::from_be_bytes(*call.id.first_chunk()?)).ok()
}

/// The turns that a commit stores, in order.
fn turns_in(write: &Write<Statement>) -> Vec<usize> {
    let journal = write.rows.iter().filter_map(|(key, _)| key.strip_prefix(&[JOURNAL])?.try_into().ok());
    let mut turns: Vec<_> = journal.map(usize::from_be_bytes).collect();
    turns.extend(write.statements.iter().map(|statement| statement.turn));
    turns.dedup();
    turns
}

fn call_in(key: &Bytes, value: &Bytes) -> Option<(usize, StoredCall)> {
    let has_calls = [Table::Inbox, Table::Schedule, Table::DeadLetters].iter().any(|table| table.has(key));
    let call = StoredCall::decode(value.clone()).ok().filter(|_| has_calls)?;
    Some((number_of(&call)?, call))
}

impl Oracle {
    pub(super) fn new(skew: u64) -> Self {
        let names = [("account", "alice"), ("account", "bob"), ("relay", "r"), ("broken", "b")];
        Self {
            grains: names.map(ClusterIdentity::from),
            turns: Vec::new(),
            calls: Vec::new(),
            counts: [0; 4],
            answered: [0; 4],
            may_be_deleted: [false; 4],
            skew,
            keys: BTreeMap::new(),
            schedule: BTreeMap::new(),
            changing: Vec::new(),
            sent: 0,
            writes: Default::default(),
        }
    }

    /// Checks a commit just before it is applied. Returns the grain that it deletes.
    pub(super) fn commit(
        &mut self,
        write: &Write<Statement>,
        storage: &Storage,
        now: u64,
    ) -> Result<Option<usize>, (&'static str, String)> {
        let turns = turns_in(write);
        let deleted = turns.iter().map(|turn| &self.turns[*turn]).find(|turn| turn.deletes).map(|turn| turn.grain);
        self.changing.clear();
        for turn in turns.iter().map(|turn| &self.turns[*turn]) {
            for action in &turn.actions {
                if let Action::Schedule(name, _) | Action::Cancel(name) = *action {
                    self.changing.push((turn.grain, name));
                }
            }
        }

        self.check_written_calls(write, deleted, now)?;
        for turn in turns {
            self.stored(turn, now)?;
        }
        if let Some(grain) = deleted {
            self.check_deleted_calls(write, grain, storage)?;
        }
        Ok(deleted)
    }

    fn check_written_calls(&mut self, write: &Write<Statement>, deleted: Option<usize>, now: u64) -> Checked {
        for (key, change) in &write.rows {
            let (RowChange::Set(value) | RowChange::Append(value)) = change else { continue };
            let Some((number, stored)) = call_in(key, value) else { continue };
            let call = self.calls[number].clone();
            rule(stored.deaths <= call.chargeable_crashes, "D1", || {
                format!("call {number} has {} deaths: {call:?}", stored.deaths)
            })?;
            if Table::DeadLetters.has(key) {
                rule(call.was_rejected || stored.deaths >= MAX_DEATHS, "T1", || {
                    format!("call {number} is a dead letter")
                })?;
                self.end(number)?;
            } else if matches!(change, RowChange::Append(_)) {
                self.appended(number, deleted, now)?;
            }
        }
        Ok(())
    }

    /// Checks the calls that are removed with a deleted grain.
    fn check_deleted_calls(&mut self, write: &Write<Statement>, deleted: usize, storage: &Storage) -> Checked {
        let removed = write.rows.iter().filter(|(key, change)| {
            matches!(change, RowChange::Clear | RowChange::Remove) && !Table::DeadLetters.has(key)
        });
        for (number, _) in removed.filter_map(|(key, _)| call_in(key, storage.rows.get(key)?)) {
            let call = &self.calls[number];
            let is_owed = !call.is_done && call.fallback.is_some() && call.due.is_none() && call.sender != deleted;
            rule(!is_owed, "T1", || format!("call {number} was deleted without its fallback"))?;
            self.calls[number].is_done = true;
            self.schedule.retain(|_, other| *other != number);
        }
        Ok(())
    }

    /// Checks the stored rows just after a grain with a record was deleted. New calls may have arrived.
    pub(super) fn deleted(&self, grain: usize, storage: &Storage) -> Checked {
        let grain = &self.grains[grain];
        let ranges = [Table::Answers.of_grain(grain), Table::Schedule.of_grain(grain), keys::collections(grain)];
        let is_own = |key: &Bytes| ranges.iter().any(|range| range.contains(key));
        let left = storage
            .rows
            .keys()
            .find(|key| is_own(key) || Table::Due.has(key) && keys::parse_due(key).is_some_and(|(_, of)| is_own(&of)));
        rule(left.is_none() && storage.version(grain).is_none(), "E1", || format!("{grain} still has {left:?}"))
    }

    /// Records whose data a commit changes. `cell` is the activation that waits for it.
    pub(super) fn wrote(&mut self, cell: Option<usize>, write: &Write<Statement>, now: u64) {
        let rows = write.rows.iter().filter(|(_, change)| !matches!(change, RowChange::Append(_)));
        let grains = rows.filter_map(|(key, _)| Some(keys::parse(key)?.0));
        let grains: Vec<_> = grains.chain(write.state.as_ref().map(|state| state.grain.clone())).collect();
        for (_, writes) in self.grains.iter().zip(&mut self.writes).filter(|(grain, _)| grains.contains(grain)) {
            writes.push(Written { at: now, cell });
        }
    }

    /// Checks that a rejected commit is due to another writer, and not to a shortcut of the activation.
    pub(super) fn conflicted(&self, grain: usize, cell: usize, activated: u64) -> Checked {
        // An activation compares the clock of a sender with its own, to tell whether a call is older than itself.
        let mut recent = self.writes[grain].iter().rev().take_while(|write| write.at + 2 * self.skew >= activated);
        rule(recent.any(|write| write.cell != Some(cell)), "T8", || format!("cell {cell} conflicts with nobody"))
    }

    /// Records that a caller received a confirmation of this turn, or a reply that depends on it.
    pub(super) fn confirmed(&mut self, turn: usize) -> Checked {
        let Turn { grain, count, is_stored, .. } = self.turns[turn];
        self.answered[grain] = self.answered[grain].max(count + 1);
        rule(is_stored, "T3", || format!("turn {turn} was confirmed before it was stored"))
    }

    pub(super) fn denied(&mut self, turn: usize) -> Checked {
        self.turns[turn].is_denied = true;
        rule(!self.turns[turn].is_stored, "T3", || format!("turn {turn} was stored, but was reported as not stored"))
    }

    pub(super) fn read(&self, grain: usize, count: u64, answered: u64) -> Checked {
        let holds = grain >= RELAY || self.may_be_deleted[grain] || count >= answered;
        rule(holds, "T5", || format!("a read of grain {grain} found {count} after {answered} was acknowledged"))
    }

    /// Records that a grain starts to run a call. `clock` is the time on its process.
    pub(super) fn begins(&mut self, number: usize, clock: u64) -> Checked {
        let call = &mut self.calls[number];
        call.kills += u32::from(call.is_poison);
        // The call is found within 8 pages, and each storage fault may lose a marker.
        rule(call.kills < 5 * MAX_DEATHS, "D2", || format!("call {number} has killed {} processes", call.kills))?;
        let is_early = call.sender == call.target && !call.has_failed && call.due.is_some_and(|due| clock < due);
        rule(!is_early, "S2", || format!("call {number} runs at {clock}: {call:?}"))
    }

    /// Records a call that is stored before the history starts.
    pub(super) fn plant(&mut self, number: usize, name: Option<u64>) {
        self.send(number, 0);
        if let Some(name) = name {
            self.schedule.insert((self.calls[number].sender, name), number);
        }
    }

    /// A call that was sent and has not taken effect.
    pub(super) fn pending(&self, is_counted: impl Fn(&Call) -> bool) -> Option<usize> {
        self.calls.iter().position(|call| call.sent.is_some() && !call.is_done && is_counted(call))
    }

    /// Records that a call has moved from a schedule to an inbox, or that a fallback is sent. Other calls are sent by
    /// their turn.
    fn appended(&mut self, number: usize, deleted: Option<usize>, now: u64) -> Checked {
        if let Some(first) = self.calls[number].replaces {
            let call = &self.calls[first];
            let is_old = call.sent.is_some_and(|Sent { at, .. }| now + 2 * self.skew > at + DAY);
            let holds =
                call.was_rejected || call.chargeable_crashes >= MAX_DEATHS || is_old || deleted == Some(call.target);
            rule(holds, "F1", || format!("the fallback of call {first} was sent: {call:?}"))?;
            self.end(first)?;
            self.send(number, now);
        } else if self.calls[number].due.is_some() {
            self.delivered(number, now)?;
        }
        Ok(())
    }

    fn stored(&mut self, number: usize, now: u64) -> Checked {
        self.turns[number].is_stored = true;
        let Turn { grain, count, call, key, deletes, is_denied, .. } = self.turns[number];
        rule(!is_denied, "T3", || format!("turn {number} was stored after it was reported as not stored"))?;
        if let Some(call) = call {
            self.applied(call, now)?;
        }
        if let Some(first) = key.and_then(|key| self.keys.insert((grain, key), number)) {
            return Err(("T4", format!("the turns {first} and {number} were stored for one key")));
        }

        let stored = self.counts[grain];
        rule(grain == RELAY || count == stored, "T6", || {
            format!("turn {number} ran on state {count} instead of {stored}")
        })?;
        self.counts[grain] = if deletes { 0 } else { stored + 1 };
        if deletes {
            self.keys.retain(|(other, _), _| *other != grain);
        }

        for action in self.turns[number].actions.clone() {
            self.record_action(grain, action, now);
        }
        Ok(())
    }

    fn record_action(&mut self, grain: usize, action: Action, now: u64) {
        let replaced = match action {
            Action::Send(call) => {
                self.send(call, now);
                None
            }
            Action::Schedule(name, call) => {
                self.send(call, now);
                self.schedule.insert((grain, name), call)
            }
            Action::Cancel(name) => self.schedule.remove(&(grain, name)),
        };
        if let Some(call) = replaced {
            self.calls[call].is_done = true;
        }
    }

    fn applied(&mut self, number: usize, now: u64) -> Checked {
        let call = self.calls[number].clone();
        if call.due.is_some() && call.sender == call.target {
            self.delivered(number, now)?;
        }
        self.end(number)?;

        let is_ordered =
            |call: &Call| call.due.is_none() && call.replaces.is_none() && !call.has_failed && !call.was_rejected;
        // Without a state, nothing keeps the commits of two activations from running concurrently.
        let route = |call: &Call| (call.sender, call.target, (call.sender == RELAY).then_some(call.cell));
        let is_same_route = |other: &Call| route(other) == route(&call);
        let passed = self
            .pending(|other| is_ordered(&call) && is_ordered(other) && is_same_route(other) && other.sent < call.sent);
        rule(passed.is_none(), "T2", || format!("call {number} has overtaken call {passed:?}"))
    }

    /// Records that a scheduled call is delivered and leaves its schedule.
    fn delivered(&mut self, number: usize, now: u64) -> Checked {
        let call = &self.calls[number];
        let due = self.calls[number].due.unwrap_or_default();
        let name = self.schedule.iter().find(|(_, other)| **other == number).map(|(name, _)| *name);
        let name = name.ok_or_else(|| ("S1", format!("call {number} was delivered, but is not scheduled")))?;
        self.schedule.remove(&name);
        rule(call.has_failed || now + self.skew >= due, "S2", || {
            format!("call {number} came early, at {now}: {call:?}")
        })?;

        // A call is unordered if its commit was not yet confirmed when this one became due.
        let is_before = |other: &Call| {
            // At equal times the calls of an older activation come first, even if it overlapped with a newer one.
            if other.due == call.due && other.cell > call.cell {
                return false;
            }
            let was_known = other.sent.is_some_and(|Sent { at, .. }| at > 0 && at + self.skew + MAX_LATENCY < due);
            let is_same_route = (other.sender, other.target) == (call.sender, call.target);
            is_same_route
                && was_known
                && !other.has_failed
                && !other.was_rejected
                && (other.due, other.sent) < (call.due, call.sent)
        };
        let passed = self
            .schedule
            .iter()
            .filter(|(name, _)| !self.changing.contains(name))
            .map(|(_, other)| other)
            .find(|other| call.sender != RELAY && is_before(&self.calls[**other]));
        rule(passed.is_none() || call.has_failed, "S3", || format!("scheduled call {number} has overtaken {passed:?}"))
    }

    fn send(&mut self, call: usize, now: u64) {
        self.sent += 1;
        self.calls[call].sent = Some(Sent { position: self.sent, at: now });
    }

    fn end(&mut self, number: usize) -> Checked {
        self.schedule.retain(|_, other| *other != number);
        let was_done = std::mem::replace(&mut self.calls[number].is_done, true);
        rule(!was_done, "T1", || format!("call {number} has taken effect twice"))
    }
}
