//! Whether a node lives and serves: from before its start until its end, and for a container platform over HTTP.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use gristmill_transport::{Listener, Network, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::context::{ClusterContext, Unhealthy};
use crate::node::Node;
use crate::settings::OnEviction;

/// The pause after a failed accept, as when the process has too many files open.
const PAUSE: Duration = Duration::from_millis(200);

/// How long a health check may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// Connections at the same time. One more, and all are closed: those of health checks last for milliseconds.
const MOST: usize = 64;

/// Tells about a node what a container platform asks, also while the node starts: see
/// [`ClusterConfig::health`](crate::ClusterConfig::health).
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<ArcSwap<Life>>);

#[derive(Debug, Default)]
pub(crate) enum Life {
    /// It has not joined yet.
    #[default]
    Starting,
    Running(ClusterContext),
    Ended,
}

impl Health {
    /// Whether the process should go on: it starts, runs or shuts down in order, or may recover by itself.
    ///
    /// # Errors
    /// Why it should be restarted.
    pub fn alive(&self) -> Result<(), Unhealthy> {
        match &**self.0.load() {
            Life::Starting => Ok(()),
            Life::Running(context) => match context.health() {
                Err(fenced @ Unhealthy::Fenced(_)) if context.node().config.on_eviction == OnEviction::Stop => {
                    Err(fenced)
                }
                _ => Ok(()),
            },
            Life::Ended => Err(Unhealthy::NotRunning),
        }
    }

    /// Whether the node has joined and serves calls, as [`ClusterContext::health`] tells.
    ///
    /// # Errors
    /// Why it does not. This may end by itself.
    pub fn ready(&self) -> Result<(), Unhealthy> {
        match &**self.0.load() {
            Life::Starting => Err(Unhealthy::Starting),
            Life::Running(context) => context.health(),
            Life::Ended => Err(Unhealthy::NotRunning),
        }
    }

    /// What is wrong although the node serves, a sentence for each: other settings on a member; a certificate that
    /// has expired, is in the last tenth of its time, or was replaced by files that cannot be used; a database that can
    /// lose commits, or on which the member lacks privileges.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.context().map(|context| warnings(context.node())).unwrap_or_default()
    }

    /// The node, from its join until its end.
    #[must_use]
    pub fn context(&self) -> Option<ClusterContext> {
        if let Life::Running(context) = &**self.0.load() { Some(context.clone()) } else { None }
    }

    pub(crate) fn set(&self, life: Life) {
        self.0.store(Arc::new(life));
    }

    /// Answers `GET /alive` and `GET /ready` until the result is dropped.
    pub(crate) async fn serve(&self, network: &dyn Network, address: &str) -> io::Result<JoinSet<()>> {
        let listener = network.listen(address).await?;
        let mut serving = JoinSet::new();
        serving.spawn(serve(listener, self.clone()));
        Ok(serving)
    }

    fn response(&self, request: &[u8]) -> String {
        let path = request.split(|byte| *byte == b' ').nth(1);
        let health = match path {
            Some(b"/alive") => Some(self.alive()),
            Some(b"/ready") => Some(self.ready()),
            _ => None,
        };
        let (status, text) = match health {
            Some(Ok(())) => {
                ("200 OK", self.warnings().iter().fold("ok".into(), |all: String, next| all + "\nwarning: " + next))
            }
            Some(Err(reason)) => ("503 Service Unavailable", reason.to_string()),
            None => ("404 Not Found", "ask for /alive or /ready".into()),
        };
        let length = text.len() + 1;
        format!(
            "HTTP/1.1 {status}\r\ncontent-type: text/plain\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{text}\n"
        )
    }
}

pub(crate) fn warnings(node: &Node) -> Vec<String> {
    let (view, others) = (node.view.load(), node.other_settings.load());
    let warning = |(id, differences)| Some(format!("{}: {differences}", view.topology().member(id)?.address));
    let settings = others.iter().filter_map(|(id, differences)| warning((*id, differences)));
    let storage = node.storage_warnings.load();
    storage.iter().cloned().chain(settings).chain(node.remoting.local().certificate_problem()).collect()
}

async fn serve(mut listener: Box<dyn Listener>, health: Health) {
    let mut open = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok(stream) => {
                while open.try_join_next().is_some() {}
                if open.len() >= MOST {
                    open.abort_all();
                }
                open.spawn(timeout(PATIENCE, answer(stream, health.clone())));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept health checks");
                sleep(PAUSE).await;
            }
        }
    }
}

async fn answer(mut stream: Stream, health: Health) -> io::Result<()> {
    let mut request = Vec::with_capacity(1024);
    while !request.ends_with(b"\r\n\r\n") && request.len() < 8 * 1024 {
        if stream.reader.read_buf(&mut request).await? == 0 {
            break;
        }
    }
    stream.writer.write_all(health.response(&request).as_bytes()).await?;
    stream.writer.shutdown().await
}
