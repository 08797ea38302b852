//! Values that each member writes and every member reads: heartbeats, topology hashes, and the user's own keys.
//!
//! # Guarantees
//! - Each member writes its own values, numbered by its own counter. For each member and key the greatest number wins;
//!   a merge is commutative, associative and idempotent.
//! - After the last change all members that know the same members and can reach each other hold the same values,
//!   whatever was lost, duplicated or reordered: a delta counts as received only when it is acknowledged, and digests
//!   in both directions show what is missing all the same.
//! - The state of a member is purged when the member goes, and peers that still have it do not bring it back.
//! - Messages, keys and values are bounded; one delta at a time is on its way to a peer.
//!
//! There is no order between two keys, and of several quick writes to one key a reader may see only the last.
//!
//! # Story
//! ```text
//!  A                                       B
//!  │ Delta { #7, digest, oldest news }      │   each round: `fanout` peers in turn
//!  ├──────────────────────────────────────►│   merge
//!  │           DeltaAck { #7, digest }      │
//!  │◄──────────────────────────────────────┤   A: B has all up to #7's last entry
//!  │ Delta { #8, … }                        │   at once, if #7 had no room for everything
//!  ├──────────────────────────────────────►│
//!  │     lost, or lost_at passes            │   A: the same entries again, when B's turn comes
//! ```
//! Each entry that is taken, own or not, gets the next revision of this node's log and replaces the older one of its
//! key, so that the log is as long as the state. A peer's watermark is a revision of our log: all before it was
//! acknowledged. (Counting the writes of a third member, as in protoactor, would miss one that arrives late.)
//!
//! A peer whose digest equals ours has everything. If the digests differ although neither side has anything to send,
//! something was lost for good, and both sides start over. A member that comes (back) into view is asked for everything
//! in our first delta to it. The cluster's own keys go first where a message cannot carry everything. Suspected and
//! unreachable members are visited like all others as long as they are members here: so a partition heals by itself.
//!
//! # Source
//! protoactor-go at c318a5a0, `cluster/informer.go`, `cluster/gossip_actor.go`; names of messages and keys follow it.
//! Deviations: watermarks commit with the acknowledgement (there when the delta is built), departed members are purged,
//! deltas are bounded in bytes, digests repair, rounds visit peers in turn.
//!
//! # How it is driven
//! The shell turns each `Send` into a request to the peer's gossip actor, each reply into [`Input::Answered`], and each
//! failure into [`Input::Failed`]; lost ones need no input.
//! ```
//! use gristmill_core::gossip::{Config, Effect, Event, Gossip, GossipValue, Input};
//! use gristmill_core::{Outbox, Timestamp};
//! use gristmill_messages::MemberId;
//!
//! let (me, peer) = (MemberId::new(1), MemberId::new(2));
//! let mut gossip = Gossip::new(Config::lan(), me, 42);
//! let mut out = Outbox::new();
//! gossip.handle(Timestamp::ZERO, Input::Start, &mut out);
//! gossip.handle(Timestamp::ZERO, Input::MembersChanged { members: vec![peer] }, &mut out);
//! let value = GossipValue { type_name: "shop.Build".into(), data: "1.4".into() };
//! gossip.handle(Timestamp::ZERO, Input::Set { key: "build".into(), value: value.clone() }, &mut out);
//! assert!(gossip.get("build").eq([(me, &value)]));
//!
//! let Some(Effect::SetTimer(timer)) = out.drain_effects().next() else { panic!("a round is due") };
//! gossip.handle(Timestamp::ZERO + timer.after, Input::Timer(timer.epoch), &mut out);
//! let Some(Effect::Send { to, delta }) = out.drain_effects().next() else { panic!("a round sends") };
//! assert_eq!((to, delta.entries.len()), (peer, 1));
//! ```

mod config;
mod interface;
mod message;
mod peers;
mod state;
#[cfg(test)]
mod tests;
mod wire;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use gristmill_messages::MemberId;

pub use config::{Config, InvalidConfig};
pub use interface::{DeltaRefusal, Effect, Event, Input, SetRefusal};
pub use message::{Delta, DeltaAck, DeltaId, GossipEntry, GossipKey, GossipValue, Sequence, StateDigest};

use crate::alarm::Alarm;
use crate::{RequestId, Timestamp};
use peers::{Outstanding, Peers};
use state::{State, Watermark};

/// The key of a member's `cluster.MemberHeartbeat`: how many grains of each kind it runs.
pub const HEARTBEAT: &str = "heartbeat";

/// The key of a member's `cluster.ClusterTopology`: the hash of its topology, without members.
pub const TOPOLOGY: &str = "topology";

/// The key under which each member tells which storage its grains have.
pub const STORAGE: &str = "gristmill:storage";

/// The key under which each member tells those of its settings that all need to share.
pub const SETTINGS: &str = "gristmill:settings";

type Outbox = crate::Outbox<Effect, Event>;

