//! The streams of this node, and the nodes at their other end.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use gristmill_core::stream::Liveness;
use gristmill_messages::MemberId;
use tokio_util::sync::CancellationToken;

use crate::runtime::counts::Counts;
use crate::runtime::sync::lock;

#[derive(Default)]
pub(crate) struct Streams {
    /// Those that this node reads from each member, and those that it serves under its own id.
    pub(crate) by_member: Counts<MemberId>,
    /// Those that it reads from kinds that it does not host, by the hash of their grain.
    pub(crate) by_grain: Counts<u64>,
    pub(crate) readers: StreamPeers<ReaderNode>,
    pub(crate) sources: StreamPeers<SourceNode>,
}

/// What the streams of each peer share. Each peer has one task, which lasts while a stream holds its entry.
#[derive(Debug, Default)]
pub(crate) struct StreamPeers<T>(Mutex<BTreeMap<MemberId, Arc<T>>>);

/// A node that reads streams from this one.
#[derive(Debug, Default)]
pub(crate) struct ReaderNode {
    pub(crate) liveness: Mutex<Liveness>,
    pub(crate) gone: CancellationToken,
}

/// A member from which this node reads streams.
#[derive(Debug, Default)]
pub(crate) struct SourceNode;

impl<T: Default> StreamPeers<T> {
    /// Returns the entry of a peer, and calls `start_task` if it is new.
    pub(crate) fn hold(&self, peer: MemberId, start_task: impl FnOnce()) -> Arc<T> {
        let mut peers = lock(&self.0);
        let is_new = !peers.contains_key(&peer);
        let entry = Arc::clone(peers.entry(peer).or_default());
        drop(peers);
        if is_new {
            start_task();
        }
        entry
    }

    /// Removes the entry unless a stream holds it and `keep` agrees. Returns `false` if the peer's task must end.
    pub(crate) fn retain(&self, peer: MemberId, keep: impl FnOnce(&T) -> bool) -> bool {
        let mut peers = lock(&self.0);
        let is_kept = peers.get(&peer).is_some_and(|entry| Arc::strong_count(entry) > 1 && keep(entry));
        if !is_kept {
            peers.remove(&peer);
        }
        is_kept
    }
}

impl StreamPeers<ReaderNode> {
    /// Records a heartbeat.
    pub(crate) fn heard(&self, peer: MemberId) {
        if let Some(reader) = lock(&self.0).get(&peer) {
            lock(&reader.liveness).heard();
        }
    }
}
