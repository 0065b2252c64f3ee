//! The cluster as a whole over HTTP: its nodes, and operations that change them.
//!
//! Without rules of access, orders are taken only on `server.second_listen` or, where that is not set, from the machine itself; and never
//! from a web page, which could send them from an operator's browser.

use bytes::Bytes;
use http::{Method, StatusCode, header, request::Parts};
use http_body::Body;
use serde_json::json;

use super::{
    Http, HttpResult, body,
    connection::ConnectionInfo,
    errors::{ApiError, ErrorCode},
    request::not_allowed,
    response,
};
use crate::{
    operations::{OperationState, Order, OrderError, OrderRefused},
    replication::Unavailable,
};

/// Longest order, in bytes.
const ORDER_BYTES_MAX: u64 = 4096;

/// A path below `/cluster/` that concerns the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterPath {
    /// `/cluster/nodes`
    Nodes,
    /// `/cluster/operations`
    Operations,
    /// `/cluster/operations/check`
    CheckOrder,
    /// `/cluster/operations/{number}`
    Operation(u64),
    /// `/cluster/operations/{number}/pause`, `resume` and `cancel`
    SetState(u64, OperationState),
    /// `/cluster/scrub`
    Scrub,
    /// `/cluster/transfer-leader`
    TransferLeader,
    /// `/cluster/trigger-snapshot` and `/cluster/purge-log`
    Flush,
}

impl ClusterPath {
    /// The resource of what follows `/cluster/`.
    pub(super) fn parse(path: &str) -> Option<Self> {
        let segments: Vec<&str> = path.split('/').collect();
        Some(match segments[..] {
            ["nodes"] => Self::Nodes,
            ["operations"] => Self::Operations,
            ["operations", "check"] => Self::CheckOrder,
            ["operations", number] => Self::Operation(number.parse().ok()?),
            ["operations", number, action] => {
                let state = match action {
                    "pause" => OperationState::Paused,
                    "resume" => OperationState::Running,
                    "cancel" => OperationState::Cancelled,
                    _ => return None,
                };
                Self::SetState(number.parse().ok()?, state)
            }
            ["scrub"] => Self::Scrub,
            ["transfer-leader"] => Self::TransferLeader,
            ["trigger-snapshot" | "purge-log"] => Self::Flush,
            _ => return None,
        })
    }

    /// Checks the method.
    pub(super) fn check(self, method: &Method) -> Result<(), ApiError> {
        let reads = *method == Method::GET || *method == Method::HEAD;
        let posts = *method == Method::POST;
        match self {
            Self::Operations | Self::Scrub if reads || posts => Ok(()),
            Self::Operations | Self::Scrub => Err(not_allowed("GET, HEAD, POST, OPTIONS")),
            Self::Nodes | Self::Operation(_) if reads => Ok(()),
            Self::Nodes | Self::Operation(_) => Err(not_allowed("GET, HEAD, OPTIONS")),
            _ if posts => Ok(()),
            _ => Err(not_allowed("POST, OPTIONS")),
        }
    }
}

impl Http {
    /// Answers a request to the cluster as a whole.
    pub(super) async fn cluster(&self, head: &Parts, path: ClusterPath, body: impl Body<Data = Bytes>) -> HttpResult {
        // With rules, the token has shown that it may operate.
        if head.method == Method::POST && self.node.access.is_open() {
            check_operator(head)?;
        }
        let operations = &self.operations;
        let answer = match path {
            ClusterPath::Operations if head.method == Method::POST => {
                let order = self.read_order(head, body).await?;
                let accepted = operations.order(order).await.map_err(refused)?;
                return Ok(response::json(StatusCode::ACCEPTED, &json!(accepted)));
            }
            ClusterPath::CheckOrder => {
                let order = self.read_order(head, body).await?;
                json!({ "warnings": operations.preview(&order).await.map_err(refused)? })
            }
            ClusterPath::Scrub => {
                let start = head.method == Method::POST;
                let nodes = self.node.scrubs.of_cluster(start).await;
                let status = if start { StatusCode::ACCEPTED } else { StatusCode::OK };
                return Ok(response::json(status, &json!({ "nodes": nodes })));
            }
            ClusterPath::SetState(number, state) => {
                operations.set_state(number, state).await.map_err(refused)?;
                json!({ "operation": number })
            }
            ClusterPath::TransferLeader => {
                self.node.groups.give_up_leadership(&Unavailable {
                    full: self.node.leaders.full_members(),
                    ..Unavailable::default()
                });
                json!({ "status": "other nodes take over the groups that this one leads, as far as they can" })
            }
            ClusterPath::Flush => {
                self.node.groups.flush_now();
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

    async fn read_order(&self, head: &Parts, body: impl Body<Data = Bytes>) -> Result<Order, ApiError> {
        let limits = body::Limits {
            max_bytes: ORDER_BYTES_MAX,
            ..self.bodies.limits(&head.headers)
        };
        let (order, _held) = body::collect(body, limits, &self.bodies.budget).await?;
        serde_json::from_slice(&order).map_err(|error| {
            let message = format!("an order is JSON such as {{\"do\":\"replace\",\"node\":3}}: {error}");
            ErrorCode::BadOrder.with_message(message)
        })
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_path_has_its_methods() {
        let state = |state| Some(ClusterPath::SetState(41, state));
        let table = [
            ("nodes", Some(ClusterPath::Nodes), "GET"),
            ("operations", Some(ClusterPath::Operations), "POST"),
            ("operations/check", Some(ClusterPath::CheckOrder), "POST"),
            ("scrub", Some(ClusterPath::Scrub), "GET"),
            ("operations/41", Some(ClusterPath::Operation(41)), "HEAD"),
            ("operations/41/pause", state(OperationState::Paused), "POST"),
            ("operations/41/resume", state(OperationState::Running), "POST"),
            ("operations/41/cancel", state(OperationState::Cancelled), "POST"),
            ("transfer-leader", Some(ClusterPath::TransferLeader), "POST"),
            ("trigger-snapshot", Some(ClusterPath::Flush), "POST"),
            ("purge-log", Some(ClusterPath::Flush), "POST"),
            ("operations/x", None, ""),
            ("operations/41/stop", None, ""),
            ("other", None, ""),
        ];
        for (path, expected, method) in table {
            let parsed = ClusterPath::parse(path);
            assert_eq!(parsed, expected, "{path}");
            if let Some(parsed) = parsed {
                assert!(parsed.check(&method.parse().unwrap()).is_ok(), "{path}");
                assert_eq!(parsed.check(&Method::PUT).unwrap_err().status, 405, "{path}");
            }
        }
    }
}
