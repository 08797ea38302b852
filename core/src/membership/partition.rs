//! The split-brain resolver: the majority side of a partition keeps serving, after the other sides have stopped.
//!
//! # Timeline
//! ```text
//!  cut           suspicions begin                                            dead: their keys move
//!   ├─────────────────┼─────────────────────────────────────────────────────────────┤  majority
//!   │  probes fail    │  suspicion, fence time, and a margin                        │
//!   ├─────────────────┬─────────────┬────────────────┐
//!   │  probes fail    │ three polls │   fence time   │ fenced                          minority
//! ```
//! While a member is suspected, or this node is suspected or gets no acks, this node *polls* all members, a batch per
//! probe timeout. A member is unreachable if it is a suspect or misses three consecutive polls. A node that cannot
//! reach a majority admits no members and evicts no suspects. If that lasts for the fence time, it stops serving
//! ([`Event::Fenced`](super::Event::Fenced)). A suspicion outlasts the fence time by a margin, so the majority takes
//! over the minority's keys only after the minority has stopped, provided that clocks run at the same rate and no
//! process stalls.
//!
//! Worst case for the default timing:
//!
//! | members | fenced after the cut | first keys taken over |
//! | --- | --- | --- |
//! | up to 10 | 6.5 s | 9.5 s |
//! | 100 | 10 s | 16.6 s |
//! | 1,000 | 33 s | 43.2 s |
//!
//! # The majority
//! A majority is more than half of the members; in a tie, it is the half with the lowest id, which is the oldest
//! member. Two sides can both have a majority only if their views differ, and members learn of a new member at
//! different times. So, as in joint consensus, a node at first needs a majority both with and without the new member.
//!
//! The new member has *settled*, and only the view that includes it counts, once every member has confirmed that view:
//! each asks all others whether their tables are equal ([`Body::Compare`] without buckets). By then, each member either
//! needs a majority of the view that it confirmed, or has settled a later one. Members that join between two
//! confirmations form one view.
//!
//! In a cluster of more than 64 members, or one with members of version 0.1.0, which send no confirmations, a new
//! member settles after a timeout instead: all members must be reachable at its start and at its end.
//!
//! A member that was unreachable before it died, or that dies while this node cannot reach a majority and misses other
//! members too, keeps counting as unreachable until all others are reachable some time later. It may have stopped
//! because it was cut off itself, and may count itself toward a majority of cut-off members.
//!
//! # Source
//! Keep-majority of Pekko's `SplitBrainResolver` (`cluster/sbr/DowningStrategy.scala`), where the minority also waits
//! for a stable view before it stops.

pub(super) mod lease;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::MemberId;

use super::config::Downing;
use super::config::timing::{MAX_MISSED_POLLS, POLL_BATCH};
use super::context::{Context, Phase, Task};
use super::detector::suspicion::Suspicions;
use super::protocol::event::Fence;
use super::protocol::message::{Body, ProbeSequence};
use crate::member::MemberStatus;
use crate::time::Timestamp;

/// How a member counts toward the majority. See the [module](self).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Voter {
    /// Not every member has confirmed a view that includes this one.
    New {
        /// Increases with each view that this node has confirmed to others.
        view: u64,
        /// The first time since it joined at which all members were reachable.
        seen: Option<Timestamp>,
    },
    Settled,
    /// The member was unreachable, and died at this time.
    Dead(Timestamp),
}

impl Voter {
    /// The earliest view that includes the member; 0 is the view of the settled members.
    const fn view(self) -> u64 {
        if let Self::New { view, .. } = self { view } else { 0 }
    }
}

type Members = BTreeMap<MemberId, Voter>;

#[derive(Debug, Default)]
pub(super) struct Partition {
    /// The members that are up, including this node, and some that died recently.
    members: Members,
    /// The members that have confirmed the current view.
    confirmed: BTreeSet<MemberId>,
    /// The number of views that this node has confirmed.
    views: u64,
    /// The number of consecutive polls that each member has missed.
    unanswered: BTreeMap<MemberId, u8>,
    /// When a member was last unreachable.
    lost_at: BTreeMap<MemberId, Timestamp>,
    /// Set while this node cannot reach a majority. Holds the members that counted when it lost the majority.
    minority: Option<Fence>,
    answered_at: Timestamp,
    /// Polling continues until this time.
    watch_until: Timestamp,
    /// The last member that was polled in round-robin order.
    cursor: Option<MemberId>,
}

