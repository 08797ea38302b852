//! The readers that have read everything, and wait for a [`Wake`] instead of the reply to a call.

use std::collections::BTreeMap;
use std::mem::{replace, take};
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::topic::live::{LiveTopic, Position, Read, Wake};
use gristmill_messages::MemberId;
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;

use crate::node::Node;
use crate::node::topics::work::TopicWork;
use crate::runtime::timer::deadline_in;

const WAKE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Sleepers {
    /// By the id of the reader.
    nodes: BTreeMap<u64, MemberId>,
    /// All have read up to here.
    position: Position,
}

impl Sleepers {
    pub(super) fn add(&mut self, read: &Read) {
        if let Some(Ok(node)) = read.wakes.as_deref().map(str::parse) {
            self.nodes.insert(read.reader, node);
        }
    }

    pub(super) fn remove_ended(&mut self, topic: &LiveTopic) {
        self.nodes.retain(|reader, _| topic.has_reader(*reader));
    }

    pub(super) fn wake_on_news(&mut self, node: &Arc<Node>, topic: &LiveTopic) {
        if replace(&mut self.position, topic.end()) != topic.end() {
            self.wake_all(node);
        }
    }

    pub(super) fn wake_all(&mut self, node: &Arc<Node>) {
        for (reader, peer) in take(&mut self.nodes) {
            if peer == node.me.id {
                node.topics.sleeping_feeds.remove(&reader);
            } else {
                send(Arc::clone(node), peer, Wake { reader });
            }
        }
    }
}

fn send(node: Arc<Node>, peer: MemberId, wake: Wake) {
    let view = node.view.load_full();
    let member = view.topology().members().iter().find(|member| member.id == peer);
    let Some(endpoint) =
        member.map(|member| node.peers.endpoint(peer, &member.address)).or_else(|| node.peers.known(peer))
    else {
        return;
    };
    let work = node.topics.work.begin(TopicWork::Delivery);
    tokio::spawn(async move {
        let deadline = deadline_in(WAKE_TIMEOUT);
        if node.peers.tell(&endpoint, Lane::Data, SystemActor::Delivery, &wake, deadline).await.is_err() {
            node.telemetry.metrics.failed_sends.add_one();
        }
        drop(work);
    });
}
