use std::error::Error as _;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use std::{fmt, io};

use arc_swap::ArcSwapOption;
use futures_util::FutureExt as _;
use gristmill_core::backoff::Backoff;
use gristmill_core::membership::links::LaneActivity;
use gristmill_core::{Address, Member};
use gristmill_messages::MemberId;
use gristmill_transport::{
    CallError, ConnectError, Connection, Handler, Lane, Local, Network, PendingCall, RefusalKind, Request,
};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::runtime::control::ControlRuntime;
use crate::runtime::environment::random;
use crate::runtime::sync::lock;
use crate::runtime::tasks::spawn_boxed_on;

/// How long a refused connection is reported as refused, which is evidence for the membership.
const REFUSAL_TTL: Duration = Duration::from_millis(500);

/// The reconnect backoff is random, up to a limit that doubles from the initial to the maximum value.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

/// A peer and its connections, which senders read directly.
pub(crate) struct Endpoint {
    peer: MemberId,
    /// The address on which the peer listens. `None` for a client.
    address: Option<Address>,
    connections: [ArcSwapOption<Connection>; 2],
    /// `None` for a client, which is reachable only on connections that it opened, and for a peer that was removed.
    dialing: Mutex<Option<Dialing>>,
}

struct Dialing {
    dialer: Arc<Dialer>,
    lanes: [DialState; 2],
    /// The member that passes requests on while a lane has no connection.
    relay: Option<Member>,
}

#[derive(Default)]
struct DialState {
    /// Non-empty exactly while an attempt is in flight.
    waiters: Vec<Waiter>,
    /// Failures since the last connection.
    failures: u32,
    failed: Option<DialFailure>,
}

type Waiter = oneshot::Sender<Result<Arc<Connection>, ContactError>>;

/// The last failure. No attempt is made before `until`.
struct DialFailure {
    error: ContactError,
    at: Instant,
    until: Instant,
}

/// The configuration that all connections of this node share.
pub(super) struct Dialer {
    pub(super) network: Arc<dyn Network>,
    pub(super) local: Local,
    pub(super) handler: Arc<dyn Handler>,
    /// The node's runtime, because connections outlive the runtime of a caller.
    pub(super) runtime: Handle,
    pub(super) control: ControlRuntime,
}

impl Dialer {
    /// Whether this node is a member, which must be able to reach all others.
    pub(super) fn is_member(&self) -> bool {
        self.local.peer().address.is_some()
    }

    /// The runtime that serves the connections of a lane.
    fn runtime_of(&self, lane: Lane) -> &Handle {
        self.control.handle().filter(|_| lane == Lane::Control).unwrap_or(&self.runtime)
    }

    /// A control connection belongs to the control thread, whichever runtime has asked for it. Otherwise a busy
    /// application would delay the probes that use it later.
    pub(super) async fn dial(
        &self,
        address: &Address,
        lane: Lane,
        expected: Option<MemberId>,
    ) -> Result<Connection, ConnectError> {
        let handler = Arc::clone(&self.handler);
        let dial = gristmill_transport::dial(&*self.network, address.as_str(), lane, expected, &self.local, handler);
        match lane {
            Lane::Control => self.control.scope(dial).await,
            Lane::Data => dial.await,
        }
    }
}

/// The reason why a peer was unreachable or did not respond.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ContactError {
    /// A later attempt may succeed.
    #[error("{0}")]
    Unreachable(String),
    /// The peer's host has just refused the connection: no process listens there.
    #[error("{0}")]
    NotListening(String),
    /// Another member has proven that it listens at the peer's address: the peer's process is gone.
    #[error("{0} listens at its address")]
    Superseded(MemberId),
    /// The address is this node's own.
    #[error("the address belongs to this node")]
    Itself,
    /// The peer has declared this node dead.
    #[error("{0}")]
    Blocked(String),
    /// The peer rejects this node's configuration.
    #[error("{0}")]
    Refused(String),
}

impl ContactError {
    pub(super) fn unreachable(reason: impl fmt::Display) -> Self {
        Self::Unreachable(reason.to_string())
    }

    /// The error to report `after` the failure. An old refusal is downgraded, because a process may be listening again.
    fn aged(&self, after: Duration) -> Self {
        match self {
            Self::NotListening(reason) if after > REFUSAL_TTL => Self::Unreachable(reason.clone()),
            other => other.clone(),
        }
    }
}

impl From<ConnectError> for ContactError {
    fn from(error: ConnectError) -> Self {
        let with_cause = || error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
        match &error {
            ConnectError::Unreachable { source, .. } if source.kind() == io::ErrorKind::ConnectionRefused => {
                Self::NotListening(with_cause())
            }
            // Behind a proxy or a name with several hosts, the responding member advertises a different address.
            ConnectError::MetAnother { address, met }
                if met.address.as_ref().is_some_and(|advertised| advertised.as_str() == address) =>
            {
                Self::Superseded(met.member)
            }
            ConnectError::MetAnother { .. } => Self::unreachable(error),
            // The peer is not authenticated yet.
            ConnectError::RefusedByPeer { refusal, .. } if refusal.kind == RefusalKind::WrongMember => {
                Self::unreachable(refusal)
            }
            ConnectError::RefusedByPeer { refusal, .. } if refusal.kind == RefusalKind::Blocked => {
                Self::Blocked(refusal.to_string())
            }
            ConnectError::Refused { refusal, .. } | ConnectError::RefusedByPeer { refusal, .. }
                if refusal.kind.is_permanent() =>
            {
                Self::Refused(refusal.to_string())
            }
            _ => Self::Unreachable(with_cause()),
        }
    }
}

