//! The cryptography of all TLS connections and certificate checks.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// The algorithms of ring, which the rest of the server and the AWS SDK use, too.
#[expect(deprecated, reason = "only because ring has no post-quantum algorithms")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
