//! The clusters in a bucket, and how far they are backed up.

use std::fmt;
use std::sync::Arc;

use node_membership::identity::{BackupPosition, UniqueId};
use node_model::ids::GroupId;
use node_policy::config::Config;
use node_raftstore::objects::{Options, Owner, Store};
use serde::Serialize;
use storage::cold::ColdStore;

use super::reader::{BackupReader, GroupFound};
use super::{Progress, RestoreError};

/// Selects a backup. The default is the latest one of the only cluster.
#[derive(Debug, Clone, Copy, Default)]
pub struct Target {
    /// The cluster, if the store has several.
    pub cluster: Option<UniqueId>,
    /// A time in the restorable period, in Unix milliseconds.
    pub at_ms: Option<u64>,
}

/// The backup of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Found {
    /// Its number.
    pub cluster: UniqueId,
    /// The name it had.
    pub cluster_name: String,
    /// How many times it was restored.
    pub generation: u64,
    /// Its groups.
    pub groups: Vec<GroupFound>,
    /// The requested time, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_ms: Option<u64>,
    /// The time to which all groups of the latest backup are brought, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub common_ms: Option<u64>,
    /// How many later entries of the backup are left out for that.
    pub discarded_entries: u64,
    /// What cannot be restored, and other effects that the operator may not expect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Whether one of them is about missing or corrupt objects.
    #[serde(rename = "incomplete", skip_serializing_if = "std::ops::Not::not")]
    pub is_incomplete: bool,
    /// How many tokens stay revoked. Known once the restore is rehearsed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revocations: Option<usize>,
    /// Whether the cluster has had access rules, at any time.
    #[serde(rename = "protected", skip_serializing_if = "std::ops::Not::not")]
    pub is_protected: bool,
    /// The last entry of each group as of that time.
    #[serde(skip)]
    pub(super) ends: Vec<BackupPosition>,
}

impl Found {
    /// Reports missing or corrupt objects.
    pub(super) fn add_loss(&mut self, warning: String) {
        self.warnings.push(warning);
        self.is_incomplete = true;
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.cluster_name.is_empty() {
            "single node"
        } else {
            &self.cluster_name
        };
        writeln!(f, "cluster {} ({name})", self.cluster)?;
        writeln!(f, "  {:>5}  {:<24}  {:>10}  {:>6}", "group", "as of", "entry", "term")?;
        for group in &self.groups {
            let at = timestamp(group.at_ms);
            writeln!(
                f,
                "  {:>5}  {at:<24}  {:>10}  {:>6}",
                group.group, group.index, group.term
            )?;
        }
        let oldest = self.groups.iter().map(|group| group.at_ms).min().unwrap_or_default();
        match self.at_ms.or(self.common_ms).map(timestamp) {
            Some(at) => write!(
                f,
                "Each stream is restored as of {at}. A group with an earlier time has no later entry in the backup."
            )?,
            None => write!(
                f,
                "Each stream is restored as of the time of its group's backup; later writes are lost. The oldest \
                 backup is from {}.",
                timestamp(oldest)
            )?,
        }
        if self.discarded_entries > 0 {
            let count = self.discarded_entries;
            write!(
                f,
                "\nOnly some groups are backed up further; --keep-all also restores their later entries: {count}."
            )?;
        }
        if let Some(count) = self.revocations {
            write!(
                f,
                "\nTTLs restart. Jobs that were unfinished then run again. Tokens that stay revoked: {count}."
            )?;
        }
        self.warnings
            .iter()
            .try_for_each(|warning| write!(f, "\nWarning: {warning}."))
    }
}

/// A time in Unix milliseconds, as text.
#[must_use]
pub fn timestamp(ms: u64) -> String {
    let at = std::time::UNIX_EPOCH + std::time::Duration::from_millis(ms);
    humantime::format_rfc3339_millis(at).to_string()
}

/// The wanted cluster, or the only one there.
pub(super) async fn choose(store: &Store, wanted: Option<UniqueId>) -> Result<UniqueId, RestoreError> {
    if let Some(wanted) = wanted
        && store.holds_cluster(wanted.0).await?
    {
        return Ok(wanted);
    }
    let found = store.clusters().await?;
    match (wanted, found.as_slice()) {
        (_, []) => Err(RestoreError::NoCluster),
        (Some(wanted), _) => Err(RestoreError::ClusterNotFound { wanted, found }),
        (None, [only]) => Ok(*only),
        (None, _) => Err(RestoreError::AmbiguousCluster { found }),
    }
}

