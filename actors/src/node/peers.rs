//! Connections to other nodes.
//!
//! [`Peers`] is a table with one [`Endpoint`] per peer, which other components read directly. An endpoint dials when it
//! has no connection, with backoff after failures. A member dials other members instead of reusing their inbound
//! connections, so a delivered message proves that the advertised address works. Only a client, which does not listen,
//! is called on the connections that it opened.
//!
//! Each peer has two lanes, to avoid head-of-line blocking: control for system actors, and data for grains and topics.

mod endpoint;
mod relay;

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fnv::FnvBuildHasher;
use gristmill_core::{Address, Member};
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ActivationId, MemberId, Payload, full_name};
use gristmill_transport::{
    CallError, ConnectError, Connection, Handler, Lane, Local, Network, Outcome, Request, Target,
};
use prost::{Message, Name};
use smol_str::SmolStr;
use tokio::runtime::Handle;
use tokio::time::Instant;

use self::endpoint::Dialer;
pub(crate) use self::endpoint::{ContactError, Endpoint};
pub(crate) use self::relay::RelayedCall;
use crate::runtime::control::ControlRuntime;
use crate::runtime::hash::ConcurrentMap;

/// The target of messages for the node itself. No activation has this id.
pub(crate) const NO_ACTIVATION: Target = Target::Activation(ActivationId::new(NonZeroU64::MAX));

/// The table of peers.
pub(crate) struct Peers {
    endpoints: ConcurrentMap<MemberId, Arc<Endpoint>, FnvBuildHasher>,
    /// All connections with members.
    open: ConcurrentMap<MemberId, Vec<Connection>, FnvBuildHasher>,
    dialer: Arc<Dialer>,
    /// Set during shutdown, when new connections are closed immediately.
    closed: AtomicBool,
}

impl Peers {
    /// Must be called on the node's runtime.
    pub(crate) fn new(
        network: Arc<dyn Network>,
        local: Local,
        handler: Arc<dyn Handler>,
        control: ControlRuntime,
    ) -> Self {
        Self {
            endpoints: ConcurrentMap::default(),
            open: ConcurrentMap::default(),
            dialer: Arc::new(Dialer { network, local, handler, runtime: Handle::current(), control }),
            closed: AtomicBool::new(false),
        }
    }

    pub(crate) fn network(&self) -> &Arc<dyn Network> {
        &self.dialer.network
    }

    pub(crate) fn local(&self) -> &Local {
        &self.dialer.local
    }

    /// The endpoint of a member, created if there is none.
    pub(crate) fn endpoint(&self, member: MemberId, address: &Address) -> Arc<Endpoint> {
        if let Some(endpoint) = self.endpoints.get(&member) {
            return Arc::clone(&endpoint);
        }
        let entry = self.endpoints.entry(member).or_insert_with(|| Endpoint::member(member, address, &self.dialer));
        let endpoint = Arc::clone(&entry);
        drop(entry);
        self.forget_if_closed(member);
        endpoint
    }

    /// Removes a peer that was added during shutdown.
    fn forget_if_closed(&self, peer: MemberId) {
        if self.closed.load(Ordering::SeqCst) {
            self.forget(peer, "this node is shutting down");
        }
    }

    /// Returns the endpoint of a peer, if it exists.
    pub(crate) fn known(&self, peer: MemberId) -> Option<Arc<Endpoint>> {
        self.endpoints.get(&peer).map(|endpoint| Arc::clone(&endpoint))
    }

    /// Returns the clients that have a control connection.
    pub(crate) fn clients(&self) -> Vec<MemberId> {
        let connections = self.endpoints.iter().filter_map(|endpoint| endpoint.connected(Lane::Control));
        connections.filter(|it| it.peer().address.is_none()).map(|it| it.peer().member).collect()
    }

    /// Registers a connection opened by a client, which is the only way to reach it.
    pub(crate) fn client_connected(&self, connection: &Connection) {
        let peer = connection.peer();
        self.endpoints.entry(peer.member).or_insert_with(|| Endpoint::client(peer.member)).adopt(connection);
    }

    /// Registers a connection with a member.
    pub(crate) fn member_connected(&self, connection: &Connection) {
        self.open.entry(connection.peer().member).or_default().push(connection.clone());
    }

