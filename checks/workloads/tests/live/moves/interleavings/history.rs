//! One random history. All messages have independent delays, including the news of a change of membership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::placement::activations::internal::{InternalEffect, InternalEvent, InternalInput};
use gristmill_core::placement::activations::{Activations, Config, Effect, Event, Input};
use gristmill_core::placement::moves::{DropCause, FetchQuery, FetchReply, MARKER};
use gristmill_core::placement::{DeactivationReason, Rendezvous};
use gristmill_core::topology::Topology;
use gristmill_core::{Member, Outbox, RequestId, Timestamp};
use gristmill_messages::{ActivationId, ClusterIdentity, MemberId, StableHasher, TopologyVersion};

use super::oracle::Oracle;

const KIND: &str = "room";
const GRAINS: usize = 16;
const CHANGES: usize = 12;
const MAX_MEMBERS: usize = 4;
const LEASE: Duration = Duration::from_millis(20);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const SETTLING_TIME: Duration = Duration::from_secs(60);
const NEVER: Duration = Duration::from_secs(3_600);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Status {
    Up,
    Leaving,
    /// An evicted member keeps running without a lease.
    Gone,
}

struct Node {
    status: Status,
    /// False for a drained member.
    hosts: bool,
    has_lease: bool,
    directory: Activations,
    view: BTreeMap<usize, Status>,
    version: u64,
    grains: BTreeMap<ActivationId, usize>,
    /// The fetches in flight, with their holders.
    fetches: BTreeMap<RequestId, usize>,
}

enum Message {
    Input(InternalInput),
    News(usize, Status),
    Drained(ActivationId),
    Fetch(RequestId, Vec<ActivationId>),
    Fetched(RequestId, Option<FetchReply>),
}

#[derive(Default)]
pub(super) struct History {
    seed: u64,
    /// The source of ids and random numbers.
    counter: u64,
    now: Timestamp,
    is_settling: bool,
    nodes: Vec<Node>,
    queue: BTreeMap<(Timestamp, u64), (usize, Message)>,
    askers: BTreeMap<RequestId, usize>,
    oracles: [Oracle; GRAINS],
    moves: u64,
}

/// What happens to the cluster.
impl History {
    /// Returns how often a grain has started from a parcel.
    pub(super) fn run(seed: u64) -> u64 {
        let mut history = Self { seed, ..Self::default() };
        history.join(None, true);
        for _ in 0..CHANGES {
            for _ in 0..3 {
                history.use_grains();
                let pause = history.delay();
                history.run_for(pause);
            }
            history.change_membership();
        }
        history.is_settling = true;
        if !history.nodes.iter().any(|it| it.hosts && it.status == Status::Up) {
            // Longer than a parcel waits for an owner that does not ask.
            history.run_for(6 * SETTLING_TIME);
            history.join(history.nodes.iter().position(|it| it.status == Status::Up), true);
        }
        history.run_for(SETTLING_TIME);
        assert!(history.oracles.iter().all(Oracle::has_resumed), "seed {seed}: a grain does not resume");
        assert!(history.nodes.iter().all(|it| it.status != Status::Leaving), "seed {seed}: a member cannot leave");
        history.moves
    }

    fn use_grains(&mut self) {
        for member in self.alive() {
            for grain in 0..GRAINS {
                match self.random(12) {
                    0 => self.stop(member, grain),
                    1..4 => self.step(member, Input::Requested(RequestId::new(0), identity(grain))),
                    _ => {}
                }
            }
        }
    }

    /// Stops the grain, or drops its parcel.
    fn stop(&mut self, member: usize, grain: usize) {
        let Some(activation) = self.nodes[member].directory.of_identity(&identity(grain)) else { return };
        self.oracles[grain].must_survive = false;
        if self.nodes[member].grains.remove(&activation).is_some() {
            self.oracles[grain].runs_on = None;
            self.step(member, Input::Ended(activation, DeactivationReason::Stopped));
        } else {
            self.step(member, InternalInput::DeactivateOnRequest(activation));
        }
    }

