//! The incarnation that a request expects, and the offsets of other streams that are valid in it.
//!
//! An offset stands for all bytes before it. A fork has those of its source, and a copy those of its original, so up to the end of
//! what they share, they accept offsets with the token of that stream.

use std::sync::Arc;

use net::rt::Instant;
use node_model::stream::{IncarnationToken, Offset, ReadPosition, StreamRow};

use super::{error::ReadError, fork_chain::ForkChain, reader::Reader};

/// What a request says about the incarnation of its stream. The default suits any.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Expected {
    /// `Stream-Incarnation`, which must be the stream's own.
    pub token: Option<IncarnationToken>,
    /// The offsets of the request that have a token.
    pub offsets: [Option<(Offset, IncarnationToken)>; 2],
}

impl Expected {
    /// With `Stream-Incarnation`, if it was sent.
    #[must_use]
    pub fn of(token: Option<IncarnationToken>) -> Self {
        Self {
            token,
            ..Self::default()
        }
    }

    /// The same with an offset, as [`Offset::parse_qualified`] returns it. There is room for two.
    #[must_use]
    pub fn at(mut self, position: ReadPosition, token: Option<IncarnationToken>) -> Self {
        if let (ReadPosition::At(offset), Some(token)) = (position, token) {
            debug_assert!(self.offsets[1].is_none(), "a request has at most two offsets");
            self.offsets = [Some((offset, token)), self.offsets[0]];
        }
        self
    }

    /// Whether the request has any token.
    #[must_use]
    pub fn is_set(self) -> bool {
        self != Self::default()
    }
}

impl Reader {
    /// Checks a request against a stream that has this row and the token `current`.
    ///
    /// # Errors
    /// [`ReadError::IncarnationMismatch`], or if the source of a fork cannot be read.
    pub async fn check(
        &self,
        expected: Expected,
        row: &Arc<StreamRow>,
        current: IncarnationToken,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        let mut is_valid = expected.token.is_none_or(|token| token == current);
        for (offset, token) in expected.offsets.into_iter().flatten() {
            // Boxed to keep the future of every read small.
            is_valid = is_valid && (token == current || Box::pin(self.inherits(row, offset, token, deadline)).await?);
        }
        match is_valid {
            true => Ok(()),
            false => Err(ReadError::IncarnationMismatch { current }),
        }
    }

    /// Whether the bytes before an offset have come from the stream with this token.
    async fn inherits(
        &self,
        row: &Arc<StreamRow>,
        offset: Offset,
        token: IncarnationToken,
        deadline: Instant,
    ) -> Result<bool, ReadError> {
        let mut row = row.clone();
        while !row.has_copied(offset, token) {
            let Some(base) = row.base.clone().filter(|base| offset <= base.offset) else {
                return Ok(false);
            };
            let source = ForkChain::source(&self.leaders, &self.views, &base, deadline).await?;
            // A source outlives its forks.
            let (view, source) = source.ok_or(ReadError::NotFound)?;
            if IncarnationToken::of(&base.source, &source, view.restores()) == token {
                break;
            }
            row = source;
        }
        Ok(true)
    }
}
