//! Lowers the budget for the estimate when the process has grown by more than the budget.
//!
//! The only measurement is the resident memory, which has two flaws:
//!
//! - It does not fall when grains are deactivated, because allocators keep free memory. So the aim is to stop its
//!   growth. At the *threshold*, the estimate is capped at its current value. If the process still grows, the cap falls
//!   linearly, and reaches zero at the end of a *band*.
//! - It includes the rest of the application. So a *probe* lifts the cap from time to time, and measures what further
//!   grains cost. The cap returns if, at that cost, all grains together exceed the budget.
//!
//! There are two thresholds. One is a growth of the process by the budget plus `NOISE`, which counts only while grains
//! are being loaded. The other is 75 % of the memory limit, whatever has caused the growth. Only the second catches
//! unstored fields that grow in active grains, or applies to a budget below `NOISE`.
//!
//! If the cap collapses twice from about the same estimate, the deactivations have not helped. That estimate is then a
//! *floor*, so that an application whose own memory keeps growing does not lose its grains again and again.
//!
//! A probe that fails leaves the process slightly larger. Probes therefore back off, and end near the memory limit.

#[cfg(test)]
mod tests;

use core::time::Duration;

use crate::time::Timestamp;

const MIB: usize = 1 << 20;

/// The growth of a process that is not due to grains: stacks, buffers and connections. A smaller budget cannot be
/// measured, and is corrected only near the memory limit.
const NOISE: usize = 8 * MIB;

/// The band, and the smallest change of the resident memory that counts, are these fractions of the budget.
const BAND_DIVISOR: usize = 4;
const STEP_DIVISOR: usize = 64;

/// A cap that has fallen to this fraction is probed soon. Each such probe may begin another band.
const COLLAPSE_DIVISOR: usize = 4;

/// How long a collapse is remembered.
const COLLAPSE_RETENTION: Duration = Duration::from_secs(60 * 60);

const MIN_PROBE_DELAY: Duration = Duration::from_secs(10);
const PROBE_BACKOFF: u32 = 8;

/// How long growth far beyond the budget is reported after it has stopped.
const GROWTH_RETENTION: Duration = Duration::from_secs(5 * 60);

/// A measurement of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process {
    /// Its resident memory.
    pub resident: usize,
    /// The same when the node started. A member that rejoins would otherwise get the budget on top of its last one.
    pub initial: usize,
    /// The memory of its container, or else of its machine.
    pub limit: usize,
    /// Whether grains have just been loaded or have grown. If not, new memory is presumably the application's.
    pub is_loading: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Corrected {
    /// The highest estimate that the process can afford.
    pub(super) cap: usize,
    /// The resident memory above which the cap has to be computed again.
    pub(super) next_resident: usize,
    /// The process is near its limit, or has recently grown far beyond the budget.
    pub(super) is_out_of_control: bool,
}

#[derive(Debug)]
pub(super) struct Correction {
    budget: usize,
    lowest: usize,
    /// The peak since the resident memory has passed the threshold, in steps.
    highest: usize,
    grown_at: Timestamp,
    phase: Phase,
    probe_delay: Duration,
    last_collapse: Option<Collapse>,
}

#[derive(Debug, Clone, Copy)]
struct Collapse {
    /// The start of its cap.
    start: Sample,
    at: Timestamp,
    /// Zero unless it has repeated the one before.
    floor: usize,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    BelowThreshold,
    Capped { start: Sample, next_probe: Timestamp },
    Probing { start: Sample },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Sample {
    resident: usize,
    estimate: usize,
}

impl Process {
    /// Whether memory has to be freed at once, even if many hooks then run together.
    #[must_use]
    pub const fn is_short_of_memory(self) -> bool {
        self.resident > self.soft_limit()
    }

    /// Above this, it does not matter whose memory it is.
    const fn soft_limit(self) -> usize {
        self.limit / 4 * 3
    }

    /// No band begins above this.
    const fn hard_limit(self) -> usize {
        self.limit / 8 * 7
    }

    const fn is_near_limit(self) -> bool {
        self.resident > self.limit / 20 * 17
    }
}

impl Correction {
    pub(super) const fn new(budget: usize) -> Self {
        Self {
            budget,
            lowest: usize::MAX,
            highest: 0,
            grown_at: Timestamp::ZERO,
            phase: Phase::BelowThreshold,
            probe_delay: MIN_PROBE_DELAY,
            last_collapse: None,
        }
    }

