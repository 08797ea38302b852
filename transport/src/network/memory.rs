use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use gristmill_core::Address;
use tokio::io::{AsyncRead, DuplexStream, ReadBuf, ReadHalf};
use tokio::sync::mpsc;

use super::{BoxFuture, Listener, Network, Stream};
use crate::sync::lock;

/// The maximum bytes in flight in each direction of a connection, similar to a small socket buffer.
const CAPACITY: usize = 64 * 1024;

/// The maximum number of connections that wait to be accepted.
const BACKLOG: usize = 1024;

/// An in-memory network for tests, which can crash hosts and cut the links between them. Clones share the same network.
///
/// A cut behaves like an unplugged cable: bytes stay in flight and connection attempts wait until it is healed. A crash
/// resets the connections of a host and frees its addresses, like a process exit; the host may listen again
/// immediately.
///
/// ```
/// # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
/// # runtime.block_on(async {
/// use gristmill_transport::{MemoryNetwork, Network};
///
/// let network = MemoryNetwork::new();
/// let mut listener = network.host("b").listen("b:0").await.unwrap();
/// let address = listener.local_address();
/// let a = network.host("a");
/// let (connected, accepted) = tokio::join!(a.connect(address.as_str()), listener.accept());
/// assert_eq!(connected.unwrap().remote, "b:1");
/// assert_eq!(accepted.unwrap().remote, "a");
/// # });
/// ```
#[derive(Debug, Clone, Default)]
pub struct MemoryNetwork(Arc<Mutex<Hub>>);

#[derive(Debug, Default)]
struct Hub {
    listeners: BTreeMap<String, mpsc::Sender<Stream>>,
    last_port: u64,
    /// The cut links, as (source, destination).
    cuts: BTreeSet<(String, String)>,
    /// The hosts that are cut off from all others.
    stalled: BTreeSet<String>,
    directions: Vec<Weak<Direction>>,
    /// Wakes the tasks that wait for a cut to heal or a stall to end.
    healing: Vec<Waker>,
}

/// One direction of one connection.
#[derive(Debug)]
struct Direction {
    from: String,
    to: String,
    /// Lock order: the [`Hub`] first, then this.
    state: Mutex<DirectionState>,
}

#[derive(Debug)]
struct DirectionState {
    condition: Condition,
    /// Woken when the condition changes.
    reader: Option<Waker>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition {
    Open,
    Cut,
    Reset,
}

impl MemoryNetwork {
    /// A network without hosts.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The network as seen by the host `name`, which listens at `name:port`.
    #[must_use]
    pub fn host(&self, name: &str) -> MemoryHost {
        MemoryHost { network: self.clone(), name: name.into() }
    }

    /// Holds back the data from host `from` to host `to`. The other direction is not affected.
    pub fn cut(&self, from: &str, to: &str) {
        let mut hub = lock(&self.0);
        hub.cuts.insert((from.into(), to.into()));
        hub.set(|direction| direction.from == from && direction.to == to, Condition::Cut);
    }

    /// Cuts both directions between two hosts.
    pub fn partition(&self, one: &str, other: &str) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Heals all cuts.
    pub fn heal(&self) {
        let mut hub = lock(&self.0);
        hub.cuts.clear();
        hub.stalled.clear();
        hub.reopen();
    }

    /// Cuts `host` off from all other hosts, including later ones, until it resumes or the network is healed. Not a
    /// method, which could shadow one of a user's trait.
    #[doc(hidden)]
    pub fn stall(this: &Self, host: &str) {
        let mut hub = lock(&this.0);
        hub.stalled.insert(host.into());
        hub.set(|direction| hub.is_cut(&direction.from, &direction.to), Condition::Cut);
    }

    /// Ends the stall of `host`. Other cuts remain.
    #[doc(hidden)]
    pub fn resume(this: &Self, host: &str) {
        let mut hub = lock(&this.0);
        hub.stalled.remove(host);
        hub.reopen();
    }

    /// Resets all connections. The hosts keep listening.
    pub fn reset(&self) {
        lock(&self.0).set(|_| true, Condition::Reset);
    }

    /// Resets all connections of `host`, and closes its listeners.
    pub fn crash(&self, host: &str) {
        let mut hub = lock(&self.0);
        hub.listeners.retain(|address, _| host_of(address) != host);
        hub.set(|direction| direction.from == host || direction.to == host, Condition::Reset);
    }
}

impl Hub {
    fn set(&self, which: impl Fn(&Direction) -> bool, next: Condition) {
        for direction in self.directions.iter().filter_map(Weak::upgrade).filter(|direction| which(direction)) {
            let mut state = lock(&direction.state);
            if state.condition != Condition::Reset {
                state.condition = next;
                if let Some(reader) = state.reader.take() {
                    reader.wake();
                }
            }
        }
    }

