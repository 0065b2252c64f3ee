//! The cluster as a whole over HTTP: its nodes, and operations that change them.
//!
//! Without access rules, requests that change the cluster are accepted only on `server.second_listen` or, if that is not set, from the
//! same host; and never from a web page, which could send them from an operator's browser.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode, header, request::Parts};
use http_body::Body;
use node_coldstorage::backup::{BackupNowError, back_up_within};
use node_controlplane::admin_api::{Accepted, Acknowledged, AdminRequest, Checked, ClusterScrub};
use node_controlplane::operations::{AdminRequestError, AdminRequestRefused, ErasureError, ScrubScope};
use node_dataplane::service::{WriteError, reset_time::ResetTimeError};
use node_raftstore::replication::Unavailable;
use serde_json::json;

use super::{context::Context, revocation, subscriptions};
use crate::http::{
    body,
    errors::{ApiError, ErrorCode},
    local, query, refusal,
    response::{self, HttpResult},
    routes::ClusterPath,
};

/// Longest order, in bytes.
const ORDER_BYTES_MAX: u64 = 4096;

/// Answers a request to the cluster as a whole.
pub(super) async fn cluster(
    cx: &Context,
    head: &Parts,
    path: ClusterPath,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    // With rules, the token has shown that it may operate.
    if head.method == Method::POST && cx.node.access.is_open() {
        check_operator(cx, head)?;
    }
    let operations = &cx.operations;
    let answer = match path {
        ClusterPath::Operations if head.method == Method::POST => {
            let order = read_order(cx, head, body).await?;
            cx.audit(json!(order));
            let accepted = operations.order(order).await.map_err(refused)?;
            return Ok(response::json(StatusCode::ACCEPTED, &json!(accepted)));
        }
        ClusterPath::CheckOrder => {
            let order = read_order(cx, head, body).await?;
            let warnings = operations.preview(&order).await.map_err(refused)?;
            json!(Checked { warnings })
        }
        ClusterPath::Erasure if head.method == Method::POST => {
            let erasure = Box::pin(operations.erasures.request()).await.map_err(erasure_failed)?;
            return Ok(response::json(StatusCode::ACCEPTED, &json!(erasure)));
        }
        ClusterPath::Erasure => json!(operations.erasures.status().await.map_err(erasure_failed)?),
        ClusterPath::Scrub => {
            let start = (head.method == Method::POST).then(|| scrub_scope(head)).transpose()?;
            let nodes = operations.scrubs.of_cluster(start).await;
            let status = if start.is_some() {
                StatusCode::ACCEPTED
            } else {
                StatusCode::OK
            };
            let scrub = ClusterScrub {
                nodes,
                supports_objects: true,
            };
            return Ok(response::json(status, &json!(scrub)));
        }
        ClusterPath::SetState(number, state) => {
            operations.set_state(number, state).await.map_err(refused)?;
            let accepted = Accepted {
                operation: number,
                warnings: Vec::new(),
            };
            json!(accepted)
        }
        ClusterPath::RevokeToken => json!(revocation::revoke(cx, head, body).await?),
        ClusterPath::Backup => {
            let timeout = preferred_wait(&head.headers).unwrap_or(Duration::MAX);
            Box::pin(back_up_within(&cx.node, timeout))
                .await
                .map_err(not_backed_up)?;
            let status = "all earlier writes are backed up".into();
            json!(Acknowledged { status })
        }
        ClusterPath::TransferLeader => {
            cx.node.groups.give_up_leadership(&Unavailable {
                full: cx.node.leaders.full_members(),
                ..Unavailable::default()
            });
            let status = "transferring leadership of this node's groups to other nodes where possible".into();
            json!(Acknowledged { status })
        }
        ClusterPath::Flush => {
            cx.node.groups.flush_now();
            let status = "flushing the index and purging log entries that are no longer needed".into();
            json!(Acknowledged { status })
        }
        ClusterPath::RotateWebhookKey => json!(subscriptions::rotate_webhook_key(cx).await?),
        ClusterPath::ResetTime => {
            cx.node.reset_time(cx.deadline()).await.map_err(|error| match error {
                ResetTimeError::UpgradeUnfinished(_) => ErrorCode::UpgradeUnfinished.with_message(error.to_string()),
                ResetTimeError::Write(error) => refusal::write_failed(error, head),
            })?;
            let status = "no group's time is ahead of the clocks".into();
            json!(Acknowledged { status })
        }
        ClusterPath::Nodes => json!(operations.report().await.map_err(refused)?),
        ClusterPath::Operations => json!(operations.list().await.map_err(refused)?),
        ClusterPath::Operation(number) => {
            let known = operations.list().await.map_err(refused)?.remove(&number);
            json!(known.ok_or_else(|| refused(AdminRequestError::NoSuchOperation(number).into()))?)
        }
    };
    Ok(response::json(StatusCode::OK, &answer))
}

