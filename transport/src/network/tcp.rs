mod accepted;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::Address;
use gristmill_messages::logging;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};

use super::{BoxFuture, Listener, Network, Stream};

/// How long sent data may stay unacknowledged (Linux), and the idle time before a keep-alive probe.
const DEAD_PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of connections that wait to be accepted.
const BACKLOG: u32 = 4096;

/// TCP with Nagle's algorithm disabled and with fast detection of dead peers.
///
/// By default, the kernel detects a dead peer after about 15 minutes. Here, unacknowledged data fails a connection
/// after 5 s (`TCP_USER_TIMEOUT`, Linux), and an idle connection is probed after the same time (keep-alive). The first
/// six retransmissions use a constant interval (`TCP_THIN_LINEAR_TIMEOUTS`, Linux): with exponential backoff, 20 %
/// packet loss fails connections to healthy peers within these 5 s.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpNetwork {
    /// Accepted sockets can move to another runtime.
    is_movable: bool,
}

impl TcpNetwork {
    /// The network of this machine.
    #[must_use]
    pub const fn new() -> Self {
        Self { is_movable: false }
    }
}

impl Network for TcpNetwork {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the name resolves to no address");
            for address in lookup_host(address).await? {
                match bind(address, self.is_movable) {
                    Ok(listener) => return Ok(Box::new(listener) as Box<dyn Listener>),
                    Err(error) => failure = error,
                }
            }
            Err(failure)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move { split(TcpStream::connect(address).await?) })
    }

    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<Address>>> {
        Box::pin(async move {
            let found: BTreeSet<_> = lookup_host(address).await?.collect();
            if found.is_empty() {
                return Err(io::Error::new(io::ErrorKind::NotFound, "the name resolves to no address"));
            }
            Ok(found.into_iter().map(|address| address.to_string().into()).collect())
        })
    }

    fn across_runtimes(&self) -> Option<Arc<dyn Network>> {
        Some(Arc::new(Self { is_movable: true }))
    }
}

#[derive(Debug)]
struct Tcp {
    listener: TcpListener,
    address: Address,
    is_movable: bool,
}

impl Tcp {
    fn split(&self, stream: TcpStream) -> io::Result<Stream> {
        if !self.is_movable {
            return split(stream);
        }
        let remote = configure(&stream)?;
        let (reader, writer) = accepted::split(stream);
        Ok(Stream { reader: Box::new(reader), writer: Box::new(writer), remote })
    }
}

impl Listener for Tcp {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            loop {
                match self.listener.accept().await {
                    // A peer that has already disconnected is not a listener error.
                    Ok((stream, _)) => match self.split(stream) {
                        Ok(stream) => return Ok(stream),
                        Err(error) => logging::debug!(%error, "the accepted peer has already disconnected"),
                    },
                    Err(error) if is_connection_error(&error) => {}
                    Err(error) => return Err(error),
                }
            }
        })
    }

    fn local_address(&self) -> Address {
        self.address.clone()
    }
}

fn is_connection_error(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

fn bind(address: std::net::SocketAddr, is_movable: bool) -> io::Result<Tcp> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Lets a restarted process listen immediately. On Windows it would let two processes share the port.
    #[cfg(not(windows))]
    socket.set_reuseaddr(true)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // Make `[::]` dual-stack regardless of the system default. On a host without IPv4 this may fail, which is
        // harmless.
        let _ = SockRef::from(&socket).set_only_v6(false);
    }
    socket.bind(address)?;
    let listener = socket.listen(BACKLOG)?;
    let address = listener.local_addr()?.to_string().into();
    Ok(Tcp { listener, address, is_movable })
}

fn split(stream: TcpStream) -> io::Result<Stream> {
    let remote = configure(&stream)?;
    let (reader, writer) = stream.into_split();
    Ok(Stream { reader: Box::new(reader), writer: Box::new(writer), remote })
}

/// Sets the socket options, and returns the address of the peer.
fn configure(stream: &TcpStream) -> io::Result<String> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(DEAD_PEER_TIMEOUT).with_interval(DEAD_PEER_TIMEOUT))?;
    #[cfg(any(target_os = "linux", target_os = "android"))]
    {
        socket.set_tcp_user_timeout(Some(DEAD_PEER_TIMEOUT))?;
        socket.set_tcp_thin_linear_timeouts(true)?;
    }
    Ok(stream.peer_addr()?.to_string())
}
