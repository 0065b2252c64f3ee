//! Diagnosis of the node's own directory: what is damaged, and what is left. Changes nothing.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use net::{clock::Clock, rt};
use node_coldstorage::backup::restore::{Progress, RestoreError, Scratch, replay_latest};
use node_membership::cluster::{ClusterMembership, InferredIdentity, MembershipSettings, SmallFiles};
use node_membership::identity::{Restore, UniqueId};
use node_policy::config::{ColdBackend, Config};
use node_raftstore::objects::{Options, Store};
use node_raftstore::replication::{
    Copies, CorruptDirectory, Groups, IndexRemains, LAST_BUCKET, Loss, Repaired, Salvaged, StartError, StoppedNode,
};
use storage::bad_sectors::SkippingBadSectors;
use storage::error::is_media_error;
use storage::journal::{JournalError, inspect::identity_of};
use storage::memory::{MemoryDisk, MemoryIndex};
use storage::{cold::ColdStore, disk::Disk, index::Index};

use super::error::RecoveryError;
use super::second_try::FailedReads;

/// Rows that are verified at once.
const PAGE: usize = 1024;

const LACKS_ROWS: &str = "the index is missing or outdated, or its manifest omits tables";

/// The files of a data directory that its [`Disk`] does not reach. The defaults suit stores without such files.
pub trait OtherFiles: Send + Sync {
    /// Opens the tables of a corrupt index one by one. `None`: the index has no more to give than its own reads.
    ///
    /// # Errors
    /// Those of the disk.
    fn index_remains(&self) -> io::Result<Option<IndexRemains>> {
        Ok(None)
    }

    /// Keeps the objects of a local object store in a folder of the data directory. The node deletes those of lost
    /// streams.
    ///
    /// # Errors
    /// Those of the disk.
    fn keep_objects(&self, _folder: &str) -> io::Result<()> {
        Ok(())
    }

    /// An empty place for a replay of the backup, which lasts as long as this value.
    ///
    /// # Errors
    /// Those of the disk.
    fn scratch(&self, clock: Arc<dyn Clock>) -> io::Result<Scratch> {
        let (disk, index) = (Arc::new(MemoryDisk::new()), Arc::new(MemoryIndex::new()));
        Ok(Scratch { disk, index, clock })
    }
}

impl OtherFiles for () {}

/// The other files, for a diagnosis that records its failed reads.
pub(super) struct WatchedFiles<'a>(pub(super) &'a dyn OtherFiles, pub(super) FailedReads);

impl OtherFiles for WatchedFiles<'_> {
    fn index_remains(&self) -> io::Result<Option<IndexRemains>> {
        let watched = |remains: IndexRemains| IndexRemains {
            original: self.1.of_index(remains.original),
            intact_files: self.1.of_index(remains.intact_files),
            ..remains
        };
        Ok(self.0.index_remains()?.map(watched))
    }

    fn scratch(&self, clock: Arc<dyn Clock>) -> io::Result<Scratch> {
        self.0.scratch(clock)
    }
}

/// The backup, once a diagnosis has replayed it as a copy of corrupt stream data.
pub(super) struct ReplayedBackup {
    pub(super) clock: Arc<dyn Clock>,
    /// The owner of this value shuts them down.
    pub(super) groups: Option<Groups>,
}

impl ReplayedBackup {
    pub(super) async fn shut_down(&mut self) {
        if let Some(groups) = self.groups.take() {
            groups.shutdown().await;
        }
    }

    /// These copies, and the backup.
    pub(super) fn after(&self, copies: Copies) -> Copies {
        self.groups.iter().fold(copies, Copies::with)
    }
}

/// A data directory that may be damaged. It is only read.
pub struct Examined<'a> {
    /// The configuration of its node.
    pub config: &'a Config,
    /// Its files.
    pub disk: Arc<dyn Disk>,
    /// Its index. If that cannot be opened, all reads fail.
    pub index: Arc<dyn Index>,
    /// Its other files.
    pub other_files: &'a dyn OtherFiles,
    /// Its object store, local or not.
    pub cold: Option<Arc<dyn ColdStore>>,
}

/// What a recovery has of the node's own replicas.
pub(super) struct Diagnosis {
    pub(super) own: StoppedNode,
    /// Present if the journal and the index must be rebuilt from it.
    pub(super) repaired: Option<Repaired>,
    /// What is wrong, in words.
    pub(super) damage: Vec<String>,
    pub(super) losses: Vec<Loss>,
    /// Whether those losses are avoided by a start, which builds a new index from the backup and the log.
    pub(super) start_loses_less: bool,
}

