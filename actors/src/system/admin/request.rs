//! Admin requests, which fetch reports and carry operator commands: their messages, sender and handler.
//!
//! A request travels on the control lane. One for a client is sent to a member to which that client is connected, and
//! forwarded from there. The receiver builds its report from `telemetry::statistics` in `node_report`, or runs the
//! command in `command`.
//!
//! The messages are not in `proto/`, whose generated structs can never gain a field, because the reports are public and
//! will grow. A test pins their field numbers.

mod activations;
pub(crate) mod command;
pub(crate) mod diagnostics;
pub(crate) mod grain_report;
pub(crate) mod node_report;

use std::sync::Arc;

use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ClusterIdentity, InvalidIdentity, MemberId};
use gristmill_transport::Lane;
use prost::{Message, Name, Oneof};

use self::command::{CommandRefusal, OperatorCommand};
use self::grain_report::GrainReport;
use self::node_report::{NodeReport, Wanted};
use crate::call::schema::inspection::{ActivationPage, ActivationSearch};
use crate::node::peers::{ContactError, Endpoint};
use crate::node::{Node, PeerRequest, refuse_unknown};
use crate::runtime::boxed::BoxFuture;
use crate::runtime::tasks::spawn_boxed;
use crate::runtime::timer::deadline_in;

/// The first protocol version that supports [`AdminRequest`].
const MIN_PROTOCOL: u32 = 5;

/// The reason that a report is unavailable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReportError {
    /// The id is not in this node's topology. A member gets a new id each time it joins.
    #[error("{0} is not a member: refresh the member list")]
    NoMember(MemberId),
    /// The grain has no owner.
    #[error("no member hosts the kind \"{0}\"")]
    UnknownKind(String),
    /// The caller passed an invalid identity.
    #[error("invalid identity: {0}")]
    InvalidIdentity(#[from] InvalidIdentity),
    /// The member uses protocol 4 (version 0.1.0).
    #[error("the member runs an older version of Gristmill, which does not support admin requests")]
    OlderVersion,
    /// There was no response within the request timeout. Retrying is safe.
    #[error("no answer: {0}")]
    Unanswered(String),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct AdminRequest {
    /// If not empty, the receiver forwards the request to its peer with this id.
    #[prost(string, tag = "1")]
    pub(crate) client: String,
    #[prost(oneof = "AdminRequestBody", tags = "2, 3, 4, 5, 10")]
    pub(crate) body: Option<AdminRequestBody>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum AdminRequestBody {
    #[prost(message, tag = "2")]
    Node(Wanted),
    #[prost(message, tag = "3")]
    Grain(ClusterIdentity),
    #[prost(message, tag = "4")]
    Command(OperatorCommand),
    /// Unlike the report on a grain, it does not read the storage backend.
    #[prost(message, tag = "5")]
    Status(ClusterIdentity),
    #[prost(message, tag = "10")]
    Activations(ActivationSearch),
}

/// Only the field that corresponds to the request is set.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AdminResponse {
    #[prost(message, optional, tag = "2")]
    pub(crate) node: Option<NodeReport>,
    #[prost(message, optional, tag = "3")]
    pub(crate) grain: Option<GrainReport>,
    /// Set if a command was refused.
    #[prost(message, optional, tag = "4")]
    pub(crate) refusal: Option<CommandRefusal>,
    /// What the grain is doing, for the log.
    #[prost(string, optional, tag = "5")]
    pub(crate) status: Option<String>,
    #[prost(message, optional, tag = "10")]
    pub(crate) activations: Option<ActivationPage>,
}

// "Inquiry" and "Findings" are the names on the wire, and must not change.
impl Name for AdminRequest {
    const NAME: &str = "Inquiry";
    const PACKAGE: &str = "gristmill";
}

impl Name for AdminResponse {
    const NAME: &str = "Findings";
    const PACKAGE: &str = "gristmill";
}

impl AdminRequest {
    pub(crate) const fn new(body: AdminRequestBody) -> Self {
        Self { client: String::new(), body: Some(body) }
    }
}

pub(crate) fn owner(node: &Node, grain: &ClusterIdentity) -> Result<MemberId, ReportError> {
    grain.validate()?;
    node.owner(grain).map(|owner| owner.id).ok_or_else(|| ReportError::UnknownKind(grain.kind.clone()))
}

/// Sends a request to a member, which may be this node.
#[inline(never)]
pub(crate) fn ask(
    node: &Arc<Node>,
    id: MemberId,
    admin_request: AdminRequest,
) -> BoxFuture<'_, Result<AdminResponse, ReportError>> {
    Box::pin(async move {
        if id == node.me.id {
            return answer(node, admin_request).await;
        }
        let topology = Arc::clone(node.view.load().topology());
        let member = topology.members().iter().chain(topology.leaving()).find(|member| member.id == id);
        let endpoint = node.peers.endpoint(id, &member.ok_or(ReportError::NoMember(id))?.address);
        ask_peer(node, &endpoint, &admin_request).await
    })
}

/// Answers a peer in a task. The request holds its inbox slot until then, which bounds the number of these tasks.
pub(crate) fn serve(node: &Arc<Node>, request: PeerRequest) {
    let Ok(admin_request) = request.decode() else {
        refuse_unknown(node, request);
        return;
    };
    let node = Arc::clone(node);
    spawn_boxed(async move {
        match answer(&node, admin_request).await {
            Ok(response) => request.answer(&response),
            Err(error) => request.refuse(NotDeliveredReason::Unspecified, error.to_string()),
        }
    });
}

async fn answer(node: &Arc<Node>, AdminRequest { client, body }: AdminRequest) -> Result<AdminResponse, ReportError> {
    let body = body.ok_or(ReportError::OlderVersion)?;
    if let Ok(client) = client.parse() {
        let endpoint =
            node.peers.known(client).ok_or_else(|| ReportError::Unanswered("the client has disconnected".into()))?;
        return ask_peer(node, &endpoint, &AdminRequest::new(body)).await;
    }
    let mut response = AdminResponse::default();
    match body {
        AdminRequestBody::Node(wanted) => response.node = Some(node_report::report(node, wanted).await),
        AdminRequestBody::Grain(grain) => response.grain = Some(grain_report::report(node, &grain).await),
        AdminRequestBody::Status(grain) => response.status = Some(grain_report::describe_status(node, &grain).await),
        AdminRequestBody::Activations(search) => response.activations = Some(search.answer(node)),
        AdminRequestBody::Command(OperatorCommand { action: None, .. }) => return Err(ReportError::OlderVersion),
        AdminRequestBody::Command(command) => response.refusal = command.execute(node).await.err(),
    }
    Ok(response)
}

async fn ask_peer(
    node: &Node,
    peer: &Arc<Endpoint>,
    admin_request: &AdminRequest,
) -> Result<AdminResponse, ReportError> {
    let unanswered = |error: ContactError| ReportError::Unanswered(error.to_string());
    // The control lane avoids queueing behind the calls to an overloaded member.
    let lane = Lane::Control;
    let deadline = deadline_in(node.config.request_timeout);
    // Only a current member has a relay.
    if peer.relay().is_none()
        && peer.connection(lane, deadline).await.map_err(unanswered)?.peer().version < MIN_PROTOCOL
    {
        return Err(ReportError::OlderVersion);
    }
    node.peers.ask_peer(peer, lane, SystemActor::Placement, admin_request, deadline).await.map_err(unanswered)
}

#[cfg(test)]
mod tests;
