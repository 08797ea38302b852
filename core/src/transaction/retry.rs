//! Handles an unsuccessful durable call: a retry with backoff, its fallback, or a dead letter.

use alloc::string::String;

use bytes::Bytes;

use super::changes::{Changes, Entry, Stored};
use super::outcome::CallEvent;
use super::stored::child::job_name;
use super::stored::commit::RowChange;
use super::stored::format::{Sequence, StoredCall, encoded};
use super::stored::keys::Table;
use super::stored::subscription::{self, DeferredMessage, SubscriberKeys};
use crate::wall_time;
use crate::work::poison::MAX_DEATHS;
use crate::work::retry::{backoff, has_expired, has_message_expired};

/// The length to which the stored error of a retried call is truncated.
const MAX_ERROR_BYTES: usize = 1_000;

pub(crate) fn truncated(error: &str) -> &str {
    error.get(..error.floor_char_boundary(MAX_ERROR_BYTES)).unwrap_or_default()
}

/// Whether the call has a fallback, and had waited for a day at this time.
pub(super) fn is_expired(call: &StoredCall, time: u64) -> bool {
    call.has_fallback() && has_expired(call.waits_since(), time)
}

/// Moves a failed call to the schedule of its target, so that it does not block later calls.
pub(super) fn fail(changes: &mut Changes, entry: &Entry, error: String, now: u64, sequence: Sequence) -> CallEvent {
    let is_too_old = |message: DeferredMessage| has_message_expired(message.published, entry.call.failures, now);
    if is_expired(&entry.call, now) || DeferredMessage::of(&entry.call).is_some_and(is_too_old) {
        return reject(changes, entry, error, now);
    }

    let mut call = entry.call.clone();
    call.failures = call.failures.saturating_add(1);
    let backoff = backoff(&call.id, call.failures);
    call.set_own_error(truncated(&error));
    call.next = wall_time::after(now, backoff);
    call.sequence = Some(sequence);
    call.running_on = Bytes::new();

    let target = call.target();
    // A scheduled call keeps its key, so that it can still be cancelled.
    let key = if entry.is_scheduled() { entry.key.clone() } else { Table::Schedule.key(&target, &[&call.id]) };
    let method = DeferredMessage::of(&call).map_or_else(|| call.method.clone(), |message| message.method);
    changes.remove(entry);
    changes.schedule(key, Stored::Read(None), call);
    CallEvent::Retried { target, method, error, backoff }
}

/// Replaces a call by its fallback, or else by a dead letter.
pub(super) fn reject(changes: &mut Changes, entry: &Entry, error: String, now: u64) -> CallEvent {
    changes.finish(entry);
    let mut call = StoredCall { successor: None, ..entry.call.clone() };
    if let Some(message) = DeferredMessage::of(&call) {
        pass_message(changes, &call, &message, now);
        call = message.handler_call(call);
    }
    let (replacement, event) = replace(call, error, now);
    match replacement {
        Replacement::Fallback(call) => changes.send(&call),
        Replacement::DeadLetter(key, row) => changes.put(key, row),
    }
    event
}

/// Lets a subscription continue after a rejected message.
fn pass_message(changes: &mut Changes, call: &StoredCall, message: &DeferredMessage, now: u64) {
    let grain = call.target();
    let keys = SubscriberKeys::new(&grain, &message.topic);
    // A poison message is rejected without a turn, which would have read the position.
    let key = if call.deaths >= MAX_DEATHS { keys.skipped() } else { keys.position };
    changes.put(key, subscription::set_number(message.number));
    changes.send(&subscription::resumption(grain, message, call.failures, now));
}

/// What is stored in place of a rejected call.
#[expect(clippy::large_enum_variant, reason = "it is consumed at once")]
pub(super) enum Replacement {
    Fallback(StoredCall),
    DeadLetter(Bytes, RowChange),
}

pub(super) fn replace(mut call: StoredCall, error: String, now: u64) -> (Replacement, CallEvent) {
    let target = call.target();
    let method = job_name(&call.method).into();
    if let Some(answer) = call.answer(call.failure(truncated(&error)), now) {
        return (Replacement::Fallback(answer), CallEvent::FellBack { target, method, error });
    }
    if let Some(or) = call.or.take() {
        let StoredCall { traceparent, trace, sender, .. } = call;
        let fallback = StoredCall { sent: now, traceparent, trace, sender, ..*or };
        return (Replacement::Fallback(fallback), CallEvent::FellBack { target, method, error });
    }

    call.refusal = error.clone();
    call.refused = now;
    call.running_on = Bytes::new();
    // A late commit of an earlier retry must fail, or it would remove an answer that is a success by now.
    let time = now.to_be_bytes();
    let revision: &[u8] = if call.refusals.is_empty() { &[] } else { &time };
    let key = Table::DeadLetters.key(&target, &[&call.id, revision]);
    let row = Replacement::DeadLetter(key, RowChange::Set(encoded(&call)));
    (row, CallEvent::DeadLettered { target, sender: call.sender, method, error })
}
