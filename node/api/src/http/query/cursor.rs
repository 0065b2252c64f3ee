//! The format of cursors: the number of a time interval, in decimal digits.
//!
//! A bound cursor continues with a hash of the stream's name and the next offset, and with the incarnation token, so that unmodified
//! clients return the token. The hash keeps a cursor that a client reuses for another stream or offset from failing the request.

use std::fmt;

use crate::stream::{IncarnationToken, Offset, StreamName};

/// The interval of a catch-up response to a request without a cursor. It is constant, so that the next URL is cacheable.
pub(in crate::http) const CATCH_UP_INTERVAL: u64 = 1;

const HASH_DIGITS: usize = 6;
const TOKEN_DIGITS: usize = 16;

/// A cursor as clients see it: decimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) struct Cursor {
    pub(in crate::http) interval: u64,
    /// The hash and the token of a bound cursor.
    binding: Option<(u64, IncarnationToken)>,
}

impl Cursor {
    /// The cursor of a response after which the reader continues at `next`.
    pub(in crate::http) fn new(interval: u64, identity: Option<StreamIdentity>, next: Offset) -> Self {
        let binding = identity.map(|identity| (identity.hash(next), identity.token));
        Self { interval, binding }
    }

    /// `None` for any other text than a cursor of this server.
    pub(in crate::http) fn parse(text: &str) -> Option<Self> {
        if let Ok(interval) = text.parse() {
            let binding = None;
            return Some(Self { interval, binding });
        }
        if !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let (interval, binding) = text.split_at(text.len().checked_sub(HASH_DIGITS + TOKEN_DIGITS)?);
        let (hash, token) = binding.split_at(HASH_DIGITS);
        Some(Self {
            interval: interval.parse().ok()?,
            binding: Some((hash.parse().ok()?, token.parse().ok()?)),
        })
    }

    /// The token, if the cursor was returned for this stream and offset. A reader at offset 0 has no data of any incarnation.
    pub(in crate::http) fn token_for(self, stream: &StreamName, offset: Offset) -> Option<IncarnationToken> {
        let (hash, token) = self.binding?;
        (offset > Offset(0) && StreamIdentity::new(stream, token).hash(offset) == hash).then_some(token)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.binding {
            Some((hash, token)) => write!(f, "{}{hash:0HASH_DIGITS$}{token}", self.interval),
            None => self.interval.fmt(f),
        }
    }
}

/// The incarnation of a stream to which cursors are bound.
#[derive(Debug, Clone, Copy)]
pub(in crate::http) struct StreamIdentity {
    name_hash: u64,
    pub(in crate::http) token: IncarnationToken,
}

impl StreamIdentity {
    pub(in crate::http) fn new(stream: &StreamName, token: IncarnationToken) -> Self {
        let name = stream.bucket().bytes().chain([0]).chain(stream.name().bytes());
        let name_hash = fnv1a(0xcbf2_9ce4_8422_2325, name);
        Self { name_hash, token }
    }

    /// Must be the same on all nodes, also of different versions.
    fn hash(self, next: Offset) -> u64 {
        fnv1a(self.name_hash, next.0.to_le_bytes()) % 10_u64.pow(HASH_DIGITS as u32)
    }
}

fn fnv1a(state: u64, bytes: impl IntoIterator<Item = u8>) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    bytes.into_iter().fold(state, step)
}

#[cfg(test)]
mod tests;
