//! The send queue.
//!
//! Senders encode small frames into one batch, which the writer takes all at once. Large frames wait in a separate
//! queue, and each batch gets as many of their parts as [`Pacer`] allows. Bytes count against the limits until they are
//! written.

use std::collections::VecDeque;
use std::mem::{swap, take};

use bytes::Buf as _;
use tokio::time::Instant;

use super::pacer::Pacer;
use crate::frame::{
    Frame, FrameError, LargeBody, PART_SIZE, PREFIX, encode, encode_reply, large_reply, put_drop_parts, put_part,
    reply_len,
};
use crate::outcome::Outcome;

/// A larger buffer shrinks to this size after it is written.
const MAX_RETAINED_BYTES: usize = 1024 * 1024;

// The field order matters: queueing a frame writes `batch` and only reads the rest.
#[derive(Default)]
#[repr(C)]
pub(crate) struct SendQueue {
    batch: Batch,
    frame_limit: usize,
    /// The sequence number of `batch`, which equals the number of batches that the writer has taken.
    number: u64,
    /// The size of the batch that is being written.
    being_written: QueuedBytes,
    large: VecDeque<LargeFrame>,
    /// `None` once the connection is closing, because acknowledgements are no longer read.
    pacer: Option<Pacer>,
    /// The number of received parts that have not been acknowledged yet.
    parts_read: u32,
}

#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    frames: usize,
    load: QueuedBytes,
}

/// Queued bytes.
#[derive(Default, Clone, Copy)]
pub(crate) struct QueuedBytes {
    pub(crate) requests: usize,
    pub(crate) replies: usize,
}

/// Identifies a large frame by its direction and call id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FrameId {
    Call(u64),
    Reply(u64),
}

struct LargeFrame {
    frame_id: FrameId,
    rest: LargeBody,
    has_begun: bool,
}

impl SendQueue {
    pub(crate) fn new(frame_limit: usize) -> Self {
        Self { frame_limit, pacer: Some(Pacer::default()), ..Self::default() }
    }

    /// Returns the sequence number of the batch that is being filled.
    pub(crate) const fn batch(&self) -> u64 {
        self.number
    }

    pub(crate) const fn frames(&self) -> usize {
        self.batch.frames
    }

