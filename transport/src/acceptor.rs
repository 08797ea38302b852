mod handshakes;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_core::Address;
use gristmill_core::session::{Opening, Refusal, RefusalKind};
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use self::handshakes::{Handshakes, Place};
use crate::config::Local;
use crate::dial::{nonce, shake_hands};
use crate::network::{Listener, Stream};
use crate::sync::lock;
use crate::{ConnectError, Connection, Handler};

/// The pause after a failed accept, as when the process has too many files open.
const PAUSE: Duration = Duration::from_millis(200);

/// Refusals that are logged in a second: strangers must not flood the log.
const LOGGED: u32 = 10;

/// Accepts connections until it is shut down or dropped.
///
/// Each handshake runs in a task of its own, with a deadline and 4 KiB for a frame, and their number is bounded: a bad
/// peer only loses its own connection.
pub struct Acceptor {
    address: Address,
    stop: watch::Sender<Option<String>>,
    task: JoinHandle<()>,
}

impl Acceptor {
    /// Begins to accept. Each admitted peer gets a connection with `handler`.
    #[must_use]
    pub fn start(listener: Box<dyn Listener>, local: Local, handler: Arc<dyn Handler>) -> Self {
        let address = listener.local_address();
        let (stop, stopped) = watch::channel(None);
        let connections = Arc::new(Semaphore::new(local.config().max_connections));
        let node = Node { local, handler, connections, stopped, logged: Arc::new(Mutex::new((Instant::now(), 0))) };
        Self { address, stop, task: tokio::spawn(accept(listener, node)) }
    }

    /// The address with the port that was chosen.
    #[must_use]
    pub const fn address(&self) -> &Address {
        &self.address
    }

    /// Frees the address, gives handshakes up, closes all accepted connections, and waits until they have ended, which
    /// takes the linger time at most. Dropping the future does the same without waiting.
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

/// What each accepted connection needs.
#[derive(Clone)]
struct Node {
    local: Local,
    handler: Arc<dyn Handler>,
    /// A permit for each connection that may still be accepted.
    connections: Arc<Semaphore>,
    stopped: watch::Receiver<Option<String>>,
    /// When the current second began, and the refusals since.
    logged: Arc<Mutex<(Instant, u32)>>,
}

impl Node {
    fn log_refusal(&self, from: &str, reason: &str) {
        let (since, count) = &mut *lock(&self.logged);
        if since.elapsed() >= Duration::from_secs(1) {
            (*since, *count) = (Instant::now(), 0);
        }
        *count += 1;
        if *count <= LOGGED {
            tracing::warn!(from, reason, "a connection was refused");
        }
    }

    /// Waits for the end of the acceptor, and returns the reason.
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
                    tracing::warn!(address = %listener.local_address(), %error, "cannot accept connections");
                    sleep(PAUSE).await;
                    None
                }
            }
        };
        tokio::select! {
            biased;
            _ = node.stopped() => break,
            accepted = next => if let Some((stream, place)) = accepted {
                peers.spawn(receive(stream, node.clone(), place));
            },
        }
    }
    drop(listener);
    while peers.join_next().await.is_some() {}
}

/// One peer, from its handshake to its end.
async fn receive(stream: Stream, mut node: Node, handshake: Arc<Place>) {
    let remote = stream.remote.clone();
    let mut place = None;
    let machine = Opening::acceptor(node.local.peer().clone(), node.local.policy(), nonce());
    let admit = |peer: &_| {
        node.handler.admit(peer)?;
        let full = |_| Refusal::new(RefusalKind::Overloaded, "too many connections");
        place = Some(Arc::clone(&node.connections).try_acquire_owned().map_err(full)?);
        Ok(())
    };
    let mut has_spoken = false;
    let advanced = || {
        has_spoken = true;
        handshake.advance();
    };
    let opening = shake_hands(stream, &remote, &node.local, machine, admit, advanced);
    let mut stopping = node.clone();
    let opened = tokio::select! {
        _ = stopping.stopped() => return,
        () = handshake.pushed_out() => Err("the handshake stood still while others waited"),
        opened = timeout(node.local.config().handshake_timeout, opening) => {
            opened.map_err(|_| "the handshake took too long")
        }
    };
    drop(handshake);
    let opened = opened.map_err(|reason| (reason.into(), true));
    let (peer, stream, decoder) = match opened.and_then(|opened| opened.map_err(|error| explained(&error, has_spoken)))
    {
        Ok(opened) => opened,
        Err((reason, is_unusual)) => {
            if is_unusual {
                node.log_refusal(&remote, &reason);
            }
            return node.handler.refused(&remote, &reason);
        }
    };
    let connection = Connection::start(peer, &node.local, stream, decoder, Arc::clone(&node.handler));
    tokio::select! {
        reason = node.stopped() => {
            connection.close(reason);
            connection.closed().await;
        }
        _ = connection.closed() => {}
    }
    drop(place);
}

/// The reason in words, and whether it is worth a warning. A probe of the port is not, nor a peer that looks for the
/// member that was here before.
fn explained(error: &ConnectError, has_spoken: bool) -> (String, bool) {
    match error {
        ConnectError::Lost { source, .. } => (format!("{error}: {source}"), has_spoken),
        ConnectError::Refused { refusal, .. } | ConnectError::RefusedByPeer { refusal, .. } => {
            (error.to_string(), refusal.kind != RefusalKind::WrongMember)
        }
        _ => (error.to_string(), true),
    }
}
