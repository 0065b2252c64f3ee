//! The format of cursors: the number of a time interval, in decimal digits.
//!
//! With `http.offset_in_cursors`, it continues with the next offset, a hash of that and the stream's name, and the incarnation token.
//! Their widths are fixed, so that cursors still compare as their intervals do. The hash keeps a cursor from another stream out.

use std::fmt;

use node_model::stream::{IncarnationToken, Offset, StreamName};

/// The interval of a catch-up response to a request without a cursor. It is constant, so that the next URL is cacheable.
pub(in crate::http) const CATCH_UP_INTERVAL: u64 = 1;

const OFFSET_DIGITS: usize = 20;
const HASH_DIGITS: usize = 6;
const TOKEN_DIGITS: usize = 16;

/// A cursor as clients see it: decimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) struct Cursor {
    pub(in crate::http) interval: u64,
    /// The next offset, the hash and the token.
    position: Option<(Offset, u64, IncarnationToken)>,
}

impl Cursor {
    /// The cursor of a response after which the reader continues at `next`.
    pub(in crate::http) fn new(interval: u64, identity: Option<StreamIdentity>, next: Offset) -> Self {
        let position = identity.map(|identity| (next, identity.hash(next), identity.token));
        Self { interval, position }
    }

    /// `None` for any other text than a cursor of this server.
    pub(in crate::http) fn parse(text: &str) -> Option<Self> {
        if let Ok(interval) = text.parse() {
            let position = None;
            return Some(Self { interval, position });
        }
        if !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let (interval, rest) = text.split_at(text.len().checked_sub(OFFSET_DIGITS + HASH_DIGITS + TOKEN_DIGITS)?);
        let (offset, rest) = rest.split_at(OFFSET_DIGITS);
        let (hash, token) = rest.split_at(HASH_DIGITS);
        Some(Self {
            interval: interval.parse().ok()?,
            position: Some((Offset(offset.parse().ok()?), hash.parse().ok()?, token.parse().ok()?)),
        })
    }

    /// The next offset, if the cursor carries it, and was returned for this stream.
    pub(in crate::http) fn offset_in(self, stream: &StreamName) -> Option<(Offset, IncarnationToken)> {
        let (offset, hash, token) = self.position?;
        (StreamIdentity::new(stream, token).hash(offset) == hash).then_some((offset, token))
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let interval = self.interval;
        match self.position {
            Some((offset, hash, token)) => write!(f, "{interval}{offset}{hash:0HASH_DIGITS$}{token}"),
            None => interval.fmt(f),
        }
    }
}

/// The incarnation of a stream whose offsets are in cursors.
#[derive(Debug, Clone, Copy)]
pub(in crate::http) struct StreamIdentity {
    name_hash: u64,
    token: IncarnationToken,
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
