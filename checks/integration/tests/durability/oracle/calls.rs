//! Checks of the stored effects of writes, durable calls and scheduled calls.

use std::collections::{BTreeMap, BTreeSet};

use super::{Check, Verdict};
use crate::grains::REJECTION;
use crate::history::{Action, History, Names, Operation, Outcome};
use crate::messages::{Credit, Effect, Entry, Reaction};
use crate::snapshot::Snapshot;

/// Identifies one effect of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EffectId<'a> {
    operation: u64,
    part: u32,
    grain: &'a str,
    /// `None` for a plain save.
    effect: Option<Effect>,
    amount: i64,
}

pub(super) fn check_continuity(snapshot: &Snapshot, verdict: &mut Verdict) {
    for (name, grain) in &snapshot.grains {
        let mut last = &Entry::default();
        for entry in &grain.journal {
            if (entry.position, entry.balance) != (last.position + 1, last.balance + entry.amount) {
                verdict.report(Check::Continuity, name, format!("{entry:?} does not build on {last:?}"));
            }
            last = entry;
        }
        let length = grain.totals.length;
        let balance = grain.totals.balance;
        if (length, balance) != (last.position, last.balance) {
            verdict.report(Check::Continuity, name, format!("length {length} and balance {balance} follow {last:?}"));
        }
    }
}

pub(super) fn check_conservation(history: &History, snapshot: &Snapshot, verdict: &mut Verdict) {
    let mut stored = stored_effects(snapshot);
    for operation in &history.operations {
        let effects = effects_of(operation);
        let is_applied = operation.answer().is_some()
            || operation.outcomes.iter().any(|(_, outcome)| matches!(outcome, Outcome::Unknown(_)))
                && effects.first().is_some_and(|own| stored.contains_key(own));
        for effect in effects {
            let count = stored.remove(&effect).unwrap_or(0);
            let expected = usize::from(is_applied);
            if count != expected {
                let detail = format!("{effect:?} is stored {count} times instead of {expected}: {operation:?}");
                verdict.report(Check::Conservation, effect.grain, detail);
            }
        }
    }
    for effect in stored.into_keys() {
        verdict.report(Check::Conservation, effect.grain, format!("{effect:?} is stored, but must not have occurred"));
    }
}

pub(super) fn check_order(history: &History, snapshot: &Snapshot, verdict: &mut Verdict) {
    let credits = credits(history);
    // Counters are left out: a statement can time out on a busy machine, which counts as a failure of its call.
    for (name, grain) in snapshot.grains.iter().filter(|(name, _)| !Names::is_counter(name)) {
        let mut latest = BTreeMap::new();
        for entry in grain.journal.iter().filter(|entry| entry.effect() == Effect::Credited) {
            let Some((sender, credit)) = credits.get(&(entry.operation, entry.part)) else { continue };
            if credit.due.is_some() || credit.reaction() != Reaction::Accept {
                continue;
            }
            let latest: &mut &Entry = latest.entry(sender).or_insert(entry);
            if entry.number < latest.number {
                let late = entry.number;
                let early = latest.number;
                let detail = format!("call {late} from {sender} came after call {early}: {entry:?} after {latest:?}");
                verdict.report(Check::Order, name, detail);
            } else {
                *latest = entry;
            }
        }
    }
}

pub(super) fn check_schedule(snapshot: &Snapshot, verdict: &mut Verdict) {
    for (name, grain) in &snapshot.grains {
        let mut report = |detail| verdict.report(Check::Schedule, name, detail);
        // The entry that last set or cancelled each alarm, until the alarm fires.
        let mut alarms = BTreeMap::new();
        for entry in &grain.journal {
            let effect = entry.effect();
            if matches!(effect, Effect::AlarmFired | Effect::Credited) && Some(entry.time) < entry.due {
                report(format!("{entry:?} came early"));
            }
            if matches!(effect, Effect::AlarmSet | Effect::AlarmRenewed) {
                alarms.insert(entry.number, entry);
            } else if effect == Effect::AlarmFired {
                let set = alarms.remove(&entry.number);
                if set.is_none_or(|set| set.due != entry.due) {
                    report(format!("{entry:?} was not pending; the alarm's last request is {set:?}"));
                }
            }
        }
        alarms.values().filter(|set| set.due.is_some()).for_each(|set| report(format!("{set:?} never fired")));
    }
}

