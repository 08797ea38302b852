//! `gristmill-core`.

use crate::type_of;

const _: () = {
    use gristmill_core::alarm::SetTimer;
    fn public_fields(this: &SetTimer) {
        type_of(&this.after).is::<std::time::Duration>();
        type_of(&this.epoch).is::<gristmill_core::alarm::TimerEpoch>();
    }
};

const _: () = {
    use gristmill_core::alarm::TimerEpoch;
    fn new(value: u64) {
        type_of(&TimerEpoch::new(value)).is::<TimerEpoch>();
    }
    fn get(this: TimerEpoch) {
        type_of(&TimerEpoch::get(this)).is::<u64>();
    }
    fn next(this: TimerEpoch) {
        type_of(&TimerEpoch::next(this)).is::<TimerEpoch>();
    }
};

const _: () = {
    use gristmill_core::gossip::Gossip;
    fn new(config: gristmill::timing::GossipConfig, me: gristmill::membership::MemberId, seed: u64) {
        type_of(&Gossip::new(config, me, seed)).is::<Gossip>();
    }
    fn get<'a>(
        this: &'a Gossip,
        key: &'a str,
    ) -> impl Iterator<Item = (gristmill::membership::MemberId, &'a gristmill_core::gossip::GossipValue)> {
        Gossip::get(this, key)
    }
    fn value(this: &Gossip, member: gristmill::membership::MemberId, key: &str) {
        type_of(&Gossip::value(this, member, key)).is::<Option<&gristmill_core::gossip::GossipValue>>();
    }
    fn consensus(this: &Gossip, key: &str) {
        type_of(&Gossip::consensus(this, key)).is::<Option<&gristmill_core::gossip::GossipValue>>();
    }
    fn digest(this: &Gossip) {
        type_of(&Gossip::digest(this)).is::<gristmill_core::gossip::StateDigest>();
    }
    fn handle(
        this: &mut Gossip,
        now: gristmill::membership::Timestamp,
        input: gristmill_core::gossip::Input,
        out: &mut gristmill_core::Outbox<gristmill_core::gossip::Effect, gristmill_core::gossip::Event>,
    ) {
        type_of(&Gossip::handle(this, now, input, out)).is::<()>();
    }
    fn check_invariants(this: &Gossip) {
        type_of(&Gossip::check_invariants(this)).is::<()>();
    }
};

const _: () = {
    use gristmill_core::gossip::Effect;
    fn public_fields(this: &Effect) {
        if let Effect::Send { to, delta, .. } = this {
            type_of(to).is::<gristmill::membership::MemberId>();
            type_of(delta).is::<gristmill_core::gossip::Delta>();
        }
        if let Effect::Answer { request, answer, .. } = this {
            type_of(request).is::<gristmill_core::RequestId>();
            type_of(answer).is::<Result<gristmill_core::gossip::DeltaAck, gristmill_core::gossip::DeltaRefusal>>();
        }
        if let Effect::SetTimer(field_0) = this {
            type_of(field_0).is::<gristmill_core::alarm::SetTimer>();
        }
    }
};

const _: () = {
    use gristmill_core::gossip::Event;
    fn public_fields(this: &Event) {
        if let Event::Updated { member, key, value, sequence, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(key).is::<gristmill_core::gossip::GossipKey>();
            type_of(value).is::<gristmill_core::gossip::GossipValue>();
            type_of(sequence).is::<gristmill_core::gossip::Sequence>();
        }
        if let Event::Removed { member, key, sequence, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(key).is::<gristmill_core::gossip::GossipKey>();
            type_of(sequence).is::<gristmill_core::gossip::Sequence>();
        }
        if let Event::Purged { member, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
        }
        if let Event::Refused { from, reason, .. } = this {
            type_of(from).is::<gristmill::membership::MemberId>();
            type_of(reason).is::<gristmill_core::gossip::DeltaRefusal>();
        }
        if let Event::SetRefused { key, reason, .. } = this {
            type_of(key).is::<gristmill_core::gossip::GossipKey>();
            type_of(reason).is::<gristmill::membership::SetRefusal>();
        }
    }
};

const _: () = {
    use gristmill_core::gossip::Input;
    fn public_fields(this: &Input) {
        if let Input::Set { key, value, .. } = this {
            type_of(key).is::<gristmill_core::gossip::GossipKey>();
            type_of(value).is::<gristmill_core::gossip::GossipValue>();
        }
        if let Input::Remove { key, .. } = this {
            type_of(key).is::<gristmill_core::gossip::GossipKey>();
        }
        if let Input::MembersChanged { members, .. } = this {
            type_of(members).is::<Vec<gristmill::membership::MemberId>>();
        }
        if let Input::Requested { request, delta, .. } = this {
            type_of(request).is::<gristmill_core::RequestId>();
            type_of(delta).is::<gristmill_core::gossip::Delta>();
        }
        if let Input::Answered { from, ack, .. } = this {
            type_of(from).is::<gristmill::membership::MemberId>();
            type_of(ack).is::<gristmill_core::gossip::DeltaAck>();
        }
        if let Input::Failed { to, delta, .. } = this {
            type_of(to).is::<gristmill::membership::MemberId>();
            type_of(delta).is::<gristmill_core::gossip::DeltaId>();
        }
        if let Input::Timer(field_0) = this {
            type_of(field_0).is::<gristmill_core::alarm::TimerEpoch>();
        }
    }
};

const _: () = {
    use gristmill_core::gossip::Delta;
    fn public_fields(this: &Delta) {
        type_of(&this.from).is::<gristmill::membership::MemberId>();
        type_of(&this.id).is::<gristmill_core::gossip::DeltaId>();
        type_of(&this.digest).is::<gristmill_core::gossip::StateDigest>();
        type_of(&this.full_state_wanted).is::<bool>();
        type_of(&this.entries).is::<Vec<gristmill_core::gossip::GossipEntry>>();
    }
};

const _: () = {
    use gristmill_core::gossip::DeltaAck;
    fn public_fields(this: &DeltaAck) {
        type_of(&this.id).is::<gristmill_core::gossip::DeltaId>();
        type_of(&this.digest).is::<gristmill_core::gossip::StateDigest>();
        type_of(&this.full_state_wanted).is::<bool>();
    }
};

