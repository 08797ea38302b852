//! Wire encoding of placement messages, and validation of those from peers.

use alloc::string::{String, ToString};

use gristmill_messages::cluster::activation_failure::Reason;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, InvalidId, TopologyHash, actor, cluster};

use super::handover::Confirmation;
use super::{DeactivationReason, Location, Unresolved};
use crate::member::Address;

impl Location {
    /// Converts to a PID, given the address of the activation's member.
    #[must_use]
    pub fn to_pid(&self, address: &Address) -> actor::Pid {
        actor::Pid {
            address: address.to_string(),
            id: self.activation.to_string(),
            request_id: 0,
            member_id: self.member.to_string(),
            activation_id: self.activation.get(),
            epoch: self.epoch.get(),
        }
    }
}

impl TryFrom<&actor::Pid> for Location {
    type Error = InvalidId;

    fn try_from(pid: &actor::Pid) -> Result<Self, InvalidId> {
        Ok(Self {
            member: pid.member_id.parse()?,
            activation: ActivationId::try_from(pid.activation_id)?,
            epoch: ActivationEpoch::new(pid.epoch),
        })
    }
}

impl From<&Unresolved> for cluster::ActivationFailure {
    fn from(unresolved: &Unresolved) -> Self {
        let (reason, detail) = match unresolved {
            Unresolved::UnknownKind => (Reason::UnknownKind, ""),
            Unresolved::NotOwner => (Reason::NotOwner, ""),
            Unresolved::Unavailable(failure) => (Reason::Unavailable, failure.as_str()),
            Unresolved::ShuttingDown => (Reason::ShuttingDown, ""),
            Unresolved::ActivationFailed(failure) => (Reason::ActivationFailed, failure.as_str()),
            Unresolved::NotStarted => (Reason::NotStarted, ""),
            Unresolved::Overloaded => (Reason::Overloaded, ""),
            // An owner never reports itself as unreachable.
            Unresolved::Unreachable(failure) => (Reason::Unspecified, failure.as_str()),
        };
        Self { reason: reason.into(), detail: detail.into() }
    }
}

impl From<cluster::ActivationFailure> for Unresolved {
    /// A reason unknown to this version becomes a failed activation.
    fn from(failure: cluster::ActivationFailure) -> Self {
        match failure.reason() {
            Reason::UnknownKind => Self::UnknownKind,
            Reason::NotOwner => Self::NotOwner,
            Reason::Unavailable => Self::Unavailable(failure.detail),
            Reason::ShuttingDown => Self::ShuttingDown,
            Reason::NotStarted => Self::NotStarted,
            Reason::Overloaded => Self::Overloaded,
            Reason::ActivationFailed | Reason::Unspecified => Self::ActivationFailed(failure.detail),
        }
    }
}

/// The response to an `ActivationRequest`; `address` is where the answering member listens.
#[must_use]
pub fn to_response(
    answer: &Result<Location, Unresolved>,
    address: &Address,
    topology: TopologyHash,
) -> cluster::ActivationResponse {
    let (pid, failure) = match answer {
        Ok(location) => (Some(location.to_pid(address)), None),
        Err(unresolved) => (None, Some(unresolved.into())),
    };
    cluster::ActivationResponse { failed: failure.is_some(), pid, topology_hash: topology.get(), failure }
}

/// Decodes the response to an `ActivationRequest`.
///
/// # Errors
/// The peer sent neither an activation nor a reason, or a malformed one.
pub fn from_response(response: cluster::ActivationResponse) -> Result<Result<Location, Unresolved>, InvalidId> {
    match (response.pid, response.failure) {
        (_, Some(failure)) => Ok(Err(failure.into())),
        (Some(pid), None) if !response.failed => Location::try_from(&pid).map(Ok),
        (_, None) if response.failed => Ok(Err(Unresolved::ActivationFailed(String::new()))),
        _ => Err(InvalidId::new("answer to an activation request", "nothing")),
    }
}

impl From<&Confirmation> for cluster::TopologyConfirmation {
    fn from(confirmation: &Confirmation) -> Self {
        let running = confirmation.running.iter().map(|(identity_hash, activation)| cluster::RunningActivation {
            identity_hash: *identity_hash,
            activation_id: activation.get(),
        });
        Self { hash: confirmation.topology.get(), running: running.collect(), clock: confirmation.clock.get() }
    }
}

impl TryFrom<cluster::TopologyConfirmation> for Confirmation {
    type Error = InvalidId;

    fn try_from(confirmation: cluster::TopologyConfirmation) -> Result<Self, InvalidId> {
        let cluster::TopologyConfirmation { hash, running, clock } = confirmation;
        let running = running.into_iter();
        let running = running.map(|running| Ok((running.identity_hash, running.activation_id.try_into()?)));
        Ok(Self {
            topology: TopologyHash::new(hash),
            running: running.collect::<Result<_, InvalidId>>()?,
            clock: ActivationEpoch::new(clock),
        })
    }
}

