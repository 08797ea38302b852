//! Remoting: the connections that carry gossip, membership messages and grain calls between nodes.
//!
//! The [`RemotingActor`] owns the listener and the life cycle of the connections. Messages do not pass through it:
//! senders use the [peer table](crate::node::peers) directly, and the [`Router`] dispatches incoming messages in the
//! reader task of their connection.

mod actor;
mod by_identity;
mod event;
mod relay;
mod router;

pub(crate) use self::actor::{RemotingActor, RemotingArguments};
pub(crate) use self::router::Router;
use tokio::sync::oneshot;

use self::event::ConnectionEvent;
use crate::runtime::ractor_features::local_message;

/// The reason that is sent to peers when their connections are closed.
pub(crate) const CLOSING: &str = "this node is shutting down";

/// The mailbox is bounded indirectly: each connection causes two messages, which cost far less than its handshake, and
/// the [`Router`] throttles refusals.
pub(crate) enum RemotingMessage {
    Connection(ConnectionEvent),
    /// Removes former peers from the table.
    Sweep,
    /// The task that accepts connections has ended.
    ListenerDropped,
    /// Frees the port and closes the inbound connections. Outbound connections stay open until the actor stops.
    CloseListener(oneshot::Sender<()>),
}

local_message!(RemotingMessage);
