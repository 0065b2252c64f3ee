//! Listings of the backup files: all of them for the audit, or only as many as show the latest chains.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{join_all, try_join};
use net::rt;
use node_model::ids::GroupId;
use node_raftstore::objects::{ColdReadError, Defect, PAGE, Store, StoreError};
use storage::cold::ObjectInfo;

use super::chain::{BackupFiles, Piece};
use super::format::{StateName, backup_head, file_prefix, nonce_in, sections_in};
use super::nonce::{STATES, contradicts_len};

/// A search ends after so many files. That exceeds the longest chains of three nodes.
pub(super) const SEARCHED_MAX: usize = 32_000;

/// Heads that one listing reads to confirm that files are truncated.
const HEADS_MAX: usize = 64;

/// Backup files, and what is wrong with them.
pub(super) struct Listing {
    pub(super) files: Arc<BackupFiles>,
    pub(super) defects: BTreeMap<String, Defect>,
    /// Whether there are no other files.
    pub(super) is_complete: bool,
}

/// The latest chain of a group in one generation.
#[derive(Debug, Clone, Default)]
pub(super) struct ChainSummary {
    /// The entry after it; none without a state.
    pub(super) next: Option<u64>,
    pub(super) state: Option<StateName>,
    /// Whether there are entries after a gap.
    pub(super) has_gap: bool,
    /// The first of its files that cannot be read.
    pub(super) defect: Option<(String, Defect)>,
    pub(super) pieces: usize,
    /// Estimates.
    pub(super) state_bytes: u64,
    pub(super) log_bytes: u64,
}

/// Runs a computation whose time grows with the history, apart from the thread that serves requests.
pub(super) async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StoreError> {
    rt::blocking(work).await.map_err(|error| StoreError::Failed {
        cause: format!("cannot process the listing of the backup: {error}"),
    })
}

impl Listing {
    /// Lists all files.
    pub(super) async fn all(store: &Store, cluster: u128) -> Result<Self, StoreError> {
        Self::of(store, cluster, store.list(&file_prefix(cluster), None).await?, true).await
    }

    /// Lists the newest states and logs, until they suffice or `files_max` are listed. Whatever chain they form exists.
    pub(super) async fn search(
        store: &Store,
        cluster: u128,
        files_max: usize,
        suffice: impl Fn(&BackupFiles) -> bool + Send + Sync + 'static,
    ) -> Result<Self, StoreError> {
        let (prefix, suffice) = (file_prefix(cluster), Arc::new(suffice));
        let mut states = Cursor::new(format!("{prefix}{STATES}"), None);
        // It continues with the files of earlier versions.
        let mut logs = Cursor::new(prefix.clone(), Some(format!("{prefix}{STATES}g")));
        let (mut objects, mut examined) = (Vec::new(), 0);
        loop {
            let (of_states, of_logs) = try_join(states.next_page(store), logs.next_page(store)).await?;
            objects.extend(of_states.into_iter().chain(of_logs));
            let is_complete = states.has_ended && logs.has_ended;
            let mut is_done = is_complete || objects.len() >= files_max;
            // Each time the number has doubled, which keeps the total work linear.
            if !is_done && objects.len() >= 2 * examined {
                examined = objects.len();
                let suffice = suffice.clone();
                let examine = move || {
                    (
                        suffice(&BackupFiles::in_listing(cluster, objects.iter().cloned())),
                        objects,
                    )
                };
                (is_done, objects) = compute(examine).await?;
            }
            if is_done {
                return Self::of(store, cluster, objects, is_complete).await;
            }
        }
    }

