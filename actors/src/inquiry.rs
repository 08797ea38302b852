//! The questions and orders of operators on their way to a node, and how that answers them.
//!
//! The messages are not in `proto/`, whose generated structs can never get another field. The reports among them are
//! public and will grow. A test pins the numbers of their fields.

pub(crate) mod grain;
pub(crate) mod node;
pub(crate) mod order;

use std::sync::Arc;

use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ClusterIdentity, InvalidIdentity, MemberId};
use gristmill_transport::Lane;
use prost::{Message, Name, Oneof};

use self::grain::GrainReport;
use self::node::{NodeReport, Wanted};
use self::order::{Order, Refusal};
use crate::node::{Node, PeerRequest, refuse_unknown};
use crate::remoting::{ContactError, Endpoint};
use crate::timer::deadline_in;

/// The first protocol that knows an [`Inquiry`].
const SINCE: u32 = 5;

/// Why a node has told nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReportError {
    /// The id is not in the topology of this node. A member gets a new one each time it joins.
    #[error("{0} is no member: look at the members again")]
    NoMember(MemberId),
    /// The grain has no owner.
    #[error("no member hosts the kind \"{0}\"")]
    UnknownKind(String),
    /// The caller's fault.
    #[error("invalid identity: {0}")]
    InvalidIdentity(#[from] InvalidIdentity),
    /// The member speaks protocol 4.
    #[error("the member runs an older version of Gristmill, which cannot be asked")]
    OlderVersion,
    /// There was no answer within the request timeout. Asking again does no harm.
    #[error("no answer: {0}")]
    Unanswered(String),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Inquiry {
    /// Unless it is empty, the receiver passes the question on to its peer with this id.
    #[prost(string, tag = "1")]
    pub(crate) client: String,
    #[prost(oneof = "Question", tags = "2, 3, 4")]
    pub(crate) question: Option<Question>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Question {
    #[prost(message, tag = "2")]
    Node(Wanted),
    #[prost(message, tag = "3")]
    Grain(ClusterIdentity),
    #[prost(message, tag = "4")]
    Order(Order),
}

/// Has the field for its question.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Findings {
    #[prost(message, optional, tag = "2")]
    pub(crate) node: Option<NodeReport>,
    #[prost(message, optional, tag = "3")]
    pub(crate) grain: Option<GrainReport>,
    /// Why an order is not carried out.
    #[prost(message, optional, tag = "4")]
    pub(crate) refusal: Option<Refusal>,
}

impl Name for Inquiry {
    const NAME: &str = "Inquiry";
    const PACKAGE: &str = "gristmill";
}

impl Name for Findings {
    const NAME: &str = "Findings";
    const PACKAGE: &str = "gristmill";
}

impl Inquiry {
    pub(crate) const fn new(question: Question) -> Self {
        Self { client: String::new(), question: Some(question) }
    }
}

pub(crate) fn owner(node: &Node, grain: &ClusterIdentity) -> Result<MemberId, ReportError> {
    grain.validate()?;
    node.owner(grain).map(|owner| owner.id).ok_or_else(|| ReportError::UnknownKind(grain.kind.clone()))
}

/// Asks a member, which may be this one.
pub(crate) async fn ask(node: &Arc<Node>, id: MemberId, inquiry: Inquiry) -> Result<Findings, ReportError> {
    if id == node.me.id {
        return answer(node, inquiry).await;
    }
    let topology = Arc::clone(node.view.load().topology());
    let member = topology.members().iter().chain(topology.leaving()).find(|member| member.id == id);
    let endpoint = node.remoting.endpoint(id, &member.ok_or(ReportError::NoMember(id))?.address);
    ask_peer(node, &endpoint, &inquiry).await
}

/// Answers a peer, in a task. The request keeps its place in the inbox meanwhile, which bounds these tasks.
pub(crate) fn serve(node: &Arc<Node>, request: PeerRequest) {
    let Ok(inquiry) = request.decode() else { return refuse_unknown(node, request) };
    let node = Arc::clone(node);
    tokio::spawn(async move {
        match answer(&node, inquiry).await {
            Ok(findings) => request.answer(&findings),
            Err(error) => request.refuse(NotDeliveredReason::Unspecified, error.to_string()),
        }
    });
}

async fn answer(node: &Arc<Node>, Inquiry { client, question }: Inquiry) -> Result<Findings, ReportError> {
    let question = question.ok_or(ReportError::OlderVersion)?;
    if let Ok(client) = client.parse() {
        let endpoint =
            node.remoting.known(client).ok_or_else(|| ReportError::Unanswered("the client has gone".into()))?;
        return ask_peer(node, &endpoint, &Inquiry::new(question)).await;
    }
    let mut findings = Findings::default();
    match question {
        Question::Node(wanted) => findings.node = Some(node::report(node, wanted).await),
        Question::Grain(grain) => findings.grain = Some(grain::report(node, &grain).await),
        Question::Order(Order { task: None, .. }) => return Err(ReportError::OlderVersion),
        Question::Order(order) => findings.refusal = order.carry_out(node).err(),
    }
    Ok(findings)
}

async fn ask_peer(node: &Node, peer: &Arc<Endpoint>, inquiry: &Inquiry) -> Result<Findings, ReportError> {
    let unanswered = |error: ContactError| ReportError::Unanswered(error.to_string());
    // On this lane it does not wait behind the calls of an overloaded member.
    let (lane, deadline) = (Lane::Control, deadline_in(node.config.request_timeout));
    if peer.connection(lane, deadline).await.map_err(unanswered)?.peer().version < SINCE {
        return Err(ReportError::OlderVersion);
    }
    node.remoting.ask_peer(peer, lane, SystemActor::Placement, inquiry, deadline).await.map_err(unanswered)
}

#[cfg(test)]
mod tests;
