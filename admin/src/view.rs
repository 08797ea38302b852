//! Polls all members and their clients for reports, on demand. Between polls it keeps earlier counters, to compute
//! rates, and the events and per-minute history, so that nodes need not resend them.

mod events;
mod node;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::report::internal::{Diagnostics, event_text};
use gristmill::report::{CallCounts, NodeReport, ReportError, Sighting, kinds};
use gristmill::{ClusterContext, MemberId, MemberStatus, Topology};
use tokio::time::{Instant, sleep, timeout_at};

pub(crate) use self::events::{Event, Events};
pub(crate) use self::node::Node;

/// How long requests reuse the result of a poll.
const CACHE_TTL: Duration = Duration::from_millis(500);

/// How long a poll waits for a node's report.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Rates need two polls. Without a recent one, two are made this far apart.
const FIRST_WINDOW: Duration = Duration::from_millis(300);

/// The maximum number of clients that are polled.
const MAX_CLIENTS: usize = 200;

/// One minute in milliseconds, the unit of all times in reports.
pub(crate) const MINUTE: u64 = 60_000;

pub(crate) type ByKind = BTreeMap<String, CallCounts>;

#[derive(Debug, Default)]
pub(crate) struct ClusterView {
    /// The time of the last poll.
    pub(crate) at: u64,
    fresh_until: Option<Instant>,
    /// The name of this node.
    pub(crate) seen_by: String,
    pub(crate) topology: Arc<Topology>,
    /// The nodes seen in the last hour, by name. A member's name is its address, which survives a rejoin.
    pub(crate) nodes: BTreeMap<String, Node>,
    pub(crate) events: Events,
    /// The calls of all nodes, keyed by the start of their minute.
    pub(crate) minutes: BTreeMap<u64, ByKind>,
}

struct PollResponse {
    name: String,
    id: MemberId,
    is_client: bool,
    report: Result<NodeReport, ReportError>,
}

impl ClusterView {
    /// Polls the cluster unless the last result is still fresh. Cancel safe.
    pub(crate) async fn refresh(&mut self, context: &ClusterContext) {
        if self.fresh_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        if now().abs_diff(self.at) > node::STALE_AFTER {
            (_, ()) = tokio::join!(self.poll(context), sleep(FIRST_WINDOW));
        }
        self.poll(context).await;
        self.fresh_until = Some(Instant::now() + CACHE_TTL);
    }

    pub(crate) const fn invalidate(&mut self) {
        self.fresh_until = None;
    }

