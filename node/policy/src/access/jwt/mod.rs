//! JSON Web Tokens (RFC 7519, RFC 8725): verification, and the grant that a valid token gives.
//!
//! The key determines the algorithm family. HMAC uses only the configured secret, and the key set holds only public keys, so a public key
//! can never serve as a secret. Header parameters that supply keys (`jwk`, `jku`, `x5u`, `x5c`) are ignored.

mod error;
mod key;
mod key_set;
mod options;
mod pem;
mod provider;
mod sign;

use std::sync::Arc;

use jsonwebtoken::{
    AlgorithmFamily, DecodingKey, Header, Validation, dangerous::insecure_decode_claims, decode, decode_header,
    errors::ErrorKind,
};
use serde::de::IgnoredAny;
use serde_json::Value;

pub use error::{KeyError, KeySetError, SecretError, SigningError};
pub use key::Secret;
pub(super) use key_set::KeySet;
pub use options::JwtOptions;
pub use sign::SigningKey;

use super::{Denied, claims::Claims, grant::Grant, limits::Account, rules::Rules};

/// Why a token is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    /// It is not a signed JSON Web Token.
    #[error("the token is malformed or truncated")]
    Malformed,
    /// Its `alg` is `none` or unsupported, or it has a critical header extension.
    #[error("the token's header is unsupported: use RS*, PS*, ES256, ES384, EdDSA or HS*, and no crit extension")]
    Unsupported,
    /// It is signed with HMAC, and no secret is configured.
    #[error("the token is signed with a shared secret (HMAC), but access.jwt_secret is not set")]
    NoSecret,
    /// It is signed with a private key, and no public keys are configured.
    #[error("the token is signed with a private key, but access.jwt_keys is not set")]
    NoPublicKeys,
    /// The key set does not have its key.
    #[error("the token is signed with an unknown key")]
    UnknownKey,
    /// Its key has another type, or is restricted to another algorithm.
    #[error("the token's algorithm is not permitted for its key")]
    KeyAlgorithm,
    /// The signature does not match the public key.
    #[error("the token's signature is invalid")]
    BadSignature,
    /// The signature does not match the secret.
    #[error("the token's signature does not match access.jwt_secret")]
    WrongSecret,
    /// It has expired.
    #[error("the token has expired: request a new one")]
    Expired,
    /// Its `nbf` is in the future.
    #[error("the token is not valid yet: compare the clocks of the issuer and this node")]
    NotYetValid,
    /// A registered claim is missing or has the wrong type.
    #[error("the token's claim {claim} must be {expected}")]
    ClaimType {
        /// The claim.
        claim: &'static str,
        /// Its type.
        expected: &'static str,
    },
    /// It comes from another issuer.
    #[error("the token is not for this server: its claim iss does not match access.jwt_issuer")]
    Issuer,
    /// It is for another service. Holds the name of the claim.
    #[error("the token is not for this server: its claim {0} does not contain access.jwt_audience")]
    Audience(String),
}

/// A token whose signature, issuer and audience are valid.
#[derive(Clone)]
pub(super) struct Verified {
    pub(super) grant: Arc<Grant>,
    pub(super) validity: Validity,
}

/// The period in which a token is accepted, in Unix milliseconds, with leeway.
#[derive(Clone, Copy)]
pub(super) struct Validity {
    from_ms: u64,
    until_ms: u64,
}

impl Validity {
    fn of(claims: &Claims, options: &JwtOptions) -> Result<Self, JwtError> {
        let time = |claim| {
            let seconds = claims.get(claim).and_then(Value::as_f64);
            let expected = "a Unix time in seconds";
            // The cast saturates, so a negative time becomes 0.
            let ms = seconds.map(|seconds| (seconds * 1000.0) as u64);
            ms.ok_or(JwtError::ClaimType { claim, expected })
        };
        let leeway_ms = u64::try_from(options.leeway.as_millis()).unwrap_or(u64::MAX);
        let not_before = claims.get("nbf").map_or(Ok(0), |_| time("nbf"))?;
        Ok(Self {
            from_ms: not_before.saturating_sub(leeway_ms),
            until_ms: time("exp")?.saturating_add(leeway_ms),
        })
    }

