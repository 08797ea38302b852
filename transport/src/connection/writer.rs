use std::io;
use std::time::Duration;

use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::traffic::Traffic;
use super::{CloseReason, Shared};

/// Writes queued frames until the connection closes, and returns the reason.
pub(super) async fn write(shared: &Shared, mut writer: Box<dyn AsyncWrite + Send + Unpin>) -> CloseReason {
    let stall_timeout = shared.local.config().stall_timeout;
    let written = write_batches(&shared.traffic, &mut *writer, stall_timeout).await;
    written.err().unwrap_or_else(|| shared.reason())
}

async fn write_batches(
    traffic: &Traffic,
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    stall_timeout: Duration,
) -> Result<(), CloseReason> {
    let mut batch = Vec::new();
    while traffic.next(&mut batch).await? {
        write_all(writer, &batch, stall_timeout).await?;
    }
    let _ = timeout(stall_timeout, writer.shutdown()).await;
    Ok(())
}

/// The timeout applies to each partial write, so that a slow peer is not treated as stalled.
async fn write_all(
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    mut bytes: &[u8],
    stall_timeout: Duration,
) -> Result<(), CloseReason> {
    let stalled = |_| CloseReason::Stalled(stall_timeout);
    let failed = |error: io::Error| CloseReason::Network(error.kind());
    while !bytes.is_empty() {
        let written = timeout(stall_timeout, writer.write(bytes)).await.map_err(stalled)?.map_err(failed)?;
        bytes = match bytes.get(written..) {
            Some(rest) if written > 0 => rest,
            _ => return Err(CloseReason::Network(io::ErrorKind::WriteZero)),
        };
    }
    timeout(stall_timeout, writer.flush()).await.map_err(stalled)?.map_err(failed)
}
