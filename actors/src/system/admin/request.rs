//! The questions and orders of operators on their way to a node, and how that answers them.
//!
//! The messages are not in `proto/`, whose generated structs can never get another field. The reports among them are
//! public and will grow. A test pins the numbers of their fields.

pub(crate) mod command;
pub(crate) mod grain_report;
pub(crate) mod node_report;

use std::sync::Arc;

use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ClusterIdentity, InvalidIdentity, MemberId};
use gristmill_transport::Lane;
use prost::{Message, Name, Oneof};

use self::command::{Order, Refusal};
use self::grain_report::GrainReport;
use self::node_report::{NodeReport, Wanted};
use crate::node::peers::{ContactError, Endpoint};
use crate::node::{Node, PeerRequest, refuse_unknown};
use crate::runtime::timer::deadline_in;

/// The first protocol that knows an [`AdminRequest`].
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
pub(crate) struct AdminRequest {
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
pub(crate) struct AdminResponse {
    #[prost(message, optional, tag = "2")]
    pub(crate) node: Option<NodeReport>,
    #[prost(message, optional, tag = "3")]
    pub(crate) grain: Option<GrainReport>,
    /// Why an order is not carried out.
    #[prost(message, optional, tag = "4")]
    pub(crate) refusal: Option<Refusal>,
}

impl Name for AdminRequest {
    const NAME: &str = "Inquiry";
    const PACKAGE: &str = "gristmill";
}

impl Name for AdminResponse {
    const NAME: &str = "Findings";
    const PACKAGE: &str = "gristmill";
}

impl AdminRequest {
    pub(crate) const fn new(question: Question) -> Self {
        Self { client: String::new(), question: Some(question) }
    }
}

pub(crate) fn owner(node: &Node, grain: &ClusterIdentity) -> Result<MemberId, ReportError> {
    grain.validate()?;
    node.owner(grain).map(|owner| owner.id).ok_or_else(|| ReportError::UnknownKind(grain.kind.clone()))
}

/// Asks a member, which may be this one.
pub(crate) async fn ask(
    node: &Arc<Node>,
    id: MemberId,
    admin_request: AdminRequest,
) -> Result<AdminResponse, ReportError> {
    if id == node.me.id {
        return answer(node, admin_request).await;
    }
    let topology = Arc::clone(node.view.load().topology());
    let member = topology.members().iter().chain(topology.leaving()).find(|member| member.id == id);
    let endpoint = node.peers.endpoint(id, &member.ok_or(ReportError::NoMember(id))?.address);
    ask_peer(node, &endpoint, &admin_request).await
}

/// Answers a peer, in a task. The request keeps its place in the inbox meanwhile, which bounds these tasks.
pub(crate) fn serve(node: &Arc<Node>, request: PeerRequest) {
    let Ok(admin_request) = request.decode() else { return refuse_unknown(node, request) };
    let node = Arc::clone(node);
    tokio::spawn(async move {
        match answer(&node, admin_request).await {
            Ok(response) => request.answer(&response),
            Err(error) => request.refuse(NotDeliveredReason::Unspecified, error.to_string()),
        }
    });
}

async fn answer(
    node: &Arc<Node>,
    AdminRequest { client, question }: AdminRequest,
) -> Result<AdminResponse, ReportError> {
    let question = question.ok_or(ReportError::OlderVersion)?;
    if let Ok(client) = client.parse() {
        let endpoint = node.peers.known(client).ok_or_else(|| ReportError::Unanswered("the client has gone".into()))?;
        return ask_peer(node, &endpoint, &AdminRequest::new(question)).await;
    }
    let mut response = AdminResponse::default();
    match question {
        Question::Node(wanted) => response.node = Some(node_report::report(node, wanted).await),
        Question::Grain(grain) => response.grain = Some(grain_report::report(node, &grain).await),
        Question::Order(Order { task: None, .. }) => return Err(ReportError::OlderVersion),
        Question::Order(order) => response.refusal = order.carry_out(node).err(),
    }
    Ok(response)
}

async fn ask_peer(
    node: &Node,
    peer: &Arc<Endpoint>,
    admin_request: &AdminRequest,
) -> Result<AdminResponse, ReportError> {
    let unanswered = |error: ContactError| ReportError::Unanswered(error.to_string());
    // On this lane it does not wait behind the calls of an overloaded member.
    let (lane, deadline) = (Lane::Control, deadline_in(node.config.request_timeout));
    if peer.connection(lane, deadline).await.map_err(unanswered)?.peer().version < SINCE {
        return Err(ReportError::OlderVersion);
    }
    node.peers.ask_peer(peer, lane, SystemActor::Placement, admin_request, deadline).await.map_err(unanswered)
}

#[cfg(test)]
mod tests;
