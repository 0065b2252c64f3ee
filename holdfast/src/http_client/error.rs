//! Errors of the HTTP client. No message contains credentials.

use std::{error::Error, io, time::Duration};

use rustls::CertificateError;

use super::{redirect::REDIRECTS_MAX, verifier::TrustError};

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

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

pub(crate) fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    std::iter::successors(Some(error), |&error| error.source())
        .last()
        .unwrap_or(error)
}

/// The TLS error behind a failed request, if there is one.
pub(crate) fn tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    let mut cause = root_cause(error);
    // `io::Error::source` skips the error that it wraps.
    while let Some(wrapped) = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        cause = wrapped;
    }
    cause.downcast_ref()
}
