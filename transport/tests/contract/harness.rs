//! Two nodes on either network, and a raw peer that writes frames directly.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use gristmill_core::Outbox;
use gristmill_core::session::{Effect, Event, Handshake, Input, LocalPeer, Nonce, Secret};
use gristmill_messages::remote::{Lane, Response, SystemActor, frame::MessageType, response};
use gristmill_messages::{ClusterIdentity, MemberId};
use gristmill_support::wait::Wait;
use gristmill_transport::frame::{Decoder, Frame, encode};
use gristmill_transport::*;
use prost::Message as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

pub(crate) const ALICE: MemberId = MemberId::new(0xa);
pub(crate) const BOB: MemberId = MemberId::new(0xb);

/// A generous timeout that only a failing test reaches.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
pub(crate) const WAIT: Wait = Wait::up_to(TIMEOUT).every(Duration::from_millis(1));

#[derive(Clone)]
pub(crate) enum Net {
    Tcp,
    Memory(MemoryNetwork),
}

impl Net {
    pub(crate) fn host(&self, name: &str) -> Box<dyn Network> {
        match self {
            Self::Tcp => Box::new(TcpNetwork::new()),
            Self::Memory(network) => Box::new(network.host(name)),
        }
    }

    pub(crate) async fn listen(&self, name: &str) -> Box<dyn Listener> {
        let host = if matches!(self, Self::Tcp) { "127.0.0.1" } else { name };
        self.host(name).listen(&format!("{host}:0")).await.unwrap()
    }
}

pub(crate) fn soon() -> Instant {
    Instant::now() + TIMEOUT
}

pub(crate) fn within(milliseconds: u64) -> Instant {
    Instant::now() + Duration::from_millis(milliseconds)
}

pub(crate) async fn in_time<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.expect("timed out")
}

pub(crate) fn request(message: &str, data: impl Into<Bytes>) -> Request {
    Request {
        target: Target::System(SystemActor::Gossip),
        message: message.into(),
        data: data.into().into(),
        context: None,
    }
}

/// Spawns a call in its own task.
pub(crate) fn call(
    connection: &Connection,
    request: Request,
    deadline: Instant,
) -> JoinHandle<Result<Outcome, CallError>> {
    let connection = connection.clone();
    tokio::spawn(async move { connection.call(request, deadline).await })
}

enum Seen {
    Connected(Connection),
    Request(String, Bytes),
    Held(IncomingRequest),
    Grain(ClusterIdentity),
    Disconnected(CloseReason),
}

/// A handler that acts on the name of each message, and reports its events to the test.
pub(crate) struct Script(mpsc::UnboundedSender<Seen>);

impl Handler for Script {
    fn request(&self, _: &Peer, request: IncomingRequest) {
        let name = request.message.to_string();
        match name.as_str() {
            "hold" => return drop(self.0.send(Seen::Held(request))),
            "panic" => panic!("deliberate panic"),
            _ => {}
        }
        let IncomingRequest { message, data, responder, .. } = request;
        let _ = self.0.send(Seen::Request(name.clone(), (&data).into()));
        match name.as_str() {
            "echo" => responder.respond(Outcome::Response { message, data }),
            "drop" => drop(responder),
            "grow" => responder.respond(Outcome::Response { message, data: data.repeat(2).into() }),
            "reject" => {
                let message = String::from_utf8(data.to_vec()).unwrap();
                responder.respond(Outcome::Rejected { code: "no".into(), message, details: [].into() });
            }
            _ => {}
        }
    }

    fn tell(&self, peer: &Peer, request: IncomingRequest, grain: &[u8]) {
        let _ = self.0.send(Seen::Grain(ClusterIdentity::decode(grain).unwrap()));
        self.request(peer, request);
    }

    fn connected(&self, connection: &Connection) {
        let _ = self.0.send(Seen::Connected(connection.clone()));
    }

    fn disconnected(&self, _: &Peer, reason: &CloseReason) {
        let _ = self.0.send(Seen::Disconnected(reason.clone()));
    }
}

/// The events of a node, as the test observes them.
pub(crate) struct Watch(Mutex<mpsc::UnboundedReceiver<Seen>>);

impl Watch {
    async fn next<T>(&self, pick: impl Fn(Seen) -> Option<T>) -> T {
        loop {
            let seen = in_time(self.0.lock().await.recv()).await.expect("the node is gone");
            if let Some(picked) = pick(seen) {
                return picked;
            }
        }
    }

    pub(crate) async fn connected(&self) -> Connection {
        self.next(|seen| if let Seen::Connected(connection) = seen { Some(connection) } else { None }).await
    }

    pub(crate) async fn held(&self) -> IncomingRequest {
        self.next(|seen| if let Seen::Held(request) = seen { Some(request) } else { None }).await
    }

    pub(crate) async fn grain(&self) -> ClusterIdentity {
        self.next(|seen| if let Seen::Grain(grain) = seen { Some(grain) } else { None }).await
    }

    pub(crate) async fn disconnected(&self) -> CloseReason {
        self.next(|seen| if let Seen::Disconnected(reason) = seen { Some(reason) } else { None }).await
    }

    pub(crate) async fn request(&self) -> (String, Bytes) {
        self.next(|seen| if let Seen::Request(name, data) = seen { Some((name, data)) } else { None }).await
    }
}

pub(crate) fn script() -> (Arc<Script>, Watch) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (Arc::new(Script(sender)), Watch(Mutex::new(receiver)))
}

pub(crate) fn peer(member: MemberId) -> LocalPeer {
    LocalPeer { cluster: "shop".into(), member, address: None, secret: Secret::new(b"mellon") }
}

pub(crate) fn local(member: MemberId, config: &TransportConfig) -> Local {
    Local::new(peer(member), config.clone()).unwrap()
}

