//! Carries the join requests of the membership machine, in both directions.

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::Address;
use gristmill_core::membership::{ContactFailure, Input, JoinAnswer, Phase, Record};
use gristmill_messages::logging;
use ractor::ActorRef;
use tokio::time::{Instant, timeout};

use super::MemberListState;
use crate::node::{MemberListMessage, Node, PeerRequest, Responder, refuse_unknown};
use crate::runtime::tasks::spawn_boxed;
use crate::system::member_list::join_request::{Request, Response};

/// The most addresses of other clusters that a member remembers. It then warns of each again.
const MAX_FOREIGN_ADDRESSES: usize = 1_024;

impl MemberListState {
    pub(super) fn receive_join(&mut self, myself: &ActorRef<MemberListMessage>, request: PeerRequest) {
        let decoded = request.decode::<Request>().ok().and_then(Request::into_parts);
        // A node may request a join only for itself.
        let Some((joiner, origin)) = decoded.filter(|(joiner, _)| joiner.id() == request.from) else {
            return refuse_unknown(&self.node, request);
        };
        if origin.is_some_and(|origin| self.membership.is_stranger(joiner.id(), &origin)) {
            let reason = "it has the same name and secret, but other seeds and members".to_owned();
            self.warn_of_other_cluster(&joiner.member().address, &reason);
            return request.answer(&Response::new(&JoinAnswer::Blocked { reason, retry_after: Duration::ZERO }, None));
        }
        let id = self.node.request_id();
        self.joins.insert(id, request);
        self.step(myself, Input::JoinRequested { request: id, joiner });
    }

    pub(super) fn join_answered(
        &mut self,
        myself: &ActorRef<MemberListMessage>,
        address: Address,
        answer: Result<JoinAnswer, ContactFailure>,
        responder: Option<Responder>,
    ) {
        self.pending_joins.remove(&address);
        match (&answer, responder) {
            (Ok(JoinAnswer::Accepted { .. }), Some(Responder { id, cluster_age: Some(cluster_age), asked_at })) => {
                self.membership.note_founder(id, cluster_age, asked_at);
            }
            // It may belong to another cluster.
            (Ok(JoinAnswer::Blocked { .. }), _) => {}
            (Ok(_), Some(responder)) => self.membership.note_responder(&address, responder.id),
            (Err(ContactFailure::Refused(reason)), _) => self.warn_of_other_cluster(&address, reason),
            _ => {}
        }
        self.step(myself, Input::JoinAnswered { address, answer });
    }

    /// A start that fails has the reason in its error instead. After one that succeeds, the contact is repeated.
    fn warn_of_other_cluster(&mut self, address: &Address, reason: &str) {
        if self.foreign_addresses.len() >= MAX_FOREIGN_ADDRESSES {
            self.foreign_addresses.clear();
        }
        if self.membership.phase() == Phase::Up && self.foreign_addresses.insert(address.clone()) {
            logging::warn!(%address, reason, "ignoring a node of another cluster; check the seeds if they list it");
        }
    }

    /// Searches for other parts of the cluster at these addresses.
    pub(super) fn revisit(&mut self, myself: &ActorRef<MemberListMessage>, addresses: Vec<Address>) {
        let may_be_evicted = self.membership.lease().is_some_and(|until| until <= self.node.clock.now());
        if self.witness.is_some() || may_be_evicted {
            return;
        }
        for address in addresses {
            let joiner = self.membership.me().clone();
            self.request_join(myself, address, joiner);
        }
    }

    pub(super) fn request_join(&mut self, myself: &ActorRef<MemberListMessage>, address: Address, joiner: Record) {
        // A busy member responds late, and a second request would only add to its load.
        if self.pending_joins.contains(&address) {
            return;
        }
        self.pending_joins.insert(address.clone());

        let node = Arc::clone(&self.node);
        let myself = myself.clone();
        let timing = &node.config.timing.membership;
        let joins = node.view.load().topology().members().is_empty();
        // While this node is joining, each request has a longer timeout than the last, because a seed that many
        // nodes contact needs that long to respond.
        let request_timeout =
            if joins { self.started_at.elapsed().max(timing.join_timeout / 2) } else { timing.join_retry_max };
        let request = Request::new(&joiner, self.membership.origin(&address));
        let sent_at = Instant::now();
        // By this time, connecting to an unreachable host would have failed.
        let late = timing.join_timeout * 2 / 3;

        spawn_boxed(async move {
            let answer = {
                let mut asked = std::pin::pin!(request.send(&node, &address, sent_at + request_timeout));
                loop {
                    match timeout(late, &mut asked).await {
                        Ok(answer) => break answer,
                        Err(_) => drop(myself.cast(MemberListMessage::Busy)),
                    }
                }
            };
            if joins && answer.is_err() && sent_at.elapsed() > late / 2 && is_listening(&node, &address).await {
                drop(myself.cast(MemberListMessage::Busy));
            }
            let responder = answer.as_ref().ok().map(|(_, responder)| *responder);
            let answer = answer.map(|(answer, _)| answer);
            drop(myself.cast(MemberListMessage::JoinAnswered { address, answer, responder }));
        });
    }
}

/// Whether a process accepts connections at the address. If so, a missing response means that it is busy.
async fn is_listening(node: &Node, address: &Address) -> bool {
    let connecting = node.peers.network().connect(address.as_str());
    matches!(timeout(node.config.timing.membership.join_retry_max, connecting).await, Ok(Ok(_)))
}
