//! Verification of server certificates: a certificate must chain to a trusted one, or be a trusted one itself.
//!
//! The second case admits a self-signed certificate as `openssl req -x509` creates it. Such a certificate is marked as a CA, which
//! WebPKI rejects for a server.

use std::sync::Arc;

use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WantsClientCert, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{ParsedCertificate, VerifierBuilderError},
};
use x509_parser::prelude::{FromDer, X509Certificate};

/// Why servers cannot be verified.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TrustError {
    #[error("the system's trust store is unreadable ({0})")]
    UnreadableStore(rustls_native_certs::Error),
    #[error("the system's trust store is empty")]
    EmptyStore,
    #[error("no valid certificate found")]
    NoValidCertificate,
    #[error(transparent)]
    Verifier(#[from] VerifierBuilderError),
    #[error(transparent)]
    Rustls(#[from] Error),
}

/// Begins a TLS configuration that trusts these certificates; with `None`, any server.
///
/// # Errors
/// If none of the certificates is usable.
pub(crate) fn trusting(
    trusted: Option<Vec<CertificateDer<'static>>>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TrustError> {
    let provider = crate::crypto::provider();
    let verifier = ServerVerifier::new(trusted, &provider)?;
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)))
}

/// The system's trust store, or the certificates in `SSL_CERT_FILE` and `SSL_CERT_DIR`.
///
/// # Errors
/// If it is empty.
pub(crate) fn system_certificates() -> Result<Vec<CertificateDer<'static>>, TrustError> {
    let found = rustls_native_certs::load_native_certs();
    match found.errors.into_iter().next() {
        _ if !found.certs.is_empty() => Ok(found.certs),
        Some(error) => Err(TrustError::UnreadableStore(error)),
        None => Err(TrustError::EmptyStore),
    }
}

#[derive(Debug)]
struct ServerVerifier {
    /// `None`: any server is trusted.
    trusted: Option<Trusted>,
    provider: Arc<CryptoProvider>,
}

#[derive(Debug)]
struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    /// `None` without certificates.
    webpki: Option<Arc<WebPkiServerVerifier>>,
}

impl ServerVerifier {
    fn new(trusted: Option<Vec<CertificateDer<'static>>>, provider: &Arc<CryptoProvider>) -> Result<Self, TrustError> {
        let trusted = trusted.map(|certificates| {
            let mut roots = RootCertStore::empty();
            let (added, _) = roots.add_parsable_certificates(certificates.iter().cloned());
            if added == 0 && !certificates.is_empty() {
                return Err(TrustError::NoValidCertificate);
            }
            let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone());
            let webpki = (added > 0).then(|| webpki.build());
            Ok(Trusted {
                certificates,
                webpki: webpki.transpose()?,
            })
        });
        Ok(Self {
            trusted: trusted.transpose()?,
            provider: provider.clone(),
        })
    }
}

impl Trusted {
    /// Whether the server shows one of the trusted certificates itself, valid now and for its name.
    fn has(&self, shown: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> bool {
        let is_valid = X509Certificate::from_der(shown).is_ok_and(|(_, certificate)| {
            let (from, to) = (certificate.validity().not_before, certificate.validity().not_after);
            let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
            (from.timestamp()..=to.timestamp()).contains(&now)
        });
        let is_named = ParsedCertificate::try_from(shown).is_ok_and(|shown| verify_server_name(&shown, name).is_ok());
        self.certificates.contains(shown) && is_valid && is_named
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trusted) = &self.trusted else {
            return Ok(ServerCertVerified::assertion());
        };
        if trusted.has(end_entity, server_name, now) {
            return Ok(ServerCertVerified::assertion());
        }
        match &trusted.webpki {
            Some(webpki) => webpki.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
