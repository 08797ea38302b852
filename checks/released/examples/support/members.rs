//! Members that are processes of their own.

use std::net::TcpListener;
use std::time::Duration;

use gristmill::ClusterContext;
use tokio::time::{sleep, timeout};

use crate::Failure;

/// Far above what any step takes.
pub(crate) const PATIENCE: Duration = Duration::from_secs(40);

/// Free ports, below those that the system gives to outgoing connections: they are still free for a restart.
pub(crate) fn ports() -> Result<[u16; 3], Failure> {
    let first = 10_000 + u16::try_from(std::process::id() % 20_000)?;
    let mut ports = (first..).filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
    Ok(std::array::from_fn(|_| ports.next().unwrap_or_default()))
}

/// Waits until the client sees so many members.
pub(crate) async fn sees(context: &ClusterContext, members: usize) -> Result<(), Failure> {
    let changed = async {
        while context.topology().members().len() != members {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, changed).await.map_err(|_| format!("never {members} members: {:?}", context.topology()).into())
}
