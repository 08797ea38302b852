//! Admission control for join requests.

use alloc::string::{String, ToString};
use core::time::Duration;

use super::Joining;
use crate::membership::context::{Context, Phase, Task};
use crate::membership::detector::tombstones::Tombstones;
use crate::membership::partition::Partition;
use crate::membership::protocol::message::JoinAnswer;
use crate::membership::table::record::Record;

/// The state that the answer to a join request depends on.
#[derive(Debug)]
pub(crate) struct Admission<'a> {
    pub(crate) cx: &'a Context,
    pub(crate) joining: &'a Joining,
    pub(crate) partition: &'a Partition,
    pub(crate) tombstones: &'a Tombstones,
}

impl Admission<'_> {
    /// The rejection to send, or `None` if the joiner is admitted.
    pub(crate) fn refusal(&self, joiner: &Record) -> Option<JoinAnswer> {
        match self.cx.phase {
            Phase::Up if self.partition.is_minority() || self.cx.may_be_evicted => {
                return Some(JoinAnswer::Undecided);
            }
            Phase::Up => {}
            Phase::Idle | Phase::Joining => return Some(self.joining.not_ready(self.cx)),
            Phase::Leaving | Phase::Stopped => return Some(JoinAnswer::ShuttingDown),
        }

        let id = joiner.id();
        let table = &self.cx.table;
        let config = &self.cx.config;
        if id == self.cx.me() {
            return Some(JoinAnswer::NotReady);
        }
        let blocked = |reason: String, retry_after| Some(JoinAnswer::Blocked { reason, retry_after });
        if joiner.member().address == table.me().member().address {
            return blocked("the contacted node has the same address".into(), Duration::ZERO);
        }

        let expires = self.cx.timers.deadline(Task::Expire(id)).map_or(Duration::ZERO, |at| at.since(self.cx.now));
        if let Some(dead) = self.tombstones.quarantined(self.cx).into_iter().find(|dead| dead.member.id == id) {
            blocked(dead.to_string(), expires + config.quarantine_ttl / 2)
        } else if table.has_lapsed(id) || table.get(id).is_some_and(|record| record.is_gone()) {
            blocked("it was removed".into(), expires)
        } else if table.get(id).is_none() && table.is_full() {
            blocked("the cluster has reached its member limit".into(), config.quarantine_ttl)
        } else {
            None
        }
    }
}
