//! Active suspicions: their timeouts and their evidence.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::{Incarnation, MemberId};

use super::breaker::Breaker;
use crate::membership::config::Config;
use crate::membership::context::{Context, Task};
use crate::membership::protocol::event::{Event, Evidence, QuarantineReason};
use crate::membership::table::record::Claim;
use crate::time::Timestamp;

/// One member's report that it suspects another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Accusation {
    /// The accuser.
    pub by: MemberId,
    /// When this node learned of it, on its own clock.
    pub at: Timestamp,
    /// The evidence.
    pub evidence: Evidence,
}

/// How a suspicion ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SuspicionOutcome {
    /// The member refuted it with this incarnation.
    Refuted(Incarnation),
    /// The member was declared dead.
    Dead(QuarantineReason),
    /// The member has left.
    Left,
}

/// The latest suspicion of a member, as this node saw it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Explanation {
    /// Oldest first; at most [`Explanation::MAX_ACCUSATIONS`].
    pub accusations: Vec<Accusation>,
    /// The outcome and its time; `None` while the suspicion is active.
    pub outcome: Option<(SuspicionOutcome, Timestamp)>,
    /// Earlier suspicions of this member that were refuted.
    pub refuted_before: u32,
}

impl Explanation {
    /// The number of accusations kept per suspicion.
    pub const MAX_ACCUSATIONS: usize = 8;
    /// The number of members whose latest suspicion is kept. The oldest entry is dropped first.
    pub const MAX_MEMBERS: usize = 256;
}

#[derive(Debug, Default)]
pub(crate) struct Suspicions {
    /// When this node learned of each active suspicion, adjusted for local stalls.
    running: BTreeMap<MemberId, Timestamp>,
    breaker: Breaker,
    explanations: VecDeque<(MemberId, Explanation)>,
}

impl Suspicions {
    pub(crate) fn suspects(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.running.keys().copied()
    }

    pub(crate) fn contains(&self, member: MemberId) -> bool {
        self.running.contains_key(&member)
    }

    pub(crate) const fn are_evictions_halted(&self) -> bool {
        self.breaker.is_halted()
    }

    pub(crate) fn explain(&self, member: MemberId) -> Option<&Explanation> {
        self.explanations.iter().find(|(id, _)| *id == member).map(|(_, explanation)| explanation)
    }

    pub(crate) fn begin(&mut self, member: MemberId, cx: &mut Context) {
        self.running.insert(member, cx.now);
        if let Some(record) = cx.table.get(member) {
            self.breaker.suspected(cx.now, record.member().address.clone());
        }

        let known = self.explanations.iter().position(|(id, _)| *id == member);
        let before = known.and_then(|index| self.explanations.remove(index)).map(|(_, before)| before);
        let refuted_before = before.map_or(0, |before| {
            before.refuted_before + u32::from(matches!(before.outcome, Some((SuspicionOutcome::Refuted(_), _))))
        });

        if self.explanations.len() >= Explanation::MAX_MEMBERS {
            self.explanations.pop_front();
        }
        self.explanations.push_back((member, Explanation { refuted_before, ..Explanation::default() }));
    }

    pub(crate) fn accused(&mut self, member: MemberId, accusation: Accusation) {
        let of_member = self.explanations.iter_mut().find(|(id, _)| *id == member);
        if let Some((_, Explanation { accusations, .. })) = of_member
            && accusations.len() < Explanation::MAX_ACCUSATIONS
            && accusations.iter().all(|known| known.by != accusation.by)
        {
            accusations.reserve_exact(1);
            accusations.push(accusation);
        }
    }

    /// Ends the suspicion of a member. Returns whether there was one.
    pub(crate) fn end(&mut self, member: MemberId, outcome: SuspicionOutcome, cx: &mut Context) -> bool {
        cx.timers.cancel(Task::Suspicion(member));
        if self.running.remove(&member).is_none() {
            return false;
        }

        if matches!(outcome, SuspicionOutcome::Refuted(_)) {
            cx.stats.refuted += 1;
            self.breaker.refuted(cx.now);
        }
        if let Some((_, explanation)) = self.explanations.iter_mut().find(|(id, _)| *id == member) {
            explanation.outcome = Some((outcome, cx.now));
        }
        true
    }

    /// Schedules the timeout of a suspicion from its number of accusers. The deadline only ever moves earlier.
    pub(crate) fn schedule_end(&self, member: MemberId, cx: &mut Context) {
        if let (Some(since), Some(record)) = (self.running.get(&member), cx.table.get(member)) {
            let duration = suspicion_duration(&cx.config, cx.table.size(), self.running.len(), record.accusers().len());
            // A deadline in the past would be mistaken for a local stall.
            let end = (*since + duration).max(cx.now);
            let before = cx.timers.deadline(Task::Suspicion(member)).unwrap_or(end);
            cx.timers.schedule(Task::Suspicion(member), end.min(before));
        }
    }

    /// Restarts all suspicion timeouts, because this node could not receive refutations.
    pub(crate) fn restart(&mut self, cx: &mut Context) {
        for (member, since) in &mut self.running {
            *since = cx.now;
            cx.timers.cancel(Task::Suspicion(*member));
        }
        for member in self.suspects() {
            self.schedule_end(member, cx);
        }
    }

    /// Excludes the duration of a local stall.
    pub(crate) fn postpone(&mut self, by: Duration) {
        for since in self.running.values_mut() {
            *since = *since + by;
        }
    }

    /// Updates the circuit breaker, and emits an event when it suspends or resumes evictions.
    pub(crate) fn update_breaker(&mut self, cx: &mut Context) {
        if self.breaker.review(cx.now, &cx.config, cx.table.size()) && !cx.is_witness_in_charge {
            let suspects = self.running.len();
            let halted = self.breaker.is_halted();
            cx.out.event(if halted {
                Event::EvictionsHalted { suspects }
            } else {
                Event::EvictionsResumed { suspects }
            });
        }
    }

    pub(crate) fn clear(&mut self) {
        self.running.clear();
    }
}

/// Lifeguard (arXiv 1707.00788), section IV-B: a suspicion starts with the maximum timeout, and each independent
/// confirmation shortens it logarithmically. A small cluster needs only as many confirmations as are possible.
fn suspicion_duration(config: &Config, members: usize, suspects: usize, accusers: usize) -> Duration {
    let shortest = config.suspicion_timeout(members);
    let confirmers = members.saturating_sub(suspects + 1).min(Claim::MAX_ACCUSERS - 1);
    let confirmed = accusers.saturating_sub(1);
    let timeout = if confirmed >= confirmers {
        shortest
    } else {
        let longest = shortest.saturating_mul(config.suspicion_stretch);
        let share = libm::log((confirmed + 1) as f64) / libm::log((confirmers + 1) as f64);
        longest.saturating_sub((longest - shortest).mul_f64(share))
    };
    timeout + config.takeover_margin(members)
}
