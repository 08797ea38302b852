//! Decides when a member sheds new calls because it is short of CPU.
//!
//! Such a member has its backlog in the run queue of its runtime, where no permit limits it. Calls wait there before
//! they begin and again at each step, and so do the tasks of the storage backend.
//!
//! # Rules
//! 1. The driver spawns empty tasks, the *probes*. Their wait is the *scheduling delay*. It is *harmful* from a tenth
//!    of the default timeout, or from a quarter of a shorter timeout.
//! 2. A *shortage* begins if many calls are dropped while the delay is harmful to them, or if the run queue still grows
//!    at half of the default timeout. A burst that fits its deadline, a constant backlog and a blocked runtime are no
//!    shortage. Calls that have more time left than the dropped ones had are not shed.
//! 3. In a shortage, new calls are shed while the delay exceeds a threshold. A harmful delay resets the threshold to
//!    its floor. It rises while the run queue is empty, and after 5 s in any case. So shedding continues only for
//!    as long as accepting calls makes the delay harmful again.
//! 4. If shedding does not reduce the delay, other tasks cause it. The floor then rises above that delay.
//! 5. A shortage ends after 5 s with neither shedding nor a harmful delay.
//!
//! Time is the sum of the intervals between ticks, so a pause of the whole process does not count.

#[cfg(test)]
mod tests;

use core::mem::take;
use core::time::Duration;

const IDLE_INTERVAL: Duration = Duration::from_millis(100);
const SHORTAGE_INTERVAL: Duration = Duration::from_millis(10);

/// The number of probes within one scheduling delay. More would add to it, because a busy worker takes few tasks from
/// the global queue.
const PROBES_PER_DELAY: u32 = 4;

const MIN_THRESHOLD: Duration = Duration::from_millis(10);

/// How long the threshold stays low. Short calls have their highest throughput then.
const HOLD: Duration = Duration::from_secs(5);

/// The factor for a rising threshold at each tick.
const THRESHOLD_GROWTH: f32 = 1.03;

/// Shorter timeouts count as these, so that normal jitter causes no shedding.
const MIN_DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const MIN_TIMEOUT: Duration = Duration::from_millis(400);

const RECOVERY_PERIOD: Duration = Duration::from_secs(5);

/// A shorter backlog is a burst.
const MIN_LASTING_DELAY: Duration = Duration::from_secs(1);

/// Shedding has to reduce the delay by a quarter within this many passes through the run queue.
const JUDGED_PASSES: u32 = 4;

/// A run queue has grown if it is longer by a quarter and by this many tasks.
const MIN_GROWTH: usize = 64;

/// Many calls are dropped if a second has this many, plus one for every [`TASKS_PER_DROP`] in the run queue.
const MIN_DROPS: usize = 8;
const TASKS_PER_DROP: usize = 16;

/// Measures the scheduling delay of a member.
#[derive(Debug)]
pub struct CpuMonitor {
    default_timeout: Duration,
    /// The longest timeout of the calls that the delay puts at risk.
    timeout: Duration,
    now: Duration,
    /// The tick of the newest probe, and of the newest one that has run.
    spawned: Duration,
    probed: Duration,
    /// The last tick without a delay, or without progress.
    delayed_since: Duration,
    /// The length of the run queue when the delay reached a quarter of the default timeout.
    queued_at_first: Option<usize>,
    /// The calls that were dropped in about the last second.
    recent_drops: f32,
    shortage: Option<Shortage>,
}

/// What the driver observes at a tick.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The length of the run queue.
    pub queued: usize,
    /// The runtime has run a task since the last tick.
    pub has_progressed: bool,
    /// The calls that have left a queue since then without having run.
    pub dropped_calls: usize,
    /// The longest timeout among them.
    pub dropped_timeout: Duration,
}

/// Passes through the run queue, and then to [`CpuMonitor::probe_has_run`].
#[derive(Debug, Clone, Copy)]
pub struct Probe(Duration);

#[derive(Debug, Default)]
struct Shortage {
    threshold: Duration,
    /// Covers the delay that other tasks cause.
    floor: Duration,
    last_reset: Duration,
    last_shed: Duration,
    last_harmful: Duration,
    shedding: Option<SheddingPeriod>,
}

/// An uninterrupted period of shedding. It is divided into passes through the whole run queue.
#[derive(Debug, Default)]
struct SheddingPeriod {
    began: Duration,
    passes: u32,
    pass_began: Duration,
    longest_pass: Duration,
}

impl CpuMonitor {
    /// Begins without a delay.
    #[must_use]
    pub fn new(default_timeout: Duration) -> Self {
        Self {
            default_timeout: default_timeout.max(MIN_DEFAULT_TIMEOUT),
            timeout: MIN_TIMEOUT,
            now: Duration::ZERO,
            spawned: Duration::ZERO,
            probed: Duration::ZERO,
            delayed_since: Duration::ZERO,
            queued_at_first: None,
            recent_drops: 0.0,
            shortage: None,
        }
    }

    /// The time until the next tick.
    #[must_use]
    pub const fn interval(&self) -> Duration {
        if self.shortage.is_some() { SHORTAGE_INTERVAL } else { IDLE_INTERVAL }
    }

    /// Advances the time by the [interval](Self::interval), and returns a probe if one is due.
    pub fn tick(&mut self, sample: Sample) -> Option<Probe> {
        self.now += self.interval();
        if self.delay().is_zero() || !sample.has_progressed {
            self.delayed_since = self.now;
        }
        if self.detects_shortage(sample) {
            self.shortage.get_or_insert_default();
        }
        self.advance_shortage();
        if sample.dropped_calls > 0 {
            self.await_backlog();
        }

        if self.now < self.spawned + self.delay() / PROBES_PER_DELAY {
            return None;
        }
        self.spawned = self.now;
        Some(Probe(self.now))
    }

