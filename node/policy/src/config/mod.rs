//! Configuration of a node.
//!
//! Sources, each overriding the one before: defaults, the TOML file, `HOLDFAST_…` variables, flags. The caller passes them in: this
//! module reads neither files nor the environment.
//!
//! | file | holds |
//! |---|---|
//! | `settings` | the table of all settings, from which everything else follows |
//! | `setting`, `format`, `choices`, `unit` | what a row of the table is made of |
//! | `time` | points in time, as people write them |
//! | `class` | comparison of settings between the nodes of a cluster |
//! | `draft`, `suggest` | reading the sources; the nearest name for a wrong one |
//! | `validate` | rules between settings |
//! | `exposure` | whether a node is protected, local or open, and the rules that follow from it |
//! | `addresses` | addresses as people write them, and those that cannot work together |
//! | `roots` | the URL prefixes that `http.stream_roots` may list |
//! | `ursula`, `translate` | settings of Ursula's configuration files |

mod addresses;
mod choices;
mod class;
mod draft;
mod exposure;
mod format;
#[cfg(test)]
mod page;
mod problem;
pub mod roots;
mod setting;
mod settings;
mod suggest;
#[cfg(test)]
mod tests;
mod time;
mod translate;
mod unit;
mod ursula;
mod validate;

use draft::Draft;
use node_model::stream::LOG_FORMAT;

pub use choices::{
    CacheScope, ClientCaExempt, ColdBackend, ExistingBackup, LogOutput, NodeRole, OnSnapshot, PlainConnections,
    ReadConsistency, S3Addressing, S3Encryption, WriteRouting,
};
pub use class::{ACCESS_REQUIRED, AUTHENTICATES_PEERS, is_conflict, shared_duration};
pub use exposure::{AccessMode, HOW_TO_OPEN, is_loopback_host};
pub use problem::{ConfigProblem, Location};
pub use setting::SECRET_FILE_PREFIX;
pub use settings::{
    Access, Cache, Cluster, Cold, Erasure, Http, Index, Journal, Log, Raft, S3, Server, Subscriptions, Tls, Traces,
};
pub use time::parse_timestamp;
pub use unit::{Ambiguity, has_unit, parse_duration, parse_size};
pub use ursula::VARIABLE_PREFIXES as URSULA_PREFIXES;

use crate::webhook::{AddressPolicy, DeliveryLimits};

/// Raft groups of a new cluster, unless `cluster.groups` says otherwise.
pub const GROUPS_DEFAULT: u32 = 4;

/// Voters of each group of a new cluster, unless `cluster.voters` says otherwise.
pub const VOTERS_DEFAULT: usize = 3;

/// The numbers of voters that a group can be given. An even number tolerates no more failures than one less.
pub const VOTER_COUNTS: [usize; 4] = [3, 5, 7, 9];

/// The largest `http.max_body`. A journal record and a peer message hold up to 1 GiB, with the header and the rest of the command.
pub const BODY_MAX: u64 = 512 << 20;

/// The version of the file's format.
pub const VERSION: u64 = 1;

/// The settings of a node, by section. The default is one node on 127.0.0.1:4437 that stores in `./data`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The version of the file's format. A file has to give it, so that later formats can be told apart.
    pub version: u64,
    /// This node.
    pub server: Server,
    /// Its cluster; `None` for a node on its own.
    pub cluster: Option<Cluster>,
    /// Encryption of clients' connections.
    pub tls: Tls,
    /// Who may do what.
    pub access: Access,
    /// Limits and behaviour of the HTTP interface.
    pub http: Http,
    /// Webhook and pull-wake subscriptions.
    pub subscriptions: Subscriptions,
    /// Removal of deleted data from disks and objects.
    pub erasure: Erasure,
    /// Elections, replication and log compaction.
    pub raft: Raft,
    /// The log on disk.
    pub journal: Journal,
    /// The index of streams.
    pub index: Index,
    /// Caches in memory.
    pub cache: Cache,
    /// Cold storage.
    pub cold: Cold,
    /// The bucket for cold storage.
    pub s3: S3,
    /// Traces of requests.
    pub traces: Traces,
    /// The log of the node.
    pub log: Log,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            version: VERSION,
            server: Server::default(),
            cluster: None,
            tls: Tls::default(),
            access: Access::default(),
            http: Http::default(),
            subscriptions: Subscriptions::default(),
            erasure: Erasure::default(),
            raft: Raft::default(),
            journal: Journal::default(),
            index: Index::default(),
            cache: Cache::default(),
            cold: Cold::default(),
            s3: S3::default(),
            traces: Traces::default(),
            log: Log::default(),
        }
    }
}

