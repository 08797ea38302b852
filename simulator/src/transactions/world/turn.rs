//! The methods of the simulated grains.

use gristmill_core::transaction::{
    NewData, Outgoing, Rejection, RowChange, StoredCall, Transaction, TurnOutcome, keys,
};
use gristmill_messages::Payload;
use prost::bytes::Bytes;
use rand::RngExt as _;

use super::World;
use crate::transactions::oracle::{Action, BROKEN, Call, JOURNAL, RELAY, Turn};
use crate::transactions::storage::Statement;

/// The result of a method.
pub(super) struct MethodResult {
    pub(super) outcome: TurnOutcome,
    pub(super) transaction: Box<Transaction<Statement>>,
    /// The turn's number in the oracle.
    pub(super) turn: usize,
}

pub(super) fn state(count: u64) -> NewData {
    NewData::Saved { schema: 1, data: Bytes::copy_from_slice(&count.to_be_bytes()) }
}

pub(super) fn count_in(state: &[u8]) -> u64 {
    state.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

pub(super) fn journal(turn: usize) -> (Bytes, RowChange) {
    ([&[JOURNAL], &turn.to_be_bytes()[..]].concat().into(), RowChange::Clear)
}

pub(super) fn rejection() -> TurnOutcome {
    TurnOutcome::Rejected(Rejection { code: "NOT_FOUND".into(), ..Rejection::default() })
}

impl World {
    /// Runs a method in a transactional turn. `turn` holds the grain, its state, and the call or key that started the
    /// turn.
    pub(super) fn run_method(&mut self, mut turn: Turn, clock: u64) -> MethodResult {
        let mut transaction = Box::<Transaction<Statement>>::default();
        let number = self.oracle.turns.len();
        let grain = turn.grain;
        turn.deletes = grain != RELAY && self.happens(self.faults.deletion);
        if turn.deletes {
            self.oracle.may_be_deleted[grain] = true;
            transaction.delete_grain(Vec::new());
            if self.has_orphans() {
                transaction.delete_orphans();
            }
        }
        self.draw_writes(&turn, number, &mut transaction);

        let runs_sql = turn.deletes || grain != RELAY && self.random.random_bool(0.1);
        let violates = runs_sql && self.happens(self.faults.method);
        if runs_sql {
            transaction.execute(Statement { turn: number, violates_constraint: violates }, 0).ok();
        }
        self.draw_actions(&mut turn, clock, &mut transaction);

        let outcome = self.draw_outcome(number);
        if let Some(call) = turn.call.map(|call| &mut self.oracle.calls[call]) {
            call.has_failed |= matches!(outcome, TurnOutcome::Failed(_));
            call.was_rejected |= violates || matches!(outcome, TurnOutcome::Rejected(_));
        }
        self.oracle.turns.push(turn);
        MethodResult { outcome, transaction, turn: number }
    }

    /// Lets a method change its state and its rows. `number` is that of the turn.
    fn draw_writes(&mut self, turn: &Turn, number: usize, transaction: &mut Transaction<Statement>) {
        let grain = turn.grain;
        if grain == RELAY {
            let (key, change) = journal(number);
            transaction.change_row(key, change).ok();
        } else {
            transaction.save(state(turn.count + 1), vec![journal(number)]);
            if self.random.random_bool(0.1) {
                let row = keys::collection(&self.oracle.grains[grain], &number.to_string());
                transaction.change_row(row, RowChange::Set(Bytes::new())).ok();
            }
        }
    }

    /// Lets a method send, schedule and cancel calls.
    fn draw_actions(&mut self, turn: &mut Turn, clock: u64, transaction: &mut Transaction<Statement>) {
        let probability = if turn.call.is_some() { 0.25 } else { 0.7 };
        let mut actions = if self.happens(probability) { self.random.random_range(1..4) } else { 0 };
        if turn.call.is_none() && self.happens(self.faults.burst) {
            actions = 150;
        }

        for _ in 0..actions {
            let (action, outgoing) = self.draw_action(turn.grain, clock);
            transaction.push(outgoing).ok();
            let is_kept = matches!(action, Action::Send(call) if self.oracle.calls[call].target != turn.grain);
            if !turn.deletes || is_kept {
                turn.actions.push(action);
            }
        }
    }

    /// Draws how a method ends. If it succeeds, it returns `reply`.
    pub(super) fn draw_outcome(&mut self, reply: usize) -> TurnOutcome {
        if !self.happens(self.faults.method) {
            return TurnOutcome::Returned { name: String::new(), data: Payload::encode(&(reply as u64)) };
        }
        match self.random.random_range(0..3) {
            0 => rejection(),
            1 => TurnOutcome::Failed("on purpose".into()),
            _ => TurnOutcome::Interrupted,
        }
    }

    /// Creates an unsent call and returns it with its number.
    pub(super) fn new_call(&mut self, sender: usize, target: usize, clock: u64) -> (usize, StoredCall) {
        let number = self.oracle.calls.len();
        let is_poison = self.happens(self.faults.poison);
        if is_poison {
            self.faults.poison = 0.0;
        }
        self.oracle.calls.push(Call { sender, target, is_poison, ..Call::default() });
        let call = StoredCall::new(&self.oracle.grains[target], "run", Bytes::new(), number as u128);
        (number, StoredCall { sent: clock, ..call })
    }

    fn draw_action(&mut self, sender: usize, clock: u64) -> (Action, Outgoing) {
        // Without a state, nothing fences the changes that an overlapping activation makes to the same name.
        let name = if sender == RELAY {
            100 + self.oracle.calls.len() as u64
        } else {
            self.random.random_range(0..self.names)
        };
        let id = StoredCall::hash_of_name(&name.to_string());
        let kind = self.random.random_range(0..10);
        if kind == 0 && sender != RELAY {
            return (Action::Cancel(name), Outgoing::Cancel(id, String::new()));
        }
        let target = match self.random.random_range(0..30) {
            0 => BROKEN,
            draw if kind < 5 && draw < 15 => sender,
            draw => draw % BROKEN,
        };
        let (number, mut call) = self.new_call(sender, target, clock);
        if target == BROKEN || self.random.random_bool(0.3) {
            let (fallback, or) = self.new_call(sender, sender, 0);
            self.oracle.calls[number].fallback = Some(fallback);
            self.oracle.calls[fallback].replaces = Some(number);
            call.or = Some(Box::new(or));
        }
        if kind >= 5 {
            return (Action::Send(number), Outgoing::Send(call));
        }
        // Few distinct due times, some of them in the past.
        call.due = (self.now / 2_000 + self.random.random_range(0..4)) * 2_000;
        self.oracle.calls[number].due = Some(call.due);
        (Action::Schedule(name, number), Outgoing::Schedule(id, call))
    }
}
