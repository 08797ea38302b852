//! The simulated network: ordered byte streams that behave like the transport's TCP sockets.
//!
//! Like a kernel, it keeps accepting connections and data for a stalled process, and closes the connections of a
//! killed one.

// Pipes are indexed by numbers that this module assigns, and are never removed.
#![allow(clippy::indexing_slicing)]

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _};
use std::io::{self, ErrorKind};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use gristmill_messages::remote::frame::MessageType;
use gristmill_messages::remote::{Frame, Lane};
use prost::Message as _;
use tokio::io::ReadBuf;

use super::host::{Host, ProcessId};
use super::queue::Queue;
use super::random::Random;

/// The `TCP_USER_TIMEOUT` and the keep-alive time of the transport's sockets.
const DEAD_PEER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRANSMISSION_INTERVAL: Duration = Duration::from_millis(200);

/// The unread bytes beyond which a writer waits.
const WINDOW: usize = 1024 * 1024;

/// The first writes in each direction contain the nonces of the handshake, which no seed determines.
const HANDSHAKE_WRITES: u64 = 2;

#[derive(Debug)]
pub(super) struct Network {
    pipes: Vec<Pipe>,
    listeners: BTreeMap<Host, Listener>,
    /// By sender and receiver.
    cut_until: BTreeMap<(Host, Host), Duration>,
    /// By the host that connects and the one that listens, like `hung_until`.
    refused_until: BTreeMap<(Host, Host), Duration>,
    hung_until: BTreeMap<(Host, Host), Duration>,
    slow_until: BTreeMap<Host, Duration>,
    random: Random,
    pub(super) arrivals: Queue<Arrival>,
    /// A hash of all writes and their times.
    pub(super) trace: DefaultHasher,
}

/// One end of a connection. It writes to the pipe with this index, and reads from the pipe of its peer.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct SocketId(usize);

/// An event that may wake a process.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) process: ProcessId,
    socket: SocketId,
    kind: ArrivalKind,
}

#[derive(Debug)]
enum ArrivalKind {
    Segments,
    Timeout,
}

/// One direction of a connection.
#[derive(Debug)]
struct Pipe {
    sender: ProcessId,
    /// An arrival is queued for the first of these.
    in_flight: VecDeque<(Duration, Segment)>,
    received: BytesMut,
    unread: usize,
    writes: u64,
    /// Its sender has opened the connection, for the data lane.
    opens_data_lane: bool,
    /// It discards all further data without an error, like a stuck proxy.
    is_hung: bool,
    is_shut_down: bool,
    has_reader: bool,
    /// What the reader gets after `received`.
    end: Option<End>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Debug)]
enum Segment {
    Open,
    Data(Vec<u8>),
    End(End),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Closed,
    Reset,
}

#[derive(Debug)]
struct Listener {
    process: ProcessId,
    backlog: VecDeque<SocketId>,
    waker: Option<Waker>,
}

impl SocketId {
    const fn peer(self) -> Self {
        Self(self.0 ^ 1)
    }
}

// What processes call.
impl Network {
    pub(super) fn listen(&mut self, process: ProcessId) -> io::Result<()> {
        if self.listeners.contains_key(&process.host) {
            return Err(ErrorKind::AddrInUse.into());
        }
        self.listeners.insert(process.host, Listener { process, backlog: VecDeque::new(), waker: None });
        Ok(())
    }

    pub(super) fn stop_listening(&mut self, now: Duration, process: ProcessId) {
        let Some(listener) = self.listener(process) else { return };
        for socket in std::mem::take(&mut listener.backlog) {
            self.send(now, socket, Segment::End(End::Reset));
        }
        self.listeners.remove(&process.host);
    }

    pub(super) fn poll_accept(&mut self, process: ProcessId, waker: &Waker) -> Poll<SocketId> {
        let Some(listener) = self.listener(process) else { return Poll::Pending };
        listener.waker = Some(waker.clone());
        listener.backlog.pop_front().map_or(Poll::Pending, Poll::Ready)
    }

    /// Returns `None` if the host does not respond.
    pub(super) fn connect(&mut self, now: Duration, from: ProcessId, to: Host) -> io::Result<Option<SocketId>> {
        if now < self.end_of_cut(from.host, to) || now < self.end_of_cut(to, from.host) {
            return Ok(None);
        }
        if self.refused_until.get(&(from.host, to)).is_some_and(|until| now < *until) {
            return Err(ErrorKind::ConnectionRefused.into());
        }
        let peer = self.listeners.get(&to).ok_or(ErrorKind::ConnectionRefused)?.process;
        let socket = SocketId(self.pipes.len());
        self.pipes.push(Pipe::new(from));
        self.pipes.push(Pipe::new(peer));
        self.send(now, socket, Segment::Open);
        Ok(Some(socket))
    }

