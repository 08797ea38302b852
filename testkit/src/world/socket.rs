//! The simulated network as a node sees it.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use gristmill::network::{self, Address, BoxFuture, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;

use super::host::{Host, ProcessId};
use super::network::{Network, SocketId};
use super::state::Shared;

const CONNECT_LATENCY: Duration = Duration::from_millis(1);
const SYN_RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(super) struct SimulatedNetwork {
    pub(super) shared: Shared,
    pub(super) process: ProcessId,
}

#[derive(Debug)]
struct Listener(SimulatedNetwork);

struct Reader {
    network: SimulatedNetwork,
    socket: SocketId,
}

struct Writer {
    network: SimulatedNetwork,
    socket: SocketId,
}

impl SimulatedNetwork {
    fn with<T>(&self, operation: impl FnOnce(&mut Network, Duration) -> T) -> T {
        let state = &mut *self.shared.lock();
        operation(&mut state.network, state.now)
    }

    fn stream(&self, socket: SocketId) -> Stream {
        Stream {
            reader: Box::new(Reader { network: self.clone(), socket }),
            writer: Box::new(Writer { network: self.clone(), socket }),
            remote: self.with(|network, _| network.peer_host(socket)).address(),
        }
    }
}

impl network::Network for SimulatedNetwork {
    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn network::Listener>>> {
        Box::pin(async {
            self.with(|network, _| network.listen(self.process))?;
            Ok(Box::new(Listener(self.clone())) as Box<_>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async {
            let host = Host::of_address(address).ok_or(ErrorKind::HostUnreachable)?;
            sleep(CONNECT_LATENCY).await;
            loop {
                match self.with(|network, now| network.connect(now, self.process, host))? {
                    Some(socket) => return Ok(self.stream(socket)),
                    None => sleep(SYN_RETRY_INTERVAL).await,
                }
            }
        })
    }
}

impl network::Listener for Listener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(poll_fn(|cx| {
            let accepted = self.0.with(|network, _| network.poll_accept(self.0.process, cx.waker()));
            accepted.map(|socket| Ok(self.0.stream(socket)))
        }))
    }

    fn local_address(&self) -> Address {
        self.0.process.host.address().into()
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.0.with(|network, now| network.stop_listening(now, self.0.process));
    }
}

impl AsyncRead for Reader {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.network.with(|network, _| network.poll_read(self.socket, cx.waker(), into))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.network.with(|network, _| network.close_reader(self.socket));
    }
}

impl AsyncWrite for Writer {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.network.with(|network, now| network.poll_write(now, self.socket, cx.waker(), bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.network.with(|network, now| network.close_writer(now, self.socket));
        Poll::Ready(Ok(()))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.network.with(|network, now| network.close_writer(now, self.socket));
    }
}
