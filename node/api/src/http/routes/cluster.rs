//! The routes of the admin API.

use http::Method;
use node_controlplane::operations::OperationState;

use crate::http::errors::{ApiError, not_allowed};

/// A path below `/cluster/` that concerns the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum ClusterPath {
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
    /// `/cluster/erasure`
    Erasure,
    /// `/cluster/scrub`
    Scrub,
    /// `/cluster/revoke-token`
    RevokeToken,
    /// `/cluster/backup`
    Backup,
    /// `/cluster/transfer-leader`
    TransferLeader,
    /// `/cluster/trigger-snapshot` and `/cluster/purge-log`
    Flush,
    /// `/cluster/rotate-webhook-key`
    RotateWebhookKey,
    /// `/cluster/reset-time`
    ResetTime,
}

impl ClusterPath {
    /// The resource of what follows `/cluster/`.
    pub(in crate::http) fn parse(path: &str) -> Option<Self> {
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
            ["erasure"] => Self::Erasure,
            ["scrub"] => Self::Scrub,
            ["revoke-token"] => Self::RevokeToken,
            ["backup"] => Self::Backup,
            ["transfer-leader"] => Self::TransferLeader,
            ["trigger-snapshot" | "purge-log"] => Self::Flush,
            ["rotate-webhook-key"] => Self::RotateWebhookKey,
            ["reset-time"] => Self::ResetTime,
            _ => return None,
        })
    }

    /// Checks the method.
    pub(in crate::http) fn check(self, method: &Method) -> Result<(), ApiError> {
        let reads = *method == Method::GET || *method == Method::HEAD;
        let posts = *method == Method::POST;
        match self {
            Self::Operations | Self::Scrub | Self::Erasure if reads || posts => Ok(()),
            Self::Operations | Self::Scrub | Self::Erasure => Err(not_allowed("GET, HEAD, POST, OPTIONS")),
            Self::Nodes | Self::Operation(_) if reads => Ok(()),
            Self::Nodes | Self::Operation(_) => Err(not_allowed("GET, HEAD, OPTIONS")),
            _ if posts => Ok(()),
            _ => Err(not_allowed("POST, OPTIONS")),
        }
    }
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
            ("revoke-token", Some(ClusterPath::RevokeToken), "POST"),
            ("transfer-leader", Some(ClusterPath::TransferLeader), "POST"),
            ("trigger-snapshot", Some(ClusterPath::Flush), "POST"),
            ("purge-log", Some(ClusterPath::Flush), "POST"),
            ("rotate-webhook-key", Some(ClusterPath::RotateWebhookKey), "POST"),
            ("reset-time", Some(ClusterPath::ResetTime), "POST"),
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
