//! The configuration that the guide recommends for production.

use gristmill::storage::PostgresStorage;
use gristmill::{ClusterConfig, ClusterConfigBuilder};

/// Protects nothing, since all nodes listen on loopback. It makes them pay for encryption.
const SECRET: &str = "the secret of a benchmark";

/// Returns the configuration of a member or a client, with the database as the witness and with a secret.
pub(crate) async fn config(url: &str) -> ClusterConfigBuilder {
    let storage = PostgresStorage::connect(url).await.unwrap();
    ClusterConfig::builder("bench").storage(storage).witness().secret(SECRET).require_encryption()
}
