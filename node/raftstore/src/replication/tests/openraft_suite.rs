//! openraft's test suite for logs, with a minimal state machine: the real one refuses logs that don't begin at their first entry, which
//! the suite uses.

use futures_util::{Stream, StreamExt};
use node_model::ids::GroupId;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{OptionalSend, StorageError};

use super::*;
use crate::replication::{
    adapter::types::{LogId, Payload, StoredMembership, Types},
    log::GroupLog,
};

#[derive(Default)]
struct MinimalStateMachine {
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshot: Arc<Mutex<Option<openraft::alias::SnapshotMetaOf<Types>>>>,
}

type PlainSnapshot = openraft::alias::SnapshotOf<Types, ()>;

impl RaftSnapshotBuilder<Types> for MinimalStateMachine {
    type SnapshotData = ();
    async fn build_snapshot(&mut self) -> io::Result<PlainSnapshot> {
        let meta = openraft::SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        };
        *self.snapshot.lock().unwrap() = Some(meta.clone());
        Ok(PlainSnapshot { meta, snapshot: () })
    }
}

impl RaftStateMachine<Types> for MinimalStateMachine {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            self.applied = Some(entry.log_id);
            if let Payload::Membership(membership) = entry.payload {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(types::ApplyResult(None));
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        let snapshot = self.snapshot.clone();
        Self {
            applied: self.applied,
            membership: self.membership.clone(),
            snapshot,
        }
    }

    async fn install_snapshot(&mut self, meta: &openraft::alias::SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        *self.snapshot.lock().unwrap() = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<PlainSnapshot>> {
        Ok(self
            .snapshot
            .lock()
            .unwrap()
            .clone()
            .map(|meta| PlainSnapshot { meta, snapshot: () }))
    }
}

struct Builder;

/// Closes the journal when the test ends.
struct JournalGuard(storage::journal::Journal);

impl Drop for JournalGuard {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl StoreBuilder<Types, GroupLog, MinimalStateMachine, JournalGuard> for Builder {
    async fn build(&self) -> Result<(JournalGuard, GroupLog, MinimalStateMachine), StorageError<Types>> {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let opened = storage::journal::Journal::open(disk, "journal", Default::default(), &mut |_| {})
            .await
            .unwrap();
        let (journal, commit_loop) = (opened.journal, opened.commit_loop);
        drop(rt::dedicated(
            "journal",
            async move { commit_loop.run().await.unwrap() },
        ));
        let log = GroupLog::new(GroupId(0), journal.clone(), 1 << 10, Default::default());
        // The suite purges without a flush.
        log.set_flushed(Some(types::log_id(u64::MAX, u64::MAX - 1)));
        Ok((JournalGuard(journal), log, MinimalStateMachine::default()))
    }
}

#[test]
fn the_log_passes_the_suite_of_openraft() {
    run(async { Suite::<Types, GroupLog, MinimalStateMachine, Builder, JournalGuard>::test_all(Builder).await })
        .unwrap();
}
