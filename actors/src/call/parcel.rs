//! What an activation leaves for the next one when its grain [moves](gristmill_core::placement::moves).

use bytes::Bytes;
use gristmill_core::placement::moves::SealedParcel;
use prost::Message;

/// See `proto/internal/placement.proto`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Parcel {
    /// The state of a movable struct grain.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub(crate) memory: Option<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) timers: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(crate) flushes: Vec<Bytes>,
    /// The message that `on_deactivate` has [handed over](crate::GrainContext::hand_over).
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub(crate) handed_over: Option<Bytes>,
    /// Why a member that exits has dropped the memory.
    #[prost(string, optional, tag = "5")]
    pub(crate) drop_cause: Option<String>,
}

impl Parcel {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn has_flushes(&self) -> bool {
        !self.flushes.is_empty()
    }

    /// Removes everything but the flushes, and returns whether there was anything.
    pub(crate) fn clear_memory(&mut self) -> bool {
        let flushes = std::mem::take(&mut self.flushes);
        !std::mem::replace(self, Self { flushes, ..Self::default() }).is_empty()
    }

    pub(crate) fn seal(&self, failed_starts: u32) -> SealedParcel {
        SealedParcel { contents: self.encode_to_vec().into(), has_flushes: self.has_flushes(), failed_starts }
    }
}

/// Omits the contents, which may be confidential.
impl std::fmt::Debug for Parcel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parcel").finish_non_exhaustive()
    }
}
