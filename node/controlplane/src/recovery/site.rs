//! The node that is recovered, and what the operator asks for.

use std::{collections::BTreeSet, io, sync::Arc};

use net::{clock::Clock, encryption::Encryption, rng::RngSource};
use node_membership::cluster::{ClusterMembership, SmallFiles, quarantine};
use node_membership::identity::UniqueId;
use node_model::ids::{GroupId, NodeId};
use node_policy::config::{ColdBackend, Config};
use storage::{cold::ColdStore, disk::Disk, index::Index};

use super::diagnosis::OtherFiles;
use super::report::Report;
use super::survivors::Directory;

/// Opens an index for writing.
pub type OpenIndex = Box<dyn Fn() -> io::Result<Arc<dyn Index>> + Send + Sync>;

/// The resources of the surviving node.
pub struct Site {
    /// Its data directory.
    pub disk: Arc<dyn Disk>,
    /// Its index, which is only read. If that cannot be opened, all reads fail.
    pub index: Arc<dyn Index>,
    /// Opens that index for writing, even if it is corrupt. Called only if groups are rebuilt, copied or discarded.
    pub open_index: OpenIndex,
    /// Its other files.
    pub other_files: Box<dyn OtherFiles>,
    /// Its object store, local or not.
    pub cold: Option<Arc<dyn ColdStore>>,
    /// Encryption of its connections to other nodes.
    pub encryption: Option<Arc<dyn Encryption>>,
    /// Random numbers.
    pub rng: RngSource,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
}

/// What the operator asks for.
#[derive(Default)]
pub struct Request {
    /// Only report.
    pub dry_run: bool,
    /// The other surviving directories.
    pub others: Vec<Directory>,
    /// Nodes that may be fenced although their directories are not among [`Request::others`].
    pub lost_nodes: BTreeSet<NodeId>,
    /// Groups that start empty if there is no copy of them.
    pub accepted_losses: BTreeSet<GroupId>,
    /// Whether a rebuild may lose data.
    pub accepts_damage: bool,
}

impl Request {
    /// Whether the operator has stated that the quorum is lost, now or for an interrupted recovery.
    pub(super) fn is_forced(&self, membership: &ClusterMembership) -> bool {
        !self.others.is_empty() || !self.accepted_losses.is_empty() || membership.pending_recovery().is_some()
    }
}

/// A [`Site`] after its diagnosis. It lacks the index, which must be closed before it is opened for writing.
pub(super) struct LocalNode<'a> {
    pub(super) config: &'a Config,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) open_index: OpenIndex,
    pub(super) other_files: &'a dyn OtherFiles,
    pub(super) cold: Option<Arc<dyn ColdStore>>,
    pub(super) encryption: Option<Arc<dyn Encryption>>,
    pub(super) rng: RngSource,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) files: SmallFiles,
    pub(super) membership: ClusterMembership,
    /// Identifies this recovery.
    pub(super) origin: UniqueId,
}

impl LocalNode<'_> {
    /// Its object store, if that is S3.
    pub(super) fn s3(&self) -> Option<Arc<dyn ColdStore>> {
        self.cold
            .clone()
            .filter(|_| self.config.cold.backend == ColdBackend::S3)
    }

    /// Its object store, if that is in its data directory.
    pub(super) fn local_objects(&self) -> Option<Arc<dyn ColdStore>> {
        self.cold
            .clone()
            .filter(|_| self.config.cold.backend != ColdBackend::S3)
    }

    /// Whether its data directory may have objects of a group that starts empty.
    pub(super) fn has_lost_objects(&self, report: &Report) -> bool {
        self.local_objects().is_some() && !report.lost_groups().is_empty()
    }
}

/// The folder that keeps what the recovery with this origin replaces.
pub(super) fn folder_of(origin: UniqueId) -> String {
    format!("{}/recovery-{:08x}", quarantine::FOLDER, origin.0 as u32)
}
