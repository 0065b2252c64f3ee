//! JSON Web Tokens: issued and signed elsewhere, verified here with the issuer's public keys.
//!
//! The claim `scope` holds rights, each for all streams or for some: `read append:chat/room-1`. Words that are no rights are ignored.

mod signature;
#[cfg(test)]
mod tests;

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation, decode, decode_header, errors::ErrorKind, jwk::Jwk};
use lru::LruCache;
use net::rt::Mutex;
use serde::Deserialize;
use serde_json::Value;

use super::{
    grant::{Grant, Right},
    limits::Account,
    scope::Scope,
    token::Digest,
};

/// Tokens whose signature need not be verified again: that costs as much as an append.
const VERIFIED_MAX: NonZeroUsize = NonZeroUsize::new(10_000).expect("not zero");

/// Most keys that are tried for a token that names none.
const TRIED_MAX: usize = 8;

/// What a token must say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JwtOptions {
    /// The claim `iss`.
    pub issuer: Option<String>,
    /// The claim `aud`, or one of its values.
    pub audience: Option<String>,
    /// How far the clocks of issuer and node may differ.
    pub leeway: Duration,
}

/// Why a token is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    /// It is no JSON Web Token.
    #[error("the token is damaged, cut off, or not signed by a known algorithm")]
    Malformed,
    /// It is signed with a shared secret.
    #[error("the token is signed with a shared secret (HS256 and the like): sign it by RSA, ECDSA or Ed25519")]
    SharedSecret,
    /// None of the known keys has signed it. The keys may have changed.
    #[error("the token is signed with a key that is not known here")]
    UnknownKey,
    /// The signature does not fit.
    #[error("the signature of the token is wrong")]
    Forged,
    /// It has expired.
    #[error("the token has expired: get a new one")]
    Expired,
    /// It is not valid yet.
    #[error("the token is not valid yet: compare the clocks of its issuer and of this node")]
    NotYetValid,
    /// A claim is missing, or has another value than this node asks for.
    #[error("the token is not for this server: its claim {0} is missing or has another value")]
    Claim(&'static str),
}

#[derive(Deserialize)]
struct Claims {
    exp: Option<f64>,
    nbf: Option<f64>,
    sub: Option<String>,
    #[serde(default)]
    scope: Value,
}

/// A public key of the issuer.
struct Key {
    id: Option<String>,
    key: DecodingKey,
}

/// Verifies tokens of one issuer.
pub(super) struct JwtVerifier {
    options: JwtOptions,
    keys: Vec<Key>,
    /// Grants of verified tokens.
    verified: Mutex<LruCache<Digest, Verified>>,
}

#[derive(Clone)]
struct Verified {
    grant: Arc<Grant>,
    from_ms: u64,
}

impl JwtVerifier {
    /// Reads the keys of a JWKS. Those of unknown kinds are ignored.
    ///
    /// # Errors
    /// If it is no JWKS, or has no key that can be used.
    pub(super) fn new(options: JwtOptions, jwks: &str) -> Result<Self, String> {
        signature::install();
        let set: Value =
            serde_json::from_str(jwks.trim_start_matches('\u{feff}')).map_err(|error| error.to_string())?;
        let keys = set["keys"]
            .as_array()
            .ok_or("it is no JWKS: the list \"keys\" is missing")?;
        let keys = keys.iter().filter_map(|key| {
            let jwk: Jwk = serde_json::from_value(key.clone()).ok()?;
            let is_for_signatures = key["use"].as_str().is_none_or(|of| of == "sig");
            let key = DecodingKey::from_jwk(&jwk).ok().filter(|_| is_for_signatures)?;
            let id = jwk.common.key_id;
            (key.family() != AlgorithmFamily::Hmac).then_some(Key { id, key })
        });
        let keys: Vec<Key> = keys.collect();
        if keys.is_empty() {
            return Err("it has no public key for signatures by RSA, ECDSA (P-256, P-384) or Ed25519".to_owned());
        }
        Ok(Self {
            options,
            keys,
            verified: Mutex::new(LruCache::new(VERIFIED_MAX)),
        })
    }