impl Examined<'_> {
    /// Reads whatever is intact, for `holdfast salvage`. Also returns the damage of files that hold no stream data.
    ///
    /// # Errors
    /// If the directory is not that of the node, or the disk fails for another reason than damage.
    pub async fn salvage(&self, progress: &mut dyn Progress) -> Result<(Salvaged, Vec<String>), RecoveryError> {
        let (reads, mut diagnoses) = (FailedReads::default(), 0);
        let other_files = WatchedFiles(self.other_files, reads.clone());
        let examined = self.watched(&other_files);
        loop {
            let salvaged = Box::pin(examined.salvage_once(progress)).await;
            if let Some(salvaged) = reads.settle(&mut diagnoses, salvaged).await? {
                return salvaged;
            }
        }
    }

    /// The same directory, whose failed reads are recorded with those of its other files.
    pub(super) fn watched<'b>(&'b self, other_files: &'b WatchedFiles<'b>) -> Examined<'b> {
        Examined {
            config: self.config,
            disk: other_files.1.of_disk(self.disk.clone()),
            index: other_files.1.of_index(self.index.clone()),
            other_files,
            cold: self.cold.clone(),
        }
    }

    async fn salvage_once(&self, progress: &mut dyn Progress) -> Result<(Salvaged, Vec<String>), RecoveryError> {
        let files = SmallFiles::read(self.disk.clone()).await?;
        if files.interrupted_rebuild().is_some() {
            return Err(RecoveryError::Interrupted);
        }
        let mut salvaged = match files.lacks_identity() {
            true => self.salvage_without_identity(progress).await?.0,
            false => {
                let membership = files.membership(MembershipSettings::of(self.config))?;
                self.salvage_as(&membership, progress).await?
            }
        };
        let left_to_peers = salvaged.left_to_peers();
        salvaged.losses.extend(left_to_peers);
        Ok((salvaged, files.damage()))
    }

    /// The membership of the directory. A lost identity is inferred from its data.
    pub(super) async fn membership(
        &self,
        files: &mut SmallFiles,
        progress: &mut dyn Progress,
    ) -> Result<ClusterMembership, RecoveryError> {
        let settings = MembershipSettings::of(self.config);
        if files.lacks_identity() {
            self.require_bucket().await?;
            let (salvaged, inferred) = self.salvage_without_identity(progress).await?;
            let members: BTreeSet<_> = salvaged.views.iter().flat_map(|view| view.members().1).collect();
            // Without the id of the cluster, its other members could be neither found nor fenced.
            let member = match Vec::from_iter(members)[..] {
                [member] => member,
                [] if self.config.cluster.is_none() => inferred.member,
                _ => return Err(RecoveryError::MemberWithoutIdentity),
            };
            files.infer(&settings, &InferredIdentity { member, ..inferred });
        }
        Ok(files.membership(settings)?)
    }

    /// Fails if the node has used an S3 bucket, and the settings lack it. The id of its cluster and the copies of lost
    /// bytes are there, and a second recovery could not undo the first.
    async fn require_bucket(&self) -> Result<(), RecoveryError> {
        if self.config.cold.backend == ColdBackend::S3 {
            return Ok(());
        }
        let disk = self.disk.clone();
        let names = rt::offload(async move { disk.list("").await }).await;
        let names = names.map_err(io::Error::other).flatten().map_err(StartError::from)?;
        match names.iter().any(|name| name == LAST_BUCKET) {
            true => Err(RecoveryError::BucketNotConfigured),
            false => Ok(()),
        }
    }

    /// Reads the replicas. `has_others`: further directories may have intact copies of corrupt records.
    pub(super) async fn diagnose(
        &self,
        membership: &ClusterMembership,
        has_others: bool,
        backup: &mut ReplayedBackup,
        progress: &mut dyn Progress,
    ) -> Result<Diagnosis, RecoveryError> {
        let has_bucket = self.config.cold.backend == ColdBackend::S3;
        let stopped = match self.open_stopped(membership, progress).await {
            // An import from the backup or from other directories creates a journal.
            Ok(own) if own.lacks_journal && !has_others && !(has_bucket && own.ends.is_empty()) => {
                Err(StartError::JournalLost)
            }
            Ok(own) if has_others || own.corrupt_records == 0 && !own.lacks_rows => {
                return Ok(Diagnosis::in_place(own, Vec::new()));
            }
            Err(error) if !is_damage(&error) => return Err(error.into()),
            stopped => stopped,
        };
        let salvaged = self.salvage_as(membership, progress).await?;
        let (prevents_start, mut continues_backup) = (salvaged.prevents_start, false);
        if let Some((store, cluster)) = self.store().filter(|_| has_bucket).zip(membership.status().cluster) {
            store.set_cluster(cluster.0);
            let scratch = self
                .other_files
                .scratch(backup.clock.clone())
                .map_err(StartError::from)?;
            let replaying = replay_latest(self.config, scratch, (&store, cluster.0), membership.groups(), progress);
            let (groups, ends) = Box::pin(replaying).await?;
            backup.groups = Some(groups);
            continues_backup = salvaged.continues(&ends);
        }
        let steps = &mut |what: &str, done, of| progress.step(what, done, of);
        let repaired = salvaged.repair(backup.after(Copies::default()), steps).await;
        let repaired = repaired.map_err(StartError::from)?;
        // The rows that an interrupted import has discarded are no damage.
        let is_importing = membership.pending_recovery().is_some_and(|it| it.importing.is_some());
        let is_single = !has_peers(membership) && !is_importing;
        let gains_groups = |own: &StoppedNode| repaired.ends.keys().any(|group| !own.ends.contains_key(group));
        let damage = match stopped {
            Err(StartError::Journal(JournalError::Damaged { segment, offset, what })) => {
                format!("the journal is corrupt in segment {segment:016x} at byte {offset}: {what}")
            }
            Err(StartError::Index(error)) => format!("the index is corrupt: {error}"),
            Err(StartError::Records(error)) => format!("the journal is inconsistent: {error}"),
            Err(StartError::JournalLost) => "the journal is missing or empty".to_owned(),
            Err(error) => error.to_string(),
            Ok(_) if prevents_start => "the journal has corrupt entries that a start needs".to_owned(),
            Ok(own) if own.lacks_rows && (is_single || gains_groups(&own)) => LACKS_ROWS.to_owned(),
            Ok(own) => {
                // The node can run with corrupt stream data, and the intact bytes around it stay readable.
                let named = repaired.losses.into_iter().filter(|loss| loss.stream.is_some());
                let losses = named.map(|loss| Loss { effect: None, ..loss }).collect();
                let mut diagnosis = Diagnosis::in_place(own, losses);
                // A member continues only if the operator names its peers as lost.
                if diagnosis.own.lacks_rows && !is_importing {
                    let effect = "so some groups cannot use their log; start the node instead, unless that has failed";
                    diagnosis.damage.push(format!("{LACKS_ROWS}, {effect}"));
                }
                return Ok(diagnosis);
            }
        };
        self.require_bucket().await?;
        Ok(Diagnosis {
            start_loses_less: is_single && continues_backup && !repaired.losses.is_empty(),
            own: repaired.as_stopped_node(),
            damage: vec![damage],
            losses: repaired.losses.clone(),
            repaired: Some(repaired),
        })
    }

    async fn open_stopped(
        &self,
        membership: &ClusterMembership,
        progress: &mut dyn Progress,
    ) -> Result<StoppedNode, StartError> {
        let index = self.index.clone();
        let verified = rt::blocking(move || read_all_rows(&*index)).await;
        verified.map_err(io::Error::other)??;
        let (disk, index, identity) = (self.disk.clone(), self.index.clone(), identity_in(membership));
        let steps = &mut |what: &str, done, of| progress.step(what, done, of);
        StoppedNode::open_reporting(disk, index, identity, membership.groups(), steps).await
    }

    /// A client that only reads the object store.
    fn store(&self) -> Option<Arc<Store>> {
        let cold = self.cold.clone()?;
        let cold: Arc<dyn ColdStore> = match self.config.cold.backend {
            ColdBackend::S3 => cold,
            ColdBackend::None | ColdBackend::Local => Arc::new(SkippingBadSectors::new(cold)),
        };
        Some(Arc::new(Store::new(cold, Options::of(&self.config.cold))))
    }

    async fn salvage_as(
        &self,
        membership: &ClusterMembership,
        progress: &mut dyn Progress,
    ) -> Result<Salvaged, RecoveryError> {
        let store = self.store();
        if let Some((store, cluster)) = store.as_ref().zip(membership.status().cluster) {
            store.set_cluster(cluster.0);
        }
        let (identity, groups) = (identity_in(membership), Some(membership.groups()));
        self.open_remains(identity, groups, store, progress).await
    }

    async fn open_remains(
        &self,
        identity: [u8; 16],
        groups: Option<u32>,
        cold: Option<Arc<Store>>,
        progress: &mut dyn Progress,
    ) -> Result<Salvaged, RecoveryError> {
        let remains = self.other_files.index_remains().map_err(StartError::from)?;
        let directory = CorruptDirectory {
            disk: self.disk.clone(),
            index: remains.unwrap_or_else(|| IndexRemains::of(self.index.clone())),
            cold,
            identity,
            groups,
        };
        let steps = &mut |what: &str, done, of| progress.step(what, done, of);
        // Boxed to keep the future small.
        Ok(Box::pin(Salvaged::open(directory, steps)).await?)
    }

    /// Every segment of the journal names the directory, the groups know their last restore, and objects their cluster.
    async fn salvage_without_identity(
        &self,
        progress: &mut dyn Progress,
    ) -> Result<(Salvaged, InferredIdentity), RecoveryError> {
        let identity = rt::offload(identity_of(self.disk.clone(), "journal")).await;
        let identity = identity.map_err(|error| StartError::from(io::Error::other(error)))?;
        let identity = identity.map_err(StartError::from)?.ok_or(RecoveryError::NoData)?;
        let store = self.store();
        let salvaged = self.open_remains(identity, None, store.clone(), progress).await?;
        if salvaged.views.is_empty() {
            return Err(RecoveryError::NoData);
        }
        let data = UniqueId(u128::from_be_bytes(identity));
        let restores = salvaged.views.iter().filter_map(|view| view.history());
        // The groups store the counter, and the low bits of the origin.
        let restores = restores.map(|history| history.restores).max().filter(|it| *it > 0);
        let restore = restores.map(|number| Restore {
            count: number >> 32,
            origin: UniqueId(u128::from(number as u32)),
        });
        let cluster = match &store {
            Some(store) => self.cluster_in(store, data, restore).await?,
            None => UniqueId::generate(),
        };
        store.inspect(|store| store.set_cluster(cluster.0));
        let inferred = InferredIdentity {
            member: self.config.server.node_id.initial_member(),
            data,
            cluster,
            groups: salvaged.views.len() as u32,
            restore,
        };
        Ok((salvaged, inferred))
    }

    /// The cluster whose objects a directory uses.
    async fn cluster_in(
        &self,
        store: &Store,
        data: UniqueId,
        restore: Option<Restore>,
    ) -> Result<UniqueId, RecoveryError> {
        let clusters = store.clusters().await.map_err(RestoreError::from)?;
        if self.config.cold.backend != ColdBackend::S3 {
            return match clusters[..] {
                // No object depends on the id.
                [] => Ok(UniqueId::generate()),
                [cluster] => Ok(cluster),
                _ => Err(RecoveryError::UnknownCluster),
            };
        }
        // A bucket may be shared, so even its only cluster may be another one.
        for cluster in clusters {
            // The directory may be one that a recovery has replaced.
            let owners = store.owners(cluster.0).await.map_err(RestoreError::from)?;
            if owners.into_iter().any(|(generation, owner)| match restore {
                Some(Restore { count, origin }) => (generation, owner.data as u32) == (count, origin.0 as u32),
                None => owner.data == data.0,
            }) {
                return Ok(cluster);
            }
        }
        Err(RecoveryError::UnknownCluster)
    }
}