    pub(super) fn peer_host(&self, socket: SocketId) -> Host {
        self.owner(socket.peer()).host
    }

    pub(super) fn poll_read(&mut self, socket: SocketId, waker: &Waker, into: &mut ReadBuf) -> Poll<io::Result<()>> {
        let pipe = self.incoming(socket);
        if pipe.received.is_empty() {
            pipe.reader = Some(waker.clone());
            return match pipe.end {
                None => Poll::Pending,
                Some(End::Closed) => Poll::Ready(Ok(())),
                Some(End::Reset) => Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
            };
        }
        let length = pipe.received.len().min(into.remaining());
        into.put_slice(&pipe.received[..length]);
        pipe.received.advance(length);
        pipe.unread -= length;
        wake(&mut pipe.writer);
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll_write(
        &mut self,
        now: Duration,
        socket: SocketId,
        waker: &Waker,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.incoming(socket).end == Some(End::Reset) || self.outgoing(socket).is_shut_down {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        let link = (self.owner(socket).host, self.peer_host(socket));
        let hangs = self.hung_until.get(&link).is_some_and(|until| now < *until);
        let pipe = self.outgoing(socket);
        pipe.opens_data_lane |= pipe.writes == 0 && requests_data_lane(bytes);
        pipe.is_hung |= hangs && pipe.opens_data_lane;
        if pipe.is_hung {
            return Poll::Ready(Ok(bytes.len()));
        }
        if pipe.unread >= WINDOW {
            pipe.writer = Some(waker.clone());
            return Poll::Pending;
        }
        pipe.unread += bytes.len();
        pipe.writes += 1;

        let traced = if pipe.writes > HANDSHAKE_WRITES { bytes } else { &[] };
        (now, socket, traced).hash(&mut self.trace);
        self.send(now, socket, Segment::Data(bytes.to_vec()));
        Poll::Ready(Ok(bytes.len()))
    }

    pub(super) fn close_writer(&mut self, now: Duration, socket: SocketId) {
        if !std::mem::replace(&mut self.outgoing(socket).is_shut_down, true) {
            self.send(now, socket, Segment::End(End::Closed));
        }
    }

    pub(super) fn close_reader(&mut self, socket: SocketId) {
        self.incoming(socket).has_reader = false;
    }
}

// What the engine calls.
impl Network {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            pipes: Vec::new(),
            listeners: BTreeMap::new(),
            cut_until: BTreeMap::new(),
            refused_until: BTreeMap::new(),
            hung_until: BTreeMap::new(),
            slow_until: BTreeMap::new(),
            random: Random::new(seed, "network"),
            arrivals: Queue::new(),
            trace: DefaultHasher::new(),
        }
    }

    pub(super) fn cut(&mut self, from: Host, to: Host, until: Duration) {
        let end = self.cut_until.entry((from, to)).or_default();
        *end = until.max(*end);
    }

    /// Resets the connections between two hosts, and refuses those that `from` opens.
    pub(super) fn refuse(&mut self, from: Host, to: Host, until: Duration) {
        self.refused_until.insert((from, to), until);
        for socket in self.sockets(from) {
            if self.peer_host(socket) == to {
                self.reset(socket);
                self.reset(socket.peer());
            }
        }
    }

    /// A connection of the data lane that is used in this time never carries data again.
    pub(super) fn hang(&mut self, from: Host, to: Host, until: Duration) {
        self.hung_until.insert((from, to), until);
    }

    pub(super) fn slow_down(&mut self, host: Host, until: Duration) {
        let end = self.slow_until.entry(host).or_default();
        *end = until.max(*end);
    }

    pub(super) fn heal(&mut self) {
        self.cut_until.clear();
        self.refused_until.clear();
        self.hung_until.clear();
        self.slow_until.clear();
    }

    pub(super) fn reset_connections(&mut self, host: Host) {
        for socket in self.sockets(host) {
            self.reset(socket);
            self.reset(socket.peer());
        }
    }

    /// Drops the data in flight from a process that crashes, which had not left its buffers yet.
    pub(super) fn lose_output(&mut self, host: Host) {
        for socket in self.sockets(host) {
            for (_, segment) in &mut self.outgoing(socket).in_flight {
                *segment = Segment::End(End::Reset);
            }
        }
    }

    /// Closes the sockets of a process that has ended, even those that it has leaked.
    pub(super) fn close_all(&mut self, now: Duration, process: ProcessId) {
        self.stop_listening(now, process);
        for socket in self.sockets(process.host) {
            self.close_reader(socket);
            self.close_writer(now, socket);
        }
    }

