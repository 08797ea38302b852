//! Detects that this node's cluster has merged with another one, which may have run the same grains.

use gristmill_messages::MemberId;

use super::Membership;
use crate::member::MemberStatus;
use crate::membership::config::Downing;
use crate::membership::join::request_join;
use crate::membership::partition::lease::pause_for_merge;
use crate::membership::protocol::message::JoinAnswer;
use crate::membership::table::Merged;
use crate::membership::table::record::{Record, Stage};

impl Membership {
    /// Whether a handover after a merge need not wait for the members that this node has known before. With
    /// [`Downing::Off`], they may be the other cluster. After a stall, they may have outdated states.
    #[doc(hidden)]
    #[must_use]
    pub fn trusts_peers_in_a_merge(&self) -> bool {
        self.cx.lacks_storage && self.cx.config.downing != Downing::Off && !self.awaits_merge()
    }

    /// Asks a joiner that is a member of another cluster for its table. Returns the rejection of its request, if any.
    pub(super) fn prepare_merge(&mut self, joiner: &Record) -> Option<JoinAnswer> {
        if self.witnessed.is_some() || joiner.stage() < Stage::Up || self.cx.table.get(joiner.id()).is_some() {
            return None;
        }
        let address = &joiner.member().address;
        request_join(address.clone(), &mut self.cx);
        if self.joining.is_refused_by(address) {
            // This node would take the next refusal for a crash, and evict the joiner.
            return Some(JoinAnswer::Undecided);
        }
        None
    }

    /// Examines a change to the record of a member, before its suspicion is updated.
    pub(super) fn detect_merge(&mut self, id: MemberId, change: &Merged) {
        let is_merge = match change.from {
            // A joiner introduces itself to every member, and to the other joiners, before it is up.
            None => self.cx.table.get_live(id).is_some_and(|record| record.stage() >= Stage::Up),
            // This node has not evicted the other side of a partition, which may have evicted and forgotten it.
            Some(MemberStatus::Suspect) if change.to != MemberStatus::Suspect || change.rewritten => {
                let first = self.suspicions.explain(id).and_then(|suspicion| suspicion.accusations.first());
                self.cx.config.downing == Downing::Off
                    && first.is_some_and(|first| self.cx.now.since(first.at) >= self.cx.config.quarantine_ttl)
            }
            Some(_) => false,
        };
        if is_merge && self.cx.may_run_grains() {
            self.has_merged = true;
            self.formed_at = None;
            if self.awaits_merge() {
                // The handover needs that time to find the grains that the other cluster runs.
                pause_for_merge(&mut self.cx);
            }
        }
    }
}
