use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_messages::Payload;
use prost::Message;
use smol_str::SmolStr;
use tokio::sync::oneshot;

use super::{Cause, Changes, Commits, StoredCall, rows, scan};
use crate::call::{Envelope, ErrorCode, GrainError, Origin, ReplyTo};
use crate::metrics::Metrics;
use crate::storage::{RowChange, StorageError, milliseconds};
use crate::timer::since_1970;

/// Calls that are handled in one commit, at most. One that fails delays the others.
pub(super) const TOGETHER: usize = 128;

/// Calls for later whose times an activation remembers.
const TIMES: usize = 1_000;

/// A call that has waited for longer is marked before it begins: it may have ended the process.
const SUSPICIOUS: Duration = Duration::from_secs(1);

/// How often a process may end with a call, before that counts as a refusal.
const DEATHS: u32 = 8;

/// The pause after the first failure of a call. It doubles with each one.
const PAUSE: Duration = Duration::from_secs(1);

/// The longest pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// How long a call is tried that has another one for the case that it is refused.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Tells a grain to look for stored calls.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Due {
    /// Of its schedule. Its queue is always read.
    #[prost(message, repeated, tag = "1")]
    pub(crate) calls: Vec<DueCall>,
}

/// Sorts by time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct DueCall {
    #[prost(uint64, tag = "1")]
    pub(crate) time: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) hash: Bytes,
}

/// How an activation reads its stored calls.
#[derive(Default)]
pub(super) struct Queue {
    /// A task reads them.
    is_read: bool,
    /// There may be more than it has seen.
    again: bool,
    due: BTreeSet<DueCall>,
    /// Rows of the schedule that turns have changed while their calls had been read.
    changed: BTreeSet<Bytes>,
    /// When the calls are due that this activation has sent for later, by their hash. So it can take away the row of
    /// the old time when one is sent again; another activation leaves that row until its time has come.
    times: BTreeMap<Bytes, u64>,
}

impl Queue {
    /// Notes the new time of a call, or that it does not wait any more, and returns the old one.
    pub(super) fn set_time(&mut self, hash: &[u8], time: Option<u64>) -> Option<u64> {
        match time.filter(|_| self.times.len() < TIMES) {
            Some(time) => self.times.insert(Bytes::copy_from_slice(hash), time),
            None => self.times.remove(hash),
        }
    }

    /// Notes that a turn has changed a row of the schedule.
    pub(super) fn change(&mut self, row: &Bytes) {
        if self.is_read {
            self.changed.insert(row.clone());
        }
    }

    /// Whether a call was cancelled, or moved, after it was read.
    pub(super) fn is_void(&self, rows: &[(Bytes, RowChange)]) -> bool {
        !self.changed.is_empty() && rows.iter().any(|(row, _)| self.changed.contains(row))
    }
}

/// A stored call that was read.
struct Found {
    call: StoredCall,
    /// Its place in the schedule if it fails.
    place: Bytes,
    /// What changes when it was handled.
    rows: Vec<(Bytes, RowChange)>,
    mark: Bytes,
    /// An activation has begun with it, and ended before it knew the outcome.
    is_marked: bool,
}

impl Commits {
    /// Looks for stored calls, and lets the grain handle them.
    pub(super) fn look(self: &Arc<Self>, due: Due) {
        let queue = &mut self.lock().queue;
        queue.due.extend(due.calls);
        queue.again = true;
        if !replace(&mut queue.is_read, true) {
            self.cluster.life().runtime.spawn(Arc::clone(self).read());
        }
    }

    async fn read(self: Arc<Self>) {
        // The first commit of an activation has one call, so that one that always fails is found.
        let mut together = 1;
        loop {
            let due = {
                let queue = &mut self.lock().queue;
                queue.changed.clear();
                if !replace(&mut queue.again, false) && together == 0 || self.is_over() {
                    queue.is_read = false;
                    return;
                }
                take(&mut queue.due)
            };
            let handled = self.handle(due, together.max(1)).await.unwrap_or_else(|error| {
                tracing::warn!(identity = %self.grain, %error, "stored calls wait");
                0
            });
            together = if handled == 0 { 0 } else { (together.max(1) * 2).min(TOGETHER) };
        }
    }

    /// Handles what is due, and some calls of the queue. Returns how many there were; 0 if the activation ends.
    async fn handle(self: &Arc<Self>, due: BTreeSet<DueCall>, together: usize) -> Result<usize, StorageError> {
        let (mut calls, mut running) = (Vec::new(), Vec::new());
        if !due.is_empty() {
            // Turns that have ended may have cancelled them.
            self.store(Changes::default()).await;
        }
        for call in due {
            if self.is_over() {
                return Ok(0);
            }
            calls.extend(self.scheduled(call).await?);
        }
        calls.extend(self.queued(together).await?);
        let count = calls.len();
        for (index, found) in calls.into_iter().enumerate() {
            let waited = since_1970().saturating_sub(Duration::from_millis(found.call.next.max(found.call.sent)));
            let is_suspect = found.call.failures > 0 || (together == 1 && index == 0 && waited > SUSPICIOUS);
            let Some(handled) = self.begin(found, is_suspect).await else { return Ok(0) };
            if is_suspect {
                // Others must not be marked beside it.
                drop(handled.await);
            } else {
                running.push(handled);
            }
        }
        for handled in running {
            // Nothing is ever sent: it ends when the commit has ended.
            drop(handled.await);
        }
        Ok(count)
    }

