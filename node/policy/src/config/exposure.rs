//! Whom a node serves: the one decision that follows from its access settings, and the settings that contradict it.

use std::net::{IpAddr, SocketAddr};

use serde::Serialize;

use super::{Access, Config};

/// Whom a node serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessMode {
    /// Clients that its access rules permit.
    Protected,
    /// Programs and pages of its own machine. This is the default.
    Local,
    /// Every client, because of `access.required = false`.
    Open,
}

/// The line that opens a node, for every place where a setting can be given.
pub const HOW_TO_OPEN: &str =
    "`access.required = false` at the top of the configuration file, or HOLDFAST_ACCESS_REQUIRED=false";

impl Access {
    /// Whether there are any rules.
    #[must_use]
    pub fn has_rules(&self) -> bool {
        self.rules.is_some() || self.jwt_keys.is_some() || self.jwt_secret.is_some()
    }

    /// Whom the node serves. Rules take precedence, so a leftover `required = false` does not disable them.
    #[must_use]
    pub fn mode(&self) -> AccessMode {
        match (self.has_rules(), self.required) {
            (true, _) => AccessMode::Protected,
            (false, Some(false)) => AccessMode::Open,
            (false, None | Some(true)) => AccessMode::Local,
        }
    }
}

impl Config {
    /// Whether clients must prove who they are, by a token or a certificate.
    #[must_use]
    pub fn authenticates_clients(&self) -> bool {
        self.access.has_rules() || self.tls.client_ca.is_some()
    }

    /// Whether peers can prove that they belong to the cluster.
    #[must_use]
    pub fn authenticates_peers(&self) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.is_some_and(|cluster| cluster.secret.is_some() || cluster.ca.is_some())
    }

    /// What the log, the status and `config check` say about `access.required = false`.
    #[must_use]
    pub fn open_warning(&self) -> Option<String> {
        if self.access.has_rules() && self.access.required == Some(false) {
            return Some(
                "remove access.required = false: it would open this node if it ever lost its rules".to_owned(),
            );
        }
        let clients = match self.tls.client_ca {
            Some(_) => "every client with a certificate",
            None => "every client that reaches it",
        };
        (self.access.mode() == AccessMode::Open).then(|| {
            format!("this node is open (access.required = false): {clients} can read, modify and delete all streams")
        })
    }
}

/// Whether the host of a URL is this machine, whatever DNS says. An IPv6 address may have its brackets.
#[must_use]
pub fn is_loopback_host(host: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

/// The settings that would let someone bypass the decision, each with its remedy.
pub(super) fn violations(config: &Config) -> Vec<(&'static str, String)> {
    let mut found = jwt_violations(&config.access);
    if config.access.required == Some(true) && !config.access.has_rules() {
        let message = "access control is not configured: set access.rules, access.jwt_keys or access.jwt_secret";
        found.push(("access.required", message.to_owned()));
    } else if config.access.mode() == AccessMode::Local {
        found.extend(network_listener(config));
    }
    if config.cluster.is_some() && config.authenticates_clients() && !config.authenticates_peers() {
        let message = "required in a cluster with access control, because any program could otherwise join it and read \
                       all streams: set the same secret on every node, or set cluster.ca. In a running cluster, also \
                       set cluster.plain = \"accept\" until every node has it; see \
                       docs/operations/security.md#between-nodes";
        found.push(("cluster.secret", message.to_owned()));
    }
    found
}

/// A listener that other machines can reach, which a local node must not have.
fn network_listener(config: &Config) -> Option<(&'static str, String)> {
    let listeners = [
        ("server.listen", Some(&config.server.listen)),
        ("server.second_listen", config.server.second_listen.as_ref()),
    ];
    listeners.into_iter().find_map(|(key, listen)| {
        let address: SocketAddr = listen?.parse().ok()?;
        let message = format!(
            "other machines can reach {address}, but this node has no access rules. Set access.rules, or \
             HOLDFAST_ACCESS_RULES; or, to let every client read, modify and delete all streams, set {HOW_TO_OPEN}"
        );
        (!address.ip().to_canonical().is_loopback()).then_some((key, message))
    })
}

fn jwt_violations(access: &Access) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    let mut add = |key, message: &str| found.push((key, message.to_owned()));
    if access.jwt_previous_secret.is_some() && access.jwt_secret.is_none() {
        add("access.jwt_secret", "required with access.jwt_previous_secret");
    }
    if access.jwt_keys.is_none() && access.jwt_secret.is_none() {
        let dependent = [
            ("access.jwt_issuer", &access.jwt_issuer),
            ("access.jwt_audience", &access.jwt_audience),
            ("access.jwt_scope_prefix", &access.jwt_scope_prefix),
        ];
        for (key, _) in dependent.into_iter().filter(|(_, value)| value.is_some()) {
            add(
                key,
                "has no effect without access.jwt_keys or access.jwt_secret: set one of them",
            );
        }
        return found;
    }
    if access.jwt_issuer.as_deref().is_none_or(str::is_empty) {
        let message = "required with JSON Web Tokens, to reject those of other issuers and tenants that share the keys: \
                       set it to the claim iss of your tokens";
        add("access.jwt_issuer", message);
    }
    if access.jwt_audience.as_deref().is_none_or(str::is_empty) {
        let message = "required with JSON Web Tokens, to reject those that were issued for other services: set it to \
                       the claim aud of your tokens";
        add("access.jwt_audience", message);
    }
    if access.jwt_keys.as_deref().is_some_and(is_remote_plain_http) {
        let message = "anyone on the network path could replace keys that are fetched over plain HTTP: use https://, or \
                       a file";
        add("access.jwt_keys", message);
    }
    found
}