/// Encodes the announcement that an activation on the member at `address` has stopped. `clock` is that member's
/// [clock](super::activations::Activations::clock).
#[must_use]
pub fn to_terminated(
    location: Location,
    identity: &ClusterIdentity,
    reason: DeactivationReason,
    address: &Address,
    clock: ActivationEpoch,
) -> cluster::ActivationTerminated {
    cluster::ActivationTerminated {
        pid: Some(location.to_pid(address)),
        cluster_identity: Some(identity.clone()),
        reason: reason.to_string(),
        clock: clock.get(),
    }
}

/// Decodes an announcement into the stopped activation, its identity, the reason and the member's clock. A reason
/// unknown to this version becomes `Unspecified`.
///
/// # Errors
/// A field is missing or malformed.
pub fn from_terminated(
    message: cluster::ActivationTerminated,
) -> Result<(Location, ClusterIdentity, DeactivationReason, ActivationEpoch), InvalidId> {
    let pid = message.pid.ok_or_else(|| InvalidId::new("terminated activation", "nothing"))?;
    let identity = message.cluster_identity.unwrap_or_default();
    identity.validate().map_err(|invalid| InvalidId::new("cluster identity", invalid))?;
    let reason = DeactivationReason::from_name(message.reason.as_bytes());
    Ok((Location::try_from(&pid)?, identity, reason, ActivationEpoch::new(message.clock)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gristmill_messages::MemberId;
    use prost::Message;

    fn location() -> Location {
        let activation = ActivationId::try_from(9).unwrap();
        let epoch = ActivationEpoch::new(1_800_000_000_000_000);
        Location { member: MemberId::new(0xabc), activation, epoch }
    }

    fn sent(answer: &Result<Location, Unresolved>) -> Result<Result<Location, Unresolved>, InvalidId> {
        let bytes = to_response(answer, &"127.0.0.1:7701".into(), TopologyHash::new(5)).encode_to_vec();
        from_response(cluster::ActivationResponse::decode(bytes.as_slice()).unwrap())
    }

    // proves VA-2.2
    #[test]
    fn answers_round_trip() {
        let answers = [
            Ok(location()),
            Err(Unresolved::UnknownKind),
            Err(Unresolved::NotOwner),
            Err(Unresolved::Unavailable("no disk".into())),
            Err(Unresolved::ShuttingDown),
            Err(Unresolved::ActivationFailed("no disk".into())),
            Err(Unresolved::NotStarted),
            Err(Unresolved::Overloaded),
        ];
        for answer in answers {
            assert_eq!(sent(&answer), Ok(answer));
        }
    }

    #[test]
    fn confirmations_round_trip() {
        let confirmation = Confirmation {
            topology: TopologyHash::new(5),
            running: [(7, location().activation)].into(),
            clock: location().epoch,
        };
        let bytes = cluster::TopologyConfirmation::from(&confirmation).encode_to_vec();
        let received = cluster::TopologyConfirmation::decode(bytes.as_slice()).unwrap();
        assert_eq!(received.try_into(), Ok(confirmation));
    }

    #[test]
    fn malformed_answers_are_errors() {
        assert!(from_response(cluster::ActivationResponse::default()).is_err());
        let failed = cluster::ActivationResponse { failed: true, ..Default::default() };
        assert_eq!(from_response(failed), Ok(Err(Unresolved::ActivationFailed(String::new()))));
        let unknown = cluster::ActivationFailure { reason: 99, detail: "new".into() };
        assert_eq!(Unresolved::from(unknown), Unresolved::ActivationFailed("new".into()));
        let pid = location().to_pid(&"127.0.0.1:7701".into());
        for pid in [actor::Pid { activation_id: 0, ..pid.clone() }, actor::Pid { member_id: "me".into(), ..pid }] {
            assert!(Location::try_from(&pid).is_err());
        }
    }

    #[test]
    fn announcements_round_trip() {
        let identity = ClusterIdentity::new("greeter", "alice");
        for reason in DeactivationReason::ALL {
            let clock = ActivationEpoch::new(1_900_000_000_000_000);
            let message = to_terminated(location(), &identity, reason, &"127.0.0.1:7701".into(), clock);
            assert_eq!(from_terminated(message.clone()), Ok((location(), identity.clone(), reason, clock)));
            let later = cluster::ActivationTerminated { reason: "evicted".into(), ..message.clone() };
            assert_eq!(from_terminated(later).unwrap().2, DeactivationReason::Unspecified);
            let nameless = cluster::ActivationTerminated { cluster_identity: None, ..message };
            assert!(from_terminated(nameless).is_err());
        }
    }
}
