//! The part of `signatures.rs` that needs Unix.

use crate::type_of;

fn stall(this: &mut gristmill_testkit::ProcessCluster, member: usize) {
    type_of(&gristmill_testkit::ProcessCluster::stall(this, member)).is::<()>();
}

fn resume(this: &mut gristmill_testkit::ProcessCluster, member: usize) {
    type_of(&gristmill_testkit::ProcessCluster::resume(this, member)).is::<()>();
}
