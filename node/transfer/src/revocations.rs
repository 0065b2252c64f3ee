//! Names the revoked tokens that a transfer would make valid again.
//!
//! A revocation belongs to its cluster, whereas a rule file is often taken along. A transfer revokes nothing itself,
//! because that is permanent, and the destination may be meant to accept the token.

use http::Request;
use node::copy_api::RevokedTokens;
use serde_json::Value;

use crate::{
    Failure, Remote, Report,
    client::target,
    text::{counted, printable},
};

/// What [`Report::omit`] calls them.
pub(crate) const REVOCATIONS: &str = "revocations";

/// The tokens that a server has revoked; `None` if it does not tell.
pub(crate) async fn of_server(remote: &Remote) -> Result<Option<RevokedTokens>, Failure> {
    let capabilities = remote.capabilities().await?;
    if let Some(tokens) = capabilities.and_then(|server| server.revoked_tokens.clone()) {
        return Ok(Some(tokens));
    }
    // Versions up to 0.5.0 report only the names of those that are still in their rule file.
    let Some(status) = get(remote, "/cluster/status").await? else {
        return Ok(None);
    };
    let names = status["revoked_tokens"].as_array().into_iter().flatten();
    let entry = |name: &Value| Some((name.as_str()?.to_owned(), name.as_str()?.to_owned()));
    Ok(Some(names.filter_map(entry).collect()))
}

/// Warns of the tokens that the source of a transfer has revoked, and its destination has not.
pub(crate) async fn announce(source: Option<RevokedTokens>, to: &Remote, report: &Report) -> Result<(), Failure> {
    let Some(mut tokens) = source else {
        let permissions = get(to, "/cluster/permissions").await?;
        if permissions.is_some_and(|own| own["access_control"] == true) {
            let why = "those of the source are unknown. If the destination has the same access rules, revoke the same \
                       tokens there";
            report.omit(REVOCATIONS, why);
        }
        return Ok(());
    };
    if tokens.is_empty() {
        return Ok(());
    }
    let known = of_server(to).await?.unwrap_or_default();
    // A name may have been given to another token since, so it counts only where one side has no digest.
    let has_name = |name: &String| known.values().any(|known| known == name);
    tokens.retain(|id, name| !(known.contains_key(id) || known.contains_key(name) || (id == name && has_name(name))));
    if !tokens.is_empty() {
        let describe = |(id, name): (&String, &String)| match name.is_empty() || name == id {
            true => printable(id),
            false => printable(&format!("{name} ({id})")),
        };
        let why = format!(
            "the source has revoked {} that the destination may accept: {}. If its access rules have them, run \
             `holdfast token revoke` there",
            counted(tokens.len() as u64, "token"),
            Vec::from_iter(tokens.iter().map(describe)).join(", ")
        );
        report.omit(REVOCATIONS, &why);
    }
    Ok(())
}

/// `None` if the server lacks the route, or the access token the permission.
async fn get(remote: &Remote, path: &str) -> Result<Option<Value>, Failure> {
    let url = target::stream(remote.url(), path)?;
    match remote.call(|| Request::get(&url)).await {
        Err(failure) if failure.status().is_some() && !failure.is_transient() => Ok(None),
        response => Ok(serde_json::from_slice(response?.body()).ok()),
    }
}
