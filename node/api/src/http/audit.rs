//! The audit log: one line for each authorized request that deletes data, changes retention or operates the cluster.

use std::net::IpAddr;

use http::{StatusCode, request::Parts};
use node_model::stream::RetentionChange;
use node_policy::access::Account;
use node_policy::config::OnSnapshot;
use tokio::sync::OnceCell;

use super::{
    request::{ApiRequest, BucketRequest, SnapshotRequest, SubscriptionRequest, WriteAction},
    routes::ClusterPath,
};

/// A line of the audit log. It is written on drop, because a request may take effect although its client disconnects.
pub(super) struct AuditRecord {
    action: &'static str,
    client: String,
    address: Option<IpAddr>,
    /// Without the query, which may hold a token.
    path: String,
    detail: OnceCell<String>,
    status: Option<StatusCode>,
}

/// What an audited request does, and those of its arguments that its path may lack.
pub(super) struct Action(&'static str, Option<String>);

impl Action {
    /// `None` if the request is not audited.
    pub(super) fn of(head: &Parts, request: &ApiRequest, on_snapshot: OnSnapshot) -> Option<Self> {
        Some(match request {
            ApiRequest::Write(write) => match write.action {
                WriteAction::Delete(_) => Self("delete_stream", None),
                WriteAction::Discard => Self("delete_stream", Some("discard".to_owned())),
                _ => return None,
            },
            ApiRequest::Bucket(_, BucketRequest::Delete) => Self("delete_bucket", None),
            ApiRequest::SetRetention(_, request) => Self::set_retention(request.change),
            ApiRequest::Bucket(_, BucketRequest::SetRetention { change }) => Self::set_retention(*change),
            ApiRequest::Snapshots(_, request, _) => {
                let (action, offset) = match request {
                    SnapshotRequest::Trim { offset } => ("trim", offset),
                    SnapshotRequest::Publish { offset, .. } if on_snapshot == OnSnapshot::Trim => ("trim", offset),
                    SnapshotRequest::Remove { offset } => ("delete_snapshot", offset),
                    _ => return None,
                };
                Self(action, Some(format!("offset={}", offset.0)))
            }
            ApiRequest::Subscription(_, SubscriptionRequest::Delete) => Self("delete_subscription", None),
            ApiRequest::Subscription(_, SubscriptionRequest::Operator(_) | SubscriptionRequest::Unlink(_)) => {
                Self("change_subscription", None)
            }
            ApiRequest::Cluster(ClusterPath::CheckOrder) => return None,
            ApiRequest::Cluster(_) if !head.method.is_safe() => Self("admin", None),
            _ => return None,
        })
    }

    fn set_retention(change: RetentionChange) -> Self {
        let limits = [("age_ms", change.age_ms), ("bytes", change.bytes)];
        let changed = limits.into_iter().filter_map(|(name, limit)| {
            Some(limit?.map_or_else(|| format!("{name}=none"), |limit| format!("{name}={limit}")))
        });
        Self("set_retention", Some(changed.collect::<Vec<_>>().join(" ")))
    }
}

impl AuditRecord {
    pub(super) fn new(
        Action(action, detail): Action,
        path: String,
        account: Option<&Account>,
        address: Option<IpAddr>,
    ) -> Self {
        Self {
            action,
            client: account
                .and_then(Account::client)
                .unwrap_or_else(|| "anonymous".to_owned()),
            address,
            path,
            detail: OnceCell::new_with(detail),
            status: None,
        }
    }

    /// Adds arguments from the request body, unless the record has some.
    pub(super) fn describe(&self, detail: String) {
        drop(self.detail.set(detail));
    }

    /// Writes the line with the status of the response.
    pub(super) fn finish(mut self, status: StatusCode) {
        self.status = Some(status);
    }
}

impl Drop for AuditRecord {
    fn drop(&mut self) {
        tracing::info!(
            event = "audit",
            action = self.action,
            client = self.client.as_str(),
            address = self.address.map(tracing::field::display),
            path = self.path.as_str(),
            detail = self.detail.get().map(String::as_str),
            status = self.status.map(|status| status.as_u16()),
            "audited request"
        );
    }
}
