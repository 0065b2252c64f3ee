//! Warnings: what works now, and should be changed all the same.

use std::net::SocketAddr;

use crate::{service::Service, timestamp};

/// How long before its end a certificate is warned of.
const CERTIFICATE_MS: u64 = 14 * 24 * 3600 * 1000;

/// The warnings about this node, as of this time in Unix milliseconds.
pub(crate) fn warnings(service: &Service, now_ms: u64) -> Vec<String> {
    let config = &service.config;
    let listeners = [Some(&config.server.listen), config.server.second_listen.as_ref()];
    let is_public = |listen: &&String| {
        listen
            .parse::<SocketAddr>()
            .is_ok_and(|listen| !listen.ip().is_loopback())
    };
    let public = listeners.into_iter().flatten().find(is_public);
    let open = public.filter(|_| !config.authenticates_clients()).map(|listen| {
        format!(
            "there are no access rules: every client that reaches {listen} can read, change and delete every stream; set \
             access.rules, or keep the port private"
        )
    });
    let has_secure_nodes = service
        .encryption
        .as_ref()
        .is_some_and(|encryption| !encryption.allows_plain_nodes());
    let exposed = public.filter(|_| config.cluster.is_some() && !has_secure_nodes && config.authenticates_clients());
    let nodes = exposed.map(|listen| {
        format!(
            "nodes need no proof to connect: a program that reaches {listen} can pretend to be one, whatever the access \
             rules say; set cluster.secret or cluster.ca"
        )
    });
    let expires_ms = service
        .encryption
        .as_ref()
        .and_then(|encryption| encryption.expires_ms());
    let expires_ms = expires_ms.filter(|expires_ms| *expires_ms < now_ms.saturating_add(CERTIFICATE_MS));
    let certificate = expires_ms.map(|expires_ms| {
        let at = timestamp::format(expires_ms);
        format!("the certificate in tls.certificate expires at {at}: replace the file, it is read again by itself")
    });
    [open, nodes, certificate].into_iter().flatten().collect()
}
