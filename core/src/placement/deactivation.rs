//! How an activation ends. This module is not a stable API. [`beginning`](super::beginning) has the other end.
//!
//! The code that ends an activation names a [`Cause`]. [`Cause::rule`] says what then happens to the grain's mailbox,
//! hook, memory and unsaved state. Further causes may follow, as when a member is evicted while its grains move.
//! [`Ending`] combines them:
//!
//! 1. The phase only advances. The cause with the latest phase is the one that is reported.
//! 2. The hook runs, and unsaved state is flushed, only if no cause prevents it.
//! 3. The first cause that moves or drops the memory decides. [`Memory::Reset`] and [`Memory::Lost`] overrule it.
//!
//! A grain whose own turn ends the activation, as by a panic, runs no further turn. It applies that cause as it exits.
//! [`departure`](crate::departure) decides when a member gives its grains which cause.

#[cfg(test)]
mod tests;

use super::DeactivationReason;
use super::moves::DropCause;

/// Why an activation ends. The text explains a skipped hook in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Cause {
    /// The grain, a caller or an operator has asked for it. [`Stopped`](Self::Stopped) follows from the directory.
    #[error("the grain was asked to stop")]
    StopRequested,
    /// The directory drains a grain that was asked to stop or cannot continue, or a hosted actor stops itself.
    #[error("the grain has stopped")]
    Stopped,
    /// Its idle timeout has passed.
    #[error("the grain is idle")]
    Idle,
    /// The memory budget has chosen it.
    #[error("the member exceeds its memory budget")]
    MemoryPressure,
    /// Another member has joined, or this one leaves.
    #[error("another member owns the grain")]
    Moved,
    /// Its member leaves, and no change of the topology has moved it.
    #[error("the member shuts down")]
    MemberLeaves,
    /// A turn has deleted it.
    #[error("the grain was deleted")]
    Deleted,
    /// Its memory may differ from what is stored.
    #[error("a failed commit has ended the activation")]
    CommitFailed,
    /// It had to be created again after a rollback, and `on_activate` has failed.
    #[error("the grain could not be reloaded after a rollback")]
    ReloadFailed,
    /// A turn has panicked, or the handler of a hosted actor has returned an error.
    #[error("the grain has panicked or failed")]
    Panicked,
    /// A turn has taken too long. A movable grain undoes that turn instead.
    #[error("the turn_timeout has expired")]
    TurnTimeout,
    /// Another cluster may have used the storage backend.
    #[error("the activation was discarded")]
    Discarded,
    /// The user's code has killed a hosted actor.
    #[error("the actor was killed")]
    Killed,
    /// Its drain has taken too long.
    #[error("the deactivation_timeout has expired")]
    DrainTimeout,
    /// Its member leaves, and the remaining time is needed to store or move its state.
    #[error("the grace period is ending")]
    CutOff,
    /// Its member leaves, and has no time left.
    #[error("the grace period has expired")]
    Abandoned,
    /// Its member was leaving gracefully, and has to stop at once.
    #[error("an immediate shutdown has ended the grace period")]
    Interrupted,
    /// Its member was evicted, or has lost its majority.
    #[error("the member was fenced")]
    Fenced,
    /// Its member has found live members of another cluster on its storage backend.
    #[error("another cluster uses the storage backend")]
    StorageConflict,
    /// Its member stops as if it had crashed.
    #[error("the member has shut down immediately")]
    ImmediateShutdown,
}

