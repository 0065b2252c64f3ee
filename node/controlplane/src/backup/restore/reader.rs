//! Reads the backup of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use net::rt::Mutex;

use super::{GroupFound, RestoreError};
use crate::ids::GroupId;
use crate::{
    backup::{BackupFiles, Chain, Head, Piece, Section, backup_frames, backup_head},
    objects::Store,
};

/// Sections fetched ahead.
const AHEAD: usize = 4;

/// The backup of a cluster.
pub(crate) struct BackupReader {
    store: Arc<Store>,
    backup_files: BackupFiles,
    /// Heads of files: each has sections of many groups.
    heads: Mutex<BTreeMap<String, Arc<Head>>>,
}

impl BackupReader {
    /// Lists the backup.
    pub(crate) async fn open(store: &Arc<Store>, cluster: u128) -> Result<Arc<Self>, RestoreError> {
        Ok(Arc::new(Self {
            store: store.clone(),
            backup_files: BackupFiles::list(store, cluster).await?,
            heads: Mutex::default(),
        }))
    }

    /// What can be restored of a group.
    pub(super) fn chain(&self, group: GroupId) -> Chain {
        self.backup_files.chain(group)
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
        let head = self.head(&piece.key).await?;
        let (_, section) = found(&head, group, piece)?;
        Ok(Some(section.clone()))
    }

    /// The time before which everything acknowledged is in a chain, from its last section that says one.
    pub(super) async fn as_of_ms(&self, group: GroupId, chain: &Chain) -> Result<u64, RestoreError> {
        for piece in chain.log.iter().rev().chain(chain.state.last()) {
            let head = self.head(&piece.key).await?;
            let (_, section) = found(&head, group, piece)?;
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
