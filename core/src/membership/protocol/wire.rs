//! Wire encoding and validation of records and messages.
//!
//! | field of `MemberRecord` | what it holds |
//! | --- | --- |
//! | `member_id`, `address`, `kinds`, `weight`, `incarnation` | as the member wrote them |
//! | `status` | what the member wrote: `JOINING`, `UP`, `LEAVING`, `REMOVED` |
//! | `verdict` | what others claim of it: `SUSPECT`, `DEAD`; `UNKNOWN` without a claim |
//! | `asserted_by` | 16 bytes for each member that claims it, at most four |

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::num::NonZeroU32;
use core::time::Duration;

use gristmill_messages::membership as wire;
use gristmill_messages::{Incarnation, InvalidId, MemberId};
use wire::membership_message::Body as WireBody;
use wire::{MemberStatus, join_response::Answer, ping_report::Outcome};

use super::message::{Body, JoinAnswer, Message, PingOutcome, ProbeSequence};
use crate::member::{Address, KindName, Member};
use crate::membership::config::Config;
use crate::membership::table::record::{Claim, Record, Stage, Verdict};
use crate::membership::table::{BUCKETS, TableDigest};
use crate::topology::Topology;
use crate::wall_time;

/// Limits on a peer's input: far above what a cluster needs, and far below what could do harm.
const MAX_RECORDS: usize = Config::MAX_MEMBERS;
const MAX_ADDRESS: usize = 512;
const MAX_KINDS: usize = Topology::MAX_KINDS;
const MAX_KIND: usize = 256;
const ID_LENGTH: usize = 16;

