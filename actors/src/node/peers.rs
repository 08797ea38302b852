//! Connections to other nodes.
//!
//! [`Peers`] is a table of [`Endpoint`]s, one per peer, which the other parts read in place. An endpoint dials when
//! there is no connection, with backoff after failures. A member dials its own connections instead of using those that
//! others have opened: that its messages arrive proves that its address is right. Only a client, which does not listen,
//! is called on the connections that it opened.
//!
//! Each peer has two lanes, so that neither waits behind the other: control for the actors of the cluster, data for
//! grains and topics.

mod endpoint;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dashmap::DashMap;
use fnv::FnvBuildHasher;
use gristmill_core::{Address, Member};
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{MemberId, Payload, full_name};
use gristmill_transport::{
    CallError, ConnectError, Connection, Handler, Lane, Local, Network, Outcome, Request, Target,
};
use prost::{Message, Name};
use smol_str::SmolStr;
use tokio::runtime::Handle;
use tokio::time::Instant;

use self::endpoint::Dialer;
pub(crate) use self::endpoint::{ContactError, Endpoint};

/// The table of peers.
pub(crate) struct Peers {
    endpoints: DashMap<MemberId, Arc<Endpoint>, FnvBuildHasher>,
    /// All connections with members.
    open: DashMap<MemberId, Vec<Connection>, FnvBuildHasher>,
    dialer: Arc<Dialer>,
    /// This node shuts down: new connections are closed at once.
    closed: AtomicBool,
}