const _: () = {
    use gristmill_core::gossip::DeltaId;
    fn new(value: u64) {
        type_of(&DeltaId::new(value)).is::<DeltaId>();
    }
    fn get(this: DeltaId) {
        type_of(&DeltaId::get(this)).is::<u64>();
    }
    fn next(this: DeltaId) {
        type_of(&DeltaId::next(this)).is::<DeltaId>();
    }
};

const _: () = {
    use gristmill_core::gossip::GossipEntry;
    fn public_fields(this: &GossipEntry) {
        type_of(&this.member).is::<gristmill::membership::MemberId>();
        type_of(&this.key).is::<gristmill_core::gossip::GossipKey>();
        type_of(&this.sequence).is::<gristmill_core::gossip::Sequence>();
        type_of(&this.value).is::<Option<gristmill_core::gossip::GossipValue>>();
    }
};

const _: () = {
    use gristmill_core::gossip::GossipKey;
    fn new(text: &str) {
        type_of(&GossipKey::new(text)).is::<GossipKey>();
    }
    fn as_str(this: &GossipKey) {
        type_of(&GossipKey::as_str(this)).is::<&str>();
    }
    fn is_reserved(this: &GossipKey) {
        type_of(&GossipKey::is_reserved(this)).is::<bool>();
    }
};

const _: () = {
    use gristmill_core::gossip::GossipValue;
    fn public_fields(this: &GossipValue) {
        type_of(&this.type_name).is::<String>();
        type_of(&this.data).is::<bytes::Bytes>();
    }
    fn of<M: prost::Message + prost::Name>(message: &M) {
        type_of(&GossipValue::of::<M>(message)).is::<GossipValue>();
    }
    fn decode<M: prost::Message + prost::Name + Default>(this: &GossipValue) {
        type_of(&GossipValue::decode::<M>(this)).is::<Option<Result<M, prost::DecodeError>>>();
    }
};

const _: () = {
    use gristmill_core::gossip::Sequence;
    fn new(value: u64) {
        type_of(&Sequence::new(value)).is::<Sequence>();
    }
    fn get(this: Sequence) {
        type_of(&Sequence::get(this)).is::<u64>();
    }
    fn next(this: Sequence) {
        type_of(&Sequence::next(this)).is::<Sequence>();
    }
};

const _: () = {
    use gristmill_core::gossip::StateDigest;
    fn new(value: u64) {
        type_of(&StateDigest::new(value)).is::<StateDigest>();
    }
    fn get(this: StateDigest) {
        type_of(&StateDigest::get(this)).is::<u64>();
    }
    fn next(this: StateDigest) {
        type_of(&StateDigest::next(this)).is::<StateDigest>();
    }
};

const _: () = {
    use gristmill_core::membership::Membership;
    fn new(config: gristmill::timing::MembershipConfig, me: gristmill::membership::Member, seed: u64) {
        type_of(&Membership::new(config, me, seed)).is::<Membership>();
    }
    fn handle(
        this: &mut Membership,
        now: gristmill::membership::Timestamp,
        input: gristmill_core::membership::Input,
        out: &mut gristmill_core::Outbox<gristmill_core::membership::Effect, gristmill_core::membership::Event>,
    ) {
        type_of(&Membership::handle(this, now, input, out)).is::<()>();
    }
    fn seed_is_busy(this: &mut Membership, now: gristmill::membership::Timestamp) {
        type_of(&Membership::seed_is_busy(this, now)).is::<()>();
    }
    fn records(this: &Membership) -> impl Iterator<Item = &gristmill_core::membership::Record> {
        Membership::records(this)
    }
    fn status(this: &Membership, member: gristmill::membership::MemberId) {
        type_of(&Membership::status(this, member)).is::<Option<gristmill::membership::MemberStatus>>();
    }
    fn active(this: &Membership) {
        type_of(&Membership::active(this)).is::<Vec<gristmill::membership::Member>>();
    }
    fn leaving(this: &Membership) {
        type_of(&Membership::leaving(this)).is::<Vec<gristmill::membership::Member>>();
    }
    fn topology_after(
        this: &Membership,
        last: &gristmill::membership::Topology,
        now: gristmill::membership::Timestamp,
    ) {
        type_of(&Membership::topology_after(this, last, now)).is::<Option<gristmill::membership::TopologyUpdated>>();
    }
    fn quarantined(this: &Membership) {
        type_of(&Membership::quarantined(this)).is::<Vec<gristmill_core::membership::Quarantine>>();
    }
    fn explain(this: &Membership, member: gristmill::membership::MemberId) {
        type_of(&Membership::explain(this, member)).is::<Option<&gristmill::membership::Explanation>>();
    }
    fn stats(this: &Membership) {
        type_of(&Membership::stats(this)).is::<gristmill_core::membership::Stats>();
    }
    fn is_isolated(this: &Membership) {
        type_of(&Membership::is_isolated(this)).is::<bool>();
    }
    fn lease(this: &Membership) {
        type_of(&Membership::lease(this)).is::<Option<gristmill::membership::Timestamp>>();
    }
    fn may_be_forgotten(this: &Membership, now: gristmill::membership::Timestamp) {
        type_of(&Membership::may_be_forgotten(this, now)).is::<bool>();
    }
    fn me(this: &Membership) {
        type_of(&Membership::me(this)).is::<&gristmill_core::membership::Record>();
    }
    fn digest(this: &Membership) {
        type_of(&Membership::digest(this)).is::<gristmill_core::membership::TableDigest>();
    }
    fn phase(this: &Membership) {
        type_of(&Membership::phase(this)).is::<gristmill_core::membership::Phase>();
    }
    fn assume_settled(this: &mut Membership) {
        type_of(&Membership::assume_settled(this)).is::<()>();
    }
    fn check_invariants(this: &Membership) {
        type_of(&Membership::check_invariants(this)).is::<()>();
    }
};

