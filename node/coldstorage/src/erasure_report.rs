//! The response of `/cluster/erasure`. A restore reads it too, from the record of the last erasure.

use std::collections::BTreeSet;

use node_model::ids::NodeId;
use serde::{Deserialize, Serialize};

/// The latest erasure of a cluster. Times are Unix milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Erasure {
    /// Its number; 0 before the first.
    pub number: u64,
    /// The number of the erasure that satisfies the latest request.
    pub requested: u64,
    /// `None` once it is complete.
    pub phase: Option<ErasurePhase>,
    /// When it began.
    pub began_ms: u64,
    /// When the last complete erasure began.
    pub erased_before_ms: Option<u64>,
    /// What the phase waits for, if it takes long.
    pub waiting: Vec<String>,
    /// The members that have confirmed its completion.
    pub confirmed: BTreeSet<NodeId>,
    /// Where deleted data remains.
    pub remains: Remains,
}

impl Erasure {
    /// Whether this is the completed erasure of a number, or a later one.
    #[must_use]
    pub fn completes(&self, number: u64) -> bool {
        self.number >= number && self.phase.is_none()
    }
}

/// The phases of an erasure, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErasurePhase {
    /// Leaders finish pending deletions.
    Deletions,
    /// Leaders find what forks and subscriptions retain.
    References,
    /// Members remove deleted data from their rows and logs.
    Replicas,
    /// Leaders rewrite objects with dead bytes.
    Objects,
    /// Members apply the rewrites, so that none refers to the old objects.
    CatchUp,
    /// Leaders renew the backup, and delete unreferenced objects.
    Garbage,
    /// Members rewrite their journal and index, and clear their caches.
    Disks,
    /// A phase of a later version.
    #[serde(other)]
    Unknown,
}

/// Where deleted data remains after an erasure.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Remains {
    /// Deleted or trimmed streams whose name or data is kept for forks.
    pub fork_sources: NameList,
    /// Those forks.
    pub forks: NameList<RetainingFork>,
    /// Subscriptions that store the name of a deleted stream.
    pub subscriptions: NameList,
    /// Wake streams with an event that names a deleted stream.
    pub wake_streams: NameList,
    /// About when the last backup with deleted data leaves `cold.backup_retention`.
    pub backup_until_ms: Option<u64>,
    /// Whether backup files are left from before backups were disabled.
    pub disabled_backup: bool,
    /// Quarantined and other unused directories in the data directory of a node.
    pub directories: BTreeSet<(NodeId, String)>,
    /// Files and directories in the data directory of a node that it has not created.
    pub unknown_files: NameList<(NodeId, String)>,
    /// Whether the cluster uses S3, which may keep noncurrent object versions.
    pub object_versions: bool,
}

/// A fork that inherits deleted or trimmed data.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RetainingFork {
    /// The stream that had the data.
    pub source: String,
    /// The fork. If it is deleted itself, it is also listed as a source.
    pub fork: String,
}

impl Remains {
    /// Whether anything is known to remain until an operator removes it. Backups expire, and
    /// [`Remains::object_versions`] only says that the cluster cannot tell.
    #[must_use]
    pub fn needs_action(&self) -> bool {
        *self
            != Self {
                backup_until_ms: self.backup_until_ms,
                object_versions: self.object_versions,
                ..Self::default()
            }
    }

    /// Adds the findings of another group or member.
    pub fn merge(&mut self, other: Self) {
        self.fork_sources.merge(other.fork_sources);
        self.forks.merge(other.forks);
        self.subscriptions.merge(other.subscriptions);
        self.wake_streams.merge(other.wake_streams);
        self.unknown_files.merge(other.unknown_files);
        self.backup_until_ms = self.backup_until_ms.max(other.backup_until_ms);
        self.disabled_backup |= other.disabled_backup;
        self.directories.extend(other.directories);
        self.object_versions |= other.object_versions;
    }

    /// Drops names until the JSON has at most so many bytes. Each list keeps its count and its first name.
    pub fn shorten(&mut self, bytes_max: u64) {
        let mut names = NameList::<String>::NAMES_MAX;
        while names > 1 && serde_json::to_vec(self).is_ok_and(|json| json.len() as u64 > bytes_max) {
            names /= 2;
            self.fork_sources.names.truncate(names);
            self.forks.names.truncate(names);
            self.subscriptions.names.truncate(names);
            self.wake_streams.names.truncate(names);
            self.unknown_files.names.truncate(names);
        }
    }
}

/// A bounded list of names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "T: Deserialize<'de>"))]
pub struct NameList<T = String> {
    /// How many there are. A name beyond the first hundred counts for each group that has found it.
    pub count: usize,
    /// Up to the first hundred, sorted.
    pub names: Vec<T>,
}

impl<T> Default for NameList<T> {
    fn default() -> Self {
        let (count, names) = Default::default();
        Self { count, names }
    }
}

impl<T: Ord> NameList<T> {
    const NAMES_MAX: usize = 100;

    fn merge(&mut self, other: Self) {
        self.names.extend(other.names);
        self.names.sort();
        let listed = self.names.len();
        self.names.dedup();
        self.count = (self.count + other.count).saturating_sub(listed - self.names.len());
        self.names.truncate(Self::NAMES_MAX);
    }
}

impl<T: Ord> FromIterator<T> for NameList<T> {
    fn from_iter<I: IntoIterator<Item = T>>(names: I) -> Self {
        let (names, mut list) = (Vec::from_iter(names), Self::default());
        list.merge(Self {
            count: names.len(),
            names,
        });
        list
    }
}
