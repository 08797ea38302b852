//! Reports state that a running member has lost.

use std::fmt::Display;

use gristmill_messages::{ClusterIdentity, logging};

use super::{Telemetry, observer};
use crate::call::outcome::Outcome;

impl Telemetry {
    pub(crate) fn lost_parcel(&self, identity: &ClusterIdentity, has_flush: bool, cause: &dyn Display) {
        if has_flush { self.lost_unsaved_state(identity, cause) } else { self.lost_moved_state(identity, cause) }
    }

    pub(crate) fn lost_unsaved_state(&self, identity: &ClusterIdentity, cause: &dyn Display) {
        let problem = "acknowledged write-behind changes may be lost";
        observer::state_lost(identity, problem, cause);
        self.metrics.lost_unsaved_states.add_one();
        logging::error!(%identity, error = cause.to_string(), "{problem}");
        self.failure(identity, "", Outcome::Failed, &format_args!("{problem}: {cause}"));
    }

    /// The warning is throttled, because the last host of a kind drops the states of all its grains.
    fn lost_moved_state(&self, identity: &ClusterIdentity, cause: &dyn Display) {
        let problem = "the memory of a moving grain was dropped";
        observer::state_lost(identity, problem, cause);
        let is_first = self.metrics.lost_moved_states.recent().is_none();
        self.metrics.lost_moved_states.add_one();
        if self.warnings.admit() || is_first {
            logging::warn!(%identity, %cause, "{problem}");
        }
        self.failure(identity, "", Outcome::Failed, &format_args!("{problem}: {cause}"));
    }
}