/// Flags with their values as typed. A flag has the name of its setting in `[server]`, such as `--node-id`, or is one of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides(pub Vec<(&'static str, String)>);

impl Overrides {
    /// The setting of a flag.
    #[must_use]
    pub fn key(flag: &str) -> String {
        let name = flag.trim_start_matches('-').replace('-', "_");
        match name.as_str() {
            "join" => "cluster.routes".to_owned(),
            "cluster_name" => "cluster.name".to_owned(),
            "bootstrap_node_id" | "groups" | "voters" => format!("cluster.{name}"),
            _ => format!("server.{name}"),
        }
    }
}

/// A valid configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checked {
    /// The configuration.
    pub config: Config,
    /// What works, but should be written differently.
    pub warnings: Vec<ConfigProblem>,
    /// The settings that variables or flags have given.
    pub overridden: Vec<&'static str>,
}

/// An invalid configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// All errors, in the order of the sources.
    pub problems: Vec<ConfigProblem>,
    /// The log format to report them in, as far as it could be read.
    pub log_output: LogOutput,
}

impl Config {
    /// Reads a configuration from a file (`None` if there is none), variables and flags. Variables without the prefix `HOLDFAST_` are
    /// ignored, except for a warning about those of Ursula ([`URSULA_PREFIXES`]).
    ///
    /// # Errors
    /// Everything that is wrong.
    pub fn read(
        file: Option<&str>,
        env: impl IntoIterator<Item = (String, String)>,
        overrides: &Overrides,
    ) -> Result<Checked, Refused> {
        let mut draft = Draft::default();
        if let Some(text) = file {
            draft.read_file(text);
        }
        draft.read_variables(env);
        draft.read_flags(overrides);
        draft.finish_translation();
        if draft.config.cluster.is_none() && !draft.locations.contains_key("cold.backend") {
            draft.config.cold.backend = ColdBackend::Local;
        }
        addresses::normalize(&mut draft.config);
        draft.validate();
        let Draft {
            config,
            problems,
            mut warnings,
            mut locations,
            ..
        } = draft;
        if !problems.is_empty() {
            let log_output = config.log.format;
            return Err(Refused { problems, log_output });
        }
        warnings.sort_by_key(|warning| match warning.location {
            Location::Line(line) => line,
            _ => usize::MAX,
        });
        locations.retain(|_, location| matches!(location, Location::Variable(_) | Location::Flag(_)));
        let overridden = locations.into_keys().collect();
        Ok(Checked {
            config,
            warnings,
            overridden,
        })
    }

    /// As [`Config::read`], without the warnings. Empty text is no file.
    ///
    /// # Errors
    /// Everything that is wrong.
    pub fn check(
        text: &str,
        env: impl IntoIterator<Item = (String, String)>,
        overrides: &Overrides,
    ) -> Result<Self, Vec<ConfigProblem>> {
        let file = Some(text).filter(|text| !text.is_empty());
        let checked = Self::read(file, env, overrides).map_err(|refused| refused.problems)?;
        Ok(checked.config)
    }

    /// Checks a configuration that was built in code.
    ///
    /// # Errors
    /// Everything that is wrong.
    pub fn validate(&self) -> Result<(), Vec<ConfigProblem>> {
        let violations = validate::violations(self).into_iter();
        let problems: Vec<_> = violations
            .map(|(key, message)| ConfigProblem::new(Location::Nowhere, key, message))
            .collect();
        if problems.is_empty() { Ok(()) } else { Err(problems) }
    }