fn scrub_scope(head: &Parts) -> Result<ScrubScope, ApiError> {
    match query::parameters(&head.uri, ["s3"])?[0].as_deref() {
        None | Some("false") => Ok(ScrubScope::Directories),
        Some("true") => Ok(ScrubScope::Everything),
        Some(_) => Err(ErrorCode::BadQuery.with_message("s3 must be true or false")),
    }
}

async fn read_order(cx: &Context, head: &Parts, body: impl Body<Data = Bytes>) -> Result<AdminRequest, ApiError> {
    let limits = body::Limits {
        max_bytes: ORDER_BYTES_MAX,
        remedy: "send one operation",
        ..cx.bodies.limits(&head.headers)
    };
    let (order, _held) = cx.collect(body, limits).await?;
    serde_json::from_slice(&order).map_err(|error| {
        let message = format!("invalid operation: {error}; expected JSON such as {{\"do\":\"replace\",\"node\":3}}");
        ErrorCode::BadOrder.with_message(message)
    })
}

fn check_operator(cx: &Context, head: &Parts) -> Result<(), ApiError> {
    // A proxy on this machine connects from it, whoever its client is.
    let is_remote = cx.node.config.server.second_listen.is_none() && local::is_forwarded(head);
    if cx.from_operator && !is_remote && !head.headers.contains_key(header::ORIGIN) {
        return Ok(());
    }
    Err(ErrorCode::OperatorOnly.with_message(
        "admin requests are accepted only on server.second_listen or, if that is not set, from the node's own host",
    ))
}

/// The preference `wait` of RFC 7240, by which a malformed one is ignored.
fn preferred_wait(headers: &http::HeaderMap) -> Option<Duration> {
    let values = headers.get_all("prefer").iter().filter_map(|value| value.to_str().ok());
    let mut preferences = values.flat_map(|value| value.split(','));
    preferences.find_map(|it| it.trim().strip_prefix("wait=")?.parse().ok().map(Duration::from_secs))
}

fn not_backed_up(error: BackupNowError) -> ApiError {
    let code = match error {
        BackupNowError::Disabled | BackupNowError::NotRestorable { .. } => ErrorCode::AdminRequestRefused,
        BackupNowError::NoLeader(_) => ErrorCode::NoLeader,
        BackupNowError::Incomplete { .. } => ErrorCode::ColdUnreachable,
    };
    code.with_message(error.to_string())
}

fn erasure_failed(error: ErasureError) -> ApiError {
    let code = match error {
        ErasureError::Write(WriteError::Unknown { .. }) => ErrorCode::OutcomeUnknown,
        _ => ErrorCode::NoLeader,
    };
    code.with_message(error.to_string())
}

fn refused(error: AdminRequestRefused) -> ApiError {
    let code = match &error {
        AdminRequestRefused::Invalid(AdminRequestError::NoSuchOperation(_)) => ErrorCode::OperationNotFound,
        AdminRequestRefused::Invalid(_) | AdminRequestRefused::Harmful(_) => ErrorCode::AdminRequestRefused,
        AdminRequestRefused::Unavailable(_) => ErrorCode::NoLeader,
    };
    code.with_message(error.to_string())
}
