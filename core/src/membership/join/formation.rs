//! When a seed forms a new cluster.
//!
//! The seed list, which is the same on all nodes, decides which node forms the cluster: the first running seed does,
//! once all others have answered that they are in no cluster, or refuse connections. A process that is about to start
//! also refuses connections, so the earlier seeds must have refused them for three `contact_interval`s. A seed waits
//! `form_after` for each earlier seed that is running or unresponsive, and at least that long after the last join
//! request from one of them. An unlisted node never forms a cluster. Seeds that cannot reach each other may form
//! separate clusters, which merge later.
//!
//! With the default timing, a seed thus forms a cluster within 2 s if the hosts of the missing seeds refuse
//! connections. If one of those hosts does not respond, the first seed in the list takes 6 s, the second 5 s, and the
//! third 10 s.
//!
//! A seed that rejects the handshake may belong to another cluster, so this node still joins through the others. But it
//! forms no cluster, because its own name or secret may be the wrong one.

use core::time::Duration;

use super::{JoinProgress, Joining, RefusalStreak, is_in_a_cluster, members};
use crate::member::Address;
use crate::membership::config::Config;
use crate::membership::context::{Context, Task};
use crate::membership::protocol::event::SeedFailure;

impl Joining {
    /// Makes this node the seed at `index` in the list.
    pub(super) fn become_seed(&mut self, index: usize, cx: &mut Context) {
        if self.follows_roster {
            return;
        }
        let index = u32::try_from(index).unwrap_or(u32::MAX);
        self.index = Some(index);
        let wait = cx.config.form_after.saturating_mul(index).max(cx.config.contact_interval * 2);
        cx.timers.schedule(Task::Form, cx.now + wait);
    }

    pub(super) fn form_later(cx: &mut Context) {
        if let Some(due) = cx.timers.deadline(Task::Form) {
            cx.timers.schedule(Task::Form, due.max(cx.now + cx.config.form_after));
        }
    }

    /// Runs once members have had time to contact this seed, and earlier seeds have had time to form a cluster.
    pub(crate) fn form_due(&mut self, cx: &mut Context) -> JoinProgress {
        let is_first_time = !core::mem::replace(&mut self.waited, true);
        if is_first_time && self.index == Some(0) || self.knows_a_cluster(cx) {
            cx.timers.schedule(Task::Form, cx.now + cx.config.form_after);
            return self.may_form(cx);
        }
        self.form()
    }

    pub(super) fn may_form(&self, cx: &Context) -> JoinProgress {
        let may_reform = self.cut_off.as_ref().is_some_and(|cut_off| cut_off.may_form(&cx.config, cx.now));
        if self.is_first_and_alone(cx) || may_reform && !self.is_accepted() {
            self.form()
        } else {
            JoinProgress::Waiting
        }
    }

    /// Runs when it is this node's turn to form a cluster.
    fn form(&self) -> JoinProgress {
        self.rejection(|_| true).map_or(JoinProgress::Joined, JoinProgress::Failed)
    }

    /// How long a seed must refuse connections before its process is considered gone.
    pub(super) fn refused_for(config: &Config) -> Duration {
        config.contact_interval * 3
    }

    /// The seeds before this one in the list.
    pub(super) fn before(&self) -> impl Iterator<Item = &Address> {
        self.seeds.iter().take(self.index.map_or(0, |index| index as usize)).map(|(address, _)| address)
    }

    /// Whether this node is the first running seed, and members of a cluster have had time to contact it.
    fn is_first(&self, cx: &Context) -> bool {
        let is_gone = |streak: &RefusalStreak| streak.last.since(streak.first) >= Self::refused_for(&cx.config);
        match self.index {
            None => false,
            Some(0) => self.waited,
            Some(_) => self.before().all(|seed| self.refusals.get(seed).is_some_and(is_gone)),
        }
    }

    /// Whether this node is the first running seed, and there is no sign of a cluster.
    fn is_first_and_alone(&self, cx: &Context) -> bool {
        let may_run =
            |(_, answer): &(Address, _)| matches!(answer, Err(SeedFailure::Silent | SeedFailure::Unreachable(_)));
        self.is_first(cx)
            && members(cx).next().is_none()
            && !self.knows_a_cluster(cx)
            && !self.seeds.iter().any(may_run)
    }

    fn knows_a_cluster(&self, cx: &Context) -> bool {
        self.is_asked(cx) || self.seeds.iter().any(|(_, answer)| is_in_a_cluster(answer))
    }
}
