//! The URL at which a webhook receiver reaches the cluster.

use node_model::stream::subscription::Subscription;

use super::Subscriptions;

/// Hosts that stand for the same listener, if the ports are equal.
const THIS_MACHINE: [&str; 5] = ["localhost", "127.0.0.1", "[::1]", "0.0.0.0", "[::]"];

impl Subscriptions {
    /// The beginning of a subscription's `callback_url` and `jwks_url`: `subscriptions.public_url`, or else the URL at which it was
    /// created. If that is the address of a node that is now unreachable or removed, this node takes its place.
    pub fn base_url(&self, row: &Subscription) -> String {
        let config = &self.leaders.config;
        if let Some(public_url) = config.subscriptions.base_url() {
            return public_url.to_owned();
        }
        let was_direct = row.pool.as_ref().is_some_and(|pool| pool.origin.is_direct);
        let is_lost = self
            .is_reachable(&row.base_url)
            .map_or(was_direct, |is_reachable| !is_reachable);
        match row.base_url.split_once("://") {
            Some((scheme, _)) if is_lost => format!("{scheme}://{}", config.advertised()),
            _ => row.base_url.clone(),
        }
    }

    /// Whether a URL is the address of one node, as opposed to that of a proxy.
    pub(super) fn is_direct(&self, url: &str) -> bool {
        self.is_reachable(url).is_some()
    }

    /// Whether the node that advertises the address of a URL is reachable; `None` if none advertises it.
    fn is_reachable(&self, url: &str) -> Option<bool> {
        let (_, address) = url.split_once("://")?;
        if is_same_address(address, self.leaders.config.advertised()) {
            return Some(true);
        }
        let peers = &self.leaders.peers;
        let named = peers
            .known()
            .into_iter()
            .filter(|(_, advertised)| is_same_address(address, advertised));
        named.map(|(member, _)| peers.is_connected(member)).max()
    }
}

fn is_same_address(one: &str, other: &str) -> bool {
    let local_port = |address: &str| {
        let (host, port) = address.rsplit_once(':')?;
        THIS_MACHINE
            .contains(&host.to_ascii_lowercase().as_str())
            .then(|| port.to_owned())
    };
    one.eq_ignore_ascii_case(other) || local_port(one).is_some_and(|port| Some(port) == local_port(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_compared_by_what_they_reach() {
        for (one, other, expected) in [
            ("Node1:4437", "node1:4437", true),
            ("localhost:4437", "127.0.0.1:4437", true),
            ("localhost:4437", "127.0.0.1:4438", false),
            ("127.0.0.2:4437", "127.0.0.1:4437", false),
            ("proxy:4437", "node1:4437", false),
        ] {
            assert_eq!(is_same_address(one, other), expected, "{one} {other}");
        }
    }
}
