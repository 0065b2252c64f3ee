//! Incarnation tokens, by which clients tell a stream from earlier and later ones of the same name.
//!
//! The hash is a format: clients persist tokens, and the state machine compares them.

use std::{fmt, num::NonZeroU64, str::FromStr};

use serde::{Deserialize, Serialize};

use super::name::StreamName;

/// The lowest token. All are below twice this, so they have 16 digits and are exact as JavaScript numbers.
const LOWEST: NonZeroU64 = NonZeroU64::new(1 << 52).expect("not zero");

/// Digits of a printed token.
const PRINTED_LEN: usize = 16;

/// Identifies one incarnation of a stream: the value of `Stream-Incarnation`. [`IncarnationToken::of`] computes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct IncarnationToken(NonZeroU64);

/// The text is not an incarnation token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid incarnation token: expected a Stream-Incarnation returned by this server (16 decimal digits)")]
pub struct BadToken;

impl IncarnationToken {
    /// Hashes a name and the numbers that distinguish its incarnations.
    pub(super) fn hash(stream: &StreamName, numbers: [u64; 3]) -> Self {
        // FNV-1a. Names contain no NUL, so it separates the parts.
        let name = stream.bucket().bytes().chain([0]).chain(stream.name().bytes());
        let name = name.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
        });
        let hash = numbers.into_iter().fold(mix(name), |hash, number| mix(hash ^ number));
        Self(LOWEST | (hash % LOWEST))
    }

    /// Stands for the token of an incarnation that no longer exists, by its log index. No stream has it.
    #[must_use]
    pub fn of_deleted(stream: &StreamName, incarnation: u64) -> Self {
        Self::hash(stream, [incarnation, u64::MAX, u64::MAX])
    }

    /// The binary form, big-endian.
    #[must_use]
    pub fn to_bytes(self) -> [u8; 7] {
        let [_, bytes @ ..] = self.0.get().to_be_bytes();
        bytes
    }

    /// Reads the binary form. `None` if no token has it.
    #[must_use]
    pub fn from_bytes(bytes: [u8; 7]) -> Option<Self> {
        let mut padded = [0; 8];
        padded[1..].copy_from_slice(&bytes);
        Self::from_number(u64::from_be_bytes(padded))
    }

    fn from_number(number: u64) -> Option<Self> {
        (number / LOWEST == 1).then_some(Self(LOWEST | number))
    }
}

/// The finalizer of `SplitMix64`: a bijection in which every input bit affects every output bit.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

impl From<IncarnationToken> for u64 {
    fn from(token: IncarnationToken) -> Self {
        token.0.get()
    }
}

impl fmt::Display for IncarnationToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for IncarnationToken {
    type Err = BadToken;

    fn from_str(text: &str) -> Result<Self, BadToken> {
        if text.len() != PRINTED_LEN || !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(BadToken);
        }
        text.parse().ok().and_then(Self::from_number).ok_or(BadToken)
    }
}