const _: () = {
    use gristmill_core::membership::Event;
    fn public_fields(this: &Event) {
        if let Event::JoinFailed(field_0) = this {
            type_of(field_0).is::<gristmill::membership::JoinError>();
        }
        if let Event::StatusChanged { member, from, to, observed_at, .. } = this {
            type_of(member).is::<gristmill::membership::Member>();
            type_of(from).is::<Option<gristmill::membership::MemberStatus>>();
            type_of(to).is::<gristmill::membership::MemberStatus>();
            type_of(observed_at).is::<gristmill::membership::Timestamp>();
        }
        if let Event::Quarantined(field_0) = this {
            type_of(field_0).is::<gristmill_core::membership::Quarantine>();
        }
        if let Event::Suspected { member, by, evidence, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(by).is::<gristmill::membership::MemberId>();
            type_of(evidence).is::<gristmill::membership::Evidence>();
        }
        if let Event::SuspicionRefuted { member, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
        }
        if let Event::EvictionsHalted { suspects, .. } = this {
            type_of(suspects).is::<usize>();
        }
        if let Event::EvictionsResumed { suspects, .. } = this {
            type_of(suspects).is::<usize>();
        }
        if let Event::TransitionRefused { member, from, to, reason, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(from).is::<Option<gristmill::membership::MemberStatus>>();
            type_of(to).is::<gristmill::membership::MemberStatus>();
            type_of(reason).is::<gristmill::membership::RefusedBecause>();
        }
        if let Event::SenderUnknown { member, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
        }
        if let Event::Fenced(field_0) = this {
            type_of(field_0).is::<gristmill::membership::Fence>();
        }
        if let Event::Evicted { by, .. } = this {
            type_of(by).is::<gristmill::membership::MemberId>();
        }
    }
};

const _: () = {
    use gristmill_core::membership::Quarantine;
    fn public_fields(this: &Quarantine) {
        type_of(&this.member).is::<gristmill::membership::Member>();
        type_of(&this.reason).is::<gristmill::membership::QuarantineReason>();
        type_of(&this.until).is::<gristmill::membership::Timestamp>();
    }
};

const _: () = {
    use gristmill_core::membership::Body;
    fn public_fields(this: &Body) {
        if let Body::Ping { sequence, .. } = this {
            type_of(sequence).is::<gristmill_core::membership::ProbeSequence>();
        }
        if let Body::PingAck { sequence, .. } = this {
            type_of(sequence).is::<gristmill_core::membership::ProbeSequence>();
        }
        if let Body::PingRequest { sequence, target, refused, .. } = this {
            type_of(sequence).is::<gristmill_core::membership::ProbeSequence>();
            type_of(target).is::<gristmill::membership::MemberId>();
            type_of(refused).is::<bool>();
        }
        if let Body::PingReport { sequence, target, outcome, .. } = this {
            type_of(sequence).is::<gristmill_core::membership::ProbeSequence>();
            type_of(target).is::<gristmill::membership::MemberId>();
            type_of(outcome).is::<gristmill_core::membership::PingOutcome>();
        }
        if let Body::Compare { buckets, .. } = this {
            type_of(buckets).is::<Vec<gristmill_core::membership::TableDigest>>();
        }
        if let Body::Sync { complete, .. } = this {
            type_of(complete).is::<u64>();
        }
    }
};