    /// Unregisters the closed connections of a member.
    pub(crate) fn member_disconnected(&self, member: MemberId) {
        self.open.remove_if_mut(&member, |_, connections| {
            connections.retain(|connection| !connection.is_closed());
            connections.is_empty()
        });
    }

    /// Closes the connections with a member, which learns the reason in its next handshake.
    pub(crate) fn disconnect(&self, member: MemberId, reason: &str) {
        if let Some((_, connections)) = self.open.remove(&member) {
            for connection in &connections {
                connection.close(reason);
            }
        }
    }

    /// Closes the connections of a peer that has left or died.
    pub(crate) fn forget(&self, peer: MemberId, reason: &str) {
        if let Some((_, endpoint)) = self.endpoints.remove(&peer) {
            endpoint.close(reason);
        }
    }

    /// Removes a client, unless it has reconnected.
    pub(crate) fn client_disconnected(&self, client: MemberId) {
        if let Some((_, endpoint)) = self.endpoints.remove_if(&client, |_, endpoint| !endpoint.is_connected()) {
            endpoint.close("the client has disconnected");
        }
    }

    /// Removes the peers that are neither connected nor being dialed, except those for which `keep` returns true.
    pub(crate) fn forget_disconnected(&self, keep: impl Fn(MemberId) -> bool) {
        self.endpoints.retain(|peer, endpoint| {
            let kept = endpoint.is_connected() || endpoint.is_dialing() || keep(*peer);
            if !kept {
                endpoint.close("the peer has left or died");
            }
            kept
        });
    }

    /// Removes all peers, including those that are added later, and closes their connections.
    pub(crate) fn forget_all(&self, reason: &str) {
        self.closed.store(true, Ordering::SeqCst);
        let peers: Vec<_> = self.endpoints.iter().map(|entry| *entry.key()).collect();
        for peer in peers {
            self.forget(peer, reason);
        }

        // The acceptor closes inbound connections too, unless it has panicked.
        let members: Vec<_> = self.open.iter().map(|entry| *entry.key()).collect();
        for member in members {
            self.disconnect(member, reason);
        }
    }

    /// Sends a request to the node at `address`, on an existing control connection or a new one.
    pub(crate) async fn contact<Q: Message + Name, A: Message + Name + Default>(
        &self,
        address: &Address,
        request: &Q,
        actor: SystemActor,
        deadline: Instant,
    ) -> Result<(MemberId, A), ContactError> {
        let at = |endpoint: &Endpoint| endpoint.connected(Lane::Control).filter(|_| endpoint.is_at(address));
        let live = self.endpoints.iter().find_map(|endpoint| at(&endpoint));
        let connection = match live {
            Some(connection) => connection,
            None => self.connect_to(address, deadline).await?,
        };
        let peer = connection.peer().member;
        let outcome = connection.call(system_request(actor, request), deadline).await;
        Ok((peer, answer(outcome)?))
    }

    /// Returns a control connection to whichever member listens at the address.
    async fn connect_to(&self, address: &Address, deadline: Instant) -> Result<Arc<Connection>, ContactError> {
        let dialed = tokio::time::timeout_at(deadline, self.dialer.dial(address, Lane::Control, None)).await;
        let connection = match dialed.map_err(|_| ContactError::unreachable("no answer in time"))? {
            // No particular member was expected, so this node has dialed itself.
            Err(ConnectError::MetAnother { .. }) => return Err(ContactError::Itself),
            dialed => dialed?,
        };

        let peer = connection.peer();
        // A name may resolve to several hosts, each with its own advertised address.
        let advertised = peer.address.clone().unwrap_or_else(|| address.clone());
        let endpoint = self.endpoint(peer.member, &advertised);
        if let Some(live) = endpoint.connected(Lane::Control) {
            connection.close("a connection already exists");
            return Ok(live);
        }
        // All later messages go to the advertised address, so verify it now.
        if advertised != *address && self.dialer.is_member() {
            connection.close("reconnecting to the advertised address");
            return endpoint.connection(Lane::Control, deadline).await.map_err(|error| {
                ContactError::unreachable(format!("it advertises {advertised}, which is unreachable: {error}"))
            });
        }

        endpoint.adopt(&connection);
        self.forget_if_closed(peer.member);
        Ok(Arc::new(connection))
    }

