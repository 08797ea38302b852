//! The network abstraction, with a TCP implementation and an in-memory one for tests.

mod memory;
mod tcp;

pub use memory::{MemoryHost, MemoryNetwork};
pub use tcp::TcpNetwork;

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use gristmill_core::Address;
use tokio::io::{AsyncRead, AsyncWrite};

/// The boxed future that the methods of [`Network`] and [`Listener`] return.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Listens for connections and opens them.
pub trait Network: fmt::Debug + Send + Sync + 'static {
    /// Listens at `address`, which is `host:port`; port 0 lets the network choose.
    ///
    /// # Errors
    /// The address is in use, or does not belong to this host.
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;

    /// Connects to `address`. Dropping the future cancels the attempt.
    ///
    /// # Errors
    /// The connection is refused, or the host cannot be reached. A retry may help.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>>;

    /// Resolves `address` to all its current addresses, in an order that is the same on every host. One name may
    /// resolve to several members. The default returns `address` itself.
    ///
    /// # Errors
    /// The name cannot be resolved. A later attempt may succeed.
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<Address>>> {
        Box::pin(async move { Ok(vec![address.into()]) })
    }

    /// Returns a variant of this network for a node with two runtimes, if it has one. Either runtime may call it, and
    /// a stream that one has accepted may move to the other. For the `gristmill` crate only.
    #[doc(hidden)]
    fn across_runtimes(&self) -> Option<Arc<dyn Network>> {
        None
    }
}

/// Accepts connections until it is dropped, which frees its address.
pub trait Listener: fmt::Debug + Send + Sync + 'static {
    /// Accepts the next connection. This method is cancel safe.
    ///
    /// # Errors
    /// A local failure that no peer can cause, such as too many open files. A later attempt may succeed.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>>;

    /// Returns the listening address, including the assigned port.
    fn local_address(&self) -> Address;
}

/// A connected pair of byte streams.
pub struct Stream {
    /// Reads from the peer.
    pub reader: Box<dyn AsyncRead + Send + Unpin>,
    /// Writes to the peer.
    pub writer: Box<dyn AsyncWrite + Send + Unpin>,
    /// The address of the peer, for logs.
    pub remote: String,
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("remote", &self.remote).finish_non_exhaustive()
    }
}