fn is_remote_plain_http(location: &str) -> bool {
    // By the text, so that no spelling which the HTTP client accepts escapes the check.
    let scheme = location.trim().split_once("://").map(|(scheme, _)| scheme);
    let url = location.trim().parse::<http::Uri>();
    let is_loopback = url.is_ok_and(|url| url.host().is_some_and(is_loopback_host));
    scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("http")) && !is_loopback
}

#[cfg(test)]
mod tests {
    use super::super::Overrides;
    use super::*;

    const CLUSTER: &str = "cluster.name = 'c'; cluster.bootstrap_node_id = 1";
    const CHECKED: &str = "access.jwt_issuer = 'i'; access.jwt_audience = 'a'";

    /// The mode of a configuration, or the settings that it is rejected for.
    fn read(settings: &str) -> Result<AccessMode, Vec<String>> {
        let text = format!("version = 1\n{}", settings.replace("; ", "\n"));
        let config = Config::check(&text, [], &Overrides::default());
        let keys = |problems: Vec<super::super::ConfigProblem>| problems.into_iter().map(|it| it.key).collect();
        config.map(|config| config.access.mode()).map_err(keys)
    }

    fn rejected(keys: &[&str]) -> Result<AccessMode, Vec<String>> {
        Err(keys.iter().map(|key| (*key).to_owned()).collect())
    }

    #[test]
    fn only_rules_or_an_explicit_choice_let_a_node_listen_on_a_network() {
        for key in ["server.listen", "server.second_listen"] {
            for address in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "[::ffff:10.0.0.1]:1"] {
                let with = |access: &str| read(&format!("{key} = '{address}'; {access}"));
                assert_eq!(with(""), rejected(&[key]));
                assert_eq!(
                    with("tls.certificate = 'c'; tls.key = 'k'; tls.client_ca = 'a'"),
                    rejected(&[key])
                );
                assert_eq!(with("access.required = true"), rejected(&["access.required"]));
                assert_eq!(with("access.required = false"), Ok(AccessMode::Open));
                assert_eq!(with("access.rules = 'r'"), Ok(AccessMode::Protected));
                assert_eq!(
                    with("access.rules = 'r'; access.required = false"),
                    Ok(AccessMode::Protected)
                );
            }
            for address in ["127.0.0.2:1", "[::1]:1", "localhost:1"] {
                assert_eq!(read(&format!("{key} = '{address}'")), Ok(AccessMode::Local));
            }
        }
    }

    #[test]
    fn a_leftover_of_an_open_node_is_reported() {
        let mut config = Config::default();
        config.access.rules = Some("r".to_owned());
        assert_eq!(config.open_warning(), None);
        config.access.required = Some(false);
        assert!(
            config
                .open_warning()
                .is_some_and(|warning| warning.starts_with("remove"))
        );
    }

    #[test]
    fn a_protected_cluster_authenticates_its_peers() {
        let with = |settings: &str| read(&format!("{CLUSTER}; {settings}"));
        assert_eq!(with(""), Ok(AccessMode::Local));
        assert_eq!(with("access.rules = 'r'"), rejected(&["cluster.secret"]));
        assert_eq!(
            with("access.rules = 'r'; cluster.plain = 'accept'"),
            rejected(&["cluster.secret"])
        );
        assert_eq!(
            with("access.rules = 'r'; cluster.secret = '$S'"),
            Ok(AccessMode::Protected)
        );
        let certificates = "tls.certificate = 'c'; tls.key = 'k'";
        assert_eq!(
            with(&format!("{certificates}; tls.client_ca = 'a'")),
            rejected(&["cluster.secret"])
        );
        let with_ca = with(&format!("{certificates}; access.rules = 'r'; cluster.ca = 'a'"));
        assert_eq!(with_ca, Ok(AccessMode::Protected));
    }

    #[test]
    fn jwts_need_an_issuer_an_audience_and_authentic_keys() {
        for signer in ["access.jwt_keys = 'k'", "access.jwt_secret = '$S'"] {
            assert_eq!(read(signer), rejected(&["access.jwt_issuer", "access.jwt_audience"]));
            let without_audience = read(&format!("{signer}; access.jwt_issuer = 'i'"));
            assert_eq!(without_audience, rejected(&["access.jwt_audience"]));
            assert_eq!(read(&format!("{signer}; {CHECKED}")), Ok(AccessMode::Protected));
        }
        let keys = |url: &str| read(&format!("access.jwt_keys = '{url}'; {CHECKED}"));
        for url in [
            "http://idp/k",
            "HTTP://idp/k",
            "http://localhost@idp/k",
            "http://localhost.idp/k",
            "http://idp/a b",
        ] {
            assert_eq!(keys(url), rejected(&["access.jwt_keys"]), "{url}");
        }
        for url in ["https://idp/k", "http://localhost:1/k", "http://[::1]/k", "keys.json"] {
            assert_eq!(keys(url), Ok(AccessMode::Protected), "{url}");
        }
    }
}
