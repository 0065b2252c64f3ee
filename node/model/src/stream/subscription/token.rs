//! Wake tokens, with which a worker proves that it was given a wake.
//!
//! A token is its claims and their HMAC-SHA-256 under the subscription's secret, in base64url. It does not expire: the
//! state machine fences the claims of a wake that has ended. If the worker claimed the wake under access rules, that token is encrypted
//! together with the worker's credential, so that each of its requests can be authorized again.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{self, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::{digest, hmac};
use serde::{Deserialize, Serialize};

use crate::stream::versioned;

/// Begins a token with a [`Claimant`]. No other has a dot.
const BOUND_PREFIX: &str = "c.";

/// The key of a subscription's tokens: random bytes from the entropy source.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub [u8; 32]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The id of a wake: random bytes. Prints as `w_` and 24 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WakeId(pub [u8; 12]);

impl WakeId {
    /// The id that all attempts of a worker's claim share. It does not reveal `claim_id`.
    #[must_use]
    pub fn of_claim(worker: &str, claim_id: &str) -> Self {
        let hash = digest::digest(
            &digest::SHA256,
            format!("{}:{worker}{claim_id}", worker.len()).as_bytes(),
        );
        Self(std::array::from_fn(|at| hash.as_ref()[at]))
    }
}

impl fmt::Display for WakeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("w_")?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// What a token asserts: the wake that its bearer was given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WakeClaims {
    /// The subscription's incarnation.
    pub incarnation: u64,
    /// The wake's generation.
    pub generation: u64,
    /// The wake's id.
    pub wake_id: WakeId,
}

impl WakeClaims {
    /// The wake's fencing token, in a cluster whose last restore has this number. It has a fixed width, and increases
    /// bytewise with every wake of a subscription id. Clients store it in `Stream-Seq`, so it is a format.
    #[must_use]
    pub fn fence(&self, restores: u64) -> String {
        // A restore can bring back an earlier incarnation, so its counter, the high half of its number, comes first.
        // The letter ranks every wake above the writers that have none, whose `Stream-Seq` begins with a digit.
        format!(
            "f{:08x}{:016x}{:016x}",
            restores >> 32,
            self.incarnation,
            self.generation
        )
    }

    /// The token of these claims.
    #[must_use]
    pub fn sign(&self, secret: &Secret) -> String {
        let mut bytes = Vec::new();
        bytes.extend(self.incarnation.to_be_bytes());
        bytes.extend(self.generation.to_be_bytes());
        bytes.extend(self.wake_id.0);
        let tag = hmac::sign(&secret.key(), &bytes);
        bytes.extend(tag.as_ref());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// The claims of a token; `None` unless it was signed with this secret. Compares in constant time.
    #[must_use]
    pub fn verify(token: &str, secret: &Secret) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (incarnation, rest) = bytes.split_first_chunk()?;
        let (generation, rest) = rest.split_first_chunk()?;
        let (wake_id, tag) = rest.split_first_chunk()?;
        hmac::verify(&secret.key(), &bytes[..bytes.len() - tag.len()], tag).ok()?;
        Some(Self {
            incarnation: u64::from_be_bytes(*incarnation),
            generation: u64::from_be_bytes(*generation),
            wake_id: WakeId(*wake_id),
        })
    }
}

/// The credential with which a worker has claimed a wake.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claimant {
    /// Its access token; `None` if it is anonymous.
    pub token: Option<String>,
    /// Whether that permitted it to read the streams of the wake. Otherwise it reads them with another token.
    pub is_reader: bool,
    /// The client whose other access tokens may replace `token`. Nodes before log format 10 cannot decode it.
    #[serde(skip)]
    pub client: Option<String>,
}

impl fmt::Debug for Claimant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Claimant(..)")
    }
}

impl Claimant {
    /// A wake token that contains this credential, and reveals neither it nor `token`.
    #[must_use]
    pub fn bind(&self, token: &str, secret: &Secret) -> String {
        let bytes = match &self.client {
            None => versioned::encode(1, &(token, self)),
            Some(client) => versioned::encode(2, &(token, self, client)),
        };
        format!("{BOUND_PREFIX}{}", secret.seal("wake", bytes))
    }

    /// The claims of any wake token, and its credential if it has one; `None` unless it was made with this secret.
    #[must_use]
    pub fn verify(token: &str, secret: &Secret) -> Option<(WakeClaims, Option<Self>)> {
        let Some(sealed) = token.strip_prefix(BOUND_PREFIX) else {
            return Some((WakeClaims::verify(token, secret)?, None));
        };
        let bytes = secret.open("wake", sealed)?;
        let (token, claimant): (String, Self) = match versioned::decode("wake token", 2, &bytes) {
            Ok((token, claimant, client)) => (
                token,
                Self {
                    client: Some(client),
                    ..claimant
                },
            ),
            Err(_) => versioned::decode("wake token", 1, &bytes).ok()?,
        };
        Some((WakeClaims::verify(&token, secret)?, Some(claimant)))
    }
}

impl Secret {
    /// Encrypts bytes for a purpose, and returns them in base64url. The nonce is their MAC, so it repeats only for the same bytes.
    pub(super) fn seal(&self, purpose: &str, mut bytes: Vec<u8>) -> String {
        let nonce_key = hmac::Key::new(hmac::HMAC_SHA256, self.derive(&format!("{purpose} nonce")).as_ref());
        let mac = hmac::sign(&nonce_key, &bytes);
        let nonce: [u8; NONCE_LEN] = *mac.as_ref().first_chunk().expect("a MAC is longer than a nonce");
        self.cipher(purpose)
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes)
            .expect("the bytes are few");
        URL_SAFE_NO_PAD.encode([&nonce[..], &bytes].concat())
    }

    /// The bytes that were sealed with this secret for this purpose.
    pub(super) fn open(&self, purpose: &str, text: &str) -> Option<Vec<u8>> {
        let mut bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk_mut()?;
        let opened = self
            .cipher(purpose)
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), sealed);
        Some(opened.ok()?.to_vec())
    }

    fn cipher(&self, purpose: &str) -> LessSafeKey {
        let key = UnboundKey::new(
            &aead::CHACHA20_POLY1305,
            self.derive(&format!("{purpose} key")).as_ref(),
        );
        LessSafeKey::new(key.expect("both have 32 bytes"))
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.0)
    }

    /// A key for another purpose. The label is shorter than the claims of a token, so the key is never part of one.
    fn derive(&self, label: &str) -> hmac::Tag {
        hmac::sign(&self.key(), label.as_bytes())
    }
}
