//! Decides what a node does about a member that it cannot reach, although other members can.
//!
//! Indirect probes keep both ends of such a *broken link* alive, so neither is evicted, and their calls to each other
//! fail. A node works in *rounds* of about a second:
//!
//! 1. A link on which it has waited for a whole round without receiving anything is *checked* in each further round,
//!    directly and through other members. A link that is idle or responds costs no message.
//! 2. If only another member reaches the peer, that member *relays* the calls. A peer or a node that is merely
//!    overloaded fails both checks, and so causes nothing but the report.
//! 3. After [`BROKEN_ROUNDS`], the link is reported. A connection that hangs is closed.
//! 4. After [`LASTING_ROUNDS`], the members [elect](Links::surveyed) one end, which withdraws. The relay carries its
//!    handover, so its grains keep their memory.
//! 5. It returns after its [`Probation`].
//!
//! Rounds are counted instead of time, so that a stall of this process counts once. This module is not a stable API.
//!
//! # Who withdraws
//! The member with the most broken links does (`links/election.rs`). Members withdraw one at a time, and the only host
//! of a kind never does. None withdraws if half of the hosts would have to, or while a host is leaving, is unreachable
//! or has lost the witness. The calls then stay relayed, like those of a client, which stays ready.
//!
//! The grains of the elected member still work, so it has a grace period of 30 s and cancels no commit. It returns when
//! it has reached all members directly for ten rounds. That probation doubles, up to ten minutes, whenever it has to
//! withdraw again within ten minutes. Without a witness, it never forms a cluster alone, but waits for a seed.
//!
//! # Where the code is
//! Member A cannot reach B, but C reaches both. The files are under `actors/src/`.
//!
//! 1. `system/links.rs` finds that a lane to B is silent, and pings B directly and through C (`system/links/check.rs`).
//! 2. `Peers::route` wraps A's requests for C, where `system/remoting/relay.rs` passes them on. A relay carries calls,
//!    streams and the handover, but neither one-way messages nor the cancellation of a call.
//! 3. If the break lasts, A and B ask all hosts for their links (`system/links/survey.rs`), and one of them withdraws.

mod election;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use gristmill_messages::MemberId;

pub use self::election::{Host, LinkReport};

/// About the time after which TCP gives up on a connection.
pub const BROKEN_ROUNDS: u32 = 5;

/// A withdrawal moves grains, so it is not worth a shorter break.
pub const LASTING_ROUNDS: u32 = 15;

const PROBATION_ROUNDS: u32 = 10;

/// The longest probation. A member that has stayed for this long starts again with the shortest.
const MAX_PROBATION_ROUNDS: u32 = 600;

/// The links of one node instance.
#[derive(Debug, Default)]
pub struct Links {
    links: BTreeMap<MemberId, Link>,
    rounds: u32,
    /// The probation from which this instance has returned, in rounds.
    last_probation: u32,
    /// The last round in which another member has reported a lasting break of its link to this one.
    peer_reported_in: Option<u32>,
    is_candidate: bool,
}

/// The state of one lane to a peer.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct LaneActivity {
    /// Whether a call is unanswered, or a connection was wanted and is missing.
    pub is_waiting: bool,
    /// Changes whenever data arrives.
    pub reads: u64,
}

/// The result of checking a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkCheck {
    /// Both lanes work.
    Direct,
    /// The peer responds only through another member.
    Relayed,
    /// It does not respond in either way.
    Failed,
}

/// What follows from the checks of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// There is nothing to report.
    Working,
    /// The fault may be in the link, or in one of its ends.
    Unreachable,
    /// The fault is in the link.
    Broken,
}

#[derive(Debug, Default)]
struct Link {
    lanes: [LaneActivity; 2],
    /// The consecutive checks that were not direct.
    failed: u32,
    /// The consecutive checks that were relayed.
    relayed: u32,
}

impl Link {
    const fn state(&self) -> LinkState {
        if self.relayed >= BROKEN_ROUNDS {
            LinkState::Broken
        } else if self.failed >= BROKEN_ROUNDS {
            LinkState::Unreachable
        } else {
            LinkState::Working
        }
    }
}

