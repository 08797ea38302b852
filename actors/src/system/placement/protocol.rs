//! The messages for lookups, and for the handover of many grains: see `proto/internal/placement.proto`.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::Timestamp;
use gristmill_core::placement::activations::internal::{
    ConfirmationDetails, EndedGrains, MergeReport, Precedence, Standing,
};
use gristmill_core::placement::demand::{Class, Demand, Trigger};
use gristmill_core::placement::handover::Confirmation;
use gristmill_core::placement::{DeactivationReason, Location};
use gristmill_messages::cluster::{ActivationRequest, TopologyConfirmation};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyHash};

use crate::call::schema::placement::{ConfirmationExtension, LookupExtension, Stopped};
pub(super) use crate::call::schema::placement::{Deactivations, DrainRequest, DrainResponse};
use crate::system::extended::Extended;
use crate::system::shutdown_status::STATUS_QUERY;

/// A longer timeout of a peer counts as none.
const MAX_TIMEOUT: Duration = Duration::from_hours(24);

/// The `request_id` of a lookup for background work. Any other lookup has none.
const BACKGROUND: &str = "+background";

pub(super) type LookupRequest = Extended<ActivationRequest, LookupExtension>;

impl LookupRequest {
    pub(super) fn new(grain: &ClusterIdentity, demand: Demand, topology: TopologyHash, now: Timestamp) -> Self {
        let request_id = match demand.class() {
            Class::Caller => String::new(),
            Class::Background => BACKGROUND.into(),
        };
        let (end, timeout) = demand.deadline().unzip();
        let left = end.map_or(Duration::MAX, |end| end.since(now));
        let waited = timeout.unwrap_or_default().saturating_sub(left);
        let micros = |time: Duration| time.as_micros().try_into().unwrap_or(u64::MAX);
        let extension = LookupExtension { timeout_micros: Some(micros(left)), waited_micros: micros(waited) };
        let message =
            ActivationRequest { cluster_identity: Some(grain.clone()), request_id, topology_hash: topology.get() };
        Self { message, extension }
    }

    /// `None` if it is malformed. `own_timeout` is that of the request itself. With `uses_whole_timeout`, the timeout
    /// of the demand includes the time for which its caller has already waited.
    pub(super) fn read(
        self,
        received: Timestamp,
        own_timeout: Option<Duration>,
        uses_whole_timeout: bool,
    ) -> Option<(ClusterIdentity, Demand)> {
        let grain = self.message.cluster_identity.filter(|grain| grain.validate().is_ok())?;
        let trigger = if self.message.request_id == BACKGROUND { Trigger::BackgroundLookup } else { Trigger::Lookup };
        let left = self.extension.timeout_micros.map(Duration::from_micros).or(own_timeout);
        let left = left.filter(|left| *left <= MAX_TIMEOUT);
        let waited = Duration::from_micros(if uses_whole_timeout { self.extension.waited_micros } else { 0 });
        let demand = Demand::new(trigger);
        Some((grain, left.map_or(demand, |left| demand.until(received + left, (waited + left).min(MAX_TIMEOUT)))))
    }
}

pub(super) type ConfirmationResponse = Extended<TopologyConfirmation, ConfirmationExtension>;

impl ConfirmationResponse {
    pub(super) fn new(confirmation: &Confirmation, details: ConfirmationDetails) -> Self {
        let of_merge = details.merge.map(ConfirmationExtension::from).unwrap_or_default();
        let extension = ConfirmationExtension { formed_at: details.formed_at.get(), ..of_merge };
        Self { message: confirmation.into(), extension }
    }

    /// `None` if it is malformed.
    pub(super) fn read(self) -> Option<(Confirmation, ConfirmationDetails)> {
        let formed_at = ActivationEpoch::new(self.extension.formed_at);
        Some((self.message.try_into().ok()?, ConfirmationDetails { formed_at, merge: self.extension.into_report() }))
    }
}

impl From<MergeReport> for ConfirmationExtension {
    fn from(MergeReport { standing, ended }: MergeReport) -> Self {
        let Standing { precedence, awaits_successor, next_activation } = standing;
        Self {
            has_stalled: !precedence.is_current,
            former_members: precedence.members,
            oldest_former_member: Bytes::copy_from_slice(&precedence.oldest.0.to_bytes()),
            former_formed_at: precedence.formed_at.0.get(),
            ended: ended.hashes.into_iter().collect(),
            ended_has_overflowed: ended.has_overflowed,
            awaits_successor,
            next_activation,
            ..Self::default()
        }
    }
}

impl ConfirmationExtension {
    fn into_report(self) -> Option<MergeReport> {
        let precedence = Precedence {
            is_current: !self.has_stalled,
            members: self.former_members,
            formed_at: Reverse(ActivationEpoch::new(self.former_formed_at)),
            oldest: Reverse(MemberId::try_from(&*self.oldest_former_member).ok()?),
        };
        let ended = EndedGrains { hashes: self.ended.into_iter().collect(), has_overflowed: self.ended_has_overflowed };
        let next_activation = if self.next_activation == 0 { u64::MAX } else { self.next_activation };
        let standing = Standing { precedence, awaits_successor: self.awaits_successor, next_activation };
        Some(MergeReport { standing, ended })
    }
}

/// The end of an activation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Deactivation {
    pub(super) location: Location,
    pub(super) identity: Arc<ClusterIdentity>,
    pub(super) reason: DeactivationReason,
}

/// What a [`DrainRequest`] asks for.
pub(super) enum DrainQuery {
    Expedite(ActivationId),
    Discard(Vec<ActivationId>),
    ShutdownStatus,
}

