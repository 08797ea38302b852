//! The causes for which `docs/semantics/` lets an activation lose what it holds in memory.
//!
//! Each needs an injected fault, a request of the workload, or a turn or commit that the test has seen. What a node
//! reports only selects the cause to check.

use std::ops::Range;
use std::time::Duration;

use gristmill::generated::simulation::ActivityKind;
use gristmill::monitoring::{ClusterEvent, Operation};
use gristmill::storage::{NewState, StorageError};
use gristmill_testkit::FaultKind;
use gristmill_testkit::internal::{CommitOutcome, Event};

use super::transit::{self, TransitCause};
use crate::change::{ErrorKind, Grain};
use crate::grains::IDLE_TIMEOUT;
use crate::grains::movable::Opened;
use crate::history::{Activation, History, begins_a_shutdown};
use crate::recorder::Moment;
use crate::setup::Membership;

/// A node publishes an event shortly after it has stopped its grains.
const EVENT_LAG: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Crash,
    Eviction,
    /// Another activation has served the grain meanwhile.
    Replaced,
    /// Only for a grain whose state does not move.
    Discard,
    /// Without a witness, a cluster that has formed in an outage cannot know when the previous one has stopped serving.
    Takeover,
    /// Despite a witness, another cluster has served at the same time. Nothing records which grains it has served.
    SplitBrain,
    Deletion,
    /// Not for a movable grain.
    OtherWriter,
    /// The end of a deactivation timeout, or of the grace period of a shutdown, drain or withdrawal. Not for
    /// unsaved changes or a movable struct, which move on.
    Timeout,
    /// Only for a memory grain without `on_deactivate`.
    Move,
    /// Only for a grain that does not save its memory.
    IdleOrStopped,
    /// Only for a trait grain.
    Panic,
    /// The activation has left a parcel.
    InTransit(TransitCause),
}

struct End<'a> {
    history: &'a History,
    activation: &'a Activation,
    life: Range<Moment>,
}

/// A commit of the activation that changes or checks its record.
struct OwnCommit<'a> {
    sent_at: Duration,
    state: &'a NewState,
    outcome: &'a CommitOutcome,
}

/// `None` if the activation has not ended, or should have lost nothing.
pub(super) fn cause(history: &History, activation: &Activation) -> Option<Cause> {
    let end = End { history, activation, life: activation.began..activation.ended? };
    let is_relay = activation.grain == Grain::Relay;
    let is_movable = Grain::MOVABLE.contains(&activation.grain);
    // A lobby that is cut off skips its hook, and so has no parcel.
    let has_parcel = activation.has_moved() || activation.is_cut_off() && activation.grain == Grain::Room;
    let cause = match activation.reason.as_deref() {
        None if history.crash_of(activation.process).is_some() => Cause::Crash,
        _ if end.is_deleted() => Cause::Deletion,
        Some("idle") if (is_relay || is_movable) && end.is_idle() => Cause::IdleOrStopped,
        Some("stopped") if (is_relay || is_movable) && end.is_requested() => Cause::IdleOrStopped,
        Some("panicked") if activation.grain == Grain::Lobby && end.has_planned_panic() => Cause::Panic,
        _ if is_relay && activation.has_moved() => Cause::Move,
        _ if end.is_evicted() => Cause::Eviction,
        _ if is_movable && has_parcel && end.loses_a_merge() => {
            // A stop or a crash may have taken the state before the merge could.
            let is_earlier = |it: &Cause| matches!(it, Cause::IdleOrStopped | Cause::InTransit(TransitCause::Crash));
            end.cause_in_transit().filter(is_earlier).unwrap_or(Cause::InTransit(TransitCause::Merge))
        }
        _ if end.has_rival() => Cause::Replaced,
        Some("discarded") if end.loses_a_merge() => Cause::Replaced,
        _ if is_movable && activation.has_moved() => return end.cause_in_transit(),
        Some("stopped") if is_relay && end.moves_during_a_failure() => Cause::Move,
        _ if !is_movable && end.has_other_writer() => Cause::OtherWriter,
        _ if activation.grain == Grain::Tracker => return end.cause_in_transit(),
        None | Some("aborted") if activation.grain == Grain::Room => return end.cause_in_transit(),
        Some("discarded" | "stopped") if !is_movable && end.is_discarded() => Cause::Discard,
        Some("discarded") if end.follows_a_start_in_an_outage() => Cause::Takeover,
        Some("discarded") if is_movable && end.runs_in_a_split_brain() => Cause::SplitBrain,
        None | Some("aborted") if end.may_time_out() => Cause::Timeout,
        _ => return None,
    };
    Some(cause)
}

