use std::sync::Arc;
use std::time::Duration;

use gristmill_core::departure::Cause;
use gristmill_core::topology::Topology;
use gristmill_core::{KindName, Member};
use gristmill_messages::ClusterIdentity;

use crate::call::reserved::{TOPIC_KIND, is_reserved_kind};
use crate::node::{Node, Role};
use crate::system::shutdown_status::{SilentHost, find_stopping_peers};
use crate::telemetry::event::{ClusterEvent, Operation};
use crate::telemetry::statistics::truncated;

/// An operator command for a member.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct OperatorCommand {
    #[prost(string, tag = "1")]
    pub(crate) user: String,
    #[prost(string, tag = "2")]
    pub(crate) reason: String,
    /// In milliseconds.
    #[prost(uint64, tag = "3")]
    pub(crate) grace: u64,
    #[prost(oneof = "CommandAction", tags = "4, 5")]
    pub(crate) action: Option<CommandAction>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum CommandAction {
    /// True resumes hosting; false drains the member.
    #[prost(bool, tag = "4")]
    Host(bool),
    #[prost(message, tag = "5")]
    Deactivate(ClusterIdentity),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CommandRefusal {
    /// The kinds that no other member hosts. If empty, the reason is that the member is leaving.
    #[prost(string, repeated, tag = "1")]
    pub(crate) sole_host_of: Vec<String>,
}

impl OperatorCommand {
    /// Starts the command, or refuses it.
    pub(super) async fn execute(self, node: &Arc<Node>) -> Result<(), CommandRefusal> {
        let parts = node.parts().ok_or_else(CommandRefusal::default)?;
        if node.role != Role::Member || node.departure.has_stopped_serving() {
            return Err(CommandRefusal::default());
        }

        let user = truncated(self.user);
        let reason = truncated(self.reason);
        let record = |operation| node.telemetry.event(ClusterEvent::Ordered { operation, user, reason });
        match self.action.ok_or_else(CommandRefusal::default)? {
            CommandAction::Deactivate(grain) => {
                record(Operation::End(grain.clone()));
                parts.directory.deactivate(node, &grain);
            }
            CommandAction::Host(hosts) => {
                let _intent = (!hosts).then(|| node.wind_down.intend_to_drain());
                if !hosts {
                    // A drain cannot be undone, so it would lose the memory if that host has failed.
                    let silent = if node.config.hosting.keeps_memory { SilentHost::Stops } else { SilentHost::Stays };
                    confirm_other_hosts(node, &node.me, silent).await?;
                }
                record(if hosts { Operation::Host } else { Operation::Drain });
                node.depart(Cause::Command { hosts, grace: Duration::from_millis(self.grace) });
            }
        }
        Ok(())
    }
}

/// Like [`may_drain`], without the members that are about to leave.
pub(crate) async fn confirm_other_hosts(
    node: &Node,
    member: &Member,
    silent: SilentHost,
) -> Result<(), CommandRefusal> {
    let stopping = find_stopping_peers(node, member, silent).await;
    let view = node.view.load();
    let staying = view.topology().members().iter().filter(|it| !stopping.contains(&it.id)).cloned().collect();
    may_drain(&Topology::new(view.topology().version(), staying, Vec::new()), member)
}

/// Refuses if no other member could host this member's grains or topics.
pub(crate) fn may_drain(topology: &Topology, member: &Member) -> Result<(), CommandRefusal> {
    let is_last = |kind: &&str| !topology.members().iter().any(|it| it.id != member.id && it.kinds.contains(*kind));
    let mut last = member.kinds.iter().map(KindName::as_str).filter(is_last);
    let mut sole_host_of: Vec<_> = last.clone().filter(|kind| !is_reserved_kind(kind)).map(String::from).collect();
    if sole_host_of.is_empty() && last.any(|kind| kind == TOPIC_KIND) {
        sole_host_of.push(TOPIC_KIND.into());
    }
    if sole_host_of.is_empty() { Ok(()) } else { Err(CommandRefusal { sole_host_of }) }
}
