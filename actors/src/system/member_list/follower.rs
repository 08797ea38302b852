use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::topology::Topology;
use gristmill_core::{Address, Member, MemberStatus};
use gristmill_messages::cluster::{ClusterTopology, TopologyRequest};
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{MemberId, TopologyHash, logging};
use gristmill_transport::Lane;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::node::peers::ContactError;
use crate::node::{
    Joined, MemberInfo, MemberListMessage, Node, NotJoined, TopologyAnswer, TopologyRequestError, refuse_unknown,
};
use crate::runtime::environment::random_range;
use crate::runtime::tasks::spawn_boxed;
use crate::runtime::timer::deadline_in;
use crate::system::member_list::publish::publish;
use crate::system::member_list::witness::RosterStore;
use crate::telemetry::event::{ClusterEvent, TopologyPart};

/// The member list of a client, which polls one member for the topology. It stays with that member for as long as it
/// responds, because another may have an older topology. After a failure it alternates between the addresses from
/// the provider and the witness and the known members, and picks at random, so that clients spread over the members.
pub(crate) struct FollowerActor;

pub(crate) struct FollowerState {
    node: Arc<Node>,
    addresses: Vec<Address>,
    witness: Option<Arc<RosterStore>>,
    /// The member that responded last.
    followed: Option<MemberId>,
    /// The number of failed requests since then.
    failures: usize,
    asked_at: Instant,
    answered_at: Instant,
    /// The hash of the last response, if it was an invalid topology.
    invalid: Option<TopologyHash>,
    joined: Option<oneshot::Sender<Result<Joined, NotJoined>>>,
    join_deadline: Instant,
    /// The addresses that have rejected this node during its start, with the errors.
    rejections: BTreeMap<Address, String>,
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
            witness: RosterStore::of(&node).map(Arc::new),
            followed: None,
            failures: 0,
            asked_at: Instant::now(),
            answered_at: Instant::now(),
            invalid: None,
            joined: None,
            join_deadline: deadline_in(node.config.timing.membership.join_timeout),
            rejections: BTreeMap::new(),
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
            // A client has no membership record, and does not probe members.
            MemberListMessage::Leave
            | MemberListMessage::Revisit(_)
            | MemberListMessage::JoinAnswered { .. }
            | MemberListMessage::Busy
            | MemberListMessage::PeerDeparts(_)
            | MemberListMessage::Membership(_)
            | MemberListMessage::Witness(_)
            | MemberListMessage::Panicked(_)
            | MemberListMessage::Disconnected(_) => {}
        }
        Ok(())
    }
}

impl FollowerState {
    fn ask(&mut self, myself: &ActorRef<MemberListMessage>) {
        self.asked_at = Instant::now();
        let topology = Arc::clone(self.node.view.load().topology());
        let source = self.choose_source(&topology);
        let request = TopologyRequest { known_hash: topology.content_hash().get() };

        let node = Arc::clone(&self.node);
        let myself = myself.clone();
        spawn_boxed(async move {
            let answer = fetch(&node, source, &request).await;
            drop(myself.cast(MemberListMessage::Followed(answer)));
        });
    }

    fn choose_source(&self, topology: &Topology) -> TopologySource {
        // After a failure, try one of the provider's addresses first, in case all known members are gone.
        let by_address = self.failures % 2 == 1 && (!self.addresses.is_empty() || self.witness.is_some());
        let followed = self.followed.and_then(|member| topology.member(member));
        match followed.or_else(|| random_choice(topology.members())) {
            Some(member) if !by_address => TopologySource::Member(member.clone()),
            _ => TopologySource::AnyAddress { addresses: self.candidates(), witness: self.witness.clone() },
        }
    }

    fn candidates(&self) -> Vec<Address> {
        self.addresses.iter().filter(|address| !self.rejections.contains_key(*address)).cloned().collect()
    }

    fn answered(&mut self, myself: &ActorRef<MemberListMessage>, answer: TopologyAnswer) {
        let has_switched = self.follows_leaving_member();
        let mut is_new = false;
        match answer {
            Ok((by, changed)) => {
                self.follow(by);
                if let Some(topology) = changed {
                    is_new = self.apply(&topology);
                }
            }
            Err(error) => self.failed(error),
        }

        // Members that leave at the same time name each other, and each answers at once.
        let may_loop = has_switched && self.follows_leaving_member();
        // A member answers when the topology has changed, or after this time.
        let interval = self.node.config.timing.membership.gossip_interval;
        let delay = if is_new && !may_loop { Duration::ZERO } else { interval.saturating_sub(self.asked_at.elapsed()) };
        myself.send_after(delay, || MemberListMessage::Ask);
    }

    fn follows_leaving_member(&self) -> bool {
        self.followed.is_some_and(|member| self.node.view.load().topology().member(member).is_none())
    }