    /// The nodes that responded to the last poll.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (&str, &Node)> {
        self.nodes
            .iter()
            .filter(|(_, node)| node.is_polled && node.unresponsive.is_none())
            .map(|(name, node)| (&**name, node))
    }

    /// The members among them that report diagnostics.
    pub(crate) fn diagnostics(&self) -> impl Iterator<Item = (&str, &NodeReport, &Diagnostics)> {
        let members = self.reports().filter(|(_, node)| !node.is_client);
        members.filter_map(|(name, node)| Some((name, &node.report, node.report.diagnostics.as_deref()?)))
    }

    /// The time at which a node last logged an event with this text.
    pub(crate) fn logged_at(&self, who: &str, text: &str) -> Option<u64> {
        self.events.newest_first().map(|it| &it.note).find(|it| it.about == who && it.text == text).map(|it| it.at)
    }

    /// The time since which this node has reached no member.
    fn isolated_since(&self) -> Option<u64> {
        self.nodes.get(&self.seen_by)?.report.isolated.as_ref()?;
        self.logged_at(&self.seen_by, event_text::ISOLATED)
    }

    /// For each address, the worst status that any member reports for its newest id. An id is omitted once another one
    /// has joined at its address.
    pub(crate) fn sightings(&self) -> BTreeMap<&str, &Sighting> {
        let is_replaced = |it: &Sighting| {
            self.nodes.get(&it.address).is_some_and(|node| {
                node.id > it.id || (node.is_polled && node.id != it.id && it.status() == MemberStatus::Dead)
            })
        };
        let mut all: Vec<_> =
            self.reports().flat_map(|(_, node)| &node.report.sightings).filter(|it| !is_replaced(it)).collect();
        all.sort_by_key(|it| (&it.id, it.status()));
        all.into_iter().map(|it| (&*it.address, it)).collect()
    }

    /// Replaces the member ids in a text with member names.
    pub(crate) fn with_names(&self, text: &str) -> String {
        let ids = text.split(|it: char| !it.is_ascii_hexdigit()).filter(|word| word.len() == 32);
        let known = ids.filter_map(|id| self.nodes.iter().find(|(_, node)| node.id == id));
        known.fold(text.into(), |text: String, (name, node)| text.replace(&node.id, name))
    }

    async fn poll(&mut self, context: &ClusterContext) {
        let topology = context.topology();
        let (own, mut others) = self.fetch_reports(context, &topology).await;
        let previous = self.at;
        (self.at, self.topology, self.seen_by) = (now(), topology, own.name.clone());
        for node in self.nodes.values_mut() {
            let was_polled = std::mem::take(&mut node.is_polled);
            node.unresponsive.take_if(|_| !was_polled);
        }
        // Use the same order on every node, so that behind a load balancer an event gets its id from the same reporter.
        others.push(own);
        others.sort_by_key(|response| response.id);
        for PollResponse { name, id, is_client, report } in others {
            let node = self.nodes.entry(name.clone()).or_default();
            if let Some(member) = self.topology.member(id) {
                node.kinds = kinds(member).map(String::from).collect();
            }
            (node.id, node.is_client) = (id.to_string(), is_client);
            let delta = node.update(report, self.at);
            delta.notes.into_iter().for_each(|note| self.events.add(&name, node.report.run, note));
            for (at, kind, calls) in delta.calls {
                *self.minutes.entry(at).or_default().entry(kind).or_default() += &calls;
            }
        }
        self.date_outages(previous);
        let oldest = self.at.saturating_sub(61 * MINUTE);
        self.nodes.retain(|_, node| node.polled_at >= oldest);
        self.minutes.retain(|at, _| *at >= oldest);
    }

    /// Polls happen only on request, so they cannot tell when a node fell silent, nor whether it has responded since
    /// the `previous` one. A suspicion, or the isolation of this node, can.
    fn date_outages(&mut self, previous: u64) {
        let now = self.at;
        let isolated = self.isolated_since();
        let sightings = self.sightings();
        let suspected: BTreeMap<_, _> = sightings.iter().map(|(name, it)| (String::from(*name), it.since)).collect();
        for (name, node) in &mut self.nodes {
            let Some((since, _)) = &mut node.unresponsive else { continue };
            let known = suspected.get(name).copied().flatten().into_iter().chain(isolated).fold(now, u64::min);
            *since = if known <= previous + node::STALE_AFTER { known.min(*since) } else { known };
        }
    }

    /// Returns the local node's response, and those of the other nodes.
    async fn fetch_reports(&self, context: &ClusterContext, topology: &Topology) -> (PollResponse, Vec<PollResponse>) {
        let id = context.id();
        let deadline = Instant::now() + POLL_TIMEOUT;
        let wanted = |name: &str| self.nodes.get(name).unwrap_or(&Node::default()).wanted();
        let known = topology.leaving().iter().chain(topology.members());
        let limit = known.clone().count() + MAX_CLIENTS;
        let polled = Mutex::new(known.map(|it| it.id).chain([id]).collect::<BTreeSet<_>>());
        let is_new =
            |client: &MemberId| polled.lock().is_ok_and(|mut polled| polled.len() <= limit && polled.insert(*client));
        let timed_out = |_| Err(ReportError::Unanswered(format!("timed out after {} s", POLL_TIMEOUT.as_secs())));
        let fetch_through = |member, (name, id, is_client): (String, _, _)| async move {
            let report = timeout_at(deadline, context.report_through(member, id, wanted(&name))).await;
            // An error means that the node has stopped or runs an older version.
            let report = report.map_or_else(|elapsed| Some(timed_out(elapsed)), |response| response.ok().map(Ok))?;
            Some(PollResponse { name, id, is_client, report })
        };
        let fetch = |name: String, id, is_client| async move {
            let report = timeout_at(deadline, context.report_of(id, wanted(&name))).await.unwrap_or_else(timed_out);
            let clients: Vec<_> = report.iter().flat_map(reachable_through).filter(|(_, id, _)| is_new(id)).collect();
            let clients = join_all(clients.into_iter().map(|client| fetch_through(id, client))).await;
            (PollResponse { name, id, is_client, report }, clients)
        };
        let own = match context.address().as_str() {
            "" => fetch(client_name(id), id, true),
            address => fetch(address.into(), id, false),
        };
        // If two ids share an address, keep the one that is not leaving.
        let others = topology.leaving().iter().chain(topology.members()).filter(|it| it.address != *context.address());
        let others: BTreeMap<_, _> = others.map(|it| (it.address.to_string(), it.id)).collect();
        let ((own, clients), others) =
            tokio::join!(own, join_all(others.into_iter().map(|(name, id)| fetch(name, id, false))));
        let others = others.into_iter().flat_map(|(member, clients)| clients.into_iter().chain([Some(member)]));
        (own, others.chain(clients).flatten().collect())
    }
}

/// Returns the nodes that are reachable through a member, each with a flag that marks clients. Leaving members are
/// included because a client's topology omits them.
fn reachable_through(member: &NodeReport) -> Vec<(String, MemberId, bool)> {
    let leaving = member.sightings.iter().filter(|it| it.status() == MemberStatus::Leaving);
    let leaving = leaving.filter_map(|it| Some((it.address.clone(), it.id.parse().ok()?, false)));
    leaving.chain(member.clients().map(|id| (client_name(id), id, true))).collect()
}

/// Uses the low bits of the id, which are random.
fn client_name(id: MemberId) -> String {
    format!("client {:08x}", id.bits() as u32)
}

pub(crate) fn now() -> u64 {
    jiff::Timestamp::now().as_millisecond().unsigned_abs()
}