    fn change_membership(&mut self) {
        let alive = self.alive();
        // The newest member is the likeliest, because a topology recurs when it goes.
        let member = alive[self.random(2 * alive.len()).min(alive.len() - 1)];
        let serves = |it: &usize| self.nodes[*it].status == Status::Up && self.nodes[*it].directory.serves();
        let serving: Vec<_> = alive.iter().copied().filter(serves).collect();
        // The handover does not cover a new member that knows none of the serving ones.
        let knows_another =
            |it: &usize| serving.iter().any(|other| *other != member && self.nodes[*it].view.contains_key(other));
        if !alive.iter().all(knows_another) || self.random(2) == 0 {
            if alive.len() < MAX_MEMBERS {
                let contact = serving[self.random(serving.len())];
                // In some histories, only drained members remain for a while.
                let hosts = self.seed % 5 < 3 || self.random(2) == 0;
                self.join(Some(contact), hosts);
            }
        } else if self.nodes[member].status == Status::Up && self.random(2) == 0 {
            self.set_status(member, Status::Leaving);
            self.learn(member, member, Status::Leaving);
            self.step(member, Input::ShutDown(NEVER));
        } else {
            self.evict(member);
        }
    }

    fn join(&mut self, contact: Option<usize>, hosts: bool) {
        let member = self.nodes.len();
        let config = Config { drain_timeout: NEVER, ..Config::lan() };
        let mut directory = Activations::new(config, self.id(member), NEVER);
        directory.handle_internal(self.now, InternalInput::KeepMemory, &mut Outbox::new());
        self.nodes.push(Node {
            status: Status::Up,
            hosts,
            has_lease: true,
            directory,
            view: contact.map(|contact| self.nodes[contact].view.clone()).unwrap_or_default(),
            version: 0,
            grains: BTreeMap::new(),
            fetches: BTreeMap::new(),
        });
        self.step(member, InternalInput::StartFetching);
        self.set_status(member, Status::Up);
        for first in contact.into_iter().chain([member]) {
            self.learn(first, member, Status::Up);
        }
        for other in 0..member {
            self.deliver_later(member, Message::News(other, self.nodes[other].status));
        }
    }

    fn evict(&mut self, member: usize) {
        self.nodes[member].has_lease = false;
        self.run_for(LEASE);
        if self.nodes[member].status == Status::Gone {
            return;
        }
        self.nodes[member].grains.clear();
        for (grain, oracle) in self.oracles.iter_mut().enumerate() {
            oracle.must_survive &= self.nodes[member].directory.of_identity(&identity(grain)).is_none();
            oracle.runs_on.take_if(|host| *host == member);
        }
        self.set_status(member, Status::Gone);
    }

    fn set_status(&mut self, member: usize, status: Status) {
        self.nodes[member].status = status;
        for other in (0..self.nodes.len()).filter(|other| *other != member) {
            self.deliver_later(other, Message::News(member, status));
        }
    }

    fn learn(&mut self, member: usize, about: usize, status: Status) {
        let node = &mut self.nodes[member];
        if node.view.get(&about) >= Some(&status) {
            return;
        }
        node.view.insert(about, status);
        node.version += 1;

        let Node { view, version, .. } = &self.nodes[member];
        let kind = |number: usize| if self.nodes[number].hosts { KIND } else { "drained" };
        let record = |number| Member::new(self.id(number), format!("{number}:7"), [kind(number).into(), MARKER.into()]);
        let with = |status| view.keys().copied().filter(|it| view[it] == status).map(record).collect();
        let topology = Topology::new(TopologyVersion::new(*version), with(Status::Up), Vec::new());
        let rendezvous = Rendezvous::new(Arc::new(topology.with_leaving(with(Status::Leaving))));
        self.step(member, Input::TopologyChanged(Arc::new(rendezvous)));
    }

