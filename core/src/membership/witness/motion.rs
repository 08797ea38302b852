//! Evictions through the roster.
//!
//! A member that suspects another pings all members, and stores a *motion* against those that do not answer. From when
//! it sees the motion stored, it does not answer their pings. Once their leases have expired, it stores the *verdict*:
//! the roster without them. A member that refutes the suspicion before that is spared. No member is ever added to a
//! motion, because its lease would outlast the wait.
//!
//! That alone gives safety. The remaining rules choose who continues. A member replaces a motion against itself if it
//! reaches more members than the mover, and the waits leave it time for that. With the default timing they are:
//!
//! | the mover reaches | the others refuse connections | the others do not respond |
//! | --- | --- | --- |
//! | at least half of the members | 0.75 s | 2.5 s |
//! | fewer, or it is joining | 2 s | 5 s |

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::MemberId;

use super::lease::WitnessLease;
use super::roster::{Entry, Motion, Roster, uses_witness};
use crate::member::MemberStatus;
use crate::membership::config::timing::{Accused, Reach};
use crate::membership::context::{Context, Phase, Task};
use crate::membership::join::Joining;
use crate::membership::partition::Partition;
use crate::membership::protocol::event::QuarantineReason;
use crate::time::Timestamp;

/// The state that the next motion or verdict depends on.
#[derive(Debug)]
pub(super) struct MotionInputs<'a> {
    pub(super) roster: &'a Roster,
    pub(super) lease: &'a WitnessLease,
    pub(super) joining: &'a Joining,
    pub(super) partition: &'a Partition,
}

#[derive(Debug, Default)]
pub(super) struct Motions {
    /// The stored motion, if it is this node's.
    own: Option<OwnMotion>,
    /// The stored motion, whichever node's it is.
    stored: Option<SeenMotion>,
    last_number: u64,
    /// Set during a *ping round*, in which this node pings all members to find out which of them it reaches.
    ping_round_since: Option<Timestamp>,
    /// The listed nodes that are not live members in this node's table, and since when. They have failed while joining,
    /// or could not deregister.
    strangers: BTreeMap<MemberId, Timestamp>,
    /// The members whose processes appear to have exited.
    exited: BTreeMap<MemberId, QuarantineReason>,
    /// The earliest time for the next challenge, if the listed nodes may be running.
    challenge_at: Option<Timestamp>,
    was_challenge_answered: bool,
}

#[derive(Debug, Clone, Copy)]
struct SeenMotion {
    by: MemberId,
    number: u64,
    /// When this node first saw it.
    since: Timestamp,
}

#[derive(Debug)]
struct OwnMotion {
    /// The motion without the members that were spared.
    motion: Motion,
    /// The start of the wait.
    since: Timestamp,
    /// The version that a verdict was sent for. Until another version is seen, that verdict may be applied.
    verdict_for: Option<u64>,
}

impl Motions {
    pub(super) const fn is_in_ping_round(&self) -> bool {
        self.ping_round_since.is_some()
    }

    pub(super) const fn was_challenge_answered(&self) -> bool {
        self.was_challenge_answered
    }

