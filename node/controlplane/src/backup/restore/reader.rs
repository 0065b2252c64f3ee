//! Reads the backup of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use net::rt::Mutex;

use super::{GroupFound, RestoreError};
use crate::identity::BackupPosition;
use crate::ids::GroupId;
use crate::{
    backup::{BackupFiles, Chain, Head, Piece, Section, backup_frames, backup_head},
    objects::{Store, StoreError},
};

/// Sections fetched ahead.
const AHEAD: usize = 4;

/// The backup of a cluster.
pub(crate) struct BackupReader {
    pub(super) store: Arc<Store>,
    pub(super) cluster: u128,
    pub(crate) backup_files: BackupFiles,
    /// The last entry to restore, by group. Empty for the latest backup.
    ends: Vec<BackupPosition>,
    /// Heads of files: each has sections of many groups.
    heads: Mutex<BTreeMap<String, Arc<Head>>>,
}

impl BackupReader {
    /// Lists the backup.
    pub(crate) async fn open(store: &Arc<Store>, cluster: u128) -> Result<Arc<Self>, RestoreError> {
        Ok(Self::open_to(store, cluster, Vec::new()).await?)
    }

    /// The same, for a restore that ends at these entries.
    pub(crate) async fn open_to(
        store: &Arc<Store>,
        cluster: u128,
        ends: Vec<BackupPosition>,
    ) -> Result<Arc<Self>, StoreError> {
        Ok(Arc::new(Self {
            store: store.clone(),
            cluster,
            backup_files: BackupFiles::list(store, cluster).await?,
            ends,
            heads: Mutex::default(),
        }))
    }

    /// Takes over the cached heads of the files that still exist.
    pub(crate) fn inherit_heads(&self, earlier: &Self) {
        let mut cached = std::mem::take(&mut *earlier.heads.acquire());
        let existing = self
            .backup_files
            .files()
            .filter_map(|(key, ..)| cached.remove_entry(key));
        *self.heads.acquire() = existing.collect();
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
    pub(crate) fn generation(&self, group: GroupId) -> Option<u64> {
        self.backup_files.generation(group)
    }

    /// How far a group is backed up, if it is.
    pub(crate) async fn group_end(&self, group: GroupId) -> Result<Option<GroupFound>, RestoreError> {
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
        let fetch = move |piece: Piece| {
            let backup = backup.clone();
            async move {
                let head = backup.head(&piece.key).await?;
                let (range, _) = found(&head, group, &piece)?;
                let frames = backup_frames(&backup.store, &piece.key.into(), range).await;
                Ok(frames?)
            }
        };
        stream::iter(pieces).map(fetch).buffered(AHEAD).boxed()
    }

    /// Reads all that is restored of a group, which verifies its checksums.
    pub(crate) async fn check_files(self: &Arc<Self>, group: GroupId) -> Result<(), RestoreError> {
        let chain = self.chain(group);
        let mut pieces = self.frames(group, [chain.state, chain.log].concat());
        while let Some(frames) = pieces.next().await {
            frames.map_err(|error| error.before_takeover(group))?;
        }
        Ok(())
    }

    async fn head(&self, key: &str) -> Result<Arc<Head>, RestoreError> {
        let heads = || self.heads.acquire();
        if let Some(head) = heads().get(key) {
            return Ok(head.clone());
        }
        let head = backup_head(&self.store, &key.into()).await;
        let head = Arc::new(head?);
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
