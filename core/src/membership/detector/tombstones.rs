//! Tombstones of members that are dead or have left, so that stale updates cannot bring them back.
//!
//! ```text
//!   dead or left ── quarantine_ttl ──> only its id is known ── half as long again ──> forgotten
//! ```

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use gristmill_messages::MemberId;

use crate::member::MemberStatus;
use crate::membership::context::{Context, Task};
use crate::membership::protocol::event::{Event, Quarantine, QuarantineReason};

#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    /// Why each dead member was declared dead.
    dead: BTreeMap<MemberId, QuarantineReason>,
}

impl Tombstones {
    pub(crate) fn reason(&self, member: MemberId) -> Option<QuarantineReason> {
        self.dead.get(&member).copied()
    }

    /// The dead members whose ids are blocked, sorted by id.
    pub(crate) fn quarantined(&self, cx: &Context) -> Vec<Quarantine> {
        let quarantine = |(id, reason): (&MemberId, &QuarantineReason)| {
            let until = cx.timers.deadline(Task::Expire(*id))?;
            Some(Quarantine { member: cx.table.get(*id)?.member().clone(), reason: *reason, until })
        };
        self.dead.iter().filter_map(quarantine).collect()
    }

    /// Adds a member that has left (`None`) or is dead. Expires the oldest dead member if there are too many.
    pub(crate) fn add(&mut self, member: MemberId, reason: Option<QuarantineReason>, cx: &mut Context) {
        cx.timers.schedule(Task::Expire(member), cx.now + cx.config.quarantine_ttl);
        let Some(reason) = reason else {
            self.dead.remove(&member);
            return;
        };
        self.dead.insert(member, reason);
        while self.dead.len() > cx.config.max_quarantined {
            let until = |id: &MemberId| cx.timers.deadline(Task::Expire(*id));
            let Some(oldest) = self.dead.keys().copied().min_by_key(until) else { break };
            cx.timers.cancel(Task::Expire(oldest));
            self.expire(oldest, cx);
        }
    }

    /// Expires a member in two steps: first its record, then its id. Returns whether it still had a record.
    pub(crate) fn expire(&mut self, member: MemberId, cx: &mut Context) -> bool {
        let Some(record) = cx.table.get(member).cloned() else {
            cx.table.forget(member);
            return false;
        };
        cx.broadcasts.remove(member);
        cx.table.lapse(member);
        self.dead.remove(&member);
        cx.timers.schedule(Task::Expire(member), cx.now + cx.config.quarantine_ttl / 2);
        if record.status() == MemberStatus::Dead {
            cx.out.event(Event::StatusChanged {
                member: record.member().clone(),
                from: Some(MemberStatus::Dead),
                to: MemberStatus::Removed,
                observed_at: cx.now,
            });
        }
        true
    }

    pub(crate) fn check_invariants(&self, cx: &Context) {
        let dead = cx.table.others().iter().filter(|record| record.status() == MemberStatus::Dead);
        assert!(dead.map(|record| record.id()).eq(self.dead.keys().copied()), "each death has a reason");
    }
}
