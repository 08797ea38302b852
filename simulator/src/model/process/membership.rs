//! The membership state machine of a process, and the defects that are injected around it.

use std::collections::BTreeMap;
use std::sync::Arc;

use gristmill_core::membership::internal::{InternalEffect, InternalInput, MembershipOut};
use gristmill_core::membership::{Body, Config, Effect, Event, Input, Membership, Message, Record, Stage};
use gristmill_core::{Member, MemberStatus, Timestamp};
use gristmill_messages::{Incarnation, MemberId};

use crate::model::bug::Bug;

/// One process's view of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemberView {
    pub(crate) member: MemberId,
    pub(crate) incarnation: Incarnation,
    pub(crate) stage: Stage,
    pub(crate) status: MemberStatus,
}

/// The membership state machine of one process, with an optional injected defect.
#[derive(Debug)]
pub(crate) struct Node {
    machine: Membership,
    bug: Option<Bug>,
    /// The newest records of live members; recorded only for the defects that need them.
    seen: BTreeMap<MemberId, Arc<Record>>,
}

impl Node {
    pub(crate) fn new(config: &Config, me: Member, seed: u64, bug: Option<Bug>) -> Self {
        Self { machine: Membership::new(config.clone(), me, seed), bug, seen: BTreeMap::new() }
    }

    pub(crate) const fn machine(&self) -> &Membership {
        &self.machine
    }

    pub(crate) const fn machine_mut(&mut self) -> &mut Membership {
        &mut self.machine
    }

    pub(crate) fn views(&self) -> Vec<MemberView> {
        let goes_back = self.bug == Some(Bug::GoesBack) && self.seen.len() % 4 == 3;
        let view = |record: &Record| MemberView {
            member: record.id(),
            incarnation: if goes_back { Incarnation::default() } else { record.incarnation() },
            stage: record.stage(),
            status: record.status(),
        };
        self.machine.records().map(view).collect()
    }

    pub(crate) fn handle(&mut self, now: Timestamp, mut input: InternalInput, out: &mut MembershipOut) {
        let mut confirms = false;
        if let InternalInput::Public(Input::Received { message, .. }) = &mut input {
            self.inject_into_message(message);
            confirms = message.body == Body::Sync { complete: 0 };
        }
        self.machine.handle_internal(now, input, out);

        let Some(bug) = self.bug else { return };
        match bug {
            Bug::Resurrects | Bug::GoesBack => self.remember_records(),
            Bug::TakesOneConfirmationForAll if confirms => self.forge_confirmations(now, out),
            _ => {}
        }
        self.inject_into_output(bug, now, out);
    }

    fn inject_into_message(&self, message: &mut Message) {
        let me = self.machine.me().id();
        match self.bug {
            Some(Bug::NeverCompares) => message.digest = self.machine.digest(),
            Some(Bug::NeverRefutes) => {
                message.updates.retain(|record| record.id() != me || record.status() != MemberStatus::Suspect)
            }
            _ => {}
        }
    }

    fn remember_records(&mut self) {
        for record in self.machine.records().filter(|record| !record.is_gone()) {
            if self.seen.get(&record.id()).is_none_or(|known| known.incarnation() < record.incarnation()) {
                self.seen.insert(record.id(), record.clone().into());
            }
        }
    }

    fn forge_confirmations(&mut self, now: Timestamp, out: &mut MembershipOut) {
        let me = self.machine.me().id();
        for from in self.machine.active().into_iter().map(|member| member.id).filter(|id| *id != me) {
            let message =
                Message { updates: Vec::new(), digest: self.machine.digest(), body: Body::Sync { complete: 0 } };
            self.machine.handle_internal(now, Input::Received { from, message }.into(), out);
        }
    }

    fn inject_into_output(&self, bug: Bug, now: Timestamp, out: &mut MembershipOut) {
        let me = self.machine.me().id();
        match bug {
            Bug::NeverProbes => {
                rewrite(out, |_, message| !matches!(message.body, Body::Ping { .. } | Body::PingRequest { .. }));
            }
            Bug::NeverCompares => {
                rewrite(out, |_, message| !matches!(message.body, Body::Compare { .. } | Body::Sync { .. }));
            }
            Bug::Resurrects => {
                let is_dead = |record: &&Arc<Record>| {
                    self.machine.status(record.id()).is_none_or(|status| status >= MemberStatus::Dead)
                };
                let dead: Vec<_> = self.seen.values().filter(is_dead).cloned().collect();
                rewrite(out, |_, message| {
                    message.updates.extend_from_slice(&dead);
                    true
                });
            }
            Bug::ReportsTheDead => {
                for member in self.machine.quarantined().into_iter().map(|quarantine| quarantine.member) {
                    let from = Some(MemberStatus::Dead);
                    let to = MemberStatus::Up;
                    out.event(Event::StatusChanged { member, from, to, observed_at: now }.into());
                }
            }
            Bug::WritesForOthers => rewrite(out, |to, message| {
                for record in &mut message.updates {
                    if record.id() != me && record.id() != to && !record.is_gone() {
                        *record = record.rewritten(record.stage(), record.incarnation()).into();
                    }
                }
                true
            }),
            _ => {}
        }
    }
}

/// Passes each outgoing message to `change`, and drops it if that returns `false`.
fn rewrite(out: &mut MembershipOut, mut change: impl FnMut(MemberId, &mut Message) -> bool) {
    let effects: Vec<_> = out.drain_effects().collect();
    for mut effect in effects {
        let sent = match &mut effect {
            InternalEffect::Public(Effect::Send { to, message, .. }) => change(*to, message),
            _ => true,
        };
        if sent {
            out.effect(effect);
        }
    }
}
