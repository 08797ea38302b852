//! Helpers for members that run as child processes.

use std::net::TcpListener;
use std::time::Duration;

use gristmill::ClusterContext;
use tokio::time::{sleep, timeout};

use crate::Failure;

/// Much longer than any step takes.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);

/// Returns free ports below the ephemeral range, so that no outgoing connection takes them before a restart.
pub(crate) fn ports() -> Result<[u16; 3], Failure> {
    let first = 10_000 + u16::try_from(std::process::id() % 20_000)?;
    let mut ports = (first..).filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
    Ok(std::array::from_fn(|_| ports.next().unwrap_or_default()))
}

/// Waits until the client's topology has this number of members.
pub(crate) async fn wait_for_members(context: &ClusterContext, members: usize) -> Result<(), Failure> {
    let changed = async {
        while context.topology().members().len() != members {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, changed)
        .await
        .map_err(|_| format!("timed out waiting for {members} members: {:?}", context.topology()).into())
}