    async fn of(store: &Store, cluster: u128, objects: Vec<ObjectInfo>, is_complete: bool) -> Result<Self, StoreError> {
        let mut corrupt = store.damage().files();
        if is_complete && !corrupt.is_empty() {
            let mut deleted = corrupt.clone();
            objects.iter().for_each(|object| _ = deleted.remove(&object.key));
            corrupt = &corrupt - &deleted;
            store.damage().update_files(|files| *files = &*files - &deleted);
        }
        let (files, mut defects, suspects) = compute(move || {
            let (mut defects, mut suspects) = (BTreeMap::new(), Vec::new());
            for ObjectInfo { key, len, is_archived } in &objects {
                let is_suspect = nonce_in(key)
                    .zip(*len)
                    .is_some_and(|(nonce, len)| contradicts_len(nonce, len));
                match len {
                    _ if corrupt.contains(key) => drop(defects.insert(key.clone(), Defect::Truncated)),
                    _ if !(*is_archived || is_suspect || *len == Some(0)) || sections_in(cluster, key).is_none() => {}
                    _ if *is_archived => drop(defects.insert(key.clone(), Defect::Archived)),
                    Some(len @ 1..) => suspects.push((key.clone(), *len)),
                    _ => drop(defects.insert(key.clone(), Defect::Truncated)),
                }
            }
            (BackupFiles::in_listing(cluster, objects), defects, suspects)
        })
        .await?;
        let (read, unread) = suspects.split_at(suspects.len().min(HEADS_MAX));
        let checks: Vec<_> = read.iter().map(|(key, len)| is_truncated(store, key, *len)).collect();
        let verdicts = join_all(checks).await;
        let confirmed = read.iter().zip(&verdicts).filter(|(_, is_truncated)| **is_truncated);
        // Few random nonces look like one with a length, so that many suspects are no coincidence.
        let presumed = unread.iter().filter(|_| verdicts.contains(&true));
        let truncated = confirmed.map(|(suspect, _)| suspect).chain(presumed);
        defects.extend(truncated.map(|(key, _)| (key.clone(), Defect::Truncated)));
        Ok(Self {
            files: Arc::new(files),
            defects,
            is_complete,
        })
    }

    /// The latest chains of these groups. A backup from before a restore is not continued, and counts as none.
    pub(super) async fn chains(
        self: &Arc<Self>,
        generation: u64,
        groups: Vec<GroupId>,
    ) -> Result<BTreeMap<GroupId, ChainSummary>, StoreError> {
        let listing = self.clone();
        compute(move || {
            let summary = |group| match listing.files.generation(group) == Some(generation) {
                true => ChainSummary::of(&listing.files, group, &listing.defects),
                false => ChainSummary::default(),
            };
            groups.into_iter().map(|group| (group, summary(group))).collect()
        })
        .await
    }
}

impl ChainSummary {
    /// Whether it has all entries before this one, and no later ones are cut off.
    pub(super) fn reaches(&self, next: u64) -> bool {
        self.next >= Some(next) && !self.has_gap
    }

    /// CPU-bound for a long history.
    pub(super) fn of(files: &BackupFiles, group: GroupId, defects: &BTreeMap<String, Defect>) -> Self {
        let (chain, Some(state)) = (files.chain(group), files.states(group).last()) else {
            return Self::default();
        };
        let bytes = |pieces: &[Piece]| -> u64 { pieces.iter().map(|piece| piece.estimated_len).sum() };
        let mut pieces = chain.state.iter().chain(&chain.log);
        Self {
            next: chain.end().map(|end| end + 1),
            state: Some(state.name),
            has_gap: files.has_log_after(group, state.generation, &chain),
            defect: pieces.find_map(|piece| Some((piece.key.clone(), *defects.get(&piece.key)?))),
            pieces: chain.log.len(),
            state_bytes: bytes(&chain.state),
            log_bytes: bytes(&chain.log),
        }
    }
}

async fn is_truncated(store: &Store, key: &str, len: u64) -> bool {
    match backup_head(store, &key.into()).await {
        Ok(head) => len < head.file_len(),
        Err(error) => matches!(error, ColdReadError::Bad { .. }),
    }
}

/// A position in a listing.
struct Cursor {
    prefix: String,
    after: Option<String>,
    has_ended: bool,
}

impl Cursor {
    fn new(prefix: String, after: Option<String>) -> Self {
        Self {
            prefix,
            after,
            has_ended: false,
        }
    }

    async fn next_page(&mut self, store: &Store) -> Result<Vec<ObjectInfo>, StoreError> {
        if self.has_ended {
            return Ok(Vec::new());
        }
        let page = store
            .object_page(&self.prefix, self.after.as_deref(), PAGE.get())
            .await?;
        self.has_ended = page.len() < PAGE.get();
        self.after = page.last().map(|object| object.key.clone());
        Ok(page)
    }
}
