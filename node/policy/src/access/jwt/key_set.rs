//! The public keys of an issuer, from a JWKS (RFC 7517) or PEM text.
//!
//! Unusable keys are skipped, because issuers publish encryption keys and new key types in the same set. The JWK type of `jsonwebtoken`
//! is not used: it rejects the deviations that are noted below.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::Algorithm;
use serde_json::Value;

use super::{
    JwtError,
    error::{KeyError, KeySetError},
    key::{Curve, PublicKey},
    pem,
};

/// Most keys that are tried for one token. Several match if `kid` is missing or duplicated.
const TRIED_MAX: usize = 16;

/// Most reasons that the error about a set without usable keys lists.
const REASONS_MAX: usize = 3;

#[derive(Debug, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The only algorithm that the issuer permits for this key.
    algorithm: Option<Algorithm>,
    public: PublicKey,
}

/// The usable keys of a complete document. There may be none: the issuer has then withdrawn all keys.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::access) struct KeySet {
    keys: Vec<Key>,
    /// Why the other keys are unusable.
    reasons: Vec<KeyError>,
}

impl KeySet {
    pub(in crate::access) fn parse(text: &str) -> Result<Self, KeySetError> {
        let text = text.trim_start_matches('\u{feff}').trim_start();
        let is_json = text.starts_with(['{', '[']);
        let candidates = if is_json {
            json_keys(&serde_json::from_str(text)?)?
        } else if text.contains(pem::BEGIN) {
            pem_keys(None, text)
        } else {
            return Err(KeySetError::UnknownFormat);
        };
        let mut keys = Vec::new();
        let mut reasons = Vec::new();
        for candidate in candidates {
            match candidate {
                Ok(key) => keys.push(key),
                Err(reason) if reasons.len() < REASONS_MAX && !reasons.contains(&reason) => reasons.push(reason),
                Err(_) => {}
            }
        }
        // Unlike JSON, PEM text still parses if it was read while it was being written.
        if keys.is_empty() && !is_json && (reasons.is_empty() || reasons.contains(&KeyError::Corrupt)) {
            return Err(KeySetError::NoUsableKey(vec![KeyError::Corrupt]));
        }
        Ok(Self { keys, reasons })
    }

    /// The error if it has keys, but only unusable ones.
    pub(in crate::access) fn unusable(&self) -> Option<KeySetError> {
        (self.keys.is_empty() && !self.reasons.is_empty()).then(|| KeySetError::NoUsableKey(self.reasons.clone()))
    }

    /// The warning if it verifies no token.
    pub(in crate::access) fn warning(&self) -> Option<String> {
        self.keys.is_empty().then(|| {
            let cause = self
                .unusable()
                .map_or("the key set is empty".to_owned(), |error| error.to_string());
            format!("access.jwt_keys: every token that is signed with a private key is rejected: {cause}")
        })
    }

    /// Calls `verify` with each key that a token's `kid` and `alg` select, until one matches the signature.
    pub(super) fn verify(
        &self,
        id: Option<&str>,
        algorithm: Algorithm,
        verify: impl Fn(&PublicKey) -> Result<(), JwtError>,
    ) -> Result<(), JwtError> {
        let named = || self.keys.iter().filter(|key| id.is_some() && key.id.as_deref() == id);
        let unnamed = self.keys.iter().filter(|key| id.is_none() || key.id.is_none());
        let permits = |key: &&Key| key.public.supports(algorithm) && key.algorithm.is_none_or(|only| only == algorithm);
        let mut error = match named().next() {
            Some(_) => JwtError::KeyAlgorithm,
            None => JwtError::UnknownKey,
        };
        for key in named().chain(unnamed).filter(permits).take(TRIED_MAX) {
            match verify(&key.public) {
                Err(JwtError::BadSignature) => error = JwtError::BadSignature,
                result => return result,
            }
        }
        Err(error)
    }
}

/// A `kid`. Some issuers write a number, or an empty string for none.
fn key_id(value: &Value) -> Option<String> {
    match value {
        Value::String(id) if !id.is_empty() => Some(id.clone()),
        Value::Number(id) => Some(id.to_string()),
        _ => None,
    }
}

