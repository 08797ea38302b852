//! The subscriber's side: which message it may handle next.

use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::cursor::SILENCE_TIMEOUT;
use super::format::{Attempt, LiveNumber, Published};
use crate::transaction::keys::Table;
use crate::transaction::subscription::{DeferredMessage, SubscriberKeys, deferred_id, set_number};
use crate::transaction::{CallEvent, Limit, Outgoing, RowChange, StoredCall, Transaction};
use crate::wall_time;
use crate::work::poison;

/// What a grain knows when a message arrives.
#[derive(Debug, Clone, Copy, Default)]
pub struct SubscriberState {
    /// The number of the last message that it has passed. `None` if it is not subscribed.
    pub position: Option<u64>,
    /// The number of its deferred message. Only an [`Attempt::Probe`] needs it, and it is read before the position.
    pub deferred: Option<u64>,
    /// A later message cannot have crashed a process, because the grain has been active or no member has left since.
    pub suspect_until: u64,
}

/// What a subscriber does with a [`Published`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "it is consumed at once")]
pub enum Admission {
    /// Runs this call in the turn.
    Run(StoredCall),
    /// Commits the turn, and answers that it has passed all messages up to this one.
    Passed(u64),
    /// Answers that the message has to wait.
    Early,
    /// Answers that the topic must defer the message.
    Defer,
    /// Answers that it is not subscribed.
    Unsubscribed,
}

impl SubscriberKeys {
    /// Records that the grain subscribes or unsubscribes.
    ///
    /// # Errors
    /// The turn is full.
    pub fn set_subscribed<S>(self, is_subscribed: bool, turn: &mut Transaction<S>) -> Result<(), Limit> {
        let change = if is_subscribed { RowChange::Set([1].as_slice().into()) } else { RowChange::Clear };
        turn.change_row(self.subscribed, change)
    }
}

impl Published {
    /// The id of the turn in which `grain` has refused the message, if that is to become a dead letter.
    #[must_use]
    pub fn refused_turn(&self, grain: &ClusterIdentity) -> Option<u128> {
        self.rejection.as_ref()?;
        self.clone().into_handler_call(grain).id.first_chunk().copied().map(u128::from_be_bytes)
    }

    /// Decides whether `grain` handles the message. If so, the turn moves its position.
    ///
    /// # Errors
    /// The turn is full.
    pub fn admit<S>(
        mut self,
        grain: &ClusterIdentity,
        state: SubscriberState,
        now: u64,
        turn: &mut Transaction<S>,
    ) -> Result<Admission, Limit> {
        let Some(position) = state.position else { return Ok(Admission::Unsubscribed) };
        let number = self.entry.number;
        let is_deferred = state.deferred == Some(number);
        if number <= position {
            if is_deferred {
                // If the topic removed the call instead, a commit of this grain could conflict with that.
                turn.push(Outgoing::Unschedule(deferred_id(&self.topic)))?;
            }
            return Ok(Admission::Passed(position));
        }
        if position < self.after || is_deferred {
            return Ok(Admission::Early);
        }
        if self.needs_deferral(state.suspect_until, now) {
            return Ok(Admission::Defer);
        }

        turn.change_row(SubscriberKeys::new(grain, &self.topic).position, set_number(number))?;
        let rejection = self.rejection.take();
        let call = self.into_handler_call(grain);
        let Some(error) = rejection else { return Ok(Admission::Run(call)) };

        let call = StoredCall { refusal: error.clone(), refused: now, refusals: turn.refusals.clone(), ..call };
        turn.change_row(Table::DeadLetters.key(grain, &[&call.id]), RowChange::Set(call.encode_to_vec().into()))?;
        let StoredCall { sender, method, .. } = call;
        turn.events.push(CallEvent::DeadLettered { target: grain.clone(), sender, method, error });
        Ok(Admission::Passed(number))
    }

    /// Decides whether a subscribed `grain` handles a message of a live topic. `last` is the latest that its activation
    /// has admitted. It need not be stored, because the topic never repeats a message that may have run.
    pub fn admit_live(self, grain: &ClusterIdentity, last: &mut LiveNumber) -> Admission {
        let next = self.live.unwrap_or_default();
        let position = if last.epoch == next.epoch { last.number } else { 0 };
        if next.number <= position {
            return Admission::Passed(position);
        }
        if position < self.after {
            return Admission::Early;
        }
        *last = next;
        Admission::Run(self.into_handler_call(grain))
    }

    /// Whether the grain can [admit](Self::admit) the message without reading its stored position. `highest` is the
    /// highest position or message number that this activation has seen since it last found the grain subscribed.
    ///
    /// The first message of a delivery is new if its number is above the position, so an upper bound of the position is
    /// enough. `highest` is such a bound unless another writer has moved the position, which happens only for a
    /// deferred message. A first attempt that has not failed in this activation is deferred only once it is old, so the
    /// message must be recent.
    #[must_use]
    pub fn is_new_after(&self, highest: u64, now: u64) -> bool {
        let is_recent = now.abs_diff(self.entry.published) < wall_time::millis(SILENCE_TIMEOUT) / 2;
        self.attempt() == Attempt::First && self.after == 0 && self.entry.number > highest && is_recent
    }

    /// False for a probe and for a rejection.
    #[must_use]
    pub fn may_run_handler(&self) -> bool {
        self.rejection.is_none() && self.attempt() != Attempt::Probe
    }

    fn needs_deferral(&self, suspect_until: u64, now: u64) -> bool {
        let published = self.entry.published;
        match self.attempt() {
            Attempt::First => false,
            // It may have crashed the process of an earlier activation, so it needs an attempt marker.
            Attempt::Repeated => published <= suspect_until && poison::is_overdue(published, now),
            // An older member has discarded the call.
            Attempt::Probe => true,
        }
    }
}

impl DeferredMessage {
    /// Decides whether `grain`, at this position, still has to handle the message. If so, the turn moves the position.
    ///
    /// # Errors
    /// The turn is full.
    pub fn admit<S>(
        &self,
        grain: &ClusterIdentity,
        position: Option<u64>,
        turn: &mut Transaction<S>,
    ) -> Result<bool, Limit> {
        let is_next = position.is_some_and(|position| position < self.number);
        if is_next {
            turn.change_row(SubscriberKeys::new(grain, &self.topic).position, set_number(self.number))?;
        }
        Ok(is_next)
    }
}
