//! Runs the items of a request, and reports each result as soon as it is known.
//!
//! One task starts all writes before it waits for any. So the queues of the Raft groups and of the peer connections
//! receive them together, and they share log appends, syncs and packets. No item waits for another stream, which may
//! belong to a group without a quorum.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use http::Method;
use net::rt::{self, Instant};
use rustc_hash::{FxBuildHasher, FxHashMap};
use tokio::sync::mpsc;

use super::{item::Items, results::Results};
use crate::http::{
    errors::ErrorCode,
    request::{InvalidItem, Item},
};

/// Sends exactly one result for each item, at `deadline` at the latest.
pub(super) async fn run(
    shared: &Items,
    items: Vec<Result<Item, InvalidItem>>,
    deadline: Instant,
    sender: &mpsc::Sender<Bytes>,
) {
    let mut results = Results::new(items.len(), sender);
    if rt::timeout_at(deadline, execute(shared, items, &mut results))
        .await
        .is_err()
    {
        let message = "the write did not finish within wait_ms or http.request_deadline, and may or may not be stored; \
                       retry it with the same producer headers";
        let pending = ErrorCode::OutcomeUnknown
            .with_message(message)
            .with_field("pending", true);
        for index in results.missing() {
            shared.report(&mut results, index, &Method::POST, Err(pending.clone()));
        }
    }
    results.flush();
    debug_assert!(results.missing().is_empty(), "every item has a result");
}

async fn execute(shared: &Items, items: Vec<Result<Item, InvalidItem>>, results: &mut Results<'_>) {
    let start =
        |(index, Item { method, write, body })| shared.execute(write, body).map(move |result| (index, method, result));
    let mut running = FuturesUnordered::new();
    // By the index of an item: the next item of the same stream.
    let mut successors = BTreeMap::new();
    let predecessors = predecessors(&items);
    for (index, item) in items.into_iter().enumerate() {
        match (item, predecessors[index]) {
            (Err((method, error)), _) => shared.report(results, index, &method, Err(error)),
            (Ok(item), Some(previous)) => drop(successors.insert(previous, (index, item))),
            (Ok(item), None) => running.push(start((index, item))),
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
        let Some((index, method, result)) = next else { return };
        shared.report(results, index, &method, result);
        if let Some(successor) = successors.remove(&index) {
            running.push(start(successor));
        }
    }
}

/// For each item, the index of the previous valid item of its stream.
fn predecessors(items: &[Result<Item, InvalidItem>]) -> Vec<Option<usize>> {
    let mut last_of_stream = FxHashMap::with_capacity_and_hasher(items.len(), FxBuildHasher);
    let items = items.iter().enumerate();
    let previous = items.map(|(index, item)| last_of_stream.insert(&item.as_ref().ok()?.write.stream, index));
    previous.collect()
}
