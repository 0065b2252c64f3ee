//! The one loader of certificates and private keys, for the server and the CLI. Errors name the cause, and never quote a key.
//!
//! | file | holds |
//! |---|---|
//! | `container` | PEM and DER |
//! | `key` | private keys |
//! | `chain` | issuers, and the order of a chain |
//! | `error` | errors and their messages |

mod chain;
mod container;
mod error;
mod key;
#[cfg(test)]
pub(crate) mod tests;

use std::path::Path;

use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer},
    server::ParsedCertificate,
};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use crate::reload::read_file;
pub(crate) use chain::{is_issuer, is_self_issued};
use container::{Block, Container, labels};
use error::Defect;
pub(crate) use error::PemError;
pub(crate) use key::private_key;

/// A certificate chain with the leaf first, and the private key of the leaf.
pub(crate) type KeyPair = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The content of a file, with the name that errors use for it.
#[derive(Clone, Copy)]
pub(crate) struct Named<'a> {
    pub(crate) name: &'a str,
    pub(crate) content: &'a [u8],
}

/// Reads the certificates in a file.
pub(crate) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    certificates(&read_file(path)?).map_err(|defect| defect.in_file(&path.to_string_lossy()))
}

/// Reads a certificate chain and its key: see [`key_pair`].
pub(crate) fn read_key_pair(certificate: &Path, key: &Path) -> Result<KeyPair, PemError> {
    key_pair(
        Named {
            name: &certificate.to_string_lossy(),
            content: &read_file(certificate)?,
        },
        Named {
            name: &key.to_string_lossy(),
            content: &read_file(key)?,
        },
    )
}

/// The certificates in a file, at least one.
pub(crate) fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, Defect> {
    let blocks = match container::open(file)? {
        Container::Pem(blocks) => blocks,
        Container::Der(der) => return Ok(vec![certificate(der)?]),
    };
    let is_certificate = |block: &&Block| ["CERTIFICATE", "X509 CERTIFICATE"].contains(&block.label.as_str());
    let found = blocks.iter().filter(is_certificate);
    let found: Vec<_> = found
        .map(|block| certificate(&block.decode()?))
        .collect::<Result<_, _>>()?;
    if !found.is_empty() {
        return Ok(found);
    }
    let remedy = match blocks[0].label.as_str() {
        "PKCS7" => "convert it with `openssl pkcs7 -in FILE -print_certs`",
        "TRUSTED CERTIFICATE" => "convert it with `openssl x509 -in FILE`",
        label if label.ends_with("REQUEST") => "use the certificate that the authority issued for this request",
        _ => "use the file with BEGIN CERTIFICATE",
    };
    Err(Defect::NoCertificate {
        labels: labels(&blocks),
        remedy,
    })
}

fn certificate(der: &[u8]) -> Result<CertificateDer<'static>, Defect> {
    X509Certificate::from_der(der).map_err(|_| Defect::NotX509)?;
    Ok(der.to_vec().into())
}

/// Parses certificates that [`certificates`] has returned.
pub(crate) fn parse<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    let parse = |der: &'a CertificateDer<'_>| X509Certificate::from_der(der).expect("parsed when it was loaded").1;
    certificates.iter().map(parse).collect()
}

/// Loads a key and its certificate chain, which may be in any order.
///
/// # Errors
/// If TLS cannot use them, or they do not match. The validity period is not checked.
pub(crate) fn key_pair(certificate: Named<'_>, key: Named<'_>) -> Result<KeyPair, PemError> {
    let (name, key_name) = (certificate.name, key.name);
    let found = certificates(certificate.content).map_err(|defect| defect.in_file(name))?;
    let key = private_key(key.content).map_err(|defect| defect.in_file(key_name))?;
    let signer = crate::crypto::provider().key_provider.load_private_key(key.clone_key());
    let signer = signer.map_err(|_| key::unsupported(&key).in_file(key_name))?;
    let public_key = signer.public_key();
    let parsed = parse(&found);
    let has_key = |at: &usize| public_key.as_deref() == Some(parsed[*at].public_key().raw);
    let leaf = (0..parsed.len()).find(has_key).ok_or_else(|| PemError::KeyMismatch {
        key: key_name.to_owned(),
        certificate: name.to_owned(),
        subject: parsed[0].subject().to_string(),
    })?;
    if parsed[leaf].version() != X509Version::V3 {
        return Err(Defect::Version(parsed[leaf].version().0 + 1).in_file(name));
    }
    if ParsedCertificate::try_from(&found[leaf]).is_err() {
        return Err(Defect::Extension.in_file(name));
    }
    let chain = chain::order(&parsed, leaf).into_iter().map(|at| found[at].clone());
    Ok((chain.collect(), key))
}
