//! Rules for a configuration: the bounds of each setting, and how settings fit together.

use std::net::SocketAddr;

use node_model::ids::NodeId;
use node_model::stream::LOG_FORMAT_MIN;

use super::{
    Cluster, ColdBackend, Config, S3, S3Encryption, Subscriptions, VERSION, VOTER_COUNTS, exposure, roots,
    settings::SETTINGS,
    unit::{KIB, show_size, show_time},
};
use crate::webhook::{Network, WebhookUrl};

/// The most that a journal record holds besides a body.
const RECORD_OVERHEAD: u64 = 64 * KIB;

/// The longest name of a cluster or a zone, which are sent with every handshake.
const NAME_LEN_MAX: usize = 64;

/// Settings that break a rule, each with what is wrong.
#[derive(Default)]
struct Violations(Vec<(&'static str, String)>);

impl Violations {
    fn add(&mut self, key: &'static str, message: impl Into<String>) {
        self.0.push((key, message.into()));
    }

    /// Adds a message that names values, if the rule is broken.
    fn add_if(&mut self, is_broken: bool, key: &'static str, message: impl FnOnce() -> String) {
        if is_broken {
            self.add(key, message());
        }
    }
}

pub(super) fn violations(config: &Config) -> Vec<(&'static str, String)> {
    let mut found = Violations::default();
    bounds(config, &mut found);
    server(config, &mut found);
    if let Some(cluster) = &config.cluster {
        members(config, cluster, &mut found);
    }
    placement(config, &mut found);
    encryption(config, &mut found);
    found.0.extend(exposure::violations(config));
    elections(config, &mut found);
    sizes(config, &mut found);
    cold_storage(config, &mut found);
    cors_origins(&config.http.cors_origin, &mut found);
    for root in &config.http.stream_roots {
        if let Err(reason) = roots::check(root) {
            found.add("http.stream_roots", format!("invalid root {root:?}: {reason}"));
        }
    }
    subscriptions(&config.subscriptions, &mut found);
    found.0
}

fn bounds(config: &Config, found: &mut Violations) {
    for setting in SETTINGS {
        match (setting.key, setting.field.violation(config)) {
            (_, None) => {}
            ("version", _) => {
                let version = config.version;
                found.add(
                    "version",
                    format!("unsupported version {version}: this release supports only version {VERSION}"),
                );
            }
            // Removing the setting would satisfy this check, but the node would then exit beside its peers.
            ("raft.log_format", Some(violation)) if config.raft.log_format < LOG_FORMAT_MIN.into() => found.add(
                "raft.log_format",
                format!(
                    "{violation}; remove the setting, and restart all nodes with the previous release before you \
                     install this one"
                ),
            ),
            // `members` says that it is missing.
            ("cluster.bootstrap_node_id", _)
                if config
                    .cluster
                    .as_ref()
                    .is_some_and(|c| c.bootstrap_node_id == NodeId(0)) => {}
            (key, Some(violation)) => found.add(key, violation.to_string()),
        }
    }
}

fn server(config: &Config, found: &mut Violations) {
    let server = &config.server;
    let listeners = [
        ("server.listen", Some(&server.listen)),
        ("server.second_listen", server.second_listen.as_ref()),
    ];
    for (key, listen) in listeners {
        if let Some(listen) = listen.filter(|listen| listen.parse::<SocketAddr>().is_err()) {
            let advice = "expected IP:PORT, such as \"0.0.0.0:4437\"";
            found.add(key, format!("invalid listen address {listen:?}: {advice}"));
        }
    }
    if server.second_listen.as_ref() == Some(&server.listen) {
        let message = "must differ from server.listen";
        found.add("server.second_listen", message);
    }
    if server.data_dir.is_empty() {
        found.add("server.data_dir", "must not be empty");
    }
    if let Some(address) = &server.advertise {
        peer_address("server.advertise", address, found);
    }
}

fn members(config: &Config, cluster: &Cluster, found: &mut Violations) {
    let (name, routes, bootstrap_node_id) = (&cluster.name, &cluster.routes, cluster.bootstrap_node_id);
    if name.is_empty() {
        let message = "required in [cluster]: set the same name on every node";
        found.add("cluster.name", message);
    }
    plain_name("cluster.name", name, found);
    if bootstrap_node_id == NodeId(0) {
        let message = "required in [cluster]: set it to the number of the bootstrap node, the same on every node";
        found.add("cluster.bootstrap_node_id", message);
    }
    for (at, route) in routes.iter().enumerate() {
        peer_address("cluster.routes", route, found);
        found.add_if(routes[..at].contains(route), "cluster.routes", || {
            format!("{route} is listed twice: remove the duplicate")
        });
    }
    if let Some(host) = &cluster.headless_service_host {
        let key = "cluster.headless_service_host";
        found.add_if(!host.chars().all(is_name_character), key, || {
            format!("invalid host {host:?}: expected a DNS name without a port")
        });
        if cluster.ca.is_some() {
            let message = "conflicts with cluster.ca, because it contacts nodes by their IP addresses: remove it";
            found.add(key, message);
        }
    }
    if !routes.is_empty() && config.server.advertise.is_none() {
        let message = "required with cluster.routes: set the HOST:PORT at which peers reach this node";
        found.add("server.advertise", message);
    }
    let is_bootstrapped = bootstrap_node_id == NodeId(0) || bootstrap_node_id == config.server.node_id;
    found.add_if(routes.is_empty() && !is_bootstrapped, "cluster.routes", || {
        format!("required except on the bootstrap node (node {bootstrap_node_id}): list at least one other node")
    });
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.')
}

fn plain_name(key: &'static str, name: &str, found: &mut Violations) {
    found.add_if(
        name.len() > NAME_LEN_MAX || !name.chars().all(is_name_character),
        key,
        || format!("invalid name {name:?}: use at most {NAME_LEN_MAX} letters, digits, dots, dashes and underscores"),
    );
}

fn placement(config: &Config, found: &mut Violations) {
    let server = &config.server;
    if let Some(zone) = &server.zone {
        plain_name("server.zone", zone, found);
    }
    let voters = config.voters();
    // `bounds` reports the others.
    let is_between = VOTER_COUNTS.windows(2).any(|pair| pair[0] < voters && voters < pair[1]);
    found.add_if(is_between, "cluster.voters", || {
        format!(
            "{voters} voters tolerate no more failures than {}: use an odd number",
            voters - 1
        )
    });
    if server.role.is_storage() {
        return;
    }
    let role = server.role.name();
    match &config.cluster {
        None => found.add("server.role", format!("{role:?} requires a [cluster] section")),
        Some(cluster) => found.add_if(cluster.bootstrap_node_id == server.node_id, "server.role", || {
            format!("the bootstrap node cannot be {role:?}: set cluster.bootstrap_node_id to a storage node")
        }),
    }
}

fn encryption(config: &Config, found: &mut Violations) {
    let tls = &config.tls;
    match (&tls.certificate, &tls.key) {
        (Some(_), None) => found.add("tls.key", "required with tls.certificate"),
        (None, Some(_)) => found.add("tls.certificate", "required with tls.key"),
        _ => {}
    }
    if tls.client_ca.is_some() && tls.certificate.is_none() {
        found.add("tls.certificate", "required with tls.client_ca");
    }
    let Some(cluster) = &config.cluster else { return };
    if cluster.ca.is_some() && cluster.secret.is_some() {
        found.add("cluster.secret", "conflicts with cluster.ca: set only one of them");
    }
    if cluster.previous_secret.is_some() && cluster.secret.is_none() {
        found.add("cluster.secret", "required with cluster.previous_secret");
    }
    if cluster.ca.is_some() && tls.certificate.is_none() {
        found.add(
            "tls.certificate",
            "required with cluster.ca, because peers use mutual TLS",
        );
    }
}

fn elections(config: &Config, found: &mut Violations) {
    let raft = &config.raft;
    let [heartbeat, min, max, lease] =
        [raft.heartbeat, raft.election_min, raft.election_max, raft.lease].map(show_time);
    found.add_if(raft.election_min < raft.heartbeat * 2, "raft.election_min", || {
        format!("{min} is too short: must be at least twice raft.heartbeat ({heartbeat}), to tolerate a lost heartbeat")
    });
    found.add_if(raft.election_max <= raft.election_min, "raft.election_max", || {
        format!("{max} is too short: must be greater than raft.election_min ({min}), to avoid repeated split votes")
    });
    found.add_if(raft.lease > raft.election_min / 2, "raft.lease", || {
        format!("{lease} is too long: must be at most half of raft.election_min ({min}), to prevent stale reads")
    });
}

fn sizes(config: &Config, found: &mut Violations) {
    let max_body = config.http.max_body;
    let [body, overhead] = [max_body, RECORD_OVERHEAD].map(show_size);
    // A JSON body is held twice while its messages are parsed.
    found.add_if(
        config.http.max_read_memory / 8 < config.cache.read_piece,
        "http.max_read_memory",
        || "must be at least eight times cache.read_piece, or a large response could never be sent".to_owned(),
    );
    found.add_if(config.http.max_inflight / 2 < max_body, "http.max_inflight", || {
        format!("must be at least twice http.max_body ({body}), because parsing a JSON body needs twice its size")
    });
    for (key, size) in [
        ("journal.segment", config.journal.segment),
        ("journal.queue", config.journal.queue),
    ] {
        found.add_if(size < max_body.saturating_add(RECORD_OVERHEAD), key, || {
            let size = show_size(size);
            format!("{size} is too small: must be at least http.max_body ({body}) plus {overhead}")
        });
    }
    let (keep, snapshot) = (config.raft.keep_entries, config.raft.snapshot_entries);
    found.add_if(keep > snapshot, "raft.keep_entries", || {
        format!("{keep} is too large: must not exceed raft.snapshot_entries ({snapshot})")
    });
}

fn cold_storage(config: &Config, found: &mut Violations) {
    let cold = &config.cold;
    if cold.backend == ColdBackend::Local && config.cluster.is_some() {
        let message = "\"local\" is not supported in a cluster, because peers cannot read it: use \"s3\" or \"none\"";
        found.add("cold.backend", message);
    }
    if cold.backend == ColdBackend::S3 {
        bucket(&config.s3, found);
    }
    found.add_if(cold.hot_max <= cold.hot_group, "cold.hot_max", || {
        let [max, group] = [cold.hot_max, cold.hot_group].map(show_size);
        format!("{max} is too small: must be greater than cold.hot_group ({group}), so that tiering starts before appends are rejected")
    });
}

fn bucket(s3: &S3, found: &mut Violations) {
    if s3.bucket.is_none() {
        let message = "required with cold.backend = \"s3\"";
        found.add("s3.bucket", message);
    }
    let half_a_key =
        "missing: set both the access key id and its secret, or neither to use the default AWS credential chain";
    match (&s3.access_key_id, &s3.secret_access_key) {
        (Some(_), None) => found.add("s3.secret_access_key", half_a_key),
        (None, Some(_)) => found.add("s3.access_key_id", half_a_key),
        _ => {}
    }
    if s3.session_token.is_some() && s3.access_key_id.is_none() {
        found.add("s3.session_token", "requires s3.access_key_id and s3.secret_access_key");
    }
    if (s3.encryption == S3Encryption::Kms) != s3.kms_key.is_some() {
        found.add("s3.kms_key", "must be set if and only if s3.encryption = \"kms\"");
    }
}

/// Origins are compared literally, so one that no browser would send is an error.
fn cors_origins(origins: &[String], found: &mut Violations) {
    let key = "http.cors_origin";
    if origins.len() > 1 && origins.iter().any(|origin| origin == "*") {
        found.add(key, "\"*\" cannot be combined with other origins");
    }
    for origin in origins.iter().filter(|origin| *origin != "*") {
        let host = origin.split_once("://").map_or("", |(_, host)| host);
        let is_legal = |b: u8| b.is_ascii_graphic() && !b.is_ascii_uppercase() && !b"/?#@,*".contains(&b);
        if host.is_empty() || !host.bytes().all(is_legal) || !origin.bytes().all(|b| b.is_ascii_graphic()) {
            let message = format!(
                "invalid origin {origin:?}: expected SCHEME://HOST[:PORT] in lower case and without a trailing slash, \
                 such as \"https://example.org\""
            );
            found.add(key, message);
        }
    }
}

fn subscriptions(subscriptions: &Subscriptions, found: &mut Violations) {
    for network in &subscriptions.webhook_networks {
        if let Err(error) = network.parse::<Network>() {
            let message = format!("invalid network {network:?}: {error}");
            found.add("subscriptions.webhook_networks", message);
        }
    }
    let is_invalid = |url: &str| url.parse::<WebhookUrl>().is_err() || url.contains(['?', '#']);
    if subscriptions.public_url.as_deref().is_some_and(is_invalid) {
        let message = "invalid URL: expected SCHEME://HOST[:PORT][/PATH], such as \"https://streams.example.org\"";
        found.add("subscriptions.public_url", message);
    }
}

/// Checks an address that other nodes connect to.
fn peer_address(key: &'static str, address: &str, found: &mut Violations) {
    let reason = if let Ok(address) = address.parse::<SocketAddr>() {
        match (address.ip().is_unspecified(), address.port()) {
            (true, _) => "is a wildcard address, which peers cannot connect to",
            (_, 0) => "has an invalid port",
            _ => return,
        }
    } else {
        match address.rsplit_once(':') {
            None => "has no port",
            Some((host, _)) if host.is_empty() || !host.chars().all(is_name_character) => "has an invalid host",
            Some((_, port)) if !port.parse::<u16>().is_ok_and(|port| port > 0) => "has an invalid port",
            Some(_) => return,
        }
    };
    found.add(
        key,
        format!("{address:?} {reason}: expected HOST:PORT, such as \"10.0.0.2:4437\""),
    );
}
