//! Runs the items of a request, and reports each result as soon as it is known.
//!
//! One task starts all writes before it waits for any. So the queues of the Raft groups and of the peer connections
//! receive them together, and they share log appends, syncs and packets. No item waits for another stream, which may
//! belong to a group without a quorum.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use http::Response;
use net::rt::{self, Instant};
use tokio::sync::mpsc;

use super::results::Results;
use crate::http::{
    errors::{ApiError, ErrorCode},
    request::Item,
    response_body::ResponseBody,
};

/// The request pipeline, for the items of one request.
pub(in crate::http) trait Pipeline: Send + Sync {
    /// Executes an item as a single request.
    fn execute(&self, item: Item) -> BoxFuture<'_, Response<ResponseBody>>;

    /// The response to an item that the pipeline has not answered.
    fn fail(&self, error: ApiError) -> Response<ResponseBody>;
}

/// Sends exactly one result for each item, at `deadline` at the latest.
pub(super) async fn run(
    pipeline: &dyn Pipeline,
    items: Vec<Result<Item, ApiError>>,
    deadline: Instant,
    sender: &mpsc::Sender<Bytes>,
) {
    let mut results = Results::new(items.len(), sender);
    if rt::timeout_at(deadline, execute(pipeline, items, &mut results))
        .await
        .is_err()
    {
        let message = "the write did not finish within wait_ms or http.request_deadline, and may or may not be stored; \
                       retry it with the same producer headers";
        let pending = ErrorCode::OutcomeUnknown
            .with_message(message)
            .with_field("pending", true);
        for index in results.missing() {
            results.add(index, &pipeline.fail(pending.clone()));
        }
    }
    results.flush();
    debug_assert!(results.missing().is_empty(), "every item has a result");
}

async fn execute(pipeline: &dyn Pipeline, items: Vec<Result<Item, ApiError>>, results: &mut Results<'_>) {
    let start = |(index, item): (usize, Item)| pipeline.execute(item).map(move |response| (index, response));
    let mut running = FuturesUnordered::new();
    // By the index of an item: the next item of the same stream.
    let mut successors = BTreeMap::new();
    let mut last_of_stream = BTreeMap::new();
    for (index, item) in items.into_iter().enumerate() {
        match item {
            Err(error) => results.add(index, &pipeline.fail(error)),
            Ok(item) => match last_of_stream.insert(item.stream.clone(), index) {
                Some(previous) => drop(successors.insert(previous, (index, item))),
                None => running.push(start((index, item))),
            },
        }
    }
    loop {
        // Results that are ready together share one write to the socket.
        let next = match running.next().now_or_never() {
            Some(next) => next,
            None => {
                results.flush();
                running.next().await
            }
        };
        let Some((index, response)) = next else { return };
        results.add(index, &response);
        running.extend(successors.remove(&index).map(start));
    }
}
