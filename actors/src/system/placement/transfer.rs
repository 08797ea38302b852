//! Carries the parcels of [moves](gristmill_core::placement::moves): see `proto/internal/placement.proto`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::Member;
use gristmill_core::placement::moves::{FetchQuery, FetchReply, Offer, SealedParcel};
use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, logging};
use gristmill_transport::Lane;
use tokio::time::Instant;

use crate::call::parcel;
pub(super) use crate::call::schema::placement::FetchRequest;
use crate::call::schema::placement::{FetchResponse, OfferedParcel, ReleasedParcel};
use crate::node::{Node, PeerRequest};
use crate::runtime::timer::deadline_in;

/// It includes the long poll of one second.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns `None` after a failure.
pub(super) async fn fetch(node: &Node, holder: Option<Member>, released: Vec<ActivationId>) -> Option<FetchReply> {
    let holder = holder?;
    let request = FetchRequest { released: released.into_iter().map(ActivationId::get).collect() };
    match node.peers.ask(&holder, Lane::Data, SystemActor::Placement, &request, deadline_in(FETCH_TIMEOUT)).await {
        Ok(response) => FetchResponse::read(response),
        Err(error) => {
            logging::debug!(holder = %holder.address, %error, "a fetch of moving grains failed");
            None
        }
    }
}

pub(super) fn query(node: &Node, asker: MemberId, released: Vec<ActivationId>) -> FetchQuery {
    FetchQuery {
        request: node.request_id(),
        asker,
        released,
        batch_bytes: parcel::batch_len(node.peers.local().config().frame_limit),
        lease_end: node.clock.now() + node.lease.earliest_eviction().saturating_duration_since(Instant::now()),
    }
}

pub(super) fn answer_fetch(asker: PeerRequest, reply: Option<FetchReply>) {
    match reply {
        Some(reply) => asker.answer(&FetchResponse::new(reply)),
        None => asker.refuse(NotDeliveredReason::Expired, "its lease may have expired"),
    }
}

impl FetchRequest {
    /// Returns the released activations, or `None` if one is malformed.
    pub(super) fn read(self) -> Option<Vec<ActivationId>> {
        self.released.into_iter().map(|activation| activation.try_into().ok()).collect()
    }
}

impl FetchResponse {
    fn new(FetchReply { offers, released, has_more, clock }: FetchReply) -> Self {
        let offers = offers.into_iter().map(OfferedParcel::new).collect();
        let released = released.into_iter().map(|(hash, id)| ReleasedParcel { hash, activation: id.get() }).collect();
        Self { offers, released, has_more, clock: clock.get() }
    }

    fn read(self) -> Option<FetchReply> {
        let released = self.released.into_iter().map(|it| Some((it.hash, it.activation.try_into().ok()?)));
        Some(FetchReply {
            offers: self.offers.into_iter().map(OfferedParcel::read).collect::<Option<_>>()?,
            released: released.collect::<Option<_>>()?,
            has_more: self.has_more,
            clock: ActivationEpoch::new(self.clock),
        })
    }
}

impl OfferedParcel {
    fn new(Offer { activation, identity, parcel, has_failed }: Offer) -> Self {
        Self {
            kind: identity.kind.clone(),
            identity: identity.identity.clone(),
            activation: activation.get(),
            contents: parcel.contents,
            has_flush: parcel.has_flush,
            has_failed,
        }
    }

    fn read(self) -> Option<Offer> {
        let identity = ClusterIdentity::new(self.kind, self.identity);
        identity.validate().ok()?;
        // A grain may keep a slice of its parcel, which must not keep the whole reply in memory.
        let contents = Bytes::copy_from_slice(&self.contents);
        let parcel = SealedParcel { contents, has_flush: self.has_flush, failed_starts: 0 };
        Some(Offer {
            activation: self.activation.try_into().ok()?,
            identity: Arc::new(identity),
            parcel,
            has_failed: self.has_failed,
        })
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    fn reply() -> FetchReply {
        let activation = ActivationId::try_from(3).unwrap();
        let parcel = SealedParcel { contents: Bytes::from_static(b"c"), has_flush: true, failed_starts: 0 };
        let offer = Offer { activation, identity: Arc::new(ClusterIdentity::new("k", "n")), parcel, has_failed: false };
        FetchReply {
            offers: vec![offer],
            released: vec![(7, activation)],
            has_more: true,
            clock: ActivationEpoch::new(5),
        }
    }

    #[test]
    fn fetch_has_its_golden_bytes() {
        assert_eq!(FetchRequest { released: vec![3] }.encode_to_vec(), b"\x0a\x01\x03");
        let golden = b"\x0a\x0d\x0a\x01k\x12\x01n\x18\x03\x22\x01c\x28\x01\x12\x0b\x09\x07\0\0\0\0\0\0\0\x10\x03\x18\x01\x20\x05";
        assert_eq!(FetchResponse::new(reply()).encode_to_vec(), golden);
        assert_eq!(FetchResponse::decode(&golden[..]).unwrap().read(), Some(reply()));
    }

    #[test]
    fn malformed_entry_rejects_the_message() {
        assert_eq!(FetchRequest { released: vec![1, 0] }.read(), None);
        let damages: [fn(&mut FetchResponse); 3] =
            [|it| it.offers[0].activation = 0, |it| it.offers[0].kind.clear(), |it| it.released[0].activation = 0];
        for damage in damages {
            let mut response = FetchResponse::new(reply());
            damage(&mut response);
            assert_eq!(response.read(), None);
        }
    }
}