impl Partition {
    /// The number of unreachable members that are probed indirectly per round.
    const INDIRECT_PROBE_BATCH: usize = 8;
    /// A member that answers may still have this many unanswered polls.
    const POLLS_IN_FLIGHT: u8 = 1;

    /// Records whether a member is up. Members that this node learns of while joining are already settled, except
    /// suspects, which may be cut off and start as new.
    pub(super) fn set_up(&mut self, member: MemberId, is_up: bool, cx: &mut Context) {
        if cx.is_witness_in_charge {
            return;
        }
        let is_suspect = cx.table.get(member).is_some_and(|record| record.status() == MemberStatus::Suspect);
        if is_up && cx.config.downing == Downing::KeepMajority {
            if cx.phase == Phase::Joining && !is_suspect {
                self.members.entry(member).or_insert(Voter::Settled);
            } else if !self.members.contains_key(&member) {
                self.add(member, cx);
            }
        } else if !is_up && !self.is_dead(member) {
            let counted = self.members.remove(&member).is_some();
            let missed_polls = self.unanswered.remove(&member).unwrap_or(0);
            let is_leaving = cx.table.get(member).is_some_and(|record| record.status() == MemberStatus::Leaving);
            let has_answered = is_leaving && missed_polls <= Self::POLLS_IN_FLIGHT;
            if counted && (missed_polls >= MAX_MISSED_POLLS || self.has_lost_others(has_answered, cx)) {
                self.members.insert(member, Voter::Dead(cx.now));
            }
        }
    }

    /// Starts once this node has joined, or has formed the cluster if it knows no other member.
    pub(super) fn start(&mut self, cx: &mut Context) {
        if cx.config.downing == Downing::KeepMajority {
            if self.members.is_empty() {
                self.members.insert(cx.me(), Voter::Settled);
            } else {
                self.add(cx.me(), cx);
            }
            self.answered_at = cx.now;
            cx.timers.schedule(Task::Watch, cx.now + cx.config.quiet_after());
        }
    }

    /// Starts counting the current members, because one without the witness has appeared.
    pub(super) fn resume(&mut self, cx: &mut Context) {
        let active = cx.table.records().filter(|record| record.is_active());
        self.members = active.map(|record| (record.id(), Voter::Settled)).collect();
        self.answered_at = cx.now;
        if cx.may_run_grains() {
            cx.timers.schedule(Task::Watch, cx.now);
        }
    }

    /// Removes this node from the count, as the other members do. While it drains, it needs a majority of the others.
    pub(super) fn leave(&mut self, me: MemberId) {
        self.members.remove(&me);
    }

    fn add(&mut self, newcomer: MemberId, cx: &mut Context) {
        self.members.insert(newcomer, Voter::New { view: self.views + 1, seen: None });
        self.confirmed.clear();
        cx.timers.schedule(Task::Confirm, cx.now + cx.config.gossip_interval);
    }

    pub(super) fn assume_settled(&mut self) {
        for voter in self.members.values_mut() {
            *voter = Voter::Settled;
        }
    }

    /// Requests a confirmation from the members that have not confirmed the current view.
    pub(super) fn request_confirmations(&mut self, cx: &mut Context) {
        if self.members.len() > POLL_BATCH || self.members.values().all(|voter| voter.view() == 0) {
            return;
        }
        for member in self.unconfirmed(cx).collect::<Vec<_>>() {
            cx.send(member, Body::Compare { buckets: Vec::new() });
        }
        self.views += 1;
        cx.timers.schedule(Task::Confirm, cx.now + cx.config.probe_timeout);
    }

    /// Confirms the current view to a member that has the same one.
    pub(super) fn confirm(&mut self, to: MemberId, cx: &mut Context) {
        self.views += 1;
        cx.send_with(to, Body::Sync { complete: 0 }, Vec::new());
        self.confirmed_by(to, cx);
    }

    /// Records that a member has the same view as this node.
    pub(super) fn confirmed_by(&mut self, member: MemberId, cx: &Context) {
        self.confirmed.insert(member);
        if self.unconfirmed(cx).next().is_none() {
            for voter in self.members.values_mut().filter(|voter| voter.view() > 0) {
                *voter = Voter::Settled;
            }
        }
    }

    fn unconfirmed(&self, cx: &Context) -> impl Iterator<Item = MemberId> {
        let me = cx.me();
        let members = self.members.keys().copied().filter(move |member| *member != me && !self.is_dead(*member));
        members.filter(|member| !self.confirmed.contains(member))
    }