impl From<CallError> for ContactError {
    fn from(error: CallError) -> Self {
        Self::unreachable(error)
    }
}

impl Endpoint {
    /// Creates the endpoint of a member. It connects when the first message is sent.
    pub(super) fn member(peer: MemberId, address: &Address, dialer: &Arc<Dialer>) -> Arc<Self> {
        let dialing = Dialing { dialer: Arc::clone(dialer), lanes: Default::default(), relay: None };
        Arc::new(Self {
            peer,
            address: Some(address.clone()),
            connections: Default::default(),
            dialing: Mutex::new(Some(dialing)),
        })
    }

    /// The endpoint of a client.
    pub(super) fn client(peer: MemberId) -> Arc<Self> {
        Arc::new(Self { peer, address: None, connections: Default::default(), dialing: Mutex::default() })
    }

    /// Replaces the connection of a lane.
    pub(super) fn adopt(&self, connection: &Connection) {
        let before = self.lane(connection.peer().lane).swap(Some(Arc::new(connection.clone())));
        if let Some(before) = before {
            before.close("there is a newer connection");
        }
    }

    /// Whether the peer listens on this address.
    pub(super) fn is_at(&self, address: &Address) -> bool {
        self.address.as_ref() == Some(address)
    }

    pub(crate) const fn peer(&self) -> MemberId {
        self.peer
    }

    /// The live connection of a lane.
    pub(crate) fn connected(&self, lane: Lane) -> Option<Arc<Connection>> {
        self.lane(lane).load_full().filter(|connection| !connection.is_closed())
    }

    /// Sends a call immediately if there is a live connection with capacity. See [`Connection::try_send`].
    #[inline]
    pub(crate) fn try_call(
        &self,
        lane: Lane,
        request: &Request,
        deadline: Instant,
        now: Instant,
    ) -> Option<Result<Option<PendingCall>, CallError>> {
        let connection = self.lane(lane).load();
        connection.as_deref().filter(|connection| !connection.is_closed())?.try_send(request, true, deadline, now)
    }

    /// Like [`try_call`](Self::try_call), for a one-way message to a grain. See [`Connection::try_tell`].
    pub(crate) fn try_tell(
        &self,
        lane: Lane,
        request: &Request,
        grain: &[u8],
        time: Option<(Instant, Instant)>,
    ) -> Option<Result<Option<PendingCall>, CallError>> {
        let connection = self.lane(lane).load();
        let connection = connection.as_deref().filter(|connection| !connection.is_closed())?;
        connection.try_tell(request, grain, time).map(|sent| sent.map(|()| None))
    }

    /// Whether there is any connection.
    pub(crate) fn is_connected(&self) -> bool {
        [Lane::Data, Lane::Control].into_iter().any(|lane| self.connected(lane).is_some())
    }

    /// Whether a connection attempt is in flight.
    pub(super) fn is_dialing(&self) -> bool {
        self.lock().as_ref().is_some_and(|dialing| dialing.lanes.iter().any(|lane| !lane.waiters.is_empty()))
    }

    /// The state of both lanes.
    pub(crate) fn activity(&self) -> [LaneActivity; 2] {
        [Lane::Data, Lane::Control].map(|lane| match self.connected(lane) {
            Some(connection) => connection.activity(),
            None => LaneActivity { is_waiting: self.is_wanted(lane), reads: 0 },
        })
    }

    /// Whether a lane without a connection has been needed.
    fn is_wanted(&self, lane: Lane) -> bool {
        self.lock().as_ref().is_some_and(|dialing| {
            let attempts = pick(dialing.lanes.each_ref(), lane);
            attempts.failures > 0 || !attempts.waiters.is_empty() || dialing.relay.is_some()
        })
    }

    pub(crate) fn relay(&self) -> Option<Member> {
        self.lock().as_ref()?.relay.clone()
    }

    pub(crate) fn set_relay(&self, relay: Option<Member>) {
        if let Some(dialing) = &mut *self.lock() {
            dialing.relay = relay;
        }
    }

    /// Lets the next request of each lane dial at once.
    pub(crate) fn end_backoff(&self) {
        for attempts in self.lock().iter_mut().flat_map(|dialing| &mut dialing.lanes) {
            attempts.failed = None;
        }
    }

    /// Dials if necessary, without waiting for the result.
    pub(crate) fn begin_dial(self: &Arc<Self>, lane: Lane) {
        if !self.is_dialing() {
            self.dial(lane, oneshot::channel().0);
        }
    }