    /// Returns whether there is nothing to write now.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.batch.frames == 0 && self.parts_read == 0 && !self.may_send_part()
    }

    pub(crate) const fn small(&self) -> QueuedBytes {
        let queued = self.batch.load;
        let written = self.being_written;
        QueuedBytes { requests: queued.requests + written.requests, replies: queued.replies + written.replies }
    }

    pub(crate) fn large(&self) -> QueuedBytes {
        let mut load = QueuedBytes::default();
        for LargeFrame { frame_id, rest, .. } in &self.large {
            match frame_id {
                FrameId::Call(_) => load.requests += rest.remaining(),
                FrameId::Reply(_) => load.replies += rest.remaining(),
            }
        }
        load
    }

    /// Returns the time since which large frames have been waiting for an acknowledgement.
    pub(crate) fn waits_since(&self) -> Option<Instant> {
        if self.large.is_empty() {
            return None;
        }
        self.pacer.as_ref()?.waits_since()
    }

    /// Returns the buffer to append one frame to, and charges `counts_as` bytes to the request limit.
    pub(crate) const fn append(&mut self, counts_as: usize) -> &mut Vec<u8> {
        self.batch.load.requests += counts_as;
        self.batch.frames += 1;
        &mut self.batch.bytes
    }

    /// Queues a control frame. These are smaller than the minimum frame limit.
    pub(crate) fn push_control(&mut self, frame: &Frame) {
        let _ = self.push(frame);
    }

    #[inline]
    pub(crate) fn push_reply(&mut self, id: u64, outcome: &Outcome) {
        match outcome {
            Outcome::Response { message, data } if reply_len(message, data) <= self.frame_limit.min(PART_SIZE) => {
                self.batch.load.replies += PREFIX + reply_len(message, data);
                encode_reply(id, message, data, self.append(0));
            }
            other => self.push_other_reply(id, &other.clone().into_frame(id)),
        }
    }

    fn push_other_reply(&mut self, id: u64, frame: &Frame) {
        if let Some(rest) = large_reply(frame, self.frame_limit) {
            self.push_large(FrameId::Reply(id), rest);
            return;
        }
        let bytes = self.push(frame).or_else(|error| self.push(&Outcome::reply_too_large(error).into_frame(id)));
        self.batch.load.replies += bytes.unwrap_or_default();
    }

    pub(crate) fn push_large(&mut self, frame_id: FrameId, rest: LargeBody) {
        self.large.push_back(LargeFrame { frame_id, rest, has_begun: false });
    }

    /// Withdraws a large frame that has not been completely sent.
    pub(crate) fn withdraw(&mut self, frame_id: FrameId) -> bool {
        let Some(at) = self.large.iter().position(|large| large.frame_id == frame_id) else { return false };
        if self.large.remove(at).is_some_and(|large| large.has_begun) {
            put_drop_parts(self.append(0));
        }
        true
    }

    /// Queues an acknowledgement for `parts` more received parts.
    pub(crate) const fn acknowledge(&mut self, parts: u32) {
        self.parts_read += parts;
    }

    /// Handles the peer's acknowledgement of `parts` parts.
    pub(crate) fn acknowledged(&mut self, parts: u32, now: Instant) {
        if let Some(pacer) = &mut self.pacer {
            pacer.acknowledged(parts as usize, now);
        }
    }

    /// Swaps the batch with `buffer`. Calls `sent` for each large call whose last part is in the batch.
    pub(crate) fn take(&mut self, buffer: &mut Vec<u8>, mut sent: impl FnMut(u64, u64)) {
        // Large frames get at least half of the bandwidth.
        let bytes = 2 * self.batch.bytes.len();
        while self.may_send_part() && self.batch.bytes.len() <= bytes {
            if let Some(FrameId::Call(id)) = self.push_part() {
                sent(id, self.number);
            }
        }
        if self.parts_read > 0 {
            let parts = Frame::PartsRead(take(&mut self.parts_read));
            self.push_control(&parts);
        }

        swap(&mut self.batch.bytes, buffer);
        self.being_written = take(&mut self.batch.load);
        self.batch.frames = 0;
        self.number += 1;
    }

    /// Marks the last batch as written, and clears its buffer for reuse.
    pub(crate) fn written(&mut self, buffer: &mut Vec<u8>) {
        self.being_written = QueuedBytes::default();
        buffer.clear();
        buffer.shrink_to(MAX_RETAINED_BYTES);
    }

    /// Withdraws the large calls, and turns off pacing for the large replies.
    pub(crate) fn finish(&mut self) {
        self.pacer = None;
        while let Some(call) = self.large.iter().find(|large| matches!(large.frame_id, FrameId::Call(_))) {
            self.withdraw(call.frame_id);
        }
    }

    fn push(&mut self, frame: &Frame) -> Result<usize, FrameError> {
        let bytes = encode(frame, self.frame_limit, &mut self.batch.bytes)?;
        self.batch.frames += 1;
        Ok(bytes)
    }

    fn may_send_part(&self) -> bool {
        !self.large.is_empty() && self.pacer.as_ref().is_none_or(Pacer::has_room)
    }

    /// Queues the next part. Returns the frame's id if this was its last part.
    fn push_part(&mut self) -> Option<FrameId> {
        let large = self.large.front_mut()?;
        large.has_begun = true;
        if let Some(pacer) = &mut self.pacer {
            pacer.sent(Instant::now());
        }

        let is_last = put_part(&mut large.rest, &mut self.batch.bytes);
        if !is_last {
            return None;
        }
        self.large.pop_front().map(|large| large.frame_id)
    }
}