    /// Starts or prolongs polling, because a member may be unreachable.
    pub(super) fn alert(&mut self, cx: &mut Context) {
        if cx.timers.deadline(Task::Watch).is_some() {
            if self.watch_until <= cx.now {
                cx.timers.schedule(Task::Watch, cx.now);
            }
            self.watch_until = cx.now + cx.config.polls(cx.table.size());
        }
    }

    /// Records that the member answered a direct or an indirect ping.
    pub(super) fn answered(&mut self, member: MemberId, now: Timestamp) {
        self.unanswered.remove(&member);
        self.answered_at = now;
    }

    /// Whether the selected members form a majority.
    pub(super) fn has_majority(&self, are_among: impl Fn(MemberId) -> bool) -> bool {
        has_majority(&self.members, are_among)
    }

    /// Whether this node currently cannot reach a majority.
    pub(super) const fn is_minority(&self) -> bool {
        self.minority.is_some()
    }

    /// Whether this node has lacked a majority for a probe timeout, and not only because of the member that was just
    /// removed. That one alone can cost the majority while a new member has not settled, and detecting its exit takes a
    /// probe timeout if the dying process has reset a connection instead of refusing it.
    ///
    /// The majority is only checked once per probe timeout, so it may have returned since. If this node is the only
    /// one left, that takes an answer of the removed member.
    fn has_lost_others(&self, has_removed_answered: bool, cx: &Context) -> bool {
        let has_answered = |member: &MemberId| {
            let is_up = cx.table.get(*member).is_some_and(|record| record.status() == MemberStatus::Up);
            *member == cx.me()
                || is_up && self.unanswered.get(member).is_none_or(|polls| *polls <= Self::POLLS_IN_FLIGHT)
        };
        self.minority.as_ref().is_some_and(|fence| cx.now.since(fence.since) >= cx.config.probe_timeout)
            && !((self.members.len() > 1 || has_removed_answered) && self.members.keys().all(has_answered))
    }

    /// The members that count toward the majority. Includes this node only if it has settled.
    pub(super) fn counted(&self, me: MemberId) -> Vec<MemberId> {
        let none_settled = self.settled() == 0;
        let counts = |(id, voter): (&MemberId, &Voter)| {
            let counts = match voter {
                Voter::Settled => true,
                Voter::New { .. } => *id != me || none_settled,
                Voter::Dead(_) => false,
            };
            counts.then_some(*id)
        };
        self.members.iter().filter_map(counts).collect()
    }

    /// How many members have settled.
    pub(super) fn settled(&self) -> usize {
        self.members.values().filter(|voter| **voter == Voter::Settled).count()
    }

    /// Whether this node may declare members dead. It needs a majority even without the members that were unreachable
    /// at any time during the last suspicion timeout, including those that have died since. In a series of partitions,
    /// those members may have formed a majority.
    pub(super) fn may_take_over(&self, suspicions: &Suspicions, cx: &Context) -> bool {
        if cx.config.downing == Downing::Off {
            return true;
        }
        let recent = cx.config.suspicion_time(self.members.len());
        let lost_recently = |member: &MemberId| self.lost_at.get(member).is_some_and(|at| cx.now.since(*at) < recent);
        let is_reachable = |member| !lost_recently(&member) && !self.is_lost(member, suspicions);

        let mut members = self.members.clone();
        for member in self.lost_at.keys().filter(|member| lost_recently(member)) {
            members.entry(*member).or_insert(Voter::Settled);
        }
        !self.is_minority() && has_majority(&members, is_reachable)
    }

    /// Determines which side this node is on, and polls the members. Returns the unreachable members that are not
    /// suspects yet, to be probed indirectly, or an error if this node must stop.
    pub(super) fn watch(&mut self, suspicions: &Suspicions, cx: &mut Context) -> Result<Vec<MemberId>, Fence> {
        let now = cx.now;
        let config = &cx.config;
        let others = self.members.keys().copied().filter(|member| *member != cx.me());
        let lost: Vec<_> = others.clone().filter(|member| self.is_lost(*member, suspicions)).collect();
        let has_others = others.clone().next().is_some();
        let size = self.members.len();

        for member in &lost {
            self.lost_at.insert(*member, now);
        }
        if lost.iter().all(|member| self.is_dead(*member)) {
            self.settle_by_timeout(cx);
        }
        self.check_majority(&lost, config.fence_after(size), cx)?;

        let quiet_at = self.answered_at + config.quiet_after();
        if has_others && (quiet_at <= now || !lost.is_empty()) {
            self.watch_until = now + config.polls(size);
        }
        if now >= self.watch_until {
            let recent = config.suspicion_time(size);
            self.unanswered.clear();
            self.lost_at.retain(|_, at| now.since(*at) < recent);
            cx.timers.schedule(Task::Watch, quiet_at.max(now + config.probe_interval));
            return Ok(Vec::new());
        }

        cx.timers.schedule(Task::Watch, now + config.probe_timeout);
        let is_silent = |member: &MemberId| cx.table.get_live(*member).is_some() && !suspicions.contains(*member);
        let silent = lost.into_iter().filter(is_silent).take(Self::INDIRECT_PROBE_BATCH).collect();
        self.poll(suspicions, cx);
        Ok(silent)
    }

