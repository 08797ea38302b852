//! Which events go into the journal, and in which words. Those of single activations and connections do not.

use gristmill_core::MemberStatus;

use super::{ClusterEvent, Events, Operation};
use crate::telemetry::statistics::Level::{Error, Info, Warning};
use crate::telemetry::statistics::Note;
use crate::telemetry::statistics::Subject::{Grains, Members, Operators};

impl Events {
    /// What has happened to this node.
    pub(super) fn note(&self, event: &ClusterEvent) {
        use ClusterEvent as E;
        let note = match event {
            E::Started { .. } | E::Rejoined { .. } => Note::new(Members, Info, "has joined", ""),
            E::Fenced { reason, .. } => Note::new(Members, Error, "has stopped its grains", reason),
            E::Isolated => Note::new(Members, Error, "reaches no member", ""),
            E::IsolationEnded => Note::new(Members, Info, "reaches a member again", ""),
            E::EvictionsHalted { suspects } => {
                Note::new(Members, Error, "declares no member dead", format!("{suspects} are suspected at once"))
            }
            E::EvictionsResumed { .. } => {
                Note::new(Members, Info, "declares members dead again", "fewer are suspected")
            }
            E::TopologyApplyFailed { reason, .. } => Note::new(Members, Warning, "did not apply a topology", reason),
            E::OtherSettings { member, differences } => {
                Note::new(Members, Warning, format!("has other settings than {member}"), differences)
            }
            E::OtherStorage { member } => Note::new(
                Grains,
                Error,
                format!("has another storage than {member}"),
                "grains that move lose their state",
            ),
            E::PartFailed { part, reason } => Note::new(Members, Error, "has failed", format!("{part}: {reason}")),
            E::Ordered { operation, user, reason } => {
                let text = match operation {
                    Operation::Drain => format!("was told by {user} to drain"),
                    Operation::Host => format!("was told by {user} to host again"),
                    Operation::End(grain) => format!("was told by {user} to end {grain}"),
                };
                Note::new(Operators, Info, text, reason)
            }
            E::UnknownReminder { grain, method } => {
                let why = format!("{grain} has no method {method}");
                return self.log.add_rarely(Note::new(Grains, Warning, "cannot deliver a reminder", why));
            }
            E::HandoverPending { identities, .. } => {
                let why = format!("{identities} grains may still run on other members");
                return self.log.add_rarely(Note::new(Grains, Warning, "lets calls wait", why));
            }
            E::ConnectionRefused { from, reason } => {
                let why = format!("from {from}: {reason}");
                return self.log.add_rarely(Note::new(Members, Warning, "has refused a connection", why));
            }
            _ => return,
        };
        self.log.add(note);
    }

    /// What has happened to a member. The member list calls this, since only it knows what is news.
    pub(crate) fn note_membership(&self, event: &ClusterEvent) {
        use MemberStatus::{Dead, Joining, Leaving, Removed, Suspect, Up};
        let (member, note) = match event {
            ClusterEvent::MemberQuarantined { member, reason, .. } => {
                (member, Note::new(Members, Error, "is dead", reason))
            }
            ClusterEvent::MemberStatusChanged { member, from, to, .. } => match (from, to) {
                (_, Joining | Dead) | (None | Some(Dead), Removed) => return,
                (_, Suspect) => (member, Note::new(Members, Warning, "is suspected", "it does not answer probes")),
                (Some(Suspect), Up) => (member, Note::new(Members, Info, "has refuted a suspicion", "")),
                (_, Up) => (member, Note::new(Members, Info, "has joined", "")),
                (_, Leaving) => (member, Note::new(Members, Info, "leaves", "")),
                (_, Removed) => (member, Note::new(Members, Info, "has left", "")),
            },
            _ => return,
        };
        self.log.add(note.about(&member.address));
    }
}
