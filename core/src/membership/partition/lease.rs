//! The membership *lease*: the time until which no other member can have declared this node dead. Grains start turns
//! only while it is valid.
//!
//! After a stall, other members may already be running this node's grains, so each turn first checks the clock against
//! the lease. In normal operation this costs no messages, because probe acks renew the lease.
//!
//! ```text
//!      ping      answer                    lease ends          dead at the earliest
//!   ├────┴─────────┴───────────────────────────┼─────────────────────────┤
//!   heard since here                     no turn begins
//! ```
//! - An ack proves that another member heard from this node after the ping was sent, and did not suspect it; otherwise
//!   the ack would carry the suspicion. A later suspicion lasts at least the [minimum timeout](Config::lease), a
//!   quarter of which is reserved for its propagation.
//! - If the other members have no majority without this node, they cannot declare it dead, so it renews the lease
//!   without acks. With [`Downing::Off`](crate::membership::Downing) this holds for every node, because both sides of a
//!   partition keep serving.
//! - Once the lease has expired, this node may be dead. It pings all members, and resumes when a majority has answered
//!   and the rest have had time to report its death. Until then it neither sends nor accepts join requests.
//! - Members that have died meanwhile still count towards that majority, because they may have evicted this node first.
//!   If too many have, it stops as if it were cut off. Those that have begun to leave do not count.
//! - A node that is a majority by itself may have been replaced too, by seeds that have formed a new cluster. If it
//!   [keeps memory](crate::membership::Membership::keep_memory) and no member answers, it waits briefly, and stops if
//!   such a cluster contacts it. With a storage backend, a merge would cost that cluster its memory.
//! - Any other majority may have been replaced in the same way. Without a storage backend, its members therefore start
//!   no turn until such a cluster has had time to merge with them. That cluster then has the newer state of each grain.
//!
//! If the lease expired longer ago than members remember the dead, the node omits its own record from all messages.
//! Otherwise members that have forgotten its death would treat it as a new member, and its old activations would run
//! concurrently with the new ones. Only members that have stalled with it then answer. Unless they are more than half
//! of the cluster as it was before the stall, the node stops as if it were cut off. A majority of the remaining members
//! is not enough, because the others may have been replaced by new processes.
//!
//! Refused connections, which cause immediate eviction, do not threaten the lease: the host of a stalled process still
//! accepts connections.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use gristmill_messages::MemberId;

use super::{Members, Partition, has_majority};
use crate::membership::config::Downing;
use crate::membership::context::{Context, Task};
use crate::membership::detector::Detector;
use crate::membership::protocol::event::Fence;
use crate::membership::protocol::message::ProbeSequence;
use crate::membership::table::record::Stage;
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub(crate) struct Lease {
    until: Timestamp,
    /// The size of the cluster at the last renewal.
    members: usize,
    mark: Mark,
    expiry: Option<Expiry>,
}

/// An ack for a ping after `last_ping` proves that this node was reachable after `at`.
#[derive(Debug, Default)]
struct Mark {
    last_ping: ProbeSequence,
    at: Timestamp,
}

#[derive(Debug)]
struct Expiry {
    noticed_at: Timestamp,
    /// See [`Lease::members`].
    members: usize,
    /// The members that counted towards the majority when the lease expired.
    voters: Members,
    /// The members that have answered since the expiry was noticed.
    answered: BTreeSet<MemberId>,
    /// A member of another cluster has contacted this node since then.
    has_met_cluster: bool,
}

impl Lease {
    /// The number of members to ping when the lease is about to expire.
    const RENEWAL_FANOUT: usize = 3;

    pub(crate) const fn until(&self) -> Timestamp {
        self.until
    }

    /// Renews the lease from `since`, a time at which this node was known to be alive.
    fn extend(&mut self, since: Timestamp, detector: &Detector, cx: &mut Context) {
        let duration = cx.config.lease(cx.table.size());
        self.until = since + duration;
        if self.until > cx.now {
            self.members = cx.table.size();
        }
        self.mark = Mark { last_ping: detector.last(), at: cx.now };
        let half = Timestamp::new(self.until.since_origin().saturating_sub(duration / 2));
        cx.timers.schedule(Task::Lease, half.max(cx.now));
    }

    /// Starts the lease when this node has joined.
    pub(crate) fn begin(&mut self, detector: &Detector, cx: &mut Context) {
        self.extend(cx.now, detector, cx);
    }

    /// Records an expiry, and returns whether one is unresolved. Call it before each input, which may remove voters.
    pub(crate) fn check_expiry(&mut self, partition: &Partition, detector: &Detector, cx: &mut Context) -> bool {
        if self.expiry.is_none() && cx.now >= self.until {
            self.expiry = Some(Expiry {
                noticed_at: cx.now,
                members: self.members,
                voters: partition.members.clone(),
                answered: BTreeSet::new(),
                has_met_cluster: false,
            });
            self.mark = Mark { last_ping: detector.last(), at: cx.now };
            cx.timers.schedule(Task::Lease, cx.now);
        }
        self.expiry.is_some()
    }

    /// Handles a join request from a member of another cluster.
    pub(crate) const fn met_cluster(&mut self) {
        if let Some(expiry) = &mut self.expiry {
            expiry.has_met_cluster = true;
        }
    }

