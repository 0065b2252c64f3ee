//! Errors of the HTTP client. No message contains credentials.

use std::time::Duration;

use rustls::CertificateError;

use super::{BoxError, redirect::REDIRECTS_MAX, root_cause, tls_error, verifier::TrustError};

/// Why a request has no complete response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("no complete response within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("more than {REDIRECTS_MAX} redirects")]
    TooManyRedirects,
    #[error("{0}: install CA certificates, or set SSL_CERT_FILE")]
    Trust(#[from] TrustError),
    #[error("cannot load the system's trust store: {0}")]
    TrustTask(BoxError),
    /// `server` and `proxy` are origins.
    #[error("{server}{}: {}", via(.proxy.as_deref()), cause(.error))]
    Transport {
        server: String,
        proxy: Option<String>,
        error: BoxError,
    },
}

fn via(proxy: Option<&str>) -> String {
    proxy
        .map(|proxy| format!(" through the proxy {proxy}"))
        .unwrap_or_default()
}

/// The innermost error. The TLS library would print the name of an enum variant for an untrusted certificate.
fn cause(error: &BoxError) -> String {
    match tls_error(&**error) {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            "invalid peer certificate: not signed by a trusted CA; to trust a private CA, set SSL_CERT_FILE".to_owned()
        }
        _ => root_cause(error.as_ref()).to_string(),
    }
}
