//! The settings of Ursula's configuration files, with their counterparts here or what to do instead.

use super::{setting, settings::SETTINGS};
use Meaning::{Nothing, Peers, Setting};
use node_model::ids::NodeId;

/// The Holdfast equivalent of an Ursula setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// This setting.
    Setting(&'static str),
    /// No setting; the text says what to do.
    Nothing(&'static str),
    /// All nodes of the cluster, this one included.
    Peers,
}

const BOOTSTRAP: &str = "Ursula setting is ignored: remove it. cluster.bootstrap_node_id selects the bootstrap node";
const GROUPS: &str = "Ursula setting is ignored: remove it. Holdfast needs fewer Raft groups; see cluster.groups";
const ON_DISK: &str =
    "Ursula setting is ignored: remove it. Writes are always synced to disk before they are acknowledged";
const TUNING: &str = "Ursula setting is ignored: remove it";
const KEYED: &str = "Ursula setting is ignored: remove it. Keyed streams are not supported";
const COLD_TUNING: &str = "Ursula setting is ignored: remove it. Tiering is configured in [cold]";

/// All names. That of a section stands for every name in it that isn't listed.
pub(super) const NAMES: &[(&str, Meaning)] = &[
    ("cold.s3_access_key_id", Setting("s3.access_key_id")),
    ("cold.s3_bucket", Setting("s3.bucket")),
    ("cold.s3_endpoint", Setting("s3.endpoint")),
    ("cold.s3_region", Setting("s3.region")),
    ("cold.s3_secret_access_key", Setting("s3.secret_access_key")),
    ("cold.s3_session_token", Setting("s3.session_token")),
    ("governance", Nothing(TUNING)),
    ("keyed_state", Nothing(KEYED)),
    (
        "observability",
        Nothing("Ursula setting is ignored: remove it. See [log], [traces] and GET /metrics"),
    ),
    ("raft.bootstrap_peer_connect", Nothing(TUNING)),
    ("raft.bootstrap_peer_probe", Nothing(TUNING)),
    ("raft.bootstrap_peer_probe_interval", Nothing(TUNING)),
    ("raft.group_count", Nothing(GROUPS)),
    (
        "raft.groups",
        Nothing("Ursula setting is ignored: remove it. Replicas are placed automatically: see cluster.voters"),
    ),
    ("raft.grpc_reconnect_after_failures", Nothing(TUNING)),
    ("raft.init_membership", Nothing(BOOTSTRAP)),
    ("raft.init_membership_per_group", Nothing(BOOTSTRAP)),
    ("raft.install_snapshot_timeout", Nothing(TUNING)),
    ("raft.max_uncommitted_size_per_group", Nothing(TUNING)),
    ("raft.memory_bootstrap_marker_dir", Nothing(BOOTSTRAP)),
    ("raft.node_id", Setting("server.node_id")),
    ("raft.peers", Peers),
    ("raft.rejoin_probe", Nothing(BOOTSTRAP)),
    ("raft.snapshot_install_max_concurrency", Nothing(TUNING)),
    ("raft.wal", Nothing(ON_DISK)),
    ("raft.wal.min_available_size", Setting("journal.reserve")),
    ("raft.wal.path", Setting("server.data_dir")),
    ("runtime", Nothing(TUNING)),
    (
        "server.admin_listen",
        Nothing(
            "Ursula setting is ignored: remove it. The admin API is served on server.listen or server.second_listen",
        ),
    ),
    ("server.cluster_listen", Setting("server.second_listen")),
    ("server.hot_payload_backend", Nothing(ON_DISK)),
    ("server.http_inflight_body_size", Setting("http.max_inflight")),
    ("server.keyed_state_upstream", Nothing(KEYED)),
    (
        "server.write_only_leader",
        Nothing(
            "Ursula setting is ignored: remove it. Every node serves reads; with http.read_consistency = \"local\", \
             followers do not contact the leader",
        ),
    ),
    ("storage.cold", Nothing(COLD_TUNING)),
    ("storage.cold.backend", Setting("cold.backend")),
    ("storage.cold.cache.block_size", Setting("cold.block")),
    ("storage.cold.cache.max_size", Setting("cold.cache")),
    ("storage.cold.cache.readahead_blocks", Setting("cold.read_ahead")),
    ("storage.cold.root", Setting("s3.prefix")),
    ("storage.cold.s3.access_key_id", Setting("s3.access_key_id")),
    ("storage.cold.s3.bucket", Setting("s3.bucket")),
    ("storage.cold.s3.endpoint", Setting("s3.endpoint")),
    ("storage.cold.s3.kms_key_id", Setting("s3.kms_key")),
    ("storage.cold.s3.region", Setting("s3.region")),
    ("storage.cold.s3.secret_access_key", Setting("s3.secret_access_key")),
    ("storage.cold.s3.server_side_encryption", Setting("s3.encryption")),
    ("storage.cold.s3.session_token", Setting("s3.session_token")),
    (
        "storage.snapshot",
        Nothing("Ursula setting is ignored: remove it. Raft snapshots are taken automatically"),
    ),
];

/// Values with another name here: the setting, Ursula's word, the word here.
const WORDS: &[(&str, &str, &str)] = &[
    ("cold.backend", "disabled", "none"),
    ("cold.backend", "fs", "local"),
    ("cold.backend", "memory", "none"),
    ("cold.backend", "off", "none"),
    ("s3.encryption", "aws-kms", "kms"),
    ("s3.encryption", "none", "bucket"),
];

/// The meaning of a name, with the entry that gives it: the name itself, or its section.
pub(super) fn find(key: &str) -> Option<(&'static str, Meaning)> {
    let named = |key: &str| NAMES.iter().find(|(name, _)| *name == key).copied();
    let mut key = key;
    loop {
        if let Some(found) = named(key) {
            return Some(found);
        }
        (key, _) = key.rsplit_once('.')?;
    }
}

/// Whether the table has names in this section.
pub(super) fn has_section(key: &str) -> bool {
    let is_in = |name: &str| name.strip_prefix(key).is_some_and(|rest| rest.starts_with('.'));
    NAMES.iter().any(|(name, _)| is_in(name))
}

/// Prefixes of Ursula's environment variables.
pub const VARIABLE_PREFIXES: [&str; 2] = ["URSULA_", "FDS_V3_"];

/// The setting for a variable of Ursula, which is named after a setting there or here.
pub(super) fn variable(name: &str) -> Option<&'static setting::Setting> {
    let name = VARIABLE_PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix))?;
    let is_named = |key: &str| key.replace('.', "_").eq_ignore_ascii_case(name);
    let translated = NAMES.iter().find_map(|(key, meaning)| match meaning {
        Setting(setting) if is_named(key) => Some(*setting),
        _ => None,
    });
    SETTINGS.iter().find(|setting| match translated {
        Some(key) => setting.key == key,
        // Container images set a variable with their version.
        None if setting.key == "version" => false,
        // Some variables lack the section `server`.
        None => is_named(setting.key) || setting.key.strip_prefix("server.").is_some_and(is_named),
    })
}