/// The node that listens.
pub(crate) struct Bob {
    pub(crate) net: Net,
    pub(crate) acceptor: Acceptor,
    pub(crate) address: String,
    pub(crate) watch: Watch,
    pub(crate) config: TransportConfig,
}

impl Bob {
    pub(crate) async fn start(net: &Net, config: TransportConfig) -> Self {
        Self::listening(net, config, net.listen("bob").await)
    }

    pub(crate) fn listening(net: &Net, config: TransportConfig, listener: Box<dyn Listener>) -> Self {
        Self::with(net, local(BOB, &config), listener)
    }

    pub(crate) fn with(net: &Net, local: Local, listener: Box<dyn Listener>) -> Self {
        let (handler, watch) = script();
        let config = local.config().clone();
        let acceptor = Acceptor::start(listener, local, handler);
        let address = acceptor.address().to_string();
        Self { net: net.clone(), acceptor, address, watch, config }
    }

    pub(crate) async fn dial_as(&self, local: &Local) -> (Result<Connection, ConnectError>, Watch) {
        let (handler, watch) = script();
        let network = self.net.host("alice");
        (in_time(dial(&*network, &self.address, Lane::Data, None, local, handler)).await, watch)
    }

    pub(crate) async fn dial(&self) -> (Connection, Watch) {
        let (connection, watch) = self.dial_as(&local(ALICE, &self.config)).await;
        (connection.unwrap(), watch)
    }

    /// Asserts that another connection works.
    pub(crate) async fn assert_serves(&self) {
        let (connection, _watch) = self.dial().await;
        assert_echoes(&connection).await;
        connection.close("done");
        connection.closed().await;
    }

    pub(crate) async fn connect_raw(&self) -> Raw {
        Raw(in_time(self.net.host("alice").connect(&self.address)).await.unwrap(), Decoder::new(1 << 24))
    }

    /// A raw peer after its handshake, and Bob's connection to it.
    pub(crate) async fn raw(&self) -> (Raw, Connection) {
        let mut raw = self.connect_raw().await;
        raw.handshake().await;
        (raw, self.watch.connected().await)
    }
}

pub(crate) async fn assert_echoes(connection: &Connection) {
    let outcome = in_time(connection.call(request("echo", "ping"), soon())).await.unwrap();
    assert!(matches!(&outcome, Outcome::Response { data, .. } if **data == *b"ping"), "{outcome:?}");
}

/// A protocol 4 peer whose frames the test controls.
pub(crate) struct Raw(pub(crate) Stream, Decoder);

impl Raw {
    pub(crate) async fn write(&mut self, bytes: &[u8]) {
        in_time(self.0.writer.write_all(bytes)).await.unwrap();
    }

    pub(crate) async fn send(&mut self, frame: impl Into<Frame>) {
        let mut bytes = BytesMut::new();
        encode(&frame.into(), 1 << 24, &mut bytes).unwrap();
        self.write(&bytes).await;
    }

    /// Reads part of the next frame, which proves that the peer has started writing it.
    pub(crate) async fn part_of_a_frame(&mut self) {
        assert!(in_time(self.0.reader.read_buf(self.1.buffer())).await.unwrap() > 0);
    }

    /// Returns the next frame undecoded and without its length prefix, or `None` at the end of the stream.
    pub(crate) async fn bytes_of_a_frame(&mut self) -> Option<Bytes> {
        loop {
            let buffer = self.1.buffer();
            if let Some(length) = buffer.first_chunk().map(|length| u32::from_be_bytes(*length) as usize)
                && buffer.len() >= 4 + length
            {
                return Some(buffer.split_to(4 + length).split_off(4).freeze());
            }
            if !matches!(in_time(self.0.reader.read_buf(buffer)).await, Ok(1..)) {
                return None;
            }
        }
    }

    /// `None` at the end of the stream.
    pub(crate) async fn frame(&mut self) -> Option<Frame> {
        loop {
            let frame = self.1.next_frame().unwrap();
            let parts = self.1.parts_read();
            if parts > 0 {
                self.send(Frame::PartsRead(parts)).await;
            }
            if frame.is_some() {
                return frame;
            }
            match in_time(self.0.reader.read_buf(self.1.buffer())).await {
                Ok(0) | Err(_) => return None,
                Ok(_) => {}
            }
        }
    }

    /// Reads the last frames. Returns the ids of the calls that were refused unread, and the close reason.
    pub(crate) async fn last_frames(&mut self) -> (Vec<u64>, String) {
        let mut refused = Vec::new();
        loop {
            match self.frame().await {
                Some(Frame::Other(MessageType::Response(Response {
                    request_id,
                    outcome: Some(response::Outcome::NotDelivered(_)),
                }))) => refused.push(request_id),
                Some(Frame::Other(MessageType::DisconnectRequest(last_frames))) => {
                    return (refused, last_frames.reason);
                }
                other => panic!("{other:?}"),
            }
        }
    }

    async fn handshake(&mut self) {
        let mut handshake = Handshake::initiator(peer(ALICE), Lane::Data, None, Nonce::new([7; 16]));
        let mut out = Outbox::new();
        let mut input = Input::Start;
        loop {
            handshake.handle(input, &mut out);
            for effect in out.drain_effects() {
                let Effect::Send(message) = effect else { panic!("{effect:?}") };
                self.send(message).await;
            }
            match out.drain_events().next() {
                Some(Event::Established(_)) => return,
                Some(event) => panic!("{event:?}"),
                None => match self.frame().await {
                    Some(Frame::Other(message)) => input = Input::Received(Some(message)),
                    other => panic!("{other:?}"),
                },
            }
        }
    }
}
