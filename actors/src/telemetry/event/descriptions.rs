//! The texts of event log entries. Events of individual activations and connections are not logged.
//!
//! A text follows the name of a member or the word "it", so it must begin with a verb.

use gristmill_core::MemberStatus;

use super::{ClusterEvent, Events, Operation};
use crate::telemetry::statistics::Level::{Error, Info, Warning};
use crate::telemetry::statistics::Note;
use crate::telemetry::statistics::Subject::{Grains, Members, Operators};
use crate::telemetry::wording::counted;

/// How nodes log and send [`event_text::HANDOVER_PENDING`]. Released admin servers find the entry by this text.
const HANDOVER_PENDING_ON_WIRE: &str = "lets calls wait";

/// The texts by which the admin server finds entries, including those from 0.1.1 nodes. Do not reword them.
#[allow(missing_docs)]
pub mod event_text {
    pub const JOINED: &str = "has joined";
    pub const DEAD: &str = "is dead";
    pub const ISOLATED: &str = "reaches no member";
    /// Nodes send another text, which the report API replaces with this one.
    pub const HANDOVER_PENDING: &str = "is waiting for a handover";
}

/// Replaces a text that is kept only for released nodes. Do not apply it to an entry that is sent to another node.
pub(crate) fn translate_from_wire(note: &mut Note) {
    if note.text == HANDOVER_PENDING_ON_WIRE {
        note.text = event_text::HANDOVER_PENDING.into();
    }
}

impl Events {
    /// Adds an event of this node to the event log.
    pub(super) fn record(&self, event: &ClusterEvent) {
        use ClusterEvent as E;
        let note = match event {
            E::Started { .. } | E::Rejoined { .. } | E::WithdrawalEnded { .. } => {
                Note::new(Members, Info, event_text::JOINED, "")
            }
            E::Fenced { reason, .. } => Note::new(Members, Error, "was fenced and stopped its grains", reason),
            E::Isolated => Note::new(Members, Error, event_text::ISOLATED, ""),
            E::IsolationEnded => Note::new(Members, Info, "is no longer isolated", ""),
            E::EvictionsHalted { suspects } => {
                let why = format!("{} suspected", counted(*suspects, "member is", "members are"));
                Note::new(Members, Error, "paused evictions", why)
            }
            E::EvictionsResumed { .. } => Note::new(Members, Info, "resumed evictions", "fewer members are suspected"),
            E::TopologyApplyFailed { reason, .. } => Note::new(Members, Warning, "failed to apply a topology", reason),
            E::OtherSettings { member, differences } => {
                Note::new(Members, Warning, format!("has different settings from {member}"), differences)
            }
            E::OtherStorage { member } => Note::new(
                Grains,
                Error,
                format!("uses a different storage backend from {member}"),
                "grains that move lose their state",
            ),
            E::ActivationsDiscarded { .. } => {
                let why = "another cluster may have used the storage backend";
                Note::new(Grains, Warning, "discarded its activations", why)
            }
            E::PartFailed { part, reason } => Note::new(Members, Error, "has failed", format!("{part}: {reason}")),
            E::Ordered { operation, user, reason } => {
                Note::new(Operators, Info, describe_command(operation, user), reason)
            }
            E::UnknownReminder { grain, method } => {
                let why = format!("{grain} has no method {method}");
                self.log.add_throttled(Note::new(Grains, Warning, "cannot deliver a reminder", why));
                return;
            }
            E::HandoverPending { identities, .. } => {
                let why = format!("{} may still be active elsewhere", counted(*identities, "grain", "grains"));
                self.log.add_throttled(Note::new(Grains, Warning, HANDOVER_PENDING_ON_WIRE, why));
                return;
            }
            E::ConnectionRefused { from, reason } => {
                let why = format!("from {from}: {reason}");
                self.log.add_throttled(Note::new(Members, Warning, "refused a connection", why));
                return;
            }
            _ => return,
        };
        self.log.add(note);
    }

    /// Adds a membership event to the event log. The member list calls this, because only it knows which changes are
    /// new.
    pub(crate) fn record_membership(&self, event: &ClusterEvent) {
        use MemberStatus::{Dead, Joining, Leaving, Removed, Suspect, Up};
        let (member, note) = match event {
            ClusterEvent::MemberQuarantined { member, reason, .. } => {
                (member, Note::new(Members, Error, event_text::DEAD, reason))
            }
            ClusterEvent::MemberStatusChanged { member, from, to, .. } => match (from, to) {
                (_, Joining | Dead) | (None | Some(Dead), Removed) => return,
                (_, Suspect) => (member, Note::new(Members, Warning, "is suspected", "it does not answer probes")),
                (Some(Suspect), Up) => (member, Note::new(Members, Info, "has refuted a suspicion", "")),
                (_, Up) => (member, Note::new(Members, Info, event_text::JOINED, "")),
                (_, Leaving) => (member, Note::new(Members, Info, "is leaving", "")),
                (_, Removed) => (member, Note::new(Members, Info, "has left", "")),
            },
            _ => return,
        };
        self.log.add(note.about(&member.address));
    }
}

fn describe_command(operation: &Operation, user: &str) -> String {
    match operation {
        Operation::Drain => format!("was asked by {user} to drain"),
        Operation::Host => format!("was asked by {user} to resume hosting"),
        Operation::End(grain) => format!("was asked by {user} to deactivate {grain}"),
        Operation::WakeJob(wait) => format!("was asked by {user} to end {wait}"),
        Operation::PauseJobs(jobs) => format!("was asked by {user} to pause {jobs}"),
        Operation::ResumeJobs(jobs) => format!("was asked by {user} to resume {jobs}"),
        Operation::RetryCalls(calls) => format!("was asked by {user} to retry {calls}"),
        Operation::DiscardCalls(calls) => format!("was asked by {user} to discard {calls}"),
        Operation::Erase(grain) => format!("was asked by {user} to erase {grain}"),
        Operation::EraseAll(grains) => format!("was asked by {user} to erase {grains}"),
    }
}
