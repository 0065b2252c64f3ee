//! Signs JSON Web Tokens, for `holdfast token sign` and tests. A running node only verifies.

use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::Value;

use super::{
    error::SigningError,
    key::Secret,
    pem,
    provider::{self, Signing},
};

/// A secret or private key, with the algorithm that it signs with.
pub struct SigningKey {
    pub(in crate::access) algorithm: Algorithm,
    pub(in crate::access) key: EncodingKey,
}

impl SigningKey {
    /// Signs with HS256.
    #[must_use]
    pub fn from_secret(secret: &Secret) -> Self {
        Self::new(Algorithm::HS256, secret.encoding_key())
    }

    /// Reads a private key in PKCS #8, PKCS #1 or SEC 1 format. It signs with RS256, ES256, ES384 or EdDSA, depending on its type.
    ///
    /// # Errors
    /// If the text has no supported, unencrypted private key.
    pub fn from_pem(text: &str) -> Result<Self, SigningError> {
        if text.contains("ENCRYPTED") {
            return Err(SigningError::Encrypted);
        }
        let blocks: Vec<_> = pem::blocks(text).into_iter().collect::<Result<_, _>>()?;
        let block = blocks.iter().find(|block| block.label.ends_with("PRIVATE KEY"));
        let der = &block.ok_or(SigningError::NoPrivateKey)?.contents;
        let candidates = [
            Self::new(Algorithm::RS256, EncodingKey::from_rsa_der(der)),
            Self::new(Algorithm::ES256, EncodingKey::from_ec_der(der)),
            Self::new(Algorithm::ES384, EncodingKey::from_ec_der(der)),
            Self::new(Algorithm::EdDSA, EncodingKey::from_ed_der(der)),
        ];
        let usable = candidates
            .into_iter()
            .find(|signer| Signing::new(signer.algorithm, &signer.key).is_some());
        usable.ok_or(SigningError::Unsupported)
    }

    fn new(algorithm: Algorithm, key: EncodingKey) -> Self {
        provider::install();
        Self { algorithm, key }
    }

    /// A token with these claims.
    ///
    /// # Errors
    /// If the algorithm needs random numbers, and the system has none.
    pub fn sign(&self, key_id: Option<&str>, claims: &Value) -> Result<String, SigningError> {
        let mut header = Header::new(self.algorithm);
        header.kid = key_id.map(str::to_owned);
        Ok(jsonwebtoken::encode(&header, claims, &self.key)?)
    }
}