    pub(super) fn update(&mut self, now: Timestamp, process: Process, estimate: usize) -> Corrected {
        let step = self.step(process);
        self.lowest = self.lowest.min(process.initial).min(process.resident);
        if process.resident > self.highest + step || process.resident <= self.threshold(process) {
            self.highest = process.resident;
            self.grown_at = now;
        }
        self.last_collapse.take_if(|collapse| now.since(collapse.at) > COLLAPSE_RETENTION);
        self.phase = self.next_phase(now, process, Sample { resident: process.resident, estimate });

        let (cap, next_resident) = match self.phase {
            Phase::BelowThreshold => (usize::MAX, self.threshold(process)),
            Phase::Capped { start, .. } => (self.cap(start, process).max(self.floor(process)), process.resident + step),
            Phase::Probing { start } => (usize::MAX, start.resident + step),
        };
        let is_far_beyond = process.resident.saturating_sub(self.threshold(process)) > self.allowance(process) / 2;
        let is_growing = now.since(self.grown_at) < GROWTH_RETENTION;
        Corrected { cap, next_resident, is_out_of_control: process.is_near_limit() || is_far_beyond && is_growing }
    }

    fn next_phase(&mut self, now: Timestamp, process: Process, sample: Sample) -> Phase {
        if process.resident <= self.threshold(process) {
            self.probe_delay = MIN_PROBE_DELAY;
            return Phase::BelowThreshold;
        }

        let are_grains_cheap = match self.phase {
            Phase::BelowThreshold => false,
            Phase::Capped { start, next_probe } => return self.while_capped(now, process, sample, start, next_probe),
            Phase::Probing { start } if sample.resident < start.resident => return Phase::Probing { start: sample },
            Phase::Probing { start } if sample.resident <= start.resident + self.step(process) => {
                return Phase::Probing { start: Sample { estimate: start.estimate.min(sample.estimate), ..start } };
            }
            Phase::Probing { start } => {
                let added = sample.estimate.saturating_sub(start.estimate);
                scale(sample.resident - start.resident, sample.estimate, added) < self.budget
            }
        };
        if !process.is_short_of_memory() && (are_grains_cheap || !process.is_loading) {
            return Phase::Probing { start: sample };
        }

        let start = Sample { resident: sample.resident.min(process.hard_limit()), ..sample };
        let next_probe = now + self.probe_delay;
        self.probe_delay = self.probe_delay.saturating_mul(PROBE_BACKOFF);
        Phase::Capped { start, next_probe }
    }

    fn while_capped(
        &mut self,
        now: Timestamp,
        process: Process,
        sample: Sample,
        start: Sample,
        mut next_probe: Timestamp,
    ) -> Phase {
        let cap = self.cap(start, process);
        // Either the grains or the application have changed, and only a probe can tell which.
        if cap <= start.estimate / COLLAPSE_DIVISOR {
            self.record_collapse(now, start);
            self.probe_delay = MIN_PROBE_DELAY;
            next_probe = next_probe.min(now + MIN_PROBE_DELAY);
        }

        // Each cap is probed once, since a peak of the application may have set it while few grains were active.
        let is_untested = self.probe_delay <= MIN_PROBE_DELAY * PROBE_BACKOFF;
        let has_room = if is_untested {
            sample.resident < process.hard_limit()
        } else if cap <= start.estimate / 2 {
            // It may have been a burst, whose memory the allocator has kept.
            sample.resident < process.soft_limit()
        } else {
            sample.resident + self.band(sample, process) < process.soft_limit()
        };
        if has_room && next_probe <= now {
            Phase::Probing { start: sample }
        } else {
            Phase::Capped { start, next_probe }
        }
    }

    fn record_collapse(&mut self, now: Timestamp, start: Sample) {
        let floor = match self.last_collapse {
            Some(last) if last.start == start => return,
            Some(last) if start.estimate >= last.start.estimate / 4 * 3 => start.estimate,
            _ => 0,
        };
        self.last_collapse = Some(Collapse { start, at: now, floor });
    }

    fn floor(&self, process: Process) -> usize {
        self.last_collapse.filter(|_| !process.is_short_of_memory()).map_or(0, |collapse| collapse.floor)
    }

    fn cap(&self, start: Sample, process: Process) -> usize {
        let band = self.band(start, process).max(1);
        let growth = process.resident.saturating_sub(start.resident);
        scale(start.estimate, band.saturating_sub(growth), band)
    }

    /// By how much the process may grow.
    fn allowance(&self, process: Process) -> usize {
        if self.budget < NOISE { process.limit } else { self.budget.saturating_add(NOISE).min(process.limit) }
    }

    fn threshold(&self, process: Process) -> usize {
        self.lowest.saturating_add(self.allowance(process)).min(process.soft_limit())
    }

    fn band(&self, start: Sample, process: Process) -> usize {
        (self.allowance(process) / BAND_DIVISOR).min(process.limit.saturating_sub(start.resident) / 2)
    }

    fn step(&self, process: Process) -> usize {
        (self.allowance(process) / STEP_DIVISOR).max(MIB)
    }
}

/// Saturates, also if the denominator is zero.
fn scale(value: usize, numerator: usize, denominator: usize) -> usize {
    let scaled = (value as u128 * numerator as u128).checked_div(denominator as u128);
    scaled.and_then(|scaled| scaled.try_into().ok()).unwrap_or(usize::MAX)
}
