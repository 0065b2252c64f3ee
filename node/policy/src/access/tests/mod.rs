//! Tests of authentication through [`Access`]. The RSA key in `keys/` is a test key that protects nothing; `ring` cannot
//! generate one.

mod fuzz;
mod jwt;
mod key_sets;
mod providers;
mod refresh;
mod templates;

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use ring::{
    rand::SystemRandom,
    signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair},
};
use serde_json::{Value, json};

use super::*;
use crate::config::{Config, Overrides};

const NOW: u64 = 1_800_000_000;
const NOW_MS: u64 = NOW * 1000;

const SECRET: &str = "0123456789abcdef0123456789abcdef";
const RSA: &str = include_str!("keys/rsa.pem");
const RSA_PUBLIC: &str = include_str!("keys/rsa-public.pem");
const RSA_CERTIFICATE: &str = include_str!("keys/rsa-certificate.pem");

fn pem(label: &str, der: &[u8]) -> String {
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        STANDARD.encode(der)
    )
}

/// A generated key.
struct TestKey {
    pkcs8: Vec<u8>,
    /// In PEM format.
    public: String,
    jwk: Value,
}

impl TestKey {
    /// Always the same key.
    fn ed25519() -> Self {
        let seed = [1; 32];
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).expect("a key");
        let x = pair.public_key().as_ref();
        let der = |header: &str, key| [&STANDARD.decode(header).expect("base64")[..], key].concat();
        Self {
            pkcs8: der("MC4CAQAwBQYDK2VwBCIEIA==", &seed[..]),
            public: pem("PUBLIC KEY", &der("MCowBQYDK2VwAyEA", x)),
            jwk: json!({ "kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(x) }),
        }
    }

    /// A new key on `P-256` or `P-384`.
    fn ecdsa(curve: &str) -> Self {
        let (algorithm, header) = match curve {
            "P-256" => (
                &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
                "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgA=",
            ),
            _ => (
                &signature::ECDSA_P384_SHA384_FIXED_SIGNING,
                "MHYwEAYHKoZIzj0CAQYFK4EEACIDYgA=",
            ),
        };
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref(), &random).expect("a key");
        let point = pair.public_key().as_ref();
        let (x, y) = point[1..].split_at(point.len() / 2);
        Self {
            pkcs8: pkcs8.as_ref().to_vec(),
            public: pem(
                "PUBLIC KEY",
                &[&STANDARD.decode(header).expect("base64")[..], point].concat(),
            ),
            jwk: json!({ "kty": "EC", "crv": curve, "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y) }),
        }
    }

    fn private(&self) -> String {
        pem("PRIVATE KEY", &self.pkcs8)
    }
}

fn ed25519() -> String {
    TestKey::ed25519().private()
}

/// An object with members added or replaced.
fn with(object: &Value, members: Value) -> Value {
    let mut object = object.clone();
    for (name, value) in members.as_object().expect("an object") {
        object[name] = value.clone();
    }
    object
}

/// The public key `rsa` or `ed25519`, or a new one for `p256`, with more members.
fn jwk(name: &str, members: Value) -> Value {
    let key = match name {
        "rsa" => serde_json::from_str(include_str!("keys/rsa-public.json")).expect("JSON"),
        "ed25519" => TestKey::ed25519().jwk,
        _ => TestKey::ecdsa("P-256").jwk,
    };
    with(&key, members)
}

fn jwks(keys: &[Value]) -> String {
    json!({ "keys": keys }).to_string()
}

/// The RSA certificate as an element of `x5c`.
fn x5c() -> String {
    RSA_CERTIFICATE.lines().filter(|line| !line.starts_with('-')).collect()
}

/// A private key in PEM format, or else a secret.
fn signer(key: &str) -> SigningKey {
    match Secret::new(key) {
        Ok(secret) => SigningKey::from_secret(&secret),
        Err(_) => SigningKey::from_pem(key).expect("a private key"),
    }
}

/// Adds an expiry time, unless the claims have one.
fn valid(claims: Value) -> Value {
    with(&json!({ "exp": NOW + 100, "iss": "tests", "aud": "tests" }), claims)
}

fn sign(key: &str, key_id: Option<&str>, claims: Value) -> String {
    signer(key).sign(key_id, &valid(claims)).expect("a token")
}

/// Signs with the algorithm of the key, whatever the header says.
fn sign_with_header(key: &str, header: Value, claims: Value) -> String {
    let SigningKey { algorithm, key } = signer(key);
    let message = [header, valid(claims)]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = jsonwebtoken::crypto::sign(message.as_bytes(), &key, algorithm);
    format!("{message}.{}", signature.expect("a signature"))
}

/// Access control with the `[access]` section of a configuration file, and a rule file.
fn configured(section: &str, rules: &str) -> Access {
    let config = Config::check(&format!("version = 1\n{section}"), [], &Overrides::default());
    let mut settings = config.expect(section).access;
    settings.jwt_secret = settings.jwt_secret.map(|_| SECRET.to_owned());
    let access = Access::from_config(&settings).expect(section);
    access.set_rules(Rules::parse(rules).expect(rules));
    access
}

/// Accepts tokens that are signed with [`SECRET`]. Unless `settings` has an issuer, it is that of [`valid`].
fn with_secret(settings: &str, rules: &str) -> Access {
    let checked = if settings.contains("jwt_issuer") {
        ""
    } else {
        "jwt_issuer = 'tests'\njwt_audience = 'tests'"
    };
    configured(
        &format!("[access]\njwt_secret = \"$SECRET\"\n{checked}\n{settings}"),
        rules,
    )
}

fn with_keys(keys: &str) -> Access {
    let access = Access::closed(Some(JwtOptions::default()));
    access.set_keys(keys).expect(keys);
    access
}

/// The permissions of a token, as a scope claim spells them.
fn permissions(access: &Access, token: &str) -> Result<String, Denied> {
    let grant = access.grant(Some(token), NOW_MS)?;
    let words = grant.rights.iter().map(|(right, scope)| match scope {
        Some(scope) => format!("{}:{scope}", right.name()),
        None => right.name().to_owned(),
    });
    Ok(words.collect::<Vec<_>>().join(" "))
}

/// Why a token is rejected.
fn rejection(access: &Access, token: &str) -> Option<Denied> {
    access.grant(Some(token), NOW_MS).err()
}

#[test]
fn two_tokens_cannot_have_the_same_secret() {
    let token = |name| NewToken {
        name,
        token: "same",
        rights: &[Right::Read],
        on: &[],
        expires_ms: None,
    };
    let error = Rules::parse(&(token("a").to_toml() + &token("b").to_toml())).err();
    let error = error.expect("the second token is a duplicate").to_string();
    assert!(error.contains("the same sha256"), "{error}");
}

#[test]
fn a_bucket_cannot_have_a_quota_on_subscriptions() {
    for quota in ["subscriptions", "links"] {
        let error = Rules::parse(&format!("[[bucket]]\nname = \"orders\"\n{quota} = 1\n")).err();
        let error = error.expect(quota).to_string();
        assert!(error.contains("subscriptions belong to no bucket"), "{error}");
    }
}
