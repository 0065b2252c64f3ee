//! Warnings: what works now, but should be changed.

use std::time::Duration;

use net::{encryption::Encryption, rt};
use node_dataplane::service::Service;
use node_membership::cluster::protection::RULES_MISSING;
use node_model::timestamp;
use node_policy::access::Access;

/// The warning begins when this share of a certificate's lifetime is left. Renewal tools act when a third is left.
const EXPIRY_SHARE: u64 = 6;

/// The earliest warning for a long-lived certificate: 30 days before it expires.
const EXPIRY_LEAD_MAX_MS: u64 = 30 * 24 * 3600 * 1000;

/// The warning for a static token, whose lifetime is unknown, begins 14 days before it expires.
const TOKEN_LEAD_MS: u64 = 14 * 24 * 3600 * 1000;

/// The most tokens that get a warning of their own.
const TOKEN_WARNINGS_MAX: usize = 5;

/// How often the credentials of a running node are checked.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(10);

const PLAIN_PEERS: &str = "peer connections are not authenticated until every member has cluster.secret or cluster.ca: \
    add it to the remaining nodes, and then remove cluster.plain";

/// The warnings about this node.
pub fn warnings(service: &Service) -> Vec<String> {
    let encryption = service.encryption.as_deref();
    let mut warnings = exposure(service);
    let now_ms = service.groups.wall_clock_ms();
    warnings.extend(credential_warnings(&service.access, encryption, now_ms));
    warnings
}

/// The warnings about access rules and certificates at this time, in Unix milliseconds. They need no running node.
#[must_use]
pub fn credential_warnings(access: &Access, encryption: Option<&dyn Encryption>, now_ms: u64) -> Vec<String> {
    let mut warnings = access.warnings();
    if let Some(encryption) = encryption {
        warnings.extend(encryption.warnings());
    }
    warnings.extend(expiries(access, encryption, now_ms));
    warnings
}

/// The warnings about this node that the status of the whole cluster also has.
pub(crate) fn cluster_warnings(service: &Service) -> Vec<String> {
    [exposure(service), expiry_warnings(service)].concat()
}

/// The warnings about who can use this node.
fn exposure(service: &Service) -> Vec<String> {
    let membership = &service.membership;
    let conditions = [
        (membership.lacks_access_rules(), RULES_MISSING),
        (membership.awaits_peer_authentication(), PLAIN_PEERS),
    ];
    let applicable = conditions.into_iter().filter(|(applies, _)| *applies);
    let warnings = applicable.map(|(_, text)| text.to_owned());
    warnings.chain(service.config.open_warning()).collect()
}

/// The warnings about the credentials of this node that expire soon.
fn expiry_warnings(service: &Service) -> Vec<String> {
    expiries(
        &service.access,
        service.encryption.as_deref(),
        service.groups.wall_clock_ms(),
    )
}

/// Logs the expiry warnings that appear while the node runs. Returns at once if the node has no credentials.
pub(super) async fn watch_expiry(service: &Service) {
    if service.encryption.is_none() && service.access.is_open() {
        return;
    }
    // Those of the start are logged with the other warnings.
    let mut logged = expiry_warnings(service);
    loop {
        rt::sleep(EXPIRY_CHECK_INTERVAL).await;
        let warnings = expiry_warnings(service);
        for warning in warnings.iter().filter(|warning| !logged.contains(warning)) {
            tracing::warn!(event = "warning", "{warning}");
        }
        logged = warnings;
    }
}

fn expiries(access: &Access, encryption: Option<&dyn Encryption>, now_ms: u64) -> Vec<String> {
    let own = encryption.and_then(|tls| Some(tls.valid_from_ms().unwrap_or_default()..tls.expires_ms()?));
    let own = own.map(|validity| ("the certificate in tls.certificate".to_owned(), validity));
    let mut warnings = Vec::new();
    for (what, validity) in own
        .into_iter()
        .chain(encryption.map(Encryption::authorities).unwrap_or_default())
    {
        if is_expiring(validity.start, validity.end, now_ms) {
            let verb = if validity.end < now_ms { "expired" } else { "expires" };
            let at = timestamp::format(validity.end);
            warnings.push(format!(
                "{what} {verb} at {at}: replace the file, which is reloaded automatically"
            ));
        }
    }
    let tokens = access.expiring(now_ms..now_ms.saturating_add(TOKEN_LEAD_MS));
    for (expires_ms, name) in tokens.iter().take(TOKEN_WARNINGS_MAX) {
        let at = timestamp::format(*expires_ms);
        warnings.push(format!(
            "the token {name:?} in access.rules expires at {at}: replace it, if it is still needed"
        ));
    }
    if tokens.len() > TOKEN_WARNINGS_MAX {
        warnings.push("further tokens in access.rules expire soon: see `holdfast token list`".to_owned());
    }
    warnings
}

/// The alert `HoldfastCertificateExpiring` has the same condition.
fn is_expiring(valid_from_ms: u64, expires_ms: u64, now_ms: u64) -> bool {
    let lifetime_ms = expires_ms.saturating_sub(valid_from_ms);
    expires_ms.saturating_sub(now_ms) < (lifetime_ms / EXPIRY_SHARE).min(EXPIRY_LEAD_MAX_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_warning_is_relative_to_the_lifetime() {
        const HOUR: u64 = 3600 * 1000;
        const DAY: u64 = 24 * HOUR;
        for (lifetime, age, warns) in [
            (DAY, 0, false),
            (DAY, 19 * HOUR, false),
            (DAY, 21 * HOUR, true),
            (DAY, 2 * DAY, true),
            (6 * DAY, 4 * DAY, false),
            (90 * DAY, 74 * DAY, false),
            (90 * DAY, 76 * DAY, true),
            (3650 * DAY, 3619 * DAY, false),
            (3650 * DAY, 3621 * DAY, true),
        ] {
            assert_eq!(
                is_expiring(DAY, DAY + lifetime, DAY + age),
                warns,
                "{age} of {lifetime}"
            );
        }
    }
}
