//! When each grain was subscribed.

use std::iter::successors;

use crate::change::{Delivery, Effect, ExecutionId, Grain};
use crate::grains::Execution;
use crate::history::{Committed, History};
use crate::recorder::Moment;

pub(super) struct Subscription<'a> {
    pub(super) grain: Grain,
    pub(super) began: Moment,
    pub(super) ended: Option<Moment>,
    /// What the grain has committed meanwhile.
    pub(super) commits: Vec<Committed<'a>>,
}

impl<'a> Subscription<'a> {
    pub(super) fn all(history: &'a History, delivery: Delivery) -> Vec<Self> {
        let mut all: Vec<Self> = Vec::new();
        for commit in history.committed() {
            let grain = commit.grain;
            let effects = &commit.change.effects;
            match all.iter_mut().find(|it| it.grain == grain && it.contains(commit.at)) {
                Some(current) if effects.contains(&Effect::Unsubscribe(delivery)) => current.ended = Some(commit.at),
                Some(current) => current.commits.push(commit),
                None if effects.contains(&Effect::Subscribe(delivery)) => {
                    let ended = history.deletions(grain).find(|at| *at >= commit.at);
                    all.push(Self { grain, began: commit.at, ended, commits: Vec::new() });
                }
                None => {}
            }
        }
        all
    }

    pub(super) fn contains(&self, moment: Moment) -> bool {
        self.began <= moment && self.ended.is_none_or(|ended| moment < ended)
    }
}

/// The turn that has subscribed, according to the state that an execution has found. That state may not be stored.
pub(super) fn subscribing_turn(history: &History, execution: &Execution, delivery: Delivery) -> Option<ExecutionId> {
    for id in successors(execution.previous, |id| history.execution(*id).previous) {
        let change = &history.execution(id).change;
        if change.deletes() || change.effects.contains(&Effect::Unsubscribe(delivery)) {
            return None;
        }
        if change.effects.contains(&Effect::Subscribe(delivery)) {
            return Some(id);
        }
    }
    None
}
