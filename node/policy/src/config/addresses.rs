//! The addresses of a node and of its peers: other spellings of them, and combinations that cannot work.

use std::net::{Ipv4Addr, SocketAddr};

use super::Config;

/// The port of an address on `localhost`.
fn localhost_port(address: &str) -> Option<u16> {
    let (host, port) = address.rsplit_once(':')?;
    port.parse().ok().filter(|_| host.eq_ignore_ascii_case("localhost"))
}

fn is_loopback(address: &str) -> bool {
    let socket = address.parse::<SocketAddr>();
    socket.is_ok_and(|socket| socket.ip().is_loopback()) || localhost_port(address).is_some()
}

/// Resolves `localhost` in listen addresses, advertises a specific one by default, and removes the node itself from its routes.
pub(super) fn normalize(config: &mut Config) {
    let server = &mut config.server;
    for listen in [&mut server.listen].into_iter().chain(&mut server.second_listen) {
        if let Some(port) = localhost_port(listen) {
            *listen = SocketAddr::from((Ipv4Addr::LOCALHOST, port)).to_string();
        }
    }
    let Some(cluster) = config.cluster.as_mut().filter(|cluster| !cluster.routes.is_empty()) else {
        return;
    };
    let listen = server.listen.parse::<SocketAddr>();
    let is_specific = listen.is_ok_and(|listen| !listen.ip().is_unspecified() && listen.port() != 0);
    let is_reachable = !is_loopback(&server.listen) || cluster.routes.iter().all(|route| is_loopback(route));
    if server.advertise.is_none() && is_specific && is_reachable {
        server.advertise = Some(server.listen.clone());
    }
    cluster.routes.retain(|route| Some(route) != server.advertise.as_ref());
}

/// Warnings about addresses that peers cannot reach, each with its setting. They are no errors, because a proxy may be in between.
pub(super) fn warnings(config: &Config) -> Vec<(&'static str, String)> {
    let (server, Some(cluster), Some(advertise)) = (&config.server, &config.cluster, &config.server.advertise) else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    let mut listeners = [&server.listen].into_iter().chain(&server.second_listen);
    if listeners.all(|listen| is_loopback(listen)) && !is_loopback(advertise) {
        let (listen, port) = (&server.listen, server.listen.rsplit(':').next().unwrap_or_default());
        let message = format!(
            "{listen} is a loopback address, so peers cannot connect to {advertise}: listen on \"0.0.0.0:{port}\""
        );
        warnings.push(("server.listen", message));
    }
    let remote = cluster.routes.iter().find(|route| !is_loopback(route));
    if let Some(remote) = remote.filter(|_| is_loopback(advertise)) {
        let message = format!(
            "{advertise} is a loopback address, at which the peer at {remote} cannot reach this node: set an address of this machine"
        );
        warnings.push(("server.advertise", message));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::super::{Checked, Overrides};
    use super::*;

    fn read(flags: &[(&'static str, &str)]) -> Option<Checked> {
        let cluster = [("--cluster-name", "c"), ("--bootstrap-node-id", "1")];
        let flags = cluster
            .iter()
            .chain(flags)
            .map(|(flag, value)| (*flag, (*value).to_owned()));
        let open = [("HOLDFAST_ACCESS_REQUIRED".to_owned(), "false".to_owned())];
        Config::read(None, open, &Overrides(flags.collect())).ok()
    }

    #[test]
    fn one_list_of_routes_serves_every_node() {
        let join = ("--join", "127.0.0.1:1,127.0.0.1:2");
        let Checked { config, warnings, .. } = read(&[("--listen", "localhost:2"), join]).expect("valid");
        assert_eq!((config.advertised(), warnings), ("127.0.0.1:2", vec![]));
        assert_eq!(config.cluster.expect("a cluster").routes, ["127.0.0.1:1"]);
        assert_eq!(read(&[("--listen", "0.0.0.0:2"), join]), None);
        assert_eq!(read(&[("--join", "10.0.0.2:1")]), None);
        assert_eq!(read(&[("--node-id", "2"), ("--join", "127.0.0.1:4437")]), None);
    }

    #[test]
    fn a_loopback_address_beside_remote_ones_is_reported() {
        let table = [
            ("127.0.0.1:1", "10.0.0.1:1", "10.0.0.2:1", Some("server.listen")),
            ("[::1]:1", "node-1:1", "node-2:1", Some("server.listen")),
            ("0.0.0.0:1", "localhost:1", "10.0.0.2:1", Some("server.advertise")),
            ("0.0.0.0:1", "10.0.0.1:1", "10.0.0.2:1", None),
            ("127.0.0.1:1", "localhost:1", "127.0.0.2:1", None),
        ];
        for (listen, advertise, route, key) in table {
            let checked = read(&[("--listen", listen), ("--advertise", advertise), ("--join", route)]);
            let keys: Vec<_> = checked
                .expect("valid")
                .warnings
                .into_iter()
                .map(|warning| warning.key)
                .collect();
            assert_eq!(keys, Vec::from_iter(key), "{listen} {advertise}");
        }
    }
}
