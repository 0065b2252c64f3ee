//! Comparison of settings between the nodes of a cluster, according to their [`Class`].

use std::collections::BTreeMap;
use std::time::Duration;

use super::{ColdBackend, Config, setting::Class, settings::SETTINGS, unit::parse_duration};

/// The shared setting that tells the mode of a node: `true` if it is protected, `false` if it is open, and absent if it
/// is local.
pub const ACCESS_REQUIRED: &str = "access.required";

/// A shared key that is `true` if a node has `cluster.secret` or `cluster.ca`.
pub const AUTHENTICATES_PEERS: &str = "cluster.authenticates_peers";

impl Config {
    /// The settings that are compared between the nodes of a cluster, as written in the file. Secrets are never sent.
    #[must_use]
    pub fn shared(&self) -> BTreeMap<String, String> {
        let tiers = self.cold.backend == ColdBackend::S3;
        let shared = SETTINGS.iter().filter(|setting| {
            !matches!(setting.class, Class::Local | Class::SameStore)
                && !setting.field.is_secret()
                && (tiers || setting.section().0 != "cold")
                // It is negotiated.
                && setting.key != "raft.log_format"
        });
        let mut shared: BTreeMap<String, String> = shared
            .filter_map(|setting| Some((setting.key.to_owned(), setting.field.to_toml(self)?.to_string())))
            .collect();
        // Peers must tell an omission from 0s. A second key does that, since the first declares both as 0s.
        if tiers {
            match self.cold.backup_retention {
                Some(_) => shared.insert("cold.backup_retention.is_set".into(), "true".into()),
                None => shared.insert("cold.backup_retention".into(), "\"0s\"".into()),
            };
        }
        if self.access.has_rules() {
            shared.insert(ACCESS_REQUIRED.into(), "true".into());
        }
        if self.authenticates_peers() {
            shared.insert(AUTHENTICATES_PEERS.into(), "true".into());
        }
        shared
    }
}

/// Whether two values of a [shared](Config::shared) setting must not occur in one cluster.
pub fn is_conflict(key: &str, one: &str, other: &str) -> bool {
    let is_off = |value| shared_duration(value) == Some(Duration::ZERO);
    let setting = SETTINGS.iter().find(|setting| setting.key == key);
    match setting.map(|setting| setting.class) {
        Some(Class::Same) => one != other,
        Some(Class::SameSwitch) => is_off(one) != is_off(other),
        Some(Class::Local | Class::Rolling | Class::SameStore) | None => false,
    }
}

/// The value of a [shared](Config::shared) setting that is a duration.
pub fn shared_duration(value: &str) -> Option<Duration> {
    parse_duration(value.trim_matches('"')).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_that_must_agree_conflict() {
        let table = [
            ("cluster.groups", "4", "4", false),
            ("cluster.groups", "4", "8", true),
            ("cold.record_every", "\"30s\"", "\"1m\"", false),
            ("cold.record_every", "\"30s\"", "\"0s\"", true),
            ("raft.lease", "\"500ms\"", "\"0s\"", false),
            ("of.a_later_version", "1", "2", false),
        ];
        for (key, one, other, expected) in table {
            assert_eq!(is_conflict(key, one, other), expected, "{key}: {one}, {other}");
        }
    }

    #[test]
    fn neither_secrets_nor_local_settings_are_shared() {
        let mut config = Config::default();
        config.cluster.get_or_insert_default().secret = Some("hidden".into());
        config.access.jwt_secret = Some("hidden".into());
        config.raft.election_min = Duration::from_millis(61_500);
        let shared = config.shared();
        assert!(!shared.values().any(|value| value.contains("hidden")), "{shared:?}");
        assert!(!shared.contains_key("server.listen") && !shared.contains_key("cold.record_every"));
        assert_eq!(
            shared_duration(&shared["raft.election_min"]),
            Some(config.raft.election_min)
        );
        config.cold.backend = ColdBackend::S3;
        assert!(config.shared().contains_key("cold.record_every"));
    }
}
