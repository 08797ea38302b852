//! The life of each activation.

use gristmill::generated::simulation::ActivityKind;
use gristmill::membership::MemberId;
use gristmill::monitoring::ClusterEvent;
use gristmill_testkit::internal::{Event, ProcessId};

use crate::change::Grain;
use crate::recorder::{Moment, Observed};

#[derive(Debug)]
pub(crate) struct Activation {
    pub(crate) grain: Grain,
    pub(crate) process: ProcessId,
    pub(crate) member: Option<MemberId>,
    pub(crate) began: Moment,
    pub(crate) ended: Option<Moment>,
    /// As the history describes its end. `None` if it has ended only with its process, or not at all.
    pub(crate) reason: Option<String>,
    /// The starts of its turns and reads.
    pub(crate) turns: Vec<Moment>,
}

pub(super) fn all_activations(events: &[Observed<Event>]) -> Vec<Activation> {
    let mut all: Vec<Activation> = Vec::new();
    for event in events {
        let Some(process) = event.process else { continue };
        let mut active = all.iter_mut().rev().filter(|it| it.process == process && it.ended.is_none());
        match &event.value {
            Event::Ended => active.for_each(|activation| activation.ended = Some(event.at)),
            Event::Cluster(ClusterEvent::ActivationStarted { identity, member, .. }) => {
                if let Some(activation) = active.find(|it| Some(it.grain) == Grain::of(identity)) {
                    activation.member = Some(*member);
                }
            }
            Event::Activity(activity) => {
                let Some(grain) = Grain::of(&activity.grain) else { continue };
                match (&activity.kind, active.find(|it| it.grain == grain)) {
                    (ActivityKind::Activated, _) => all.push(Activation::new(grain, process, event.at)),
                    (ActivityKind::Deactivated { reason }, Some(activation)) => {
                        activation.ended = Some(event.at);
                        activation.reason = Some(reason.clone());
                    }
                    (ActivityKind::TurnBegan { .. } | ActivityKind::Read { .. }, Some(activation)) => {
                        activation.turns.push(event.at);
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }
    all
}

impl Activation {
    const fn new(grain: Grain, process: ProcessId, began: Moment) -> Self {
        Self { grain, process, member: None, began, ended: None, reason: None, turns: Vec::new() }
    }

    pub(crate) fn contains(&self, moment: Moment) -> bool {
        self.began < moment && self.ended.is_none_or(|ended| moment < ended)
    }

    pub(crate) fn has_moved(&self) -> bool {
        matches!(self.reason.as_deref(), Some("moves to another member" | "its member shuts down"))
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.reason.as_deref() == Some("aborted")
    }

    pub(crate) fn overlaps(&self, later: &Self) -> bool {
        let is_exclusive = self.grain != Grain::Batcher || self.process == later.process;
        self.grain == later.grain && is_exclusive && self.ended.is_none_or(|ended| ended > later.began)
    }
}