impl DrainRequest {
    /// `None` if it is malformed.
    pub(super) fn read(self) -> Option<DrainQuery> {
        if self == STATUS_QUERY {
            return Some(DrainQuery::ShutdownStatus);
        }
        if self.outdated.is_empty() {
            return self.activation.try_into().ok().map(DrainQuery::Expedite);
        }
        let outdated: Option<_> = self.outdated.into_iter().map(|activation| activation.try_into().ok()).collect();
        outdated.map(DrainQuery::Discard)
    }

    pub(super) fn discard(activations: &[ActivationId]) -> Self {
        let outdated: Vec<_> = activations.iter().map(|activation| activation.get()).collect();
        Self { activation: outdated.first().copied().unwrap_or_default(), outdated }
    }
}

impl Deactivation {
    /// An upper bound of its size in [`Deactivations`].
    pub(super) fn max_encoded_len(&self) -> usize {
        const TAGS_AND_NUMBERS: usize = 36;
        self.identity.kind.len() + self.identity.identity.len() + self.reason.as_str().len() + TAGS_AND_NUMBERS
    }
}

impl Deactivations {
    pub(super) fn new(batch: &[Deactivation], clock: ActivationEpoch) -> Self {
        let stopped = batch.iter().map(|Deactivation { location, identity, reason }| Stopped {
            kind: identity.kind.clone(),
            identity: identity.identity.clone(),
            activation: location.activation.get(),
            epoch: location.epoch.get(),
            reason: reason.as_str().into(),
        });
        Self { stopped: stopped.collect(), clock: clock.get() }
    }

    /// Returns the deactivations of the sender and its clock, or `None` if one is malformed.
    pub(super) fn read(self, sender: MemberId) -> Option<(Vec<Deactivation>, ActivationEpoch)> {
        let batch: Option<_> = self.stopped.into_iter().map(|stopped| stopped.read(sender)).collect();
        Some((batch?, ActivationEpoch::new(self.clock)))
    }
}

impl Stopped {
    fn read(self, member: MemberId) -> Option<Deactivation> {
        let identity = ClusterIdentity::new(self.kind, self.identity);
        identity.validate().ok()?;
        let activation = ActivationId::try_from(self.activation).ok()?;
        Some(Deactivation {
            location: Location { member, activation, epoch: ActivationEpoch::new(self.epoch) },
            identity: Arc::new(identity),
            reason: DeactivationReason::from_name(self.reason.as_bytes()),
        })
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    const SENDER: MemberId = MemberId::new(7);

    fn deactivation(name: &str) -> Deactivation {
        let activation = ActivationId::try_from(u64::MAX).unwrap();
        Deactivation {
            location: Location { member: SENDER, activation, epoch: ActivationEpoch::new(u64::MAX) },
            identity: Arc::new(ClusterIdentity::new("greeter", name)),
            reason: DeactivationReason::OwnershipMoved,
        }
    }

    fn received(request: &impl Message) -> Option<Demand> {
        let request = LookupRequest::decode(request.encode_to_vec().as_slice()).unwrap();
        Some(request.read(Timestamp::from_millis(200), Some(Duration::from_secs(5)), false)?.1)
    }

    fn demand(trigger: Trigger, begin: u64, end: u64) -> Demand {
        Demand::new(trigger).until(Timestamp::from_millis(end), Duration::from_millis(end - begin))
    }

    #[test]
    fn lookup_carries_its_demand() {
        let grain = ClusterIdentity::new("greeter", "alice");
        let send = |demand| LookupRequest::new(&grain, demand, TopologyHash::default(), Timestamp::from_millis(7_000));
        let urgent = send(demand(Trigger::Lookup, 6_900, 7_300));
        assert_eq!(urgent.extension.encode_to_vec(), b"\xa0\x06\xe0\xa7\x12\xa8\x06\xa0\x8d\x06");
        assert_eq!(received(&urgent), Some(demand(Trigger::Lookup, 200, 500)));
        assert_eq!(received(&urgent.message), Some(demand(Trigger::Lookup, 200, 5_200)), "as from version 0.1.5");
        let (_, whole) = urgent.read(Timestamp::from_millis(200), None, true).unwrap();
        assert_eq!(whole, demand(Trigger::Lookup, 100, 500));

        assert_eq!(received(&send(Demand::default())), Some(Demand::default()));

        let background = Demand::new(Trigger::BackgroundLookup);
        let released = ActivationRequest::decode(send(background).encode_to_vec().as_slice()).unwrap();
        assert_eq!(released.request_id, "+background");
        assert_eq!(received(&released), Some(background));
        assert_eq!(received(&ActivationRequest::default()), None);
    }

    #[test]
    fn batch_round_trips_within_its_bound() {
        let batch = vec![deactivation("alice"), deactivation(&"b".repeat(1_000))];
        let clock = ActivationEpoch::new(5);
        let bytes = Deactivations::new(&batch, clock).encode_to_vec();
        assert!(bytes.len() <= batch.iter().map(Deactivation::max_encoded_len).sum());
        assert_eq!(Deactivations::decode(bytes.as_slice()).unwrap().read(SENDER), Some((batch, clock)));
    }

    #[test]
    fn malformed_entry_rejects_the_batch() {
        let valid = Deactivations::new(&[deactivation("alice")], ActivationEpoch::default());
        let entry = valid.stopped[0].clone();
        for malformed in [Stopped { activation: 0, ..entry.clone() }, Stopped { kind: String::new(), ..entry }] {
            let mut batch = valid.clone();
            batch.stopped.push(malformed);
            assert_eq!(batch.read(SENDER), None);
        }
    }
}
