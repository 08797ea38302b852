//! A starting member offers itself as a [proxy](super::proxy) to the members that cannot reach the witness.
//!
//! Without a proxy, they could not answer its challenge, and would be replaced. If they have memory to lose and refuse
//! the offer, the start fails instead.

use futures_util::future::join_all;
use gristmill_core::membership::JoinError;
use gristmill_core::membership::witness::{Entry, Operation, OperationOutcome};
use gristmill_messages::membership::{StorageAccessRequest, StorageAccessResponse};
use gristmill_messages::remote::SystemActor;
use prost::Name;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};

use super::proxy::{OfferAnswer, ProxyOffer, ProxyOfferResponse};
use super::witness::RosterStore;
use crate::node::{Node, Role};
use crate::runtime::timer::deadline_in;

/// Runs the join of a node, and makes offers for as long as that takes. After an error, the caller must stop the node.
pub(crate) async fn join_with_proxy_offers<T>(node: &Node, join: impl Future<Output = T>) -> Result<T, JoinError> {
    let Some(store) = RosterStore::of(node).filter(|_| node.role == Role::Member) else { return Ok(join.await) };
    let mut offers = Offers { node, store, is_confirmed: false };
    // A join request pauses a member that cannot read the roster.
    offers.until_not_refused().await?;
    tokio::select! {
        biased;
        joined = join => Ok(joined),
        error = offers.until_refused() => Err(error),
    }
}

struct Offers<'a> {
    node: &'a Node,
    store: RosterStore,
    /// The members are known to use this node's database.
    is_confirmed: bool,
}

impl Offers<'_> {
    /// Members may notice the end of an outage later than this node.
    async fn until_not_refused(&mut self) -> Result<(), JoinError> {
        let timing = &self.node.config.timing.membership;
        let deadline = deadline_in(timing.join_timeout);
        loop {
            match self.offer_to_all().await {
                Err(_) if Instant::now() < deadline => sleep(timing.probe_interval).await,
                result => return result,
            }
        }
    }

    /// A challenge of members that respond takes five of these intervals.
    async fn until_refused(&mut self) -> JoinError {
        loop {
            sleep(self.node.config.timing.membership.probe_interval).await;
            if let Err(error) = self.offer_to_all().await {
                return error;
            }
        }
    }

    /// Fails if a member refuses, and no other can answer a challenge for it.
    async fn offer_to_all(&mut self) -> Result<(), JoinError> {
        // The join reports an outage.
        let OperationOutcome::Stored { mut roster, .. } = self.store.perform(Operation::Load).await else {
            return Ok(());
        };
        self.is_confirmed |= self.node.config.same_database_as.is_some_and(|member| roster.lists(member));
        roster.members.retain(|entry| entry.address != self.node.me.address);

        let offer = OnceCell::new();
        let answers = join_all(roster.members.iter().map(|member| self.offer_to(member, &offer))).await;
        self.is_confirmed |= answers.contains(&Some(OfferAnswer::Accepted));
        if self.is_confirmed || answers.contains(&Some(OfferAnswer::Unneeded)) {
            return Ok(());
        }
        match roster.members.into_iter().zip(answers).find(|(_, answer)| *answer == Some(OfferAnswer::Refused)) {
            Some((Entry { id, address, .. }, _)) => Err(JoinError::DatabaseUnconfirmed { member: id, address }),
            None => Ok(()),
        }
    }

    async fn offer_to(&self, member: &Entry, offer: &OnceCell<ProxyOffer>) -> Option<OfferAnswer> {
        // An older member understands this request, but counts an offer as malformed.
        let access: StorageAccessResponse = self.ask(member, &StorageAccessRequest {}).await?;
        if access.is_stable {
            return Some(OfferAnswer::Unneeded);
        }
        let response: ProxyOfferResponse = self.ask(member, offer.get_or_init(|| self.offer()).await).await?;
        Some(response.answer())
    }

    async fn offer(&self) -> ProxyOffer {
        let config = &self.node.config;
        let fingerprint = match &config.storage {
            Some(storage) => storage.fingerprint(config.timing.membership.witness_timeout()).await,
            None => None,
        };
        ProxyOffer { address: self.node.me.address.to_string(), fingerprint, is_confirmed: self.is_confirmed }
    }

    /// `None` if the member does not respond, or another process has its address.
    async fn ask<A: Name + Default>(&self, member: &Entry, request: &impl Name) -> Option<A> {
        let deadline = deadline_in(self.node.config.timing.membership.probe_timeout);
        let asked = self.node.peers.contact(&member.address, request, SystemActor::MemberList, deadline);
        let (responder, response) = asked.await.ok()?;
        (responder == member.id).then_some(response)
    }
}
