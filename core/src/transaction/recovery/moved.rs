//! The commit in doubt that a movable grain leaves to its successor.
//!
//! The grain moves with two states: those before and after the commit. The successor sends the fence that its
//! predecessor would have sent, and so learns which one holds. Any number of members may do that, with the same result.

use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::{Applied, Receipt, Resolution};
use crate::transaction::snapshot::Snapshot;
use crate::transaction::stored::commit::{NewState, StateChange, Write};
use crate::transaction::stored::version::fence_of;

/// What a memory grain knows of its state when its activation ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinalState {
    /// The state with the turns that are known to have taken effect.
    pub confirmed: Snapshot,
    /// A commit whose outcome is unknown, and the state if it is stored.
    pub in_doubt: Option<(Evidence, Snapshot)>,
}

/// What a commit leaves in the storage backend if it is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Evidence {
    /// It adds a receipt.
    Receipt {
        /// The key of its row.
        key: Bytes,
        /// No member removes it before this time.
        valid_until: u64,
    },
    /// It changes the version of the grain's record. A memory grain has one if it has used SQL.
    Version {
        /// The version that it expects.
        before: u64,
        /// The version that it sets.
        after: u64,
    },
}

/// What has come of a fence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Observation {
    /// It is stored.
    Fenced,
    /// It has failed, and a read has then found this row of the receipt.
    Receipt(Option<Bytes>),
    /// It has failed, and a read has then found this version.
    Version(Option<u64>),
}

/// Why the outcome of a commit will never be known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each has its text")]
pub enum Unresolvable {
    #[error("its last commit has been in doubt for a day")]
    Expired,
    #[error("another activation has written the grain")]
    Overwritten,
}

impl Evidence {
    /// The commit that excludes the one in doubt.
    #[must_use]
    pub fn fence<S>(&self, grain: &ClusterIdentity) -> Write<S> {
        match *self {
            Self::Receipt { ref key, valid_until } => {
                Write::of_rows(vec![(key.clone(), Receipt { id: 0, valid_until }.of_fence())])
            }
            Self::Version { before, after } => {
                let new = NewState::Version(fence_of(after));
                let state = StateChange { grain: grain.clone(), old: Some(before), new };
                Write { state: Some(state), ..Write::of_rows(Vec::new()) }
            }
        }
    }

    /// Returns `None` if the fence has to be sent again.
    ///
    /// # Errors
    /// Neither state may be used.
    pub fn resolve(&self, observation: Observation, now: u64) -> Result<Option<Resolution>, Unresolvable> {
        let has_expired = matches!(*self, Self::Receipt { valid_until, .. } if now >= valid_until);
        match self.applied(observation) {
            Applied::Commit => Ok(Some(Resolution::Stored)),
            Applied::Other => Err(Unresolvable::Overwritten),
            _ if has_expired => Err(Unresolvable::Expired),
            Applied::Fence => Ok(Some(Resolution::Undone)),
            Applied::Neither => Ok(None),
        }
    }

    fn applied(&self, observation: Observation) -> Applied {
        match (observation, self) {
            (Observation::Fenced, _) => Applied::Fence,
            (Observation::Receipt(row), _) => Receipt::applied(row),
            (Observation::Version(Some(found)), &Self::Version { before, after }) => match found {
                _ if found == after => Applied::Commit,
                _ if found == fence_of(after) => Applied::Fence,
                _ if found == before => Applied::Neither,
                _ => Applied::Other,
            },
            (Observation::Version(_), _) => Applied::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transaction::RowChange;

    #[test]
    fn version_tells_which_commit_was_applied() {
        let evidence = Evidence::Version { before: 2, after: 4 };
        let fence = evidence.fence::<()>(&ClusterIdentity::new("room", "a")).state.unwrap();
        assert_eq!((fence.old, fence.new), (Some(2), NewState::Version(5)));

        let resolve = |found| evidence.resolve(Observation::Version(found), 0);
        assert_eq!(resolve(Some(2)), Ok(None));
        assert_eq!(resolve(Some(4)), Ok(Some(Resolution::Stored)));
        assert_eq!(resolve(Some(5)), Ok(Some(Resolution::Undone)));
        assert_eq!(resolve(Some(6)), Err(Unresolvable::Overwritten));
        assert_eq!(resolve(None), Err(Unresolvable::Overwritten));
    }

    #[test]
    fn fence_proves_nothing_once_the_receipt_may_be_removed() {
        let evidence = Evidence::Receipt { key: "k".into(), valid_until: 10 };
        assert_eq!(evidence.resolve(Observation::Receipt(None), 9), Ok(None));
        assert_eq!(evidence.resolve(Observation::Fenced, 9), Ok(Some(Resolution::Undone)));
        assert_eq!(evidence.resolve(Observation::Fenced, 10), Err(Unresolvable::Expired));

        let receipt = Receipt { id: 0, valid_until: 10 };
        let RowChange::Add(row) = receipt.of_commit() else { panic!() };
        assert_eq!(evidence.resolve(Observation::Receipt(Some(row)), 10), Ok(Some(Resolution::Stored)));
    }
}