    /// Returns the connection for a request, and the request to send on it. Both are for a relay if the link is broken.
    ///
    /// Not for one-way messages to grains, which a relay could drop unnoticed.
    pub(crate) async fn route(
        &self,
        endpoint: &Arc<Endpoint>,
        lane: Lane,
        request: Request,
        deadline: Instant,
    ) -> Result<(Arc<Connection>, Request), ContactError> {
        if let Some(connection) = endpoint.connected(lane) {
            return Ok((connection, request));
        }
        let Some(relay) = endpoint.relay().map(|relay| self.endpoint(relay.id, &relay.address)) else {
            return Ok((endpoint.connection(lane, deadline).await?, request));
        };
        Ok((relay.connection(lane, deadline).await?, RelayedCall::wrap(endpoint.peer(), request)))
    }

    /// Sends a request to a system actor of a member.
    pub(crate) async fn ask<Q: Message + Name, A: Message + Name + Default>(
        &self,
        member: &Member,
        lane: Lane,
        actor: SystemActor,
        request: &Q,
        deadline: Instant,
    ) -> Result<A, ContactError> {
        let endpoint = self.endpoint(member.id, &member.address);
        self.ask_peer(&endpoint, lane, actor, request, deadline).await
    }

    /// Sends a request to a system actor of a peer, which may be a client.
    pub(crate) async fn ask_peer<Q: Message + Name, A: Message + Name + Default>(
        &self,
        endpoint: &Arc<Endpoint>,
        lane: Lane,
        actor: SystemActor,
        request: &Q,
        deadline: Instant,
    ) -> Result<A, ContactError> {
        let (connection, request) = self.route(endpoint, lane, system_request(actor, request), deadline).await?;
        answer(connection.call(request, deadline).await)
    }

    /// Like [`ask_peer`](Self::ask_peer), but returns `None` if the actor is known not to have received the request.
    pub(crate) async fn try_ask_peer<Q: Message + Name, A: Message + Name + Default>(
        &self,
        endpoint: &Arc<Endpoint>,
        lane: Lane,
        actor: SystemActor,
        request: &Q,
        deadline: Instant,
    ) -> Option<Result<A, ContactError>> {
        let (connection, request) = self.route(endpoint, lane, system_request(actor, request), deadline).await.ok()?;
        match connection.call(request, deadline).await {
            Ok(Outcome::NotDelivered { .. }) | Err(CallError::NotSent { .. }) => None,
            outcome => Some(answer(outcome)),
        }
    }

    /// Sends a one-way message to a system actor of a peer.
    pub(crate) async fn tell<Q: Message + Name>(
        &self,
        endpoint: &Arc<Endpoint>,
        lane: Lane,
        actor: SystemActor,
        message: &Q,
        deadline: Instant,
    ) -> Result<(), ContactError> {
        let request = system_request(actor, message);
        let (connection, request) = match actor {
            // The membership has its own indirect probes, and draws conclusions from failed connections.
            SystemActor::MemberList => (endpoint.connection(lane, deadline).await?, request),
            _ => self.route(endpoint, lane, request, deadline).await?,
        };
        Ok(connection.notify(request, deadline).await?)
    }
}

fn system_request<M: Message + Name>(actor: SystemActor, message: &M) -> Request {
    Request {
        target: Target::System(actor),
        message: SmolStr::new_static(full_name::<M>()),
        data: Payload::encode(message),
        context: None,
    }
}

fn answer<A: Message + Name + Default>(outcome: Result<Outcome, CallError>) -> Result<A, ContactError> {
    let problem = match outcome? {
        Outcome::Response { message, data } if message == full_name::<A>() => match data.decode() {
            Ok(answer) => return Ok(answer),
            Err(error) => format!("malformed {message}: {error}"),
        },
        Outcome::Response { message, .. } => format!("unexpected {message}"),
        Outcome::Rejected { message, .. } => message,
        Outcome::NotDelivered { reason, detail } => format!("{reason:?} {detail}"),
        Outcome::UnknownOutcome { detail } => detail,
    };
    Err(ContactError::Unreachable(problem))
}

#[cfg(test)]
mod tests;
