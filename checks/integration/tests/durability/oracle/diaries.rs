//! Checks write-behind changes and hooks, by docs/semantics/state.md and docs/semantics/activations.md.
//!
//! No rule uses a time. A fault excuses a loss only if it has hit the process or the member of that activation, before
//! the activation ended, or the member that it has moved to, before the grain's next turn.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{Check, Verdict};
use crate::activations::{self, Activation, End};
use crate::diary::{Line, Source};
use crate::history::{Action, History, Names, Operation, Outcome};
use crate::snapshot::{Snapshot, StoredDiary};
use crate::trace::{Reason, Status};

/// All that is known about one diary.
struct Evidence<'a> {
    name: &'a str,
    stored: &'a StoredDiary,
    operations: Vec<&'a Operation>,
    acknowledged: BTreeSet<Line>,
    activations: Vec<&'a Activation<'a>>,
}

pub(super) fn check(history: &History, snapshot: &Snapshot, verdict: &mut Verdict) {
    let activations = activations::of(&snapshot.trace);
    let mut lost_states = Vec::new();
    let mut failed_deactivations = Vec::new();
    let mut overtaken = Vec::new();
    for (name, stored) in &snapshot.diaries {
        let diary = Evidence::new(name, stored, history, &activations);
        diary.check_operations(verdict);
        diary.check_hook_order(verdict);
        diary.check_calls(verdict);
        for &activation in &diary.activations {
            diary.check_suffix(activation, verdict);
            if diary.may_be_overtaken(activation) {
                overtaken.push(activation);
            }
            // What a receiver has lost, only it could count.
            let must_count = !activation.is_receiver_cut_off;
            if diary.check_loss(activation, verdict) && must_count {
                lost_states.push(activation);
            }
            if activation.has_started() && diary.check_deactivation(activation, verdict) && must_count {
                failed_deactivations.push(activation);
            }
        }
    }
    verdict.losses_by_kill = lost_states.iter().filter(|it| it.end == End::Killed).count();
    verdict.counted_losses =
        check_counted(lost_states, &overtaken, "lost_unsaved_states", |it| it.lost_unsaved_states, verdict);

    let was_skipped = |it: &&Activation<'_>| it.lines().all(|line| line.source != Source::OnDeactivate);
    let skipped = failed_deactivations.iter().copied().filter(was_skipped).collect();
    check_counted(skipped, &[], "failed_deactivations", |it| it.failed_deactivations, verdict);
    // A hook's change that is left to the last flush is counted with that.
    let either = |it: &Status| it.failed_deactivations + it.lost_unsaved_states;
    verdict.counted_hook_failures =
        check_counted(failed_deactivations, &overtaken, "the sum of both metrics", either, verdict);
}

