//! The view of one group, which decides where each query runs.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use net::rt::Instant;
use node_model::ids::MemberId;
use node_model::stream::{History, IncarnationToken, Offset, StreamName, StreamRow};
use node_raftstore::replication::GroupView;

use super::{
    query::{Call, Query},
    remote::{Outgoing, Replicas},
    wire,
};
use crate::service::error::ReadFailure;

/// The state of a group, on whichever node. Cheap to clone.
///
/// Queries fail with [`ReadFailure`], also if no replica responds. Convert that with `?` or `into`, which tell the two cases apart.
#[derive(Clone)]
pub struct View {
    pub(super) replicas: Arc<Replicas>,
    /// Without one, each remote query may take `http.request_deadline`.
    deadline: Option<Instant>,
    /// The remote replica that retains bytes for the user of this view, as long as it does.
    pub(super) lessor: Weak<MemberId>,
}

impl View {
    pub(super) fn new(replicas: Replicas) -> Self {
        Self {
            replicas: Arc::new(replicas),
            deadline: None,
            lessor: Weak::new(),
        }
    }

    /// The same view, whose remote queries end at `deadline`.
    pub fn until(&self, deadline: Instant) -> Self {
        Self {
            deadline: Some(deadline),
            ..self.clone()
        }
    }

    /// Reads this node's replica, without waiting. `None` if there is none, or it is behind the read floor.
    pub fn locally<T>(&self, read: impl FnOnce(&GroupView) -> T) -> Option<T> {
        let local = self.replicas.begin_local_read()?;
        local.finish(read(&self.replicas.local))
    }

    /// The other members of the group, in the order in which they should be asked.
    pub(crate) fn candidates(&self) -> Vec<MemberId> {
        self.replicas.candidates()
    }

    /// As [`GroupView::restores`], which needs no replica.
    pub fn restores(&self) -> u64 {
        self.replicas.local.restores()
    }

    /// The token of a stream of this group.
    pub fn token(&self, stream: &StreamName, row: &StreamRow) -> IncarnationToken {
        IncarnationToken::of(stream, row, self.restores())
    }

    /// The history of the group, if it had started when the last query ran.
    pub(crate) fn history(&self) -> Option<History> {
        self.replicas.local.history().or_else(|| self.replicas.history())
    }

    /// The bytes of a stream from `from` to `to`, if all of them are in this node's tail cache and less than a MiB.
    pub(crate) fn recent(&self, incarnation: u64, from: Offset, to: Offset) -> Option<Vec<Bytes>> {
        self.replicas.local.recent(incarnation, from, to)
    }

    /// Runs a query on a replica that has applied the read floor.
    ///
    /// # Errors
    /// If the query fails, or no such replica responds in time.
    pub fn query<Q: Query>(&self, query: Q) -> impl Future<Output = Result<Q::Output, ReadFailure>> + Send {
        self.call(query)
    }

    pub(super) async fn call<C: Call>(&self, call: C) -> Result<C::Reply, ReadFailure> {
        let result = loop {
            if let Some(local) = self.replicas.begin_local_read()
                && let Some(result) = local.finish(call.execute(&self.replicas.local).await)
            {
                break result;
            }
            match self.ask_any(outgoing(&call)).await {
                Ok(Some((_, reply))) => break call.decode(reply).map_err(ReadFailure::of),
                Ok(None) => {}
                Err(failure) => break Err(failure),
            }
        };
        match result {
            Err(failure) if failure.gone && self.lessor.strong_count() > 0 => {
                let reply = self.ask_lessor(outgoing(&call)).await.ok_or(failure)?;
                call.decode(reply).map_err(ReadFailure::of)
            }
            result => result,
        }
    }

    /// Boxed to keep the futures of local reads small.
    pub(super) fn ask_any(&self, outgoing: Outgoing) -> BoxFuture<'_, Result<Option<(MemberId, Bytes)>, ReadFailure>> {
        Box::pin(async move { self.replicas.ask_any(&outgoing, self.deadline).await })
    }

    /// Asks for bytes that other replicas have deleted.
    fn ask_lessor(&self, outgoing: Outgoing) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let lessor = *self.lessor.upgrade()?;
            let default = Instant::now() + self.replicas.leaders.config.http.request_deadline;
            let deadline = self.deadline.unwrap_or(default);
            self.replicas.ask(lessor, &outgoing, deadline).await.ok()
        })
    }
}

fn outgoing<C: Call>(call: &C) -> Outgoing {
    Outgoing {
        query: wire::encode_query(C::WIRE_NAME, call),
        is_slow: C::IS_SLOW,
        is_shared: true,
    }
}
