//! The stream that a snapshot request addresses, and the check of its incarnation.

use std::sync::Arc;

use node_dataplane::service::{Expected, Query, read::Reading};
use node_model::stream::{
    IncarnationToken, Outcome, ReadPosition, Refusal, SnapshotRefusal, StreamName, StreamPosition, StreamRow,
};

use super::super::{conditions::look_up, context::Context, read::lacks_beginning};
use crate::http::{errors::ApiError, refusal, response};

/// A stream, and the incarnation that the request expects.
pub(super) struct Target {
    pub(super) stream: StreamName,
    pub(super) expected: Expected,
}

impl Target {
    /// The state of the stream, and its token.
    pub(super) async fn look_up(
        &self,
        cx: &Context,
        local: bool,
    ) -> Result<(Arc<StreamRow>, IncarnationToken), ApiError> {
        let head = look_up(cx, &self.stream, self.expected, local).await?;
        Ok((head.row, head.token))
    }

    /// The linearizable state of the stream, for early checks. The command must carry [`Target::token_for`] it.
    pub(super) async fn look_up_for_write(&self, cx: &Context) -> Result<(Arc<StreamRow>, StreamPosition), ApiError> {
        let (row, token) = self.look_up(cx, false).await?;
        let position = StreamPosition {
            token: Some(token),
            ..row.position()
        };
        Ok((row, position))
    }

    /// The state of the stream, its newest snapshot, and the data after that.
    pub(super) async fn bootstrap(
        &self,
        cx: &Context,
        local: bool,
    ) -> Result<(Arc<StreamRow>, Option<Reading>, Reading), ApiError> {
        let begun = cx.node.reader.bootstrap(&self.query(cx, local)).await;
        begun.map_err(refusal::read_failed)
    }

    /// As [`Target::bootstrap`], but fails if retention has deleted the snapshot, or a fork has not inherited it: the
    /// rest would look complete.
    pub(super) async fn complete_state(
        &self,
        cx: &Context,
        local: bool,
    ) -> Result<(Arc<StreamRow>, Option<Reading>, Reading), ApiError> {
        let (row, blob, rest) = self.bootstrap(cx, local).await?;
        if row.snapshot.is_none() && lacks_beginning(cx, &row).await? {
            return Err(refusal::beginning_replaced(&row).with_token(Some(rest.token())));
        }
        Ok((row, blob, rest))
    }

    fn query(&self, cx: &Context, local: bool) -> Query {
        Query {
            expected: self.expected,
            ..Query::new(self.stream.clone(), ReadPosition::Start, local, cx.deadline())
        }
    }

    /// The token with which a command reaches only the incarnation that was looked up, if the request names one.
    pub(super) fn token_for(&self, position: &StreamPosition) -> Option<IncarnationToken> {
        position.token.filter(|_| self.expected.is_set())
    }
}

/// The error for the outcome of a command that did not succeed. A refusal without a position gets the `token` of the lookup.
pub(super) fn refused(outcome: &Outcome, token: Option<IncarnationToken>) -> ApiError {
    use SnapshotRefusal::{Differs, NotCovered, Older};
    let lacks_token = matches!(
        outcome,
        Outcome::Refused(Refusal::Snapshot(Older { .. } | Differs { .. } | NotCovered { .. }))
    );
    response::unexpected_outcome("PUT", outcome).with_token(token.filter(|_| lacks_token))
}
