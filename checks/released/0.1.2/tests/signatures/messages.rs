//! `gristmill-messages`.

use crate::type_of;

const _: () = {
    use gristmill_messages::actor::Pid;
    fn public_fields(this: &Pid) {
        type_of(&this.address).is::<String>();
        type_of(&this.id).is::<String>();
        type_of(&this.request_id).is::<u32>();
        type_of(&this.member_id).is::<String>();
        type_of(&this.activation_id).is::<u64>();
        type_of(&this.epoch).is::<u64>();
    }
};

const _: () = {
    use gristmill_messages::cluster::Activation;
    fn public_fields(this: &Activation) {
        type_of(&this.pid).is::<Option<gristmill_messages::actor::Pid>>();
        type_of(&this.cluster_identity).is::<Option<gristmill::ClusterIdentity>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::ActivationFailure;
    fn public_fields(this: &ActivationFailure) {
        type_of(&this.reason).is::<i32>();
        type_of(&this.detail).is::<String>();
    }
    fn reason(this: &ActivationFailure) {
        type_of(&ActivationFailure::reason(this)).is::<gristmill_messages::cluster::activation_failure::Reason>();
    }
    fn set_reason(this: &mut ActivationFailure, value: gristmill_messages::cluster::activation_failure::Reason) {
        type_of(&ActivationFailure::set_reason(this, value)).is::<()>();
    }
};

const _: () = {
    use gristmill_messages::cluster::ActivationRequest;
    fn public_fields(this: &ActivationRequest) {
        type_of(&this.cluster_identity).is::<Option<gristmill::ClusterIdentity>>();
        type_of(&this.request_id).is::<String>();
        type_of(&this.topology_hash).is::<u64>();
    }
};

const _: () = {
    use gristmill_messages::cluster::ActivationResponse;
    fn public_fields(this: &ActivationResponse) {
        type_of(&this.pid).is::<Option<gristmill_messages::actor::Pid>>();
        type_of(&this.failed).is::<bool>();
        type_of(&this.topology_hash).is::<u64>();
        type_of(&this.failure).is::<Option<gristmill_messages::cluster::ActivationFailure>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::ActivationTerminated;
    fn public_fields(this: &ActivationTerminated) {
        type_of(&this.pid).is::<Option<gristmill_messages::actor::Pid>>();
        type_of(&this.cluster_identity).is::<Option<gristmill::ClusterIdentity>>();
        type_of(&this.reason).is::<String>();
        type_of(&this.clock).is::<u64>();
    }
};

const _: () = {
    use gristmill_messages::cluster::ActorStatistics;
    fn public_fields(this: &ActorStatistics) {
        type_of(&this.actor_count).is::<std::collections::BTreeMap<String, i64>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::ClusterTopology;
    fn public_fields(this: &ClusterTopology) {
        type_of(&this.topology_hash).is::<u64>();
        type_of(&this.members).is::<Vec<gristmill_messages::cluster::Member>>();
        type_of(&this.joined).is::<Vec<gristmill_messages::cluster::Member>>();
        type_of(&this.left).is::<Vec<gristmill_messages::cluster::Member>>();
        type_of(&this.blocked).is::<Vec<String>>();
        type_of(&this.version).is::<u64>();
    }
};

const _: () = {
    use gristmill_messages::cluster::DeactivationRequest;
    fn public_fields(this: &DeactivationRequest) {
        type_of(&this.cluster_identity).is::<Option<gristmill::ClusterIdentity>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::DeliverBatchRequestTransport;
    fn public_fields(this: &DeliverBatchRequestTransport) {
        type_of(&this.subscribers).is::<Option<gristmill_messages::cluster::Subscribers>>();
        type_of(&this.batch).is::<Vec<bytes::Bytes>>();
        type_of(&this.topic).is::<String>();
    }
};

const _: () = {
    use gristmill_messages::cluster::DeliverBatchResponse;
    fn public_fields(this: &DeliverBatchResponse) {
        type_of(&this.reports).is::<Vec<gristmill_messages::cluster::SubscriberDeliveryReport>>();
        type_of(&this.delivered).is::<u32>();
    }
};

const _: () = {
    use gristmill_messages::cluster::DeliveryStatus;
    fn is_valid(value: i32) {
        type_of(&DeliveryStatus::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&DeliveryStatus::from_i32(value)).is::<Option<DeliveryStatus>>();
    }
    fn as_str_name(this: &DeliveryStatus) {
        type_of(&DeliveryStatus::as_str_name(this)).is::<&'static str>();
    }
    fn from_str_name(value: &str) {
        type_of(&DeliveryStatus::from_str_name(value)).is::<Option<DeliveryStatus>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::GossipKeyValue;
    fn public_fields(this: &GossipKeyValue) {
        type_of(&this.sequence_number).is::<i64>();
        type_of(&this.value).is::<Option<prost_types::Any>>();
        type_of(&this.local_timestamp_unix_milliseconds).is::<i64>();
    }
};

const _: () = {
    use gristmill_messages::cluster::GossipRequest;
    fn public_fields(this: &GossipRequest) {
        type_of(&this.state).is::<Option<gristmill_messages::cluster::GossipState>>();
        type_of(&this.member_id).is::<String>();
        type_of(&this.state_digest).is::<u64>();
        type_of(&this.delta_id).is::<u64>();
        type_of(&this.full_state_wanted).is::<bool>();
    }
};

const _: () = {
    use gristmill_messages::cluster::GossipResponse;
    fn public_fields(this: &GossipResponse) {
        type_of(&this.state).is::<Option<gristmill_messages::cluster::GossipState>>();
        type_of(&this.state_digest).is::<u64>();
        type_of(&this.delta_id).is::<u64>();
        type_of(&this.full_state_wanted).is::<bool>();
    }
};

const _: () = {
    use gristmill_messages::cluster::GossipState;
    fn public_fields(this: &GossipState) {
        type_of(&this.members)
            .is::<std::collections::BTreeMap<String, gristmill_messages::cluster::gossip_state::GossipMemberState>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::GrainErrorResponse;
    fn public_fields(this: &GrainErrorResponse) {
        type_of(&this.reason).is::<String>();
        type_of(&this.message).is::<String>();
        type_of(&this.metadata).is::<std::collections::BTreeMap<String, String>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::Member;
    fn public_fields(this: &Member) {
        type_of(&this.host).is::<String>();
        type_of(&this.port).is::<i32>();
        type_of(&this.id).is::<String>();
        type_of(&this.kinds).is::<Vec<String>>();
        type_of(&this.weight).is::<u32>();
    }
};

const _: () = {
    use gristmill_messages::cluster::MemberHeartbeat;
    fn public_fields(this: &MemberHeartbeat) {
        type_of(&this.actor_statistics).is::<Option<gristmill_messages::cluster::ActorStatistics>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::PubSubBatchTransport;
    fn public_fields(this: &PubSubBatchTransport) {
        type_of(&this.type_names).is::<Vec<String>>();
        type_of(&this.envelopes).is::<Vec<gristmill_messages::cluster::PubSubEnvelope>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::PubSubEnvelope;
    fn public_fields(this: &PubSubEnvelope) {
        type_of(&this.type_id).is::<i32>();
        type_of(&this.message_data).is::<bytes::Bytes>();
        type_of(&this.serializer_id).is::<i32>();
    }
};

const _: () = {
    use gristmill_messages::cluster::Publications;
    fn public_fields(this: &Publications) {
        type_of(&this.batch).is::<Vec<bytes::Bytes>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::PublicationsResponse;
    fn public_fields(this: &PublicationsResponse) {
        type_of(&this.last).is::<Option<gristmill_messages::cluster::PublishResponse>>();
        type_of(&this.taken).is::<Vec<u32>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::PublishResponse;
    fn public_fields(this: &PublishResponse) {
        type_of(&this.status).is::<i32>();
        type_of(&this.accepted).is::<u32>();
        type_of(&this.delivered).is::<u32>();
        type_of(&this.failed).is::<Vec<gristmill_messages::cluster::SubscriberDeliveryReport>>();
    }
    fn status(this: &PublishResponse) {
        type_of(&PublishResponse::status(this)).is::<gristmill_messages::cluster::PublishStatus>();
    }
    fn set_status(this: &mut PublishResponse, value: gristmill_messages::cluster::PublishStatus) {
        type_of(&PublishResponse::set_status(this, value)).is::<()>();
    }
};

const _: () = {
    use gristmill_messages::cluster::PublishStatus;
    fn is_valid(value: i32) {
        type_of(&PublishStatus::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&PublishStatus::from_i32(value)).is::<Option<PublishStatus>>();
    }
    fn as_str_name(this: &PublishStatus) {
        type_of(&PublishStatus::as_str_name(this)).is::<&'static str>();
    }
    fn from_str_name(value: &str) {
        type_of(&PublishStatus::from_str_name(value)).is::<Option<PublishStatus>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::RunningActivation;
    fn public_fields(this: &RunningActivation) {
        type_of(&this.identity_hash).is::<u64>();
        type_of(&this.activation_id).is::<u64>();
    }
};

const _: () = {
    use gristmill_messages::cluster::SubscribeRequest;
    fn public_fields(this: &SubscribeRequest) {
        type_of(&this.subscriber).is::<Option<gristmill_messages::cluster::SubscriberIdentity>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::SubscriberDeliveryReport;
    fn public_fields(this: &SubscriberDeliveryReport) {
        type_of(&this.subscriber).is::<Option<gristmill_messages::cluster::SubscriberIdentity>>();
        type_of(&this.status).is::<i32>();
    }
    fn status(this: &SubscriberDeliveryReport) {
        type_of(&SubscriberDeliveryReport::status(this)).is::<gristmill_messages::cluster::DeliveryStatus>();
    }
    fn set_status(this: &mut SubscriberDeliveryReport, value: gristmill_messages::cluster::DeliveryStatus) {
        type_of(&SubscriberDeliveryReport::set_status(this, value)).is::<()>();
    }
};

const _: () = {
    use gristmill_messages::cluster::SubscriberIdentity;
    fn public_fields(this: &SubscriberIdentity) {
        type_of(&this.identity).is::<Option<gristmill_messages::cluster::subscriber_identity::Identity>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::Subscribers;
    fn public_fields(this: &Subscribers) {
        type_of(&this.subscribers).is::<Vec<gristmill_messages::cluster::SubscriberIdentity>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::TopologyConfirmation;
    fn public_fields(this: &TopologyConfirmation) {
        type_of(&this.hash).is::<u64>();
        type_of(&this.running).is::<Vec<gristmill_messages::cluster::RunningActivation>>();
        type_of(&this.clock).is::<u64>();
    }
};

const _: () = {
    use gristmill_messages::cluster::TopologyConfirmationRequest;
    fn public_fields(this: &TopologyConfirmationRequest) {
        type_of(&this.hash).is::<u64>();
        type_of(&this.clock).is::<u64>();
    }
};

const _: () = {
    use gristmill_messages::cluster::TopologyRequest;
    fn public_fields(this: &TopologyRequest) {
        type_of(&this.known_hash).is::<u64>();
    }
};

const _: () = {
    use gristmill_messages::cluster::UnsubscribeRequest;
    fn public_fields(this: &UnsubscribeRequest) {
        type_of(&this.subscriber).is::<Option<gristmill_messages::cluster::SubscriberIdentity>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::activation_failure::Reason;
    fn is_valid(value: i32) {
        type_of(&Reason::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&Reason::from_i32(value)).is::<Option<Reason>>();
    }
    fn as_str_name(this: &Reason) {
        type_of(&Reason::as_str_name(this)).is::<&'static str>();
    }
    fn from_str_name(value: &str) {
        type_of(&Reason::from_str_name(value)).is::<Option<Reason>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::gossip_state::GossipMemberState;
    fn public_fields(this: &GossipMemberState) {
        type_of(&this.values).is::<std::collections::BTreeMap<String, gristmill_messages::cluster::GossipKeyValue>>();
    }
};

const _: () = {
    use gristmill_messages::cluster::subscriber_identity::Identity;
    fn public_fields(this: &Identity) {
        if let Identity::Pid(field_0) = this {
            type_of(field_0).is::<gristmill_messages::actor::Pid>();
        }
        if let Identity::ClusterIdentity(field_0) = this {
            type_of(field_0).is::<gristmill::ClusterIdentity>();
        }
        if let Identity::MemberId(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
    fn encode(this: &Identity, buf: &mut impl bytes::BufMut) {
        type_of(&Identity::encode(this, buf)).is::<()>();
    }
    fn merge(
        field: &mut Option<Identity>,
        tag: u32,
        wire_type: prost::encoding::WireType,
        buf: &mut impl bytes::Buf,
        ctx: prost::encoding::DecodeContext,
    ) {
        type_of(&Identity::merge(field, tag, wire_type, buf, ctx)).is::<Result<(), prost::DecodeError>>();
    }
    fn encoded_len(this: &Identity) {
        type_of(&Identity::encoded_len(this)).is::<usize>();
    }
};

const _: () = {
    use gristmill_messages::StableHasher;
    fn new() {
        type_of(&StableHasher::new()).is::<StableHasher>();
    }
    fn u64(this: StableHasher, value: u64) {
        type_of(&StableHasher::u64(this, value)).is::<StableHasher>();
    }
    fn u128(this: StableHasher, value: u128) {
        type_of(&StableHasher::u128(this, value)).is::<StableHasher>();
    }
    fn field(this: StableHasher, bytes: &[u8]) {
        type_of(&StableHasher::field(this, bytes)).is::<StableHasher>();
    }
    fn mix(hash: u64) {
        type_of(&StableHasher::mix(hash)).is::<u64>();
    }
    fn finish(this: &StableHasher) {
        type_of(&StableHasher::finish(this)).is::<u64>();
    }
};

const _: () = {
    use gristmill_messages::membership::JoinRequest;
    fn public_fields(this: &JoinRequest) {
        type_of(&this.joiner).is::<Option<gristmill_messages::membership::MemberRecord>>();
    }
};

const _: () = {
    use gristmill_messages::membership::JoinResponse;
    fn public_fields(this: &JoinResponse) {
        type_of(&this.answer).is::<i32>();
        type_of(&this.snapshot).is::<Vec<gristmill_messages::membership::MemberRecord>>();
        type_of(&this.detail).is::<String>();
        type_of(&this.retry_after_milliseconds).is::<u64>();
        type_of(&this.was).is::<bytes::Bytes>();
        type_of(&this.view).is::<u64>();
    }
    fn answer(this: &JoinResponse) {
        type_of(&JoinResponse::answer(this)).is::<gristmill_messages::membership::join_response::Answer>();
    }
    fn set_answer(this: &mut JoinResponse, value: gristmill_messages::membership::join_response::Answer) {
        type_of(&JoinResponse::set_answer(this, value)).is::<()>();
    }
};

const _: () = {
    use gristmill_messages::membership::MemberRecord;
    fn public_fields(this: &MemberRecord) {
        type_of(&this.member_id).is::<bytes::Bytes>();
        type_of(&this.address).is::<String>();
        type_of(&this.kinds).is::<Vec<String>>();
        type_of(&this.weight).is::<u32>();
        type_of(&this.incarnation).is::<u64>();
        type_of(&this.status).is::<i32>();
        type_of(&this.asserted_by).is::<bytes::Bytes>();
        type_of(&this.verdict).is::<i32>();
    }
    fn status(this: &MemberRecord) {
        type_of(&MemberRecord::status(this)).is::<gristmill_messages::membership::MemberStatus>();
    }
    fn set_status(this: &mut MemberRecord, value: gristmill_messages::membership::MemberStatus) {
        type_of(&MemberRecord::set_status(this, value)).is::<()>();
    }
    fn verdict(this: &MemberRecord) {
        type_of(&MemberRecord::verdict(this)).is::<gristmill_messages::membership::MemberStatus>();
    }
    fn set_verdict(this: &mut MemberRecord, value: gristmill_messages::membership::MemberStatus) {
        type_of(&MemberRecord::set_verdict(this, value)).is::<()>();
    }
};

const _: () = {
    use gristmill_messages::membership::MemberStatus;
    fn is_valid(value: i32) {
        type_of(&MemberStatus::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&MemberStatus::from_i32(value)).is::<Option<MemberStatus>>();
    }
    fn as_str_name(this: &MemberStatus) {
        type_of(&MemberStatus::as_str_name(this)).is::<&'static str>();
    }
    fn from_str_name(value: &str) {
        type_of(&MemberStatus::from_str_name(value)).is::<Option<MemberStatus>>();
    }
};

const _: () = {
    use gristmill_messages::membership::MembershipCompare;
    fn public_fields(this: &MembershipCompare) {
        type_of(&this.buckets).is::<Vec<u64>>();
    }
};

const _: () = {
    use gristmill_messages::membership::MembershipMessage;
    fn public_fields(this: &MembershipMessage) {
        type_of(&this.updates).is::<Vec<gristmill_messages::membership::MemberRecord>>();
        type_of(&this.table_digest).is::<u64>();
        type_of(&this.body).is::<Option<gristmill_messages::membership::membership_message::Body>>();
    }
};

const _: () = {
    use gristmill_messages::membership::PingReport;
    fn public_fields(this: &PingReport) {
        type_of(&this.sequence).is::<u64>();
        type_of(&this.target).is::<bytes::Bytes>();
        type_of(&this.outcome).is::<i32>();
    }
    fn outcome(this: &PingReport) {
        type_of(&PingReport::outcome(this)).is::<gristmill_messages::membership::ping_report::Outcome>();
    }
    fn set_outcome(this: &mut PingReport, value: gristmill_messages::membership::ping_report::Outcome) {
        type_of(&PingReport::set_outcome(this, value)).is::<()>();
    }
};

const _: () = {
    use gristmill_messages::membership::PingRequest;
    fn public_fields(this: &PingRequest) {
        type_of(&this.sequence).is::<u64>();
        type_of(&this.target).is::<bytes::Bytes>();
        type_of(&this.refused).is::<bool>();
    }
};

const _: () = {
    use gristmill_messages::membership::join_response::Answer;
    fn is_valid(value: i32) {
        type_of(&Answer::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&Answer::from_i32(value)).is::<Option<Answer>>();
    }
    fn as_str_name(this: &Answer) {
        type_of(&Answer::as_str_name(this)).is::<&'static str>();
    }
    fn from_str_name(value: &str) {
        type_of(&Answer::from_str_name(value)).is::<Option<Answer>>();
    }
};

const _: () = {
    use gristmill_messages::membership::membership_message::Body;
    fn public_fields(this: &Body) {
        if let Body::Ping(field_0) = this {
            type_of(field_0).is::<u64>();
        }
        if let Body::PingAck(field_0) = this {
            type_of(field_0).is::<u64>();
        }
        if let Body::PingRequest(field_0) = this {
            type_of(field_0).is::<gristmill_messages::membership::PingRequest>();
        }
        if let Body::PingReport(field_0) = this {
            type_of(field_0).is::<gristmill_messages::membership::PingReport>();
        }
        if let Body::Compare(field_0) = this {
            type_of(field_0).is::<gristmill_messages::membership::MembershipCompare>();
        }
        if let Body::Sync(field_0) = this {
            type_of(field_0).is::<u64>();
        }
    }
    fn encode(this: &Body, buf: &mut impl bytes::BufMut) {
        type_of(&Body::encode(this, buf)).is::<()>();
    }
    fn merge(
        field: &mut Option<Body>,
        tag: u32,
        wire_type: prost::encoding::WireType,
        buf: &mut impl bytes::Buf,
        ctx: prost::encoding::DecodeContext,
    ) {
        type_of(&Body::merge(field, tag, wire_type, buf, ctx)).is::<Result<(), prost::DecodeError>>();
    }
    fn encoded_len(this: &Body) {
        type_of(&Body::encoded_len(this)).is::<usize>();
    }
};

const _: () = {
    use gristmill_messages::membership::ping_report::Outcome;
    fn is_valid(value: i32) {
        type_of(&Outcome::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&Outcome::from_i32(value)).is::<Option<Outcome>>();
    }
    fn as_str_name(this: &Outcome) {
        type_of(&Outcome::as_str_name(this)).is::<&'static str>();
    }
    fn from_str_name(value: &str) {
        type_of(&Outcome::from_str_name(value)).is::<Option<Outcome>>();
    }
};

const _: () = {
    fn full_name<M: prost::Name>() {
        type_of(&gristmill_messages::full_name::<M>()).is::<&'static str>();
    }
};

const _: () = {
    use gristmill_messages::Payload;
    fn encode(message: &impl prost::Message) {
        type_of(&Payload::encode(message)).is::<Payload>();
    }
    fn decode<M: prost::Message + Default>(this: &Payload) {
        type_of(&Payload::decode::<M>(this)).is::<Result<M, prost::DecodeError>>();
    }
    fn copy_to(block: &mut bytes::BytesMut, data: &[u8]) {
        type_of(&Payload::copy_to(block, data)).is::<Payload>();
    }
};

const _: () = {
    use gristmill_messages::remote::CancelRequest;
    fn public_fields(this: &CancelRequest) {
        type_of(&this.request_id).is::<u64>();
    }
};

const _: () = {
    use gristmill_messages::remote::ConnectChallenge;
    fn public_fields(this: &ConnectChallenge) {
        type_of(&this.nonce).is::<bytes::Bytes>();
        type_of(&this.proof).is::<bytes::Bytes>();
        type_of(&this.member_id).is::<String>();
        type_of(&this.address).is::<String>();
        type_of(&this.version).is::<u32>();
    }
};

const _: () = {
    use gristmill_messages::remote::ConnectProof;
    fn public_fields(this: &ConnectProof) {
        type_of(&this.proof).is::<bytes::Bytes>();
    }
};

const _: () = {
    use gristmill_messages::remote::ConnectRequest;
    fn public_fields(this: &ConnectRequest) {
        type_of(&this.cluster_name).is::<String>();
        type_of(&this.member_id).is::<String>();
        type_of(&this.address).is::<String>();
        type_of(&this.min_version).is::<u32>();
        type_of(&this.max_version).is::<u32>();
        type_of(&this.lane).is::<i32>();
        type_of(&this.nonce).is::<bytes::Bytes>();
        type_of(&this.expected_member_id).is::<String>();
    }
    fn lane(this: &ConnectRequest) {
        type_of(&ConnectRequest::lane(this)).is::<gristmill_transport::Lane>();
    }
    fn set_lane(this: &mut ConnectRequest, value: gristmill_transport::Lane) {
        type_of(&ConnectRequest::set_lane(this, value)).is::<()>();
    }
};

const _: () = {
    use gristmill_messages::remote::ConnectResponse;
    fn public_fields(this: &ConnectResponse) {
        type_of(&this.member_id).is::<String>();
        type_of(&this.blocked).is::<bool>();
        type_of(&this.refusal).is::<i32>();
        type_of(&this.detail).is::<String>();
        type_of(&this.version).is::<u32>();
    }
    fn refusal(this: &ConnectResponse) {
        type_of(&ConnectResponse::refusal(this)).is::<gristmill_messages::remote::connect_response::Refusal>();
    }
    fn set_refusal(this: &mut ConnectResponse, value: gristmill_messages::remote::connect_response::Refusal) {
        type_of(&ConnectResponse::set_refusal(this, value)).is::<()>();
    }
};

const _: () = {
    use gristmill_messages::remote::DisconnectRequest;
    fn public_fields(this: &DisconnectRequest) {
        type_of(&this.reason).is::<String>();
    }
};

const _: () = {
    use gristmill_messages::remote::Frame;
    fn public_fields(this: &Frame) {
        type_of(&this.message_type).is::<Option<gristmill_messages::remote::frame::MessageType>>();
    }
};

const _: () = {
    use gristmill_messages::remote::NotDelivered;
    fn public_fields(this: &NotDelivered) {
        type_of(&this.reason).is::<i32>();
        type_of(&this.detail).is::<String>();
    }
    fn reason(this: &NotDelivered) {
        type_of(&NotDelivered::reason(this)).is::<gristmill_messages::remote::not_delivered::Reason>();
    }
    fn set_reason(this: &mut NotDelivered, value: gristmill_messages::remote::not_delivered::Reason) {
        type_of(&NotDelivered::set_reason(this, value)).is::<()>();
    }
};

const _: () = {
    use gristmill_messages::remote::RequestContext;
    fn public_fields(this: &RequestContext) {
        type_of(&this.traceparent).is::<String>();
        type_of(&this.callers).is::<Vec<gristmill::ClusterIdentity>>();
    }
};

const _: () = {
    use gristmill_messages::remote::Response;
    fn public_fields(this: &Response) {
        type_of(&this.request_id).is::<u64>();
        type_of(&this.outcome).is::<Option<gristmill_messages::remote::response::Outcome>>();
    }
};

const _: () = {
    use gristmill_messages::remote::SystemActor;
    fn is_valid(value: i32) {
        type_of(&SystemActor::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&SystemActor::from_i32(value)).is::<Option<SystemActor>>();
    }
    fn as_str_name(this: &SystemActor) {
        type_of(&SystemActor::as_str_name(this)).is::<&'static str>();
    }
    fn from_str_name(value: &str) {
        type_of(&SystemActor::from_str_name(value)).is::<Option<SystemActor>>();
    }
};

const _: () = {
    use gristmill_messages::remote::UnknownOutcome;
    fn public_fields(this: &UnknownOutcome) {
        type_of(&this.detail).is::<String>();
    }
};

const _: () = {
    use gristmill_messages::remote::connect_response::Refusal;
    fn is_valid(value: i32) {
        type_of(&Refusal::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&Refusal::from_i32(value)).is::<Option<Refusal>>();
    }
    fn as_str_name(this: &Refusal) {
        type_of(&Refusal::as_str_name(this)).is::<&'static str>();
    }
    fn from_str_name(value: &str) {
        type_of(&Refusal::from_str_name(value)).is::<Option<Refusal>>();
    }
};

const _: () = {
    use gristmill_messages::remote::frame::MessageType;
    fn public_fields(this: &MessageType) {
        if let MessageType::ConnectRequest(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::ConnectRequest>();
        }
        if let MessageType::ConnectResponse(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::ConnectResponse>();
        }
        if let MessageType::DisconnectRequest(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::DisconnectRequest>();
        }
        if let MessageType::ConnectChallenge(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::ConnectChallenge>();
        }
        if let MessageType::ConnectProof(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::ConnectProof>();
        }
        if let MessageType::Response(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::Response>();
        }
        if let MessageType::CancelRequest(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::CancelRequest>();
        }
    }
    fn encode(this: &MessageType, buf: &mut impl bytes::BufMut) {
        type_of(&MessageType::encode(this, buf)).is::<()>();
    }
    fn merge(
        field: &mut Option<MessageType>,
        tag: u32,
        wire_type: prost::encoding::WireType,
        buf: &mut impl bytes::Buf,
        ctx: prost::encoding::DecodeContext,
    ) {
        type_of(&MessageType::merge(field, tag, wire_type, buf, ctx)).is::<Result<(), prost::DecodeError>>();
    }
    fn encoded_len(this: &MessageType) {
        type_of(&MessageType::encoded_len(this)).is::<usize>();
    }
};

const _: () = {
    use gristmill_messages::remote::not_delivered::Reason;
    fn is_valid(value: i32) {
        type_of(&Reason::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&Reason::from_i32(value)).is::<Option<Reason>>();
    }
    fn as_str_name(this: &Reason) {
        type_of(&Reason::as_str_name(this)).is::<&'static str>();
    }
    fn from_str_name(value: &str) {
        type_of(&Reason::from_str_name(value)).is::<Option<Reason>>();
    }
};

const _: () = {
    use gristmill_messages::remote::response::Outcome;
    fn public_fields(this: &Outcome) {
        if let Outcome::Rejected(field_0) = this {
            type_of(field_0).is::<gristmill_messages::cluster::GrainErrorResponse>();
        }
        if let Outcome::NotDelivered(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::NotDelivered>();
        }
        if let Outcome::UnknownOutcome(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::UnknownOutcome>();
        }
    }
    fn encode(this: &Outcome, buf: &mut impl bytes::BufMut) {
        type_of(&Outcome::encode(this, buf)).is::<()>();
    }
    fn merge(
        field: &mut Option<Outcome>,
        tag: u32,
        wire_type: prost::encoding::WireType,
        buf: &mut impl bytes::Buf,
        ctx: prost::encoding::DecodeContext,
    ) {
        type_of(&Outcome::merge(field, tag, wire_type, buf, ctx)).is::<Result<(), prost::DecodeError>>();
    }
    fn encoded_len(this: &Outcome) {
        type_of(&Outcome::encoded_len(this)).is::<usize>();
    }
};