    /// Opens the links that are no longer cut.
    fn reopen(&mut self) {
        self.set(|direction| !self.is_cut(&direction.from, &direction.to), Condition::Open);
        for task in self.healing.drain(..) {
            task.wake();
        }
    }

    fn direction(&mut self, from: &str, to: &str) -> Arc<Direction> {
        let state = Mutex::new(DirectionState { condition: Condition::Open, reader: None });
        let direction = Arc::new(Direction { from: from.into(), to: to.into(), state });
        self.directions.retain(|direction| direction.strong_count() > 0);
        self.directions.push(Arc::downgrade(&direction));
        direction
    }

    fn is_cut(&self, from: &str, to: &str) -> bool {
        let is_stalled = self.stalled.contains(from) || self.stalled.contains(to);
        (is_stalled && from != to) || self.cuts.contains(&(from.into(), to.into()))
    }
}

/// A [`MemoryNetwork`] as one of its hosts sees it.
#[derive(Debug, Clone)]
pub struct MemoryHost {
    network: MemoryNetwork,
    name: String,
}

impl MemoryHost {
    /// Waits for as long as this host is stalled.
    #[doc(hidden)]
    pub async fn resumed(this: &Self) {
        this.wait_while(|hub| hub.stalled.contains(&this.name)).await;
    }

    async fn wait_while(&self, is_blocked: impl Fn(&Hub) -> bool) {
        std::future::poll_fn(|context| {
            let mut hub = lock(&self.network.0);
            if is_blocked(&hub) {
                hub.healing.push(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;
    }
}

impl Network for MemoryHost {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            if host_of(address) != self.name {
                let problem = format!("{address} is not an address of {}", self.name);
                return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, problem));
            }
            let mut hub = lock(&self.network.0);
            let address = if address.ends_with(":0") {
                hub.last_port += 1;
                format!("{}:{}", self.name, hub.last_port)
            } else {
                address.to_owned()
            };
            if hub.listeners.get(&address).is_some_and(|listener| !listener.is_closed()) {
                return Err(io::Error::new(io::ErrorKind::AddrInUse, address));
            }
            let (connected, accepted) = mpsc::channel(BACKLOG);
            hub.listeners.insert(address.clone(), connected);
            Ok(Box::new(MemoryListener { address: address.into(), accepted }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let host = host_of(address);
            // Connecting takes a packet in each direction.
            self.wait_while(|hub| hub.is_cut(&self.name, host) || hub.is_cut(host, &self.name)).await;
            let mut hub = lock(&self.network.0);
            let refused = || io::Error::new(io::ErrorKind::ConnectionRefused, address);
            let listener = hub.listeners.get(address).ok_or_else(refused)?.clone();
            let (here, there) = tokio::io::duplex(CAPACITY);
            let there = stream(there, hub.direction(&self.name, host), &self.name);
            listener.try_send(there).map_err(|_| refused())?;
            Ok(stream(here, hub.direction(host, &self.name), address))
        })
    }
}

struct MemoryListener {
    address: Address,
    accepted: mpsc::Receiver<Stream>,
}

impl Listener for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            match self.accepted.recv().await {
                Some(stream) => Ok(stream),
                // The host crashed.
                None => std::future::pending().await,
            }
        })
    }

    fn local_address(&self) -> Address {
        self.address.clone()
    }
}

impl fmt::Debug for MemoryListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryListener").field("address", &self.address).finish_non_exhaustive()
    }
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn stream(duplex: DuplexStream, incoming: Arc<Direction>, remote: &str) -> Stream {
    let (reader, writer) = tokio::io::split(duplex);
    Stream { reader: Box::new(Reader { reader, incoming }), writer: Box::new(writer), remote: remote.into() }
}

/// Holds bytes back while the direction is cut.
struct Reader {
    reader: ReadHalf<DuplexStream>,
    incoming: Arc<Direction>,
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let condition = {
            let mut state = lock(&self.incoming.state);
            state.reader = Some(context.waker().clone());
            state.condition
        };
        match condition {
            Condition::Open => Pin::new(&mut self.reader).poll_read(context, buffer),
            Condition::Cut => Poll::Pending,
            Condition::Reset => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
    }
}
