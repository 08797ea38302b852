//! One poll: requests the reports of all members, and through them those of their clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::report::{NodeReport, ReportError, Wanted};
use gristmill::{ClusterContext, MemberId, MemberStatus, Topology};
use tokio::time::{Instant, timeout_at};

use super::node::Node;

/// How long a poll waits for a node's report.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of clients that are polled.
const MAX_CLIENTS: usize = 200;

pub(super) struct PollTarget {
    pub(super) name: String,
    pub(super) id: MemberId,
    pub(super) is_client: bool,
}

pub(super) struct PollResponse {
    pub(super) target: PollTarget,
    pub(super) report: Result<NodeReport, ReportError>,
}

/// The response of a node, and those of the nodes that were reached through it.
pub(super) struct Responses {
    pub(super) own: PollResponse,
    pub(super) others: Vec<PollResponse>,
}

/// Polls the local node and all others. `nodes` has the results of earlier polls.
pub(super) async fn fetch_reports(
    context: &ClusterContext,
    topology: &Topology,
    nodes: &BTreeMap<String, Node>,
) -> Responses {
    let id = context.id();
    let known = topology.leaving().iter().chain(topology.members());
    let poll = Poll {
        context,
        nodes,
        deadline: Instant::now() + POLL_TIMEOUT,
        polled: Mutex::new(known.clone().map(|it| it.id).chain([id]).collect()),
        limit: known.clone().count() + MAX_CLIENTS,
    };

    let local = match context.address().as_str() {
        "" => PollTarget::client(id),
        address => PollTarget::member(address.into(), id),
    };
    // If two ids share an address, keep the one that is not leaving.
    let members: BTreeMap<_, _> =
        known.filter(|it| it.address != *context.address()).map(|it| (it.address.to_string(), it.id)).collect();
    let members = join_all(members.into_iter().map(|(address, id)| poll.fetch(PollTarget::member(address, id))));
    let (local, members) = tokio::join!(poll.fetch(local), members);

    let mut others = Vec::new();
    for member in members {
        others.extend(member.others);
        others.push(member.own);
    }
    others.extend(local.others);
    Responses { own: local.own, others }
}

impl PollTarget {
    const fn member(address: String, id: MemberId) -> Self {
        Self { name: address, id, is_client: false }
    }

    /// A client is named after the low bits of its id, which are random.
    fn client(id: MemberId) -> Self {
        Self { name: format!("client {:08x}", id.bits() as u32), id, is_client: true }
    }
}

struct Poll<'a> {
    context: &'a ClusterContext,
    nodes: &'a BTreeMap<String, Node>,
    deadline: Instant,
    /// A client is polled once, even if it is connected to several members.
    polled: Mutex<BTreeSet<MemberId>>,
    /// Above this number of polled nodes, no further ones are added.
    limit: usize,
}

impl Poll<'_> {
    async fn fetch(&self, target: PollTarget) -> Responses {
        let request = self.context.report_of(target.id, self.wanted(&target));
        let report = timeout_at(self.deadline, request).await.unwrap_or_else(|_| Err(timed_out()));

        let mut requests = Vec::new();
        for other in report.as_ref().map(reachable_through).unwrap_or_default() {
            if self.try_add(other.id) {
                requests.push(self.fetch_through(target.id, other));
            }
        }
        let others = join_all(requests).await.into_iter().flatten().collect();
        Responses { own: PollResponse { target, report }, others }
    }

    async fn fetch_through(&self, member: MemberId, target: PollTarget) -> Option<PollResponse> {
        let request = self.context.report_through(member, target.id, self.wanted(&target));
        let report = match timeout_at(self.deadline, request).await {
            Ok(Ok(report)) => Ok(report),
            // The node has stopped or runs an older version.
            Ok(Err(_)) => return None,
            Err(_) => Err(timed_out()),
        };
        Some(PollResponse { target, report })
    }

    /// Adds a node to the poll, unless it is already part of it or the limit is reached.
    fn try_add(&self, id: MemberId) -> bool {
        let Ok(mut polled) = self.polled.lock() else { return false };
        polled.len() <= self.limit && polled.insert(id)
    }

    fn wanted(&self, target: &PollTarget) -> Wanted {
        self.nodes.get(&target.name).unwrap_or(&Node::default()).wanted()
    }
}

/// Returns the nodes that are reachable through a member. Leaving members are included because a client's topology
/// omits them.
fn reachable_through(member: &NodeReport) -> Vec<PollTarget> {
    let leaving = member.sightings.iter().filter(|it| it.status() == MemberStatus::Leaving);
    let leaving = leaving.filter_map(|it| Some(PollTarget::member(it.address.clone(), it.id.parse().ok()?)));
    leaving.chain(member.clients().map(PollTarget::client)).collect()
}

fn timed_out() -> ReportError {
    ReportError::Unanswered(format!("timed out after {} s", POLL_TIMEOUT.as_secs()))
}
