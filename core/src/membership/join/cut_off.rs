//! When nodes that a partition has cut off may form a cluster again. Either of two proofs shows that no side serves:
//!
//! 1. **A majority.** More than half of the members of a view report that they were cut off with that view.
//! 2. **Unanimity.** Just after a join or a leave the views can differ, so that none has a majority. A node in that
//!    state, at all of whose addresses a node reports that it was cut off, reports a hash of those nodes instead of its
//!    view. If all of them report the same hash, none knows a member outside the group. A side that kept serving would
//!    be in the latest of their views.
//!
//! The node with the lowest id forms the cluster. A node whose view has a majority never takes part in the second
//! proof, so the two cannot both succeed. Version 0.1.2 takes the second hash for that of another view.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::{MemberId, StableHasher};

use crate::member::Address;
use crate::membership::config::Config;
use crate::membership::protocol::message::JoinAnswer;
use crate::time::Timestamp;

/// A node's identity and view from before a partition cut it off.
#[derive(Debug)]
pub(super) struct CutOff {
    since: Timestamp,
    was: MemberId,
    members: BTreeSet<MemberId>,
    /// The other nodes that were cut off with the same view, and when each last reported it.
    others: BTreeMap<MemberId, Timestamp>,
    /// The addresses of the other seeds and members, each with its last answer if that came from a node that was cut
    /// off.
    reports: BTreeMap<Address, Option<Report>>,
}

#[derive(Debug, Clone, Copy)]
struct Report {
    was: MemberId,
    view: u64,
    at: Timestamp,
}

impl CutOff {
    pub(super) fn new(
        now: Timestamp,
        was: MemberId,
        members: Vec<MemberId>,
        addresses: impl Iterator<Item = Address>,
    ) -> Self {
        let reports = addresses.map(|address| (address, None)).collect();
        Self { since: now, was, members: members.into_iter().collect(), others: BTreeMap::new(), reports }
    }

    pub(super) fn remove_own_address(&mut self, address: &Address) {
        self.reports.remove(address);
    }

    /// Records the answer to a join request of this node.
    pub(super) fn record(&mut self, address: &Address, answer: &JoinAnswer, now: Timestamp) {
        let report = match *answer {
            JoinAnswer::CutOff { was, view } => Some(Report { was, view, at: now }),
            _ => None,
        };
        if let Some(report) = report.filter(|report| report.view == view_hash(&self.members)) {
            self.others.insert(report.was, now);
        }
        if let Some(last) = self.reports.get_mut(address) {
            *last = report;
        }
    }

    /// This node's answer to a join request.
    pub(super) fn answer(&self, config: &Config, now: Timestamp) -> JoinAnswer {
        let view = self.group(config, now).map_or_else(|| view_hash(&self.members), |group| group_hash(&group));
        JoinAnswer::CutOff { was: self.was, view }
    }

    pub(super) fn may_form(&self, config: &Config, now: Timestamp) -> bool {
        // By then, a member with a different view has also detected the partition and stopped.
        let alone = config.quiet_after() + config.fence_after(self.members.len());
        let waited = now.since(self.since);

        if let Some(group) = self.group(config, now) {
            let hash = group_hash(&group);
            let is_unanimous = self.reports.values().flatten().all(|report| report.view == hash);
            return is_unanimous && group.first() == Some(&self.was) && waited >= alone;
        }

        // Members with lower ids get time to answer.
        let wait = if self.members.first() == Some(&self.was) { alone } else { alone + validity(config) };
        self.majority(config, now).is_some_and(|majority| majority.first() == Some(&self.was)) && waited >= wait
    }

    /// The members that were cut off with this node's view, if they are more than half of it.
    fn majority(&self, config: &Config, now: Timestamp) -> Option<Vec<MemberId>> {
        let is_valid = |at: &Timestamp| now.since(*at) <= validity(config);
        let is_cut_off = |id: &MemberId| *id == self.was || self.others.get(id).is_some_and(is_valid);
        let cut_off: Vec<_> = self.members.iter().copied().filter(is_cut_off).collect();
        (2 * cut_off.len() > self.members.len()).then_some(cut_off)
    }

    /// This node and those at its addresses, if all were cut off and its view has no majority.
    fn group(&self, config: &Config, now: Timestamp) -> Option<BTreeSet<MemberId>> {
        if self.reports.is_empty() || self.majority(config, now).is_some() {
            return None;
        }
        let mut group = BTreeSet::from([self.was]);
        for report in self.reports.values() {
            let report = report.filter(|report| now.since(report.at) <= validity(config))?;
            group.insert(report.was);
        }
        Some(group)
    }
}

/// Answers stay valid for two rounds of requests.
fn validity(config: &Config) -> Duration {
    (config.join_retry_max * 2).min(config.join_timeout / 2)
}

/// Equal on all nodes that counted the same members.
fn view_hash(members: &BTreeSet<MemberId>) -> u64 {
    members.iter().fold(StableHasher::new(), |hasher, id| hasher.u128(id.bits())).finish()
}

/// Differs from the hash of a view with the same members, so that it does not count towards that view's majority.
fn group_hash(group: &BTreeSet<MemberId>) -> u64 {
    !view_hash(group)
}