/// The gossip of one member.
#[derive(Debug)]
pub struct Gossip {
    config: Config,
    me: MemberId,
    running: bool,
    state: State,
    peers: Peers,
    /// Of our last write.
    sequence: Sequence,
    /// Of our last delta.
    delta: DeltaId,
    alarm: Alarm,
}

impl Gossip {
    /// Keys that one member may write, removed ones among them.
    pub const MAX_KEYS: usize = 256;

    /// Not started. `seed` decides in which order peers are visited.
    #[must_use]
    pub fn new(config: Config, me: MemberId, seed: u64) -> Self {
        Self {
            config,
            me,
            running: false,
            state: State::default(),
            peers: Peers::new(seed),
            sequence: Sequence::default(),
            delta: DeltaId::default(),
            alarm: Alarm::new(),
        }
    }

    /// The values of all members under this key, by member.
    pub fn get<'a>(&'a self, key: &'a str) -> impl Iterator<Item = (MemberId, &'a GossipValue)> {
        self.state.values(key)
    }

    /// The value of one member under this key.
    #[must_use]
    pub fn value(&self, member: MemberId, key: &str) -> Option<&GossipValue> {
        self.state.entry(member, key)?.value.as_ref()
    }

    /// The value under this key that all members have, this one among them; `None` while one lacks it or has another.
    #[must_use]
    pub fn consensus(&self, key: &str) -> Option<&GossipValue> {
        let own = self.value(self.me, key)?;
        self.peers.ids().all(|peer| self.value(peer, key) == Some(own)).then_some(own)
    }

    /// Of everything that is held.
    #[must_use]
    pub const fn digest(&self) -> StateDigest {
        self.state.digest()
    }

    /// Takes one input. Before the start and after the stop deltas, members and writes are refused as not started, and
    /// everything else is ignored.
    pub fn handle(&mut self, now: Timestamp, input: Input, out: &mut Outbox) {
        if self.running {
            self.handle_running(now, input, out);
        } else {
            self.handle_stopped(now, input, out);
        }
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// Panics when a promise of this module is broken, which is a defect of it.
    pub fn check_invariants(&self) {
        self.state.check_invariants(|member| self.running && (member == self.me || self.peers.contains(member)));
        self.peers.check_invariants(self.state.newest());
        assert!(!self.peers.contains(self.me), "a member does not gossip with itself");
    }

    fn handle_stopped(&mut self, now: Timestamp, input: Input, out: &mut Outbox) {
        let reason = DeltaRefusal::NotStarted;
        match input {
            Input::Start => {
                self.running = true;
                self.set_timer(now, out);
            }
            Input::Set { key, .. } | Input::Remove { key } => {
                out.event(Event::SetRefused { key, reason: SetRefusal::NotStarted });
            }
            Input::MembersChanged { .. } => out.event(Event::Refused { from: self.me, reason }),
            Input::Requested { request, delta } => refuse(request, delta.from, reason, out),
            Input::Answered { .. } | Input::Failed { .. } | Input::Timer(_) | Input::Stop => {}
        }
    }

    fn handle_running(&mut self, now: Timestamp, input: Input, out: &mut Outbox) {
        match input {
            Input::Start => {}
            Input::Stop => {
                self.running = false;
                self.state = State::default();
                self.peers.replace(&BTreeSet::new());
            }
            Input::Set { key, value } => self.set(key, Some(value), out),
            Input::Remove { key } => self.set(key, None, out),
            Input::MembersChanged { members } => self.members_changed(members, out),
            Input::Requested { request, delta } if !self.peers.contains(delta.from) => {
                refuse(request, delta.from, DeltaRefusal::UnknownSender, out);
            }
            Input::Requested { request, delta } => self.requested(now, request, delta, out),
            Input::Answered { from, ack } => self.answered(now, from, ack, out),
            Input::Failed { to, delta } => {
                if let Some(peer) = self.peers.get_mut(to) {
                    peer.outstanding.take_if(|outstanding| outstanding.id == delta);
                }
            }
            Input::Timer(epoch) => {
                if self.alarm.fired(epoch) {
                    self.round(now, out);
                }
            }
        }
    }

    fn set_timer(&mut self, now: Timestamp, out: &mut Outbox) {
        if let Some(timer) = self.alarm.wake_at(now, Some(now + self.config.interval)) {
            out.effect(Effect::SetTimer(timer));
        }
    }

    fn round(&mut self, now: Timestamp, out: &mut Outbox) {
        for _ in 0..self.config.fanout.get() {
            let Some(to) = self.peers.next(now) else { break };
            self.send(now, to, out);
        }
        self.set_timer(now, out);
    }

    fn send(&mut self, now: Timestamp, to: MemberId, out: &mut Outbox) {
        let Some(peer) = self.peers.get_mut(to) else { return };
        let chunk = self.state.chunk(to, peer.acknowledged, &self.config);
        self.delta = DeltaId::new(self.delta.get().saturating_add(1));
        peer.outstanding = Some(Outstanding {
            id: self.delta,
            up_to: chunk.up_to,
            truncated: chunk.truncated,
            lost_at: now + self.config.request_timeout,
        });
        let delta = Delta {
            from: self.me,
            id: self.delta,
            digest: self.state.digest(),
            full_state_wanted: peer.full_state_wanted,
            entries: chunk.entries,
        };
        out.effect(Effect::Send { to, delta });
    }

    fn set(&mut self, key: GossipKey, value: Option<GossipValue>, out: &mut Outbox) {
        let held = self.state.entry(self.me, key.as_str());
        if held.and_then(|held| held.value.as_ref()) == value.as_ref() {
            return;
        }
        let bytes = key.as_str().len();
        let size = value.as_ref().map_or(0, GossipValue::bytes);
        let reason = if bytes == 0 || bytes > GossipKey::MAX_BYTES {
            SetRefusal::KeyLength { bytes }
        } else if size > GossipValue::MAX_BYTES {
            SetRefusal::ValueTooLarge { bytes: size }
        } else if held.is_none() && self.state.keys(self.me) >= Self::MAX_KEYS {
            SetRefusal::TooManyKeys
        } else {
            return self.write(key, value, out);
        };
        out.event(Event::SetRefused { key, reason });
    }

    fn write(&mut self, key: GossipKey, value: Option<GossipValue>, out: &mut Outbox) {
        self.sequence = self.sequence.next();
        self.take(GossipEntry { member: self.me, key, sequence: self.sequence, value }, None, out);
    }

    fn take(&mut self, entry: GossipEntry, learned_from: Option<MemberId>, out: &mut Outbox) {
        let GossipEntry { member, key, sequence, value } = entry.clone();
        let had_value = self.value(member, key.as_str()).is_some();
        if self.state.offer(entry, learned_from) {
            match value {
                Some(value) => out.event(Event::Updated { member, key, value, sequence }),
                None if had_value => out.event(Event::Removed { member, key, sequence }),
                None => {}
            }
        }
    }

    fn members_changed(&mut self, members: Vec<MemberId>, out: &mut Outbox) {
        let others = members.into_iter().filter(|&member| member != self.me).collect();
        for member in self.peers.replace(&others) {
            let Some(entries) = self.state.purge(member) else { continue };
            for GossipEntry { key, sequence, .. } in entries.into_iter().filter(|entry| entry.value.is_some()) {
                out.event(Event::Removed { member, key, sequence });
            }
            out.event(Event::Purged { member });
        }
    }

    fn requested(&mut self, now: Timestamp, request: RequestId, delta: Delta, out: &mut Outbox) {
        let Delta { from, id, digest, full_state_wanted, entries } = delta;
        let sender_is_done = entries.is_empty();
        for entry in entries {
            // Our own values are no peer's, and come back as old ones at most.
            if self.peers.contains(entry.member) {
                self.take(entry, Some(from), out);
            }
        }
        let digests_equal = digest == self.state.digest();
        let diverged = !digests_equal && !full_state_wanted && sender_is_done && self.full_state_is_due(now, from);
        let ack = DeltaAck { id, digest: self.state.digest(), full_state_wanted: diverged };
        out.effect(Effect::Answer { request, answer: Ok(ack) });
        if digests_equal {
            self.has_everything(from);
        } else if full_state_wanted || diverged {
            self.start_over(now, from, out);
        }
    }

    fn answered(&mut self, now: Timestamp, from: MemberId, ack: DeltaAck, out: &mut Outbox) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        let Some(delta) = peer.outstanding.take_if(|outstanding| outstanding.id == ack.id) else { return };
        peer.acknowledged = peer.acknowledged.max(delta.up_to);
        peer.full_state_wanted = false;
        if ack.digest == self.state.digest() {
            self.has_everything(from);
        } else if ack.full_state_wanted {
            self.start_over(now, from, out);
        } else if delta.truncated {
            self.send(now, from, out);
        }
    }

    /// Whether `peer` has everything that we have to tell, so that something must have been lost, and was not asked for
    /// everything lately; remembers that it is asked now.
    fn full_state_is_due(&mut self, now: Timestamp, peer: MemberId) -> bool {
        let interval = self.config.full_state_interval;
        let Some(known) = self.peers.get_mut(peer) else { return false };
        let asked_lately = known.full_state_asked_at.is_some_and(|at| now.since(at) < interval);
        let due = !asked_lately && self.state.is_told(peer, known.acknowledged);
        if due {
            known.full_state_asked_at = Some(now);
        }
        due
    }

    fn has_everything(&mut self, peer: MemberId) {
        if let Some(peer) = self.peers.get_mut(peer) {
            peer.acknowledged = Watermark::at(self.state.newest());
        }
    }

    /// Sends everything to `peer` again, beginning now.
    fn start_over(&mut self, now: Timestamp, peer: MemberId, out: &mut Outbox) {
        let Some(known) = self.peers.get_mut(peer) else { return };
        self.state.forget_source(peer);
        if known.start_over(now) {
            self.send(now, peer, out);
        }
    }
}

fn refuse(request: RequestId, from: MemberId, reason: DeltaRefusal, out: &mut Outbox) {
    out.effect(Effect::Answer { request, answer: Err(reason) });
    out.event(Event::Refused { from, reason });
}