impl Peers {
    /// To be called on the runtime of the node.
    pub(crate) fn new(network: Arc<dyn Network>, local: Local, handler: Arc<dyn Handler>) -> Self {
        Self {
            endpoints: DashMap::default(),
            open: DashMap::default(),
            dialer: Arc::new(Dialer { network, local, handler, runtime: Handle::current() }),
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
        let made = self.endpoints.entry(member).or_insert_with(|| Endpoint::member(member, address, &self.dialer));
        let endpoint = Arc::clone(&made);
        drop(made);
        self.check(member);
        endpoint
    }

    /// Forgets a peer that was added during the shutdown.
    fn check(&self, peer: MemberId) {
        if self.closed.load(Ordering::SeqCst) {
            self.forget(peer, "this node shuts down");
        }
    }

    /// The endpoint of a peer that has one.
    pub(crate) fn known(&self, peer: MemberId) -> Option<Arc<Endpoint>> {
        self.endpoints.get(&peer).map(|endpoint| Arc::clone(&endpoint))
    }

    /// The clients that can be asked something.
    pub(crate) fn clients(&self) -> Vec<MemberId> {
        let connections = self.endpoints.iter().filter_map(|endpoint| endpoint.connected(Lane::Control));
        connections.filter(|it| it.peer().address.is_none()).map(|it| it.peer().member).collect()
    }

    /// A client has opened a connection, the only way to reach it.
    pub(crate) fn client_connected(&self, connection: &Connection) {
        let peer = connection.peer();
        self.endpoints.entry(peer.member).or_insert_with(|| Endpoint::client(peer.member)).adopt(connection);
    }

    /// A connection with a member is open.
    pub(crate) fn member_connected(&self, connection: &Connection) {
        self.open.entry(connection.peer().member).or_default().push(connection.clone());
    }

    /// A connection of a member has ended.
    pub(crate) fn member_disconnected(&self, member: MemberId) {
        self.open.remove_if_mut(&member, |_, connections| {
            connections.retain(|connection| !connection.is_closed());
            connections.is_empty()
        });
    }

    /// Closes the connections with a member. The next handshake tells it why.
    pub(crate) fn hang_up(&self, member: MemberId, reason: &str) {
        if let Some((_, connections)) = self.open.remove(&member) {
            connections.iter().for_each(|connection| connection.close(reason));
        }
    }

    /// Closes the connections of a peer that has left or died.
    pub(crate) fn forget(&self, peer: MemberId, reason: &str) {
        if let Some((_, endpoint)) = self.endpoints.remove(&peer) {
            endpoint.close(reason);
        }
    }

    /// Forgets a client, unless it has connected again.
    pub(crate) fn client_disconnected(&self, client: MemberId) {
        if let Some((_, endpoint)) = self.endpoints.remove_if(&client, |_, endpoint| !endpoint.is_connected()) {
            endpoint.close("the client has disconnected");
        }
    }

    /// Forgets the peers without a connection, unless `keep` holds or one is under way.
    pub(crate) fn forget_disconnected(&self, keep: impl Fn(MemberId) -> bool) {
        self.endpoints.retain(|peer, endpoint| {
            let kept = endpoint.is_connected() || endpoint.is_dialing() || keep(*peer);
            if !kept {
                endpoint.close("the peer has gone");
            }
            kept
        });
    }

    /// Forgets every peer, also those that are added later.
    pub(crate) fn forget_all(&self, reason: &str) {
        self.closed.store(true, Ordering::SeqCst);
        let peers: Vec<_> = self.endpoints.iter().map(|entry| *entry.key()).collect();
        peers.into_iter().for_each(|peer| self.forget(peer, reason));
    }

    /// Asks the node that listens at `address`, on the live control connection or on a new one.
    pub(crate) async fn contact<Q: Message + Name, A: Message + Name + Default>(
        &self,
        address: &Address,
        question: &Q,
        actor: SystemActor,
        deadline: Instant,
    ) -> Result<(MemberId, A), ContactError> {
        let at = |endpoint: &Endpoint| endpoint.connected(Lane::Control).filter(|_| endpoint.is_at(address));
        let live = self.endpoints.iter().find_map(|endpoint| at(&endpoint));
        let connection = match live {
            Some(connection) => connection,
            None => {
                let dialed = tokio::time::timeout_at(deadline, self.dialer.dial(address, Lane::Control, None)).await;
                let connection = match dialed.map_err(|_| ContactError::unreachable("no answer in time"))? {
                    // No certain member was expected.
                    Err(ConnectError::MetAnother { .. }) => return Err(ContactError::Itself),
                    dialed => dialed?,
                };
                let peer = connection.peer();
                // A name may stand for several hosts, each with an address of its own.
                let advertised = peer.address.clone().unwrap_or_else(|| address.clone());
                let endpoint = self.endpoint(peer.member, &advertised);
                match endpoint.connected(Lane::Control) {
                    Some(live) => {
                        connection.close("there is one already");
                        live
                    }
                    // All later messages would go there: whether they arrive has to turn out now.
                    None if advertised != *address && self.dialer.is_member() => {
                        connection.close("it is called at the address that it advertises");
                        let connected = endpoint.connection(Lane::Control, deadline).await;
                        connected.map_err(|error| {
                            ContactError::unreachable(format!("it advertises {advertised}, but there: {error}"))
                        })?
                    }
                    None => {
                        endpoint.adopt(&connection);
                        self.check(peer.member);
                        Arc::new(connection)
                    }
                }
            }
        };
        let peer = connection.peer().member;
        let outcome = connection.call(system_request(actor, question), deadline).await;
        Ok((peer, answer(outcome)?))
    }

    /// Asks an actor of a member.
    pub(crate) async fn ask<Q: Message + Name, A: Message + Name + Default>(
        &self,
        member: &Member,
        lane: Lane,
        actor: SystemActor,
        question: &Q,
        deadline: Instant,
    ) -> Result<A, ContactError> {
        let endpoint = self.endpoint(member.id, &member.address);
        self.ask_peer(&endpoint, lane, actor, question, deadline).await
    }

    /// Asks an actor of a peer, which may be a client.
    pub(crate) async fn ask_peer<Q: Message + Name, A: Message + Name + Default>(
        &self,
        endpoint: &Arc<Endpoint>,
        lane: Lane,
        actor: SystemActor,
        question: &Q,
        deadline: Instant,
    ) -> Result<A, ContactError> {
        let connection = endpoint.connection(lane, deadline).await?;
        answer(connection.call(system_request(actor, question), deadline).await)
    }

    /// Sends an actor of a peer a one-way message.
    pub(crate) async fn tell<Q: Message + Name>(
        &self,
        endpoint: &Arc<Endpoint>,
        lane: Lane,
        actor: SystemActor,
        message: &Q,
        deadline: Instant,
    ) -> Result<(), ContactError> {
        let connection = endpoint.connection(lane, deadline).await?;
        Ok(connection.notify(system_request(actor, message), deadline).await?)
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
