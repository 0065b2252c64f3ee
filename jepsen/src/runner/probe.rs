//! Availability probe: whether some nodes serve writes and linearizable reads of every group.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use http::{Method, Request};
use jepsen::history::node_name;
use jepsen::transport::Transport;
use tokio::time::{Instant, sleep};

/// Streams are assigned to groups by a hash of their name. With this many, each of the four groups has some.
const STREAMS: usize = 24;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A request that kept failing.
#[derive(Debug, thiserror::Error)]
#[error("{method} {path} at {node}: {reason}")]
pub(super) struct Unavailable {
    method: Method,
    path: String,
    node: String,
    reason: String,
}

/// Creates, appends to and reads streams through these nodes, with retries, and returns how long that took.
///
/// # Errors
/// If a request still fails after `limit`.
pub(super) async fn serves(
    transport: &dyn Transport,
    nodes: &[usize],
    limit: Duration,
) -> Result<Duration, Unavailable> {
    let began = Instant::now();
    let probe = |stream: usize| async move {
        let node = nodes[stream % nodes.len()];
        let path = format!("/v1/stream/probe-{stream}");
        for method in [Method::PUT, Method::POST, Method::GET] {
            while let Err(error) = send(transport, node, &method, &path).await {
                if began.elapsed() > limit {
                    return Err(error);
                }
                sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    };
    try_join_all((0..STREAMS).map(probe)).await?;
    Ok(began.elapsed())
}

async fn send(transport: &dyn Transport, node: usize, method: &Method, path: &str) -> Result<(), Unavailable> {
    let body = Bytes::from_static(if method == Method::POST { b"x" } else { b"" });
    let request = Request::builder().method(method).uri(path);
    let request = request.header("content-type", "text/plain").body(body);
    let request = request.expect("the path is valid");
    let reason = match transport.call(node, request, REQUEST_TIMEOUT).await {
        Ok(response) if response.status().is_success() => return Ok(()),
        Ok(response) => format!("{} {}", response.status(), String::from_utf8_lossy(response.body())),
        Err(error) => error.to_string(),
    };
    Err(Unavailable {
        method: method.clone(),
        path: path.to_owned(),
        node: node_name(node),
        reason,
    })
}
