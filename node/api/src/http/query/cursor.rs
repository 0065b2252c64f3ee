//! The format of cursors: the number of a time interval, in decimal digits.
//!
//! A bound cursor continues with a hash of the stream's name and the next offset, and with the incarnation token, so that unmodified
//! clients return the token. The hash keeps a cursor that a client reuses for another stream or offset from failing the request.
//!
//! With `http.offset_in_cursors`, the next offset precedes the hash. Its width is fixed, so that cursors still compare
//! as their intervals do.

use std::fmt;

use node_model::stream::{IncarnationToken, Offset, StreamName};

/// The interval of a catch-up response to a request without a cursor. It is constant, so that the next URL is cacheable.
pub(in crate::http) const CATCH_UP_INTERVAL: u64 = 1;

/// No interval is longer, so the length of a cursor shows whether it has an offset.
const OFFSET_DIGITS: usize = 20;
const HASH_DIGITS: usize = 6;
const TOKEN_DIGITS: usize = 16;

/// A cursor as clients see it: decimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) struct Cursor {
    pub(in crate::http) interval: u64,
    /// Only in a bound cursor.
    offset: Option<Offset>,
    /// The hash and the token of a bound cursor.
    binding: Option<(u64, IncarnationToken)>,
}

impl Cursor {
    /// The cursor of a response after which the reader continues at `next`.
    pub(in crate::http) fn new(interval: u64, identity: Option<StreamIdentity>, next: Offset) -> Self {
        let binding = identity.map(|identity| (identity.hash(next), identity.token));
        let offset = identity.is_some_and(|identity| identity.with_offset).then_some(next);
        Self {
            interval,
            offset,
            binding,
        }
    }

    /// `None` for any other text than a cursor of this server.
    pub(in crate::http) fn parse(text: &str) -> Option<Self> {
        if let Ok(interval) = text.parse() {
            return Some(Self {
                interval,
                offset: None,
                binding: None,
            });
        }
        if !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let (interval, binding) = text.split_at(text.len().checked_sub(HASH_DIGITS + TOKEN_DIGITS)?);
        let (hash, token) = binding.split_at(HASH_DIGITS);
        let (interval, offset) = match interval.len().saturating_sub(OFFSET_DIGITS) {
            0 => (interval, None),
            end => (&interval[..end], Some(Offset(interval[end..].parse().ok()?))),
        };
        Some(Self {
            interval: interval.parse().ok()?,
            offset,
            binding: Some((hash.parse().ok()?, token.parse().ok()?)),
        })
    }

    /// The next offset, if the cursor carries it, and was returned for this stream.
    pub(in crate::http) fn offset_in(self, stream: &StreamName) -> Option<Offset> {
        let (offset, (hash, token)) = self.offset.zip(self.binding)?;
        (StreamIdentity::new(stream, token).hash(offset) == hash).then_some(offset)
    }

    /// The token, if the cursor was returned for this stream and offset. A reader at offset 0 has no data of any incarnation.
    pub(in crate::http) fn token_for(self, stream: &StreamName, offset: Offset) -> Option<IncarnationToken> {
        let (hash, token) = self.binding?;
        (offset > Offset(0) && StreamIdentity::new(stream, token).hash(offset) == hash).then_some(token)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let interval = self.interval;
        match (self.binding, self.offset) {
            (Some((hash, token)), Some(Offset(offset))) => {
                write!(f, "{interval}{offset:0OFFSET_DIGITS$}{hash:0HASH_DIGITS$}{token}")
            }
            (Some((hash, token)), None) => write!(f, "{interval}{hash:0HASH_DIGITS$}{token}"),
            (None, _) => interval.fmt(f),
        }
    }
}

/// The incarnation of a stream to which cursors are bound.
#[derive(Debug, Clone, Copy)]
pub(in crate::http) struct StreamIdentity {
    name_hash: u64,
    pub(in crate::http) token: IncarnationToken,
    with_offset: bool,
}

impl StreamIdentity {
    pub(in crate::http) fn new(stream: &StreamName, token: IncarnationToken) -> Self {
        let name = stream.bucket().bytes().chain([0]).chain(stream.name().bytes());
        let name_hash = fnv1a(0xcbf2_9ce4_8422_2325, name);
        Self {
            name_hash,
            token,
            with_offset: false,
        }
    }

    /// Sets whether its cursors carry the next offset.
    pub(in crate::http) fn with_offset(self, with_offset: bool) -> Self {
        Self { with_offset, ..self }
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
