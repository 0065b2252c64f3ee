//! Reads the backup of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, StreamExt};
use net::rt::{Mutex, Quantum};
use node_membership::identity::BackupPosition;
use node_model::ids::GroupId;
use node_raftstore::objects::{BadObject, ColdReadError, Store, StoreError};
use serde::Serialize;

use super::RestoreError;
use crate::{
    backup::format::BACKUP,
    backup::listing::{Listing, compute},
    backup::{BackupFiles, Chain, Head, Piece, Section, backup_frames, backup_head, file_prefix, section},
};

/// Batches of sections fetched ahead.
const AHEAD: usize = 4;

/// A batch has one section, or up to so many from small files. The log of a quiet group is thousands of those.
const BATCH_PIECES: Quantum = Quantum::new(4..=16);
const SMALL_FILE_BYTES: u64 = 64 << 10;

/// A file up to this length is fetched whole, in one request for all its groups. So many of them are cached.
const TINY_FILE_BYTES: u64 = 4 << 10;
const TINY_FILES_MAX: usize = 16 << 10;

/// An audit passes over so many files that cannot be fetched. Beyond that, the store is more likely to be at fault.
const UNREACHABLE_MAX: usize = 3;

/// Cached heads of files: each has sections of many groups.
pub(crate) type Heads = BTreeMap<String, Arc<Head>>;

/// How far a group is backed up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupFound {
    /// The group.
    pub group: GroupId,
    /// The last entry of its log in the backup: every stream of the group is as it was after that.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The time of the backup, in Unix milliseconds: what was acknowledged later is not in it.
    pub at_ms: u64,
}

/// The backup of a cluster.
pub struct BackupReader {
    pub(super) store: Arc<Store>,
    pub(super) cluster: u128,
    pub(crate) backup_files: Arc<BackupFiles>,
    /// The last entry to restore, by group. Empty for the latest backup.
    ends: Vec<BackupPosition>,
    heads: Mutex<Heads>,
    tiny_files: Mutex<BTreeMap<String, Bytes>>,
    /// For an audit: the files that count as damaged without a request.
    audited: Option<Arc<Listing>>,
    /// For an audit: why files could not be fetched.
    unreachable: Mutex<BTreeMap<String, String>>,
}

impl BackupReader {
    /// Lists the backup.
    pub async fn open(store: &Arc<Store>, cluster: u128) -> Result<Arc<Self>, RestoreError> {
        Ok(Self::open_to(store, cluster, Vec::new()).await?)
    }

    /// The same, for a restore that ends at these entries.
    pub(crate) async fn open_to(
        store: &Arc<Store>,
        cluster: u128,
        ends: Vec<BackupPosition>,
    ) -> Result<Arc<Self>, StoreError> {
        let objects = store.list(&file_prefix(cluster), None).await?;
        let files = compute(move || BackupFiles::in_listing(cluster, objects)).await?;
        Ok(Arc::new(Self {
            ends,
            ..Self::new(store, cluster, Arc::new(files))
        }))
    }

    /// A reader of the same listing that ends at these entries.
    pub(super) fn up_to(&self, ends: Vec<BackupPosition>) -> Arc<Self> {
        Arc::new(Self {
            ends,
            ..Self::new(&self.store, self.cluster, self.backup_files.clone())
        })
    }

    /// A reader for an audit, which one unreadable file must not stop. It begins with the heads of the last one.
    pub(in crate::backup) fn for_audit(store: &Arc<Store>, cluster: u128, listing: Arc<Listing>, heads: Heads) -> Self {
        let reader = Self::new(store, cluster, listing.files.clone());
        Self {
            heads: Mutex::new(heads),
            audited: Some(listing),
            ..reader
        }
    }

    fn new(store: &Arc<Store>, cluster: u128, backup_files: Arc<BackupFiles>) -> Self {
        Self {
            store: store.clone(),
            cluster,
            backup_files,
            ends: Vec::new(),
            heads: Mutex::default(),
            tiny_files: Mutex::default(),
            audited: None,
            unreachable: Mutex::default(),
        }
    }

    /// Takes the cached heads of the files that still exist. CPU-bound for a long history.
    pub(crate) fn take_heads(&self) -> Heads {
        let mut cached = std::mem::take(&mut *self.heads.acquire());
        let existing = self.backup_files.files();
        existing.filter_map(|(key, ..)| cached.remove_entry(key)).collect()
    }

    /// The errors of the files that an audit has passed over.
    pub fn unreachable(&self) -> Vec<String> {
        self.unreachable.acquire().values().cloned().collect()
    }

    /// What is restored of a group.
    pub(super) fn chain(&self, group: GroupId) -> Chain {
        match self.ends.get(group.index()) {
            Some(end) => self.backup_files.chain_to(group, *end),
            None => self.backup_files.chain(group),
        }
    }

    /// The last entry to restore, unless that is the end of the chain.
    pub(super) fn last_index(&self, group: GroupId) -> Option<u64> {
        self.ends.get(group.index()).map(|end| end.index)
    }

    /// The generation that a group can be restored from.
    pub fn generation(&self, group: GroupId) -> Option<u64> {
        self.backup_files.generation(group)
    }

    /// How far a group is backed up, if it is.
    pub async fn group_end(&self, group: GroupId) -> Result<Option<GroupFound>, RestoreError> {
        let chain = self.chain(group);
        let (Some(index), Some(last)) = (chain.end(), self.last(group, &chain).await?) else {
            return Ok(None);
        };
        Ok(Some(GroupFound {
            group,
            index,
            term: last.term,
            at_ms: self.as_of_ms(group, &chain).await?,
        }))
    }