    /// Returns a live connection, dialing if necessary. During the backoff after a failure, returns that error
    /// immediately.
    pub(crate) async fn connection(
        self: &Arc<Self>,
        lane: Lane,
        deadline: Instant,
    ) -> Result<Arc<Connection>, ContactError> {
        if let Some(connection) = self.connected(lane) {
            return Ok(connection);
        }
        let (waiter, connected) = oneshot::channel();
        self.dial(lane, waiter);
        match tokio::time::timeout_at(deadline, connected).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(ContactError::unreachable("the peer was forgotten")),
            Err(_) => Err(ContactError::unreachable("no connection in time")),
        }
    }

    /// Starts a connection attempt, unless one is in flight. The attempt continues even if its callers stop waiting.
    fn dial(self: &Arc<Self>, lane: Lane, waiter: Waiter) {
        let mut dialing = self.lock();
        let Some(Dialing { dialer, lanes, .. }) = &mut *dialing else { return };
        let Some(address) = &self.address else { return };
        // An attempt may have just succeeded.
        if let Some(connection) = self.connected(lane) {
            let _ = waiter.send(Ok(connection));
            return;
        }

        let attempts = pick(lanes.each_mut(), lane);
        let now = Instant::now();
        if let Some(failed) = attempts.failed.as_ref().filter(|failed| failed.until > now) {
            let _ = waiter.send(Err(failed.error.aged(now - failed.at)));
            return;
        }
        attempts.waiters.push(waiter);
        if attempts.waiters.len() == 1 {
            self.spawn_attempt(lane, address.clone(), Arc::clone(dialer));
        }
    }

    /// The task does not keep the endpoint alive.
    fn spawn_attempt(self: &Arc<Self>, lane: Lane, address: Address, dialer: Arc<Dialer>) {
        let endpoint = Arc::downgrade(self);
        let peer = self.peer;
        spawn_boxed_on(&dialer.runtime_of(lane).clone(), async move {
            let dial = AssertUnwindSafe(dialer.dial(&address, lane, Some(peer))).catch_unwind();
            let dialed = match dial.await {
                Ok(dialed) => dialed.map_err(ContactError::from),
                Err(_) => Err(ContactError::unreachable("the network panicked")),
            };
            match (endpoint.upgrade(), dialed) {
                (Some(endpoint), dialed) => endpoint.dialed(lane, dialed),
                (None, Ok(connection)) => connection.close("the peer was forgotten"),
                (None, Err(_)) => {}
            }
        });
    }

    fn dialed(&self, lane: Lane, dialed: Result<Connection, ContactError>) {
        let mut dialing = self.lock();
        let Some(Dialing { lanes, .. }) = &mut *dialing else {
            if let Ok(connection) = dialed {
                connection.close("the peer was forgotten");
            }
            return;
        };
        let attempts = pick(lanes.each_mut(), lane);
        let result = match dialed {
            Ok(connection) => {
                attempts.failures = 0;
                attempts.failed = None;
                self.adopt(&connection);
                Ok(Arc::new(connection))
            }
            Err(error) => {
                let at = Instant::now();
                let backoff = backoff_limit(attempts.failures).mul_f64(random());
                attempts.failures = attempts.failures.saturating_add(1);
                attempts.failed = Some(DialFailure { error: error.clone(), at, until: at + backoff });
                Err(error)
            }
        };
        for waiter in attempts.waiters.drain(..) {
            drop(waiter.send(result.clone()));
        }
    }

    /// Closes the connections and stops dialing.
    pub(super) fn close(&self, reason: &str) {
        *self.lock() = None;
        for connection in &self.connections {
            if let Some(connection) = connection.swap(None) {
                connection.close(reason);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Dialing>> {
        lock(&self.dialing)
    }

    fn lane(&self, lane: Lane) -> &ArcSwapOption<Connection> {
        pick(self.connections.each_ref(), lane)
    }
}

/// The upper limit of the next backoff, given the number of earlier failures.
fn backoff_limit(failures: u32) -> Duration {
    BACKOFF.delay(failures)
}

fn pick<T>([data, control]: [T; 2], lane: Lane) -> T {
    match lane {
        Lane::Data => data,
        Lane::Control => control,
    }
}

/// Dropping a connection handle does not close the connection, so the endpoint has to.
impl Drop for Endpoint {
    fn drop(&mut self) {
        self.close("the connection is not used any more");
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("peer", &self.peer).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_ten_seconds() {
        let limits = [0, 1, 2, 6, 7, u32::MAX].map(|failures| backoff_limit(failures).as_millis());
        assert_eq!(limits, [100, 200, 400, 6_400, 10_000, 10_000]);
    }

    #[test]
    fn stale_refusal_is_reported_as_unreachable() {
        let refused = ContactError::NotListening("refused".into());
        assert_eq!(refused.aged(REFUSAL_TTL), refused);
        let stale = refused.aged(REFUSAL_TTL + Duration::from_millis(1));
        assert_eq!(stale, ContactError::Unreachable("refused".into()));
        let met = ContactError::Superseded(MemberId::new(2));
        assert_eq!(met.aged(10 * REFUSAL_TTL), met);
    }
}
