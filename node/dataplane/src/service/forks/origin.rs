//! Origin of a fork: the source as it is now, and the byte at which the fork begins.

use std::sync::Arc;

use net::rt::Instant;
use node_model::stream::{
    ForkRefusal, ForkRequest, IncarnationToken, Offset, ReadPosition, StreamRow, same_content_type,
};

use super::Forks;
use crate::service::{
    Expected,
    error::{ReadError, ReadFailure},
    read::Reading,
    reader::{Query, retrying},
};

/// Where a fork begins.
pub struct Origin {
    /// The source.
    pub row: Arc<StreamRow>,
    /// `Stream-Fork-Offset`, or the source's tail.
    pub(crate) fork_offset: Offset,
    /// Where the fork begins to have bytes of its own.
    pub(crate) offset: Offset,
}

/// Why there is nothing to fork.
#[derive(Debug)]
pub enum NoOrigin {
    /// The state machine would refuse it.
    Refused(ForkRefusal),
    /// The fork asks for another type than its source has.
    ContentType {
        /// The source's.
        expected: String,
    },
    /// The offset lies inside a message.
    NoBoundary,
    /// The sub-offset goes past the end of the append it begins in.
    PastAppend,
    /// The source cannot be read.
    Read(ReadError),
}

impl Forks {
    /// Finds the origin of a fork, as of now. The source must be as `expected`. Messages end with the byte `end`.
    ///
    /// # Errors
    /// When it is not there; see [`NoOrigin`].
    pub async fn origin(
        &self,
        request: &ForkRequest,
        expected: Expected,
        end: u8,
        deadline: Instant,
    ) -> Result<Origin, NoOrigin> {
        let attempt = || async {
            match self.find_origin(request, expected, end, deadline).await {
                Err(NoOrigin::Read(error)) => Err(error),
                found => Ok(found),
            }
        };
        retrying(attempt).await.map_err(NoOrigin::Read)?
    }

    async fn find_origin(
        &self,
        request: &ForkRequest,
        expected: Expected,
        end: u8,
        deadline: Instant,
    ) -> Result<Origin, NoOrigin> {
        let (view, row, _) = match self.reader.row(&request.source, false, deadline).await {
            Ok(found) => found,
            Err(ReadError::NotFound) => return Err(ForkRefusal::NoSource.into()),
            Err(ReadError::Gone) => return Err(ForkRefusal::SourceGone.into()),
            Err(error) => return Err(NoOrigin::Read(error)),
        };
        let current = IncarnationToken::of(&request.source, &row, view.restores());
        let checked = self.reader.check(expected, &row, current, deadline).await;
        checked.map_err(NoOrigin::Read)?;
        let differs = |request: &String| !same_content_type(request, &row.content_type);
        if request.content_type.as_ref().is_some_and(differs) {
            let expected = row.content_type.clone();
            return Err(NoOrigin::ContentType { expected });
        }
        let fork_offset = request.offset.unwrap_or(row.tail);
        row.check_fork_offset(fork_offset)?;
        let json = row.is_json();
        if request.sub == 0 && (!json || fork_offset == row.tail) {
            let offset = fork_offset;
            return Ok(Origin {
                row,
                fork_offset,
                offset,
            });
        }

        // This read doesn't prolong the source's lifetime: no client sees it.
        let query = Query::new(request.source.clone(), ReadPosition::At(fork_offset), false, deadline);
        let reading = self.reader.plan(&query, view, row.clone()).await;
        let mut reading = reading.map_err(NoOrigin::Read)?;
        if json && !reading.align(end).await? {
            return Err(NoOrigin::NoBoundary);
        }
        let offset = match request.sub {
            0 => fork_offset,
            sub if json => after_messages(&reading, fork_offset, sub, end).await?,
            sub => {
                let append_end = reading.append_end(fork_offset).await?.ok_or(NoOrigin::PastAppend)?;
                let offset = fork_offset.0.checked_add(sub).map(Offset);
                offset
                    .filter(|offset| *offset <= append_end)
                    .ok_or(NoOrigin::PastAppend)?
            }
        };
        Ok(Origin {
            row,
            fork_offset,
            offset,
        })
    }
}

/// Where the `sub`th message after `fork_offset` ends, which must be of the same append as the first.
async fn after_messages(reading: &Reading, fork_offset: Offset, sub: u64, end: u8) -> Result<Offset, NoOrigin> {
    let append_end = reading.append_end(fork_offset).await?.ok_or(NoOrigin::PastAppend)?;
    let (mut at, mut left) = (fork_offset, sub);
    while at < append_end {
        for piece in reading.fetch(at, append_end).await? {
            for (skip, byte) in (1..).zip(piece.iter()) {
                left -= u64::from(*byte == end);
                if left == 0 {
                    return Ok(Offset(at.0 + skip));
                }
            }
            at = Offset(at.0 + piece.len() as u64);
        }
    }
    Err(NoOrigin::PastAppend)
}

impl From<ForkRefusal> for NoOrigin {
    fn from(refusal: ForkRefusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<ReadFailure> for NoOrigin {
    fn from(failure: ReadFailure) -> Self {
        Self::Read(failure.into())
    }
}
