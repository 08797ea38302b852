//! Lets a node learn of the messages that never reached it, and keeps its subscription when the topic moves.
//!
//! Each subscribed node has a random session id, which it gets with each renewal. The id changes after a failed
//! delivery, and is lost with the subscription or with the topic's member.
//!
//! Streams on members miss nothing in a move. After a graceful one, publications wait up to 2 s for the clients of the
//! previous activation. A client that takes longer, or whose topic has crashed, may lose up to 10 s of messages. No
//! receipt lists that loss, but the stream reports it within 10 s of reaching the topic again.

use std::collections::BTreeMap;

use gristmill_core::topic::Subscriber;
use gristmill_core::topic::handover::Sessions;
use gristmill_messages::MemberId;

use super::queue::deliver;
use crate::grain::GrainContext;
use crate::runtime::environment::random;
use crate::runtime::tasks::spawn_boxed;
use crate::system::topic::handover;

#[derive(Default)]
pub(super) struct NodeSessions(BTreeMap<MemberId, u64>);

impl NodeSessions {
    /// Takes those of the previous activation.
    pub(super) async fn take_over(context: &GrainContext) -> Self {
        let Sessions { by_node } = handover::take(context, handover::PART_TIMEOUT).await.unwrap_or_default();
        Self(by_node.into_iter().filter_map(|(node, id)| Some((node.parse().ok()?, id))).collect())
    }

    /// Also prompts the clients to renew, because a member cannot connect to them.
    pub(super) fn hand_over(&self, context: &GrainContext) {
        if self.0.is_empty() {
            return;
        }
        let by_node = self.0.iter().map(|(node, id)| (node.to_string(), *id)).collect();
        handover::leave(context, &Sessions { by_node }, 0);
        for client in self.clients(context) {
            let cluster = context.cluster().clone();
            let topic = context.identity().identity.clone();
            spawn_boxed(async move { deliver(&cluster, &client, &topic, Vec::new()).await });
        }
    }

    pub(super) fn clients(&self, context: &GrainContext) -> Vec<Subscriber> {
        let cluster = context.cluster();
        let is_client = |node: &MemberId| !cluster.is_alive(*node) && !cluster.topology().is_blocked(*node);
        self.0.keys().copied().filter(is_client).map(Subscriber::Member).collect()
    }

    /// Ends the sessions of all other nodes.
    pub(super) fn retain(&mut self, subscribers: &[Subscriber]) {
        self.0.retain(|node, _| subscribers.contains(&Subscriber::Member(*node)));
    }

    /// Begins a session if the node has none.
    pub(super) fn id_of(&mut self, node: MemberId) -> u64 {
        *self.0.entry(node).or_insert_with(random)
    }

    pub(super) fn record_loss(&mut self, subscriber: &Subscriber) {
        if let Subscriber::Member(node) = subscriber
            && let Some(id) = self.0.get_mut(node)
        {
            *id = random();
        }
    }

    pub(super) fn end(&mut self, subscriber: &Subscriber) {
        if let Subscriber::Member(node) = subscriber {
            self.0.remove(node);
        }
    }
}
