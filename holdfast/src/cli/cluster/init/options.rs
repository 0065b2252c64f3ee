//! The flags of `init` that become settings.

use std::path::{self, Path, PathBuf};

use clap::Args;
use node::config::{Config, GROUPS_DEFAULT};
use toml::{Table, Value};

use super::host::Host;
use crate::cli::failure::Failure;

/// The data directory of the packaged service.
pub(super) const PACKAGED_DATA_DIR: &str = "/var/lib/holdfast";

/// The data directory of a node that does not run as that service.
const LOCAL_DATA_DIR: &str = "{config_dir}/data";

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Zones, separated by commas. They are assigned to the hosts in order, and repeat if there are more hosts.
    #[arg(long, alias = "zone", value_name = "NAME,…", value_delimiter = ',')]
    zones: Vec<String>,
    /// Number of Raft groups, which cannot be changed later. Default: the number of hosts, rounded up to a power of
    /// two, and at least 4.
    #[arg(long, value_name = "N", conflicts_with = "add")]
    groups: Option<u32>,
    /// Data directory on each host. Nodes on the same host get subdirectories. Default: /var/lib/holdfast, or `data`
    /// beside the configuration for such nodes.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// S3 bucket for cold data and the backup.
    #[arg(long, value_name = "s3://BUCKET[/PREFIX]", conflicts_with = "add")]
    s3: Option<String>,
    /// Region of the S3 bucket.
    #[arg(long, value_name = "NAME", requires = "s3", conflicts_with = "add")]
    s3_region: Option<String>,
    /// URL of an S3-compatible object store. Implies path-style addressing.
    #[arg(long, value_name = "URL", requires = "s3", conflicts_with = "add")]
    s3_endpoint: Option<String>,
}

/// Sets a setting in a configuration file.
pub(super) fn set(document: &mut Table, section: &str, key: &str, value: impl Into<Value>) {
    if let Value::Table(section) = document.entry(section).or_insert_with(|| Value::Table(Table::new())) {
        section.insert(key.to_owned(), value.into());
    }
}

impl Options {
    /// Adds the settings that all nodes of a new cluster of this size share.
    pub(super) fn set_shared(&self, document: &mut Table, hosts: usize) -> Result<(), Failure> {
        let enough = u32::try_from(hosts.next_power_of_two()).unwrap_or(u32::MAX);
        let groups = self.groups.unwrap_or(enough.max(GROUPS_DEFAULT));
        set(document, "cluster", "groups", groups);
        let Some(url) = &self.s3 else { return Ok(()) };
        let location = url.strip_prefix("s3://").unwrap_or(url).trim_end_matches('/');
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        if bucket.is_empty() || !bucket.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b)) {
            return Err(Failure::misused(
                "invalid value for --s3: expected s3://BUCKET or s3://BUCKET/PREFIX",
            ));
        }
        set(document, "cold", "backend", "s3");
        set(document, "s3", "bucket", bucket);
        if !prefix.is_empty() {
            set(document, "s3", "prefix", prefix);
        }
        if let Some(region) = &self.s3_region {
            set(document, "s3", "region", region.as_str());
        }
        if let Some(endpoint) = &self.s3_endpoint {
            if crate::http_client::parse_url(endpoint).is_none() || endpoint.contains('?') {
                return Err(Failure::misused(
                    "invalid value for --s3-endpoint: expected a URL such as https://s3.example.org:9000",
                ));
            }
            set(document, "s3", "endpoint", endpoint.as_str());
            set(document, "s3", "addressing", "path");
        }
        Ok(())
    }

    /// The zone of one of these hosts.
    pub(super) fn zone(&self, host: &Host, hosts: &[Host]) -> Result<Option<&str>, Failure> {
        if self.zones.len() > hosts.len() {
            return Err(Failure::misused("--zones lists more zones than there are hosts"));
        }
        let mut assigned = hosts.iter().zip(self.zones.iter().cycle());
        Ok(assigned.find(|(it, _)| *it == host).map(|(_, zone)| zone.as_str()))
    }

    /// The data directory of a node. `first` is the configuration of the first node, if this one is added later.
    pub(super) fn data_dir(
        &self,
        node: u64,
        host: &Host,
        all: &[&Host],
        first: Option<&Config>,
    ) -> Result<String, Failure> {
        let is_shared = host.shares_machine(all);
        let chosen = match &self.data_dir {
            Some(dir) if host.is_loopback() => Some(path::absolute(dir).map_err(Failure::local)?),
            Some(dir) if dir.is_relative() => {
                return Err(Failure::misused("--data-dir must be an absolute path on other hosts"));
            }
            Some(dir) => Some(dir.clone()),
            None => first.and_then(|first| inherited_data_dir(first, is_shared)),
        };
        let dir = match (chosen, is_shared) {
            (Some(dir), true) => dir.join(format!("node{node}")),
            (Some(dir), false) => dir,
            (None, true) => LOCAL_DATA_DIR.into(),
            (None, false) => PACKAGED_DATA_DIR.into(),
        };
        let text = dir.into_os_string().into_string();
        text.map_err(|_| Failure::misused("--data-dir must be valid UTF-8"))
    }
}

/// The `--data-dir` of the first node, unless the new node's data would lie inside that of another node.
fn inherited_data_dir(first: &Config, is_shared: bool) -> Option<PathBuf> {
    let dir = Some(Path::new(&first.server.data_dir)).filter(|dir| dir.is_absolute())?;
    match dir.ends_with(format!("node{}", first.server.node_id)) {
        true => dir.parent().map(Path::to_owned),
        false => (!is_shared).then(|| dir.to_owned()),
    }
}
