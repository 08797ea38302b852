//! What the processes of members and clients have in common.

use std::time::{Duration, SystemTime};

use gristmill::{ClusterConfig, ClusterConfigBuilder};

pub(crate) const CLUSTER: &str = "bench";
/// Generous, because a slow call on a busy machine is not a failure.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns microseconds on a clock that all processes of the machine share.
pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_micros() as u64
}

pub(crate) fn config(seeds: &[&str]) -> ClusterConfigBuilder {
    ClusterConfig::builder(CLUSTER)
        .secret("known to all nodes of this benchmark")
        .seeds(seeds.iter().copied())
        .request_timeout(TIMEOUT)
}

pub(crate) async fn end_of_input() {
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await.unwrap().unwrap();
}