fn json_keys(json: &Value) -> Result<Vec<Result<Key, KeyError>>, KeySetError> {
    if let Some(list) = json["keys"].as_array().or(json.as_array()) {
        return Ok(list.iter().map(jwk).collect());
    }
    // Go writes `null` for an empty list.
    if json.get("keys").is_some_and(Value::is_null) {
        return Ok(Vec::new());
    }
    if json["kty"].is_string() {
        return Ok(vec![jwk(json)]);
    }
    if let Some(url) = json["jwks_uri"].as_str() {
        return Err(KeySetError::Discovery {
            jwks_uri: url.to_owned(),
        });
    }
    // Firebase publishes a map from key id to certificate.
    let entries = json.as_object().into_iter().flatten();
    let keys = entries.flat_map(|(id, value)| pem_keys(Some(id), value.as_str().unwrap_or_default()));
    let keys: Vec<_> = keys.collect();
    if keys.is_empty() {
        return Err(KeySetError::NotAKeySet);
    }
    Ok(keys)
}

fn pem_keys(id: Option<&str>, text: &str) -> Vec<Result<Key, KeyError>> {
    let keys = pem::blocks(text).into_iter().map(|block| {
        Ok(Key {
            id: id.map(str::to_owned),
            algorithm: None,
            public: pem::public_key(&block?)?,
        })
    });
    keys.collect()
}

/// A member of a JWK. Serializers write `null` or `""` for absent ones.
fn member<'a>(jwk: &'a Value, name: &str) -> Option<&'a str> {
    jwk[name].as_str().filter(|text| !text.is_empty())
}

fn jwk(jwk: &Value) -> Result<Key, KeyError> {
    if let Some(usage) = member(jwk, "use").filter(|usage| !usage.eq_ignore_ascii_case("sig")) {
        return Err(KeyError::Use(usage.to_owned()));
    }
    let may_verify = match &jwk["key_ops"] {
        Value::Null => true,
        // .NET writes an empty list for an absent one.
        Value::Array(operations) => operations.is_empty() || operations.iter().any(|operation| operation == "verify"),
        operation => operation == "verify",
    };
    if !may_verify {
        return Err(KeyError::Operations);
    }
    let public = jwk_material(jwk)?;
    let algorithm = member(jwk, "alg").map(|name| {
        // RFC 9864 adds a second name.
        let algorithm = name
            .replace("Ed25519", "EdDSA")
            .parse()
            .ok()
            .filter(|algorithm| public.supports(*algorithm));
        algorithm.ok_or_else(|| KeyError::Algorithm(name.to_owned()))
    });
    Ok(Key {
        id: key_id(&jwk["kid"]),
        algorithm: algorithm.transpose()?,
        public,
    })
}

fn jwk_material(jwk: &Value) -> Result<PublicKey, KeyError> {
    let bytes = |name: &'static str| member(jwk, name).and_then(base64).ok_or(KeyError::Member(name));
    let certificate = jwk["x5c"][0].as_str().or_else(|| member(jwk, "x5c"));
    let has_parameters = member(jwk, "n").or_else(|| member(jwk, "x")).is_some();
    let key_type = member(jwk, "kty").unwrap_or_default();
    if key_type == "oct" {
        return Err(KeyError::Symmetric);
    }
    if let Some(certificate) = certificate.filter(|_| !has_parameters) {
        return pem::certificate_key(&base64(certificate).ok_or(KeyError::Member("x5c"))?);
    }
    match (key_type, member(jwk, "crv").unwrap_or_default()) {
        ("RSA", _) => PublicKey::rsa(&bytes("n")?, &bytes("e")?),
        ("EC", "P-256") => PublicKey::coordinates(Curve::P256, &bytes("x")?, &bytes("y")?),
        ("EC", "P-384") => PublicKey::coordinates(Curve::P384, &bytes("x")?, &bytes("y")?),
        ("OKP", "Ed25519") => PublicKey::point(Curve::Ed25519, &bytes("x")?),
        ("EC" | "OKP", curve) => Err(KeyError::Curve(curve.to_owned())),
        _ => Err(KeyError::KeyType(key_type.to_owned())),
    }
}

/// Decodes base64 in either alphabet, with or without padding and line breaks.
fn base64(text: &str) -> Option<Vec<u8>> {
    let symbols = text.bytes().filter(|byte| !byte.is_ascii_whitespace() && *byte != b'=');
    let url_safe = symbols.map(|byte| match byte {
        b'+' => b'-',
        b'/' => b'_',
        other => other,
    });
    URL_SAFE_NO_PAD.decode(url_safe.collect::<Vec<u8>>()).ok()
}
