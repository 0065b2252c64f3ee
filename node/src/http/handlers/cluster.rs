//! The cluster as a whole over HTTP: its nodes, and operations that change them.
//!
//! Without rules of access, orders are taken only on `server.second_listen` or, where that is not set, from the machine itself; and never
//! from a web page, which could send them from an operator's browser.

use bytes::Bytes;
use http::{Method, StatusCode, header, request::Parts};
use http_body::Body;
use serde_json::json;

use super::context::Context;
use crate::{
    http::{
        body,
        connection::ConnectionInfo,
        errors::{ApiError, ErrorCode},
        response::{self, HttpResult},
        routes::ClusterPath,
    },
    operations::{Order, OrderError, OrderRefused},
    replication::Unavailable,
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
        check_operator(head)?;
    }
    let operations = &cx.operations;
    let answer = match path {
        ClusterPath::Operations if head.method == Method::POST => {
            let order = read_order(cx, head, body).await?;
            let accepted = operations.order(order).await.map_err(refused)?;
            return Ok(response::json(StatusCode::ACCEPTED, &json!(accepted)));
        }
        ClusterPath::CheckOrder => {
            let order = read_order(cx, head, body).await?;
            json!({ "warnings": operations.preview(&order).await.map_err(refused)? })
        }
        ClusterPath::Scrub => {
            let start = head.method == Method::POST;
            let nodes = cx.node.scrubs.of_cluster(start).await;
            let status = if start { StatusCode::ACCEPTED } else { StatusCode::OK };
            return Ok(response::json(status, &json!({ "nodes": nodes })));
        }
        ClusterPath::SetState(number, state) => {
            operations.set_state(number, state).await.map_err(refused)?;
            json!({ "operation": number })
        }
        ClusterPath::TransferLeader => {
            cx.node.groups.give_up_leadership(&Unavailable {
                full: cx.node.leaders.full_members(),
                ..Unavailable::default()
            });
            json!({ "status": "other nodes take over the groups that this one leads, as far as they can" })
        }
        ClusterPath::Flush => {
            cx.node.groups.flush_now();
            json!({ "status": "the index is flushed, and the log purged as far as nothing needs it" })
        }
        ClusterPath::Nodes => json!(operations.report().await.map_err(refused)?),
        ClusterPath::Operations => json!(operations.list().await.map_err(refused)?),
        ClusterPath::Operation(number) => {
            let known = operations.list().await.map_err(refused)?.remove(&number);
            json!(known.ok_or_else(|| refused(OrderError::NoSuchOperation(number).into()))?)
        }
    };
    Ok(response::json(StatusCode::OK, &answer))
}

async fn read_order(cx: &Context, head: &Parts, body: impl Body<Data = Bytes>) -> Result<Order, ApiError> {
    let limits = body::Limits {
        max_bytes: ORDER_BYTES_MAX,
        ..cx.bodies.limits(&head.headers)
    };
    let (order, _held) = body::collect(body, limits, &cx.bodies.budget).await?;
    serde_json::from_slice(&order).map_err(|error| {
        let message = format!("an order is JSON such as {{\"do\":\"replace\",\"node\":3}}: {error}");
        ErrorCode::BadOrder.with_message(message)
    })
}

fn check_operator(head: &Parts) -> Result<(), ApiError> {
    if ConnectionInfo::of(head).from_operator && !head.headers.contains_key(header::ORIGIN) {
        return Ok(());
    }
    Err(ErrorCode::OperatorOnly.with_message(
        "orders are taken at server.second_listen, or, where that is not set, from the machine of the node itself",
    ))
}

fn refused(error: OrderRefused) -> ApiError {
    let code = match &error {
        OrderRefused::Order(OrderError::NoSuchOperation(_)) => ErrorCode::OperationNotFound,
        OrderRefused::Order(_) | OrderRefused::Harmful(_) => ErrorCode::OrderRefused,
        OrderRefused::Unavailable(_) => ErrorCode::NoLeader,
    };
    code.with_message(error.to_string())
}
