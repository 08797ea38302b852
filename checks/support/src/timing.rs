//! Timings for clusters in tests.

use gristmill::Timing;

/// [`Timing::test`] with the gossip intervals of [`Timing::lan`], for long tests that do not depend on gossiped values.
/// Otherwise gossip takes most of their CPU time.
pub fn slow_gossip() -> Timing {
    let mut timing = Timing::test();
    let lan = Timing::lan();
    timing.gossip.interval = lan.gossip.interval;
    timing.gossip.full_state_interval = lan.gossip.full_state_interval;
    timing
}