impl Links {
    /// Begins a round with the current peers. Returns those to check.
    pub fn begin_round(&mut self, peers: impl IntoIterator<Item = (MemberId, [LaneActivity; 2])>) -> Vec<MemberId> {
        self.rounds = self.rounds.saturating_add(1);
        let mut before = core::mem::take(&mut self.links);
        let mut due = Vec::new();
        for (peer, lanes) in peers {
            let link = before.remove(&peer).unwrap_or_default();
            let is_silent = lanes.iter().zip(&link.lanes).any(|(now, earlier)| now.is_waiting && now == earlier);
            if is_silent || link.failed > 0 {
                due.push(peer);
            }
            self.links.insert(peer, Link { lanes, ..link });
        }
        due
    }

    /// Records a check.
    pub fn checked(&mut self, peer: MemberId, check: LinkCheck) -> LinkState {
        let link = self.links.entry(peer).or_default();
        link.failed = if check == LinkCheck::Direct { 0 } else { link.failed.saturating_add(1) };
        link.relayed = if check == LinkCheck::Relayed { link.relayed.saturating_add(1) } else { 0 };
        link.state()
    }

    /// Whether the link has been broken for long enough that one of its ends should withdraw.
    #[must_use]
    pub fn is_lasting(&self, peer: MemberId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.relayed >= LASTING_ROUNDS)
    }

    /// Records that another member has a lasting break of its link to this one, which may work in this direction.
    pub const fn peer_reported_break(&mut self) {
        self.peer_reported_in = Some(self.rounds);
    }

    /// Whether to ask all hosts for their reports in this round.
    #[must_use]
    pub fn needs_survey(&self) -> bool {
        let is_reported = self.peer_reported_in.is_some_and(|round| self.rounds - round <= 2);
        is_reported || self.links.keys().any(|peer| self.is_lasting(*peer))
    }

    /// This member's answer in a survey.
    #[must_use]
    pub fn report(&self, is_serving: bool) -> LinkReport {
        let broken = self.links.iter().filter(|(_, link)| link.state() == LinkState::Broken);
        LinkReport {
            broken: broken.map(|(peer, _)| *peer).collect(),
            is_steady: is_serving && self.links.values().all(|link| link.state() != LinkState::Unreachable),
            is_candidate: self.is_candidate,
        }
    }

    /// Ends a round with the reports of all hosts, including this one, or with none. Returns whether this member
    /// withdraws.
    ///
    /// Two members may elect themselves from different reports. So each first becomes a candidate, and withdraws only
    /// if its next survey finds no other. Of two candidates, at least one sees the other.
    pub fn surveyed(&mut self, me: MemberId, hosts: &[Host]) -> bool {
        let was_candidate = core::mem::replace(&mut self.is_candidate, election::elect(hosts) == Some(me));
        let has_rival = hosts.iter().any(|host| host.id != me && host.report.is_candidate);
        was_candidate && self.is_candidate && !has_rival
    }

    /// The probation of this member, which has withdrawn. It doubles if the last return has not lasted, because a
    /// withdrawn member cannot check the connections that others open.
    #[must_use]
    pub fn probation(&self) -> Probation {
        let doubled = if self.rounds < MAX_PROBATION_ROUNDS { self.last_probation * 2 } else { 0 };
        Probation { required: doubled.clamp(PROBATION_ROUNDS, MAX_PROBATION_ROUNDS), passed: 0 }
    }

    /// Records that this instance has joined after a probation.
    pub const fn returned(&mut self, probation: &Probation) {
        self.last_probation = probation.required;
    }
}

/// The consecutive rounds in which a withdrawn member must reach all members directly.
#[derive(Debug)]
pub struct Probation {
    required: u32,
    passed: u32,
}

impl Probation {
    /// Records a round. Returns whether the member may rejoin.
    pub fn checked(&mut self, has_reached_all: bool) -> bool {
        self.passed = if has_reached_all { self.passed + 1 } else { 0 };
        self.passed >= self.required
    }
}
