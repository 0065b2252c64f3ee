//! Errors in the TLS material of a node.

use rustls::server::VerifierBuilderError;
use x509_parser::prelude::ASN1Time;

use crate::pem::PemError;

/// Why a node cannot use its certificates or `cluster.secret`.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsError {
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error("tls.certificate {0}")]
    Validity(ValidityError),
    #[error("the intermediate certificate {subject:?} in tls.certificate {error}")]
    IntermediateValidity { subject: String, error: ValidityError },
    #[error(
        "tls.certificate lacks the intermediate certificate of its issuer {issuer:?}, and the chain in use has one: append the \
         issuer's certificate to the file"
    )]
    IntermediateLost { issuer: String },
    #[error("tls.certificate lacks the extended key usage serverAuth: issue a server certificate")]
    ServerUsage,
    #[error(
        "tls.certificate lacks the extended key usage {missing}, which peers require with cluster.ca: issue it for serverAuth and \
         clientAuth, or use cluster.secret"
    )]
    PeerUsage { missing: &'static str },
    #[error("{setting} has a malformed certificate, {subject:?}: remove it")]
    MalformedRoot { setting: &'static str, subject: String },
    #[error("peers would reject tls.certificate, issued by {issuer:?}: {reason}")]
    UntrustedByPeers { issuer: String, reason: String },
    #[error(
        "peers would reject tls.certificate: it is not valid for {host}, the host in server.advertise; add that to its subjectAltName"
    )]
    HostMismatch { host: String },
    #[error("the secret has fewer than {min} characters: generate one with `openssl rand -hex 32`")]
    SecretTooShort { min: usize },
    #[error("cannot derive a public key from the secret")]
    NoPublicKey,
    #[error("cannot use the CA certificates: {0}")]
    Verifier(#[from] VerifierBuilderError),
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
}

/// Why a certificate is not valid now. The message continues a sentence that begins with its name.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValidityError {
    #[error("expired on {0}: renew it")]
    Expired(ASN1Time),
    #[error("is not yet valid (not before {0}): wait, or correct the system clock")]
    NotYetValid(ASN1Time),
}