    /// Records that a probe has reached the front of the run queue.
    pub fn probe_has_run(&mut self, Probe(spawned): Probe) {
        self.probed = self.probed.max(spawned);
        if self.shed_timeout().is_none()
            && let Some(shortage) = &mut self.shortage
        {
            shortage.shedding = None;
        }
    }

    /// Whether new calls have recently been shed.
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        self.shortage.as_ref().is_some_and(|shortage| self.now < shortage.last_shed + RECOVERY_PERIOD)
    }

    /// New calls are shed now if they have less time left than this. The margin is small, because a call with a long
    /// timeout may have spent much of it before it reaches this member.
    #[must_use]
    pub fn shed_timeout(&self) -> Option<Duration> {
        let sheds = self.shortage.as_ref().is_some_and(|shortage| self.delay() > shortage.threshold);
        sheds.then(|| self.timeout.saturating_add(self.timeout / 8))
    }

    /// Whether a runtime that makes progress has had a scheduling delay for a second.
    #[must_use]
    pub fn has_lasting_delay(&self) -> bool {
        self.now >= self.delayed_since + MIN_LASTING_DELAY
    }

    /// The probe of the latest tick has had no time to run.
    const fn delay(&self) -> Duration {
        self.now.saturating_sub(self.probed).saturating_sub(self.interval())
    }

    /// A call passes through the run queue several times, so this delay puts it at risk.
    fn harmful_delay(&self) -> Duration {
        (self.default_timeout / 10).min(self.timeout / 4)
    }

    fn detects_shortage(&mut self, sample: Sample) -> bool {
        let drops_many = self.count_drops(sample);
        let keeps_growing = self.measure_growth(sample.queued);
        if keeps_growing {
            self.timeout = self.timeout.max(self.default_timeout);
        }
        sample.has_progressed && (keeps_growing || drops_many && self.delay() >= self.harmful_delay())
    }

    /// Returns whether many calls are being dropped.
    fn count_drops(&mut self, sample: Sample) -> bool {
        if self.shortage.is_none() && self.recent_drops < 0.5 {
            self.timeout = MIN_TIMEOUT;
        }
        // One cancelled call of a batch program must not expose its other calls.
        let is_batch = sample.dropped_timeout / 2 > self.default_timeout;
        self.timeout = self.timeout.max(if is_batch { self.default_timeout } else { sample.dropped_timeout });
        self.recent_drops *= 1.0 - self.interval().as_secs_f32();
        self.recent_drops += sample.dropped_calls as f32;
        self.recent_drops >= (MIN_DROPS + sample.queued / TASKS_PER_DROP) as f32
    }

    /// Returns whether the run queue has grown while the delay rose from a quarter to half of the default timeout.
    fn measure_growth(&mut self, queued: usize) -> bool {
        if self.delay() < self.default_timeout / 4 {
            self.queued_at_first = None;
            return false;
        }
        let first = *self.queued_at_first.get_or_insert(queued);
        self.delay() >= self.default_timeout / 2 && queued > first + first / 4 + MIN_GROWTH
    }

    /// The calls that were accepted before the shedding keep the delay up until the last of them has expired.
    fn await_backlog(&mut self) {
        if let Some(Shortage { shedding: Some(period), .. }) = &mut self.shortage
            && self.now.saturating_sub(period.began) < self.timeout
        {
            period.passes = 0;
        }
    }

    fn advance_shortage(&mut self) {
        let delay = self.delay();
        let harmful = self.harmful_delay();
        let Some(shortage) = &mut self.shortage else { return };
        shortage.adapt_threshold(self.now, delay, harmful);
        if delay > shortage.threshold {
            shortage.keep_shedding(self.now, self.probed);
        } else {
            shortage.shedding = None;
        }
        // Otherwise the next shortage could begin at once, and would have to find the floor again.
        if delay >= harmful {
            shortage.last_harmful = self.now;
        }
        if self.now >= shortage.last_shed.max(shortage.last_harmful) + RECOVERY_PERIOD {
            self.shortage = None;
        }
    }
}

impl Shortage {
    fn adapt_threshold(&mut self, now: Duration, delay: Duration, harmful: Duration) {
        let ceiling = self.floor + harmful;
        let has_held = now >= self.last_reset + HOLD;
        if delay >= ceiling {
            if has_held {
                // The other tasks may have ended.
                self.floor /= 2;
            }
            self.threshold = self.floor.max(MIN_THRESHOLD);
            self.last_reset = now;
        } else if has_held || delay.is_zero() {
            self.threshold = self.threshold.mul_f32(THRESHOLD_GROWTH).min(ceiling);
        }
    }

    fn keep_shedding(&mut self, now: Duration, probed: Duration) {
        self.last_shed = now;
        let period =
            self.shedding.get_or_insert(SheddingPeriod { began: now, pass_began: now, ..SheddingPeriod::default() });
        if let Some(remaining) = period.advance(now, probed) {
            // That leaves calls as much of the run queue as the other tasks have.
            self.floor = 2 * remaining;
            self.threshold = self.threshold.max(self.floor);
            self.shedding = None;
        }
    }
}

impl SheddingPeriod {
    /// Returns the delay if it has stopped falling.
    fn advance(&mut self, now: Duration, probed: Duration) -> Option<Duration> {
        if probed < self.pass_began {
            return None;
        }
        let pass = now.saturating_sub(self.pass_began);
        self.passes += 1;
        self.pass_began = now;
        self.longest_pass = self.longest_pass.max(pass);
        if !self.passes.is_multiple_of(JUDGED_PASSES) {
            return None;
        }
        let longest = take(&mut self.longest_pass);
        (pass >= longest * 3 / 4).then_some(pass)
    }
}
