//! Detects requests for a state that the cluster already has. The server accepts them like any other.

use http::Request;
use node::admin_api::{AdminRequest, ClusterReport, OperationList, OperationState};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cli::{
    client::{Server, parse},
    failure::Failure,
    manage, target,
};

/// The response at `path`, or `None` if it cannot be read.
async fn peek<T: DeserializeOwned>(server: &Server, path: &str) -> Result<Option<T>, Failure> {
    let response = manage::peek(server, Request::get(target::stream(&server.url, path)?)).await?;
    Ok(response.and_then(|response| parse(response.body())).ok())
}

/// Says which part of an operation is already so.
pub(super) async fn of_order(server: &Server, order: &AdminRequest) -> Result<Option<String>, Failure> {
    let report = async || peek::<ClusterReport>(server, "/cluster/nodes").await;
    Ok(match *order {
        AdminRequest::Transfer { group, node } => {
            let mut groups = report().await?.into_iter().flat_map(|report| report.groups);
            let leads = groups.any(|found| found.group == group && found.leader == Some(node));
            leads.then(|| {
                format!("node {node} already leads group {group}; the operation only makes it the preferred leader")
            })
        }
        AdminRequest::Set { voters } => {
            let is_set = report().await?.is_some_and(|report| report.placement.voters == voters);
            is_set.then(|| format!("voters is already {voters}; the setting is unchanged"))
        }
        _ => None,
    })
}

/// Adds to the rejection of an order how to continue the open operation, which an interrupted command may have started.
pub(super) async fn with_open_operation(server: &Server, failure: Failure) -> Failure {
    if failure.status() != Some(409) {
        return failure;
    }
    let operations = peek::<OperationList>(server, "/cluster/operations").await;
    let mut operations = operations.ok().flatten().into_iter().flatten();
    let hint = operations.find_map(|(number, operation)| {
        let (verb, flag) = if operation.state == OperationState::Running {
            ("follow", "--wait")
        } else if operation.state == OperationState::Paused {
            ("continue", "--resume")
        } else {
            return None;
        };
        let (action, state) = (operation.action, operation.state);
        Some(format!(
            "to {verb} the {state} `{action}`, run `holdfast cluster operations {flag} {number}`"
        ))
    });
    match hint {
        Some(hint) => failure.with_hint(&hint),
        None => failure,
    }
}

pub(super) async fn has_state(server: &Server, number: u64, state: OperationState) -> Result<bool, Failure> {
    let operations: OperationList = peek(server, "/cluster/operations").await?.unwrap_or_default();
    Ok(operations
        .get(&number)
        .is_some_and(|operation| operation.state == state))
}

/// The ids of the published webhook keys.
pub(super) async fn published_keys(server: &Server) -> Result<Vec<String>, Failure> {
    let set: Value = peek(server, "/v1/stream/__ds/jwks.json").await?.unwrap_or_default();
    let keys = set["keys"].as_array().into_iter().flatten();
    Ok(keys.filter_map(|key| key["kid"].as_str().map(str::to_owned)).collect())
}
