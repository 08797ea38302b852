mod handshakes;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_core::Address;
use gristmill_core::session::{Opening, Refusal, RefusalKind};
use gristmill_messages::logging;
use gristmill_messages::remote::Lane;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use self::handshakes::{HandshakeSlot, Handshakes};
use crate::config::Local;
use crate::connection::Connection;
use crate::connection::handler::Handler;
use crate::dial::{ConnectError, nonce, run_handshake};
use crate::network::{Listener, Stream};
use crate::sync::lock;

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
        let (stop, stopped) = watch::channel(None);
        let connections = Arc::new(Semaphore::new(local.config().max_connections));
        let logged = Arc::new(Mutex::new((Instant::now(), 0)));
        let node = Node { local, handler, data_runtime, connections, stopped, logged };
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
    /// The start of the current one-second interval, and the number of refusals in it.
    logged: Arc<Mutex<(Instant, u32)>>,
}

impl Node {
    fn log_refusal(&self, from: &str, reason: &str) {
        let (since, count) = &mut *lock(&self.logged);
        if since.elapsed() >= Duration::from_secs(1) {
            (*since, *count) = (Instant::now(), 0);
        }
        *count += 1;
        if *count <= MAX_LOGGED_PER_SECOND {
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
    let mut slot = None;
    let machine = Opening::acceptor(node.local.peer().clone(), node.local.policy(), nonce());
    let admit = |peer: &_| {
        node.handler.admit(peer)?;
        let full = |_| Refusal::new(RefusalKind::Overloaded, "too many connections");
        slot = Some(Arc::clone(&node.connections).try_acquire_owned().map_err(full)?);
        Ok(())
    };
    let mut has_sent_frame = false;
    let advanced = || {
        has_sent_frame = true;
        handshake.advance();
    };
    let opening = run_handshake(stream, &remote, &node.local, machine, admit, advanced);
    let mut stopping = node.clone();
    let opened = tokio::select! {
        _ = stopping.stopped() => return,
        () = handshake.evicted() => Err("the handshake stalled while other connections were waiting"),
        opened = timeout(node.local.config().handshake_timeout, opening) => {
            opened.map_err(|_| "the handshake timed out")
        }
    };
    drop(handshake);
    let opened = opened.map_err(|reason| (reason.into(), true));
    let (peer, stream, decoder) =
        match opened.and_then(|opened| opened.map_err(|error| describe(&error, has_sent_frame))) {
            Ok(opened) => opened,
            Err((reason, is_unusual)) => {
                if is_unusual {
                    node.log_refusal(&remote, &reason);
                }
                return node.handler.refused(&remote, &reason);
            }
        };
    let connection = {
        let _runtime = (peer.lane == Lane::Data).then(|| node.data_runtime.enter());
        Connection::start(peer, &node.local, stream, decoder, Arc::clone(&node.handler))
    };
    tokio::select! {
        reason = node.stopped() => {
            connection.close(reason);
            connection.closed().await;
        }
        _ = connection.closed() => {}
    }
    drop(slot);
}

/// Returns a description of the error, and whether to log a warning. Port probes, and peers that expect the previous
/// member at this address, cause no warning.
fn describe(error: &ConnectError, has_sent_frame: bool) -> (String, bool) {
    match error {
        ConnectError::Lost { source, .. } => (format!("{error}: {source}"), has_sent_frame),
        ConnectError::Refused { refusal, .. } | ConnectError::RefusedByPeer { refusal, .. } => {
            (error.to_string(), refusal.kind != RefusalKind::WrongMember)
        }
        _ => (error.to_string(), true),
    }
}