    /// The first calls of the queue.
    async fn queued(&self, limit: usize) -> Result<Vec<Found>, StorageError> {
        let queue = rows::queue(&self.grain);
        // A call may have a mark behind it.
        let rows = scan(&*self.storage, queue.clone()..rows::end_of(&queue), 2 * limit).await?;
        let (mut rows, mut found) = (rows.into_iter().peekable(), Vec::new());
        while let Some((row, call)) = rows.next() {
            let (call, mark) = (StoredCall::read(call)?, rows::mark(&row));
            let is_marked = rows.next_if(|(next, _)| *next == mark).is_some();
            let place = call.id.clone();
            found.push(Found { call, place, rows: vec![(row, RowChange::Remove)], mark, is_marked });
        }
        found.truncate(limit);
        Ok(found)
    }

    /// A call of the schedule that is due. One to another grain goes into its queue.
    async fn scheduled(self: &Arc<Self>, DueCall { time, hash }: DueCall) -> Result<Option<Found>, StorageError> {
        let (row, due) = (rows::scheduled(&self.grain, &hash), rows::due(&self.grain, time, &hash));
        let mark = rows::mark(&row);
        let mut found = scan(&*self.storage, row.clone()..rows::after(&mark), 2).await?.into_iter();
        let call = match found.next() {
            Some((found, call)) if found == row => Some(StoredCall::read(call)?).filter(|call| call.next == time),
            _ => None,
        };
        let Some(call) = call else {
            // It was cancelled, or has another time.
            self.store(Changes { rows: vec![(due, RowChange::Clear)], ..Changes::default() }).await;
            return Ok(None);
        };
        let (is_marked, target) = (found.next().is_some(), call.target());
        let mut rows = vec![(row, RowChange::Clear), (due, RowChange::Remove)];
        if target == *self.grain {
            return Ok(Some(Found { call, place: hash, rows, mark, is_marked }));
        }
        rows.push((rows::queue(&target), RowChange::Append(call.encode_to_vec().into())));
        self.store(Changes { rows, wakes: vec![target], ..Changes::default() }).await;
        Ok(None)
    }

    /// Lets the grain handle a call, which is marked before if it is suspect. None if the activation ends.
    async fn begin(self: &Arc<Self>, found: Found, is_suspect: bool) -> Option<oneshot::Receiver<()>> {
        let Found { mut call, place, mut rows, mark, is_marked } = found;
        let (handled, known) = oneshot::channel();
        if is_marked {
            rows.push((mark, RowChange::Clear));
            call.deaths += 1;
            let code = if call.deaths < DEATHS { ErrorCode::Internal } else { ErrorCode::Other("DEADLY".into()) };
            let error = GrainError::new(code, "its process has ended while it was handled");
            let mut changes = Changes { rows, ..Changes::default() };
            failed(call, &place, &error, &self.cluster.life().metrics, &mut changes);
            return self.store(changes).await.then_some(known);
        }
        if is_suspect {
            rows.push((mark.clone(), RowChange::Clear));
            let rows = vec![(mark, RowChange::Set(Bytes::new()))];
            if !self.store(Changes { rows, ..Changes::default() }).await {
                return None;
            }
        }
        let (message, data) = (SmolStr::new(&call.method), Payload::from(call.message.clone()));
        let envelope = Envelope { message, data, origin: Origin::traced(&call.traceparent), reply: ReplyTo::default() };
        self.line_up(Cause::Stored { call: Box::new(call), place, rows, _handled: handled }, envelope).then_some(known)
    }
}

/// What becomes of a call that has failed: it is tried again later, at this place of the schedule, or it was refused.
/// Then the call is sent that it has for this case, or it is set aside.
pub(super) fn failed(mut call: StoredCall, place: &[u8], error: &GrainError, metrics: &Metrics, changes: &mut Changes) {
    let (now, target) = (milliseconds(since_1970()), call.target());
    let is_given_up = call.or.is_some() && now.saturating_sub(call.sent.max(call.due)) > milliseconds(DAY);
    if !error.is_final() && !is_given_up {
        metrics.failed_stored_calls.add_one();
        call.failures += 1;
        let pause = PAUSE.saturating_mul(1 << (call.failures - 1).min(16)).min(LONGEST_PAUSE);
        call.next = now + milliseconds(pause);
        tracing::warn!(%target, method = call.method, %error, ?pause, "a stored call has failed, and is tried again");
        let (row, due) = (rows::scheduled(&target, place), rows::due(&target, call.next, place));
        changes.rows.push((row, RowChange::Set(call.encode_to_vec().into())));
        changes.rows.push((due, RowChange::Set(Bytes::new())));
        return;
    }
    metrics.refused_stored_calls.add_one();
    if let Some(or) = call.or.take() {
        return StoredCall { sent: now, traceparent: call.traceparent, ..*or }.append(changes);
    }
    tracing::error!(%target, method = call.method, %error, "a stored call was refused, and is set aside");
    (call.refusal, call.refused) = (error.to_string(), now);
    changes.rows.push((rows::refused(&call), RowChange::Set(call.encode_to_vec().into())));
}
