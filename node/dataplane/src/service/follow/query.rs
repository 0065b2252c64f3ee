//! What a client asks to follow, and from where.

use std::collections::BTreeMap;

use node_model::stream::{IncarnationToken, ReadPosition, StreamName, StreamRow};

use super::{Checkpoint, Progress, Selection};
use crate::service::reader::Window;

/// A start offset, and the incarnation that it belongs to if it is qualified.
pub type StartOffset = (ReadPosition, Option<IncarnationToken>);

/// Where a follower starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// One offset for all streams, or one per listed stream. The window applies to those that are [`ReadPosition::Start`].
    Offsets(Vec<StartOffset>, Window),
    /// After the event with this id.
    Resume(Checkpoint),
    /// Where a client says that it is.
    Positions(Positions),
}

/// The start of a client that tracks its positions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Positions {
    pub tracked: BTreeMap<StreamName, Tracked>,
    /// The start in all other streams. The window applies if it is [`ReadPosition::Start`].
    pub others: (ReadPosition, Window),
    /// Whether a stream that is read from its beginning, or was trimmed, continues at its snapshot.
    pub from_snapshot: bool,
}

/// What a client knows of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tracked {
    /// It continues here.
    At(StartOffset),
    /// It has read this closed incarnation to its end.
    Finished(IncarnationToken),
}

impl Tracked {
    pub(super) fn token(self) -> Option<IncarnationToken> {
        match self {
            Self::At((_, token)) => token,
            Self::Finished(token) => Some(token),
        }
    }
}

/// A request to follow streams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowQuery {
    pub selection: Selection,
    pub start: Start,
    /// Whether this node's own state will do.
    pub local: bool,
    /// Whether the response may begin before the start in every stream is known. Requires a list, and [`Start::Positions`].
    pub may_defer: bool,
}

impl Start {
    /// The start in the stream at `index` of the selection, whose current incarnation has this token.
    pub(super) fn of(
        &self,
        index: usize,
        stream: &StreamName,
        current: Option<IncarnationToken>,
    ) -> (StartOffset, Window, Option<Progress>) {
        let at = |offset| (offset, Window::default(), None);
        match self {
            Self::Offsets(offsets, window) => {
                let offset = offsets.get(index).or(offsets.first());
                (offset.copied().unwrap_or((ReadPosition::Start, None)), *window, None)
            }
            Self::Resume(checkpoint) => match current.and_then(|token| checkpoint.0.get(&token)) {
                Some((next, progress)) => ((ReadPosition::At(*next), current), Window::default(), Some(*progress)),
                None => at((ReadPosition::Start, None)),
            },
            Self::Positions(Positions { tracked, others, .. }) => match tracked.get(stream) {
                Some(Tracked::At(offset)) => at(*offset),
                Some(Tracked::Finished(token)) => at((ReadPosition::Now, Some(*token))),
                None => ((others.0, None), others.1, None),
            },
        }
    }

    /// Whether the client has read this closed stream to its end.
    pub(super) fn is_finished(&self, stream: &StreamName, row: &StreamRow, token: IncarnationToken) -> bool {
        let Self::Positions(positions) = self else { return false };
        row.closed.is_some() && positions.tracked.get(stream) == Some(&Tracked::Finished(token))
    }

    /// Whether the client may have followed these streams before.
    #[must_use]
    pub fn may_resume(&self) -> bool {
        !matches!(self, Self::Offsets(..))
    }
}
