//! Extracts keys from PEM and DER. A certificate is only a container here: its validity and signature are not checked.

use x509_parser::{
    asn1_rs::{Any, BitString, Class, FromDer as _, Tag},
    certificate::X509Certificate,
    oid_registry::{
        OID_EC_P256, OID_KEY_TYPE_EC_PUBLIC_KEY, OID_NIST_EC_P384, OID_PKCS1_RSAENCRYPTION, OID_SIG_ED25519,
    },
    pem::Pem,
    public_key::RSAPublicKey,
    x509::SubjectPublicKeyInfo,
};

use super::{
    error::KeyError,
    key::{Curve, PublicKey},
};

pub(super) const BEGIN: &str = "-----BEGIN ";

fn corrupt<E>(_: E) -> KeyError {
    KeyError::Corrupt
}

/// The blocks in a text. Line breaks may be missing, or be `\n` escapes as in `.env` files.
///
/// Markers are therefore recognized anywhere in a line. The loader of TLS files cannot share this: it must skip a certificate that is
/// commented out.
pub(super) fn blocks(text: &str) -> Vec<Result<Pem, KeyError>> {
    let text = text.replace("\\r", "").replace("\\n", "\n");
    let lines = text.split("-----").map(|part| {
        if part.starts_with("BEGIN ") || part.starts_with("END ") {
            format!("-----{part}-----\n")
        } else {
            part.split_whitespace().chain(["\n"]).collect()
        }
    });
    let normalized: String = lines.collect();
    let blocks = Pem::iter_from_buffer(normalized.as_bytes());
    blocks.map(|block| block.map_err(corrupt)).collect()
}

pub(super) fn public_key(block: &Pem) -> Result<PublicKey, KeyError> {
    let der = &block.contents;
    match block.label.as_str() {
        "PUBLIC KEY" => subject_public_key(&SubjectPublicKeyInfo::from_der(der).map_err(corrupt)?.1),
        "RSA PUBLIC KEY" => rsa_key(der),
        "CERTIFICATE" => certificate_key(der),
        label if label.ends_with("PRIVATE KEY") => Err(KeyError::Private),
        label => Err(KeyError::PemLabel(label.to_owned())),
    }
}

pub(super) fn certificate_key(der: &[u8]) -> Result<PublicKey, KeyError> {
    let (_, certificate) = X509Certificate::from_der(der).map_err(corrupt)?;
    subject_public_key(certificate.public_key())
}

fn subject_public_key(info: &SubjectPublicKeyInfo<'_>) -> Result<PublicKey, KeyError> {
    let key = &info.subject_public_key.data;
    let key_type = &info.algorithm.algorithm;
    let curve = info
        .algorithm
        .parameters
        .as_ref()
        .and_then(|parameters| parameters.as_oid().ok());
    let curve = curve.filter(|_| *key_type == OID_KEY_TYPE_EC_PUBLIC_KEY);
    if *key_type == OID_PKCS1_RSAENCRYPTION {
        rsa_key(key)
    } else if *key_type == OID_SIG_ED25519 {
        PublicKey::point(Curve::Ed25519, key)
    } else if curve == Some(OID_EC_P256) {
        PublicKey::point(Curve::P256, key)
    } else if curve == Some(OID_NIST_EC_P384) {
        PublicKey::point(Curve::P384, key)
    } else {
        Err(KeyError::Unsupported)
    }
}

fn rsa_key(der: &[u8]) -> Result<PublicKey, KeyError> {
    let (_, key) = RSAPublicKey::from_der(der).map_err(corrupt)?;
    PublicKey::rsa(key.modulus, key.exponent)
}

/// The private scalar and the public point of an `EC PRIVATE KEY` (RFC 5915), a format that `ring` does not read.
pub(super) fn sec1_key_pair(der: &[u8]) -> Option<(&[u8], Vec<u8>)> {
    let mut rest = Any::from_der(der).ok()?.1.data;
    let mut private = None;
    loop {
        let (next, field) = Any::from_der(rest).ok()?;
        match (field.class(), field.tag()) {
            (Class::Universal, Tag::OctetString) => private = Some(field.data),
            (Class::ContextSpecific, Tag(1)) => {
                return Some((private?, BitString::from_der(field.data).ok()?.1.data.into_owned()));
            }
            _ => {}
        }
        rest = next;
    }
}