/// A peer sent an invalid membership message. Nothing was changed, and a retry with the same bytes fails again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// An id of the wrong length.
    #[error(transparent)]
    Id(#[from] InvalidId),
    /// A field is longer than allowed.
    #[error("{field} has {length} elements; the limit is {limit}")]
    TooLong {
        /// The name of the field.
        field: &'static str,
        /// The received length.
        length: usize,
        /// The maximum length.
        limit: usize,
    },
    /// The address of a member is not `host:port`.
    #[error("{0} is not a host:port address")]
    Address(Address),
    /// A field has an unknown or invalid enum value.
    #[error("{field} is {value}")]
    Value {
        /// The name of the field.
        field: &'static str,
        /// The received value.
        value: i32,
    },
    /// A required field is missing.
    #[error("{0} is missing")]
    Missing(&'static str),
}

impl From<&Record> for wire::JoinRequest {
    fn from(joiner: &Record) -> Self {
        Self { joiner: Some(encode_record(&joiner.own_part())) }
    }
}

impl TryFrom<wire::JoinRequest> for Record {
    type Error = WireError;

    fn try_from(request: wire::JoinRequest) -> Result<Self, WireError> {
        Ok(decode_record(request.joiner.ok_or(WireError::Missing("joiner"))?)?.own_part())
    }
}

impl From<&JoinAnswer> for wire::JoinResponse {
    fn from(answer: &JoinAnswer) -> Self {
        let response = |answer: Answer| Self { answer: answer.into(), ..Self::default() };
        match answer {
            JoinAnswer::Accepted { records } => Self { snapshot: encode(records), ..response(Answer::Accepted) },
            JoinAnswer::NotReady => response(Answer::NotReady),
            JoinAnswer::Undecided => response(Answer::Undecided),
            JoinAnswer::CutOff { was, view } => Self { was: id_bytes(*was), view: *view, ..response(Answer::CutOff) },
            JoinAnswer::ShuttingDown => response(Answer::ShuttingDown),
            JoinAnswer::Blocked { reason, retry_after } => Self {
                detail: reason.clone(),
                retry_after_milliseconds: wall_time::millis(*retry_after),
                ..response(Answer::Blocked)
            },
        }
    }
}

impl TryFrom<wire::JoinResponse> for JoinAnswer {
    type Error = WireError;

    fn try_from(response: wire::JoinResponse) -> Result<Self, WireError> {
        match Answer::try_from(response.answer) {
            Ok(Answer::Accepted) => Ok(Self::Accepted { records: decode(response.snapshot)? }),
            Ok(Answer::NotReady) => Ok(Self::NotReady),
            Ok(Answer::Undecided) => Ok(Self::Undecided),
            Ok(Answer::CutOff) => {
                Ok(Self::CutOff { was: MemberId::try_from(response.was.as_ref())?, view: response.view })
            }
            Ok(Answer::ShuttingDown) => Ok(Self::ShuttingDown),
            Ok(Answer::Blocked) => Ok(Self::Blocked {
                reason: response.detail,
                retry_after: Duration::from_millis(response.retry_after_milliseconds),
            }),
            Ok(Answer::Unspecified) | Err(_) => Err(WireError::Value { field: "answer", value: response.answer }),
        }
    }
}

impl From<&Message> for wire::MembershipMessage {
    fn from(message: &Message) -> Self {
        let body = match &message.body {
            Body::Ping { sequence } => Some(WireBody::Ping(sequence.get())),
            Body::PingAck { sequence } => Some(WireBody::PingAck(sequence.get())),
            Body::PingRequest { sequence, target, refused } => Some(WireBody::PingRequest(wire::PingRequest {
                sequence: sequence.get(),
                target: id_bytes(*target),
                refused: *refused,
            })),
            Body::PingReport { sequence, target, outcome } => {
                let outcome = match outcome {
                    PingOutcome::Reached => Outcome::Reached,
                    PingOutcome::Silent => Outcome::Silent,
                    PingOutcome::Refused => Outcome::Refused,
                };
                Some(WireBody::PingReport(wire::PingReport {
                    sequence: sequence.get(),
                    target: id_bytes(*target),
                    outcome: outcome.into(),
                }))
            }
            Body::Gossip => None,
            Body::Compare { buckets } => {
                let buckets = buckets.iter().map(|digest| digest.get()).collect();
                Some(WireBody::Compare(wire::MembershipCompare { buckets }))
            }
            Body::Sync { complete } => Some(WireBody::Sync(*complete)),
        };
        Self { updates: encode(&message.updates), table_digest: message.digest.get(), body }
    }
}

impl TryFrom<wire::MembershipMessage> for Message {
    type Error = WireError;

    fn try_from(message: wire::MembershipMessage) -> Result<Self, WireError> {
        let body = match message.body {
            None => Body::Gossip,
            Some(WireBody::Ping(sequence)) => Body::Ping { sequence: ProbeSequence::new(sequence) },
            Some(WireBody::PingAck(sequence)) => Body::PingAck { sequence: ProbeSequence::new(sequence) },
            Some(WireBody::PingRequest(request)) => Body::PingRequest {
                sequence: ProbeSequence::new(request.sequence),
                target: MemberId::try_from(request.target.as_ref())?,
                refused: request.refused,
            },
            Some(WireBody::PingReport(report)) => Body::PingReport {
                sequence: ProbeSequence::new(report.sequence),
                target: MemberId::try_from(report.target.as_ref())?,
                outcome: match Outcome::try_from(report.outcome) {
                    Ok(Outcome::Reached) => PingOutcome::Reached,
                    Ok(Outcome::Silent) => PingOutcome::Silent,
                    Ok(Outcome::Refused) => PingOutcome::Refused,
                    _ => return Err(WireError::Value { field: "outcome", value: report.outcome }),
                },
            },
            Some(WireBody::Compare(compare)) => {
                within("buckets", compare.buckets.len(), BUCKETS)?;
                Body::Compare { buckets: compare.buckets.into_iter().map(TableDigest::new).collect() }
            }
            Some(WireBody::Sync(complete)) => Body::Sync { complete },
        };
        Ok(Self { updates: decode(message.updates)?, digest: TableDigest::new(message.table_digest), body })
    }
}

fn encode(records: &[Arc<Record>]) -> Vec<wire::MemberRecord> {
    records.iter().map(|record| encode_record(record)).collect()
}

fn encode_record(record: &Record) -> wire::MemberRecord {
    let member = record.member();
    let status = match record.stage() {
        Stage::Joining => MemberStatus::Joining,
        Stage::Up => MemberStatus::Up,
        Stage::Leaving => MemberStatus::Leaving,
        Stage::Removed => MemberStatus::Removed,
    };
    let verdict = match record.claim().map(|claim| claim.verdict) {
        None => MemberStatus::Unknown,
        Some(Verdict::Suspect) => MemberStatus::Suspect,
        Some(Verdict::Dead) => MemberStatus::Dead,
    };
    wire::MemberRecord {
        member_id: id_bytes(member.id),
        address: member.address.as_str().into(),
        kinds: member.kinds.iter().map(|kind| kind.as_str().into()).collect(),
        weight: member.weight.get(),
        incarnation: record.incarnation().get(),
        status: status.into(),
        verdict: verdict.into(),
        asserted_by: record.accusers().iter().flat_map(|accuser| accuser.to_bytes()).collect(),
    }
}

fn id_bytes(id: MemberId) -> prost::bytes::Bytes {
    prost::bytes::Bytes::copy_from_slice(&id.to_bytes())
}

fn decode(records: Vec<wire::MemberRecord>) -> Result<Vec<Arc<Record>>, WireError> {
    within("records", records.len(), MAX_RECORDS)?;
    records.into_iter().map(|record| decode_record(record).map(Arc::new)).collect()
}

fn decode_record(record: wire::MemberRecord) -> Result<Record, WireError> {
    let stage = match MemberStatus::try_from(record.status) {
        Ok(MemberStatus::Joining) => Stage::Joining,
        Ok(MemberStatus::Up) => Stage::Up,
        Ok(MemberStatus::Leaving) => Stage::Leaving,
        Ok(MemberStatus::Removed) => Stage::Removed,
        _ => return Err(WireError::Value { field: "status", value: record.status }),
    };
    let verdict = match MemberStatus::try_from(record.verdict) {
        Ok(MemberStatus::Unknown) => None,
        Ok(MemberStatus::Suspect) => Some(Verdict::Suspect),
        Ok(MemberStatus::Dead) => Some(Verdict::Dead),
        _ => return Err(WireError::Value { field: "verdict", value: record.verdict }),
    };

    within("address", record.address.len(), MAX_ADDRESS)?;
    let address = Address::from(record.address);
    if !address.is_host_and_port() {
        return Err(WireError::Address(address));
    }
    within("kinds", record.kinds.len(), MAX_KINDS)?;
    for kind in &record.kinds {
        within("kind", kind.len(), MAX_KIND)?;
    }
    within("asserted_by", record.asserted_by.len(), Claim::MAX_ACCUSERS * ID_LENGTH)?;

    let member = Member {
        id: MemberId::try_from(record.member_id.as_ref())?,
        address,
        kinds: Arc::new(record.kinds.into_iter().map(|kind: String| KindName::from(kind)).collect()),
        weight: NonZeroU32::new(record.weight).unwrap_or(NonZeroU32::MIN),
    };
    if verdict.is_some() == record.asserted_by.is_empty() {
        return Err(WireError::Missing("the verdict or its author"));
    }

    let mut decoded = Record::new(member, Incarnation::new(record.incarnation), stage);
    if let Some(verdict) = verdict {
        for accuser in record.asserted_by.chunks(ID_LENGTH) {
            decoded = decoded.claimed(verdict, MemberId::try_from(accuser)?);
        }
    }
    Ok(decoded)
}

const fn within(field: &'static str, length: usize, limit: usize) -> Result<(), WireError> {
    if length > limit { Err(WireError::TooLong { field, length, limit }) } else { Ok(()) }
}
