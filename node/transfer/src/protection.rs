//! The protection of data travels with it: its destination has access rules, and rejects the tokens that its source has
//! revoked. A rule file is often taken along, and would make those valid again.

use bytes::Bytes;
use http::Request;
use node::{admin_api::RevokeToken, copy_api::RevokedTokens};
use serde_json::{Value, json};

use crate::{
    Failure, Remote, Transfer,
    client::target,
    text::{counted, printable},
    transfer::is_general,
};

/// What [`Report::omit`](crate::Report::omit) calls them.
pub(crate) const REVOCATIONS: &str = "revocations";

/// The code of a destination that would protect the data less than its source.
const UNPROTECTED: &str = "destination_unprotected";

/// How a source protects its data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Protection {
    /// Whether its data is known to need an access token.
    pub is_protected: bool,
    /// The tokens that it has revoked; `None` if they are unknown.
    pub revoked: Option<RevokedTokens>,
}

impl Protection {
    /// Nothing to pass on, because the data stays in its cluster.
    pub(crate) fn unchanged() -> Self {
        Self {
            is_protected: false,
            revoked: Some(RevokedTokens::new()),
        }
    }

    pub(crate) async fn of_server(remote: &Remote) -> Result<Self, Failure> {
        let capabilities = remote.capabilities().await?;
        let is_protected = match capabilities.and_then(|server| server.is_protected) {
            Some(is_protected) => is_protected,
            // The server is of an earlier version, or the token may only write.
            None => reports_access_control(remote).await?,
        };
        let revoked = capabilities.and_then(|server| server.revoked_tokens.clone());
        Ok(Self { is_protected, revoked })
    }

    /// Passes it on to a server, before any data is written there.
    pub(crate) async fn apply(self, to: &Remote, transfer: &Transfer) -> Result<(), Failure> {
        // Earlier archives and backups do not record their protection, but only a protected cluster revokes tokens.
        let is_protected = self.is_protected || self.revoked.as_ref().is_some_and(|tokens| !tokens.is_empty());
        if !is_protected && self.revoked.is_some() {
            return Ok(());
        }
        let destination = Self::of_server(to).await?;
        let shortfall = match self.revoked {
            _ if !destination.is_protected && !is_protected => return Ok(()),
            _ if !destination.is_protected => {
                let why = format!("the source has access rules, but {} needs no access token", to.origin());
                return tolerate(transfer, "access rules", &why, "give it access rules");
            }
            Some(tokens) => revoke(tokens, &destination.revoked.unwrap_or_default(), to, transfer).await?,
            None if is_protected => Some("the tokens that the source has revoked are unknown".to_owned()),
            None => {
                transfer.report.omit(REVOCATIONS, "the source does not record any");
                None
            }
        };
        let remedy = "use access tokens with the permission `operate`";
        shortfall.map_or(Ok(()), |why| tolerate(transfer, REVOCATIONS, &why, remedy))
    }
}

/// Fails unless the user accepts that `what` is omitted.
fn tolerate(transfer: &Transfer, what: &'static str, why: &str, remedy: &str) -> Result<(), Failure> {
    if !transfer.allow_unprotected {
        let message = format!("{why}; no data was copied. To continue, {remedy}, or add --allow-unprotected");
        return Err(Failure::refused(UNPROTECTED, message));
    }
    transfer.report.omit(what, why);
    Ok(())
}

/// Revokes the tokens that a server has not revoked yet. Returns why some of them stay valid, if so.
async fn revoke(
    mut tokens: RevokedTokens,
    known: &RevokedTokens,
    to: &Remote,
    transfer: &Transfer,
) -> Result<Option<String>, Failure> {
    tokens.retain(|id, _| !known.contains_key(id));
    let url = target::stream(to.url(), "/cluster/revoke-token")?;
    let (mut revoked, mut rejected, mut cause) = (Vec::new(), Vec::new(), None);
    for (id, name) in tokens {
        let description = printable(&match name.is_empty() || name == id {
            true => id.clone(),
            false => format!("{name} ({id})"),
        });
        if transfer.dry_run {
            revoked.push(description);
            continue;
        }
        let body = Bytes::from(json!(RevokeToken { name: id }).to_string());
        match to.send(|| Request::post(&url), body).await {
            Ok(_) => revoked.push(description),
            Err(failure) if is_general(&failure) => return Err(failure),
            Err(failure) => {
                rejected.push(description);
                cause.get_or_insert(failure);
            }
        }
    }
    let list = |tokens: &[String]| {
        format!(
            "{} of the source: {}",
            counted(tokens.len() as u64, "revocation"),
            tokens.join(", ")
        )
    };
    if !revoked.is_empty() {
        let verb = if transfer.dry_run { "would apply" } else { "applied" };
        transfer.report.warn(&format!("{verb} {}", list(&revoked)));
    }
    Ok(cause.map(|cause| format!("cannot apply {} ({cause})", list(&rejected))))
}

/// `false` also if the server lacks the route, as other servers of the protocol do.
async fn reports_access_control(remote: &Remote) -> Result<bool, Failure> {
    let url = target::stream(remote.url(), "/cluster/permissions")?;
    match remote.call(|| Request::get(&url)).await {
        Err(failure) if failure.status().is_some() && !failure.is_transient() => Ok(false),
        response => {
            let own = serde_json::from_slice::<Value>(response?.body());
            Ok(own.is_ok_and(|own| own["access_control"] == true))
        }
    }
}
