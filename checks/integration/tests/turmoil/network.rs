use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use gristmill::{Address, Network};
use gristmill_transport::network::BoxFuture;
use gristmill_transport::{Listener, Stream};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::watch;
use turmoil::Sim;
use turmoil::net::{TcpListener, TcpStream};

/// How long sent data may stay unacknowledged in `TcpNetwork`.
const ACK_TIMEOUT: Duration = Duration::from_secs(5);

/// The network of one simulation. Clones share it.
///
/// Unlike TCP, Turmoil never retransmits, and refuses a connection whose first segment was dropped. So cuts are
/// modelled here: an open connection over a cut hangs and fails after 5 s, even if the cut heals earlier, and a new
/// connection attempt over a cut hangs.
#[derive(Debug, Clone, Default)]
pub(crate) struct TurmoilNetwork(Arc<Mutex<Links>>);

#[derive(Debug, Default)]
struct Links {
    /// From, to.
    cut: BTreeSet<(String, String)>,
    /// Signals when the link between two hosts is cut in either direction. The key has the lesser name first.
    cuts: BTreeMap<(String, String), watch::Sender<()>>,
    /// Hosts that are up but have no process, and so refuse connections.
    refusing: BTreeSet<String>,
}

impl TurmoilNetwork {
    /// The network as seen by the simulated host `name`.
    pub(crate) fn host(&self, name: &str) -> TurmoilHost {
        TurmoilHost { network: self.clone(), name: name.into() }
    }

    /// Drops what `from` sends to `to`.
    pub(crate) fn cut(&self, simulation: &Sim<'_>, from: &str, to: &str) {
        simulation.partition_oneway(from, to);
        let mut links = self.links();
        links.cut.insert((from.into(), to.into()));
        links.cuts_between(from, to).send_replace(());
    }

    /// Heals all cuts.
    pub(crate) fn heal(&self, simulation: &Sim<'_>) {
        for (from, to) in std::mem::take(&mut self.links().cut) {
            simulation.repair_oneway(from, to);
        }
    }

    /// Kills the process on a host, which then refuses connections.
    pub(crate) fn kill(&self, simulation: &mut Sim<'_>, host: &str) {
        self.links().refusing.insert(host.into());
        simulation.crash(host);
    }

    /// Restarts a host.
    pub(crate) fn bounce(&self, simulation: &mut Sim<'_>, host: &str) {
        self.links().refusing.remove(host);
        simulation.bounce(host);
    }

    fn links(&self) -> MutexGuard<'_, Links> {
        self.0.lock().unwrap()
    }
}

impl Links {
    fn cuts_between(&mut self, one: &str, other: &str) -> &watch::Sender<()> {
        self.cuts.entry((one.min(other).into(), one.max(other).into())).or_default()
    }
}

/// A [`TurmoilNetwork`] as one of its hosts sees it.
#[derive(Debug, Clone)]
pub(crate) struct TurmoilHost {
    network: TurmoilNetwork,
    name: String,
}

impl TurmoilHost {
    fn stream(&self, stream: TcpStream, peer: &str) -> Stream {
        let mut cuts = self.network.links().cuts_between(&self.name, peer).subscribe();
        let failure = Box::pin(async move {
            match cuts.changed().await {
                Ok(()) => tokio::time::sleep(ACK_TIMEOUT).await,
                // The simulation is over.
                Err(_) => std::future::pending().await,
            }
        });
        let (reader, writer) = stream.into_split();
        Stream { reader: Box::new(Reader { reader, failure }), writer: Box::new(writer), remote: peer.into() }
    }
}

impl Network for TurmoilHost {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let port: u16 = address.rsplit_once(':').unwrap().1.parse().unwrap();
            let listener = TcpListener::bind(("0.0.0.0", port)).await?;
            Ok(Box::new(TurmoilListener { listener, address: address.into(), host: self.clone() }) as Box<_>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let host = address.rsplit_once(':').unwrap().0;
            let (is_cut, refuses) = {
                let links = self.network.links();
                let is_cut = |from: &str, to: &str| links.cut.contains(&(from.into(), to.into()));
                (is_cut(&self.name, host) || is_cut(host, &self.name), links.refusing.contains(host))
            };
            if is_cut {
                // TCP's connection retries outlast the handshake timeout.
                return std::future::pending().await;
            }
            if refuses {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            Ok(self.stream(TcpStream::connect(address).await?, host))
        })
    }
}

struct TurmoilListener {
    listener: TcpListener,
    address: Address,
    host: TurmoilHost,
}

impl Listener for TurmoilListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let (stream, remote) = self.listener.accept().await?;
            Ok(self.host.stream(stream, &turmoil::reverse_lookup(remote.ip()).unwrap()))
        })
    }

    fn local_address(&self) -> Address {
        self.address.clone()
    }
}

impl fmt::Debug for TurmoilListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TurmoilListener").field("address", &self.address).finish_non_exhaustive()
    }
}

/// Fails some time after the link was cut.
struct Reader<T> {
    reader: T,
    failure: BoxFuture<'static, ()>,
}

impl<T: AsyncRead + Unpin> AsyncRead for Reader<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.failure.as_mut().poll(context).is_ready() {
            // The reader is not polled again after an error.
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Pin::new(&mut self.reader).poll_read(context, buffer)
    }
}