    fn alive(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|member| self.nodes[*member].status != Status::Gone).collect()
    }

    /// The seed varies the owners.
    fn id(&self, member: usize) -> MemberId {
        MemberId::new((member as u128 + 1) << 64 | u128::from(self.seed))
    }
}

/// The driver of the directories.
impl History {
    fn receive(&mut self, member: usize, message: Message) {
        match message {
            Message::Fetch(request, released) => {
                let lease_end = if self.nodes[member].has_lease { self.now + LEASE } else { self.now };
                let asker = self.id(self.askers[&request]);
                let fetch = FetchQuery { request, asker, released, batch_bytes: 200, lease_end };
                self.step(member, InternalInput::FetchRequested(fetch));
            }
            Message::News(about, status) => self.learn(member, about, status),
            _ if self.nodes[member].status == Status::Gone => {}
            Message::Input(input) => self.step(member, input),
            Message::Drained(activation) => {
                let Some(grain) = self.nodes[member].grains.remove(&activation) else { return };
                self.oracles[grain].runs_on = None;
                let parcel = self.oracles[grain].parcel();
                self.step(member, InternalInput::Parked(activation, Ok(DeactivationReason::OwnershipMoved), parcel));
            }
            Message::Fetched(request, reply) => {
                let Some(holder) = self.nodes[member].fetches.remove(&request) else { return };
                self.step(member, InternalInput::Fetched(self.id(holder), reply));
            }
        }
    }

    fn step(&mut self, member: usize, input: impl Into<InternalInput>) {
        let mut out = Outbox::new();
        self.nodes[member].directory.handle_internal(self.now, input.into(), &mut out);
        let is_alive = self.nodes[member].status != Status::Gone;
        for effect in out.drain_effects().filter(|effect| is_alive || matches!(effect, InternalEffect::AnswerFetch(..)))
        {
            self.perform(member, effect);
        }
        for event in out.drain_events().filter(|_| is_alive) {
            self.handle(member, event);
        }
    }

    fn perform(&mut self, member: usize, effect: InternalEffect) {
        match effect {
            InternalEffect::Public(effect) => self.perform_public(member, effect),
            InternalEffect::Fetch { holder, released } => {
                let request = self.request_of(member);
                self.nodes[member].fetches.insert(request, number_of(holder));
                self.send(number_of(holder), Message::Fetch(request, released));
                self.schedule(FETCH_TIMEOUT, member, Message::Fetched(request, None));
            }
            InternalEffect::AnswerFetch(request, reply) => {
                if let Some(reply) = &reply {
                    self.check_answer(member, self.askers[&request], reply);
                }
                self.send(self.askers[&request], Message::Fetched(request, reply));
            }
            InternalEffect::RequestDrain { .. } | InternalEffect::Expedite(..) => {}
            InternalEffect::RequestDiscard { .. } => unreachable!("no clusters merge"),
        }
    }

    /// Few histories turn these mistakes into a wrong state, and an eviction would excuse the loss of one.
    fn check_answer(&self, holder: usize, asker: usize, reply: &FetchReply) {
        let Node { status, view, .. } = &self.nodes[holder];
        let seed = self.seed;
        assert!(*status != Status::Gone || reply.offers.is_empty(), "seed {seed}: an evicted member offers a parcel");
        let is_asker_gone = view.get(&asker) == Some(&Status::Gone);
        assert!(!is_asker_gone || reply.released.is_empty(), "seed {seed}: a parcel is released to an evicted member");
    }

