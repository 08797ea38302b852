//! Compares the history of a round with the stored data. [`Check`] lists the guarantees; their sources are the pages
//! on state, activations, transactions, reads, jobs and topics in docs/semantics/.

mod answers;
mod boards;
mod calls;
mod diaries;
mod jobs;
mod reads;
mod tests;
mod topics;

use crate::history::History;
use crate::snapshot::Snapshot;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Check {
    /// Every journal entry builds on the previous one, and the totals match the last one.
    Continuity,
    /// An answered write and each call that it sent take effect exactly once. A write with an unknown outcome takes
    /// effect at most once, and any other write never. [`Loss`](Self::Loss) has the exception for write-behind.
    Conservation,
    /// Calls from one sender to one receiver are handled in order, except for those that failed.
    Order,
    /// A scheduled call comes once, for the time that was set last, not early, and not after it was cancelled.
    Schedule,
    /// Each idempotency key has exactly one answer, and every answer agrees with the stored data.
    Answers,
    /// A read sees every write that was answered before the read began, unless activations may have overlapped.
    Reads,
    /// The dead letters are exactly the calls that a method rejected and that have no `or`.
    DeadLetters,
    /// A wallet's SQL statements are committed exactly if its changes are.
    Statements,
    /// A job runs only if the change that sent it is stored. It then runs to its end, and its updates and its call take
    /// effect once. After its cancellation it updates nothing.
    Jobs,
    /// A step has one key of its own and one recorded result, and does not run again once that is recorded.
    Steps,
    /// A subscriber commits each later message once, none that was not published, and none after unsubscribing.
    Delivery,
    /// All subscribers see one order, which keeps that of each publisher.
    TopicOrder,
    /// An acknowledged write-behind change is lost only with a cause that the reference lists.
    Loss,
    /// An activation loses only its last changes: a stored turn stores all before it, and what was loaded stays stored.
    Suffix,
    /// `on_activate` is stored before any change of its activation runs, and no change follows `on_deactivate`.
    HookOrder,
    /// The state and the durable call of a hook or of a write-behind method take effect together, and once.
    Atomicity,
    /// `on_deactivate` is skipped only with a cause that the reference lists.
    Deactivation,
    /// A running process counts each activation that loses changes. It also counts each `on_deactivate` that is
    /// skipped, or is not stored before the next activation.
    Counted,
    /// A movable grain starts from its default only if the member that held it was killed or evicted.
    Reset,
    /// Otherwise it continues from its latest state.
    OlderState,
    /// No call, due time, attempt marker, record of a job, message of a topic or activation of a diary remains.
    Drained,
}

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) check: Check,
    pub(crate) grain: String,
    pub(crate) detail: String,
}

#[derive(Debug, Default)]
pub(crate) struct Verdict {
    /// Sorted by check.
    pub(crate) violations: Vec<Violation>,
    /// The number of stale reads that overlapping activations explain.
    pub(crate) excused_reads: usize,
    /// The number of activations whose unsaved changes a kill has lost.
    pub(crate) losses_by_kill: usize,
    /// The number of activations that lost changes on a running process, which counted them.
    pub(crate) counted_losses: usize,
    /// Likewise for those whose `on_deactivate` failed or was skipped.
    pub(crate) counted_hook_failures: usize,
    /// How often a movable grain has continued on another member.
    pub(crate) moved_states: usize,
}

pub(crate) fn check(history: &History, snapshot: &Snapshot) -> Verdict {
    let mut verdict = Verdict::default();
    calls::check_continuity(snapshot, &mut verdict);
    calls::check_conservation(history, snapshot, &mut verdict);
    calls::check_order(history, snapshot, &mut verdict);
    calls::check_schedule(snapshot, &mut verdict);
    answers::check(history, snapshot, &mut verdict);
    reads::check(history, &mut verdict);
    calls::check_dead_letters(history, snapshot, &mut verdict);
    calls::check_statements(snapshot, &mut verdict);
    jobs::check(history, snapshot, &mut verdict);
    topics::check_delivery(history, snapshot, &mut verdict);
    topics::check_order(snapshot, &mut verdict);
    diaries::check(history, snapshot, &mut verdict);
    boards::check(&snapshot.trace, &mut verdict);
    calls::check_drained(snapshot, &mut verdict);
    verdict.violations.sort_by_key(|violation| violation.check);
    verdict
}

impl Verdict {
    fn report(&mut self, check: Check, grain: &str, detail: String) {
        self.violations.push(Violation { check, grain: grain.into(), detail });
    }
}
