//! The signing keys of a cluster and their rotation, as pure functions of time.
//!
//! A key is published when it is added, signs from its start time until that of its successor, and is withdrawn some time later.
//! So a rotation is one write, and no task has to complete it.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use serde::{Deserialize, Serialize};

use super::signature::{Jwks, Seed, SigningKey};

/// From the publication of a key to its first signature. It exceeds the time for which nodes and receivers cache keys.
const PUBLISHED_AHEAD_MS: u64 = 10 * 60_000;

/// From the last signature of a key to its withdrawal.
const PUBLISHED_AFTER_MS: u64 = 15 * 60_000;

/// The schedule of a key rotation. Times are in Unix milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The new key, which is already published.
    pub kid: String,
    /// When it starts to sign.
    pub signs_from_ms: u64,
    /// The key that it replaces.
    pub previous_kid: String,
    /// When that key is no longer published.
    pub previous_withdrawn_ms: u64,
}

/// One version of the keys. It has no `Debug`, so that it cannot be logged.
pub struct KeyRing {
    version: u64,
    /// Not empty; ordered by start time.
    keys: Vec<Key>,
}

struct Key {
    seed: Seed,
    signs_from_ms: u64,
    signing: SigningKey,
}

/// The stored format: one line of JSON.
#[derive(Serialize, Deserialize)]
struct StoredRing {
    version: u64,
    keys: Vec<StoredKey>,
}

#[derive(Serialize, Deserialize)]
struct StoredKey {
    /// The private key, in base64url.
    d: String,
    signs_from_ms: u64,
}

impl Key {
    fn new(seed: Seed, signs_from_ms: u64) -> Self {
        Self {
            seed,
            signs_from_ms,
            signing: SigningKey::new(&seed),
        }
    }
}

impl KeyRing {
    /// The first version. Its key signs at once.
    pub fn first(seed: Seed) -> Self {
        Self {
            version: 1,
            keys: vec![Key::new(seed, 0)],
        }
    }

    /// Parses a stored line. There is no error message, because it might quote a key.
    pub fn from_line(line: &[u8]) -> Option<Self> {
        let stored: StoredRing = serde_json::from_slice(line).ok()?;
        let key = |key: &StoredKey| {
            Some(Key::new(
                BASE64.decode(&key.d).ok()?.try_into().ok()?,
                key.signs_from_ms,
            ))
        };
        let keys: Vec<Key> = stored.keys.iter().map(key).collect::<Option<_>>()?;
        let version = stored.version;
        (!keys.is_empty()).then_some(Self { version, keys })
    }