    /// The settings in effect as a file, which [`Config::check`] reads back. Secrets are masked.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let has_bucket = self.s3 != S3::default() || self.cold.backend == ColdBackend::S3;
        let mut file = String::new();
        let mut last_section = "";
        for setting in settings::SETTINGS {
            let (section, name) = setting.section();
            let value = match setting.field.to_toml(self) {
                Some(_) if setting.field.is_plain_secret(self) => "***".into(),
                Some(value) if section != "s3" || has_bucket => value,
                _ => continue,
            };
            if section != last_section {
                file.push_str(&format!("\n[{section}]\n"));
                last_section = section;
            }
            file.push_str(&format!("{name} = {value}\n"));
        }
        file
    }

    /// The settings whose values differ from those in `other`.
    #[must_use]
    pub fn differences(&self, other: &Self) -> Vec<&'static str> {
        let differing = settings::SETTINGS
            .iter()
            .filter(|setting| setting.field.to_toml(self) != setting.field.to_toml(other));
        differing.map(|setting| setting.key).collect()
    }

    /// The value of the text setting `key`, if it is set.
    #[must_use]
    pub fn text(&self, key: &str) -> Option<String> {
        let setting = settings::SETTINGS.iter().find(|setting| setting.key == key)?;
        setting.field.to_toml(self)?.as_str().map(str::to_owned)
    }

    /// The secrets that are set, each with its setting. References to files and variables are not resolved.
    pub fn secrets(&self) -> impl Iterator<Item = (&'static str, String)> {
        let secrets = settings::SETTINGS.iter().filter(|setting| setting.field.is_secret());
        secrets.filter_map(|setting| Some((setting.key, self.text(setting.key)?)))
    }

    /// The number of voters of each group, if this node creates a cluster.
    #[must_use]
    pub fn voters(&self) -> usize {
        let cluster = self.cluster.as_ref();
        cluster.map_or(VOTERS_DEFAULT, |cluster| cluster.voters as usize)
    }

    /// The address that clients and peers get for this node.
    #[must_use]
    pub fn advertised(&self) -> &str {
        self.server.advertise.as_ref().unwrap_or(&self.server.listen)
    }
}

impl Raft {
    /// The newest format of log entries that this node reads.
    #[must_use]
    pub fn log_format_max(&self) -> u8 {
        u8::try_from(self.log_format).unwrap_or(LOG_FORMAT)
    }
}

impl Subscriptions {
    /// The addresses to which webhooks may be sent. An invalid network, which validation reports, admits nothing.
    #[must_use]
    pub fn address_policy(&self) -> AddressPolicy {
        let networks = self.webhook_networks.iter();
        AddressPolicy::new(networks.filter_map(|network| network.parse().ok()).collect())
    }

    /// The limits on webhook requests in flight.
    #[must_use]
    pub fn delivery_limits(&self) -> DeliveryLimits {
        DeliveryLimits {
            per_node: self.max_deliveries as usize,
            per_receiver: self.max_deliveries_per_host as usize,
        }
    }

    /// `public_url` without a trailing slash.
    #[must_use]
    pub fn base_url(&self) -> Option<&str> {
        self.public_url.as_deref().map(|url| url.trim_end_matches('/'))
    }
}

impl Cold {
    /// The size from which a body is uploaded before it enters the log, if any is.
    #[must_use]
    pub fn external_body_min(&self) -> Option<u64> {
        (self.backend != ColdBackend::None && self.reference > 0).then_some(self.reference)
    }

    /// Whether groups are backed up. A local folder would be lost with its node.
    #[must_use]
    pub fn has_backup(&self) -> bool {
        self.backend == ColdBackend::S3 && !self.record_every.is_zero()
    }

    /// The restorable period that this node asks for, if any. The backup may have a longer one.
    #[must_use]
    pub fn retention(&self) -> Option<std::time::Duration> {
        self.backup_retention
            .filter(|period| self.has_backup() && !period.is_zero())
    }
}

/// The longest `cold.backup_retention`.
pub const BACKUP_RETENTION_MAX: std::time::Duration = unit::days(35);

impl ColdBackend {
    /// The word for it in the file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Local => "local",
            Self::S3 => "s3",
        }
    }
}
