//! What waits to be written.
//!
//! Senders encode short frames into one batch, which the writer takes whole. Long ones wait beside it, and each batch
//! gets as many of their parts as the [`Pace`] allows. Bytes count against their bound until they are written.

use std::collections::VecDeque;
use std::mem::{swap, take};

use bytes::Buf as _;
use tokio::time::Instant;

use super::pace::Pace;
use crate::Outcome;
use crate::frame::{
    Frame, FrameError, Long, PART_SIZE, PREFIX, encode, encode_reply, long_reply, put_drop_parts, put_part, reply_len,
};

/// A larger buffer is cut to this size after its write.
const KEEP_UP_TO: usize = 1024 * 1024;

// Each frame writes the batch, and only reads the rest.
#[derive(Default)]
#[repr(C)]
pub(super) struct SendQueue {
    batch: Batch,
    frame_limit: usize,
    /// The number of `batch`: how many the writer has taken.
    number: u64,
    /// Of the batch that is being written.
    in_writing: Load,
    long: VecDeque<LongFrame>,
    /// None once the connection closes: confirmations are not read any more.
    pace: Option<Pace>,
    /// Parts of the peer that were read, of which it was not told yet.
    parts_read: u32,
}

#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    frames: usize,
    load: Load,
}

/// Bytes that wait.
#[derive(Default, Clone, Copy)]
pub(super) struct Load {
    pub(super) requests: usize,
    pub(super) answers: usize,
}

/// What a long frame belongs to, by its id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Of {
    Call(u64),
    Answer(u64),
}

struct LongFrame {
    of: Of,
    rest: Long,
    has_begun: bool,
}

impl SendQueue {
    pub(super) fn new(frame_limit: usize) -> Self {
        Self { frame_limit, pace: Some(Pace::default()), ..Self::default() }
    }

    /// The number of the batch that is being filled.
    pub(super) const fn batch(&self) -> u64 {
        self.number
    }

    pub(super) const fn frames(&self) -> usize {
        self.batch.frames
    }

    /// Whether there is nothing to write now.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.batch.frames == 0 && self.parts_read == 0 && !self.may_send_part()
    }

    pub(super) const fn short(&self) -> Load {
        let (queued, written) = (self.batch.load, self.in_writing);
        Load { requests: queued.requests + written.requests, answers: queued.answers + written.answers }
    }

    pub(super) fn long(&self) -> Load {
        let mut load = Load::default();
        for LongFrame { of, rest, .. } in &self.long {
            *if matches!(of, Of::Call(_)) { &mut load.requests } else { &mut load.answers } += rest.remaining();
        }
        load
    }

    /// Since when long frames wait for the peer to read.
    pub(super) fn waits_since(&self) -> Option<Instant> {
        self.long.front().and(self.pace.as_ref()?.waits_since())
    }

    /// The buffer to which one frame is to be appended, which counts as so many bytes of requests.
    pub(super) const fn append(&mut self, counts_as: usize) -> &mut Vec<u8> {
        self.batch.load.requests += counts_as;
        self.batch.frames += 1;
        &mut self.batch.bytes
    }

    /// Adds a frame of the connection itself. These are shorter than the least frame limit.
    pub(super) fn push_own(&mut self, frame: &Frame) {
        drop(self.push(frame));
    }

    #[inline]
    pub(super) fn push_answer(&mut self, id: u64, outcome: &Outcome) {
        match outcome {
            Outcome::Response { message, data } if reply_len(message, data) <= self.frame_limit.min(PART_SIZE) => {
                self.batch.load.answers += PREFIX + reply_len(message, data);
                encode_reply(id, message, data, self.append(0));
            }
            other => self.push_other_answer(id, &other.clone().into_frame(id)),
        }
    }

    fn push_other_answer(&mut self, id: u64, frame: &Frame) {
        if let Some(rest) = long_reply(frame, self.frame_limit) {
            return self.push_long(Of::Answer(id), rest);
        }
        let bytes = self.push(frame).or_else(|error| self.push(&Outcome::reply_too_large(error).into_frame(id)));
        self.batch.load.answers += bytes.unwrap_or_default();
    }

    pub(super) fn push_long(&mut self, of: Of, rest: Long) {
        self.long.push_back(LongFrame { of, rest, has_begun: false });
    }

    /// Takes back a long frame that was not sent to its end.
    pub(super) fn take_back(&mut self, of: Of) -> bool {
        let Some(at) = self.long.iter().position(|long| long.of == of) else { return false };
        if self.long.remove(at).is_some_and(|long| long.has_begun) {
            put_drop_parts(self.append(0));
        }
        true
    }

    /// Tells the peer that so many more parts of its long frames were read.
    pub(super) const fn confirm(&mut self, parts: u32) {
        self.parts_read += parts;
    }

    /// The peer has read so many parts.
    pub(super) fn confirmed(&mut self, parts: u32, now: Instant) {
        if let Some(pace) = &mut self.pace {
            pace.arrived(parts as usize, now);
        }
    }

    /// Takes the batch in exchange for a buffer. `sent` is told of each long call whose last part is in it.
    pub(super) fn take(&mut self, buffer: &mut Vec<u8>, mut sent: impl FnMut(u64, u64)) {
        // Long frames get at least half of what is sent.
        let bytes = 2 * self.batch.bytes.len();
        while self.may_send_part() && self.batch.bytes.len() <= bytes {
            if let Some(Of::Call(id)) = self.push_part() {
                sent(id, self.number);
            }
        }
        if self.parts_read > 0 {
            let parts = Frame::PartsRead(take(&mut self.parts_read));
            self.push_own(&parts);
        }
        swap(&mut self.batch.bytes, buffer);
        (self.in_writing, self.batch.frames) = (take(&mut self.batch.load), 0);
        self.number += 1;
    }

    /// The batch that was taken is written, and its buffer is ready for the next.
    pub(super) fn written(&mut self, buffer: &mut Vec<u8>) {
        self.in_writing = Load::default();
        buffer.clear();
        buffer.shrink_to(KEEP_UP_TO);
    }

    /// Takes back the long calls, and lets the long answers go without a pause.
    pub(super) fn finish(&mut self) {
        self.pace = None;
        while let Some(call) = self.long.iter().map(|long| long.of).find(|of| matches!(of, Of::Call(_))) {
            self.take_back(call);
        }
    }

    fn push(&mut self, frame: &Frame) -> Result<usize, FrameError> {
        let bytes = encode(frame, self.frame_limit, &mut self.batch.bytes)?;
        self.batch.frames += 1;
        Ok(bytes)
    }

    fn may_send_part(&self) -> bool {
        !self.long.is_empty() && self.pace.as_ref().is_none_or(Pace::has_room)
    }

    /// Returns the frame of which it was the last part.
    fn push_part(&mut self) -> Option<Of> {
        let long = self.long.front_mut()?;
        long.has_begun = true;
        if let Some(pace) = &mut self.pace {
            pace.sent(Instant::now());
        }
        put_part(&mut long.rest, &mut self.batch.bytes).then(|| self.long.pop_front())?.map(|long| long.of)
    }
}
