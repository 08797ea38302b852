//! A timeout for the server, which does not count the delays of this process.
//!
//! A login takes about ten wake-ups of a task, and a statement three. On a busy runtime they would add up to an
//! ordinary timeout, so that no connection could be opened. After a blocked runtime, that timeout would fire before the
//! response has been read, and make the outcome of a commit unknown.

use std::io;
use std::pin::pin;
use std::time::Duration;

/// The timeout passes in slices of this length. One that ends late still counts as no longer.
const SLICE: Duration = Duration::from_millis(200);

pub(super) async fn timeout<F: Future>(limit: Duration, response: F) -> io::Result<F::Output> {
    let mut response = pin!(response);
    let mut remaining = limit;
    while !remaining.is_zero() {
        let slice = remaining.min(SLICE);
        if let Ok(output) = tokio::time::timeout(slice, &mut response).await {
            return Ok(output);
        }
        remaining -= slice;
    }
    Err(io::ErrorKind::TimedOut.into())
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::{Instant, advance};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stall_counts_as_one_slice() {
        let limit = Duration::from_secs(3);
        let stall = Duration::from_secs(8);
        let began = Instant::now();
        let (result, ()) = tokio::join!(timeout(limit, pending::<()>()), advance(stall));
        assert!(result.is_err());
        assert_eq!(began.elapsed(), stall + limit - SLICE);
    }
}