impl Cause {
    /// The consequences of each cause.
    #[rustfmt::skip]
    #[must_use]
    pub const fn rule(self) -> Rule {
        use DeactivationReason as Reason;
        use DropCause::{GracePeriod, Halted, Outdated};
        use Hook::{Omitted, Runs, Skipped};
        use Memory::{Dropped, Lost, Moves, Reset};
        use Phase::{Aborted, Closed, LastTurn, Serving};
        use Unsaved::{Flushed, GivenUp};

        let (phase, hook, memory, unsaved, reason) = match self {
            //                          mailbox   hook     memory             unsaved  public reason
            Self::StopRequested     => (Serving,  Runs,    Reset,             Flushed, Reason::Stopped),
            Self::Stopped           => (Closed,   Runs,    Dropped,           Flushed, Reason::Stopped),
            Self::Idle              => (Closed,   Runs,    Dropped,           Flushed, Reason::Idle),
            Self::MemoryPressure    => (Closed,   Runs,    Dropped,           Flushed, Reason::MemoryPressure),
            Self::Moved             => (Closed,   Runs,    Moves,             Flushed, Reason::OwnershipMoved),
            Self::MemberLeaves      => (Closed,   Runs,    Moves,             Flushed, Reason::ShuttingDown),
            Self::Deleted           => (LastTurn, Omitted, Reset,             Flushed, Reason::Stopped),
            Self::CommitFailed      => (LastTurn, Skipped, Dropped,           Flushed, Reason::Stopped),
            Self::ReloadFailed      => (LastTurn, Skipped, Dropped,           Flushed, Reason::Stopped),
            Self::Panicked          => (LastTurn, Skipped, Reset,             Flushed, Reason::Panicked),
            Self::TurnTimeout       => (LastTurn, Skipped, Dropped,           Flushed, Reason::Unresponsive),
            Self::Discarded         => (LastTurn, Skipped, Lost(Outdated),    Flushed, Reason::Discarded),
            Self::Killed            => (Aborted,  Skipped, Dropped,           Flushed, Reason::Stopped),
            Self::DrainTimeout      => (Aborted,  Skipped, Dropped,           Flushed, Reason::Unresponsive),
            Self::CutOff            => (Aborted,  Skipped, Moves,             Flushed, Reason::Unresponsive),
            Self::Abandoned         => (Aborted,  Skipped, Lost(GracePeriod), GivenUp, Reason::Unresponsive),
            Self::Interrupted       => (Aborted,  Skipped, Lost(Halted),      GivenUp, Reason::Unresponsive),
            Self::Fenced            => (Aborted,  Skipped, Lost(Halted),      GivenUp, Reason::Unresponsive),
            Self::StorageConflict   => (Aborted,  Skipped, Lost(Halted),      GivenUp, Reason::Unresponsive),
            Self::ImmediateShutdown => (Aborted,  Omitted, Lost(Halted),      GivenUp, Reason::Unresponsive),
        };
        Rule { phase, hook, memory, unsaved, reason }
    }

    /// The cause of a drain that the directory orders with this reason.
    #[must_use]
    pub const fn of_drain(reason: DeactivationReason) -> Self {
        match reason {
            DeactivationReason::Idle => Self::Idle,
            DeactivationReason::MemoryPressure => Self::MemoryPressure,
            DeactivationReason::OwnershipMoved => Self::Moved,
            DeactivationReason::ShuttingDown => Self::MemberLeaves,
            DeactivationReason::Discarded => Self::Discarded,
            DeactivationReason::Stopped
            | DeactivationReason::Panicked
            | DeactivationReason::Unresponsive
            | DeactivationReason::Unspecified => Self::Stopped,
        }
    }

    /// Why the parcels of a member are dropped when it stops all its grains with this cause.
    pub(crate) const fn drop_cause(self) -> DropCause {
        if let Memory::Lost(cause) = self.rule().memory { cause } else { DropCause::Halted }
    }

    fn severity(self) -> (Phase, Unsaved) {
        (self.rule().phase, self.rule().unsaved)
    }
}

/// A row of [`Cause::rule`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "each type explains its field")]
pub struct Rule {
    pub phase: Phase,
    pub hook: Hook,
    pub memory: Memory,
    pub unsaved: Unsaved,
    pub reason: DeactivationReason,
}

/// What an activation does with its mailbox. The phases occur in this order, and any may be skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// It accepts messages.
    Serving,
    /// It refuses new messages, and handles the queued ones. It waits until the directory lets it [start](Start::Now).
    Closed,
    /// It also refuses reads, and deactivates once its mailbox is empty.
    Draining,
    /// A running turn may finish, but no other begins. Queued calls go back to their callers, which retry them.
    /// One-way messages are sent on to the next activation, and are reported as lost if that fails.
    LastTurn,
    /// A running turn or hook is also cancelled at its next await. Its caller gets an unknown outcome.
    Aborted,
}

/// What happens to `on_deactivate`, or to the `post_stop` of a hosted actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    /// It runs after the last message.
    Runs,
    /// It does not begin. Unless it has finished before, that is reported as a loss.
    Skipped,
    /// It does not begin, which is no loss.
    Omitted,
}

/// What happens to the state of a movable grain, and to a message for `hand_over`. No other memory outlives its
/// activation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Memory {
    /// It goes to the next owner in a parcel. A turn that was cancelled is undone first.
    Moves,
    /// The next activation starts from its default, unless the memory already moves. An activation that has not become
    /// active passes on the parcel from which it was starting.
    Dropped,
    /// The next activation starts from its default, even in a move. This has no effect once the hook has begun.
    Reset,
    /// Another activation may serve the grain, so even memory that moves is given up, and reported with this cause. The
    /// directory does the same with the parcels that no new owner has fetched yet.
    Lost(DropCause),
}

/// What happens to write-behind changes and commits that are not stored yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unsaved {
    /// The activation ends once they are stored, or are in its parcel.
    Flushed,
    /// The next activation does not wait for them. Write-behind changes are reported as lost, although a commit in
    /// flight may still be applied.
    GivenUp,
}

