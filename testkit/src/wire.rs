mod storage;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gristmill::{MemoryHost, Network};
use gristmill_transport::network::BoxFuture;
use gristmill_transport::{Listener, Stream};
use tokio::sync::Notify;

pub(crate) use self::storage::WiredStorage;

/// The network interface of one host. A crash unplugs it, so that the node's remaining tasks reach no other host
/// and no storage backend.
#[derive(Debug)]
pub(crate) struct Wire {
    host: MemoryHost,
    unplugged: AtomicBool,
    on_unplug: Notify,
}

impl Wire {
    pub(crate) fn new(host: MemoryHost) -> Arc<Self> {
        Arc::new(Self { host, unplugged: AtomicBool::new(false), on_unplug: Notify::new() })
    }

    pub(crate) fn unplug(&self) {
        self.unplugged.store(true, Ordering::Release);
        self.on_unplug.notify_waiters();
    }

    /// Waits for as long as the host is stalled. Fails as soon as it has crashed.
    async fn pass(&self) -> io::Result<()> {
        // Created before the check, so that it misses no notification.
        let unplugged = self.on_unplug.notified();
        self.check()?;
        tokio::select! {
            biased;
            () = MemoryHost::resumed(&self.host) => {}
            () = unplugged => {}
        }
        self.check()
    }

    fn check(&self) -> io::Result<()> {
        if self.unplugged.load(Ordering::Acquire) { Err(io::ErrorKind::NetworkDown.into()) } else { Ok(()) }
    }
}

impl Network for Wire {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            self.check()?;
            self.host.listen(address).await
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            self.check()?;
            let stream = self.host.connect(address).await?;
            // The connection attempt may have waited for a partition to heal.
            self.check()?;
            Ok(stream)
        })
    }
}