    pub(super) fn check(self, now_ms: u64) -> Result<(), JwtError> {
        if self.until_ms <= now_ms {
            Err(JwtError::Expired)
        } else if now_ms < self.from_ms {
            Err(JwtError::NotYetValid)
        } else {
            Ok(())
        }
    }
}

fn header(token: &str) -> Result<Header, JwtError> {
    match decode_header(token) {
        Ok(header) if header.crit.is_none() => Ok(header),
        Err(error) if !matches!(error.kind(), ErrorKind::Json(json) if json.is_data()) => Err(JwtError::Malformed),
        _ => Err(JwtError::Unsupported),
    }
}

fn check_signature(token: &str, header: &Header, options: &JwtOptions, keys: Option<&KeySet>) -> Result<(), Denied> {
    provider::install();
    let mut signature_only = Validation::new(header.alg);
    signature_only.required_spec_claims.clear();
    signature_only.validate_exp = false;
    signature_only.validate_aud = false;
    let verify = |key: DecodingKey, mismatch| match decode::<IgnoredAny>(token, &key, &signature_only) {
        Ok(_) => Ok(()),
        Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => Err(mismatch),
        Err(_) => Err(JwtError::Malformed),
    };
    if header.alg.family() == AlgorithmFamily::Hmac {
        let secret = options.secret.as_ref().ok_or(JwtError::NoSecret)?;
        let verify = |secret: &Secret| verify(secret.decoding_key(), JwtError::WrongSecret);
        return Ok(verify(secret).or_else(|error| options.previous_secret.as_ref().map_or(Err(error), verify))?);
    }
    if !options.has_public_keys {
        return Err(JwtError::NoPublicKeys.into());
    }
    let keys = keys.ok_or(Denied::KeysUnavailable)?;
    let id = header.kid.as_deref().filter(|id| !id.is_empty());
    Ok(keys.verify(id, header.alg, |key| verify(key.decoding_key(), JwtError::BadSignature))?)
}

/// Verifies a token, and derives its permissions from its scopes and from the rules.
pub(super) fn verify(
    token: &str,
    options: &JwtOptions,
    keys: Option<&KeySet>,
    rules: &Rules,
    now_ms: u64,
) -> Result<Verified, Denied> {
    let header = header(token)?;
    // Claims are checked first, so that an expired or foreign token does not cause a key refresh. `jsonwebtoken` cannot do that; it also
    // reads the system clock, and knows only `aud` as the audience claim. The claims grant nothing before `check_signature`.
    let claims = &Claims(insecure_decode_claims(token).map_err(|_| JwtError::Malformed)?);
    let has = |claim: &str, value: &Option<String>| {
        value
            .as_deref()
            .is_none_or(|value| claims.contains(claim, &value.into()))
    };
    if !has("iss", &options.issuer) {
        return Err(JwtError::Issuer.into());
    }
    if !has(&options.audience_claim, &options.audience) {
        return Err(JwtError::Audience(options.audience_claim.clone()).into());
    }
    let validity = Validity::of(claims, options)?;
    validity.check(now_ms)?;
    let subject = claims
        .get("sub")
        .map_or(Some(""), Value::as_str)
        .ok_or(JwtError::ClaimType {
            claim: "sub",
            expected: "a string",
        })?;
    check_signature(token, &header, options, keys)?;

    let mut grant = Grant {
        account: Account::Subject(subject.to_owned()),
        expires_ms: Some(validity.until_ms),
        anonymous: rules.anonymous.clone(),
        ..Grant::default()
    };
    for rule in &rules.claim_rules {
        rule.apply(claims, &mut grant);
    }
    claims.add_scopes(&options.scope_claims, &options.scope_prefix, &mut grant);
    let grant = Arc::new(grant);
    Ok(Verified { grant, validity })
}
