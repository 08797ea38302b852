//! Polls all members and their clients for reports, on demand. Between polls it keeps earlier counters, to compute
//! rates, and the events and per-minute history, so that nodes need not resend them.
//!
//! Rates and latencies are the difference between two polls, normally 5 to 10 s apart. After 15 s without a request,
//! the earlier counters are stale, and the window restarts at [`FIRST_WINDOW`]. Methods, grains and the storage backend
//! are not affected, because each node keeps their windows itself.

mod events;
mod node;
mod poll;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gristmill::report::internal::{event_text, wall_clock};
use gristmill::report::{CallCounts, Sighting, kinds};
use gristmill::{ClusterContext, MemberStatus, Topology};
use tokio::time::{Instant, sleep};

pub(crate) use self::events::{Event, Events};
use self::node::NewCalls;
pub(crate) use self::node::{Node, NodeDiagnostics, Outage};
use self::poll::{PollResponse, PollTarget, Responses};

/// How long requests reuse the result of a poll.
const CACHE_TTL: Duration = Duration::from_millis(500);

/// Rates need two polls. Without a recent one, two are made this far apart.
const FIRST_WINDOW: Duration = Duration::from_millis(300);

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
    /// The same for the calls and job steps that their grains have run.
    pub(crate) served_minutes: BTreeMap<u64, ByKind>,
}

impl ClusterView {
    /// Polls the cluster unless the last result is still fresh. Cancel safe.
    pub(crate) async fn refresh(&mut self, context: &ClusterContext) {
        if self.fresh_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        if wall_clock().abs_diff(self.at) > node::STALE_AFTER {
            tokio::join!(self.poll(context), sleep(FIRST_WINDOW));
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
    pub(crate) fn diagnostics(&self) -> impl Iterator<Item = NodeDiagnostics<'_>> {
        let members = self.reports().filter(|(_, node)| !node.is_client);
        members.filter_map(|(name, node)| node.diagnostics(name))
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
        let Responses { own, mut others } = poll::fetch_reports(context, &topology, &self.nodes).await;

        let previous = self.at;
        self.at = wall_clock();
        self.topology = topology;
        self.seen_by = own.target.name.clone();
        for node in self.nodes.values_mut() {
            if !node.is_polled {
                node.unresponsive = None;
            }
            node.is_polled = false;
        }

        // Use the same order on every node, so that behind a load balancer an event gets its id from the same reporter.
        others.push(own);
        others.sort_by_key(|response| response.target.id);
        for response in others {
            self.record(response);
        }
        self.date_outages(previous);

        let oldest = self.at.saturating_sub(61 * MINUTE);
        self.nodes.retain(|_, node| node.polled_at >= oldest);
        self.minutes.retain(|at, _| *at >= oldest);
        self.served_minutes.retain(|at, _| *at >= oldest);
    }

    fn record(&mut self, response: PollResponse) {
        let PollTarget { name, id, is_client } = response.target;
        let node = self.nodes.entry(name.clone()).or_default();
        if let Some(member) = self.topology.member(id) {
            node.kinds = kinds(member).map(String::from).collect();
        }
        node.id = id.to_string();
        node.is_client = is_client;

        let delta = node.update(response.report, self.at);
        for note in delta.notes {
            self.events.add(&name, node.report.run, note);
        }
        for NewCalls { minute, kind, calls } in delta.calls {
            *self.minutes.entry(minute).or_default().entry(kind).or_default() += &calls;
        }
        for NewCalls { minute, kind, calls } in delta.served {
            *self.served_minutes.entry(minute).or_default().entry(kind).or_default() += &calls;
        }
    }

    /// Polls happen only on request, so they cannot tell when a node fell silent, nor whether it has responded since
    /// the `previous` one. A suspicion, or the isolation of this node, can.
    fn date_outages(&mut self, previous: u64) {
        let now = self.at;
        let isolated = self.isolated_since();
        let sightings = self.sightings();
        let suspected: BTreeMap<_, _> = sightings.iter().map(|(name, it)| (String::from(*name), it.since)).collect();
        for (name, node) in &mut self.nodes {
            let Some(outage) = &mut node.unresponsive else { continue };
            let known = suspected.get(name).copied().flatten().into_iter().chain(isolated).fold(now, u64::min);
            outage.since = if known <= previous + node::STALE_AFTER { known.min(outage.since) } else { known };
        }
    }
}
