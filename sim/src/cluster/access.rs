//! Access rules in a simulation. There are no files: the setting `access.rules` holds the rules themselves.

use std::sync::Arc;

use node::{
    access::{Access, NewToken, Right, Rules},
    config::{self, Config},
};

/// The token of clients, which may do everything with streams and subscriptions.
pub const USER: &str = "of the users";

/// The token of the operator.
pub const OPERATOR: &str = "of the operator";

/// The token for the source of a copy.
pub const READER: &str = "of the source of a copy";
/// The token of a monitoring system.
pub const WATCHER: &str = "of the watcher";

/// The tokens of the two tenants of the fault `greedy-tenant`.
pub(crate) const GREEDY: &str = "of the greedy tenant";
pub(crate) const MODEST: &str = "of the modest tenant";

/// The HMAC secret of every node with rules. It is no setting of a scenario, because written parameters mask secrets.
pub const JWT_SECRET: &str = "secret-of-the-simulated-backend-0123456789";

/// What others send: no token, one that is not known, and those that permit something else.
pub const OTHERS: [Option<&str>; 4] = [None, Some("unknown"), Some(WATCHER), Some("of a stranger")];

/// The permissions of [`USER`].
pub const USER_RIGHTS: [Right; 5] = [
    Right::Read,
    Right::Append,
    Right::Create,
    Right::Delete,
    Right::Subscribe,
];

/// Rules with the other tokens, and limits that no run reaches.
#[must_use]
pub fn rules() -> String {
    let all = USER_RIGHTS;
    let elsewhere = ["no-such-bucket", "__ds/no-such-subscription"].map(str::to_owned);
    let token = |name, token, rights: &[Right], on: &[String]| {
        let expires_ms = None;
        NewToken {
            name,
            token,
            rights,
            on,
            expires_ms,
        }
        .to_toml()
    };
    let limits = "requests_per_second = 1000000\nbytes_per_second = \"1TiB\"\nreaders = 1000000\n";
    [
        format!("[[bucket]]\nname = \"_default\"\nstreams = 1000000\nstored = \"1TiB\"\n{limits}"),
        token("users", USER, &all, &[]),
        limits.to_owned(),
        token("greedy", GREEDY, &all, &[]),
        token("modest", MODEST, &all, &[]),
        token("watcher", WATCHER, &[Right::Metrics], &[]),
        token("operator", OPERATOR, &[Right::Operate], &[]),
        token("copy-source", READER, &[Right::Read], &[]),
        token("stranger", "of a stranger", &all, &elsewhere),
    ]
    .concat()
}

/// Sets `close_requires` in the rules, which default to [`rules`].
pub fn restrict_closes(config: &mut Config, right: Right) {
    const TABLE: &str = "[policy]\n";
    let (previous, key) = (close_key(close_requires(config)), close_key(right));
    let text = config.access.rules.take().unwrap_or_else(rules).replace(&previous, "");
    let (before, after) = text.split_once(TABLE).unwrap_or(("", &text));
    config.access.rules = Some([before, TABLE, &key, after].concat());
}

/// The value of `close_requires` in the rules.
#[must_use]
pub fn close_requires(config: &Config) -> Right {
    let text = config.access.rules.as_deref().unwrap_or_default();
    let mut stricter = [Right::Create, Right::Delete].into_iter();
    stricter
        .find(|right| text.contains(&close_key(*right)))
        .unwrap_or(Right::Append)
}

fn close_key(right: Right) -> String {
    format!("close_requires = {:?}\n", right.name())
}

/// Adds what a node on a network needs besides its rules, or instead of them.
pub(super) fn complete(config: &mut Config) {
    match &mut config.cluster {
        _ if !config.access.has_rules() => config.access.required = Some(false),
        // Only the setting is checked: connections are not encrypted in a simulation.
        Some(cluster) => cluster.secret = Some("$CLUSTER_SECRET".into()),
        None => {}
    }
}

/// Removes the rules, as a deployment does that has lost its access settings, or opens the node.
pub(crate) fn remove_rules(config: &mut Config, required: Option<bool>) {
    config.access = config::Access {
        required,
        ..config::Access::default()
    };
    if required.is_none() {
        // It would not start on another address, whatever its data.
        let (_, port) = config.server.listen.rsplit_once(':').expect("an address has a port");
        config.server.listen = format!("127.0.0.1:{port}");
    }
}

/// The rules of a node with this configuration.
pub(super) fn access(config: &config::Access) -> Arc<Access> {
    let Some(rules) = &config.rules else {
        return Arc::default();
    };
    let config = config::Access {
        jwt_secret: Some(JWT_SECRET.to_owned()),
        ..config.clone()
    };
    let access = Access::from_config(&config).expect("the access settings of a simulation are valid");
    access.set_rules(Rules::parse(rules).expect("the rules of a simulation are valid"));
    Arc::new(access)
}
