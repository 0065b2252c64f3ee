//! Errors of loading certificates and private keys.

use crate::reload::FileError;

/// The key types that the TLS library supports.
const SUPPORTED: &str = "use RSA with 2048, 3072 or 4096 bits, ECDSA with the named curve P-256 or P-384, or Ed25519";

/// Why certificates or a key cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PemError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{name} {defect}")]
    Content { name: String, defect: Defect },
    #[error("{key} is not the key of {certificate} ({subject:?}): use the key that the certificate was issued for")]
    KeyMismatch {
        key: String,
        certificate: String,
        subject: String,
    },
}

/// A defect in the content of a file. The message continues a sentence that begins with the name of the file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Defect {
    #[error("is empty")]
    Empty,
    #[error("is neither PEM nor DER: no line begins with -----BEGIN")]
    UnknownFormat,
    #[error("is a PKCS#12 archive: convert it to PEM with `openssl pkcs12 -in FILE -nodes -out FILE.pem`")]
    Pkcs12,
    #[error("is a PKCS#7 bundle: convert it to PEM with `openssl pkcs7 -inform DER -in FILE -print_certs`")]
    Pkcs7,
    #[error("is truncated: the line -----END {label}----- is missing")]
    Truncated { label: String },
    #[error("is corrupt: the block {label} is not valid Base64; copy the file again")]
    Base64 { label: String },
    #[error("has no certificate, only {labels}: {remedy}")]
    NoCertificate { labels: String, remedy: &'static str },
    #[error("has data that is not an X.509 certificate")]
    NotX509,
    #[error(
        "is an X.509 v{0} certificate, but v3 is required: issue it with a subjectAltName extension \
         (`openssl x509 -req` needs -extfile or -copy_extensions for that)"
    )]
    Version(u32),
    #[error("has an unsupported critical extension or a malformed field: issue it with standard extensions only")]
    Extension,
    #[error("has no private key, only {labels}")]
    NoKey { labels: String },
    #[error("has no private key in PKCS#8, PKCS#1 or SEC1 format")]
    KeyFormat,
    #[error("is encrypted with a passphrase: decrypt it with `openssl pkey -in FILE -out PLAIN`")]
    Encrypted,
    #[error("has an unsupported {label}: {SUPPORTED}, in PKCS#8 format")]
    KeyLabel { label: String },
    #[error("{description}, which is not supported: {SUPPORTED}")]
    KeyAlgorithm { description: &'static str },
    #[error("is an RSA key of {bits} bits, whose size or exponent is not supported: {SUPPORTED}")]
    RsaKey { bits: usize },
    #[error("is corrupt, lacks its public key, or has an unsupported algorithm or curve: {SUPPORTED}")]
    UnusableKey,
}

impl Defect {
    /// Adds the name of the file.
    pub(crate) fn in_file(self, name: &str) -> PemError {
        PemError::Content {
            name: name.to_owned(),
            defect: self,
        }
    }
}
