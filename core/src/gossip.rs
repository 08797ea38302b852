//! A key-value store replicated by gossip, for heartbeats, topology hashes and user-defined keys.
//!
//! # Guarantees
//! - Each member writes only its own values, numbered by its own counter. For each member and key, the highest number
//!   wins; merging is commutative, associative and idempotent.
//! - Members that have the same view and can reach each other converge after the last change, despite lost, duplicated
//!   or reordered messages. A delta counts as received only once it is acknowledged, and digests in both directions
//!   detect anything that is still missing.
//! - A member's state is purged when the member is gone, and peers that still hold it cannot bring it back.
//! - Messages, keys and values are bounded. At most one delta per peer is in flight.
//!
//! Writes to different keys are not ordered, and a reader may see only the last of several quick writes to one key.
//!
//! # Protocol
//! ```text
//!  A                                       B
//!  │ Delta { #7, digest, oldest entries }  │   each round: `fanout` peers in turn
//!  ├──────────────────────────────────────►│   merge
//!  │           DeltaAck { #7, digest }     │
//!  │◄──────────────────────────────────────┤   A: B has all up to #7's last entry
//!  │ Delta { #8, … }                       │   immediately, if #7 was truncated
//!  ├──────────────────────────────────────►│
//!  │     lost, or lost_at passes            │   A: the same entries again, when B's turn comes
//! ```
//! Each accepted entry, local or remote, gets the next revision of this node's log and replaces the older entry for its
//! key, so the log is no larger than the state. A peer's watermark is the revision of this log up to which it has
//! acknowledged everything. (Tracking a third member's write counter, as protoactor does, would miss a late write.)
//!
//! A peer with an equal digest is up to date. If the digests differ although neither side has anything to send, an
//! entry was lost, and both sides resend their full state. The first delta to a new or returning member requests its
//! full state. Reserved keys go first when a message cannot carry everything. Suspected and unreachable members remain
//! gossip targets as long as they are members, so the state converges by itself after a partition.
//!
//! # Source
//! protoactor-go at c318a5a0, `cluster/informer.go`, `cluster/gossip_actor.go`; names of messages and keys follow it.
//! Deviations: watermarks advance on acknowledgement (in protoactor, when the delta is built), departed members are
//! purged, deltas are bounded in bytes, digests trigger repair, and rounds visit peers round-robin.
//!
//! # Example
//! The driver turns each `Send` into a request to the peer's gossip actor, each reply into [`Input::Answered`], and
//! each failure into [`Input::Failed`]. A lost message needs no input.
//! ```
//! use gristmill_core::gossip::{Config, Effect, Event, Gossip, GossipValue, Input};
//! use gristmill_core::{Outbox, Timestamp};
//! use gristmill_messages::MemberId;
//!
//! let me = MemberId::new(1);
//! let peer = MemberId::new(2);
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
use crate::outbox::{Outbox, RequestId};
use crate::time::Timestamp;
use peers::{Outstanding, Peers};
use state::{GossipStore, Watermark};

/// The key of a member's `cluster.MemberHeartbeat`: how many grains of each kind it runs.
pub const HEARTBEAT: &str = "heartbeat";

/// The key of a member's `cluster.ClusterTopology`: the hash of its topology, without members.
pub const TOPOLOGY: &str = "topology";

/// The key under which each member publishes the identity of its storage backend.
pub const STORAGE: &str = "gristmill:storage";

/// The key under which each member publishes the settings that must match across the cluster.
pub const SETTINGS: &str = "gristmill:settings";

type GossipOut = Outbox<Effect, Event>;

/// The gossip state machine of one member.
#[derive(Debug)]
pub struct Gossip {
    config: Config,
    me: MemberId,
    running: bool,
    state: GossipStore,
    peers: Peers,
    /// The sequence number of the last local write.
    sequence: Sequence,
    /// The id of the last delta sent.
    delta: DeltaId,
    alarm: Alarm,
}

impl Gossip {
    /// The maximum number of keys per member, including removed ones.
    pub const MAX_KEYS: usize = 256;

