//! The protection of data travels with it: its destination has access rules, and rejects the tokens that its source has
//! revoked. A rule file is often taken along, and would make those valid again.

use bytes::Bytes;
use http::Request;
use node_controlplane::admin_api::RevokeToken;
use node_dataplane::copy_api::RevokedTokens;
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

    /// That of an archive or a backup. Earlier ones do not record it, but only a protected cluster revokes tokens.
    pub(crate) fn stored(is_protected: bool, revoked: Option<RevokedTokens>) -> Self {
        Self {
            is_protected: is_protected || revoked.as_ref().is_some_and(|tokens| !tokens.is_empty()),
            revoked,
        }
    }

    /// That of a server that does not tell: another server of the protocol, or a proxy that forwards only streams.
    pub(crate) fn presumed(remote: &Remote) -> Self {
        Self {
            is_protected: remote.server.has_access_token(),
            revoked: None,
        }
    }

    /// `None` if the server does not tell.
    pub(crate) async fn of_server(remote: &Remote) -> Result<Option<Self>, Failure> {
        let capabilities = remote.capabilities().await?;
        let revoked = capabilities.and_then(|server| server.revoked_tokens.clone());
        let is_protected = match capabilities.and_then(|server| server.is_protected) {
            Some(is_protected) => Some(is_protected),
            // The server runs 0.6.0, or the token may only write.
            None => (own_access(remote).await?).and_then(|own| own["access_control"].as_bool()),
        };
        Ok(is_protected.map(|is_protected| Self { is_protected, revoked }))
    }

    /// Passes it on to a server, before any data is written there.
    pub(crate) async fn apply(self, to: &Remote, transfer: &Transfer) -> Result<(), Failure> {
        if self == Self::unchanged() {
            return Ok(());
        }
        let destination = Self::of_server(to).await?.unwrap_or_default();
        match self.revoked {
            _ if !destination.is_protected && !self.is_protected => Ok(()),
            _ if !destination.is_protected => {
                let why = format!(
                    "the source needs an access token, but {} has no access rules",
                    to.origin()
                );
                tolerate(transfer, "access rules", &why, "give it access rules")
            }
            Some(tokens) => revoke(tokens, &destination.revoked.unwrap_or_default(), to, transfer).await,
            None if self.is_protected => {
                let why = "the source does not tell which tokens it has revoked";
                let remedy = "use a source that serves /v1/copy to your token, or an intact archive";
                tolerate(transfer, REVOCATIONS, why, remedy)
            }
            None => {
                transfer.report.omit(REVOCATIONS, "those of the source are unknown");
                Ok(())
            }
        }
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

/// Revokes the tokens that a server has not revoked yet.
async fn revoke(
    mut tokens: RevokedTokens,
    known: &RevokedTokens,
    to: &Remote,
    transfer: &Transfer,
) -> Result<(), Failure> {
    tokens.retain(|id, _| !known.contains_key(id));
    if tokens.is_empty() {
        return Ok(());
    }
    let describe = |(id, name): (&String, &String)| match name.is_empty() || name == id {
        true => printable(id),
        false => printable(&format!("{name} ({id})")),
    };
    let list = |tokens: &RevokedTokens| {
        let names = Vec::from_iter(tokens.iter().map(describe)).join(", ");
        format!("{} of the source: {names}", counted(tokens.len() as u64, "revocation"))
    };
    // Beforehand, so that a dry run finds it too.
    let remedy = match own_access(to).await? {
        None => Some("name a destination that serves /cluster/, which a proxy may not forward"),
        Some(own) if (own["permissions"].as_array().into_iter().flatten()).any(|right| right == "operate") => None,
        Some(_) => Some("use an access token with the permission `operate` at the destination"),
    };
    if let Some(remedy) = remedy {
        return tolerate(
            transfer,
            REVOCATIONS,
            &format!("cannot apply {}", list(&tokens)),
            remedy,
        );
    }
    if transfer.dry_run {
        transfer.report.warn(&format!("would apply {}", list(&tokens)));
        return Ok(());
    }
    let url = target::stream(to.url(), "/cluster/revoke-token")?;
    let mut applied = RevokedTokens::new();
    let mut rejection = None;
    while let Some(token) = tokens.first_entry() {
        let body = Bytes::from(
            json!(RevokeToken {
                name: token.key().clone()
            })
            .to_string(),
        );
        match to.send(|| Request::post(&url), body).await {
            Ok(_) => applied.extend([token.remove_entry()]),
            Err(failure) if is_general(&failure) => return Err(failure),
            // A revocation is permanent, so no further one is applied for a transfer that then fails.
            Err(failure) if !transfer.allow_unprotected => {
                rejection = Some(format!("cannot apply {} ({failure})", list(&tokens)));
                break;
            }
            Err(failure) => {
                let why = format!("cannot apply {} ({failure})", list(&[token.remove_entry()].into()));
                transfer.report.warn(&why);
            }
        }
    }
    if !applied.is_empty() {
        transfer.report.warn(&format!("applied {}", list(&applied)));
    }
    rejection.map_or(Ok(()), |why| tolerate(transfer, REVOCATIONS, &why, "remove that cause"))
}

/// What a server reports of the access token; `None` if it lacks the route, as other servers of the protocol do.
async fn own_access(remote: &Remote) -> Result<Option<Value>, Failure> {
    let url = target::stream(remote.url(), "/cluster/permissions")?;
    match remote.call(|| Request::get(&url)).await {
        Err(failure) if failure.status().is_some() && !failure.is_transient() => Ok(None),
        response => Ok(serde_json::from_slice(response?.body()).ok()),
    }
}
