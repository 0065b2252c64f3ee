//! Errors of loading keys and secrets, and of signing. No message quotes key material.

/// The minimum length of an HMAC secret. A shorter one could be guessed offline from a single token.
pub(super) const SECRET_BYTES_MIN: usize = 32;

/// Why a key set is rejected.
#[derive(Debug, thiserror::Error)]
pub enum KeySetError {
    /// The text is neither JSON nor PEM.
    #[error("expected a JWKS ({{\"keys\": [...]}}) or a PEM public key (-----BEGIN PUBLIC KEY-----)")]
    UnknownFormat,
    /// The text is malformed JSON.
    #[error("the key set is invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// The text is an OpenID Connect discovery document.
    #[error("found an OpenID discovery document instead of a key set: use its jwks_uri, {jwks_uri:?}")]
    Discovery {
        /// The URL of the key set.
        jwks_uri: String,
    },
    /// The JSON document is not a key set.
    #[error("invalid JWKS: the array \"keys\" is missing")]
    NotAKeySet,
    /// Every key is unusable. Holds the first few distinct reasons.
    #[error("no usable public key: {}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    NoUsableKey(Vec<KeyError>),
}

/// Why a key cannot verify signatures.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// Its PEM or DER encoding is invalid.
    #[error("a key or certificate is truncated or corrupt")]
    Corrupt,
    /// It is a private key.
    #[error("found a private key: extract the public key with `openssl pkey -in KEY -pubout`")]
    Private,
    /// It is a symmetric key.
    #[error("symmetric keys (kty \"oct\") are not accepted in a key set: use access.jwt_secret")]
    Symmetric,
    /// The PEM block has this label, which is not that of a key.
    #[error("the PEM block {0:?} is not a public key")]
    PemLabel(String),
    /// The RSA modulus has this number of bits.
    #[error("an RSA key of {0} bits is unsupported: use 2048 to 8192 bits")]
    RsaSize(usize),
    /// The RSA exponent is zero.
    #[error("the RSA exponent is zero")]
    RsaExponent,
    /// The point has the wrong length for its curve.
    #[error("the key has the wrong length for its curve, or is a compressed point")]
    Point,
    /// The algorithm identifier of a DER key is unsupported.
    #[error("the key type or curve is unsupported: use RSA, P-256, P-384 or Ed25519")]
    Unsupported,
    /// The JWK has this `kty`.
    #[error("the key type {0:?} is unsupported: use RSA, EC or OKP")]
    KeyType(String),
    /// The JWK has this `crv`.
    #[error("the curve {0:?} is unsupported: use P-256, P-384 or Ed25519")]
    Curve(String),
    /// The JWK has this `alg`.
    #[error("alg {0:?} is not a supported signature algorithm for its key")]
    Algorithm(String),
    /// The JWK has this `use`.
    #[error("a key has use {0:?} instead of \"sig\"")]
    Use(String),
    /// The `key_ops` of the JWK exclude verification.
    #[error("a key's key_ops lacks \"verify\"")]
    Operations,
    /// This member of the JWK cannot be decoded.
    #[error("a key's {0} is missing or not base64")]
    Member(&'static str),
}

/// Why a text cannot be an HMAC secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// It is a key in PEM, JWK or SSH format. Anyone who knows a public key could sign with it.
    #[error("the value is a key, not an HMAC secret: configure public keys in access.jwt_keys")]
    Key,
    /// It is a URL.
    #[error("the value is a URL, not an HMAC secret: configure the URL of a key set in access.jwt_keys")]
    Url,
    /// It has only this number of bytes.
    #[error(
        "the secret has {0} bytes, but needs at least {SECRET_BYTES_MIN}: generate one with `openssl rand -hex 32`"
    )]
    TooShort(usize),
}

/// Why a token cannot be signed.
#[derive(Debug, thiserror::Error)]
pub enum SigningError {
    /// The private key is encrypted.
    #[error("the private key is encrypted with a passphrase: decrypt it with `openssl pkey -in KEY`")]
    Encrypted,
    /// The PEM text is corrupt.
    #[error(transparent)]
    Pem(#[from] KeyError),
    /// The text has no private key.
    #[error("expected a PEM private key (-----BEGIN PRIVATE KEY-----)")]
    NoPrivateKey,
    /// The type or size of the key is unsupported.
    #[error("the private key is unsupported: use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519")]
    Unsupported,
    /// The signature operation failed.
    #[error("signing failed: {0}")]
    Signature(#[from] jsonwebtoken::errors::Error),
}