    /// The last section of a chain; none if it is empty.
    pub(super) async fn last(&self, group: GroupId, chain: &Chain) -> Result<Option<Section>, RestoreError> {
        let Some(piece) = chain.last() else { return Ok(None) };
        Ok(Some(self.section(group, piece).await?))
    }

    /// The section that a piece names.
    pub(super) async fn section(&self, group: GroupId, piece: &Piece) -> Result<Section, RestoreError> {
        let head = self.head(&piece.key).await?;
        let (_, section) = found(&head, group, piece)?;
        Ok(section.clone())
    }

    /// The time before which everything acknowledged is in a chain, from its last section that says one.
    pub(super) async fn as_of_ms(&self, group: GroupId, chain: &Chain) -> Result<u64, RestoreError> {
        for piece in chain.log.iter().rev().chain(chain.state.last()) {
            let section = self.section(group, piece).await?;
            if section.at_ms > 0 {
                return Ok(section.at_ms);
            }
        }
        Ok(0)
    }

    /// The frames of pieces, in order, with the next ones fetched ahead.
    pub(super) fn frames(
        self: &Arc<Self>,
        group: GroupId,
        pieces: Vec<Piece>,
    ) -> BoxStream<'static, Result<Vec<Bytes>, RestoreError>> {
        let backup = self.clone();
        let fetch = move |batch: Vec<Piece>| {
            let backup = backup.clone();
            async move {
                let reads: Vec<_> = batch.iter().map(|piece| backup.frames_of(group, piece)).collect();
                // Each has its own result: a restore may end before a damaged piece.
                stream::iter(join_all(reads).await)
            }
        };
        let is_small = |piece: &Piece| piece.file_len.is_some_and(|len| len <= SMALL_FILE_BYTES);
        let runs = pieces.chunk_by(|a, b| is_small(a) && is_small(b));
        let batches: Vec<Vec<Piece>> = runs
            .flat_map(|run| run.chunks(BATCH_PIECES.get()))
            .map(<[Piece]>::to_vec)
            .collect();
        stream::iter(batches).map(fetch).buffered(AHEAD).flatten().boxed()
    }

    async fn frames_of(&self, group: GroupId, piece: &Piece) -> Result<Vec<Bytes>, RestoreError> {
        let key: Arc<str> = piece.key.as_str().into();
        if piece.file_len.is_none_or(|len| len > TINY_FILE_BYTES) {
            let head = self.head(&key).await?;
            let (range, _) = found(&head, group, piece)?;
            return Ok(backup_frames(&self.store, &key, range).await?);
        }
        let decode = |file: &Bytes| -> Result<Option<Vec<Bytes>>, BadObject> {
            let (head, _): (Head, Bytes) = BACKUP.unseal(file)?;
            let within = |at: u64| (at as usize).min(file.len());
            let range = head.find(group, piece.holds).map(|(range, _)| range);
            let encoded = range.map(|range| file.slice(within(range.start)..within(range.end)));
            encoded.as_ref().map(section::decode).transpose()
        };
        // The sections of other groups were not verified when the file was cached.
        let cached = self.tiny_files.acquire().get(&piece.key).cloned();
        if let Some(Ok(Some(frames))) = cached.as_ref().map(&decode) {
            return Ok(frames);
        }
        let with_file = |file: &Bytes| Ok((decode(file)?, Bytes::copy_from_slice(file)));
        let (frames, file) = self.store.decoded(&key, 0..TINY_FILE_BYTES, with_file).await?;
        let mut tiny_files = self.tiny_files.acquire();
        if tiny_files.len() < TINY_FILES_MAX {
            tiny_files.insert(piece.key.clone(), file);
        }
        frames.ok_or_else(|| RestoreError::MissingSection { key: piece.key.clone() })
    }

    /// Reads all that is restored of a group, which verifies its checksums.
    pub async fn check_files(self: &Arc<Self>, group: GroupId) -> Result<(), RestoreError> {
        let chain = self.chain(group);
        let mut pieces = self.frames(group, [chain.state, chain.log].concat());
        while let Some(frames) = pieces.next().await {
            frames.map_err(|error| error.before_takeover(group))?;
        }
        Ok(())
    }

    async fn head(&self, key: &str) -> Result<Arc<Head>, RestoreError> {
        let heads = || self.heads.acquire();
        let damaged = || ColdReadError::Bad {
            key: key.into(),
            bad: BadObject::Damaged("the audit has found it unreadable".into()),
        };
        let has_defect = self
            .audited
            .as_ref()
            .is_some_and(|listing| listing.defects.contains_key(key));
        if has_defect || self.unreachable.acquire().contains_key(key) {
            return Err(damaged().into());
        }
        if let Some(head) = heads().get(key) {
            return Ok(head.clone());
        }
        let head = match backup_head(&self.store, &key.into()).await {
            Err(error @ ColdReadError::Unreachable { .. }) if self.audited.is_some() => {
                let mut unreachable = self.unreachable.acquire();
                unreachable.insert(key.to_owned(), error.to_string());
                return Err(if unreachable.len() > UNREACHABLE_MAX {
                    error
                } else {
                    damaged()
                }
                .into());
            }
            head => Arc::new(head?),
        };
        heads().insert(key.to_owned(), head.clone());
        Ok(head)
    }
}

fn found<'a>(
    head: &'a Head,
    group: GroupId,
    piece: &Piece,
) -> Result<(std::ops::Range<u64>, &'a Section), RestoreError> {
    head.find(group, piece.holds)
        .ok_or_else(|| RestoreError::MissingSection { key: piece.key.clone() })
}
