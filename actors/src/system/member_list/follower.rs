use std::sync::Arc;
use std::time::Duration;

use gristmill_core::topology::{InvalidTopology, Topology};
use gristmill_core::{Address, Member, MemberStatus};
use gristmill_messages::cluster::{ClusterTopology, TopologyRequest};
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{MemberId, TopologyHash};
use gristmill_transport::Lane;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::node::peers::ContactError;
use crate::node::{Answered, MemberInfo, MemberListMessage, Node, NotFollowed, NotJoined, refuse_unknown};
use crate::runtime::timer::deadline_in;
use crate::system::member_list::publish::publish;
use crate::telemetry::event::{ClusterEvent, TopologyPart};

/// A client's member list: asks one member for the topology, the same one for as long as it answers, because another
/// one may still have an older topology. When there is none, addresses of the provider and known members are asked in
/// turn, in a random order, so that clients spread over the members.
pub(crate) struct FollowerActor;

pub(crate) struct FollowerState {
    node: Arc<Node>,
    addresses: Vec<Address>,
    /// Who has answered last.
    followed: Option<MemberId>,
    /// Questions without a usable answer since then.
    failures: usize,
    asked_at: Instant,
    answered_at: Instant,
    /// The hash of what came last, if that was no topology.
    invalid: Option<TopologyHash>,
    joined: Option<oneshot::Sender<Result<(), NotJoined>>>,
    give_up: Instant,
}

#[async_trait]
impl Actor for FollowerActor {
    type Msg = MemberListMessage;
    type State = FollowerState;
    type Arguments = Arc<Node>;

    async fn pre_start(
        &self,
        _: ActorRef<MemberListMessage>,
        node: Arc<Node>,
    ) -> Result<FollowerState, ActorProcessingErr> {
        Ok(FollowerState {
            addresses: Vec::new(),
            followed: None,
            failures: 0,
            asked_at: Instant::now(),
            answered_at: Instant::now(),
            invalid: None,
            joined: None,
            give_up: deadline_in(node.config.timing.membership.join_timeout),
            node,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<MemberListMessage>,
        message: MemberListMessage,
        state: &mut FollowerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            MemberListMessage::Start { seeds, joined, .. } => {
                state.addresses = seeds;
                state.joined = Some(joined);
                state.ask(&myself);
            }
            MemberListMessage::Discovered(addresses) => state.addresses = addresses,
            MemberListMessage::Followed(answer) => state.answered(&myself, answer),
            MemberListMessage::Members(reply) => {
                let view = state.node.view.load();
                let status = if state.node.isolated().is_some() { MemberStatus::Suspect } else { MemberStatus::Up };
                let info = |member: &Member| MemberInfo { member: member.clone(), status };
                drop(reply.send(view.topology().members().iter().map(info).collect()));
            }
            MemberListMessage::Depart(departed) => {
                myself.stop(None);
                _ = departed.send(());
            }
            MemberListMessage::FromPeer(request) => refuse_unknown(&state.node, request),
            MemberListMessage::Ask => state.ask(&myself),
            // A client suspects no member.
            MemberListMessage::Explain(_, reply) => drop(reply.send(None)),
            // It has no record to change, and members look after each other.
            MemberListMessage::Leave
            | MemberListMessage::Revisit(_)
            | MemberListMessage::Busy
            | MemberListMessage::Membership(_)
            | MemberListMessage::Disconnected(_) => {}
        }
        Ok(())
    }
}

impl FollowerState {
    fn ask(&mut self, myself: &ActorRef<MemberListMessage>) {
        self.asked_at = Instant::now();
        let (node, myself) = (Arc::clone(&self.node), myself.clone());
        let topology = Arc::clone(node.view.load().topology());
        // After a failure it is the turn of an address of the provider first, in case all known members are gone.
        let by_address = self.failures % 2 == 1 && !self.addresses.is_empty();
        let followed = self.followed.and_then(|member| topology.member(member));
        let member = followed.or_else(|| any_of(topology.members())).filter(|_| !by_address).cloned();
        let address = any_of(&self.addresses).cloned();
        let question = TopologyRequest { known_hash: topology.content_hash().get() };
        tokio::spawn(async move {
            let deadline = Instant::now() + node.config.timing.membership.join_retry_max;
            let list = SystemActor::MemberList;
            let asked = match (&member, &address) {
                (Some(member), _) => {
                    let asked = node.peers.ask(member, Lane::Control, list, &question, deadline).await;
                    asked.map(|answer| (member.id, answer))
                }
                (None, Some(address)) => node.peers.contact(address, &question, list, deadline).await,
                (None, None) => Err(ContactError::Unreachable("no address is known".into())),
            };
            let whom = member.as_ref().map(|member| &member.address).or(address.as_ref()).map_or("", Address::as_str);
            let failed = |error: ContactError| match error {
                ContactError::Refused(reason) | ContactError::Blocked(reason) => {
                    NotFollowed::Refused(format!("{whom} refused: {reason}"))
                }
                error => NotFollowed::Unanswered(error.to_string()),
            };
            let answer = asked.map_err(failed).and_then(|(by, answer): (_, ClusterTopology)| {
                let stated = TopologyHash::new(answer.topology_hash);
                // Without members it says that nothing has changed.
                let changed = Some(answer).filter(|answer| !answer.members.is_empty());
                let invalid = |error: InvalidTopology| NotFollowed::Invalid { stated, reason: error.into() };
                Ok((by, changed.map(Topology::try_from).transpose().map_err(invalid)?))
            });
            drop(myself.cast(MemberListMessage::Followed(answer)));
        });
    }

