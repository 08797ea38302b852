//! What an activation leaves for the next one when its grain [moves](gristmill_core::placement::moves).

use gristmill_core::placement::moves::SealedParcel;
use prost::Message;

pub(crate) use super::schema::placement::Parcel;

impl Parcel {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Removes everything but the flush, and returns whether there was anything.
    pub(crate) fn clear_memory(&mut self) -> bool {
        let flush = self.flush.take();
        !std::mem::replace(self, Self { flush, ..Self::default() }).is_empty()
    }

    pub(crate) fn seal(&self, failed_starts: u32) -> SealedParcel {
        SealedParcel { contents: self.encode_to_vec().into(), has_flush: self.flush.is_some(), failed_starts }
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
        };
        assert_eq!(parcel.encode_to_vec(), b"\x0a\x01m\x12\x01t\x1a\x01f\x22\x01h\x2a\x01d");
    }
}
