//! The guarantees of a move, for one grain. Its state is the number of its activations.

use gristmill_core::placement::moves::SealedParcel;

#[derive(Debug, Default)]
pub(super) struct Oracle {
    activations: u64,
    pub(super) runs_on: Option<usize>,
    /// Since the last start, no holder has failed or dropped its parcel, and the grain has not stopped.
    pub(super) must_survive: bool,
}

impl Oracle {
    pub(super) fn parcel(&self) -> SealedParcel {
        SealedParcel { contents: self.activations.to_string().into(), has_flush: false, failed_starts: 0 }
    }

    pub(super) fn start(&mut self, member: usize, parcel: Option<SealedParcel>) -> Result<(), &'static str> {
        match parcel {
            _ if self.runs_on.is_some() => return Err("two activations overlap"),
            Some(parcel) if parcel != self.parcel() => return Err("an older state returns"),
            None if self.must_survive => return Err("the state is lost without a fault of its holder"),
            Some(_) | None => {}
        }
        *self = Self { activations: self.activations + 1, runs_on: Some(member), must_survive: true };
        Ok(())
    }

    pub(super) fn has_resumed(&self) -> bool {
        self.runs_on.is_some() || !self.must_survive
    }
}
