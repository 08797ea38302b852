//! The cryptography for TLS to a database.

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

pub(super) fn provider() -> Arc<CryptoProvider> {
    // The successor of ring takes three times as long to build.
    #[expect(deprecated)]
    Arc::new(ring::default_provider())
}
