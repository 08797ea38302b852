//! The configuration that the guide recommends for production.

use gristmill::storage::PostgresStorage;
use gristmill::{ClusterConfig, ClusterConfigBuilder};

/// Protects nothing, since all nodes listen on loopback. It makes them pay for encryption.
const SECRET: &str = "the secret of a benchmark";

/// Returns the configuration of a member or a client, with the database as the witness and with a secret.
pub(crate) async fn config(url: &str) -> ClusterConfigBuilder {
    config_on(storage(url, false).await)
}

pub(crate) async fn storage(url: &str, is_direct: bool) -> PostgresStorage {
    let builder = PostgresStorage::builder(url);
    if is_direct { builder.citus_direct() } else { builder }.connect().await.unwrap()
}

pub(crate) fn config_on(storage: PostgresStorage) -> ClusterConfigBuilder {
    ClusterConfig::builder("bench").storage(storage).witness().secret(SECRET).require_encryption()
}