/// The last owner of a cluster's objects.
pub(super) async fn owner(store: &Store, cluster: UniqueId) -> Result<(u64, Owner), RestoreError> {
    store.owner(cluster.0).await?.ok_or(RestoreError::NoBackup { cluster })
}

/// How far each group is backed up, or is restored for a time.
pub(super) async fn found(
    store: &Arc<Store>,
    cluster: UniqueId,
    owner: &Owner,
    at_ms: Option<u64>,
    now_ms: u64,
    progress: &mut dyn Progress,
) -> Result<Found, RestoreError> {
    let backup = BackupReader::open(store, cluster.0).await?;
    let (mut groups, mut ends) = (Vec::new(), Vec::new());
    if let Some(at_ms) = at_ms {
        (groups, ends) = backup.ends_at(owner.groups, at_ms, now_ms, progress).await?;
    } else {
        for group in GroupId::all(owner.groups) {
            let end = backup.group_end(group).await?;
            groups.push(end.ok_or(RestoreError::IncompleteBackup { group })?);
            progress.step(
                "reading the backup of each group",
                groups.len() as u64,
                owner.groups.into(),
            );
        }
    }
    let mut found = Found {
        cluster,
        cluster_name: owner.cluster_name.clone(),
        generation: 0,
        groups,
        at_ms,
        common_ms: None,
        discarded_entries: 0,
        warnings: Vec::new(),
        is_incomplete: false,
        revocations: None,
        is_protected: store.is_protected(cluster.0).await?,
        ends,
    };
    let is_superseded = |end: &BackupPosition| Some(end.generation) < backup.generation(GroupId(0));
    if at_ms > Some(owner.at_ms) && found.ends.first().is_some_and(is_superseded) {
        found.warnings.push(
            "that time is between a restore or recovery and its first backup, so this is the state before the operation"
                .into(),
        );
    }
    for end in found.groups.clone() {
        check_end(&backup, &end, now_ms, &mut found).await?;
    }
    Ok(found)
}

/// Warns if a group ends elsewhere than the operator expects.
async fn check_end(
    backup: &Arc<BackupReader>,
    end: &GroupFound,
    now_ms: u64,
    found: &mut Found,
) -> Result<(), RestoreError> {
    let (group, files) = (end.group, &backup.backup_files);
    let latest = BackupPosition {
        generation: files.generation(group).unwrap_or(0),
        index: end.index,
    };
    let position = found.ends.get(group.index()).copied().unwrap_or(latest);
    if found.at_ms != Some(end.at_ms)
        && files.has_log_after(group, position.generation, &files.chain_to(group, position))
    {
        let (cause, as_of) = (RestoreError::MissingLog { group }, timestamp(end.at_ms));
        found.add_loss(format!("{cause}, so its writes after {as_of} cannot be restored"));
    }
    if let Some(at_ms) = found.at_ms
        && let Some(step_ms) = backup.clock_step_near(group, position, at_ms, now_ms).await?
    {
        let effect = if step_ms > at_ms {
            "earlier writes may be missing"
        } else {
            "later writes may be included"
        };
        found.warnings.push(format!(
            "a wrong clock has stamped writes of group {group} with {}, so {effect}; `holdfast backup extract --since` \
             brings back deleted streams in their last state",
            timestamp(step_ms)
        ));
    }
    Ok(())
}

/// Finds a backup, and opens it for reading. Writes nothing.
pub(super) async fn open(
    config: &Config,
    cold: Arc<dyn ColdStore>,
    target: Target,
    now_ms: u64,
    progress: &mut dyn Progress,
) -> Result<(Found, Arc<BackupReader>), RestoreError> {
    let store = Arc::new(Store::new(cold, Options::of(&config.cold)));
    let cluster = choose(&store, target.cluster).await?;
    store.set_cluster(cluster.0);
    let (generation, owner) = owner(&store, cluster).await?;
    let found = found(&store, cluster, &owner, target.at_ms, now_ms, progress).await?;
    let backup = BackupReader::open_to(&store, cluster.0, found.ends.clone()).await?;
    Ok((Found { generation, ..found }, backup))
}
