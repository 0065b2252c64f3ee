//! The filter of the log. `log.filter` names modules as `node::MODULE`, whichever crate has them, or by an earlier name.

use node::config::Log;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{EnvFilter, filter::ParseError};

/// The crates that have the modules of `node`.
const CRATES: &[&str] = &[
    "node",
    "node_api",
    "node_coldstorage",
    "node_controlplane",
    "node_dataplane",
    "node_membership",
    "node_model",
    "node_policy",
    "node_raftstore",
    "node_subscriptions",
];

/// Earlier names of modules, oldest first, and what has become of each.
const RENAMED_MODULES: &[(&str, &[&str])] = &[
    ("node::raft", &["node::replication"]),
    ("node::cold", &["node::objects", "node::tiering", "node::backup"]),
    ("node::restore", &["node::backup::restore"]),
    ("node::start", &["node::server"]),
    ("node::door", &["node::server"]),
    ("node::cluster::refill", &["node::cluster::quarantine"]),
    (
        "node::service::catch_up",
        &["node::service::catch_up", "node::service::replica_states"],
    ),
    ("node::server::listener", &["node::listener"]),
    ("node::server", &["node::server", "node::listener"]),
    ("node", CRATES),
    ("node_dataplane::service::subscriptions", &["node_subscriptions"]),
    (
        "node_dataplane::service",
        &["node_dataplane::service", "node_subscriptions"],
    ),
    ("node_dataplane", &["node_dataplane", "node_subscriptions"]),
    ("node_controlplane", &["node_controlplane", "node_coldstorage"]),
];

/// The module that a directive names, or the level if it names none.
fn target(directive: &str) -> &str {
    directive.split(['=', '[']).next().unwrap_or_default()
}

/// The directives for today's modules and crates.
fn current_directives(directive: &str) -> Vec<String> {
    let mut directives = vec![directive.to_owned()];
    for (former, current) in RENAMED_MODULES {
        let rename = |directive: String| match directive.strip_prefix(former) {
            Some(rest) if rest.starts_with([':', '=', '[']) => {
                current.iter().map(|name| format!("{name}{rest}")).collect()
            }
            _ => vec![directive],
        };
        directives = directives.into_iter().flat_map(rename).collect();
    }
    directives
}

/// Why `log.filter` is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FilterError {
    #[error(
        "log.filter: unknown level {0:?}: use error, warn, info, debug or trace, optionally per module, such as \
         \"info,node::replication=debug\""
    )]
    UnknownLevel(String),
    #[error("log.filter: {0}")]
    Directive(#[from] ParseError),
}

/// Builds the filter of the log.
///
/// # Errors
/// If `log.filter` is invalid.
pub(crate) fn filter(log: &Log) -> Result<EnvFilter, FilterError> {
    let directives = &log.filter;
    // The filter takes a mistyped level for the name of a module, and drops every line.
    let is_level = |word: &str| word.is_empty() || word.parse::<LevelFilter>().is_ok();
    let mut each = directives.split(',').map(str::trim);
    if let Some(word) = each.find(|word| !word.contains(['=', '[']) && !is_level(word)) {
        return Err(FilterError::UnknownLevel(word.to_owned()));
    }
    let mut directives: Vec<&str> = directives.split(',').map(str::trim).collect();
    // A module and its submodule may have the same name today. Then the directive of the submodule must come later.
    directives.sort_by_key(|directive| target(directive).len());
    let directives: Vec<String> = directives.into_iter().flat_map(current_directives).collect();
    // openraft logs every step. Later directives override this one.
    Ok(EnvFilter::try_new(format!("openraft=error,{}", directives.join(",")))?)
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled, subscriber::with_default};
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_filter_for_modules_of_earlier_releases_still_works() {
        let debugged = |directives: &str| {
            let log = Log {
                filter: directives.to_owned(),
                ..Log::default()
            };
            with_default(tracing_subscriber::registry().with(filter(&log).unwrap()), || {
                let modules = [
                    (
                        "log",
                        enabled!(target: "node_raftstore::replication::log", Level::DEBUG),
                    ),
                    ("objects", enabled!(target: "node_raftstore::objects", Level::DEBUG)),
                    ("tiering", enabled!(target: "node_coldstorage::tiering", Level::DEBUG)),
                    ("listener", enabled!(target: "node_api::listener", Level::DEBUG)),
                    ("server", enabled!(target: "node::server", Level::DEBUG)),
                    ("wakes", enabled!(target: "node_subscriptions::wakes", Level::DEBUG)),
                ];
                Vec::from_iter(modules.into_iter().filter_map(|(name, is_on)| is_on.then_some(name))).join(" ")
            })
        };
        for (directives, modules) in [
            ("info", ""),
            ("info,node::replication=debug", "log"),
            ("node::raft=debug", "log"),
            ("node::raft::log=trace", "log"),
            ("node::rafting=debug", ""),
            ("node::cold=debug", "objects tiering"),
            ("node_controlplane=debug", "tiering"),
            ("node_controlplane::tiering=debug", "tiering"),
            ("node::tiering=warn,node_controlplane=debug", ""),
            ("node::door=debug", "listener server"),
            ("node::server::listener=warn,node::server=debug", "server"),
            ("node::objects=warn,node=debug", "log tiering listener server wakes"),
            ("node::service=debug", "wakes"),
            ("node_dataplane=debug", "wakes"),
            ("node_dataplane::service::subscriptions=debug", "wakes"),
            ("node::service::subscriptions::wakes=debug", "wakes"),
            ("node::service::subscriptions=warn,node::service=debug", ""),
        ] {
            assert_eq!(debugged(directives), modules, "{directives}");
        }
    }

    #[test]
    fn every_layer_of_the_node_is_listed() {
        let (layers, _) = include_str!("../../../node/Cargo.toml")
            .split_once("[dev-dependencies]")
            .unwrap();
        let layers = layers.lines().filter(|line| line.starts_with("node-"));
        let layers = layers.map(|line| line.split('.').next().unwrap().replace('-', "_"));
        assert_eq!(layers.collect::<Vec<_>>(), CRATES[1..]);
    }
}
