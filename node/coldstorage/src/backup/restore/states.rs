//! The backup as a source of states, for a node that rebuilds its index.

use std::io;
use std::sync::Arc;

use futures_util::{future::BoxFuture, stream::StreamExt};
use node_model::ids::GroupId;
use node_raftstore::objects::Store;
use node_raftstore::replication::{BackupStates, Refill};
use tokio::sync::OnceCell;

use super::reader::BackupReader;

/// The backup in a store, which is listed only if it is needed.
struct LazyBackup {
    store: Arc<Store>,
    cluster: u128,
    reader: OnceCell<Arc<BackupReader>>,
}

/// The backup of the cluster that uses this store. It is only read.
#[must_use]
pub fn backup_states(store: Option<Arc<Store>>) -> Option<Arc<dyn BackupStates>> {
    let store = store?;
    Some(Arc::new(LazyBackup {
        cluster: store.cluster()?,
        store,
        reader: OnceCell::new(),
    }))
}

impl LazyBackup {
    async fn reader(&self) -> io::Result<&Arc<BackupReader>> {
        let open = || BackupReader::open(&self.store, self.cluster);
        self.reader.get_or_try_init(open).await.map_err(io::Error::other)
    }
}

impl BackupStates for LazyBackup {
    fn entries(&self, group: GroupId) -> BoxFuture<'_, io::Result<u64>> {
        Box::pin(async move { Ok(self.reader().await?.chain(group).end().map_or(0, |last| last + 1)) })
    }

    fn replay<'a>(&'a self, group: GroupId, refill: &'a mut Refill) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let backup = self.reader().await?;
            let chain = backup.chain(group);
            let mut state = backup.frames(group, chain.state);
            while let Some(frames) = state.next().await {
                for frame in frames.map_err(io::Error::other)? {
                    refill.add_piece(&frame).await?;
                }
            }
            refill.install().await?;
            let mut log = backup.frames(group, chain.log);
            while !refill.is_complete()
                && let Some(frames) = log.next().await
            {
                refill.add_entries(frames.map_err(io::Error::other)?).await?;
            }
            Ok(())
        })
    }
}
