//! Frames, connections, handshake and networks.
//!
//! [`frame`] defines the wire format, [`connection`] the guarantees of a connection, and [`network`] the byte streams
//! that it runs on. [`dial`] and [`Acceptor`] open connections with the handshake of `gristmill_core::session`.
//!
//! ```
//! # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
//! # runtime.block_on(async {
//! use std::sync::Arc;
//! use std::time::Duration;
//!
//! use gristmill_core::session::{LocalPeer, Secret};
//! use gristmill_messages::{MemberId, remote::{Lane, SystemActor}};
//! use gristmill_transport::*;
//! use tokio::time::Instant;
//!
//! struct Echo;
//! impl Handler for Echo {
//!     fn request(&self, _: &Peer, request: IncomingRequest) {
//!         let IncomingRequest { message, data, responder, .. } = request;
//!         responder.respond(Outcome::Response { message, data });
//!     }
//! }
//!
//! let network = MemoryNetwork::new();
//! let alice = network.host("alice");
//! let bob = network.host("bob");
//! let local = |id| {
//!     let member = MemberId::new(id);
//!     let peer = LocalPeer { cluster: "shop".into(), member, address: None, secret: Secret::default() };
//!     Local::new(peer, TransportConfig::test()).unwrap()
//! };
//!
//! let listener = bob.listen("bob:0").await.unwrap();
//! let acceptor = Acceptor::start(listener, local(2), Arc::new(Echo));
//! let address = acceptor.address();
//! let connection = dial(&alice, address.as_str(), Lane::Data, None, &local(1), Arc::new(Echo)).await.unwrap();
//!
//! let request = Request {
//!     target: Target::System(SystemActor::Gossip),
//!     message: "shop.Hello".into(),
//!     data: "hello".into(),
//!     context: None,
//! };
//! let outcome = connection.call(request, Instant::now() + Duration::from_secs(5)).await.unwrap();
//! assert!(matches!(outcome, Outcome::Response { data, .. } if *data == *b"hello"));
//! acceptor.shutdown("the example is over").await;
//! # });
//! ```

pub mod connection;
pub mod frame;
pub mod network;
// Shared with `gristmill`. Not a stable API.
#[doc(hidden)]
pub mod watch;

mod acceptor;
mod config;
mod dial;
mod outcome;
mod request;
mod sync;
mod tls;

pub use acceptor::Acceptor;
pub use config::{InvalidConfig, Local, Security, TransportConfig};
pub use connection::handler::{Handler, IncomingRequest, Responder};
pub use connection::{CallError, CloseReason, Connection, PendingCall};
pub use dial::{ConnectError, dial};
pub use gristmill_core::session::{LocalPeer, Peer, Refusal, RefusalKind, Secret};
pub use gristmill_messages::remote::Lane;
pub use network::{BoxFuture, Listener, MemoryHost, MemoryNetwork, Network, Stream, TcpNetwork};
pub use outcome::Outcome;
pub use request::{Request, Target};
pub use tls::Certificates;
// Used by the PostgreSQL connections of `gristmill`. Not a stable API.
#[doc(hidden)]
pub use tls::crypto_provider;