/// When an activation gets a task to carry out its end. The directory limits how many have one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The cause takes effect, but an idle grain stays until the directory follows with `Now`.
    Deferred,
    /// The activation ends as soon as its phase allows.
    Now,
}

/// How far the hook has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HookProgress {
    /// The grain has no hook, or has not started.
    NotDue,
    /// It has to run.
    Due,
    /// It has begun.
    Running,
    /// It has returned, or need not run any more.
    Finished,
}

/// The combined effect of the causes that an activation has got so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Ending {
    phase: Phase,
    cause: Option<Cause>,
    reason: DeactivationReason,
    hook: HookProgress,
    /// What was decided first, or `Reset`.
    memory: Option<Memory>,
    loss: Option<DropCause>,
}

impl Ending {
    /// The state of a new activation. A grain of a local kind has no owner, so its memory never moves.
    #[must_use]
    pub fn new(is_local: bool) -> Self {
        Self {
            phase: Phase::Serving,
            cause: None,
            reason: DeactivationReason::Stopped,
            hook: HookProgress::NotDue,
            memory: is_local.then_some(Memory::Dropped),
            loss: None,
        }
    }

    /// Applies the rule of a cause. Repeating a cause changes nothing.
    pub fn end(&mut self, cause: Cause, start: Start) {
        let rule = cause.rule();
        if self.cause.is_none_or(|earlier| earlier.severity() < cause.severity()) {
            self.cause = Some(cause);
            if self.phase == Phase::Serving || rule.phase != Phase::Aborted {
                self.reason = rule.reason;
            }
        }
        self.phase = self.phase.max(rule.phase);
        if start == Start::Now {
            self.phase = self.phase.max(Phase::Draining);
        }

        let decided = *self.memory.get_or_insert(rule.memory);
        match rule.memory {
            Memory::Moves | Memory::Dropped => {}
            Memory::Reset => self.memory = Some(if self.has_begun_hook() { decided } else { Memory::Reset }),
            Memory::Lost(loss) => self.loss = self.loss.or(Some(loss)),
        }
        if rule.hook == Hook::Omitted {
            self.finish_hook();
        }
    }

    /// Records that the activation is gone. One that has failed to start has no cause.
    pub const fn close(&mut self) {
        self.phase = Phase::Aborted;
    }

    /// Records that a grain with a hook has started.
    pub fn require_hook(&mut self) {
        self.hook = self.hook.max(HookProgress::Due);
    }

    /// Returns whether the hook may run, and if so, records that it begins.
    pub fn begin_hook(&mut self) -> bool {
        let may_run = self.cause.is_none_or(|cause| cause.rule().hook == Hook::Runs);
        if may_run {
            self.hook = if self.hook == HookProgress::Due { HookProgress::Running } else { HookProgress::Finished };
        }
        may_run
    }

    /// Records that the hook has returned, with any result.
    pub const fn finish_hook(&mut self) {
        self.hook = HookProgress::Finished;
    }

    /// The current phase.
    #[inline]
    #[must_use]
    pub const fn phase(self) -> Phase {
        self.phase
    }

    /// The most severe cause so far.
    #[must_use]
    pub const fn cause(self) -> Option<Cause> {
        self.cause
    }

    /// The reason in the event of a hosted actor, which an abort does not replace. Any other grain reports that of its
    /// [cause](Self::cause).
    #[must_use]
    pub const fn reason(self) -> DeactivationReason {
        self.reason
    }

    /// The progress of the hook.
    #[must_use]
    pub const fn hook(self) -> HookProgress {
        self.hook
    }

    /// Whether the grain has run its last turn.
    #[must_use]
    pub fn has_begun_hook(self) -> bool {
        self.hook >= HookProgress::Running
    }

    /// Whether the memory is meant for the next owner. It may still be [lost](Self::loss).
    #[must_use]
    pub fn is_moving(self) -> bool {
        self.memory == Some(Memory::Moves)
    }

    /// Whether the grain is meant to start from its default.
    #[must_use]
    pub fn is_reset(self) -> bool {
        self.memory == Some(Memory::Reset)
    }

    /// Why no memory may reach the next activation.
    #[must_use]
    pub const fn loss(self) -> Option<DropCause> {
        self.loss
    }

    /// What happens to the unsaved state.
    #[must_use]
    pub fn unsaved(self) -> Unsaved {
        self.cause.map_or(Unsaved::Flushed, |cause| cause.rule().unsaved)
    }

    /// Whether the end counts as a crash against the durable call that is running.
    #[must_use]
    pub fn is_crash(self) -> bool {
        self.cause == Some(Cause::ImmediateShutdown)
    }
}