const _: () = {
    use gristmill_core::membership::ContactFailure;
    fn public_fields(this: &ContactFailure) {
        if let ContactFailure::Absent(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let ContactFailure::Unreachable(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let ContactFailure::Refused(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
};

const _: () = {
    use gristmill_core::membership::Effect;
    fn public_fields(this: &Effect) {
        if let Effect::Join { address, joiner, .. } = this {
            type_of(address).is::<gristmill::network::Address>();
            type_of(joiner).is::<gristmill_core::membership::Record>();
        }
        if let Effect::AnswerJoin { request, answer, .. } = this {
            type_of(request).is::<gristmill_core::RequestId>();
            type_of(answer).is::<gristmill_core::membership::JoinAnswer>();
        }
        if let Effect::Send { to, address, message, .. } = this {
            type_of(to).is::<gristmill::membership::MemberId>();
            type_of(address).is::<gristmill::network::Address>();
            type_of(message).is::<gristmill_core::membership::Message>();
        }
        if let Effect::SetTimer(field_0) = this {
            type_of(field_0).is::<gristmill_core::alarm::SetTimer>();
        }
    }
};

const _: () = {
    use gristmill_core::membership::Input;
    fn public_fields(this: &Input) {
        if let Input::Start { seeds, .. } = this {
            type_of(seeds).is::<Vec<gristmill::network::Address>>();
        }
        if let Input::Return { through, was, members, .. } = this {
            type_of(through).is::<Vec<gristmill::network::Address>>();
            type_of(was).is::<gristmill::membership::MemberId>();
            type_of(members).is::<Vec<gristmill::membership::MemberId>>();
        }
        if let Input::Discovered { addresses, .. } = this {
            type_of(addresses).is::<Vec<gristmill::network::Address>>();
        }
        if let Input::JoinAnswered { address, answer, .. } = this {
            type_of(address).is::<gristmill::network::Address>();
            type_of(answer)
                .is::<Result<gristmill_core::membership::JoinAnswer, gristmill_core::membership::ContactFailure>>();
        }
        if let Input::JoinRequested { request, joiner, .. } = this {
            type_of(request).is::<gristmill_core::RequestId>();
            type_of(joiner).is::<gristmill_core::membership::Record>();
        }
        if let Input::Received { from, message, .. } = this {
            type_of(from).is::<gristmill::membership::MemberId>();
            type_of(message).is::<gristmill_core::membership::Message>();
        }
        if let Input::SendFailed { member, failure, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(failure).is::<gristmill_core::membership::SendFailure>();
        }
        if let Input::Timer(field_0) = this {
            type_of(field_0).is::<gristmill_core::alarm::TimerEpoch>();
        }
    }
};

const _: () = {
    use gristmill_core::membership::JoinAnswer;
    fn public_fields(this: &JoinAnswer) {
        if let JoinAnswer::Accepted { records, .. } = this {
            type_of(records).is::<Vec<std::sync::Arc<gristmill_core::membership::Record>>>();
        }
        if let JoinAnswer::CutOff { was, view, .. } = this {
            type_of(was).is::<gristmill::membership::MemberId>();
            type_of(view).is::<u64>();
        }
        if let JoinAnswer::Blocked { reason, retry_after, .. } = this {
            type_of(reason).is::<String>();
            type_of(retry_after).is::<std::time::Duration>();
        }
    }
};

const _: () = {
    use gristmill_core::membership::Message;
    fn public_fields(this: &Message) {
        type_of(&this.updates).is::<Vec<std::sync::Arc<gristmill_core::membership::Record>>>();
        type_of(&this.digest).is::<gristmill_core::membership::TableDigest>();
        type_of(&this.body).is::<gristmill_core::membership::Body>();
    }
};

const _: () = {
    use gristmill_core::membership::ProbeSequence;
    fn new(value: u64) {
        type_of(&ProbeSequence::new(value)).is::<ProbeSequence>();
    }
    fn get(this: ProbeSequence) {
        type_of(&ProbeSequence::get(this)).is::<u64>();
    }
    fn next(this: ProbeSequence) {
        type_of(&ProbeSequence::next(this)).is::<ProbeSequence>();
    }
};

const _: () = {
    use gristmill_core::membership::SendFailure;
    fn public_fields(this: &SendFailure) {
        if let SendFailure::Superseded { by, .. } = this {
            type_of(by).is::<gristmill::membership::MemberId>();
        }
    }
};

const _: () = {
    use gristmill_core::membership::Stats;
    fn public_fields(this: &Stats) {
        type_of(&this.probes).is::<u64>();
        type_of(&this.failed).is::<u64>();
        type_of(&this.accusations).is::<u64>();
        type_of(&this.refuted).is::<u64>();
        type_of(&this.comparisons).is::<u64>();
        type_of(&this.round_trip).is::<Option<std::time::Duration>>();
        type_of(&this.settled).is::<usize>();
        type_of(&this.health).is::<u32>();
    }
};

const _: () = {
    use gristmill_core::membership::WireError;
    fn public_fields(this: &WireError) {
        if let WireError::Id(field_0) = this {
            type_of(field_0).is::<gristmill::calls::InvalidId>();
        }
        if let WireError::TooLong { field, length, limit, .. } = this {
            type_of(field).is::<&'static str>();
            type_of(length).is::<usize>();
            type_of(limit).is::<usize>();
        }
        if let WireError::Address(field_0) = this {
            type_of(field_0).is::<gristmill::network::Address>();
        }
        if let WireError::Value { field, value, .. } = this {
            type_of(field).is::<&'static str>();
            type_of(value).is::<i32>();
        }
        if let WireError::Missing(field_0) = this {
            type_of(field_0).is::<&'static str>();
        }
    }
};

const _: () = {
    use gristmill_core::membership::TableDigest;
    fn new(value: u64) {
        type_of(&TableDigest::new(value)).is::<TableDigest>();
    }
    fn get(this: TableDigest) {
        type_of(&TableDigest::get(this)).is::<u64>();
    }
    fn next(this: TableDigest) {
        type_of(&TableDigest::next(this)).is::<TableDigest>();
    }
};

const _: () = {
    use gristmill_core::membership::Claim;
    fn public_fields(this: &Claim) {
        type_of(&this.verdict).is::<gristmill_core::membership::Verdict>();
        type_of(&this.by).is::<Vec<gristmill::membership::MemberId>>();
    }
};

const _: () = {
    use gristmill_core::membership::Record;
    fn new(
        member: gristmill::membership::Member,
        incarnation: gristmill::membership::Incarnation,
        stage: gristmill_core::membership::Stage,
    ) {
        type_of(&Record::new(member, incarnation, stage)).is::<Record>();
    }
    fn claimed(this: &Record, verdict: gristmill_core::membership::Verdict, by: gristmill::membership::MemberId) {
        type_of(&Record::claimed(this, verdict, by)).is::<Record>();
    }
    fn rewritten(
        this: &Record,
        stage: gristmill_core::membership::Stage,
        incarnation: gristmill::membership::Incarnation,
    ) {
        type_of(&Record::rewritten(this, stage, incarnation)).is::<Record>();
    }
    fn own_part(this: &Record) {
        type_of(&Record::own_part(this)).is::<Record>();
    }
    fn id(this: &Record) {
        type_of(&Record::id(this)).is::<gristmill::membership::MemberId>();
    }
    fn member(this: &Record) {
        type_of(&Record::member(this)).is::<&gristmill::membership::Member>();
    }
    fn incarnation(this: &Record) {
        type_of(&Record::incarnation(this)).is::<gristmill::membership::Incarnation>();
    }
    fn stage(this: &Record) {
        type_of(&Record::stage(this)).is::<gristmill_core::membership::Stage>();
    }
    fn claim(this: &Record) {
        type_of(&Record::claim(this)).is::<Option<&gristmill_core::membership::Claim>>();
    }
    fn accusers(this: &Record) {
        type_of(&Record::accusers(this)).is::<&[gristmill::membership::MemberId]>();
    }
    fn status(this: &Record) {
        type_of(&Record::status(this)).is::<gristmill::membership::MemberStatus>();
    }
    fn is_gone(this: &Record) {
        type_of(&Record::is_gone(this)).is::<bool>();
    }
    fn is_active(this: &Record) {
        type_of(&Record::is_active(this)).is::<bool>();
    }
    fn merged(this: &Record, other: &Record) {
        type_of(&Record::merged(this, other)).is::<Option<Record>>();
    }
};

const _: () = {
    use gristmill_core::Outbox;
    fn new<Effect, Event>() {
        type_of(&Outbox::<Effect, Event>::new()).is::<Outbox<Effect, Event>>();
    }
    fn effect<Effect, Event>(this: &mut Outbox<Effect, Event>, effect: Effect) {
        type_of(&Outbox::<Effect, Event>::effect(this, effect)).is::<()>();
    }
    fn event<Effect, Event>(this: &mut Outbox<Effect, Event>, event: Event) {
        type_of(&Outbox::<Effect, Event>::event(this, event)).is::<()>();
    }
    fn drain_effects<Effect, Event>(this: &mut Outbox<Effect, Event>) -> impl Iterator<Item = Effect> + '_ {
        Outbox::<Effect, Event>::drain_effects(this)
    }
    fn drain_events<Effect, Event>(this: &mut Outbox<Effect, Event>) -> impl Iterator<Item = Event> + '_ {
        Outbox::<Effect, Event>::drain_events(this)
    }
    fn is_empty<Effect, Event>(this: &Outbox<Effect, Event>) {
        type_of(&Outbox::<Effect, Event>::is_empty(this)).is::<bool>();
    }
};

const _: () = {
    use gristmill_core::RequestId;
    fn new(value: u64) {
        type_of(&RequestId::new(value)).is::<RequestId>();
    }
    fn get(this: RequestId) {
        type_of(&RequestId::get(this)).is::<u64>();
    }
    fn next(this: RequestId) {
        type_of(&RequestId::next(this)).is::<RequestId>();
    }
};

const _: () = {
    use gristmill_core::placement::Location;
    fn public_fields(this: &Location) {
        type_of(&this.member).is::<gristmill::membership::MemberId>();
        type_of(&this.activation).is::<gristmill::hosting::ActivationId>();
        type_of(&this.epoch).is::<gristmill::hosting::ActivationEpoch>();
    }
    fn to_pid(this: &Location, address: &gristmill::network::Address) {
        type_of(&Location::to_pid(this, address)).is::<gristmill_messages::actor::Pid>();
    }
};

const _: () = {
    use gristmill_core::placement::activations::Activations;
    fn new(
        config: gristmill_core::placement::activations::Config,
        me: gristmill::membership::MemberId,
        since_1970: std::time::Duration,
    ) {
        type_of(&Activations::new(config, me, since_1970)).is::<Activations>();
    }
    fn handle(
        this: &mut Activations,
        now: gristmill::membership::Timestamp,
        input: gristmill_core::placement::activations::Input,
        out: &mut gristmill_core::Outbox<
            gristmill_core::placement::activations::Effect,
            gristmill_core::placement::activations::Event,
        >,
    ) {
        type_of(&Activations::handle(this, now, input, out)).is::<()>();
    }
    fn of_identity(this: &Activations, identity: &gristmill::ClusterIdentity) {
        type_of(&Activations::of_identity(this, identity)).is::<Option<gristmill::hosting::ActivationId>>();
    }
    fn len(this: &Activations) {
        type_of(&Activations::len(this)).is::<usize>();
    }
    fn serves(this: &Activations) {
        type_of(&Activations::serves(this)).is::<bool>();
    }
    fn held(this: &Activations) {
        type_of(&Activations::held(this)).is::<usize>();
    }
    fn is_empty(this: &Activations) {
        type_of(&Activations::is_empty(this)).is::<bool>();
    }
    fn started(this: &Activations) -> impl Iterator<Item = (&gristmill::calls::KindName, usize)> {
        Activations::started(this)
    }
    fn topology(this: &Activations) {
        type_of(&Activations::topology(this)).is::<gristmill::membership::TopologyHash>();
    }
    fn clock(this: &Activations) {
        type_of(&Activations::clock(this)).is::<gristmill::hosting::ActivationEpoch>();
    }
    fn check_invariants(this: &Activations) {
        type_of(&Activations::check_invariants(this)).is::<()>();
    }
};

const _: () = {
    use gristmill_core::placement::activations::Config;
    fn public_fields(this: &Config) {
        type_of(&this.drain_timeout).is::<std::time::Duration>();
        type_of(&this.max_waiters).is::<usize>();
        type_of(&this.max_activations).is::<usize>();
    }
    fn lan() {
        type_of(&Config::lan()).is::<Config>();
    }
};

const _: () = {
    use gristmill_core::placement::activations::Effect;
    fn public_fields(this: &Effect) {
        if let Effect::Spawn(field_0, field_1) = this {
            type_of(field_0).is::<gristmill_core::placement::Location>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
        }
        if let Effect::Answer(field_0, field_1) = this {
            type_of(field_0).is::<gristmill_core::RequestId>();
            type_of(field_1).is::<Result<gristmill_core::placement::Location, gristmill::calls::Unresolved>>();
        }
        if let Effect::AskConfirmation(field_0) = this {
            type_of(field_0).is::<gristmill::membership::MemberId>();
        }
        if let Effect::Confirm(field_0, field_1) = this {
            type_of(field_0).is::<gristmill_core::RequestId>();
            type_of(field_1).is::<gristmill_core::placement::Confirmation>();
        }
        if let Effect::Drain(field_0, field_1) = this {
            type_of(field_0).is::<gristmill::hosting::ActivationId>();
            type_of(field_1).is::<gristmill::hosting::DeactivationReason>();
        }
        if let Effect::Stop(field_0) = this {
            type_of(field_0).is::<gristmill::hosting::ActivationId>();
        }
        if let Effect::Announce(field_0, field_1, field_2) = this {
            type_of(field_0).is::<gristmill_core::placement::Location>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
            type_of(field_2).is::<gristmill::hosting::DeactivationReason>();
        }
        if let Effect::SetTimer(field_0) = this {
            type_of(field_0).is::<gristmill_core::alarm::SetTimer>();
        }
    }
};

const _: () = {
    use gristmill_core::placement::activations::Event;
    fn public_fields(this: &Event) {
        if let Event::Started(field_0, field_1) = this {
            type_of(field_0).is::<gristmill_core::placement::Location>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
        }
        if let Event::NotStarted(field_0, field_1, field_2) = this {
            type_of(field_0).is::<gristmill::hosting::ActivationId>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
            type_of(field_2).is::<gristmill::calls::Unresolved>();
        }
        if let Event::Terminated(field_0, field_1, field_2) = this {
            type_of(field_0).is::<gristmill_core::placement::Location>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
            type_of(field_2).is::<gristmill::hosting::DeactivationReason>();
        }
        if let Event::Waiting { identities, members, after, .. } = this {
            type_of(identities).is::<usize>();
            type_of(members).is::<Vec<gristmill::membership::MemberId>>();
            type_of(after).is::<std::time::Duration>();
        }
        if let Event::Drained(field_0) = this {
            type_of(field_0).is::<usize>();
        }
    }
};

const _: () = {
    use gristmill_core::placement::activations::Input;
    fn public_fields(this: &Input) {
        if let Input::TopologyChanged(field_0) = this {
            type_of(field_0).is::<std::sync::Arc<gristmill_core::placement::Rendezvous>>();
        }
        if let Input::Requested(field_0, field_1) = this {
            type_of(field_0).is::<gristmill_core::RequestId>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
        }
        if let Input::RequestedEarly(field_0, field_1) = this {
            type_of(field_0).is::<gristmill_core::RequestId>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
        }
        if let Input::Withdrawn(field_0, field_1) = this {
            type_of(field_0).is::<gristmill_core::RequestId>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
        }
        if let Input::ConfirmationRequested(field_0, field_1, field_2, field_3) = this {
            type_of(field_0).is::<gristmill_core::RequestId>();
            type_of(field_1).is::<gristmill::membership::MemberId>();
            type_of(field_2).is::<gristmill::membership::TopologyHash>();
            type_of(field_3).is::<gristmill::hosting::ActivationEpoch>();
        }
        if let Input::Confirmed(field_0, field_1) = this {
            type_of(field_0).is::<gristmill::membership::MemberId>();
            type_of(field_1).is::<gristmill_core::placement::Confirmation>();
        }
        if let Input::EndedElsewhere(field_0, field_1, field_2, field_3) = this {
            type_of(field_0).is::<gristmill::membership::MemberId>();
            type_of(field_1).is::<u64>();
            type_of(field_2).is::<gristmill::hosting::ActivationId>();
            type_of(field_3).is::<gristmill::hosting::ActivationEpoch>();
        }
        if let Input::Activated(field_0) = this {
            type_of(field_0).is::<gristmill::hosting::ActivationId>();
        }
        if let Input::ActivationFailed(field_0, field_1) = this {
            type_of(field_0).is::<gristmill::hosting::ActivationId>();
            type_of(field_1).is::<gristmill::calls::Unresolved>();
        }
        if let Input::Ended(field_0, field_1) = this {
            type_of(field_0).is::<gristmill::hosting::ActivationId>();
            type_of(field_1).is::<gristmill::hosting::DeactivationReason>();
        }
        if let Input::Deactivate(field_0, field_1) = this {
            type_of(field_0).is::<gristmill::hosting::ActivationId>();
            type_of(field_1).is::<gristmill::hosting::DeactivationReason>();
        }
        if let Input::ShutDown(field_0) = this {
            type_of(field_0).is::<std::time::Duration>();
        }
        if let Input::TimerFired(field_0) = this {
            type_of(field_0).is::<gristmill_core::alarm::TimerEpoch>();
        }
    }
};

const _: () = {
    use gristmill_core::placement::Confirmation;
    fn public_fields(this: &Confirmation) {
        type_of(&this.topology).is::<gristmill::membership::TopologyHash>();
        type_of(&this.running).is::<Vec<(u64, gristmill::hosting::ActivationId)>>();
        type_of(&this.clock).is::<gristmill::hosting::ActivationEpoch>();
    }
};

const _: () = {
    use gristmill_core::placement::pid_cache::Config;
    fn public_fields(this: &Config) {
        type_of(&this.max_waiters).is::<usize>();
        type_of(&this.max_lookups).is::<usize>();
    }
};

const _: () = {
    use gristmill_core::placement::pid_cache::Effect;
    fn public_fields(this: &Effect) {
        if let Effect::Resolve(field_0, field_1, field_2) = this {
            type_of(field_0).is::<gristmill_core::placement::pid_cache::LookupId>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
            type_of(field_2).is::<gristmill::membership::Member>();
        }
        if let Effect::Insert(field_0, field_1) = this {
            type_of(field_0).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
            type_of(field_1).is::<gristmill_core::placement::Location>();
        }
        if let Effect::Answer(field_0, field_1) = this {
            type_of(field_0).is::<gristmill_core::RequestId>();
            type_of(field_1).is::<Result<gristmill_core::placement::Location, gristmill::calls::Unresolved>>();
        }
    }
};

const _: () = {
    use gristmill_core::placement::pid_cache::Input;
    fn public_fields(this: &Input) {
        if let Input::TopologyChanged(field_0) = this {
            type_of(field_0).is::<std::sync::Arc<gristmill_core::placement::Rendezvous>>();
        }
        if let Input::Missed(field_0, field_1) = this {
            type_of(field_0).is::<gristmill_core::RequestId>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
        }
        if let Input::Withdrawn(field_0, field_1) = this {
            type_of(field_0).is::<gristmill_core::RequestId>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
        }
        if let Input::LookedUp(field_0, field_1, field_2) = this {
            type_of(field_0).is::<gristmill_core::placement::pid_cache::LookupId>();
            type_of(field_1).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
            type_of(field_2).is::<Result<gristmill_core::placement::Location, gristmill::calls::Unresolved>>();
        }
    }
};

const _: () = {
    use gristmill_core::placement::pid_cache::Lookups;
    fn new(config: gristmill_core::placement::pid_cache::Config) {
        type_of(&Lookups::new(config)).is::<Lookups>();
    }
    fn handle(
        this: &mut Lookups,
        input: gristmill_core::placement::pid_cache::Input,
        out: &mut gristmill_core::Outbox<gristmill_core::placement::pid_cache::Effect, std::convert::Infallible>,
    ) {
        type_of(&Lookups::handle(this, input, out)).is::<()>();
    }
};

const _: () = {
    use gristmill_core::placement::Rendezvous;
    fn new(topology: std::sync::Arc<gristmill::membership::Topology>) {
        type_of(&Rendezvous::new(topology)).is::<Rendezvous>();
    }
    fn topology(this: &Rendezvous) {
        type_of(&Rendezvous::topology(this)).is::<&std::sync::Arc<gristmill::membership::Topology>>();
    }
    fn owner(this: &Rendezvous, identity: &gristmill::ClusterIdentity) {
        type_of(&Rendezvous::owner(this, identity)).is::<Option<&gristmill::membership::Member>>();
    }
};

const _: () = {
    fn from_response(response: gristmill_messages::cluster::ActivationResponse) {
        type_of(&gristmill_core::placement::wire::from_response(response)).is::<Result<
            Result<gristmill_core::placement::Location, gristmill::calls::Unresolved>,
            gristmill::calls::InvalidId,
        >>();
    }
};

const _: () = {
    fn from_terminated(message: gristmill_messages::cluster::ActivationTerminated) {
        type_of(&gristmill_core::placement::wire::from_terminated(message)).is::<Result<
            (
                gristmill_core::placement::Location,
                gristmill::ClusterIdentity,
                gristmill::hosting::DeactivationReason,
                gristmill::hosting::ActivationEpoch,
            ),
            gristmill::calls::InvalidId,
        >>();
    }
};

const _: () = {
    fn to_response(
        answer: &Result<gristmill_core::placement::Location, gristmill::calls::Unresolved>,
        address: &gristmill::network::Address,
        topology: gristmill::membership::TopologyHash,
    ) {
        type_of(&gristmill_core::placement::wire::to_response(answer, address, topology))
            .is::<gristmill_messages::cluster::ActivationResponse>();
    }
};

const _: () = {
    fn to_terminated(
        location: gristmill_core::placement::Location,
        identity: &gristmill::ClusterIdentity,
        reason: gristmill::hosting::DeactivationReason,
        address: &gristmill::network::Address,
        clock: gristmill::hosting::ActivationEpoch,
    ) {
        type_of(&gristmill_core::placement::wire::to_terminated(location, identity, reason, address, clock))
            .is::<gristmill_messages::cluster::ActivationTerminated>();
    }
};

const _: () = {
    use gristmill_core::request::Effect;
    fn public_fields(this: &Effect) {
        if let Effect::Retry { after, refresh, .. } = this {
            type_of(after).is::<std::time::Duration>();
            type_of(refresh).is::<bool>();
        }
        if let Effect::GiveUp(field_0) = this {
            type_of(field_0).is::<gristmill_core::request::Failure>();
        }
    }
};

const _: () = {
    use gristmill_core::request::Failure;
    fn public_fields(this: &Failure) {
        if let Failure::NotDelivered(field_0, field_1) = this {
            type_of(field_0).is::<gristmill::calls::NotDeliveredReason>();
            type_of(field_1).is::<String>();
        }
        if let Failure::Unresolved(field_0) = this {
            type_of(field_0).is::<gristmill::calls::Unresolved>();
        }
        if let Failure::UnknownOutcome(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let Failure::DeadlinePassed { sent, .. } = this {
            type_of(sent).is::<bool>();
        }
    }
};

const _: () = {
    use gristmill_core::request::Request;
    fn new(deadline: gristmill::membership::Timestamp, policy: gristmill::timing::RetryPolicy, idempotent: bool) {
        type_of(&Request::new(deadline, policy, idempotent)).is::<Request>();
    }
    fn attempts(this: &Request) {
        type_of(&Request::attempts(this)).is::<u32>();
    }
    fn maybe_ran(this: &Request) {
        type_of(&Request::maybe_ran(this)).is::<Option<gristmill_core::request::Failure>>();
    }
    fn handle(
        this: &mut Request,
        now: gristmill::membership::Timestamp,
        failure: gristmill_core::request::Failure,
        random: u64,
        may_add_load: impl FnOnce() -> bool,
    ) {
        type_of(&Request::handle(this, now, failure, random, may_add_load)).is::<gristmill_core::request::Effect>();
    }
};

const _: () = {
    use gristmill_core::request::RetryBudget;
    fn withdraw(this: &mut RetryBudget, now: gristmill::membership::Timestamp, requests: u64) {
        type_of(&RetryBudget::withdraw(this, now, requests)).is::<bool>();
    }
};

const _: () = {
    use gristmill_core::session::Nonce;
    fn new(bytes: [u8; 16]) {
        type_of(&Nonce::new(bytes)).is::<Nonce>();
    }
};

const _: () = {
    use gristmill_core::session::Effect;
    fn public_fields(this: &Effect) {
        if let Effect::Send(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::frame::MessageType>();
        }
        if let Effect::Admit(field_0) = this {
            type_of(field_0).is::<gristmill_transport::Peer>();
        }
    }
};

const _: () = {
    use gristmill_core::session::Event;
    fn public_fields(this: &Event) {
        if let Event::Established(field_0) = this {
            type_of(field_0).is::<gristmill_transport::Peer>();
        }
        if let Event::Refused(field_0) = this {
            type_of(field_0).is::<gristmill_transport::Refusal>();
        }
        if let Event::RefusedByPeer(field_0) = this {
            type_of(field_0).is::<gristmill_transport::Refusal>();
        }
        if let Event::MetAnother(field_0) = this {
            type_of(field_0).is::<gristmill_transport::Peer>();
        }
    }
};

const _: () = {
    use gristmill_core::session::Handshake;
    fn initiator(
        local: gristmill_transport::LocalPeer,
        lane: gristmill_transport::Lane,
        expected: Option<gristmill::membership::MemberId>,
        nonce: gristmill_core::session::Nonce,
    ) {
        type_of(&Handshake::initiator(local, lane, expected, nonce)).is::<Handshake>();
    }
    fn acceptor(local: gristmill_transport::LocalPeer, nonce: gristmill_core::session::Nonce) {
        type_of(&Handshake::acceptor(local, nonce)).is::<Handshake>();
    }
    fn handle(
        this: &mut Handshake,
        input: gristmill_core::session::Input,
        out: &mut gristmill_core::Outbox<gristmill_core::session::Effect, gristmill_core::session::Event>,
    ) {
        type_of(&Handshake::handle(this, input, out)).is::<()>();
    }
};

const _: () = {
    use gristmill_core::session::Input;
    fn public_fields(this: &Input) {
        if let Input::Received(field_0) = this {
            type_of(field_0).is::<Option<gristmill_messages::remote::frame::MessageType>>();
        }
        if let Input::Admission(field_0) = this {
            type_of(field_0).is::<Result<(), gristmill_transport::Refusal>>();
        }
        if let Input::Refuse(field_0) = this {
            type_of(field_0).is::<gristmill_transport::Refusal>();
        }
    }
};

const _: () = {
    use gristmill_core::session::Channel;
    fn public_fields(this: &Channel) {
        type_of(&this.binding).is::<[u8; 32]>();
        type_of(&this.certificate).is::<Option<Result<(), String>>>();
    }
};

const _: () = {
    use gristmill_core::session::Opening;
    fn initiator(
        local: gristmill_transport::LocalPeer,
        policy: &gristmill_core::session::Policy,
        lane: gristmill_transport::Lane,
        expected: Option<gristmill::membership::MemberId>,
        nonce: gristmill_core::session::Nonce,
    ) {
        type_of(&Opening::initiator(local, policy, lane, expected, nonce)).is::<Opening>();
    }
    fn acceptor(
        local: gristmill_transport::LocalPeer,
        policy: &gristmill_core::session::Policy,
        nonce: gristmill_core::session::Nonce,
    ) {
        type_of(&Opening::acceptor(local, policy, nonce)).is::<Opening>();
    }
    fn is_initiator(this: &Opening) {
        type_of(&Opening::is_initiator(this)).is::<bool>();
    }
    fn wants_tls(this: &Opening) {
        type_of(&Opening::wants_tls(this)).is::<bool>();
    }
    fn handle(
        this: &mut Opening,
        input: gristmill_core::session::Input,
        out: &mut gristmill_core::Outbox<gristmill_core::session::Effect, gristmill_core::session::Event>,
    ) {
        type_of(&Opening::handle(this, input, out)).is::<()>();
    }
    fn encrypted(
        this: &mut Opening,
        channel: gristmill_core::session::Channel,
        out: &mut gristmill_core::Outbox<gristmill_core::session::Effect, gristmill_core::session::Event>,
    ) {
        type_of(&Opening::encrypted(this, channel, out)).is::<()>();
    }
};

const _: () = {
    use gristmill_core::session::Policy;
    fn public_fields(this: &Policy) {
        type_of(&this.former_secret).is::<gristmill::network::Secret>();
        type_of(&this.has_certificate).is::<bool>();
        type_of(&this.requires_encryption).is::<bool>();
    }
};

const _: () = {
    use gristmill_core::topic::Answer;
    fn public_fields(this: &Answer) {
        if let Answer::Published(field_0) = this {
            type_of(field_0).is::<gristmill::pubsub::PublishReceipt>();
        }
    }
};

const _: () = {
    use gristmill_core::topic::Effect;
    fn public_fields(this: &Effect) {
        if let Effect::Deliver { publication, subscriber, .. } = this {
            type_of(publication).is::<gristmill_core::RequestId>();
            type_of(subscriber).is::<gristmill::pubsub::Subscriber>();
        }
        if let Effect::Answer { request, answer, .. } = this {
            type_of(request).is::<gristmill_core::RequestId>();
            type_of(answer).is::<gristmill_core::topic::Answer>();
        }
        if let Effect::SetTimer(field_0) = this {
            type_of(field_0).is::<gristmill_core::alarm::SetTimer>();
        }
    }
};

const _: () = {
    use gristmill_core::topic::Event;
    fn public_fields(this: &Event) {
        if let Event::Subscribed(field_0) = this {
            type_of(field_0).is::<gristmill::pubsub::Subscriber>();
        }
        if let Event::Unsubscribed(field_0, field_1) = this {
            type_of(field_0).is::<gristmill::pubsub::Subscriber>();
            type_of(field_1).is::<gristmill_core::topic::UnsubscribeReason>();
        }
    }
};

const _: () = {
    use gristmill_core::topic::Input;
    fn public_fields(this: &Input) {
        if let Input::Subscribe { request, subscriber, .. } = this {
            type_of(request).is::<gristmill_core::RequestId>();
            type_of(subscriber).is::<gristmill::pubsub::Subscriber>();
        }
        if let Input::Unsubscribe { request, subscriber, .. } = this {
            type_of(request).is::<gristmill_core::RequestId>();
            type_of(subscriber).is::<gristmill::pubsub::Subscriber>();
        }
        if let Input::Publish { publication, .. } = this {
            type_of(publication).is::<gristmill_core::RequestId>();
        }
        if let Input::Delivered { publication, subscriber, status, .. } = this {
            type_of(publication).is::<gristmill_core::RequestId>();
            type_of(subscriber).is::<gristmill::pubsub::Subscriber>();
            type_of(status).is::<gristmill::pubsub::DeliveryStatus>();
        }
        if let Input::MemberGone(field_0) = this {
            type_of(field_0).is::<gristmill::membership::MemberId>();
        }
        if let Input::TimerFired(field_0) = this {
            type_of(field_0).is::<gristmill_core::alarm::TimerEpoch>();
        }
    }
};

const _: () = {
    use gristmill_core::topic::Topic;
    fn new(config: gristmill_core::topic::Config) {
        type_of(&Topic::new(config)).is::<Topic>();
    }
    fn handle(
        this: &mut Topic,
        now: gristmill::membership::Timestamp,
        input: gristmill_core::topic::Input,
        out: &mut gristmill_core::Outbox<gristmill_core::topic::Effect, gristmill_core::topic::Event>,
    ) {
        type_of(&Topic::handle(this, now, input, out)).is::<()>();
    }
    fn subscribers(this: &Topic) -> impl Iterator<Item = &gristmill::pubsub::Subscriber> {
        Topic::subscribers(this)
    }
    fn is_idle(this: &Topic) {
        type_of(&Topic::is_idle(this)).is::<bool>();
    }
    fn check_invariants(this: &Topic) {
        type_of(&Topic::check_invariants(this)).is::<()>();
    }
};

const _: () = {
    use gristmill_core::topic::Config;
    fn public_fields(this: &Config) {
        type_of(&this.lease).is::<std::time::Duration>();
        type_of(&this.delivery_timeout).is::<std::time::Duration>();
        type_of(&this.max_subscribers).is::<usize>();
        type_of(&this.max_publications).is::<usize>();
    }
    fn lan() {
        type_of(&Config::lan()).is::<Config>();
    }
};
