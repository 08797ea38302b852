//! The cryptography for TLS to a database.

use std::sync::Arc;

use tokio_rustls::rustls::crypto::CryptoProvider;

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(gristmill_transport::crypto_provider())
}