    fn perform_public(&mut self, member: usize, effect: Effect) {
        let id = self.id(member);
        let clock = self.nodes[member].directory.clock();
        match effect {
            Effect::Spawn(location, identity) => {
                let grain = identity.identity.parse().unwrap();
                let node = &mut self.nodes[member];
                node.grains.insert(location.activation, grain);
                let parcel = node.directory.take_parcel(location.activation);
                self.moves += u64::from(parcel.is_some());
                assert_eq!(self.oracles[grain].start(member, parcel), Ok(()), "seed {}, {identity}", self.seed);
                self.deliver_later(member, input(Input::Activated(location.activation)));
            }
            Effect::Drain(activation, _) => self.deliver_later(member, Message::Drained(activation)),
            Effect::AskConfirmation(peer) => {
                let request = self.request_of(member);
                let topology = self.nodes[member].directory.topology();
                self.send(number_of(peer), input(Input::ConfirmationRequested(request, id, topology, clock)));
            }
            Effect::Confirm(request, answer) => self.send(self.askers[&request], input(Input::Confirmed(id, answer))),
            Effect::Announce(location, grain, _) => {
                for other in self.alive() {
                    self.send(other, input(Input::EndedElsewhere(id, grain.stable_hash(), location.activation, clock)));
                }
            }
            Effect::SetTimer(timer) => self.schedule(timer.after, member, input(Input::TimerFired(timer.epoch))),
            Effect::Answer(..) => {}
            Effect::Stop(_) => unreachable!("no drain times out"),
        }
    }

    fn handle(&mut self, member: usize, event: InternalEvent) {
        match event {
            InternalEvent::ParcelDropped { identity, cause, .. } => {
                assert_eq!(cause, DropCause::NoOwner, "seed {}, {identity}", self.seed);
                let is_any_up = self.nodes[member].view.values().any(|status| *status == Status::Up);
                assert!(!is_any_up, "seed {}, {identity}: a host could still join", self.seed);
                self.oracles[identity.identity.parse::<usize>().unwrap()].must_survive = false;
            }
            InternalEvent::Public(Event::Drained(_)) => self.set_status(member, Status::Gone),
            _ => {}
        }
    }

    fn request_of(&mut self, asker: usize) -> RequestId {
        let request = RequestId::new(self.next());
        self.askers.insert(request, asker);
        request
    }
}

/// The network and the clock.
impl History {
    fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((at, _), (member, message)) = entry.remove_entry();
            self.now = at;
            self.receive(member, message);
        }
        self.now = end;
        for member in self.alive() {
            self.nodes[member].directory.check_invariants();
        }
    }

    /// Loses some messages.
    fn send(&mut self, to: usize, message: Message) {
        if self.is_settling || self.random(30) > 0 {
            self.deliver_later(to, message);
        }
    }

    fn deliver_later(&mut self, to: usize, message: Message) {
        let mut delay = self.delay();
        // Some histories need several particular messages to be slow.
        let is_often_slow = match message {
            Message::Fetch(..) | Message::News(_, Status::Gone) => self.seed % 2 == 1,
            Message::Fetched(..) | Message::Input(InternalInput::Public(Input::EndedElsewhere(..))) => {
                self.seed % 4 == 2
            }
            _ => false,
        };
        if is_often_slow {
            delay += (0..5).map(|_| self.delay()).sum::<Duration>();
        }
        self.schedule(delay, to, message);
    }

    fn schedule(&mut self, after: Duration, to: usize, message: Message) {
        let key = (self.now + after, self.next());
        self.queue.insert(key, (to, message));
    }

    /// One message in eight is slow enough for several changes to overtake it.
    fn delay(&mut self) -> Duration {
        let limit = if !self.is_settling && self.random(8) == 0 { 3_000 } else { 10 };
        Duration::from_millis(1 + self.random(limit) as u64)
    }

    fn random(&mut self, limit: usize) -> usize {
        let bits = StableHasher::mix(StableHasher::mix(self.seed).wrapping_add(self.next()));
        usize::try_from(bits % limit as u64).unwrap()
    }

    fn next(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }
}

fn identity(grain: usize) -> Arc<ClusterIdentity> {
    Arc::new(ClusterIdentity::new(KIND, grain.to_string()))
}

fn number_of(member: MemberId) -> usize {
    usize::try_from(member.bits() >> 64).unwrap() - 1
}

fn input(input: Input) -> Message {
    Message::Input(input.into())
}