impl<'a> Evidence<'a> {
    fn new(name: &'a str, stored: &'a StoredDiary, history: &'a History, all: &'a [Activation<'a>]) -> Self {
        let operations: Vec<_> = history.diary_operations.iter().filter(|it| it.grain == name).collect();
        let mut acknowledged = BTreeSet::new();
        for operation in &operations {
            for (_, outcome) in &operation.outcomes {
                if let Outcome::Answered(view) = outcome
                    && let Action::Write(mode) = operation.action
                {
                    acknowledged.insert(Line { epoch: view.epoch, source: Source::Change(operation.id, mode) });
                }
            }
        }
        let activations = all.iter().filter(|it| it.grain == name).collect();
        Self { name, stored, operations, acknowledged, activations }
    }

    fn check_operations(&self, verdict: &mut Verdict) {
        for operation in &self.operations {
            let Action::Write(mode) = operation.action else { continue };
            let limit = match operation.outcomes[0].1 {
                Outcome::Answered(_) => 1,
                Outcome::Unknown(_) if !operation.has_key => 1,
                Outcome::NotApplied(_) if !operation.has_key => 0,
                _ => {
                    verdict.report(Check::Answers, self.name, format!("{operation:?} has no valid answer"));
                    continue;
                }
            };
            let count = self.stored.lines.iter().filter(|it| it.source == Source::Change(operation.id, mode)).count();
            if count > limit {
                verdict.report(Check::Conservation, self.name, format!("{operation:?} is stored {count} times"));
            }
        }
        for line in self.acknowledged.iter().filter(|line| !line.is_behind() && !self.is_stored(line)) {
            verdict.report(Check::Conservation, self.name, format!("{line:?} was committed, but is not stored"));
        }
    }

    fn check_suffix(&self, activation: &Activation<'_>, verdict: &mut Verdict) {
        let mut report = |detail| verdict.report(Check::Suffix, self.name, detail);
        if let Some(loaded) = activation.turns[0].previous.filter(|line| !self.is_stored(line)) {
            report(format!("activation {} has loaded {loaded:?}, which is no longer stored", activation.epoch));
        }
        let mut from_first_loss = activation.lines().skip_while(|line| !self.is_lost(line));
        if let Some(lost) = from_first_loss.next()
            && let Some(later) = from_first_loss.find(|line| self.is_stored(line))
        {
            report(format!("{lost:?} is lost, although the later {later:?} is stored"));
        }
    }

    /// Returns whether the activation has lost acknowledged changes.
    fn check_loss(&self, activation: &Activation<'_>, verdict: &mut Verdict) -> bool {
        let Some(lost) = activation.lines().find(|line| self.is_lost(line)) else { return false };
        let is_hit = activation.is_cut_off() && activation.end != End::Withdrawn;
        if !is_hit && !activation.is_receiver_cut_off && !self.may_be_overtaken(activation) {
            verdict.report(Check::Loss, self.name, format!("{lost:?} is lost without a cause: {activation}"));
        }
        true
    }

    /// Returns whether `on_deactivate` has failed, or was skipped.
    fn check_deactivation(&self, activation: &Activation<'_>, verdict: &mut Verdict) -> bool {
        let hook = activation.line(Source::OnDeactivate);
        if activation.lines().any(|line| line == hook) {
            // Any commit can time out on a busy machine. Only the member knows of that, and has to count it.
            return Names::has_writing_hooks(self.name) && !self.is_stored_before_successor(activation, hook);
        }
        if activation.end == End::Pending {
            verdict.report(Check::Drained, self.name, format!("an activation does not end: {activation}"));
            return false;
        }
        let has_cause = activation.is_cut_off()
            || activation.end == End::Reported(Reason::Discarded)
            || self.may_be_overtaken(activation);
        if !has_cause {
            verdict.report(Check::Deactivation, self.name, format!("skipped without a cause: {activation}"));
        }
        true
    }

    fn check_hook_order(&self, verdict: &mut Verdict) {
        let mut report = |detail| verdict.report(Check::HookOrder, self.name, detail);
        for activation in &self.activations {
            let first = activation.line(Source::OnActivate);
            let last = activation.line(Source::OnDeactivate);
            let mut after_start = activation.lines().skip_while(|line| *line == first);
            if activation.turns[0].line != first || after_start.any(|line| line == first) {
                report(format!("on_activate does not precede every change: {activation}"));
            }
            if activation.lines().skip_while(|line| *line != last).any(|line| line != last) {
                report(format!("a turn follows on_deactivate: {activation}"));
            }
            if Names::has_writing_hooks(self.name) && activation.has_started() && !self.is_stored(&first) {
                report(format!("a change has run, although on_activate is not stored: {activation}"));
            }
        }
    }

    fn check_calls(&self, verdict: &mut Verdict) {
        let StoredDiary { lines, received } = self.stored;
        for line in BTreeSet::from_iter(lines.iter().filter(|line| line.is_sent()).chain(received)) {
            let stored = lines.iter().filter(|it| *it == line).count();
            let calls = received.iter().filter(|it| *it == line).count();
            if stored != 1 || calls != 1 {
                let detail = format!("{line:?} is stored {stored} times, and was received {calls} times");
                verdict.report(Check::Atomicity, self.name, detail);
            }
        }
    }

    /// Whether a late commit of a predecessor that was cut off may have changed the record after it was loaded. Such a
    /// commit may change only the version, but any stored write of a later activation fences it.
    fn may_be_overtaken(&self, activation: &Activation<'_>) -> bool {
        let has_written = |it: &Activation<'_>| it.lines().any(|line| self.is_stored(&line));
        let mut predecessors = self.activations.iter().rev().skip_while(|it| it.epoch != activation.epoch).skip(1);
        !has_written(activation)
            && predecessors.find(|it| it.is_cut_off() || has_written(it)).is_some_and(|it| it.is_cut_off())
    }

    fn is_stored_before_successor(&self, activation: &Activation<'_>, hook: Line) -> bool {
        let position = |line: Line| self.stored.lines.iter().position(|it| *it == line);
        // By epoch, because a member that stalls may run `on_activate` long after it has loaded the state.
        let mut successors = self.activations.iter().filter(|it| it.epoch > activation.epoch);
        self.is_stored(&hook)
            && (activation.is_cut_off()
                || successors.all(|it| it.turns[0].previous.and_then(position) >= position(hook)))
    }

    fn is_stored(&self, line: &Line) -> bool {
        self.stored.lines.contains(line)
    }

    fn is_lost(&self, line: &Line) -> bool {
        line.is_behind() && self.acknowledged.contains(line) && !self.is_stored(line)
    }
}

/// Gives each activation an increment of its own, among those that the metric of its process had during its life.
/// Further increments are no violation, since a member also counts what it *may* have lost. Returns the number given.
///
/// The flush of an `overtaken` activation may have moved before it met the conflict. Its receiver then counts it.
fn check_counted(
    mut activations: Vec<&Activation<'_>>,
    overtaken: &[&Activation<'_>],
    name: &str,
    metric: fn(&Status) -> u64,
    verdict: &mut Verdict,
) -> usize {
    // In this order, the earliest free increment is always the best choice.
    activations.sort_by_key(|activation| activation.after.map(metric));
    let mut taken = BTreeMap::<_, BTreeSet<_>>::new();
    let mut take_increment = |Range { start, end }: Range<&Status>| {
        (metric(start)..metric(end)).any(|increment| taken.entry(end.process).or_default().insert(increment))
    };
    activations.retain(|it| it.after.is_some_and(|after| !take_increment(it.before..after)));
    for activation in activations {
        let is_overtaken = overtaken.iter().any(|it| std::ptr::eq(*it, activation));
        if !is_overtaken || !activation.other_processes().any(&mut take_increment) {
            verdict.report(Check::Counted, activation.grain, format!("{name} does not count {activation}"));
        }
    }
    taken.values().map(BTreeSet::len).sum()
}
