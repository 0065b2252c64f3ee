//! Private keys, and why one is unusable.

use rustls::pki_types::PrivateKeyDer;

use super::{
    container::{self, Container, SEQUENCE, contains, element},
    error::Defect,
};

/// The beginnings of the object identifiers of password-based encryption in PKCS #5 and PKCS #12.
const PASSWORD_BASED: [&[u8]; 2] = [
    b"\x2a\x86\x48\x86\xf7\x0d\x01\x05",
    b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01",
];

/// Object identifiers of unsupported algorithms and curves, each with a description.
const UNSUPPORTED: [(&[u8], &str); 9] = [
    (b"\x06\x05\x2b\x81\x04\x00\x23", "uses the curve P-521"),
    (b"\x06\x05\x2b\x81\x04\x00\x0a", "uses the curve secp256k1"),
    (b"\x06\x05\x2b\x81\x04\x00\x21", "uses the curve P-224"),
    (b"\x06\x09\x2b\x24\x03\x03\x02\x08\x01\x01", "uses a Brainpool curve"),
    (b"\x06\x07\x2a\x86\x48\xce\x3d\x01\x01", "has explicit curve parameters"),
    (b"\x06\x03\x2b\x65\x71", "is an Ed448 key"),
    (b"\x06\x03\x2b\x65\x6e", "is an X25519 key"),
    (b"\x06\x07\x2a\x86\x48\xce\x38\x04\x01", "is a DSA key"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a", "is an RSA-PSS key"),
];

/// The first private key in a file: PKCS #8, PKCS #1 or SEC 1.
pub(crate) fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, Defect> {
    let blocks = match container::open(file)? {
        Container::Pem(blocks) => blocks,
        Container::Der(der) => return from_der(der.to_vec()),
    };
    let keys = || blocks.iter().filter(|block| block.label.ends_with("PRIVATE KEY"));
    let is_plain = |label: &str| ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"].contains(&label);
    if let Some(block) = keys().find(|block| is_plain(&block.label) && !block.is_encrypted()) {
        return from_der(block.decode()?);
    }
    Err(match keys().next() {
        Some(block) if block.is_encrypted() || block.label == "ENCRYPTED PRIVATE KEY" => Defect::Encrypted,
        Some(block) => Defect::KeyLabel {
            label: block.label.clone(),
        },
        None => Defect::NoKey {
            labels: container::labels(&blocks),
        },
    })
}

/// The format is detected from the content, because tools mislabel it.
fn from_der(der: Vec<u8>) -> Result<PrivateKeyDer<'static>, Defect> {
    let beginning = &der[..der.len().min(32)];
    if PASSWORD_BASED.iter().any(|scheme| contains(beginning, scheme)) {
        return Err(Defect::Encrypted);
    }
    PrivateKeyDer::try_from(der).map_err(|_| Defect::KeyFormat)
}

/// Why the TLS library rejects this key.
pub(super) fn unsupported(key: &PrivateKeyDer<'_>) -> Defect {
    let der = key.secret_der();
    let known = UNSUPPORTED.iter().find(|(identifier, _)| contains(der, identifier));
    match (known, modulus_bits(der, 0)) {
        (Some(&(_, description)), _) => Defect::KeyAlgorithm { description },
        (None, Some(bits)) => Defect::RsaKey { bits },
        (None, None) => Defect::UnusableKey,
    }
}

/// The size of the first large integer, which is the modulus of an RSA key.
fn modulus_bits(mut der: &[u8], depth: u8) -> Option<usize> {
    const INTEGER: u8 = 0x02;
    const OCTET_STRING: u8 = 0x04;
    while let Some((tag, content, rest)) = element(der) {
        let found = match tag {
            INTEGER if content.len() >= 64 => Some(content.strip_prefix(&[0]).unwrap_or(content).len() * 8),
            SEQUENCE | OCTET_STRING if depth < 3 => modulus_bits(content, depth + 1),
            _ => None,
        };
        if found.is_some() {
            return found;
        }
        der = rest;
    }
    None
}
