//! `gristmill-transport`.

use crate::type_of;

const _: () = {
    use gristmill_transport::LocalPeer;
    fn public_fields(this: &LocalPeer) {
        type_of(&this.cluster).is::<String>();
        type_of(&this.member).is::<gristmill::membership::MemberId>();
        type_of(&this.address).is::<Option<gristmill::network::Address>>();
        type_of(&this.secret).is::<gristmill::network::Secret>();
    }
};

const _: () = {
    use gristmill_transport::Peer;
    fn public_fields(this: &Peer) {
        type_of(&this.member).is::<gristmill::membership::MemberId>();
        type_of(&this.address).is::<Option<gristmill::network::Address>>();
        type_of(&this.lane).is::<gristmill_transport::Lane>();
        type_of(&this.version).is::<u32>();
    }
};

const _: () = {
    use gristmill_transport::Refusal;
    fn public_fields(this: &Refusal) {
        type_of(&this.kind).is::<gristmill_transport::RefusalKind>();
        type_of(&this.detail).is::<String>();
    }
    fn new(kind: gristmill_transport::RefusalKind, detail: impl std::fmt::Display) {
        type_of(&Refusal::new(kind, detail)).is::<Refusal>();
    }
};

const _: () = {
    use gristmill_transport::RefusalKind;
    fn is_permanent(this: RefusalKind) {
        type_of(&RefusalKind::is_permanent(this)).is::<bool>();
    }
};

const _: () = {
    use gristmill_transport::Lane;
    fn is_valid(value: i32) {
        type_of(&Lane::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&Lane::from_i32(value)).is::<Option<Lane>>();
    }
    fn as_str_name(this: &Lane) {
        type_of(&Lane::as_str_name(this)).is::<&'static str>();
    }
    fn from_str_name(value: &str) {
        type_of(&Lane::from_str_name(value)).is::<Option<Lane>>();
    }
};

const _: () = {
    use gristmill_transport::Acceptor;
    fn start(
        listener: Box<dyn gristmill::network::Listener>,
        local: gristmill_transport::Local,
        handler: std::sync::Arc<dyn gristmill_transport::Handler>,
    ) {
        type_of(&Acceptor::start(listener, local, handler)).is::<Acceptor>();
    }
    fn address(this: &Acceptor) {
        type_of(&Acceptor::address(this)).is::<&gristmill::network::Address>();
    }
    async fn shutdown(this: Acceptor, reason: &str) {
        type_of(&Acceptor::shutdown(this, reason).await).is::<()>();
    }
};

const _: () = {
    use gristmill_transport::Local;
    fn new(peer: gristmill_transport::LocalPeer, config: gristmill::network::TransportConfig) {
        type_of(&Local::new(peer, config)).is::<Result<Local, gristmill::network::InvalidTransportConfig>>();
    }
    fn with_security(
        peer: gristmill_transport::LocalPeer,
        config: gristmill::network::TransportConfig,
        security: gristmill_transport::Security,
    ) {
        type_of(&Local::with_security(peer, config, security))
            .is::<Result<Local, gristmill::network::InvalidTransportConfig>>();
    }
    fn certificate_problem(this: &Local) {
        type_of(&Local::certificate_problem(this)).is::<Option<String>>();
    }
    fn peer(this: &Local) {
        type_of(&Local::peer(this)).is::<&gristmill_transport::LocalPeer>();
    }
    fn config(this: &Local) {
        type_of(&Local::config(this)).is::<&gristmill::network::TransportConfig>();
    }
};

const _: () = {
    use gristmill_transport::Security;
    fn public_fields(this: &Security) {
        type_of(&this.former_secret).is::<gristmill::network::Secret>();
        type_of(&this.certificates).is::<Option<gristmill::network::Certificates>>();
        type_of(&this.requires_encryption).is::<bool>();
    }
};