    fn follow(&mut self, member: MemberId) {
        self.followed = Some(member);
        self.failures = 0;
        self.answered_at = Instant::now();
        if self.node.isolated().is_some() {
            self.node.set_isolated(None);
        }
    }

    /// Publishes a member's topology if it differs from this node's. Returns whether it did.
    fn apply(&mut self, topology: &Topology) -> bool {
        self.invalid = None;
        let members = topology.members().to_vec();
        let blocked = topology.blocked().to_vec();
        let updated = self.node.view.load().topology().updated(members, vec![], blocked, self.node.clock.now());
        let is_new = updated.is_some();
        if let Some(updated) = updated {
            publish(&self.node, updated);
        }
        if let Some(joined) = self.joined.take() {
            for reason in std::mem::take(&mut self.rejections).into_values() {
                logging::warn!(%reason, "a seed has rejected this client; check the seeds");
            }
            drop(joined.send(Ok(Joined::default())));
        }
        is_new
    }

    fn failed(&mut self, error: TopologyRequestError) {
        let reason = error.to_string();
        if let TopologyRequestError::Refused { address, .. } = &error
            && self.joined.is_some()
        {
            self.rejections.insert(address.clone(), reason.clone());
        }
        self.followed = None;
        self.failures = self.failures.wrapping_add(1);

        // Reported once per hash, no matter how often or from whom it is received.
        if let TopologyRequestError::Invalid { stated, reason } = error
            && self.invalid != Some(stated)
        {
            self.invalid = Some(stated);
            let event = ClusterEvent::TopologyApplyFailed { hash: stated, part: TopologyPart::View, reason };
            self.node.telemetry.event(event);
        }
        self.node.telemetry.metrics.failed_sends.add_one();
        logging::debug!(%reason, "failed to fetch the topology");

        if self.joined.is_none() {
            let is_silent = self.answered_at.elapsed() >= self.node.config.timing.membership.isolated_after;
            if is_silent && self.node.isolated().is_none() {
                self.node.set_isolated(Some(reason));
            }
        } else if (!self.rejections.is_empty() && self.candidates().is_empty() || Instant::now() >= self.join_deadline)
            && let Some(joined) = self.joined.take()
        {
            let rejection = self.rejections.values().next().cloned();
            drop(joined.send(Err(NotJoined::Client(rejection.unwrap_or(reason)))));
        }
    }
}

/// Whom a client asks for the topology.
enum TopologySource {
    Member(Member),
    /// A random one of these addresses and those that the witness lists.
    AnyAddress {
        addresses: Vec<Address>,
        witness: Option<Arc<RosterStore>>,
    },
}

async fn fetch(node: &Node, source: TopologySource, request: &TopologyRequest) -> TopologyAnswer {
    let timeout = node.config.timing.membership.join_retry_max;
    let (by, response) = match source {
        TopologySource::Member(member) => {
            let deadline = Instant::now() + timeout;
            let asked = node.peers.ask(&member, Lane::Control, SystemActor::MemberList, request, deadline).await;
            let response = asked.map_err(|error| request_error(&member.address, error))?;
            (member.id, response)
        }
        TopologySource::AnyAddress { addresses, witness } => {
            let chosen = choose_address(addresses, witness).await;
            let address = chosen.map_err(|error| TopologyRequestError::Unanswered(error.to_string()))?;
            let deadline = Instant::now() + timeout;
            let asked = node.peers.contact(&address, request, SystemActor::MemberList, deadline).await;
            asked.map_err(|error| request_error(&address, error))?
        }
    };
    Ok((by, decode(response)?))
}

async fn choose_address(
    mut addresses: Vec<Address>,
    witness: Option<Arc<RosterStore>>,
) -> Result<Address, ContactError> {
    let mut why_none = "no address is known".to_owned();
    if let Some(witness) = witness {
        match witness.addresses().await {
            Ok(listed) => addresses.extend(listed),
            Err(reason) => why_none = reason,
        }
    }
    random_choice(&addresses).cloned().ok_or(ContactError::Unreachable(why_none))
}

fn request_error(target: &Address, error: ContactError) -> TopologyRequestError {
    match error {
        ContactError::Refused(reason) | ContactError::Blocked(reason) => {
            TopologyRequestError::Refused { address: target.clone(), reason }
        }
        error => TopologyRequestError::Unanswered(error.to_string()),
    }
}

/// A response without members means that nothing has changed.
fn decode(response: ClusterTopology) -> Result<Option<Topology>, TopologyRequestError> {
    if response.members.is_empty() {
        return Ok(None);
    }
    let stated = TopologyHash::new(response.topology_hash);
    match Topology::try_from(response) {
        Ok(topology) => Ok(Some(topology)),
        Err(error) => Err(TopologyRequestError::Invalid { stated, reason: error.into() }),
    }
}

fn random_choice<T>(all: &[T]) -> Option<&T> {
    if all.is_empty() {
        return None;
    }
    all.get(random_range(0..all.len()))
}
