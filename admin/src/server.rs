//! The HTTP server of [`Admin::serve`](crate::Admin::serve), with its limits on connections. Like `axum::serve`, it
//! also speaks HTTP/2 in a program that enables that.
//!
//! The process shares its file descriptors with the cluster's connections, so this port may take only a few. A full
//! server that stopped accepting would fail its health checks. It evicts a waiting connection instead, preferably one
//! that has not authenticated. A connection whose request is being handled has no timeout and is never evicted. Only an
//! authenticated request is in that state for more than a moment, because no other handler waits for anything.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::serve::Listener;
use futures_util::{StreamExt as _, stream};
use hyper::body::Incoming;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::access::Authenticated;
use crate::error::ApiError;
use crate::routes::HEALTH_CHECKS;

const MAX_CONNECTIONS: usize = 128;

/// The limit on requests in flight, except health checks. The other connections can always be evicted.
const MAX_REQUESTS: usize = 64;

/// Authenticated connections are evicted only to keep this many places for new ones.
const MIN_UNAUTHENTICATED: usize = 32;

/// The time for a new connection to send its request before it may be evicted.
const EVICTION_GRACE: Duration = Duration::from_millis(100);

/// The time for a client that has not authenticated to read a response and send the head of its next request.
const UNAUTHENTICATED_TIMEOUT: Duration = Duration::from_secs(10);

/// The same after it has. It exceeds the minute for which proxies commonly keep an idle connection.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(75);

const BODY_TIMEOUT: Duration = Duration::from_secs(30);

const MAX_HEAD_BYTES: usize = 64 * 1024;

/// The connections that wait to be accepted. They take no file descriptor.
const BACKLOG: i32 = 4096;

/// A handle to a running admin server. Dropping it does not stop the server.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    shutdown: CancellationToken,
    task: JoinHandle<()>,
}

impl Server {
    pub(crate) fn start(listener: TcpListener, router: Router) -> io::Result<Self> {
        SockRef::from(&listener).listen(BACKLOG)?;
        let address = listener.local_addr()?;
        let shutdown = CancellationToken::new();
        let task = tokio::spawn(accept(listener, router, shutdown.clone()));
        Ok(Self { address, shutdown, task })
    }

    /// The address that the server listens on.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the port and waits for the requests in flight.
    pub async fn stop(self) {
        self.shutdown.cancel();
        let _ = self.task.await;
    }
}

#[derive(Debug, Clone, Copy)]
struct Connection {
    opened: Instant,
    is_authenticated: bool,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Since this time, the server waits for the client to read a response or to send the head of a request.
    Waiting(Instant),
    /// The number of requests, which only HTTP/2 lets exceed 1.
    Handling(usize),
    Evicted,
}

impl Connection {
    /// The time from which it may be evicted. Requests without a login do not defer it.
    fn evictable(&self) -> Option<Instant> {
        let Phase::Waiting(since) = self.phase else { return None };
        Some(if self.is_authenticated { since } else { self.opened } + EVICTION_GRACE)
    }
}

/// The open connections.
#[derive(Default)]
struct Connections {
    tasks: JoinSet<()>,
    states: Vec<watch::Sender<Connection>>,
}

/// A connection that waits for its client.
struct EvictionCandidate<'a> {
    state: &'a watch::Sender<Connection>,
    is_authenticated: bool,
    evictable_from: Instant,
}

impl Connections {
    /// Returns when there is room for another connection.
    async fn make_room(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        while self.tasks.len() >= MAX_CONNECTIONS {
            let next_attempt = self.evict();
            let _ = timeout_at(next_attempt, self.tasks.join_next()).await;
        }
        self.states.retain(|state| !state.is_closed());
    }

    /// Evicts a connection if one has waited long enough. Returns the time of the next attempt.
    fn evict(&self) -> Instant {
        let now = Instant::now();
        let Some(candidate) = self.next_to_evict() else { return now + EVICTION_GRACE };
        if candidate.evictable_from > now {
            return candidate.evictable_from;
        }

        candidate.state.send_modify(|it| {
            // A request may have arrived in the meantime.
            if it.evictable() == Some(candidate.evictable_from) {
                it.phase = Phase::Evicted;
            }
        });
        now + EVICTION_GRACE
    }

    fn next_to_evict(&self) -> Option<EvictionCandidate<'_>> {
        let mut waiting = Vec::new();
        for state in self.states.iter().filter(|state| !state.is_closed()) {
            let connection = *state.borrow();
            if let Some(evictable_from) = connection.evictable() {
                waiting.push(EvictionCandidate {
                    state,
                    is_authenticated: connection.is_authenticated,
                    evictable_from,
                });
            }
        }

