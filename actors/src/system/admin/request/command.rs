use std::sync::Arc;
use std::time::Duration;

use gristmill_core::topology::Topology;
use gristmill_core::{KindName, Member};
use gristmill_messages::ClusterIdentity;

use crate::call::reserved::{TOPIC_KIND, is_own};
use crate::node::{Change, Node, Role};
use crate::telemetry::event::{ClusterEvent, Operation};
use crate::telemetry::statistics::shortened;

/// What an operator tells a member.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Order {
    #[prost(string, tag = "1")]
    pub(crate) user: String,
    #[prost(string, tag = "2")]
    pub(crate) reason: String,
    /// In milliseconds.
    #[prost(uint64, tag = "3")]
    pub(crate) grace: u64,
    #[prost(oneof = "Task", tags = "4, 5")]
    pub(crate) task: Option<Task>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum Task {
    /// False: drain.
    #[prost(bool, tag = "4")]
    Host(bool),
    #[prost(message, tag = "5")]
    End(ClusterIdentity),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Refusal {
    /// The kinds that no other member hosts. Without any, the member leaves.
    #[prost(string, repeated, tag = "1")]
    pub(crate) last_of: Vec<String>,
}

impl Order {
    /// Begins with it, or says why not.
    pub(super) fn carry_out(self, node: &Arc<Node>) -> Result<(), Refusal> {
        let parts =
            node.parts().filter(|_| node.role == Role::Member && !node.is_stopping()).ok_or_else(Refusal::default)?;
        let (user, reason) = (shortened(self.user), shortened(self.reason));
        let tell = |operation| node.telemetry.event(ClusterEvent::Ordered { operation, user, reason });
        match self.task.ok_or_else(Refusal::default)? {
            Task::End(grain) => {
                tell(Operation::End(grain.clone()));
                parts.directory.deactivate(node, &grain);
            }
            Task::Host(hosts) => {
                if !hosts {
                    may_drain(node.view.load().topology(), &node.me)?;
                }
                tell(if hosts { Operation::Host } else { Operation::Drain });
                (parts.change)(Change { hosts, grace: Duration::from_millis(self.grace) });
            }
        }
        Ok(())
    }
}

/// Refuses if grains or topics of the member would have no place.
pub(crate) fn may_drain(topology: &Topology, member: &Member) -> Result<(), Refusal> {
    let is_last = |kind: &&str| !topology.members().iter().any(|it| it.id != member.id && it.kinds.contains(*kind));
    let mut last = member.kinds.iter().map(KindName::as_str).filter(is_last);
    let mut last_of: Vec<_> = last.clone().filter(|kind| !is_own(kind)).map(String::from).collect();
    if last_of.is_empty() {
        last_of.extend(last.find(|kind| *kind == TOPIC_KIND).map(String::from));
    }
    if last_of.is_empty() { Ok(()) } else { Err(Refusal { last_of }) }
}
