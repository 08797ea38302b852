//! The events in the queue of a simulation.

use gristmill_core::alarm::TimerEpoch;
use gristmill_core::gossip::{Delta, DeltaAck, DeltaId};
use gristmill_core::membership::witness::OperationOutcome;
use gristmill_core::membership::{ContactFailure, JoinAnswer, Message, Record, SendFailure};
use gristmill_core::ownership;
use gristmill_core::placement::activations::Input;
use gristmill_core::{RequestId, Timestamp};
use gristmill_messages::MemberId;

use crate::model::history::ProcessId;
use crate::model::host::Host;

#[derive(Debug)]
pub(super) enum SimulationEvent {
    Message {
        from: ProcessId,
        to: ProcessId,
        message: Message,
    },
    Timer {
        process: ProcessId,
        epoch: TimerEpoch,
    },
    Gossip {
        process: ProcessId,
        step: GossipStep,
    },
    Placement {
        process: ProcessId,
        step: PlacementStep,
    },
    Storage {
        process: ProcessId,
        step: StorageStep,
    },
    /// An operation of the witness has ended.
    Roster {
        process: ProcessId,
        outcome: OperationOutcome,
    },
    SendFailed {
        process: ProcessId,
        member: MemberId,
        failure: SendFailure,
    },
    Join {
        to: ProcessId,
        request: RequestId,
        joiner: Record,
    },
    Answer {
        request: RequestId,
        answer: Result<JoinAnswer, ContactFailure>,
    },
    /// A process has lost its connection to a peer and reconnects.
    Reconnect {
        from: ProcessId,
        to: ProcessId,
    },
    Fault {
        number: usize,
        begins: bool,
    },
    Start(Host),
    Drained(ProcessId),
}

impl SimulationEvent {
    /// The process that must be running to handle this event.
    pub(super) const fn process(&self) -> Option<ProcessId> {
        match self {
            Self::Message { to: process, .. }
            | Self::Timer { process, .. }
            | Self::Gossip { process, .. }
            | Self::Placement { process, .. }
            | Self::Storage { process, .. }
            | Self::Roster { process, .. }
            | Self::SendFailed { process, .. }
            | Self::Reconnect { from: process, .. }
            | Self::Join { to: process, .. }
            | Self::Drained(process) => Some(*process),
            Self::Answer { .. } | Self::Fault { .. } | Self::Start(_) => None,
        }
    }
}

/// A gossip event of one process.
#[derive(Debug)]
pub(super) enum GossipStep {
    Timer(TimerEpoch),
    /// Writes a value.
    Write,
    /// A delta whose sender waits for a response until `deadline`.
    Delta {
        from: ProcessId,
        delta: Delta,
        deadline: Timestamp,
    },
    Answer {
        from: ProcessId,
        id: DeltaId,
        answer: Option<DeltaAck>,
        deadline: Timestamp,
    },
}

/// A placement event of one process.
#[derive(Debug)]
pub(super) enum PlacementStep {
    Input(Input),
    /// A caller on this process calls the next identity.
    Call,
}

/// A storage event of one process.
#[derive(Debug)]
pub(super) enum StorageStep {
    Tick,
    /// The result of the operation with this number.
    Done(u64, ownership::Input),
}