impl Diagnosis {
    /// Whether the replicas need no rebuild, and no stream has corrupt data.
    pub(super) fn is_intact(&self) -> bool {
        self.repaired.is_none() && self.losses.is_empty() && !self.own.lacks_rows
    }

    fn in_place(own: StoppedNode, losses: Vec<Loss>) -> Self {
        Self {
            own,
            repaired: None,
            damage: Vec::new(),
            losses,
            start_loses_less: false,
        }
    }
}

/// Whether the cluster of a directory has other members.
pub(super) fn has_peers(membership: &ClusterMembership) -> bool {
    (membership.bootstrap_record()).is_some_and(|record| record.members.len() > 1)
}

/// The identity of the journal of a directory.
pub(super) fn identity_in(membership: &ClusterMembership) -> [u8; 16] {
    membership.status().data.0.to_be_bytes()
}

fn is_damage(error: &StartError) -> bool {
    match error {
        StartError::Index(cause) if is_media_error(cause) => true,
        StartError::Records(cause) => matches!(cause, node_model::stream::BadFormat::Damaged { .. }),
        _ => error.is_damage(),
    }
}

/// A corrupt row would otherwise stop the node after the members are fenced.
fn read_all_rows(index: &dyn Index) -> io::Result<()> {
    let mut from = Bytes::new();
    loop {
        let scan = || index.scan_stored(&from, &[0xff], PAGE);
        // Twice, because the error may be transient.
        let page = scan().or_else(|_| scan())?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        from = [&last[..], &[0]].concat().into();
    }
}
