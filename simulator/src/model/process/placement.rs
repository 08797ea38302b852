//! The activations of a process, and the defects that are injected around them.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use gristmill_core::alarm::TimerEpoch;
use gristmill_core::placement::activations::internal::{ActivationsOut, InternalEffect};
use gristmill_core::placement::activations::{Activations, Effect, Input};
use gristmill_core::placement::{Confirmation, Rendezvous};
use gristmill_core::{Member, Timestamp};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyHash};

use crate::model::bug::Bug;

/// The activations of one process, with an optional injected defect.
#[derive(Debug)]
pub(crate) struct PlacementState {
    pub(crate) me: MemberId,
    pub(crate) activations: Activations,
    pub(crate) rendezvous: Arc<Rendezvous>,
    /// The identities that have run here and that this member has owned ever since.
    pub(crate) settled: Vec<Arc<ClusterIdentity>>,
    /// The members in the topology, including leaving ones, and the true time at which each entered it.
    pub(crate) entered_at: BTreeMap<MemberId, Timestamp>,
    pub(crate) bug: Option<Bug>,
    /// All activations that have ever run here; recorded only if a defect is injected.
    pub(crate) started: Vec<(u64, ActivationId)>,
}

impl PlacementState {
    /// Handles one input. Returns whether one more identity now waits for other members.
    pub(crate) fn handle(&mut self, now: Timestamp, mut input: Input, out: &mut ActivationsOut) -> bool {
        if let Input::TopologyChanged(rendezvous) = &input {
            self.rendezvous = Arc::clone(rendezvous);
            self.settled.retain(|identity| rendezvous.owner(identity).is_some_and(|owner| owner.id == self.me));
        }
        let held = self.activations.held();
        if let Some(bug) = self.bug {
            self.inject(bug, now, &mut input, out);
        }
        self.activations.handle_internal(now, input.into(), out);
        if let Some(bug) = self.bug {
            self.inject_into_effects(bug, out);
        }
        self.activations.held() > held
    }

    /// Injects the defect by changing an input, or by inserting other inputs before it.
    fn inject(&mut self, bug: Bug, now: Timestamp, input: &mut Input, out: &mut ActivationsOut) {
        let topology = Arc::clone(self.rendezvous.topology());
        let hash = topology.handover_hash();
        let clock = self.activations.clock();
        let confirmed = |member: &Member| Input::Confirmed(member.id, confirmation(hash, clock));
        let others = || topology.members().iter().chain(topology.leaving()).filter(|member| member.id != self.me);
        let any = ActivationId::new(NonZeroU64::MIN);
        let mut before = Vec::new();
        match (bug, &mut *input) {
            (Bug::ServesAtOnce, Input::TimerFired(_)) if !self.activations.serves() => {
                before.extend(others().map(confirmed));
            }
            (Bug::TakesOneConfirmationForAll, Input::Confirmed(_, one)) if one.topology == hash => {
                before.extend(others().map(confirmed));
            }
            (Bug::PassesOverTheLeaving, Input::TimerFired(_)) => {
                before.extend(topology.leaving().iter().map(confirmed))
            }
            (Bug::ForgetsTheLeaving, Input::TopologyChanged(rendezvous)) => {
                let topology = (*topology).clone().with_leaving(Vec::new());
                *rendezvous = Arc::new(Rendezvous::new(Arc::new(topology)));
            }
            (Bug::TakesOldConfirmations, Input::Confirmed(_, confirmation)) => confirmation.topology = hash,
            (Bug::TakesLateEnds, Input::Confirmed(_, confirmation)) => {
                for (_, activation) in &mut confirmation.running {
                    *activation = any;
                }
            }
            (Bug::TakesLateEnds, Input::EndedElsewhere(_, _, activation, _)) => *activation = any,
            (
                Bug::KeepsItsClock,
                Input::Confirmed(_, Confirmation { clock, .. })
                | Input::ConfirmationRequested(.., clock)
                | Input::EndedElsewhere(.., clock),
            ) => {
                *clock = ActivationEpoch::default();
            }
            (Bug::IgnoresHalt, Input::Halt) => *input = Input::TimerFired(TimerEpoch::default()),
            _ => {}
        }
        for input in before {
            self.activations.handle_internal(now, input.into(), out);
        }
    }

    fn inject_into_effects(&mut self, bug: Bug, out: &mut ActivationsOut) {
        for effect in out.drain_effects().collect::<Vec<_>>() {
            // The simulator ignores the others.
            let InternalEffect::Public(mut effect) = effect else { continue };
            match &mut effect {
                Effect::AskConfirmation(_) if bug == Bug::NeverAsks => continue,
                Effect::Confirm(_, confirmation) if bug == Bug::ListsNoGrains => confirmation.running.clear(),
                Effect::Confirm(_, confirmation) if bug == Bug::ListsTheEnded => {
                    confirmation.running.extend_from_slice(&self.started);
                }
                Effect::Spawn(location, identity) => self.started.push((identity.stable_hash(), location.activation)),
                _ => {}
            }
            out.effect(effect.into());
        }
    }
}

/// The confirmation of a member that runs no grains.
pub(crate) fn confirmation(topology: TopologyHash, clock: ActivationEpoch) -> Confirmation {
    Confirmation { topology, running: Vec::new(), clock }
}
