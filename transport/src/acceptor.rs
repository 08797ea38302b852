mod handshakes;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_core::Address;
use gristmill_core::session::{Opening, Peer, Refusal, RefusalKind};
use gristmill_messages::logging;
use gristmill_messages::remote::Lane;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use self::handshakes::{HandshakeSlot, Handshakes};
use crate::config::Local;
use crate::connection::Connection;
use crate::connection::handler::Handler;
use crate::dial::{ConnectError, Established, nonce, run_handshake};
use crate::network::{Listener, Stream};
use crate::sync::lock;
use crate::watch;

/// The backoff after a failed accept, for example when the process is out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(200);

/// The rate limit for logging refusals, so that unauthenticated peers cannot flood the log.
const MAX_LOGGED_PER_SECOND: u32 = 10;

/// Accepts connections until it is shut down or dropped.
///
/// Each handshake runs in its own task, with a timeout and a frame limit of 4 KiB. The number of concurrent handshakes
/// is bounded, so a misbehaving peer only loses its own connection.
pub struct Acceptor {
    address: Address,
    stop: watch::Sender<Option<String>>,
    task: JoinHandle<()>,
}

impl Acceptor {
    /// Starts accepting connections. Each admitted peer gets a connection that uses `handler`.
    #[must_use]
    pub fn start(listener: Box<dyn Listener>, local: Local, handler: Arc<dyn Handler>) -> Self {
        Self::with_data_runtime(listener, local, handler, Handle::current())
    }

    /// Like [`start`](Self::start), but serves the data lane on the given runtime. For the `gristmill` crate only.
    #[doc(hidden)]
    #[must_use]
    pub fn with_data_runtime(
        listener: Box<dyn Listener>,
        local: Local,
        handler: Arc<dyn Handler>,
        data_runtime: Handle,
    ) -> Self {
        let address = listener.local_address();
        let stop = watch::Sender::new(None);
        let stopped = stop.subscribe();
        let connections = Arc::new(Semaphore::new(local.config().max_connections));
        let refusals = Arc::new(Mutex::new(RefusalCount::new()));
        let node = Node { local, handler, data_runtime, connections, stopped, refusals };
        Self { address, stop, task: tokio::spawn(accept(listener, node)) }
    }

    /// Returns the listening address, including the assigned port.
    #[must_use]
    pub const fn address(&self) -> &Address {
        &self.address
    }

    /// Closes the listener, aborts pending handshakes, closes all accepted connections and waits for them, for at most
    /// the linger time. Dropping the future does the same without waiting.
    pub async fn shutdown(mut self, reason: &str) {
        self.stop.send_replace(Some(reason.into()));
        let _ = (&mut self.task).await;
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acceptor").field("address", &self.address).finish_non_exhaustive()
    }
}

/// The state shared by all accepted connections.
#[derive(Clone)]
struct Node {
    local: Local,
    handler: Arc<dyn Handler>,
    data_runtime: Handle,
    /// A permit for each connection that may still be accepted.
    connections: Arc<Semaphore>,
    stopped: watch::Receiver<Option<String>>,
    refusals: Arc<Mutex<RefusalCount>>,
}

/// The number of refusals in the current one-second interval.
struct RefusalCount {
    since: Instant,
    count: u32,
}

impl RefusalCount {
    fn new() -> Self {
        Self { since: Instant::now(), count: 0 }
    }
}

impl Node {
    /// Decides whether an authenticated peer may connect. Its connection holds the permit until it closes.
    fn admit(&self, peer: &Peer) -> Result<OwnedSemaphorePermit, Refusal> {
        self.handler.admit(peer)?;
        Arc::clone(&self.connections)
            .try_acquire_owned()
            .map_err(|_| Refusal::new(RefusalKind::Overloaded, "too many connections"))
    }

    fn start_connection(&self, established: Established) -> Connection {
        let Established { peer, stream, decoder } = established;
        let _runtime = if peer.lane == Lane::Data { Some(self.data_runtime.enter()) } else { None };
        Connection::start(peer, &self.local, stream, decoder, Arc::clone(&self.handler))
    }

