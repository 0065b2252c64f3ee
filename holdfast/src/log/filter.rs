//! The filter of the log. `log.filter` names modules as `node::MODULE`, whichever crate has them.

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

/// The directive for each crate, if it names `node` or one of its modules.
fn in_each_crate(directive: &str) -> Vec<String> {
    match directive.strip_prefix("node") {
        Some(rest) if rest.starts_with([':', '=', '[']) => CRATES.iter().map(|name| format!("{name}{rest}")).collect(),
        _ => vec![directive.to_owned()],
    }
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
    let directives: Vec<String> = directives.split(',').map(str::trim).flat_map(in_each_crate).collect();
    // openraft logs every step. Later directives override this one.
    Ok(EnvFilter::try_new(format!("openraft=error,{}", directives.join(",")))?)
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled, subscriber::with_default};
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_module_of_node_is_found_in_its_crate() {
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
            ("node::replication::log=trace", "log"),
            ("node::tiering=debug", "tiering"),
            ("node_subscriptions=debug", "wakes"),
            ("node::objects=warn,node=debug", "log tiering listener server wakes"),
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
