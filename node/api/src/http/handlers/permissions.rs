//! `GET /cluster/permissions`: the permissions of the request's own token.

use std::collections::BTreeSet;

use http::{Response, StatusCode};
use node_policy::access::{Account, Grant, Right};
use serde_json::json;

use crate::http::{response, response_body::ResponseBody};

/// `grant` is `None` on a node without access rules, where every request has every permission.
pub(super) fn describe(grant: Option<&Grant>) -> Response<ResponseBody> {
    let permissions: BTreeSet<String> = match grant {
        None => Right::ALL.iter().map(|(_, name)| (*name).to_owned()).collect(),
        Some(grant) => grant.permissions().collect(),
    };
    let name = grant.and_then(|grant| match &grant.account {
        Account::Token(name) | Account::Subject(name) => Some(name),
        Account::Bucket(_) | Account::Anonymous => None,
    });
    let body = json!({
        "access_control": grant.is_some(),
        "name": name,
        "expires_at": grant.and_then(Grant::expiry),
        "permissions": permissions,
    });
    response::json(StatusCode::OK, &body)
}
