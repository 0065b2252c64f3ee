//! The incarnation that a request expects. `inheritance` checks it.

use node_model::stream::{IncarnationToken, Offset, ReadPosition};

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
