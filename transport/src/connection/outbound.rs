//! The sending side of a connection: calls in flight, backpressure, and the send queue.

mod caller;
mod calls;
mod gate;
mod pacer;
mod queue;

pub(super) use caller::{CallResult, Caller};
pub(super) use calls::{Call, Calls};
pub(super) use gate::Gate;
pub(super) use queue::{FrameId, SendQueue};