pub(super) fn check_dead_letters(history: &History, snapshot: &Snapshot, verdict: &mut Verdict) {
    let entries = snapshot.grains.values().flat_map(|grain| &grain.journal);
    let debited: BTreeSet<_> = entries.filter(|it| it.effect() == Effect::Debited).map(|it| it.operation).collect();
    let mut expected = credits(history);
    expected.retain(|_, (_, it)| it.is_rejected() && !it.is_refundable && debited.contains(&it.operation));
    for letter in &snapshot.dead_letters {
        let cause = letter.credit.as_ref().and_then(|credit| expected.remove(&(credit.operation, credit.part)));
        if cause.is_none() || !letter.reason.contains(REJECTION) {
            verdict.report(Check::DeadLetters, &letter.grain, format!("no method caused {letter:?}"));
        }
    }
    for (_, credit) in expected.values() {
        verdict.report(Check::DeadLetters, &credit.receiver, format!("no dead letter exists for {credit:?}"));
    }
}

pub(super) fn check_statements(snapshot: &Snapshot, verdict: &mut Verdict) {
    for (name, rows) in &snapshot.deposit_rows {
        let deposits: Vec<_> = snapshot.grains[name].entries(Effect::Deposited).map(|entry| entry.operation).collect();
        if *rows != deposits {
            verdict.report(Check::Statements, name, format!("the table has {rows:?} instead of {deposits:?}"));
        }
    }
}

pub(super) fn check_drained(snapshot: &Snapshot, verdict: &mut Verdict) {
    for key in &snapshot.pending {
        verdict.report(Check::Drained, Names::first_in(key.as_bytes()).unwrap_or("?"), format!("row {key} remains"));
    }
}

/// The effects of an operation if it is applied, beginning with the effect on its own grain.
fn effects_of(operation: &Operation) -> Vec<EffectId<'_>> {
    let own = |effect, amount| EffectId { operation: operation.id, part: 0, grain: &operation.grain, effect, amount };
    match &operation.action {
        Action::Deposit(deposit) => vec![own(Some(Effect::Deposited), deposit.amount)],
        Action::Transfer(transfer) => {
            let mut effects = vec![own(Some(Effect::Debited), -transfer.amount())];
            for credit in &transfer.credits {
                let refund = EffectId { part: credit.part, ..own(Some(Effect::Refunded), credit.amount) };
                if !credit.is_rejected() {
                    effects.push(EffectId { grain: &credit.receiver, effect: Some(Effect::Credited), ..refund });
                } else if credit.is_refundable {
                    effects.push(refund);
                }
            }
            effects
        }
        Action::Read { .. } | Action::Deactivate => Vec::new(),
        other => vec![own(other.effect(), 0)],
    }
}

/// Counts the stored effects, except for those that the checks of schedules, jobs and topics cover.
fn stored_effects(snapshot: &Snapshot) -> BTreeMap<EffectId<'_>, usize> {
    use Effect::{AlarmFired, AlarmRenewed, JobCalled, JobFinished, JobUpdated, Received};

    let mut counts = BTreeMap::new();
    for (grain, stored) in &snapshot.grains {
        let entries = stored.journal.iter().filter(|it| {
            !matches!(it.effect(), AlarmFired | AlarmRenewed | JobUpdated | JobCalled | JobFinished | Received)
        });
        let entries = entries.map(|it| (it.operation, it.part, Some(it.effect()), it.amount));
        let saves = stored.totals.saves.iter().map(|operation| (*operation, 0, None, 0));
        for (operation, part, effect, amount) in entries.chain(saves) {
            *counts.entry(EffectId { operation, part, grain, effect, amount }).or_default() += 1;
        }
    }
    counts
}

/// All credits with their senders, by operation and part.
fn credits(history: &History) -> BTreeMap<(u64, u32), (&str, &Credit)> {
    let mut credits = BTreeMap::new();
    for operation in &history.operations {
        if let Action::Transfer(transfer) = &operation.action {
            credits.extend(transfer.credits.iter().map(|it| ((it.operation, it.part), (&*operation.grain, it))));
        }
    }
    credits
}