    /// What the holder of a token may do.
    ///
    /// # Errors
    /// If it is not valid now.
    pub(super) fn verify(&self, token: &str, now_ms: u64) -> Result<Arc<Grant>, JwtError> {
        let digest = Digest::of(token);
        let mut verified = self.verified.lock().ok();
        let known = verified.as_mut().and_then(|verified| verified.get(&digest).cloned());
        drop(verified);
        let known = match known {
            Some(known) => known,
            None => {
                let new = self.check_signature(token)?;
                if let Ok(mut verified) = self.verified.lock() {
                    verified.put(digest, new.clone());
                }
                new
            }
        };
        let leeway_ms = u64::try_from(self.options.leeway.as_millis()).unwrap_or(u64::MAX);
        if known
            .grant
            .expires_ms
            .is_none_or(|expires| expires.saturating_add(leeway_ms) <= now_ms)
        {
            return Err(JwtError::Expired);
        }
        if known.from_ms > now_ms.saturating_add(leeway_ms) {
            return Err(JwtError::NotYetValid);
        }
        Ok(known.grant)
    }

    fn check_signature(&self, token: &str) -> Result<Verified, JwtError> {
        let header = decode_header(token).map_err(|_| JwtError::Malformed)?;
        if AlgorithmFamily::Hmac.algorithms().contains(&header.alg) {
            return Err(JwtError::SharedSecret);
        }
        // Times are compared with this node's clock, by `verify`.
        let mut validation = Validation::new(header.alg);
        (validation.validate_exp, validation.validate_aud) = (false, false);
        let mut required = vec!["exp"];
        if let Some(issuer) = &self.options.issuer {
            validation.set_issuer(&[issuer]);
            required.push("iss");
        }
        if let Some(audience) = &self.options.audience {
            validation.validate_aud = true;
            validation.set_audience(&[audience]);
            required.push("aud");
        }
        validation.set_required_spec_claims(&required);
        let fits = |key: &&Key| {
            let has_id = header.kid.is_none() || key.id.is_none() || key.id == header.kid;
            has_id && key.key.family().algorithms().contains(&header.alg)
        };
        let mut refused = JwtError::UnknownKey;
        for Key { key, .. } in self.keys.iter().filter(fits).take(TRIED_MAX) {
            match decode::<Claims>(token, key, &validation) {
                Ok(decoded) => return Ok(verified(decoded.claims)),
                Err(error) => refused = reason(error.kind()),
            }
            if refused != JwtError::Forged {
                break;
            }
        }
        Err(refused)
    }
}

fn reason(error: &ErrorKind) -> JwtError {
    match error {
        ErrorKind::InvalidSignature => JwtError::Forged,
        ErrorKind::InvalidIssuer => JwtError::Claim("iss"),
        ErrorKind::InvalidAudience => JwtError::Claim("aud"),
        ErrorKind::MissingRequiredClaim(claim) => match claim.as_str() {
            "iss" => JwtError::Claim("iss"),
            "aud" => JwtError::Claim("aud"),
            _ => JwtError::Claim("exp"),
        },
        _ => JwtError::Malformed,
    }
}

fn verified(claims: Claims) -> Verified {
    // What is no time becomes 0, which has expired.
    let ms = |seconds: f64| (seconds * 1000.0) as u64;
    let grant = Grant {
        account: Account::Subject(claims.sub.unwrap_or_default()),
        rights: rights(&claims.scope),
        expires_ms: Some(claims.exp.map_or(0, ms)),
    };
    Verified {
        grant: Arc::new(grant),
        from_ms: claims.nbf.map_or(0, ms),
    }
}

/// The rights of a claim: a text of words, or a list of them.
fn rights(scope: &Value) -> Vec<(Right, Option<Scope>)> {
    let words: Vec<&str> = match scope {
        Value::String(text) => text.split_whitespace().collect(),
        Value::Array(list) => list.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    };
    let right = |word: &&str| match word.split_once(':') {
        None => Some((Right::named(word)?, None)),
        Some((right, on)) => {
            // `operate:chat` must not give the whole cluster.
            let right = Right::named(right).filter(|right| right.is_on_streams())?;
            Some((right, Some(Scope::parse(on).ok()?)))
        }
    };
    words.iter().filter_map(right).collect()
}