    fn answered(&mut self, myself: &ActorRef<MemberListMessage>, answer: Answered) {
        if let Ok((by, _)) = answer {
            (self.followed, self.failures, self.answered_at) = (Some(by), 0, Instant::now());
            if self.node.isolated().is_some() {
                self.node.set_isolated(None);
            }
        }
        let mut is_new = false;
        match answer {
            Ok((_, None)) => {}
            Ok((_, Some(topology))) => {
                self.invalid = None;
                let (members, blocked) = (topology.members().to_vec(), topology.blocked().to_vec());
                let updated = self.node.view.load().topology().updated(members, vec![], blocked, self.node.clock.now());
                is_new = updated.is_some();
                if let Some(updated) = updated {
                    publish(&self.node, updated);
                }
                if let Some(joined) = self.joined.take() {
                    drop(joined.send(Ok(())));
                }
            }
            Err(error) => {
                let (reason, refused) = (error.to_string(), matches!(error, NotFollowed::Refused(_)));
                self.followed = None;
                self.failures = self.failures.wrapping_add(1);
                if let NotFollowed::Invalid { stated, reason } = error
                    // Told once of each, however often and by however many it is sent.
                    && self.invalid.replace(stated) != Some(stated)
                {
                    let (hash, part) = (stated, TopologyPart::View);
                    self.node.telemetry.event(ClusterEvent::TopologyApplyFailed { hash, part, reason });
                }
                self.node.telemetry.metrics.failed_sends.add_one();
                tracing::debug!(%reason, "no topology");
                if self.joined.is_none() {
                    let is_silent = self.answered_at.elapsed() >= self.node.config.timing.membership.isolated_after;
                    if is_silent && self.node.isolated().is_none() {
                        self.node.set_isolated(Some(reason));
                    }
                } else if (refused || Instant::now() >= self.give_up)
                    && let Some(joined) = self.joined.take()
                {
                    drop(joined.send(Err(NotJoined::Client(reason))));
                }
            }
        }
        // A member answers when the topology has changed, or after this time.
        let interval = self.node.config.timing.membership.gossip_interval;
        let pause = if is_new { Duration::ZERO } else { interval.saturating_sub(self.asked_at.elapsed()) };
        myself.send_after(pause, || MemberListMessage::Ask);
    }
}

fn any_of<T>(all: &[T]) -> Option<&T> {
    (!all.is_empty()).then(|| rand::random_range(0..all.len())).and_then(|at| all.get(at))
}
