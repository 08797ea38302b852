//! What an activation leaves for the next one when its grain [moves](gristmill_core::placement::moves).

use gristmill_core::placement::moves::SealedParcel;
use gristmill_core::transaction::recovery::moved::Evidence;
use prost::Message;

pub(crate) use super::schema::placement::{CommitInDoubt, MovedMemory, Parcel};

/// The size at which the reply to a fetch is complete. Calls queue behind it on the data lane.
pub(crate) fn batch_len(frame_limit: usize) -> usize {
    (256 * 1024).min(frame_limit / 4)
}

/// The size of the largest parcel. The rest of its frame is for its identity, and the releases of the previous batch.
pub(crate) fn max_len(frame_limit: usize) -> usize {
    frame_limit - 3 * batch_len(frame_limit)
}

impl Parcel {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Removes everything but the flush, and returns whether there was anything.
    pub(crate) fn clear_memory(&mut self) -> bool {
        let flush = self.flush.take();
        !std::mem::replace(self, Self { flush, ..Self::default() }).is_empty()
    }

    /// Sets the only state from which the grain can start.
    pub(crate) fn set_memory(&mut self, MovedMemory { state, timers }: MovedMemory) {
        self.memory = state;
        self.timers = timers;
        self.in_doubt = None;
        self.drop_cause = None;
    }

    /// Sets the two states between which the next owner has to decide.
    #[cfg(feature = "serde")]
    pub(crate) fn set_in_doubt(&mut self, evidence: Evidence, if_undone: MovedMemory, if_stored: MovedMemory) {
        let states = CommitInDoubt { if_undone, if_stored, ..CommitInDoubt::default() };
        self.in_doubt = Some(match evidence {
            Evidence::Receipt { key, valid_until } => CommitInDoubt { receipt: key, valid_until, ..states },
            Evidence::Version { before, after } => {
                CommitInDoubt { version_before: before, version_after: after, ..states }
            }
        });
        self.drop_cause = Some("its last commit is in doubt, and its next owner runs version 0.1.4".into());
    }

    pub(crate) fn seal(&self, failed_starts: u32) -> SealedParcel {
        SealedParcel { contents: self.encode_to_vec().into(), has_flush: self.flush.is_some(), failed_starts }
    }
}

impl CommitInDoubt {
    pub(crate) fn evidence(&self) -> Evidence {
        if self.receipt.is_empty() {
            return Evidence::Version { before: self.version_before, after: self.version_after };
        }
        Evidence::Receipt { key: self.receipt.clone(), valid_until: self.valid_until }
    }
}

/// Omits the contents, which may be confidential.
impl std::fmt::Debug for Parcel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parcel").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parcel_has_its_golden_bytes() {
        let parcel = Parcel {
            memory: Some("m".into()),
            timers: vec!["t".into()],
            flush: Some("f".into()),
            handed_over: Some("h".into()),
            drop_cause: Some("d".into()),
            in_doubt: None,
        };
        assert_eq!(parcel.encode_to_vec(), b"\x0a\x01m\x12\x01t\x1a\x01f\x22\x01h\x2a\x01d");
    }

    #[cfg(feature = "serde")]
    #[test]
    fn older_version_finds_no_state_beside_a_commit_in_doubt() {
        let memory = MovedMemory { state: Some("m".into()), timers: vec!["t".into()] };
        for evidence in
            [Evidence::Receipt { key: "k".into(), valid_until: 1 }, Evidence::Version { before: 2, after: 4 }]
        {
            let mut parcel = Parcel::default();
            parcel.set_in_doubt(evidence.clone(), memory.clone(), MovedMemory::default());
            let parcel = Parcel::decode(parcel.seal(0).contents).unwrap();
            assert!(parcel.memory.is_none() && parcel.timers.is_empty() && parcel.drop_cause.is_some());
            assert_eq!(parcel.in_doubt.unwrap().evidence(), evidence);
        }
    }
}
