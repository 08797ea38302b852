//! Converts a message to a call of its subscriber.

use alloc::vec::Vec;
use core::mem::take;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::format::Published;
use crate::transaction::StoredCall;
use crate::transaction::subscription::{DEFERRED, DeferredMessage};

impl Published {
    /// The call of the handler, which is also the form of a dead letter.
    pub(super) fn into_handler_call(self, grain: &ClusterIdentity) -> StoredCall {
        let id = self.turn_id(grain);
        let Self { topic, entry, method, argument, .. } = self;
        let arguments: Vec<u8> = [b"{\"", argument.as_bytes(), b"\":", &entry.message, b"}"].concat();
        let call = StoredCall::new(grain, &method, arguments.into(), id);
        StoredCall { sent: entry.published, metadata: entry.metadata, sender: Some(topic), ..call }
    }

    /// The call that holds the message while it is deferred.
    pub(super) fn into_deferred_call(mut self, grain: &ClusterIdentity, now: u64) -> StoredCall {
        let topic = self.topic.clone();
        let number = self.entry.number;
        let trace = take(&mut self.entry.trace);
        let call = self.into_handler_call(grain);
        let message = DeferredMessage {
            topic,
            number,
            method: call.method,
            arguments: call.message,
            published: call.sent,
            trace,
        };
        StoredCall { method: DEFERRED.into(), message: message.encode_to_vec().into(), sent: now, ..call }
    }

    fn turn_id(&self, grain: &ClusterIdentity) -> u128 {
        let id = self.entry.id.clone().unwrap_or_else(|| Bytes::copy_from_slice(&self.entry.number.to_be_bytes()));
        u128::from_be_bytes(StoredCall::new(grain, &self.topic.identity, id, 0).hash())
    }
}
