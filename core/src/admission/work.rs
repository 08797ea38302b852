//! What the controller knows about an item of work and its permit.

use crate::time::Timestamp;

/// A duration, or a time since the origin, in microseconds. Each commit does arithmetic on several of them.
pub(crate) type Micros = u64;

/// See [`TARGET`](super::TARGET).
pub(super) const TARGET_MICROS: Micros = 500_000;

/// For its target, work with a longer timeout or with none is treated like a call with this one.
pub(super) const LONG_TIMEOUT: u32 = 5_000_000;

/// Work that needs the storage backend.
#[derive(Debug, Clone, Copy)]
pub struct Work<'a> {
    /// The kind of its grain.
    pub kind: &'a str,
    /// Its method, or the name of an activity of the library.
    pub method: &'a str,
    /// Identifies the two.
    pub id: MethodId,
    /// Its origin.
    pub class: Class,
    /// Only work with a deadline is ever shed.
    pub deadline: Option<Deadline>,
    /// It writes nothing, so its latency says nothing about that of commits.
    pub is_read: bool,
    /// Its call has passed [`Admission::sheds`](super::Admission::sheds), and has begun. So it keeps its place in a
    /// full queue.
    pub is_admitted: bool,
}

/// The origin of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// A direct call, a one-way message or a tick.
    Call,
    /// An activation for a caller.
    Activation,
    /// Work that no caller outside the library waits for.
    Background,
    /// An activation for such work, or the commit that lets the memory budget end one. It takes turns with the other
    /// activations, and leaves the share of background work to its commits.
    BackgroundActivation,
}

/// The interval during which a caller waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadline {
    pub(super) begin: Micros,
    pub(super) end: Micros,
}

/// How work has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkOutcome {
    /// The backend has stored its commit, or has answered its read.
    Succeeded {
        /// The size of that commit.
        rows: u16,
    },
    /// It was an attempt of an atomic call, and was aborted during a
    /// [lasting scheduling delay](super::cpu::CpuMonitor::has_lasting_delay). The member has admitted so many calls
    /// that they mostly wait for each other. So this earns no permit, and shows that calls exceed the capacity.
    ///
    /// Neither sign is enough alone. One stuck grain causes aborts, and other tasks can cause the delay.
    Thrashing,
    /// It has failed otherwise, or has needed no commit.
    Other,
}

/// The hash of a kind and a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MethodId(u64);

/// A permit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Grant {
    pub(super) queue: QueueId,
    /// Its position among the grants of that queue.
    pub(super) number: u64,
    pub(super) began: Micros,
    /// The timeout that decides the target for its latency, in microseconds.
    pub(super) timeout: u32,
    pub(super) is_read: bool,
    /// Its queue had no backlog when it began.
    pub(super) is_prompt: bool,
    /// It is for background work without a deadline.
    pub may_delay_commit: bool,
}

/// A request that is queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaiterId {
    pub(super) queue: QueueId,
    pub(super) number: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueueId(u64);

impl Class {
    #[inline]
    pub(super) const fn has_caller(self) -> bool {
        matches!(self, Self::Call | Self::Activation)
    }
}

impl Work<'_> {
    /// Calls or activations whose timeouts differ by a factor of four have different queues. A batch program then
    /// neither delays interactive calls, nor is shed because of them.
    ///
    /// Queries with timeouts up to about 8 s share one queue. A retry or a later part of an atomic call has only the
    /// rest of its timeout. A separate queue would give it more permits for the same connections.
    #[inline]
    pub(super) fn queue(&self) -> QueueId {
        let deadline = self.deadline.filter(|_| self.class.has_caller());
        let shortest = if self.is_read && self.class == Class::Call { LONG_TIMEOUT.into() } else { 2 };
        let magnitude = deadline.map_or(0, |deadline| deadline.timeout().max(shortest).ilog2().div_ceil(2));
        QueueId(self.id.0 ^ (u64::from(magnitude) << 2 | self.class as u64))
    }
}

impl Deadline {
    /// `begin` is the time at which the caller began to wait, as far as this member knows.
    #[inline]
    #[must_use]
    pub const fn new(begin: Timestamp, end: Timestamp) -> Self {
        Self { begin: micros(begin), end: micros(end) }
    }

    #[inline]
    pub(super) const fn timeout(self) -> Micros {
        self.end.saturating_sub(self.begin)
    }

    /// Whether work with this latency is unlikely to be answered in time.
    pub(super) fn is_too_close(self, now: Micros, latency: Micros) -> bool {
        self.is_closer_than(now, latency * 3 / 2)
    }

    /// Whether less than `time` is left. A call that has just arrived gets its chance.
    pub(super) fn is_closer_than(self, now: Micros, time: Micros) -> bool {
        let most_of_timeout = self.timeout() - self.timeout() / 4;
        now + time.min(most_of_timeout) > self.end
    }
}

impl MethodId {
    /// The driver chooses the hash function.
    #[inline]
    #[must_use]
    pub const fn new(hash: u64) -> Self {
        Self(hash)
    }

    /// Its bit in [`Admission::limited`](super::Admission::limited), which it shares with other methods.
    #[inline]
    #[must_use]
    pub const fn bit(self) -> u64 {
        1 << (self.0 % 64)
    }
}

impl Grant {
    #[inline]
    pub(super) const fn latency(self, now: Micros) -> Micros {
        now - self.began
    }
}

#[inline]
pub(crate) const fn micros(time: Timestamp) -> Micros {
    let time = time.since_origin();
    time.as_secs().saturating_mul(1_000_000).saturating_add(time.subsec_micros() as u64)
}
