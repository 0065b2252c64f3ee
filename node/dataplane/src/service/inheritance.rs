//! Which offsets are valid in a stream.
//!
//! An offset stands for all bytes before it. A fork has those of its source, and a copy those of its original, so up to the end of
//! what they share, they accept offsets with the token of that stream.

use std::sync::Arc;

use net::rt::Instant;
use node_model::stream::{IncarnationToken, Offset, StreamRow};

use super::{error::ReadError, expected::Expected, fork_chain::ForkChain, reader::Reader};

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
