//! Decides when a member sheds new calls because it is short of CPU.
//!
//! Such a member has its backlog in the run queue of its runtime, where no permit limits it. Calls wait there before
//! they begin and again at each step, and so do the tasks of the storage backend.
//!
//! # Rules
//! 1. Each tick spawns a probe. The *scheduling delay* is the age of the oldest probe that no later one has passed.
//! 2. A *shortage* begins if calls are dropped while that delay is a tenth of the default timeout, or if the run queue
//!    still grows at half of it. Neither holds for a burst that fits its deadline, a fixed number of callers or a
//!    blocked runtime.
//! 3. In a shortage, new calls are shed while the delay exceeds a threshold. That falls while calls are shed, and rises
//!    while the run queue is empty. It also rises above a delay that shedding does not reduce, because other tasks
//!    cause it.
//! 4. A shortage ends after some seconds without shedding.
//!
//! Time is the sum of the intervals between ticks, so a pause of the whole process does not count.

#[cfg(test)]
mod tests;

use core::mem::take;
use core::time::Duration;

const IDLE_INTERVAL: Duration = Duration::from_millis(250);
const SHORTAGE_INTERVAL: Duration = Duration::from_millis(10);

const MIN_THRESHOLD: Duration = Duration::from_millis(10);

/// The factors for the threshold at a tick. In balance, the run queue is empty for a tenth of the time of shedding.
const FALL: f32 = 0.99;
const RISE: f32 = 1.1;

/// A shorter default timeout counts as this, because a healthy machine can have a delay of a fraction of it.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A shortage ends after this time without shedding.
const CALM: Duration = Duration::from_secs(5);

/// Shedding has to reduce the delay by a quarter within this many passes through the run queue.
const TRIAL_PASSES: u32 = 4;

/// A run queue has grown if it is longer by a quarter and by this many tasks.
const MIN_GROWTH: usize = 64;

/// Measures the scheduling delay of a member.
#[derive(Debug)]
pub struct CpuMonitor {
    timeout: Duration,
    now: Duration,
    /// The tick of the newest probe that has run.
    probed: Duration,
    /// The length of the run queue when the delay reached a quarter of the timeout.
    queued_at_first: Option<usize>,
    shortage: Option<Shortage>,
}

/// What the driver observes at a tick.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The length of the run queue.
    pub queued: usize,
    /// The runtime has run a task since the last tick.
    pub has_progressed: bool,
    /// Since then, a call was dropped from a queue without having run.
    pub has_dropped_call: bool,
}

/// Passes through the run queue, and then to [`CpuMonitor::probe_has_run`].
#[derive(Debug, Clone, Copy)]
pub struct Probe(Duration);

#[derive(Debug)]
struct Shortage {
    threshold: Duration,
    calm_since: Duration,
    trial: Option<Trial>,
}

/// An uninterrupted period of shedding. It is divided into passes through the whole run queue.
#[derive(Debug, Default)]
struct Trial {
    passes: u32,
    pass_began: Duration,
    longest_pass: Duration,
}

impl CpuMonitor {
    /// `timeout` is the default timeout of a call.
    #[must_use]
    pub fn new(timeout: Duration) -> Self {
        Self {
            timeout: timeout.max(MIN_TIMEOUT),
            now: Duration::ZERO,
            probed: Duration::ZERO,
            queued_at_first: None,
            shortage: None,
        }
    }

    /// The time until the next tick.
    #[must_use]
    pub const fn interval(&self) -> Duration {
        if self.is_short() { SHORTAGE_INTERVAL } else { IDLE_INTERVAL }
    }

    /// Advances the time by the [interval](Self::interval).
    pub fn tick(&mut self, sample: Sample) -> Probe {
        self.now += self.interval();
        if self.is_short() {
            self.advance_shortage();
        } else if self.detects_shortage(sample) {
            self.queued_at_first = None;
            self.shortage = Some(Shortage { threshold: MIN_THRESHOLD, calm_since: self.now, trial: None });
        }
        Probe(self.now)
    }

    /// Records that a probe has reached the front of the run queue.
    pub fn probe_has_run(&mut self, Probe(spawned): Probe) {
        self.probed = self.probed.max(spawned);
        if !self.sheds()
            && let Some(shortage) = &mut self.shortage
        {
            shortage.trial = None;
        }
    }

    /// Whether the member is in a shortage.
    #[must_use]
    pub const fn is_short(&self) -> bool {
        self.shortage.is_some()
    }

    /// Whether new calls are shed now, unless they have a [long timeout](Self::long_timeout).
    #[must_use]
    pub fn sheds(&self) -> bool {
        self.shortage.as_ref().is_some_and(|shortage| self.delay() > shortage.threshold)
    }

    /// A call with this timeout can wait. As for permits, a batch program is not shed because of interactive calls.
    #[must_use]
    pub const fn long_timeout(&self) -> Duration {
        self.timeout.saturating_mul(4)
    }

    const fn delay(&self) -> Duration {
        self.now.saturating_sub(self.probed).saturating_sub(self.interval())
    }

    /// A call passes through the run queue several times, so this delay puts it at risk.
    fn harmful_delay(&self) -> Duration {
        self.timeout / 10
    }

    fn detects_shortage(&mut self, sample: Sample) -> bool {
        let delay = self.delay();
        self.queued_at_first = self.queued_at_first.or(Some(sample.queued)).filter(|_| delay >= self.timeout / 4);
        let has_grown = self.queued_at_first.is_some_and(|first| sample.queued > first + first / 4 + MIN_GROWTH);
        let keeps_growing = has_grown && delay >= self.timeout / 2;
        let fails_calls = sample.has_dropped_call && delay >= self.harmful_delay();
        sample.has_progressed && (fails_calls || keeps_growing)
    }

    fn advance_shortage(&mut self) {
        let delay = self.delay();
        let harmful = self.harmful_delay();
        let Some(shortage) = &mut self.shortage else { return };
        // Otherwise the next shortage would begin at once, and have to find the threshold again.
        if delay > shortage.threshold || delay >= harmful {
            shortage.calm_since = self.now;
        }
        if delay > shortage.threshold {
            shortage.keep_shedding(self.now, self.probed);
        } else if delay.is_zero() {
            shortage.threshold = shortage.threshold.mul_f32(RISE).min(harmful);
        }
        self.shortage.take_if(|shortage| self.now >= shortage.calm_since + CALM);
    }
}

impl Shortage {
    fn keep_shedding(&mut self, now: Duration, probed: Duration) {
        self.threshold = self.threshold.mul_f32(FALL).max(MIN_THRESHOLD);
        let trial = self.trial.get_or_insert(Trial { pass_began: now, ..Trial::default() });
        if let Some(remaining) = trial.advance(now, probed) {
            self.threshold = self.threshold.max(2 * remaining);
            self.trial = None;
        }
    }
}

impl Trial {
    /// Returns the delay if it has stopped falling.
    fn advance(&mut self, now: Duration, probed: Duration) -> Option<Duration> {
        if probed < self.pass_began {
            return None;
        }
        let pass = now.saturating_sub(self.pass_began);
        self.passes += 1;
        self.pass_began = now;
        self.longest_pass = self.longest_pass.max(pass);
        let longest = self.passes.is_multiple_of(TRIAL_PASSES).then(|| take(&mut self.longest_pass))?;
        (pass >= longest * 3 / 4).then_some(pass)
    }
}