    pub(super) fn deliver(&mut self, now: Duration, Arrival { socket, kind, .. }: Arrival) {
        match kind {
            ArrivalKind::Segments => self.deliver_segments(now, socket),
            ArrivalKind::Timeout => self.reset(socket),
        }
    }
}

impl Network {
    fn send(&mut self, now: Duration, from: SocketId, segment: Segment) {
        let is_slow = self.slow_until.get(&self.owner(from).host).is_some_and(|until| now < *until);
        let due = now + self.random.milliseconds(if is_slow { 50..=200 } else { 1..=3 });
        if self.outgoing(from).in_flight.is_empty() {
            self.schedule(due, from.peer(), ArrivalKind::Segments);
        }
        self.outgoing(from).in_flight.push_back((due, segment));
    }

    fn deliver_segments(&mut self, now: Duration, socket: SocketId) {
        let Some(&(due, _)) = self.incoming(socket).in_flight.front() else { return };
        let healed = self.end_of_cut(self.peer_host(socket), self.owner(socket).host);
        if now < healed {
            if now < due + DEAD_PEER_TIMEOUT {
                self.schedule(now + RETRANSMISSION_INTERVAL, socket, ArrivalKind::Segments);
            } else {
                // The segments stay, so that no later one is delivered. The receiver finds out by keep-alive, at the
                // latest when the fault ends.
                self.schedule(now, socket.peer(), ArrivalKind::Timeout);
                self.schedule(healed.min(now + DEAD_PEER_TIMEOUT), socket, ArrivalKind::Timeout);
            }
            return;
        }

        while let Some((_, segment)) = self.incoming(socket).in_flight.pop_front_if(|(due, _)| *due <= now) {
            self.receive(now, socket, segment);
        }
        if let Some(&(due, _)) = self.incoming(socket).in_flight.front() {
            self.schedule(due, socket, ArrivalKind::Segments);
        }
    }

    fn receive(&mut self, now: Duration, socket: SocketId, segment: Segment) {
        let is_closed = self.outgoing(socket).is_shut_down && !self.incoming(socket).has_reader;
        let pipe = self.incoming(socket);
        wake(&mut pipe.reader);
        match segment {
            _ if pipe.end == Some(End::Reset) => {}
            Segment::Open => match self.listener(self.owner(socket)) {
                Some(listener) => {
                    listener.backlog.push_back(socket);
                    wake(&mut listener.waker);
                }
                None => self.send(now, socket, Segment::End(End::Reset)),
            },
            Segment::Data(_) if is_closed => self.send(now, socket, Segment::End(End::Reset)),
            Segment::Data(bytes) => pipe.received.extend_from_slice(&bytes),
            Segment::End(End::Closed) => pipe.end = Some(End::Closed),
            Segment::End(End::Reset) => self.reset(socket),
        }
    }

    fn reset(&mut self, socket: SocketId) {
        self.incoming(socket).end = Some(End::Reset);
        wake(&mut self.incoming(socket).reader);
        wake(&mut self.outgoing(socket).writer);
    }

    fn schedule(&mut self, due: Duration, socket: SocketId, kind: ArrivalKind) {
        self.arrivals.push(due, Arrival { process: self.owner(socket), socket, kind });
    }

    fn end_of_cut(&self, from: Host, to: Host) -> Duration {
        self.cut_until.get(&(from, to)).copied().unwrap_or_default()
    }

    fn listener(&mut self, process: ProcessId) -> Option<&mut Listener> {
        self.listeners.get_mut(&process.host).filter(|listener| listener.process == process)
    }

    fn sockets(&self, host: Host) -> Vec<SocketId> {
        (0..self.pipes.len()).map(SocketId).filter(|socket| self.owner(*socket).host == host).collect()
    }

    fn owner(&self, socket: SocketId) -> ProcessId {
        self.pipes[socket.0].sender
    }

    fn outgoing(&mut self, socket: SocketId) -> &mut Pipe {
        &mut self.pipes[socket.0]
    }

    fn incoming(&mut self, socket: SocketId) -> &mut Pipe {
        self.outgoing(socket.peer())
    }
}

impl Pipe {
    fn new(sender: ProcessId) -> Self {
        Self {
            sender,
            in_flight: VecDeque::new(),
            received: BytesMut::new(),
            unread: 0,
            writes: 0,
            opens_data_lane: false,
            is_hung: false,
            is_shut_down: false,
            has_reader: true,
            end: None,
            reader: None,
            writer: None,
        }
    }
}

fn requests_data_lane(first_write: &[u8]) -> bool {
    let frame = first_write.get(size_of::<u32>()..).and_then(|body| Frame::decode(body).ok()?.message_type);
    matches!(frame, Some(MessageType::ConnectRequest(request)) if request.lane() == Lane::Data)
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}
