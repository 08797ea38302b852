//! Asks all members and their clients for reports at each request, and keeps what the next request needs: earlier
//! counters for rates, and the events and minutes that need not be sent again.

mod events;
mod node;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::report::{CallCounts, NodeReport, ReportError, Sighting};
use gristmill::{ClusterContext, MemberId, MemberStatus, Topology};
use tokio::time::{Instant, sleep, timeout_at};

pub(crate) use self::events::{Event, Events};
pub(crate) use self::node::Node;

/// How long a survey is used for further requests.
const FRESH: Duration = Duration::from_millis(500);

/// How long a node has for its answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// Rates need two surveys. For a first look they are so far apart.
const FIRST_WINDOW: Duration = Duration::from_millis(300);

/// Clients that are asked, at most.
const CLIENTS: usize = 200;

/// In milliseconds, as all times in reports.
pub(crate) const MINUTE: u64 = 60_000;

pub(crate) type ByKind = BTreeMap<String, CallCounts>;

#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// When the last one was made.
    pub(crate) at: u64,
    fresh_until: Option<Instant>,
    /// The name of this node.
    pub(crate) seen_by: String,
    pub(crate) topology: Arc<Topology>,
    /// Those of the last hour. The name of a member is its address, which stays when it rejoins.
    pub(crate) nodes: BTreeMap<String, Node>,
    pub(crate) events: Events,
    /// The calls of all nodes, by the begin of their minute.
    pub(crate) minutes: BTreeMap<u64, ByKind>,
}

struct Answer {
    name: String,
    id: MemberId,
    is_client: bool,
    report: Result<NodeReport, ReportError>,
}

impl Survey {
    /// Cancel safe.
    pub(crate) async fn refresh(&mut self, context: &ClusterContext) {
        if self.fresh_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        if now().abs_diff(self.at) > node::STALE {
            (_, ()) = tokio::join!(self.take(context), sleep(FIRST_WINDOW));
        }
        self.take(context).await;
        self.fresh_until = Some(Instant::now() + FRESH);
    }

    pub(crate) const fn outdate(&mut self) {
        self.fresh_until = None;
    }

    /// The nodes that have answered the last survey.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (&str, &Node)> {
        self.nodes
            .iter()
            .filter(|(_, node)| node.is_asked && node.silence.is_none())
            .map(|(name, node)| (&**name, node))
    }

    /// For each address the worst that a member says of its newest id, unless another id has joined there.
    pub(crate) fn sightings(&self) -> BTreeMap<&str, &Sighting> {
        let is_replaced = |it: &Sighting| {
            self.nodes.get(&it.address).is_some_and(|node| {
                node.id > it.id || (node.is_asked && node.id != it.id && it.status() == MemberStatus::Dead)
            })
        };
        let mut all: Vec<_> =
            self.reports().flat_map(|(_, node)| &node.report.sightings).filter(|it| !is_replaced(it)).collect();
        all.sort_by_key(|it| (&it.id, it.status()));
        all.into_iter().map(|it| (&*it.address, it)).collect()
    }

    /// Replaces the ids of members in a text by their names.
    pub(crate) fn with_names(&self, text: &str) -> String {
        let ids = text.split(|it: char| !it.is_ascii_hexdigit()).filter(|word| word.len() == 32);
        let known = ids.filter_map(|id| self.nodes.iter().find(|(_, node)| node.id == id));
        known.fold(text.into(), |text: String, (name, node)| text.replace(&node.id, name))
    }

    async fn take(&mut self, context: &ClusterContext) {
        let topology = context.topology();
        let (own, mut others) = self.ask_all(context, &topology).await;
        (self.at, self.topology, self.seen_by) = (now(), topology, own.name.clone());
        self.nodes.values_mut().for_each(|node| node.is_asked = false);
        // The same order on each node, so that an event gets its id from the same witness behind a load balancer.
        others.push(own);
        others.sort_by_key(|answer| answer.id);
        for Answer { name, id, is_client, report } in others {
            let node = self.nodes.entry(name.clone()).or_default();
            (node.id, node.is_client) = (id.to_string(), is_client);
            let news = node.take(report, self.at);
            news.notes.into_iter().for_each(|note| self.events.add(&name, node.report.run, note));
            for (at, kind, calls) in news.calls {
                *self.minutes.entry(at).or_default().entry(kind).or_default() += &calls;
            }
        }
        let oldest = self.at.saturating_sub(61 * MINUTE);
        self.nodes.retain(|_, node| node.asked_at >= oldest);
        self.minutes.retain(|at, _| *at >= oldest);
    }

    /// The answer of this node, and those of the others.
    async fn ask_all(&self, context: &ClusterContext, topology: &Topology) -> (Answer, Vec<Answer>) {
        let (id, deadline) = (context.id(), Instant::now() + PATIENCE);
        let wanted = |name: &str| self.nodes.get(name).unwrap_or(&Node::default()).wanted();
        let known = topology.leaving().iter().chain(topology.members());
        let most = known.clone().count() + CLIENTS;
        let asked = Mutex::new(known.map(|it| it.id).chain([id]).collect::<BTreeSet<_>>());
        let is_new =
            |client: &MemberId| asked.lock().is_ok_and(|mut asked| asked.len() <= most && asked.insert(*client));
        let late = |_| Err(ReportError::Unanswered(format!("it was silent for {} s", PATIENCE.as_secs())));
        let ask_through = |member, (name, id, is_client): (String, _, _)| async move {
            let report = timeout_at(deadline, context.report_through(member, id, wanted(&name))).await;
            // After an error it has ended, or is of an older version.
            let report = report.map_or_else(|elapsed| Some(late(elapsed)), |answer| answer.ok().map(Ok))?;
            Some(Answer { name, id, is_client, report })
        };
        let ask = |name: String, id, is_client| async move {
            let report = timeout_at(deadline, context.report_of(id, wanted(&name))).await.unwrap_or_else(late);
            let clients: Vec<_> = report.iter().flat_map(behind).filter(|(_, id, _)| is_new(id)).collect();
            let clients = join_all(clients.into_iter().map(|client| ask_through(id, client))).await;
            (Answer { name, id, is_client, report }, clients)
        };
        let own = match context.address().as_str() {
            "" => ask(client_name(id), id, true),
            address => ask(address.into(), id, false),
        };
        // Of two ids at one address, the one that does not leave.
        let others = topology.leaving().iter().chain(topology.members()).filter(|it| it.address != *context.address());
        let others: BTreeMap<_, _> = others.map(|it| (it.address.to_string(), it.id)).collect();
        let ((own, clients), others) =
            tokio::join!(own, join_all(others.into_iter().map(|(name, id)| ask(name, id, false))));
        let others = others.into_iter().flat_map(|(member, clients)| clients.into_iter().chain([Some(member)]));
        (own, others.chain(clients).flatten().collect())
    }
}

/// The nodes that can be asked through a member, and whether each is a client. The topology of a client lacks the
/// members that leave.
fn behind(member: &NodeReport) -> Vec<(String, MemberId, bool)> {
    let leaving = member.sightings.iter().filter(|it| it.status() == MemberStatus::Leaving);
    let leaving = leaving.filter_map(|it| Some((it.address.clone(), it.id.parse().ok()?, false)));
    leaving.chain(member.clients().map(|id| (client_name(id), id, true))).collect()
}

/// The end of an id is random.
fn client_name(id: MemberId) -> String {
    format!("client {:08x}", id.bits() as u32)
}

fn now() -> u64 {
    jiff::Timestamp::now().as_millisecond().unsigned_abs()
}
