//! The subscriber's side: its rows, and which message it may handle next.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::format::Published;
use crate::transaction::keys::{self, Table};
use crate::transaction::{CallEvent, Limit, RowChange, StoredCall, Transaction};

/// The rows of a grain for one topic. They form a collection that no user can name, so they are deleted with the grain.
///
/// They are separate because a turn subscribes without reading. The position outlives the subscription, so that a late
/// delivery is still recognised if the grain subscribes again.
#[derive(Debug, Clone)]
pub struct SubscriberKeys {
    /// Exists while the grain is subscribed.
    pub subscribed: Bytes,
    /// The number of the last message that the grain has handled.
    pub position: Bytes,
}

/// What a subscriber does with a [`Published`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "it is consumed at once")]
pub enum Admission {
    /// Runs this call in the turn.
    Run(StoredCall),
    /// Commits the turn, and answers that it has passed all messages up to this one.
    Passed(u64),
    /// Answers that an earlier message is missing.
    Early,
    /// Answers that it is not subscribed.
    Unsubscribed,
}

impl SubscriberKeys {
    /// The keys of a grain for a topic.
    #[must_use]
    pub fn new(grain: &ClusterIdentity, topic: &ClusterIdentity) -> Self {
        let key = |row| [&*keys::collection(grain, ""), topic.identity.as_bytes(), &[0, row]].concat().into();
        Self { subscribed: key(b'S'), position: key(b'P') }
    }

    /// The range of both rows.
    #[must_use]
    pub fn range(&self) -> Range<Bytes> {
        self.position.clone()..keys::after(&self.subscribed)
    }

    /// Records that the grain subscribes or unsubscribes.
    ///
    /// # Errors
    /// The turn is full.
    pub fn set_subscribed<S>(self, is_subscribed: bool, turn: &mut Transaction<S>) -> Result<(), Limit> {
        let change = if is_subscribed { RowChange::Set(Bytes::from_static(&[1])) } else { RowChange::Clear };
        turn.change_row(self.subscribed, change)
    }

    /// Finds the position in the rows of the [`range`](Self::range). `None` if the grain is not subscribed.
    #[must_use]
    pub fn position_in(&self, rows: &[(Bytes, Bytes)]) -> Option<u64> {
        let row = |wanted| rows.iter().find(|(key, _)| key == wanted).map(|(_, value)| &**value);
        row(&self.subscribed)?;
        Some(row(&self.position).map_or(0, number))
    }

    /// Like [`position_in`](Self::position_in), from the changes that are not stored yet, oldest first. `None` if the
    /// rows have to be read.
    pub fn pending_position<'a>(&self, batches: impl Iterator<Item = &'a BTreeMap<Bytes, RowChange>>) -> Option<u64> {
        // A turn that has moved the position has found the grain subscribed.
        batches.fold(None, |known, rows| match [rows.get(&self.subscribed), rows.get(&self.position)] {
            [Some(RowChange::Clear), _] => None,
            [_, Some(RowChange::Set(position))] => Some(number(position)),
            _ => known,
        })
    }
}

fn number(value: &[u8]) -> u64 {
    value.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

impl Published {
    /// Decides whether `grain`, at this position, handles the message. If so, the turn moves the position.
    ///
    /// # Errors
    /// The turn is full.
    pub fn admit<S>(
        self,
        grain: &ClusterIdentity,
        position: Option<u64>,
        now: u64,
        turn: &mut Transaction<S>,
    ) -> Result<Admission, Limit> {
        let Self { topic, entry, after, method, argument, rejection } = self;
        match position {
            None => return Ok(Admission::Unsubscribed),
            Some(position) if entry.number <= position => return Ok(Admission::Passed(position)),
            Some(position) if position < after => return Ok(Admission::Early),
            Some(_) => {}
        }

        let key = SubscriberKeys::new(grain, &topic).position;
        let number = entry.number.to_be_bytes();
        turn.change_row(key, RowChange::Set(number.to_vec().into()))?;

        let id = u128::from_be_bytes(StoredCall::new(grain, &topic.identity, number.to_vec().into(), 0).hash());
        let arguments: Vec<u8> = [b"{\"", argument.as_bytes(), b"\":", &entry.message, b"}"].concat();
        let call = StoredCall::new(grain, &method, arguments.into(), id);
        let call = StoredCall { sent: entry.published, metadata: entry.metadata, sender: Some(topic), ..call };
        let Some(error) = rejection else { return Ok(Admission::Run(call)) };

        let call = StoredCall { refusal: error.clone(), refused: now, ..call };
        turn.change_row(Table::DeadLetters.key(grain, &[&call.id]), RowChange::Set(call.encode_to_vec().into()))?;
        turn.events.push(CallEvent::DeadLettered { target: grain.clone(), sender: call.sender, method, error });
        Ok(Admission::Passed(entry.number))
    }
}
