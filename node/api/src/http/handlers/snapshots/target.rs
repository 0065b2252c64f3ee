//! The stream that a snapshot request addresses, and the check of its incarnation.

use std::sync::Arc;

use node_dataplane::service::{Query, read::Reading};
use node_model::stream::{
    IncarnationToken, Outcome, ReadPosition, Refusal, SnapshotRefusal, StreamName, StreamPosition, StreamRow,
};

use super::super::{conditions::require_upgrade, context::Context};
use crate::http::{errors::ApiError, refusal, request::Expected, response};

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
        let head = cx.node.reader.head(&self.query(cx, local)).await;
        let head = head.map_err(refusal::read_failed)?;
        self.check_agreement(head.token)?;
        Ok((head.row, head.token))
    }

    /// The linearizable state of the stream, for early checks. The command must carry the expected token, too.
    pub(super) async fn look_up_for_write(&self, cx: &Context) -> Result<(Arc<StreamRow>, StreamPosition), ApiError> {
        if self.expected.token().is_some() {
            require_upgrade(cx).await?;
        }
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
        let (row, blob, rest) = begun.map_err(refusal::read_failed)?;
        self.check_agreement(rest.token())?;
        Ok((row, blob, rest))
    }

    /// As [`Target::bootstrap`], but fails if retention has deleted the snapshot, or a fork has not inherited it: the
    /// rest would look complete.
    pub(super) async fn complete_state(
        &self,
        cx: &Context,
        local: bool,
    ) -> Result<(Arc<StreamRow>, Option<Reading>, Reading), ApiError> {
        let (row, blob, rest) = self.bootstrap(cx, local).await?;
        let is_incomplete = cx.node.reader.has_incomplete_state(row.clone(), cx.deadline()).await;
        if is_incomplete.map_err(refusal::read_failed)? {
            return Err(refusal::incomplete_state(row.earliest).with_token(Some(rest.token())));
        }
        Ok((row, blob, rest))
    }

    fn query(&self, cx: &Context, local: bool) -> Query {
        Query {
            incarnation: self.expected.token(),
            ..Query::new(self.stream.clone(), ReadPosition::Start, local, cx.deadline())
        }
    }

    /// Fails if the header and the offset have different tokens. The service checks only one of them.
    fn check_agreement(&self, current: IncarnationToken) -> Result<(), ApiError> {
        if self.expected.is_contradictory {
            return Err(refusal::incarnation_mismatch(current));
        }
        Ok(())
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
