//! The streams of nodes that subscribe as to an untyped topic: those of older versions, and those that began while an
//! older member hosted the topic.

use alloc::collections::BTreeMap;
use alloc::string::String;

use prost::Message;

use super::buffer::Buffer;
use super::cursor::{Cursor, Recipient};
use super::delivery::Work;
use super::format::{LEASE_TICKS, Report};

/// The number of messages in a delivery. They must fit into the buffer of a stream.
const WINDOW: u32 = 256;

#[derive(Clone, PartialEq, Message)]
pub(super) struct PushedStreams {
    #[prost(btree_map = "string, message", tag = "1")]
    by_node: BTreeMap<String, PushedStream>,
}

#[derive(Clone, PartialEq, Message)]
struct PushedStream {
    #[prost(message, required, tag = "1")]
    cursor: Cursor,
    #[prost(uint32, tag = "2")]
    lease: u32,
    /// A reader has taken over. A late renewal must not restart the deliveries.
    #[prost(bool, tag = "3")]
    is_stopped: bool,
}

impl PushedStreams {
    pub(super) fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    pub(super) fn positions(&self) -> impl Iterator<Item = u64> {
        self.by_node.values().map(|stream| stream.cursor.position)
    }

    pub(super) fn subscribe(&mut self, node: String, buffer: &Buffer) {
        self.renew(node, buffer);
    }

    /// The entry stays while a delivery is in flight, so that its report is not taken for that of a later one.
    pub(super) fn unsubscribe(&mut self, node: &str) {
        match self.by_node.get_mut(node) {
            Some(stream) if stream.cursor.is_busy() => stream.lease = 0,
            _ => drop(self.by_node.remove(node)),
        }
    }

    /// Begins no further delivery. Returns the final position, unless one is in flight.
    pub(super) fn stop(&mut self, node: &str, buffer: &Buffer) -> Option<u64> {
        let stream = self.renew(node.into(), buffer);
        stream.is_stopped = true;
        (!stream.cursor.is_busy()).then_some(stream.cursor.position)
    }

    pub(super) fn dispatch(&mut self, buffer: &Buffer, work: &mut Work) {
        for (node, stream) in &mut self.by_node {
            stream.dispatch(node, buffer, work);
        }
    }

    pub(super) fn report(&mut self, report: &Report, buffer: &Buffer, work: &mut Work) {
        if let Some(stream) = self.by_node.get_mut(&report.subscriber)
            && stream.cursor.apply(report)
        {
            stream.dispatch(&report.subscriber, buffer, work);
        }
    }

    pub(super) fn tick(&mut self, work: &mut Work) {
        self.by_node.retain(|_, stream| stream.lease > 0 || stream.cursor.is_busy());
        for (node, stream) in &mut self.by_node {
            stream.lease = stream.lease.saturating_sub(1);
            stream.cursor.tick(node, work);
        }
    }

    fn renew(&mut self, node: String, buffer: &Buffer) -> &mut PushedStream {
        let stream = self.by_node.entry(node).or_default();
        if stream.lease == 0 {
            stream.cursor.skip_to(buffer.last());
        }
        stream.lease = LEASE_TICKS;
        stream
    }
}

impl PushedStream {
    fn dispatch(&mut self, node: &str, buffer: &Buffer, work: &mut Work) {
        if self.lease > 0 && !self.is_stopped {
            self.cursor.dispatch(&Recipient { key: node, subscription: None, window: WINDOW }, buffer, work);
        }
    }
}
