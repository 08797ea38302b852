//! The calls of a live topic, decoded.

use gristmill_core::topic::live::{Batch, Read, Report};
use gristmill_core::topic::log::Subscription;
use gristmill_messages::ClusterIdentity;

use super::protocol::{CLOSE, DELETED, PUBLISH, READ, REMOVE, REPORT, STORED, SUBSCRIBE, decode_copy};
use crate::call::{Call, GrainError};
use crate::system::topic::untyped::TopicRequest;

pub(super) enum Input {
    Publish(Batch),
    Read(Read),
    Close { reader: u64 },
    Report(Report),
    Subscribe(Subscription),
    Remove(ClusterIdentity),
    ConfirmStored(ClusterIdentity),
    ConfirmDeleted(ClusterIdentity),
    ServeUntyped(TopicRequest),
}

impl Input {
    pub(super) fn decode(call: &Call<'_>) -> Result<Self, GrainError> {
        Ok(match call.name() {
            PUBLISH => Self::Publish(decode_copy(&call.data())?),
            READ => Self::Read(call.decode_unnamed()?),
            CLOSE => Self::Close { reader: call.decode_unnamed()? },
            REPORT => Self::Report(call.decode_unnamed()?),
            SUBSCRIBE => Self::Subscribe(call.decode_unnamed()?),
            REMOVE => Self::Remove(call.decode_unnamed()?),
            STORED => Self::ConfirmStored(call.decode_unnamed()?),
            DELETED => Self::ConfirmDeleted(call.decode_unnamed()?),
            _ => Self::ServeUntyped(TopicRequest::read(call)?),
        })
    }
}