    fn log_refusal(&self, from: &str, reason: &str) {
        let mut refusals = lock(&self.refusals);
        if refusals.since.elapsed() >= Duration::from_secs(1) {
            *refusals = RefusalCount::new();
        }
        refusals.count += 1;
        if refusals.count <= MAX_LOGGED_PER_SECOND {
            logging::warn!(from, reason, "a connection was refused");
        }
    }

    /// Waits until the acceptor stops, and returns the reason.
    async fn stopped(&mut self) -> String {
        match self.stopped.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => String::from("the acceptor was dropped"),
        }
    }
}

async fn accept(mut listener: Box<dyn Listener>, mut node: Node) {
    let mut handshakes = Handshakes::new(node.local.config().max_handshakes);
    let mut peers = JoinSet::new();
    loop {
        while peers.try_join_next().is_some() {}
        let next = async {
            match listener.accept().await {
                Ok(stream) => Some((stream, handshakes.enter().await)),
                Err(error) => {
                    logging::warn!(address = %listener.local_address(), %error, "cannot accept connections");
                    sleep(ACCEPT_BACKOFF).await;
                    None
                }
            }
        };
        tokio::select! {
            biased;
            _ = node.stopped() => break,
            accepted = next => if let Some((stream, slot)) = accepted {
                peers.spawn(receive(stream, node.clone(), slot));
            },
        }
    }
    drop(listener);
    while peers.join_next().await.is_some() {}
}

/// Serves one peer, from the handshake until the connection closes.
async fn receive(stream: Stream, mut node: Node, handshake: Arc<HandshakeSlot>) {
    let remote = stream.remote.clone();
    let mut permit = None;
    let admit = |peer: &_| {
        permit = Some(node.admit(peer)?);
        Ok(())
    };
    let mut has_sent_frame = false;
    let advanced = || {
        has_sent_frame = true;
        handshake.advance();
    };
    let machine = Opening::acceptor(node.local.peer().clone(), node.local.policy(), nonce());
    let opening = run_handshake(stream, &remote, &node.local, machine, admit, advanced);

    let mut stopping = node.clone();
    let opened = tokio::select! {
        biased;
        _ = stopping.stopped() => return,
        () = handshake.evicted() => Err(HandshakeFailure::Evicted),
        opened = timeout(node.local.config().handshake_timeout, opening) => match opened {
            Ok(opened) => opened.map_err(HandshakeFailure::Error),
            Err(_) => Err(HandshakeFailure::TimedOut),
        },
    };
    drop(handshake);

    let connection = match opened {
        Ok(established) => node.start_connection(established),
        Err(failure) => {
            let reason = failure.describe();
            if failure.is_unusual(has_sent_frame) {
                node.log_refusal(&remote, &reason);
            }
            node.handler.refused(&remote, &reason);
            return;
        }
    };

    tokio::select! {
        biased;
        reason = node.stopped() => {
            connection.close(reason);
            connection.closed().await;
        }
        _ = connection.closed() => {}
    }
    drop(permit);
}

enum HandshakeFailure {
    Evicted,
    TimedOut,
    Error(ConnectError),
}

impl HandshakeFailure {
    fn describe(&self) -> String {
        match self {
            Self::Evicted => "the handshake stalled while other connections were waiting".into(),
            Self::TimedOut => "the handshake timed out".into(),
            Self::Error(error @ ConnectError::Lost { source, .. }) => format!("{error}: {source}"),
            Self::Error(error) => error.to_string(),
        }
    }

    /// Returns whether to log a warning. Port probes, and peers that expect the previous member at this address, cause
    /// none.
    fn is_unusual(&self, has_sent_frame: bool) -> bool {
        match self {
            Self::Error(ConnectError::Lost { .. }) => has_sent_frame,
            Self::Error(ConnectError::Refused { refusal, .. } | ConnectError::RefusedByPeer { refusal, .. }) => {
                refusal.kind != RefusalKind::WrongMember
            }
            _ => true,
        }
    }
}
