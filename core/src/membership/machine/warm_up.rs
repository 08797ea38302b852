//! The warm-up of a new member: it is up, but its record lacks the kinds that other members host.
//!
//! It owns no grain of those kinds, so its crash loses none. It announces a kind as soon as no other host of it stays,
//! and all of them when the time has passed. Members of every version adopt the kinds of a higher incarnation.
//!
//! The member keeps its id throughout. It is ready when it hosts all its kinds, and topics. The warm-up lasts longer
//! while another member is suspected, because that one could not hand over its grains. A member that rejoins in the
//! same process has no warm-up.
//!
//! A warm-up protects a cluster that is older than the process. The member that has formed the cluster is its
//! *founder*, and tells each joiner how long ago that was. A node that had started by then has no warm-up, so members
//! that start together share the grains at once. Without a witness, such a node answers for the founder, because a
//! joiner may ask only one member.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::MemberId;

use super::Membership;
use crate::member::{KindName, MemberStatus};
use crate::membership::context::{Phase, Task};
use crate::membership::table::record::Record;
use crate::membership::witness::Roster;
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub(super) struct WarmUp {
    duration: Duration,
    /// The warm-up is over when this is empty.
    withheld: BTreeSet<KindName>,
    /// The members that are still up, but have begun their departure.
    departing: BTreeSet<MemberId>,
    /// The nodes in the first roster that this node has read from the witness.
    first_roster: Option<Vec<MemberId>>,
}

impl WarmUp {
    pub(super) fn note_roster(&mut self, roster: &Roster) {
        self.first_roster.get_or_insert_with(|| roster.members.iter().map(|entry| entry.id).collect());
    }

    /// Unlike a comparison of the times, this also holds if the founder was only a round trip faster.
    fn has_read_roster_before(&self, founder: MemberId) -> bool {
        self.first_roster.as_ref().is_some_and(|listed| !listed.contains(&founder))
    }
}

impl Membership {
    /// Makes an idle node withhold these of its kinds for this long after it has joined.
    #[doc(hidden)]
    pub fn warm_up(&mut self, duration: Duration, withheld: BTreeSet<KindName>) {
        debug_assert_eq!(self.cx.phase, Phase::Idle);
        let mut member = self.me().member().clone();
        Arc::make_mut(&mut member.kinds).retain(|kind| !withheld.contains(kind));
        self.cx.table.set_own_record(Record::new(member, self.me().incarnation(), self.me().stage()));
        self.warm_up = WarmUp { duration, withheld, ..WarmUp::default() };
    }

    /// How long ago the cluster was formed, if this process was running by then. `None` after a merge.
    #[doc(hidden)]
    #[must_use]
    pub fn cluster_age(&self, now: Timestamp) -> Option<Duration> {
        self.formed_at.map(|at| now.since(at))
    }

    /// Reports that the next input is the founder's acceptance of a request that was sent at this time.
    #[doc(hidden)]
    pub fn note_founder(&mut self, founder: MemberId, cluster_age: Duration, asked_at: Timestamp) {
        let head_start = asked_at.since_origin().saturating_sub(cluster_age);
        let formed_at = (!head_start.is_zero()).then_some(Timestamp::new(head_start));
        if formed_at.is_some() || self.warm_up.has_read_roster_before(founder) {
            self.warm_up.duration = Duration::ZERO;
            self.cx.timers.cancel(Task::WarmUp);
        }
        if self.witnessed.is_none() && self.cx.phase != Phase::Up {
            self.formed_at = formed_at;
        }
    }

    pub(super) fn begin_warm_up(&mut self) {
        if !self.warm_up.withheld.is_empty() && !self.warm_up.duration.is_zero() {
            self.cx.timers.schedule(Task::WarmUp, self.cx.now + self.warm_up.duration);
        }
    }

    pub(super) fn peer_departs(&mut self, member: MemberId) {
        if !self.warm_up.withheld.is_empty() && self.cx.table.get_live(member).is_some() {
            self.warm_up.departing.insert(member);
        }
    }

    pub(super) fn announce_due_kinds(&mut self) {
        let WarmUp { withheld, departing, .. } = &mut self.warm_up;
        if withheld.is_empty() || self.cx.phase != Phase::Up || self.cx.may_be_forgotten {
            return;
        }
        let others = || self.cx.table.live().filter(|record| record.is_active());
        // As in a join, callers would wait for a handover that a stalled member cannot confirm.
        let is_over = self.cx.timers.deadline(Task::WarmUp).is_none()
            && others().all(|record| record.status() != MemberStatus::Suspect);
        let has_host =
            |kind: &KindName| others().any(|it| it.member().kinds.contains(kind) && !departing.contains(&it.id()));
        let due: BTreeSet<_> = withheld.extract_if(.., |kind| is_over || !has_host(kind)).collect();
        if due.is_empty() {
            return;
        }

        let mut member = self.me().member().clone();
        Arc::make_mut(&mut member.kinds).extend(due);
        self.set_own_record(Record::new(member, self.me().incarnation().next(), self.me().stage()));
        self.announce_stage();
        // The others are about to send it calls.
        self.cx.timers.cancel(Task::Topology);
    }
}
