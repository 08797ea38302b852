//! The states that topics have left on this member, until their next activations take them.

use bytes::Bytes;
use gristmill_core::topic::handover::{StatePart, TakeState};
use gristmill_messages::ActivationEpoch;

use crate::runtime::hash::ConcurrentMap;

/// By the name of the topic's grain.
#[derive(Default)]
pub(crate) struct Handovers(ConcurrentMap<String, LeftState>);

struct LeftState {
    epoch: ActivationEpoch,
    /// The number of bytes that were taken.
    offset: u64,
    rest: Bytes,
}

impl Handovers {
    pub(crate) fn insert(&self, topic: String, epoch: ActivationEpoch, state: Bytes) {
        self.0.insert(topic, LeftState { epoch, offset: 0, rest: state });
    }

    /// Returns `true` if the state was still waiting for an activation.
    pub(crate) fn remove(&self, topic: &str, epoch: ActivationEpoch) -> bool {
        self.0.remove_if(topic, |_, state| state.epoch == epoch).is_some_and(|(_, state)| !state.rest.is_empty())
    }

    /// Gives out each part once, because two activations with the same state would deliver its messages twice.
    pub(crate) fn take(&self, request: &TakeState, max_bytes: usize) -> StatePart {
        let Some(mut state) = self.0.get_mut(&request.topic).filter(|state| state.offset == request.offset) else {
            return StatePart::default();
        };
        let length = state.rest.len().min(max_bytes);
        state.offset += length as u64;
        let data = state.rest.split_to(length);
        StatePart { data, is_last: state.rest.is_empty(), epoch: state.epoch.get() }
    }
}