/// The word here for one of Ursula's words.
pub(super) fn word(setting: &str, word: &str) -> Option<&'static str> {
    let found = WORDS.iter().find(|(of, theirs, _)| *of == setting && *theirs == word);
    found.map(|(_, _, own)| *own)
}

/// A node of the cluster in `raft.peers`.
pub(super) struct Peer {
    pub(super) node_id: NodeId,
    /// Host and port.
    pub(super) address: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_translated_to_a_setting_and_is_none_itself() {
        let is_setting = |key: &str| SETTINGS.iter().any(|setting| setting.key == key);
        for (name, meaning) in NAMES {
            assert!(!is_setting(name), "{name}");
            if let Setting(key) = meaning {
                assert!(is_setting(key), "{name}: {key}");
            }
        }
        for (key, theirs, own) in WORDS {
            let setting = SETTINGS.iter().find(|setting| setting.key == *key).expect("a setting");
            let words = setting.field.describe();
            let is_word = |word: &str| words.contains(&format!("{word:?}"));
            assert!(is_word(own) && !is_word(theirs), "{key}: {theirs}");
        }
    }

    #[test]
    fn variables_are_translated_to_settings() {
        let table = [
            ("URSULA_COLD_S3_BUCKET", Some("s3.bucket")),
            ("URSULA_COLD_BACKEND", Some("cold.backend")),
            ("FDS_V3_NODE_ID", Some("server.node_id")),
            ("FDS_V3_CLUSTER_NAME", Some("cluster.name")),
            // One that a file may refer to, and one that Kubernetes sets.
            ("URSULA_AWS_ACCESS_KEY_ID", None),
            ("URSULA_SERVICE_HOST", None),
            ("URSULA_VERSION", None),
            ("PATH", None),
        ];
        for (name, setting) in table {
            assert_eq!(variable(name).map(|setting| setting.key), setting, "{name}");
        }
    }

    #[test]
    fn a_name_without_an_entry_has_the_meaning_of_its_section() {
        assert_eq!(find("runtime.core_count"), Some(("runtime", Nothing(TUNING))));
        assert_eq!(
            find("storage.cold.gc_interval"),
            Some(("storage.cold", Nothing(COLD_TUNING)))
        );
        assert_eq!(find("raft.lease"), None);
        assert!(has_section("storage") && has_section("raft.wal") && !has_section("runtime"));
    }
}
