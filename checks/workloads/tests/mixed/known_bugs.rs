//! Bugs of Gristmill that are known and not fixed yet. The oracle tolerates exactly these.
//!
//! A fix removes its variant, and with it the tolerance. What `docs/semantics.md` permits is not listed here: a rule
//! quotes that in [`History::permits`](crate::history::History::permits).

#[derive(Debug, Clone, Copy)]
pub(crate) enum KnownBug {
    /// A subscriber whose handler keeps failing is not reported as a problem.
    StuckSubscriberIsNotReported,
}