        let unauthenticated = waiting.iter().filter(|it| !it.is_authenticated).count();
        let prefers_authenticated = unauthenticated <= MIN_UNAUTHENTICATED;
        waiting.into_iter().min_by_key(|it| {
            let is_last_resort = it.is_authenticated != prefers_authenticated;
            (is_last_resort, it.evictable_from)
        })
    }
}

async fn accept(mut listener: impl Listener, router: Router, shutdown: CancellationToken) {
    let mut open = Connections::default();
    let requests = Arc::new(Semaphore::new(MAX_REQUESTS));
    let accepting = async {
        loop {
            let (stream, _) = listener.accept().await;
            open.make_room().await;

            let opened = Instant::now();
            let (state, changes) =
                watch::channel(Connection { opened, is_authenticated: false, phase: Phase::Waiting(opened) });
            open.states.push(state.clone());
            let handler = Handler { router: router.clone(), requests: Arc::clone(&requests), state };
            open.tasks.spawn(serve(stream, handler, changes, shutdown.clone()));
        }
    };
    let _: Option<Infallible> = shutdown.run_until_cancelled(accepting).await;
    drop(listener);
    while open.tasks.join_next().await.is_some() {}
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    handler: Handler,
    mut changes: watch::Receiver<Connection>,
    shutdown: CancellationToken,
) {
    let service = service_fn(move |request| handler.clone().handle(request));
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(MAX_HEAD_BYTES);
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);

    let mut is_stopping = false;
    loop {
        let Connection { phase, is_authenticated, .. } = *changes.borrow_and_update();
        let timeout = if is_authenticated { KEEP_ALIVE_TIMEOUT } else { UNAUTHENTICATED_TIMEOUT };
        let expired = async {
            match phase {
                Phase::Waiting(since) => sleep_until(since + timeout).await,
                Phase::Handling(_) => pending().await,
                Phase::Evicted => {}
            }
        };
        tokio::select! {
            biased;
            _ = changes.changed() => {}
            () = expired => return,
            () = shutdown.cancelled(), if !is_stopping => {
                is_stopping = true;
                connection.as_mut().graceful_shutdown();
            }
            _ = connection.as_mut() => return,
        }
    }
}

/// Handles the requests of one connection.
#[derive(Clone)]
struct Handler {
    router: Router,
    /// A permit for each request that may still start, on any connection.
    requests: Arc<Semaphore>,
    state: watch::Sender<Connection>,
}

impl Handler {
    async fn handle(self, request: Request<Incoming>) -> io::Result<Response> {
        let _in_flight = InFlight::begin(&self.state).ok_or(io::ErrorKind::ConnectionAborted)?;
        let is_health_check = HEALTH_CHECKS.as_flattened().contains(&request.uri().path());
        let permit = if is_health_check { None } else { Some(self.requests.try_acquire()) };
        let Ok(response) = match permit {
            Some(Err(_)) => {
                let why = format!("{MAX_REQUESTS} requests are already in flight: try again later");
                Ok(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, why).into_response())
            }
            _ => TowerToHyperService::new(self.router).call(request.map(with_timeout)).await,
        };
        self.state.send_modify(|it| it.is_authenticated |= response.extensions().get::<Authenticated>().is_some());
        Ok(response)
    }
}

/// A request that is being handled. An HTTP/2 client can cancel it and keep the connection.
struct InFlight<'a>(&'a watch::Sender<Connection>);

impl<'a> InFlight<'a> {
    /// Returns `None` if the connection has been evicted.
    fn begin(state: &'a watch::Sender<Connection>) -> Option<Self> {
        let begins = state.send_if_modified(|it| {
            it.phase = match it.phase {
                Phase::Waiting(_) => Phase::Handling(1),
                Phase::Handling(requests) => Phase::Handling(requests + 1),
                Phase::Evicted => return false,
            };
            true
        });
        begins.then(|| Self(state))
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|it| {
            it.phase = match it.phase {
                Phase::Handling(requests @ 2..) => Phase::Handling(requests - 1),
                _ => Phase::Waiting(Instant::now()),
            };
        });
    }
}

fn with_timeout(body: Incoming) -> Body {
    let deadline = Instant::now() + BODY_TIMEOUT;
    Body::from_stream(stream::try_unfold(Body::new(body).into_data_stream(), move |mut chunks| async move {
        let late = |_| axum::Error::new(format!("the body did not arrive within {BODY_TIMEOUT:?}"));
        let chunk = timeout_at(deadline, chunks.next()).await.map_err(late)?.transpose()?;
        Ok::<_, axum::Error>(chunk.map(|chunk| (chunk, chunks)))
    }))
}

#[cfg(test)]
mod tests;
