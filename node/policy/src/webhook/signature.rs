//! Ed25519 signatures of webhooks, and the public keys that verify them as a JWKS (RFC 8037).
//!
//! `Webhook-Signature` is `t=SECONDS,kid=KEY,ed25519=SIGNATURE`. The signed message is `SECONDS.BODY`.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// How far the timestamp of a valid signature may be from the receiver's clock.
const TOLERANCE_SECONDS: u64 = 300;

/// A private key.
pub(super) type Seed = [u8; 32];

/// A public key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jwk {
    /// `OKP`.
    pub kty: String,
    /// `Ed25519`.
    pub crv: String,
    /// The key, in base64url.
    pub x: String,
    /// `ds_` and the key's thumbprint (RFC 7638).
    pub kid: String,
    /// `sig`.
    #[serde(rename = "use")]
    pub usage: String,
    /// `EdDSA`.
    pub alg: String,
}

/// The published keys of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jwks {
    /// Oldest first.
    pub keys: Vec<Jwk>,
}

/// Why a signature is not valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSignature {
    /// The header does not have the expected fields.
    #[error("malformed signature header")]
    Malformed,
    /// The request may be a replay.
    #[error("signature timestamp is more than {TOLERANCE_SECONDS} s from now")]
    Stale,
    /// The key is not published.
    #[error("unknown signing key")]
    UnknownKey,
    /// The body, the timestamp or the signature was changed.
    #[error("signature does not match")]
    Mismatch,
}

/// A key pair.
pub(super) struct SigningKey {
    pair: Ed25519KeyPair,
    pub(super) public: Jwk,
}

fn message(seconds: u64, body: &[u8]) -> Vec<u8> {
    [format!("{seconds}.").as_bytes(), body].concat()
}

impl SigningKey {
    pub(super) fn new(seed: &Seed) -> Self {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).expect("any 32 bytes are a private key");
        let x = BASE64.encode(pair.public_key());
        let thumbprint = Sha256::digest(format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{x}"}}"#));
        let public = Jwk {
            kty: "OKP".to_owned(),
            crv: "Ed25519".to_owned(),
            x,
            kid: format!("ds_{}", BASE64.encode(thumbprint)),
            usage: "sig".to_owned(),
            alg: "EdDSA".to_owned(),
        };
        Self { pair, public }
    }

    /// The value of `Webhook-Signature`.
    pub(super) fn sign(&self, body: &[u8], now_ms: u64) -> String {
        let seconds = now_ms / 1000;
        let signature = BASE64.encode(self.pair.sign(&message(seconds, body)));
        format!("t={seconds},kid={},ed25519={signature}", self.public.kid)
    }
}

impl Jwks {
    /// Verifies the `Webhook-Signature` of a request, as a receiver does.
    ///
    /// # Errors
    /// Unless one of the keys has signed this body within five minutes of `now_ms`.
    pub fn verify(&self, header: &str, body: &[u8], now_ms: u64) -> Result<(), InvalidSignature> {
        let (seconds, kid, signature) = parse_header(header).ok_or(InvalidSignature::Malformed)?;
        if seconds.abs_diff(now_ms / 1000) > TOLERANCE_SECONDS {
            return Err(InvalidSignature::Stale);
        }
        let key = self.keys.iter().find(|key| key.kid == kid);
        let key = key.and_then(|key| BASE64.decode(&key.x).ok());
        UnparsedPublicKey::new(&ED25519, key.ok_or(InvalidSignature::UnknownKey)?)
            .verify(&message(seconds, body), &signature)
            .map_err(|_| InvalidSignature::Mismatch)
    }
}

fn parse_header(header: &str) -> Option<(u64, &str, Vec<u8>)> {
    let (seconds, rest) = header.strip_prefix("t=")?.split_once(",kid=")?;
    let (kid, signature) = rest.split_once(",ed25519=")?;
    Some((seconds.parse().ok()?, kid, BASE64.decode(signature).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key of RFC 8037, appendix A.
    fn example_key() -> SigningKey {
        let seed = BASE64.decode("nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A").unwrap();
        SigningKey::new(&seed.try_into().unwrap())
    }

    #[test]
    fn the_public_key_and_its_thumbprint_are_those_of_the_rfc() {
        let expected = serde_json::json!({
            "kty": "OKP",
            "crv": "Ed25519",
            "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo",
            "kid": "ds_kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k",
            "use": "sig",
            "alg": "EdDSA",
        });
        assert_eq!(serde_json::to_value(example_key().public).unwrap(), expected);
    }

    #[test]
    fn the_signature_is_that_of_an_independent_implementation() {
        // From `crypto.sign` of Node.js.
        let signature = "8JFk4CBY7b-U5JMlkKbOiJ5OfO0x7GbFGEeoT2S3LkgcsKCBqbhQ3jKfOfMGcLwe45EdM_DdihSdVfM6cbpJDw";
        let key = example_key();
        let expected = format!("t=1700000000,kid={},ed25519={signature}", key.public.kid);
        assert_eq!(key.sign(b"{}", 1_700_000_000_999), expected);
    }

    #[test]
    fn only_an_unchanged_recent_request_is_valid() {
        let key = example_key();
        let header = key.sign(b"{}", 1_000_000);
        let jwks = Jwks { keys: vec![key.public] };
        let of_other_key = SigningKey::new(&[1; 32]).sign(b"{}", 1_000_000);
        let redated = header.replace("t=1000,", "t=1001,");
        for (header, body, now_ms, expected) in [
            (&*header, "{}", 1_300_000, Ok(())),
            (&*header, "{}", 1_301_000, Err(InvalidSignature::Stale)),
            (&*header, "{}", 699_000, Err(InvalidSignature::Stale)),
            (&*header, "[]", 1_000_000, Err(InvalidSignature::Mismatch)),
            (&*redated, "{}", 1_000_000, Err(InvalidSignature::Mismatch)),
            (&*of_other_key, "{}", 1_000_000, Err(InvalidSignature::UnknownKey)),
            ("t=1000", "{}", 1_000_000, Err(InvalidSignature::Malformed)),
        ] {
            assert_eq!(jwks.verify(header, body.as_bytes(), now_ms), expected, "{header}");
        }
    }
}