    pub(super) fn is_verdict_in_doubt(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.verdict_for.is_some())
    }

    /// Whether the stored motion has stood for so long that any node may replace it.
    pub(super) fn is_abandoned(&self, cx: &Context) -> bool {
        self.stored.is_some_and(|stored| cx.now.since(stored.since) >= cx.config.motion_abandoned_after())
    }

    pub(super) fn exit_reason(&self, member: MemberId) -> Option<QuarantineReason> {
        self.exited.get(&member).copied()
    }

    pub(super) fn exited(&mut self, member: MemberId, reason: QuarantineReason) {
        self.exited.insert(member, reason);
    }

    pub(super) fn reached(&mut self, member: MemberId) {
        self.exited.remove(&member);
    }

    /// Whether this node's motion names the member, which must then get no acks.
    pub(super) fn names(&self, member: MemberId) -> bool {
        self.own.as_ref().is_some_and(|own| own.motion.against.contains(&member))
    }

    /// Applies a roster that was read or written by an operation that began at `began`.
    pub(super) fn observe(&mut self, roster: &Roster, version: Option<u64>, began: Timestamp, cx: &Context) {
        let key = roster.motion.as_ref().map(|motion| (motion.by, motion.number));
        let is_same = key == self.stored.map(|stored| (stored.by, stored.number));
        if !is_same {
            self.motion_replaced(roster, cx);
        } else if let Some(own) = &mut self.own {
            own.verdict_for.take_if(|expected| Some(*expected) != version);
            // While the backend is slow, the others cannot object either.
            own.since = cx.now.min(own.since + cx.now.since(began).saturating_sub(cx.config.witness_interval()));
        }

        self.update_strangers(roster, cx);
        self.exited.retain(|member, _| cx.table.get_live(*member).is_some());
        if roster.lists(cx.me()) {
            self.challenge_at.get_or_insert(cx.now + cx.config.challenge_after());
        }
    }

    fn motion_replaced(&mut self, roster: &Roster, cx: &Context) {
        self.stored =
            roster.motion.as_ref().map(|motion| SeenMotion { by: motion.by, number: motion.number, since: cx.now });

        let was_challenge = self.own.as_ref().is_some_and(|own| own.motion.is_challenge());
        if was_challenge && roster.members.len() > 1 && !roster.motion.as_ref().is_some_and(Motion::is_challenge) {
            self.was_challenge_answered = true;
            self.challenge_at = Some(cx.now + cx.config.challenge_interval());
        }

        let own = roster.motion.clone().filter(|motion| motion.by == cx.me());
        self.own = own.map(|motion| OwnMotion { motion, since: cx.now, verdict_for: None });
    }

    fn update_strangers(&mut self, roster: &Roster, cx: &Context) {
        // The member that answered may have left, and those that remain may be unable to read the roster.
        if self.strangers.keys().any(|node| !roster.lists(*node)) {
            self.was_challenge_answered = false;
        }
        let is_stranger = |node: &MemberId| cx.table.get_live(*node).is_none();
        let strangers = roster.members.iter().map(|entry| entry.id).filter(is_stranger);
        self.strangers = strangers.map(|node| (node, self.strangers.get(&node).copied().unwrap_or(cx.now))).collect();
    }

    /// Starts the wait again, because an outage has kept the others from objecting.
    pub(super) const fn restart_wait(&mut self, now: Timestamp) {
        if let Some(own) = &mut self.own {
            own.since = now;
        }
    }

    /// Excludes the duration of a local stall, during which refutations and acks were not read.
    pub(super) fn postpone(&mut self, by: Duration, now: Timestamp) {
        let times = self.strangers.values_mut().chain(self.own.as_mut().map(|own| &mut own.since));
        for since in times {
            *since = now.min(*since + by);
        }
        self.ping_round_since = None;
    }

    /// Starts or stops a ping round. Returns whether it has started.
    pub(super) fn update_ping_round(&mut self, roster: &Roster, cx: &mut Context) -> bool {
        let is_opposed = roster.accuses(cx.me()) && !roster.motion.as_ref().is_some_and(Motion::is_challenge);
        let is_needed = cx.may_run_grains() && (is_opposed || self.accused(roster, cx).next().is_some());
        if !is_needed {
            self.ping_round_since = None;
            return false;
        }
        if self.is_in_ping_round() {
            return false;
        }

        self.ping_round_since = Some(cx.now);
        cx.timers.schedule(Task::Motion, cx.now + cx.config.probe_timeout);
        true
    }

    /// The roster to write now, if any. `version` is that of the current one.
    pub(super) fn next(&mut self, at: &MotionInputs<'_>, version: Option<u64>, cx: &mut Context) -> Option<Roster> {
        if self.own.is_some() {
            return self.conclude(at, version, cx);
        }
        let is_free = at.roster.motion.is_none() || self.is_abandoned(cx);
        if cx.phase == Phase::Joining {
            return self.challenge(at, cx).filter(|_| is_free);
        }

        let clears = || at.roster.motion.is_some().then(|| at.roster.with_motion(None));
        if at.roster.motion.as_ref().is_some_and(Motion::is_challenge) {
            return clears();
        }
        if !self.is_in_ping_round() {
            return clears().filter(|_| is_free);
        }

        let motion = self.motion_against_silent(at, cx)?;
        let prevails = match at.roster.motion.as_ref().filter(|_| at.roster.accuses(cx.me())) {
            Some(opposed) => is_free || motion.keeps > opposed.keeps,
            None => is_free && self.accused(at.roster, cx).any(|node| motion.against.contains(&node)),
        };
        if !prevails {
            return None;
        }
        if motion.against.is_empty() {
            return clears();
        }
        self.last_number = motion.number;
        Some(at.roster.with_motion(Some(motion)))
    }

    /// The listed nodes that are a reason for a motion.
    fn accused(&self, roster: &Roster, cx: &Context) -> impl Iterator<Item = MemberId> {
        let is_accused = |node: &MemberId| match cx.table.get(*node).map(|record| record.status()) {
            Some(MemberStatus::Suspect | MemberStatus::Dead) => true,
            Some(MemberStatus::Joining | MemberStatus::Up | MemberStatus::Leaving) => false,
            // A leaving member admits no node, so it cannot tell whether one has failed.
            Some(MemberStatus::Removed) | None => {
                let is_overdue = |since: &Timestamp| cx.now.since(*since) >= cx.config.stranger_after();
                cx.phase == Phase::Up && self.strangers.get(node).is_some_and(is_overdue)
            }
        };
        roster.members.iter().map(|entry| entry.id).filter(is_accused)
    }

    /// The motion against all who have not answered in the ping round. `None` while some still may, and if this node
    /// must not move.
    fn motion_against_silent(&self, at: &MotionInputs<'_>, cx: &Context) -> Option<Motion> {
        let started = self.ping_round_since?;
        let window = cx.config.probe_timeout + cx.config.witness_interval();
        let since = started.max(Timestamp::new(cx.now.since_origin().saturating_sub(window)));
        let is_reached = |member: MemberId| member == cx.me() || at.lease.has_acked(member, since);

        let (reached, silent): (Vec<_>, Vec<_>) = cx.table.live().partition(|record| is_reached(record.id()));
        let may_answer = silent.iter().any(|record| !self.exited.contains_key(&record.id()));
        if may_answer && cx.now.since(started) < cx.config.probe_timeout {
            return None;
        }

        let silent = silent.into_iter().filter(|record| uses_witness(record.member())).map(|record| record.id());
        let strangers = self.accused(at.roster, cx).filter(|node| cx.table.get_live(*node).is_none());
        let against: Vec<_> = silent.filter(|member| at.roster.lists(*member)).chain(strangers).collect();
        // Members without the witness keep the majority, so a minority must not evict it.
        let may_move = cx.is_witness_in_charge || against.is_empty() || at.partition.has_majority(is_reached);
        let keeps = u32::try_from(1 + reached.len()).unwrap_or(u32::MAX);
        may_move.then_some(Motion { by: cx.me(), number: self.last_number + 1, against, keeps })
    }

    /// A motion against all other entries, if joining them takes too long or none of them is a running member.
    fn challenge(&mut self, at: &MotionInputs<'_>, cx: &Context) -> Option<Roster> {
        let others: Vec<_> = at.roster.members.iter().filter(|entry| entry.id != cx.me()).collect();
        let are_gone = !self.was_challenge_answered && others.iter().all(|entry| self.has_exited(entry, at, cx));
        if others.is_empty() || !are_gone && self.challenge_at.is_none_or(|due| cx.now < due) {
            return None;
        }
        self.last_number += 1;
        let against = others.iter().map(|entry| entry.id).collect();
        Some(at.roster.with_motion(Some(Motion::challenge(cx.me(), self.last_number, against))))
    }

    /// Withdraws this node's motion, narrows it, or turns it into a verdict.
    fn conclude(&mut self, at: &MotionInputs<'_>, version: Option<u64>, cx: &mut Context) -> Option<Roster> {
        self.spare(cx);
        let OwnMotion { motion, since, .. } = self.own.as_ref()?;
        if motion.against.is_empty() {
            return Some(at.roster.with_motion(None));
        }
        if at.roster.motion.as_ref() != Some(motion) {
            return Some(at.roster.with_motion(Some(motion.clone())));
        }

        let due = *since + self.wait(motion, at, cx);
        if cx.now < due {
            cx.timers.schedule(Task::Motion, due);
            return None;
        }
        let own = self.own.as_mut()?;
        own.verdict_for = version;
        Some(at.roster.without(&own.motion.against, cx.me()))
    }

    /// Drops the members that have refuted their suspicion from this node's motion. A challenge ends with the join.
    pub(super) fn spare(&mut self, cx: &Context) {
        let Some(OwnMotion { motion, verdict_for: None, .. }) = &mut self.own else { return };
        if motion.is_challenge() {
            if cx.phase != Phase::Joining {
                motion.against.clear();
            }
            return;
        }

        let named = motion.against.len();
        motion.against.retain(|node| cx.table.get_live(*node).is_none_or(|it| it.status() == MemberStatus::Suspect));
        motion.keeps = motion.keeps.saturating_add(u32::try_from(named - motion.against.len()).unwrap_or(u32::MAX));
    }

    /// The time from a motion to its verdict: see the [module](self).
    fn wait(&self, motion: &Motion, at: &MotionInputs<'_>, cx: &Context) -> Duration {
        let named = at.roster.members.iter().filter(|entry| motion.against.contains(&entry.id));
        let reach = if 2 * motion.keeps as usize >= cx.table.size() { Reach::AtLeastHalf } else { Reach::Minority };
        let have_exited = named.clone().all(|entry| self.has_exited(entry, at, cx));
        let accused = if have_exited { Accused::Exited } else { Accused::Unresponsive };
        let for_objections = cx.config.objection_time(reach, accused);

        // A quarter more outlasts a lease on a clock that runs at 0.9, measured on one that runs at 1.1.
        let longest_lease = named.map(|entry| entry.lease).max().unwrap_or_default();
        let for_leases = longest_lease.saturating_add(longest_lease / 4);
        // A member with a longer lease also takes longer to answer a challenge, and to regard a delay as a stall.
        let for_answers = if motion.is_challenge() { longest_lease.saturating_mul(10) / 3 } else { Duration::ZERO };
        for_objections.max(for_leases).max(for_answers)
    }

    /// Whether there is evidence that no member runs under this entry.
    fn has_exited(&self, entry: &Entry, at: &MotionInputs<'_>, cx: &Context) -> bool {
        self.exited.contains_key(&entry.id)
            || cx.table.get(entry.id).is_some_and(|record| record.is_gone())
            || cx.phase == Phase::Joining && at.joining.has_no_member_at(&entry.address, cx)
    }
}
