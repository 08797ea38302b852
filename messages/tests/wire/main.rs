//! The generated code and the bytes of the wire protocol.

mod generated;
mod golden_frames;
mod golden_messages;
