//! Wake tokens, with which a worker proves that it was given a wake.
//!
//! A token is its claims and their HMAC-SHA-256 under the subscription's secret, in base64url. It does not expire: the
//! state machine fences the claims of a wake that has ended.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};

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

impl Secret {
    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.0)
    }

    /// A key for another purpose. The label is shorter than the claims of a token, so the key is never part of one.
    pub(super) fn derive(&self, label: &str) -> hmac::Tag {
        hmac::sign(&self.key(), label.as_bytes())
    }
}