const _: () = {
    use gristmill_transport::CallError;
    fn public_fields(this: &CallError) {
        if let CallError::NotSent { reason, .. } = this {
            type_of(reason).is::<gristmill_transport::CloseReason>();
        }
        if let CallError::ConnectionLost { reason, .. } = this {
            type_of(reason).is::<gristmill_transport::CloseReason>();
        }
        if let CallError::Expired { sent, .. } = this {
            type_of(sent).is::<bool>();
        }
        if let CallError::TooLarge { bytes, limit, .. } = this {
            type_of(bytes).is::<usize>();
            type_of(limit).is::<usize>();
        }
    }
};

const _: () = {
    use gristmill_transport::CloseReason;
    fn public_fields(this: &CloseReason) {
        if let CloseReason::Requested(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let CloseReason::ByPeer(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let CloseReason::Network(field_0) = this {
            type_of(field_0).is::<std::io::ErrorKind>();
        }
        if let CloseReason::Stalled(field_0) = this {
            type_of(field_0).is::<std::time::Duration>();
        }
        if let CloseReason::BadFrame(field_0) = this {
            type_of(field_0).is::<gristmill_transport::frame::FrameError>();
        }
    }
};

const _: () = {
    use gristmill_transport::Connection;
    fn peer(this: &Connection) {
        type_of(&Connection::peer(this)).is::<&gristmill_transport::Peer>();
    }
    async fn call(this: &Connection, request: gristmill_transport::Request, deadline: tokio::time::Instant) {
        type_of(&Connection::call(this, request, deadline).await)
            .is::<Result<gristmill_transport::Outcome, gristmill_transport::CallError>>();
    }
    async fn notify(this: &Connection, request: gristmill_transport::Request, deadline: tokio::time::Instant) {
        type_of(&Connection::notify(this, request, deadline).await).is::<Result<(), gristmill_transport::CallError>>();
    }
    async fn tell(
        this: &Connection,
        request: gristmill_transport::Request,
        grain: &[u8],
        deadline: tokio::time::Instant,
    ) {
        type_of(&Connection::tell(this, request, grain, deadline).await)
            .is::<Result<(), gristmill_transport::CallError>>();
    }
    fn try_send(
        this: &Connection,
        request: &gristmill_transport::Request,
        call: bool,
        deadline: tokio::time::Instant,
        now: tokio::time::Instant,
    ) {
        type_of(&Connection::try_send(this, request, call, deadline, now))
            .is::<Option<Result<Option<gristmill_transport::PendingCall>, gristmill_transport::CallError>>>();
    }
    fn try_tell(
        this: &Connection,
        request: &gristmill_transport::Request,
        grain: &[u8],
        time: Option<(tokio::time::Instant, tokio::time::Instant)>,
    ) {
        type_of(&Connection::try_tell(this, request, grain, time))
            .is::<Option<Result<(), gristmill_transport::CallError>>>();
    }
    fn close(this: &Connection, reason: impl Into<String>) {
        type_of(&Connection::close(this, reason)).is::<()>();
    }
    async fn closed(this: &Connection) {
        type_of(&Connection::closed(this).await).is::<gristmill_transport::CloseReason>();
    }
    fn is_closed(this: &Connection) {
        type_of(&Connection::is_closed(this)).is::<bool>();
    }
    fn pending_calls(this: &Connection) {
        type_of(&Connection::pending_calls(this)).is::<usize>();
    }
    fn open_requests(this: &Connection) {
        type_of(&Connection::open_requests(this)).is::<usize>();
    }
};

const _: () = {
    use gristmill_transport::Handler;
    fn request<This: Handler>(
        this: &This,
        peer: &gristmill_transport::Peer,
        request: gristmill_transport::IncomingRequest,
    ) {
        type_of(&This::request(this, peer, request)).is::<()>();
    }
    fn tell<This: Handler>(
        this: &This,
        peer: &gristmill_transport::Peer,
        request: gristmill_transport::IncomingRequest,
        grain: &[u8],
    ) {
        type_of(&This::tell(this, peer, request, grain)).is::<()>();
    }
    fn admit<This: Handler>(this: &This, peer: &gristmill_transport::Peer) {
        type_of(&This::admit(this, peer)).is::<Result<(), gristmill_transport::Refusal>>();
    }
    fn connected<This: Handler>(this: &This, connection: &gristmill_transport::Connection) {
        type_of(&This::connected(this, connection)).is::<()>();
    }
    fn refused<This: Handler>(this: &This, remote: &str, reason: &str) {
        type_of(&This::refused(this, remote, reason)).is::<()>();
    }
    fn disconnected<This: Handler>(
        this: &This,
        peer: &gristmill_transport::Peer,
        reason: &gristmill_transport::CloseReason,
    ) {
        type_of(&This::disconnected(this, peer, reason)).is::<()>();
    }
};

const _: () = {
    use gristmill_transport::IncomingRequest;
    fn public_fields(this: &IncomingRequest) {
        type_of(&this.target).is::<gristmill_transport::Target>();
        type_of(&this.message).is::<smol_str::SmolStr>();
        type_of(&this.data).is::<gristmill_messages::Payload>();
        type_of(&this.context).is::<Option<std::sync::Arc<gristmill_messages::remote::RequestContext>>>();
        type_of(&this.received).is::<tokio::time::Instant>();
        type_of(&this.timeout).is::<Option<std::time::Duration>>();
        type_of(&this.responder).is::<gristmill_transport::Responder>();
    }
};

const _: () = {
    use gristmill_transport::Responder;
    fn one_way() {
        type_of(&Responder::one_way()).is::<Responder>();
    }
    fn respond(this: Responder, outcome: gristmill_transport::Outcome) {
        type_of(&Responder::respond(this, outcome)).is::<()>();
    }
    fn is_cancelled(this: &Responder) {
        type_of(&Responder::is_cancelled(this)).is::<bool>();
    }
};

const _: () = {
    use gristmill_transport::ConnectError;
    fn public_fields(this: &ConnectError) {
        if let ConnectError::Unreachable { address, source, .. } = this {
            type_of(address).is::<String>();
            type_of(source).is::<std::io::Error>();
        }
        if let ConnectError::TimedOut { address, after, .. } = this {
            type_of(address).is::<String>();
            type_of(after).is::<std::time::Duration>();
        }
        if let ConnectError::Lost { address, source, .. } = this {
            type_of(address).is::<String>();
            type_of(source).is::<std::io::Error>();
        }
        if let ConnectError::MetAnother { address, met, .. } = this {
            type_of(address).is::<String>();
            type_of(met).is::<gristmill_transport::Peer>();
        }
        if let ConnectError::Refused { address, refusal, .. } = this {
            type_of(address).is::<String>();
            type_of(refusal).is::<gristmill_transport::Refusal>();
        }
        if let ConnectError::RefusedByPeer { address, refusal, .. } = this {
            type_of(address).is::<String>();
            type_of(refusal).is::<gristmill_transport::Refusal>();
        }
    }
    fn is_permanent(this: &ConnectError) {
        type_of(&ConnectError::is_permanent(this)).is::<bool>();
    }
};

const _: () = {
    async fn dial(
        network: &dyn gristmill::network::Network,
        address: &str,
        lane: gristmill_transport::Lane,
        expected: Option<gristmill::membership::MemberId>,
        local: &gristmill_transport::Local,
        handler: std::sync::Arc<dyn gristmill_transport::Handler>,
    ) {
        type_of(&gristmill_transport::dial(network, address, lane, expected, local, handler).await)
            .is::<Result<gristmill_transport::Connection, gristmill_transport::ConnectError>>();
    }
};

const _: () = {
    use gristmill_transport::frame::Frame;
    fn public_fields(this: &Frame) {
        if let Frame::Request { id, milliseconds, request, .. } = this {
            type_of(id).is::<u64>();
            type_of(milliseconds).is::<u32>();
            type_of(request).is::<gristmill_transport::Request>();
        }
        if let Frame::Reply { id, message, data, .. } = this {
            type_of(id).is::<u64>();
            type_of(message).is::<smol_str::SmolStr>();
            type_of(data).is::<gristmill_messages::Payload>();
        }
        if let Frame::PartsRead(field_0) = this {
            type_of(field_0).is::<u32>();
        }
        if let Frame::Other(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::frame::MessageType>();
        }
    }
};

const _: () = {
    use gristmill_transport::frame::FrameError;
    fn public_fields(this: &FrameError) {
        if let FrameError::TooLarge { claimed, limit, .. } = this {
            type_of(claimed).is::<usize>();
            type_of(limit).is::<usize>();
        }
        if let FrameError::Malformed(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
};

const _: () = {
    use gristmill_transport::frame::Decoder;
    fn new(limit: usize) {
        type_of(&Decoder::new(limit)).is::<Decoder>();
    }
    fn set_limit(this: &mut Decoder, limit: usize) {
        type_of(&Decoder::set_limit(this, limit)).is::<()>();
    }
    fn buffer(this: &mut Decoder) {
        type_of(&Decoder::buffer(this)).is::<&mut bytes::BytesMut>();
    }
    fn parts_read(this: &mut Decoder) {
        type_of(&Decoder::parts_read(this)).is::<u32>();
    }
    fn next_frame(this: &mut Decoder) {
        type_of(&Decoder::next_frame(this))
            .is::<Result<Option<gristmill_transport::frame::Frame>, gristmill_transport::frame::FrameError>>();
    }
};

const _: () = {
    fn encode(frame: &gristmill_transport::frame::Frame, limit: usize, out: &mut impl bytes::BufMut) {
        type_of(&gristmill_transport::frame::encode(frame, limit, out))
            .is::<Result<usize, gristmill_transport::frame::FrameError>>();
    }
};

const _: () = {
    use gristmill_transport::Outcome;
    fn public_fields(this: &Outcome) {
        if let Outcome::Response { message, data, .. } = this {
            type_of(message).is::<smol_str::SmolStr>();
            type_of(data).is::<gristmill_messages::Payload>();
        }
        if let Outcome::Rejected { code, message, details, .. } = this {
            type_of(code).is::<String>();
            type_of(message).is::<String>();
            type_of(details).is::<std::collections::BTreeMap<String, String>>();
        }
        if let Outcome::NotDelivered { reason, detail, .. } = this {
            type_of(reason).is::<gristmill_messages::remote::not_delivered::Reason>();
            type_of(detail).is::<String>();
        }
        if let Outcome::UnknownOutcome { detail, .. } = this {
            type_of(detail).is::<String>();
        }
    }
    fn not_delivered(reason: gristmill_messages::remote::not_delivered::Reason, detail: impl Into<String>) {
        type_of(&Outcome::not_delivered(reason, detail)).is::<Outcome>();
    }
    fn unknown(detail: impl Into<String>) {
        type_of(&Outcome::unknown(detail)).is::<Outcome>();
    }
};

const _: () = {
    use gristmill_transport::Request;
    fn public_fields(this: &Request) {
        type_of(&this.target).is::<gristmill_transport::Target>();
        type_of(&this.message).is::<smol_str::SmolStr>();
        type_of(&this.data).is::<gristmill_messages::Payload>();
        type_of(&this.context).is::<Option<std::sync::Arc<gristmill_messages::remote::RequestContext>>>();
    }
};

const _: () = {
    use gristmill_transport::Target;
    fn public_fields(this: &Target) {
        if let Target::Activation(field_0) = this {
            type_of(field_0).is::<gristmill::hosting::ActivationId>();
        }
        if let Target::System(field_0) = this {
            type_of(field_0).is::<gristmill_messages::remote::SystemActor>();
        }
    }
};
