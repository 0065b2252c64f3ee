//! The address of a node on the command line of `init`.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    str::FromStr,
};

const DEFAULT_PORT: u16 = 4437;

/// A host name or an IP address, and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Host {
    /// In lower case, and without brackets.
    pub(super) name: String,
    port: u16,
}

impl FromStr for Host {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bare = text
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
            .unwrap_or(text);
        let (name, port) = match (text.parse::<SocketAddr>(), bare.parse::<IpAddr>(), text.split_once(':')) {
            (Ok(socket), ..) => (socket.ip().to_canonical().to_string(), Some(socket.port())),
            (_, Ok(ip), _) => (ip.to_canonical().to_string(), Some(DEFAULT_PORT)),
            _ if text.contains('/') => return Err("expected HOST or HOST:PORT, without a scheme or a path"),
            _ if text.contains(',') => return Err("separate the hosts by spaces"),
            (.., Some((name, port))) => (name.to_ascii_lowercase(), port.parse().ok()),
            (.., None) => (text.to_ascii_lowercase(), Some(DEFAULT_PORT)),
        };
        match name.parse::<IpAddr>() {
            Ok(ip) if ip.is_unspecified() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST => {
                Err("expected the address at which the other nodes reach this one")
            }
            Ok(IpAddr::V6(ip)) if ip.is_unicast_link_local() => {
                Err("a link-local address depends on the interface; use another address of the host")
            }
            Err(_) if is_loopback_alias(&name) => {
                Err("not every system resolves this name; use localhost, with a port for each node")
            }
            Err(_) if !is_host_name(&name) => {
                Err("expected a host name or an IP address, such as node1.example.org or 10.0.0.1:4437")
            }
            _ => {
                let port = port
                    .filter(|port| *port != 0)
                    .ok_or("the port must be a number from 1 to 65535")?;
                Ok(Self { name, port })
            }
        }
    }
}

/// Names of the local machine from RFC 6761, and from the hosts files of Linux distributions.
fn is_loopback_alias(name: &str) -> bool {
    let aliases = [
        "localhost.localdomain",
        "localhost4",
        "localhost6",
        "ip6-localhost",
        "ip6-loopback",
    ];
    name.ends_with(".localhost") || aliases.contains(&name)
}

/// RFC 1123, 2.1. Resolvers take a name whose last label is a number for an IP address.
fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let has_valid_ends = !label.starts_with('-') && !label.ends_with('-');
        (1..=63).contains(&label.len())
            && has_valid_ends
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    let is_numeric = name
        .rsplit('.')
        .next()
        .is_some_and(|last| match last.strip_prefix("0x") {
            Some(digits) => digits.bytes().all(|b| b.is_ascii_hexdigit()),
            None => last.bytes().all(|b| b.is_ascii_digit()),
        });
    name.len() <= 253 && name.split('.').all(is_label) && !is_numeric
}

impl Host {
    /// Its socket, if it has an IP address or is `localhost`.
    pub(super) fn socket(&self) -> Option<SocketAddr> {
        let localhost = (self.name == "localhost").then_some(Ipv4Addr::LOCALHOST.into());
        Some(SocketAddr::new(self.name.parse().ok().or(localhost)?, self.port))
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.socket().is_some_and(|socket| socket.ip().is_loopback())
    }

    /// Whether its machine may run other nodes too, so that it cannot be the packaged service. `all` includes it.
    pub(super) fn shares_machine(&self, all: &[&Self]) -> bool {
        self.is_loopback() || all.iter().filter(|other| other.name == self.name).count() > 1
    }

    /// Whether both are one node.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self == other || self.socket().is_some_and(|socket| Some(socket) == other.socket())
    }

    /// The address on which its node listens.
    pub(super) fn listen(&self) -> SocketAddr {
        match self.socket() {
            Some(socket) if socket.ip().is_loopback() => socket,
            Some(SocketAddr::V4(_)) => (Ipv4Addr::UNSPECIFIED, self.port).into(),
            // A name may have addresses of either family.
            _ => (Ipv6Addr::UNSPECIFIED, self.port).into(),
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name.contains(':') {
            true => write!(f, "[{}]:{}", self.name, self.port),
            false => write!(f, "{}:{}", self.name, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_host_is_a_name_or_an_address_with_an_optional_port() {
        let table = [
            ("Node1.Example.org", "node1.example.org:4437", "[::]:4437"),
            ("::ffff:127.0.0.1", "127.0.0.1:4437", "127.0.0.1:4437"),
            ("10.0.0.1:80", "10.0.0.1:80", "0.0.0.0:80"),
            ("localhost:1", "localhost:1", "127.0.0.1:1"),
            ("fd00::1", "[fd00::1]:4437", "[::]:4437"),
            ("[::1]", "[::1]:4437", "[::1]:4437"),
        ];
        for (text, advertised, listen) in table {
            let host: Host = text.parse().expect(text);
            assert_eq!([host.to_string(), host.listen().to_string()], [advertised, listen]);
        }
        let malformed = [
            "",
            "a b",
            "a\"",
            "-a",
            "a..b",
            "é",
            "10.0.0.256",
            "4437",
            "a,b",
            "0x7f000001",
            "a.localhost",
            "fe80::1",
            "255.255.255.255",
            "https://a",
        ];
        for text in malformed
            .into_iter()
            .chain(["0.0.0.0", "[::]:1", "a:", "a:0", "a:65536", "10.0.0.1:0"])
        {
            assert!(text.parse::<Host>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn an_accepted_host_is_parsed_back_and_needs_no_escaping(text in "[a1.:\\[\\]%\"-]{0,10}") {
            if let Ok(host) = text.parse::<Host>() {
                prop_assert!(!host.to_string().contains(['"', '%']));
                prop_assert_eq!(host.to_string().parse(), Ok(host));
            }
        }
    }
}
