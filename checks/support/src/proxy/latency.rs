//! A TCP proxy that lengthens the round trip to a server, for kernels without netem.
//!
//! It holds requests for the whole delay and forwards replies at once. Neither side can tell that from half the delay
//! in each direction, and it needs half as many timers. One thread serves all sockets, so that the cost of a message
//! falls under load. A second one sleeps until the next request is due, since Tokio's timer has steps of 1 ms.

use std::future::pending;
use std::io::{ErrorKind, Write as _};
use std::net::{self, Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use tokio::io::{self, AsyncReadExt as _};
use tokio::net::TcpStream;

use super::{Incoming, Proxy};

/// Bytes on their way to the server. Their queue is bounded by what the clients send before they await a reply.
struct Segment {
    due: Instant,
    server: Arc<net::TcpStream>,
    /// Empty at the end of the stream.
    bytes: Vec<u8>,
}

/// Starts a proxy on threads of its own, which run until the process exits, and returns its address.
pub fn with_latency(server: &str, round_trip: Duration) -> SocketAddr {
    let (queue, queued) = mpsc::channel();
    thread::spawn(move || release(&queued));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
    let proxy = {
        let _context = runtime.enter();
        Proxy::start(server, move |incoming| hold(incoming, round_trip, queue.clone()))
    };
    thread::spawn(move || runtime.block_on(pending::<()>()));
    proxy.detach().parse().unwrap()
}

async fn hold(incoming: Incoming, delay: Duration, queue: Sender<Segment>) -> io::Result<()> {
    let (mut client, server) = incoming.connect().await?;
    let server = server.into_std()?;
    let mut replies = TcpStream::from_std(server.try_clone()?)?;
    let server = Arc::new(server);
    let (mut requests, mut to_client) = client.split();
    let hold_requests = async {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let length = requests.read(&mut buffer).await.unwrap_or(0);
            let bytes = buffer[..length].to_vec();
            queue.send(Segment { due: Instant::now() + delay, server: Arc::clone(&server), bytes }).unwrap();
            if length == 0 {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = hold_requests => Ok(()),
        copied = io::copy(&mut replies, &mut to_client) => copied.map(drop),
    }
}

/// All segments have the same delay, so they are due in the order of the queue.
fn release(queued: &Receiver<Segment>) {
    for Segment { due, server, bytes } in queued {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        if bytes.is_empty() || write_all(&server, &bytes).is_err() {
            drop(server.shutdown(Shutdown::Both));
        }
    }
}

/// The socket does not block, because it shares that mode with its clone in the runtime.
fn write_all(mut server: &net::TcpStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match server.write(bytes) {
            Ok(length) => bytes = &bytes[length..],
            Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(Duration::from_micros(50)),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
