//! Verification: checks that a backup is complete and undamaged.
//!
//! Only a restore can tell. So each group is filled in a scratch directory, by the code that restores it. Then every
//! run of bytes that its streams refer to is read and checked against its checksum.

use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use net::clock::Clock;
use node_model::ids::{GroupId, MemberId};
use node_model::stream::LostRange;
use node_policy::config::Config;
use node_raftstore::objects::{Store, StoredRun};
use node_raftstore::replication::{Copies, Groups, Inventory};
use serde::Serialize;
use storage::cold::ColdStore;
use storage::disk::Disk;
use storage::index::Index;

use super::found::{self, Found, Target};
use super::reader::BackupReader;
use super::replay::{FilledGroups, reconcile_groups, replay};
use super::{Progress, RestoreError, offline};

/// Problems that are listed; there may be more.
const PROBLEMS_MAX: usize = 100;

/// A place for groups that are thrown away afterwards.
pub struct Scratch {
    /// Empty.
    pub disk: Arc<dyn Disk>,
    /// Empty.
    pub index: Arc<dyn Index>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
}

/// The result of a verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Verified {
    /// The backup.
    pub found: Found,
    /// What was checked, in all groups.
    pub checked: Checked,
    /// What is wrong; the first hundred problems.
    pub problems: Vec<String>,
    /// Forks that would lose bytes of their source, because its group is backed up as of another time.
    pub forks: Vec<ForkFound>,
    /// Every stream, if asked for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub streams: Vec<StreamFound>,
}

/// How much was checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Checked {
    /// Streams.
    pub streams: u64,
    /// Objects with their bytes.
    pub objects: u64,
    /// Runs of bytes in them, each read and checked.
    pub runs: u64,
    /// Bytes of these runs.
    pub bytes: u64,
    /// Bytes in the backup itself, not in objects.
    pub written_bytes: u64,
}

/// A stream that would be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StreamFound {
    /// Its name, as in `/v1/stream/NAME`.
    pub name: String,
    /// Its group, which says as of when it is.
    pub group: GroupId,
    /// One past its last byte.
    pub tail: u64,
    /// Whether it is closed.
    pub closed: bool,
    /// The time of the backup, in Unix milliseconds.
    pub as_of_ms: u64,
}

/// A fork that would lose bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ForkFound {
    /// Its name.
    pub name: String,
    /// Its source's.
    pub source: String,
    /// The first byte that it would lose.
    pub from: u64,
    /// One past the last: it would begin here.
    pub to: u64,
}

impl From<LostRange> for ForkFound {
    fn from(part: LostRange) -> Self {
        Self {
            name: part.fork.to_string(),
            source: part.source.to_string(),
            from: part.from.0,
            to: part.to.0,
        }
    }
}

impl Verified {
    /// Adds a problem, unless there are too many.
    fn problem(&mut self, what: impl FnOnce() -> String) {
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(what());
        }
    }
}

/// Verifies the backup of a cluster.
///
/// # Errors
/// When the backup cannot be read, or the scratch directory fails; see [`RestoreError`]. What is merely missing or
/// damaged is among the [`Verified::problems`].
pub async fn verify(
    config: &Config,
    scratch: Scratch,
    cold: Arc<dyn ColdStore>,
    target: Target,
    list_streams: bool,
    progress: &mut dyn Progress,
) -> Result<Verified, RestoreError> {
    let (found, backup) = found::open(config, cold, target, scratch.clock.now_ms(), progress).await?;
    let groups = started(config, &found, scratch, backup.store.clone()).await?;
    let mut verified = Verified {
        found,
        checked: Checked::default(),
        problems: Vec::new(),
        forks: Vec::new(),
        streams: Vec::new(),
    };
    let done = each_group(&groups, &backup, &mut verified, list_streams, progress).await;
    groups.shutdown().await;
    done?;
    Ok(verified)
}

async fn each_group(
    groups: &Groups,
    backup: &Arc<BackupReader>,
    verified: &mut Verified,
    list_streams: bool,
    progress: &mut dyn Progress,
) -> Result<(), RestoreError> {
    let (store, count) = (&backup.store, groups.count());
    let mut filled = FilledGroups::new();
    for group in groups.ids() {
        progress.step("groups checked", group.0.into(), count.into());
        match replay(groups, store, backup, group).await {
            Ok(restoration) => drop(filled.insert(group, restoration)),
            Err(because) => {
                verified.problem(|| format!("group {group} cannot be restored: {because}"));
                continue;
            }
        }
        let inventory = groups.inventory(group).await.map_err(RestoreError::Index)?;
        let as_of_ms = verified
            .found
            .groups
            .iter()
            .find(|found| found.group == group)
            .map_or(0, |found| found.at_ms);
        verified.checked.streams += inventory.streams.len() as u64;
        verified.checked.written_bytes += inventory.hot_bytes;
        if list_streams {
            verified
                .streams
                .extend(inventory.streams.iter().map(|(name, row)| StreamFound {
                    name: name.to_string(),
                    group,
                    tail: row.tail.0,
                    closed: row.closed.is_some(),
                    as_of_ms,
                }));
        }
        runs(store, group, &inventory, verified).await;
    }
    progress.step("groups checked", count.into(), count.into());
    if filled.len() < count as usize {
        // The consistency of the others says nothing about a restore.
        return Ok(());
    }
    let lost = reconcile_groups(groups, &mut filled).await?;
    verified.forks = lost.into_iter().map(ForkFound::from).collect();
    Ok(())
}

/// Reads every run that streams of a group refer to.
async fn runs(store: &Arc<Store>, group: GroupId, inventory: &Inventory, verified: &mut Verified) {
    let mut objects: Vec<_> = inventory.runs.iter().map(|run| run.location.object).collect();
    objects.dedup();
    verified.checked.objects += objects.len() as u64;
    let stored = inventory.runs.iter().map(|run| StoredRun {
        group,
        location: run.location,
        len: run.len,
        crc32c: run.crc32c,
    });
    let stored: Vec<StoredRun> = stored.collect();
    let mut reads = stream::iter(&inventory.runs).zip(store.scan(&stored));
    while let Some((run, read)) = reads.next().await {
        verified.checked.runs += 1;
        verified.checked.bytes += u64::from(run.len);
        if let Err(error) = read {
            let (incarnation, to) = (run.incarnation, run.end);
            verified.problem(|| {
                let name = inventory.name_of(incarnation).unwrap_or_else(|| "a snapshot".into());
                format!(
                    "group {group}, {name}, bytes {}..{to}: {error}",
                    to - u64::from(run.len)
                )
            });
        }
    }
}

/// Starts empty groups for a backup.
pub(super) async fn started(
    config: &Config,
    found: &Found,
    scratch: Scratch,
    store: Arc<Store>,
) -> Result<Groups, RestoreError> {
    start_empty(config, found.groups.len() as u32, scratch, store).await
}

/// Starts so many empty groups.
pub(super) async fn start_empty(
    config: &Config,
    count: u32,
    scratch: Scratch,
    store: Arc<Store>,
) -> Result<Groups, RestoreError> {
    let settings = offline::settings(config, MemberId(1), count, [0; 16]);
    let no_copies = Arc::new(Copies::default());
    let started = offline::start(
        settings,
        scratch.disk,
        scratch.index,
        Some(store),
        scratch.clock,
        no_copies,
    )
    .await;
    started.map_err(|error| RestoreError::Scratch(Box::new(error)))
}