impl End<'_> {
    fn cause_in_transit(&self) -> Option<Cause> {
        let period = transit::period_after(self.history, self.activation, self.life.end);
        let whole = End { life: self.life.start..period.end, ..*self };
        let is_tracker = self.activation.grain == Grain::Tracker;
        if !is_tracker && whole.is_requested() {
            return Some(Cause::IdleOrStopped);
        }
        let is_overwritten = is_tracker && whole.has_other_writer() && self.history.has_conflict(&period);
        let cause = transit::cause(self.history, self.activation.grain, &period);
        let cause = cause.or(is_overwritten.then_some(TransitCause::OtherWriter)).map(Cause::InTransit);
        let is_taken_over = !is_tracker
            && self.follows_a_start_in_an_outage()
            && transit::is_discarded(self.history, self.activation.grain, &period);
        let is_replaced = !is_tracker && self.overlaps_in_a_split_brain();
        cause.or(is_taken_over.then_some(Cause::Takeover)).or(is_replaced.then_some(Cause::Replaced))
    }

    /// Neither side of a split brain can know whether the other's activation has had a turn.
    fn overlaps_in_a_split_brain(&self) -> bool {
        let Activation { grain, process, .. } = *self.activation;
        let overlaps = |it: &Activation| it.began < self.life.end && it.ended.is_none_or(|end| end > self.life.start);
        let mut others = self.history.activations.iter().filter(|it| it.grain == grain && it.process != process);
        others.any(|it| overlaps(it) && self.history.may_be_split([process.host, it.process.host], &self.life))
    }

    /// Whether a member of another cluster has activated grains meanwhile, with faults that a witness cannot cover.
    fn runs_in_a_split_brain(&self) -> bool {
        let history = self.history;
        let own = self.activation;
        let is_foreign = |other: &Activation| {
            let members = own.member.zip(other.member).filter(|(first, second)| first != second);
            members.is_some_and(|(first, second)| !history.share_a_topology(first, second, &(..self.life.end)))
        };
        let mut others = history.activations.iter().filter(|it| self.life.contains(&it.began) && is_foreign(it));
        history.setup.membership == Membership::Witness
            && others.any(|it| history.may_be_split([own.process.host, it.process.host], &self.life))
    }

    fn own_commits(&self) -> impl Iterator<Item = OwnCommit<'_>> {
        let events = self.history.events.iter().filter(|event| event.process == Some(self.activation.process));
        events.filter_map(|event| {
            let Event::Commit(sent, outcome) = &event.value else { return None };
            let change = sent.commit.state.as_ref()?;
            let is_own = change.grain == self.activation.grain.identity();
            (is_own && (self.life.start.time..=self.life.end.time).contains(&sent.sent_at)).then_some(OwnCommit {
                sent_at: sent.sent_at,
                state: &change.new,
                outcome,
            })
        })
    }

    /// An evicted member starts no turn, so an earlier fault is no cause.
    fn is_evicted(&self) -> bool {
        let last_turn = self.activation.turns.last().copied().unwrap_or(self.life.start);
        let is_abrupt = !self.activation.has_moved() && self.activation.reason.as_deref() != Some("idle");
        is_abrupt && self.history.is_rightly_evicted(self.activation.process, &(last_turn..self.life.end))
    }

    fn has_rival(&self) -> bool {
        let Activation { grain, process, .. } = *self.activation;
        let others = self.history.activations.iter().filter(|it| it.grain == grain && it.process != process);
        let mut rivals =
            others.filter(|it| grain != Grain::Batcher && it.turns.iter().any(|it| self.life.contains(it)));
        rivals.any(|rival| [process, rival.process].iter().any(|it| self.history.may_be_evicted(it.host, &self.life)))
    }

    /// Without a database, the other cluster has had the grain too, and may have the newer state.
    fn loses_a_merge(&self) -> bool {
        let Activation { grain, process, began, .. } = *self.activation;
        let mut others = self.history.activations.iter().filter(|it| it.grain == grain && it.process != process);
        let has_rival =
            others.any(|it| self.history.start_of(it) < self.life.end && it.ended.is_none_or(|ended| ended > began));
        let may_lose = self.history.may_be_evicted(process.host, &self.life)
            || self.history.has_late_network(process.host, &self.life);
        has_rival && may_lose && self.history.may_have_second_cluster(&self.life)
    }

    /// A discard gives up a commit in doubt, which is reported as a stop.
    fn is_discarded(&self) -> bool {
        let process = self.activation.process;
        let period = self.life.start..self.history.moment_at(self.life.end.time + EVENT_LAG);
        self.history.events_of(process).filter(|event| period.contains(&event.at)).any(|event| {
            matches!(event.value, Event::Cluster(ClusterEvent::ActivationsDiscarded { .. }))
                && self.history.may_suspect_another_cluster(process.host, &(event.at..event.at))
        })
    }

    fn follows_a_start_in_an_outage(&self) -> bool {
        let history = self.history;
        let mut joins = history.joins_in_an_outage(self.life.end);
        history.setup.membership == Membership::Majority && joins.any(|join| history.forms_a_cluster(join))
    }

    fn is_idle(&self) -> bool {
        self.history.executions_in(self.activation).all(|it| it.at.time + IDLE_TIMEOUT <= self.life.end.time)
    }

    fn has_planned_panic(&self) -> bool {
        self.history.executions_in(self.activation).any(|it| it.error == Some(ErrorKind::Panic))
    }

    /// A deletion also ends the activation if its outcome is unknown.
    fn is_deleted(&self) -> bool {
        let grain = self.activation.grain;
        // An earlier commit, or its fence, may arrive after it.
        let changes = self.own_commits().filter(|commit| !matches!(commit.state, NewState::Version(_)));
        let is_attempted = changes.max_by_key(|commit| commit.sent_at).is_some_and(|it| *it.state == NewState::Nothing);
        self.history.is_deleted_during(grain, &self.life)
            || is_attempted && self.history.is_deletion_requested(grain, self.life.end)
    }

    /// A grain that has moved runs `on_activate` before it counts as activated, and can be asked to stop meanwhile.
    fn is_requested(&self) -> bool {
        let Activation { grain, process, .. } = *self.activation;
        let mut hooks = self.history.observed::<Opened>().filter(|it| it.grain == grain && it.process == Some(process));
        let last_hook = hooks.rfind(|hook| self.activation.ended.is_some_and(|ended| hook.at < ended));
        let start = last_hook.map_or(self.life.start, |hook| hook.at.min(self.life.start));
        let start = self.arrival().map_or(start, |arrival| arrival.min(start));
        let start = self.history.stall_before(process.host, start).unwrap_or(start);
        self.history.is_deactivation_requested(grain, &(start..self.life.end))
    }

    /// When it has received a moved state. A paused member runs the hook much later.
    fn arrival(&self) -> Option<Moment> {
        let grain = self.activation.grain.identity();
        for event in self.history.events_of(self.activation.process).rev().filter(|it| it.at < self.life.start) {
            let Event::Activity(activity) = &event.value else { continue };
            match activity.kind {
                ActivityKind::StateArrived if activity.grain == grain => return Some(event.at),
                ActivityKind::Deactivated { .. } if activity.grain == grain => break,
                _ => {}
            }
        }
        None
    }

    /// A grain that moves with nothing to save gives up its commit in doubt, which is reported as a stop.
    fn moves_during_a_failure(&self) -> bool {
        let mut later = self.history.activations.iter().filter(|it| it.began > self.life.end);
        let successor = later.find(|it| it.grain == self.activation.grain);
        let start = if successor.is_some_and(|it| it.member != self.activation.member) {
            self.life.start
        } else {
            // The grain may have moved back while it was waiting for its last commit, or before its next call.
            let lag = self.history.moment_at(self.life.end.time.saturating_sub(EVENT_LAG));
            self.activation.turns.last().map_or(lag, |turn| lag.min(*turn))
        };
        let may_have_moved = self.history.may_move_grains(&(start..self.life.end)) || self.ends_on_the_last_host();
        may_have_moved && self.history.has_failures(&self.life)
    }

    /// In its shutdown, the last host of a kind drains its grains in rounds, and activates them again in between.
    fn ends_on_the_last_host(&self) -> bool {
        let own = self.history.events.iter().filter(|event| event.process == Some(self.activation.process));
        let mut earlier = own.take_while(|event| event.at < self.life.end);
        earlier.any(|event| begins_a_shutdown(&event.value)) && transit::lacks_a_host(self.history, &self.life)
    }

    /// Whether a commit of another activation may have been applied after this one had loaded its state.
    fn has_other_writer(&self) -> bool {
        let has_conflict =
            self.own_commits().any(|it| *it.outcome == CommitOutcome::Rejected(StorageError::StaleWriter));
        let mut events = self.history.events.iter().rev().filter(|event| event.at < self.life.end);
        let is_last_foreign = events.find_map(|event| {
            let Event::Commit(sent, outcome @ (CommitOutcome::Applied | CommitOutcome::Unacknowledged)) = &event.value
            else {
                return None;
            };
            let change = sent.commit.state.as_ref().filter(|it| it.grain == self.activation.grain.identity())?;
            let is_write = change.old.is_some() || change.new != NewState::Nothing;
            let is_foreign = event.process != Some(self.activation.process) || sent.sent_at < self.life.start.time;
            let may_be_missed = event.at > self.life.start || has_conflict || *outcome == CommitOutcome::Unacknowledged;
            is_write.then_some(is_foreign && may_be_missed)
        });
        is_last_foreign == Some(true)
    }

    /// A member that drains can still activate a local grain.
    fn begins_in_a_drain(&self) -> bool {
        let own = self.history.events.iter().filter(|event| event.process == Some(self.activation.process));
        let is_draining = own.rev().filter(|event| event.at < self.life.start).find_map(|event| match event.value {
            Event::Cluster(ClusterEvent::Ordered { operation: Operation::Drain, .. }) => Some(true),
            Event::Cluster(ClusterEvent::Rejoined { .. }) => Some(false),
            _ => None,
        });
        is_draining == Some(true)
    }

    /// No turn of these grains is slow, so that takes a failure. One of the database alone ends no activation.
    fn may_time_out(&self) -> bool {
        let mut kinds = self.history.faults_during(&self.life).map(|fault| fault.action.kind());
        let is_only_database = kinds.all(|kind| matches!(kind, Some(FaultKind::Outage | FaultKind::Commit)));
        let is_planned = self.history.may_move_grains(&self.life) || self.is_requested() || self.begins_in_a_drain();
        self.history.has_failures(&self.life) && (is_planned || !is_only_database)
    }
}