    /// The stored form, with its line feed.
    pub fn to_line(&self) -> String {
        let keys = self.keys.iter().map(|key| StoredKey {
            d: BASE64.encode(key.seed),
            signs_from_ms: key.signs_from_ms,
        });
        let stored = StoredRing {
            version: self.version,
            keys: keys.collect(),
        };
        serde_json::to_string(&stored).expect("strings and integers are serializable") + "\n"
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    /// The id of the key that signs at this time.
    pub fn kid(&self, now_ms: u64) -> &str {
        &self.keys[self.position_at(now_ms)].signing.public.kid
    }

    /// The value of `Webhook-Signature`.
    pub fn sign(&self, body: &[u8], now_ms: u64) -> String {
        self.keys[self.position_at(now_ms)].signing.sign(body, now_ms)
    }

    pub fn jwks(&self, now_ms: u64) -> Jwks {
        let keys = self.published(now_ms).map(|key| key.signing.public.clone()).collect();
        Jwks { keys }
    }

    /// The rotation whose new key does not sign yet.
    pub fn pending_rotation(&self, now_ms: u64) -> Option<Rotation> {
        let [.., previous, next] = &self.keys[..] else {
            return None;
        };
        (now_ms < next.signs_from_ms).then(|| Rotation {
            kid: next.signing.public.kid.clone(),
            signs_from_ms: next.signs_from_ms,
            previous_kid: previous.signing.public.kid.clone(),
            previous_withdrawn_ms: next.signs_from_ms.saturating_add(PUBLISHED_AFTER_MS),
        })
    }

    /// The next version: with a new key, and without the withdrawn ones. No rotation may be pending.
    pub fn rotated(&self, seed: Seed, now_ms: u64) -> Self {
        let kept = self.published(now_ms).map(|key| Key::new(key.seed, key.signs_from_ms));
        let added = Key::new(seed, now_ms.saturating_add(PUBLISHED_AHEAD_MS));
        Self {
            version: self.version + 1,
            keys: kept.chain([added]).collect(),
        }
    }

    /// The position of the key that signs at this time.
    fn position_at(&self, time_ms: u64) -> usize {
        self.keys
            .iter()
            .rposition(|key| key.signs_from_ms <= time_ms)
            .unwrap_or(0)
    }

    fn published(&self, now_ms: u64) -> impl Iterator<Item = &Key> {
        self.keys[self.position_at(now_ms.saturating_sub(PUBLISHED_AFTER_MS))..].iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;

    fn kid(seed: u8) -> String {
        SigningKey::new(&[seed; 32]).public.kid
    }

    fn published(ring: &KeyRing, now_ms: u64) -> Vec<String> {
        ring.jwks(now_ms).keys.into_iter().map(|key| key.kid).collect()
    }

    #[test]
    fn a_new_key_signs_after_ten_minutes_and_the_old_one_is_withdrawn_fifteen_later() {
        let ring = KeyRing::first([1; 32]).rotated([2; 32], 100 * MINUTE);
        let rotation = Rotation {
            kid: kid(2),
            signs_from_ms: 110 * MINUTE,
            previous_kid: kid(1),
            previous_withdrawn_ms: 125 * MINUTE,
        };
        for (now_ms, signer, keys, is_pending) in [
            (100 * MINUTE, 1, vec![kid(1), kid(2)], true),
            (110 * MINUTE - 1, 1, vec![kid(1), kid(2)], true),
            (110 * MINUTE, 2, vec![kid(1), kid(2)], false),
            (125 * MINUTE - 1, 2, vec![kid(1), kid(2)], false),
            (125 * MINUTE, 2, vec![kid(2)], false),
        ] {
            assert_eq!(ring.kid(now_ms), kid(signer), "at {now_ms}");
            assert!(ring.sign(b"", now_ms).contains(&kid(signer)), "at {now_ms}");
            assert_eq!(published(&ring, now_ms), keys, "at {now_ms}");
            assert_eq!(ring.pending_rotation(now_ms), is_pending.then(|| rotation.clone()));
        }
    }

    #[test]
    fn the_fastest_rotations_keep_the_ring_small_and_cached_keys_valid() {
        let mut ring = KeyRing::first([0; 32]);
        let mut cached = Vec::new();
        for minute in 100..200 {
            let now_ms = u64::from(minute) * MINUTE;
            if ring.pending_rotation(now_ms).is_none() {
                ring = ring.rotated([minute; 32], now_ms);
            }
            assert!(ring.keys.len() <= 4);
            cached.push(ring.jwks(now_ms));
            // A node caches keys for one minute, and a receiver for five more.
            for jwks in cached.iter().rev().take(7) {
                assert_eq!(jwks.verify(&ring.sign(b"{}", now_ms), b"{}", now_ms), Ok(()));
            }
        }
        assert_eq!(ring.version(), 11);
    }

    #[test]
    fn the_stored_format_is_stable() {
        let line = concat!(
            r#"{"version":2,"keys":[{"d":"AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE","signs_from_ms":0},"#,
            r#"{"d":"AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI","signs_from_ms":600005}]}"#,
            "\n"
        );
        assert_eq!(KeyRing::first([1; 32]).rotated([2; 32], 5).to_line(), line);
        assert_eq!(KeyRing::from_line(line.as_bytes()).unwrap().to_line(), line);
        for corrupt in ["", r#"{"version":1,"keys":[]}"#, &line.replace("AQE\"", "\"")] {
            assert!(KeyRing::from_line(corrupt.as_bytes()).is_none(), "{corrupt}");
        }
    }
}
