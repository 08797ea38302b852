//! A TCP proxy, for faults between a client and its server.
//!
//! The proxy runs a task for each connection: [`forward`], or a test's own function that injects a fault.

mod latency;

use std::io;
use std::sync::Arc;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

pub use self::latency::with_latency;

/// Dropping the proxy closes its port and all its connections.
pub struct Proxy {
    address: String,
    listener: JoinSet<()>,
}

/// A connection that the proxy has accepted, and that the server has not seen yet.
pub struct Incoming {
    client: TcpStream,
    server: Arc<str>,
}

impl Proxy {
    /// Listens on a free port on loopback.
    pub fn start<F>(server: &str, relay: impl Fn(Incoming) -> F + Send + 'static) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        Self::start_at("127.0.0.1:0", server, relay)
    }

    /// Listens at an IPv4 address.
    pub fn start_at<F>(address: &str, server: &str, relay: impl Fn(Incoming) -> F + Send + 'static) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(address.parse().unwrap()).unwrap();
        let socket = socket.listen(1_024).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let server = Arc::from(server);
        let mut listener = JoinSet::new();
        listener.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (client, _) = socket.accept().await.unwrap();
                // An I/O error only closes its connection.
                while connections.try_join_next().is_some() {}
                connections.spawn(relay(Incoming { client, server: Arc::clone(&server) }));
            }
        });
        Self { address, listener }
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    /// Drops the proxy, and waits until its port is closed.
    pub async fn stop(mut self) {
        self.listener.shutdown().await;
    }

    /// Lets the proxy run as long as its runtime, and returns its address.
    pub fn detach(mut self) -> String {
        self.listener.detach_all();
        self.address
    }
}

impl Incoming {
    /// Connects to the server. Returns the client's socket and the server's, both with `TCP_NODELAY`.
    pub async fn connect(self) -> io::Result<(TcpStream, TcpStream)> {
        let server = TcpStream::connect(&*self.server).await?;
        self.client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        Ok((self.client, server))
    }
}

/// Relays a connection without a fault.
pub async fn forward(incoming: Incoming) -> io::Result<()> {
    let (mut client, mut server) = incoming.connect().await?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}