    /// Handles an ack.
    pub(crate) fn answered(
        &mut self,
        from: MemberId,
        ping: ProbeSequence,
        partition: &Partition,
        detector: &Detector,
        cx: &mut Context,
    ) {
        if ping <= self.mark.last_ping {
            return;
        }
        if let Some(expiry) = &mut self.expiry {
            expiry.answered.insert(from);
        }
        if self.is_heard(partition, cx) {
            self.renew(detector, cx);
        }
    }

    fn renew(&mut self, detector: &Detector, cx: &mut Context) {
        if self.expiry.take().is_some() && pauses_after_stall(cx) {
            pause_for_merge(cx);
        }
        self.extend(self.mark.at, detector, cx);
    }

    /// Whether an ack renews the lease. It does not on the minority side of a partition, which the majority cannot
    /// hear.
    fn is_heard(&self, partition: &Partition, cx: &Context) -> bool {
        !partition.is_minority() && self.expiry.as_ref().is_none_or(|expiry| expiry.is_over(partition, cx))
    }

    /// Discards earlier pings after this node has refuted a suspicion. Only acks for later pings show that the
    /// refutation arrived.
    pub(crate) fn suspected(&mut self, detector: &Detector, cx: &mut Context) {
        self.mark = Mark { last_ping: detector.last(), at: cx.now };
        if let Some(expiry) = &mut self.expiry {
            expiry.answered.clear();
            cx.timers.schedule(Task::Lease, cx.now);
        }
    }

    /// Runs when the lease is about to expire or has expired. Returns an error if this node must stop.
    pub(crate) fn due(
        &mut self,
        partition: &Partition,
        detector: &mut Detector,
        cx: &mut Context,
    ) -> Result<(), Fence> {
        // After a second stall, this input may have renewed the lease from a time that is too long ago.
        self.check_expiry(partition, detector, cx);

        let me = cx.me();
        let asked = match &self.expiry {
            None if partition.has_majority(|member| member == me) => {
                self.extend(cx.now, detector, cx);
                return Ok(());
            }
            None => cx.random_members(Self::RENEWAL_FANOUT, |_| true),
            Some(_) if self.is_heard(partition, cx) => {
                self.renew(detector, cx);
                return Ok(());
            }
            Some(expiry)
                if expiry.may_be_replaced(cx) && cx.now.since(expiry.noticed_at) >= cx.config.alone_after() =>
            {
                let live = cx.table.live().map(|record| record.id()).collect();
                return Err(Fence { members: partition.counted(me), unreachable: live, since: expiry.noticed_at });
            }
            Some(expiry) => {
                let live = cx.table.live().map(|record| record.id());
                live.filter(|member| !expiry.answered.contains(member)).collect::<Vec<_>>()
            }
        };

        for member in asked {
            detector.ping(member, cx);
        }
        cx.timers.schedule(Task::Lease, cx.now + cx.config.probe_timeout);
        Ok(())
    }
}

fn pauses_after_stall(cx: &Context) -> bool {
    cx.lacks_storage && cx.config.downing != Downing::Off
}

/// Whether this node has stalled, and starts no turn until it may have merged.
pub(crate) fn awaits_merge(cx: &Context) -> bool {
    cx.may_be_evicted && pauses_after_stall(cx) || cx.timers.deadline(Task::Resume).is_some()
}

/// Begins or extends the pause after a stall.
pub(crate) fn pause_for_merge(cx: &mut Context) {
    cx.timers.schedule(Task::Resume, cx.now + cx.config.contact_time(cx.table.size()));
}

impl Expiry {
    /// Whether others may have taken over this node's grains, although no member can report its death.
    fn may_be_replaced(&self, cx: &Context) -> bool {
        let is_remembered = !self.answered.is_empty() && 2 * (self.answered.len() + 1) > self.members;
        let is_forgotten = cx.may_be_forgotten && !is_remembered && !cx.table.others().is_empty();
        let has_lost_majority = !self.has_former_majority(cx, |member| cx.table.get_live(member).is_some());
        let is_replaced = self.has_met_cluster && self.would_yield(cx);
        is_forgotten || has_lost_majority || is_replaced
    }

    /// Whether this node stops if another cluster contacts it.
    fn would_yield(&self, cx: &Context) -> bool {
        cx.keeps_memory && self.answered.is_empty() && cx.config.downing != Downing::Off
    }

    /// Whether the selected members are a majority of the voters. A peer that has begun to leave no longer counts.
    fn has_former_majority(&self, cx: &Context, are_among: impl Fn(MemberId) -> bool) -> bool {
        let is_staying = |member| cx.table.get(member).is_none_or(|record| record.stage() < Stage::Leaving);
        let mut voters = self.voters.clone();
        voters.retain(|member, _| *member == cx.me() || is_staying(*member));
        has_majority(&voters, are_among)
    }

    /// Whether enough members have answered.
    fn is_over(&self, partition: &Partition, cx: &Context) -> bool {
        let has_answered = |member| member == cx.me() || self.answered.contains(&member);
        let waited = cx.now.since(self.noticed_at);
        let has_waited = if self.would_yield(cx) {
            waited >= cx.config.contact_time(cx.table.size())
        } else {
            waited >= cx.config.probe_timeout || cx.table.live().all(|record| has_answered(record.id()))
        };
        has_waited
            && partition.has_majority(has_answered)
            && self.has_former_majority(cx, has_answered)
            && !self.may_be_replaced(cx)
    }
}