    /// Settles the new members and drops the dead ones whose time has come. All live members must be reachable.
    fn settle_by_timeout(&mut self, cx: &Context) {
        let timeout = cx.config.settle_after(self.members.len());
        for voter in self.members.values_mut() {
            if let Voter::New { seen, .. } = voter {
                let seen_at = *seen.get_or_insert(cx.now);
                if cx.now.since(seen_at) >= timeout {
                    *voter = Voter::Settled;
                }
            }
        }
        self.members.retain(|_, voter| !matches!(*voter, Voter::Dead(at) if cx.now.since(at) >= timeout));
    }

    /// Records whether a majority remains without the `lost` members, which are sorted. Fails once there has been none
    /// for `fence_after`.
    fn check_majority(&mut self, lost: &[MemberId], fence_after: Duration, cx: &Context) -> Result<(), Fence> {
        if self.has_majority(|member| lost.binary_search(&member).is_err()) {
            self.minority = None;
            return Ok(());
        }

        let members = self.counted(cx.me());
        let fence = self.minority.get_or_insert(Fence { members, unreachable: vec![], since: cx.now });
        if cx.now.since(fence.since) >= fence_after {
            return Err(Fence { unreachable: lost.to_vec(), ..fence.clone() });
        }
        Ok(())
    }

    /// Polls suspects first, then the other members round-robin.
    fn poll(&mut self, suspicions: &Suspicions, cx: &mut Context) {
        let after = |member: &&MemberId| Some(**member) > self.cursor;
        let in_turn = self.members.keys().filter(after).chain(self.members.keys().filter(|member| !after(member)));
        let is_polled =
            |member: &MemberId| *member != cx.me() && !suspicions.contains(*member) && !self.is_dead(*member);
        let in_turn = in_turn.copied().filter(is_polled);
        let suspects = suspicions.suspects().filter(|member| self.members.contains_key(member));
        let polled: Vec<_> = suspects.take(POLL_BATCH / 2).chain(in_turn).take(POLL_BATCH).collect();

        self.cursor = polled.last().copied();
        for member in polled {
            let unanswered = self.unanswered.entry(member).or_default();
            *unanswered = unanswered.saturating_add(1);
            cx.send(member, Body::Ping { sequence: ProbeSequence::POLL });
        }
    }

    fn is_dead(&self, member: MemberId) -> bool {
        matches!(self.members.get(&member), Some(Voter::Dead(_)))
    }

    fn is_lost(&self, member: MemberId, suspicions: &Suspicions) -> bool {
        let is_silent = self.unanswered.get(&member).is_some_and(|polls| *polls >= MAX_MISSED_POLLS);
        is_silent || suspicions.contains(member) || self.is_dead(member)
    }
}

/// Whether the reachable members form a majority of the settled members, and of every later view.
fn has_majority(members: &Members, is_reachable: impl Fn(MemberId) -> bool) -> bool {
    let mut by_view: Vec<_> = members.iter().map(|(member, voter)| (voter.view(), *member)).collect();
    by_view.sort_unstable();

    let mut counted = 0;
    let mut reachable = 0;
    let mut oldest = None;
    for newcomers in by_view.chunk_by(|(one, _), (other, _)| one == other) {
        for &(_, member) in newcomers {
            counted += 1;
            reachable += usize::from(is_reachable(member));
            if oldest.is_none_or(|oldest| member < oldest) {
                oldest = Some(member);
            }
        }
        let wins_tie = 2 * reachable == counted && oldest.is_some_and(&is_reachable);
        if 2 * reachable <= counted && !wins_tie {
            return false;
        }
    }
    true
}
