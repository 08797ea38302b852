//! A proxy that stops forwarding, but keeps its sockets open. No TCP timeout detects that.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use gristmill_support::proxy::{Incoming, Proxy};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio::time::sleep;

/// What a link still forwards, over all its connections. It goes silent when either amount is used up.
pub(super) struct Quota {
    /// Halves of the client's messages.
    pub(super) halves: usize,
    pub(super) response_bytes: usize,
    /// The time that one MiB from the client takes.
    pub(super) delay: Duration,
}

pub(super) struct Link {
    pub(super) url: String,
    pub(super) quota: Arc<watch::Sender<Quota>>,
}

impl Quota {
    const fn is_used_up(&self) -> bool {
        self.halves == 0 || self.response_bytes == 0
    }
}

impl Link {
    pub(super) fn to(port: u16, database: &str) -> Self {
        let quota = Quota { halves: usize::MAX, response_bytes: usize::MAX, delay: Duration::ZERO };
        let quota = Arc::new(watch::Sender::new(quota));
        let shared = Arc::clone(&quota);
        let proxy = Proxy::start(&format!("127.0.0.1:{port}"), move |incoming| forward(incoming, Arc::clone(&shared)));
        // The sockets stay open after the link is dropped.
        Self { url: format!("postgres://test@{}/{database}?sslmode=disable", proxy.detach()), quota }
    }

    pub(super) async fn until_silent(&self) {
        drop(self.quota.subscribe().wait_for(Quota::is_used_up).await);
    }
}

async fn forward(incoming: Incoming, quota: Arc<watch::Sender<Quota>>) -> io::Result<()> {
    stall_if_used_up(&quota).await;
    let (mut client, mut server) = incoming.connect().await?;
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let ended = tokio::try_join!(requests(from_client, to_server, &quota), responses(from_server, to_client, &quota));
    stall_if_used_up(&quota).await;
    ended.map(drop)
}

async fn requests(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, quota: &watch::Sender<Quota>) -> io::Result<()> {
    // The startup message has no type.
    let mut message = Vec::new();
    loop {
        let length = from.read_u32().await?;
        message.extend(length.to_be_bytes());
        (&mut from).take(u64::from(length) - 4).read_to_end(&mut message).await?;
        for half in message.chunks(message.len().div_ceil(2)) {
            let delay = quota.borrow().delay * u32::try_from(half.len() >> 20).unwrap();
            if !delay.is_zero() {
                sleep(delay).await;
            }
            stall_if_used_up(quota).await;
            quota.send_modify(|quota| quota.halves = quota.halves.saturating_sub(1));
            to.write_all(half).await?;
        }
        message = vec![from.read_u8().await?];
    }
}

async fn responses(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, quota: &watch::Sender<Quota>) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        stall_if_used_up(quota).await;
        quota.send_modify(|quota| quota.response_bytes = quota.response_bytes.saturating_sub(length));
        to.write_all(&buffer[..length]).await?;
    }
}

async fn stall_if_used_up(quota: &watch::Sender<Quota>) {
    if quota.borrow().is_used_up() {
        std::future::pending::<()>().await;
    }
}
