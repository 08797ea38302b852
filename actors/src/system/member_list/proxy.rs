//! A member that cannot reach the witness has another node, its *proxy*, read and write the roster.
//!
//! The member can then admit that node, answer its challenge and evict others by the usual rules. It still cannot use
//! the backend for its grains, so it withdraws, and they move with their memory. A member that withdraws uses a
//! successor in the same way, because it hands its memory over only under a lease.
//!
//! To the membership, a proxy is only a slower connection: leases count from the beginning of a read, and writes are
//! conditional. That requires the same database on both nodes, which the stored data cannot prove, because a copy has
//! it too. The nodes therefore compare the fingerprints of their backends.

use gristmill_core::Member;
use gristmill_core::membership::Phase;
use gristmill_core::membership::witness::{Operation, OperationOutcome, Roster};
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;
use tokio::time::Instant;

pub(super) use crate::call::schema::witness::{
    OfferAnswer, ProxyOffer, ProxyOfferResponse, RosterRequest, RosterResponse,
};
use crate::node::Node;

pub(super) async fn perform_through(
    proxy: &Member,
    member: &Node,
    operation: Operation,
    deadline: Instant,
) -> OperationOutcome {
    let request = RosterRequest::of(operation);
    match member.peers.ask(proxy, Lane::Control, SystemActor::MemberList, &request, deadline).await {
        Ok(response) => RosterResponse::into_outcome(response),
        Err(error) => OperationOutcome::Failed(format!("the proxy {} does not respond: {error}", proxy.address)),
    }
}

impl ProxyOffer {
    pub(super) fn answer(&self, member: &Node, phase: Phase) -> OfferAnswer {
        if !matches!(phase, Phase::Up | Phase::Leaving) {
            OfferAnswer::Replaceable
        } else if member.witness.read_error().is_none() {
            OfferAnswer::Unneeded
        } else if self.is_confirmed || self.fingerprint.as_ref().is_some_and(|it| member.witness.had_fingerprint(it)) {
            OfferAnswer::Accepted
        } else if member.config.hosting.keeps_memory && member.hosts() {
            OfferAnswer::Refused
        } else {
            OfferAnswer::Replaceable
        }
    }
}

impl RosterRequest {
    fn of(operation: Operation) -> Self {
        match operation {
            Operation::Load => Self::default(),
            Operation::Replace { expected, roster } => Self { roster: Some(roster.encode().into()), expected },
        }
    }

    /// `None` if the request is malformed.
    pub(super) fn into_operation(self) -> Option<Operation> {
        let Some(roster) = self.roster else { return Some(Operation::Load) };
        Some(Operation::Replace { expected: self.expected, roster: Roster::decode(&roster)? })
    }
}

impl RosterResponse {
    pub(super) fn of(outcome: OperationOutcome) -> Self {
        match outcome {
            OperationOutcome::Stored { version, roster } => {
                Self { roster: Some(roster.encode().into()), version, failure: None }
            }
            OperationOutcome::Conflict => Self::default(),
            OperationOutcome::Failed(reason) => Self { failure: Some(reason), ..Self::default() },
        }
    }

    fn into_outcome(self) -> OperationOutcome {
        match self.roster.as_deref().map(Roster::decode) {
            Some(Some(roster)) => OperationOutcome::Stored { version: self.version, roster },
            Some(None) => OperationOutcome::Failed("the proxy has sent a malformed roster".into()),
            None => self.failure.map_or(OperationOutcome::Conflict, OperationOutcome::Failed),
        }
    }
}