    /// Creates a stopped machine. `seed` determines the order in which peers are visited.
    #[must_use]
    pub fn new(config: Config, me: MemberId, seed: u64) -> Self {
        Self {
            config,
            me,
            running: false,
            state: GossipStore::default(),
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

    /// The value on which all members, including this one, agree for this key; `None` if any lacks it or has another.
    #[must_use]
    pub fn consensus(&self, key: &str) -> Option<&GossipValue> {
        let own = self.value(self.me, key)?;
        self.peers.ids().all(|peer| self.value(peer, key) == Some(own)).then_some(own)
    }

    /// The digest of the whole state.
    #[must_use]
    pub const fn digest(&self) -> StateDigest {
        self.state.digest()
    }

    /// Processes one input. While the machine is not running, it rejects deltas, member lists and writes as not
    /// started, and ignores all other inputs except `Start`.
    pub fn handle(&mut self, now: Timestamp, input: Input, out: &mut GossipOut) {
        if self.running {
            self.handle_running(now, input, out);
        } else {
            self.handle_stopped(now, input, out);
        }
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// Panics if an invariant is violated, which indicates a bug in this module.
    pub fn check_invariants(&self) {
        self.state.check_invariants(|member| self.running && (member == self.me || self.peers.contains(member)));
        self.peers.check_invariants(self.state.newest());
        assert!(!self.peers.contains(self.me), "a member does not gossip with itself");
    }

    fn handle_stopped(&mut self, now: Timestamp, input: Input, out: &mut GossipOut) {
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

    fn handle_running(&mut self, now: Timestamp, input: Input, out: &mut GossipOut) {
        match input {
            Input::Start => {}
            Input::Stop => {
                self.running = false;
                self.state = GossipStore::default();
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

    fn set_timer(&mut self, now: Timestamp, out: &mut GossipOut) {
        if let Some(timer) = self.alarm.wake_at(now, Some(now + self.config.interval)) {
            out.effect(Effect::SetTimer(timer));
        }
    }

    fn round(&mut self, now: Timestamp, out: &mut GossipOut) {
        for _ in 0..self.config.fanout.get() {
            let Some(to) = self.peers.next(now) else { break };
            self.send(now, to, out);
        }
        self.set_timer(now, out);
    }

    fn send(&mut self, now: Timestamp, to: MemberId, out: &mut GossipOut) {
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

    fn set(&mut self, key: GossipKey, value: Option<GossipValue>, out: &mut GossipOut) {
        let held = self.state.entry(self.me, key.as_str());
        if held.and_then(|held| held.value.as_ref()) == value.as_ref() {
            return;
        }
        match self.check_limits(&key, value.as_ref()) {
            Ok(()) => self.write(key, value, out),
            Err(reason) => out.event(Event::SetRefused { key, reason }),
        }
    }

    fn check_limits(&self, key: &GossipKey, value: Option<&GossipValue>) -> Result<(), SetRefusal> {
        let bytes = key.as_str().len();
        if bytes == 0 || bytes > GossipKey::MAX_BYTES {
            return Err(SetRefusal::KeyLength { bytes });
        }
        let bytes = value.map_or(0, GossipValue::bytes);
        if bytes > GossipValue::MAX_BYTES {
            return Err(SetRefusal::ValueTooLarge { bytes });
        }
        let is_new = self.state.entry(self.me, key.as_str()).is_none();
        if is_new && self.state.keys(self.me) >= Self::MAX_KEYS {
            return Err(SetRefusal::TooManyKeys);
        }
        Ok(())
    }

    fn write(&mut self, key: GossipKey, value: Option<GossipValue>, out: &mut GossipOut) {
        self.sequence = self.sequence.next();
        self.take(GossipEntry { member: self.me, key, sequence: self.sequence, value }, None, out);
    }

    fn take(&mut self, entry: GossipEntry, learned_from: Option<MemberId>, out: &mut GossipOut) {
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

    fn members_changed(&mut self, members: Vec<MemberId>, out: &mut GossipOut) {
        let others = members.into_iter().filter(|&member| member != self.me).collect();
        for member in self.peers.replace(&others) {
            let Some(entries) = self.state.purge(member) else { continue };
            for GossipEntry { key, sequence, .. } in entries.into_iter().filter(|entry| entry.value.is_some()) {
                out.event(Event::Removed { member, key, sequence });
            }
            out.event(Event::Purged { member });
        }
    }

    fn requested(&mut self, now: Timestamp, request: RequestId, delta: Delta, out: &mut GossipOut) {
        let Delta { from, id, digest, full_state_wanted, entries } = delta;
        let sender_is_done = entries.is_empty();
        for entry in entries {
            // Skip unknown members and this node itself, whose values can only come back stale.
            if self.peers.contains(entry.member) {
                self.take(entry, Some(from), out);
            }
        }

        let digests_equal = digest == self.state.digest();
        let diverged = !digests_equal && !full_state_wanted && sender_is_done && self.full_state_is_due(now, from);
        let ack = DeltaAck { id, digest: self.state.digest(), full_state_wanted: diverged };
        out.effect(Effect::Answer { request, answer: Ok(ack) });

        if digests_equal {
            self.mark_up_to_date(from);
        } else if full_state_wanted || diverged {
            self.resync(now, from, out);
        }
    }

    fn answered(&mut self, now: Timestamp, from: MemberId, ack: DeltaAck, out: &mut GossipOut) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        let Some(delta) = peer.outstanding.take_if(|outstanding| outstanding.id == ack.id) else { return };
        peer.acknowledged = peer.acknowledged.max(delta.up_to);
        peer.full_state_wanted = false;

        if ack.digest == self.state.digest() {
            self.mark_up_to_date(from);
        } else if ack.full_state_wanted {
            self.resync(now, from, out);
        } else if delta.truncated {
            self.send(now, from, out);
        }
    }

    /// Whether to request the full state from `peer`: nothing is left to send to it, so an entry must have been lost,
    /// and there was no recent request. Records the request.
    fn full_state_is_due(&mut self, now: Timestamp, peer: MemberId) -> bool {
        let interval = self.config.full_state_interval;
        let Some(known) = self.peers.get_mut(peer) else { return false };
        let asked_recently = known.full_state_asked_at.is_some_and(|at| now.since(at) < interval);
        let due = !asked_recently && self.state.is_up_to_date(peer, known.acknowledged);
        if due {
            known.full_state_asked_at = Some(now);
        }
        due
    }

    fn mark_up_to_date(&mut self, peer: MemberId) {
        if let Some(peer) = self.peers.get_mut(peer) {
            peer.acknowledged = Watermark::at(self.state.newest());
        }
    }

    /// Starts resending the full state to `peer`.
    fn resync(&mut self, now: Timestamp, peer: MemberId, out: &mut GossipOut) {
        let Some(known) = self.peers.get_mut(peer) else { return };
        self.state.forget_source(peer);
        if known.resync(now) {
            self.send(now, peer, out);
        }
    }
}

fn refuse(request: RequestId, from: MemberId, reason: DeltaRefusal, out: &mut GossipOut) {
    out.effect(Effect::Answer { request, answer: Err(reason) });
    out.event(Event::Refused { from, reason });
}
