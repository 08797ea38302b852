//! Settings for tests that run several members in real time.

use gristmill::{Downing, Timing};
use gristmill_testkit::{TestCluster, TestClusterBuilder};

/// A cluster that neither evicts nor fences a slow member. With [`Timing::test`], a worker thread that gets no CPU time
/// for half a second looks like a failed member.
pub(super) fn builder() -> TestClusterBuilder {
    let mut timing = Timing::test();
    timing.membership.suspicion_multiplier = 1_000;
    TestCluster::builder().timing(timing).configure(|builder| builder.downing(Downing::Off))
}
