//! Keys that verify tokens: public keys, and the HMAC secret.

use std::fmt;

use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey};

use super::error::{KeyError, SECRET_BYTES_MIN, SecretError};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Curve {
    P256,
    P384,
    Ed25519,
}

/// A public key, in the encoding that `ring` expects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PublicKey {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    Point(Curve, Vec<u8>),
}

impl PublicKey {
    /// From a big-endian modulus and exponent. Java-based issuers and DER put a zero sign byte in front.
    pub(super) fn rsa(n: &[u8], e: &[u8]) -> Result<Self, KeyError> {
        let (n, e) = (without_leading_zeros(n), without_leading_zeros(e));
        let bits = n.len() * 8;
        if !(2048..=8192).contains(&bits) {
            return Err(KeyError::RsaSize(bits));
        }
        if e.is_empty() {
            return Err(KeyError::RsaExponent);
        }
        let (n, e) = (n.to_vec(), e.to_vec());
        Ok(Self::Rsa { n, e })
    }

    /// From big-endian coordinates, which some issuers do not pad to the size of the curve.
    pub(super) fn coordinates(curve: Curve, x: &[u8], y: &[u8]) -> Result<Self, KeyError> {
        let size: usize = if curve == Curve::P384 { 48 } else { 32 };
        let mut point = vec![4];
        for coordinate in [x, y].map(without_leading_zeros) {
            let padding = size.checked_sub(coordinate.len()).ok_or(KeyError::Point)?;
            point.resize(point.len() + padding, 0);
            point.extend(coordinate);
        }
        Self::point(curve, &point)
    }

    /// From an uncompressed point, or the 32 bytes of an Ed25519 key.
    pub(super) fn point(curve: Curve, point: &[u8]) -> Result<Self, KeyError> {
        match (curve, point.len()) {
            (Curve::P256, 65) | (Curve::P384, 97) | (Curve::Ed25519, 32) => Ok(Self::Point(curve, point.to_vec())),
            _ => Err(KeyError::Point),
        }
    }

    /// Whether the algorithm is one for this type of key.
    pub(super) fn supports(&self, algorithm: Algorithm) -> bool {
        match self {
            Self::Rsa { .. } => algorithm.family() == AlgorithmFamily::Rsa,
            Self::Point(Curve::P256, _) => algorithm == Algorithm::ES256,
            Self::Point(Curve::P384, _) => algorithm == Algorithm::ES384,
            Self::Point(Curve::Ed25519, _) => algorithm == Algorithm::EdDSA,
        }
    }

    pub(super) fn decoding_key(&self) -> DecodingKey {
        match self {
            Self::Rsa { n, e } => DecodingKey::from_rsa_raw_components(n, e),
            Self::Point(Curve::Ed25519, point) => DecodingKey::from_ed_der(point),
            Self::Point(Curve::P256 | Curve::P384, point) => DecodingKey::from_ec_der(point),
        }
    }
}

fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

/// An HMAC secret: the bytes of a text, which is not decoded.
#[derive(Clone)]
pub struct Secret(Vec<u8>);

impl Secret {
    /// Takes a secret. A byte order mark and trailing line breaks are ignored.
    ///
    /// # Errors
    /// If it is too short, or is a key in PEM or JWK format: anybody who knows a public key could sign with it.
    pub fn new(text: &str) -> Result<Self, SecretError> {
        let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        if text.contains("-----BEGIN") || text.contains("\"kty\"") || text.starts_with("ssh-") {
            return Err(SecretError::Key);
        }
        if text.starts_with("https://") || text.starts_with("http://") {
            return Err(SecretError::Url);
        }
        if text.len() < SECRET_BYTES_MIN {
            return Err(SecretError::TooShort(text.len()));
        }
        Ok(Self(text.as_bytes().to_vec()))
    }

    pub(super) fn decoding_key(&self) -> DecodingKey {
        DecodingKey::from_secret(&self.0).expect("a secret is not empty")
    }

    pub(super) fn encoding_key(&self) -> EncodingKey {
        EncodingKey::from_secret(&self.0).expect("a secret is not empty")
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(***)")
    }
}
