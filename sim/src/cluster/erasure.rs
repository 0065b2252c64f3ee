//! Erasures, and the contents of all storage that they must cover.

use std::time::Duration;

use node::admin_api::Erasure;
use node::objects::frame;
use rand::seq::IndexedRandom;
use storage::cold::ColdStore;

use super::Cluster;
use crate::engine::HostId;

const POLL: Duration = Duration::from_millis(100);

impl Cluster {
    /// From now on, indexes keep deleted and replaced rows until they are compacted, as RocksDB does.
    pub fn keep_deleted_rows(&self) {
        self.0
            .machines
            .iter()
            .for_each(|machine| machine.index.keep_deleted_rows());
    }

    /// Requests an erasure through random nodes, and waits until it is complete.
    pub async fn erase(&self) -> Erasure {
        self.state().has_erasures = true;
        let mut erasure = self.erasure("POST erasure").await;
        let number = erasure.requested;
        while !erasure.completes(number) {
            self.sleep(POLL).await;
            let previous = std::mem::replace(&mut erasure, self.erasure("GET erasure").await);
            if previous != erasure {
                self.engine().tell(HostId::WORLD, 0xe7a5, format_args!("{erasure:?}"));
            }
        }
        erasure
    }

    async fn erasure(&self, request: &str) -> Erasure {
        loop {
            let id = self.deployed().choose(&mut *self.rng()).copied().unwrap_or(1);
            if let Some((200 | 202, body)) = self.admin(id, request, "").await {
                return serde_json::from_str(&body).expect("the state of an erasure");
            }
            self.sleep(POLL).await;
        }
    }

    /// The names and contents of all files, indexes and objects, including what a power loss would bring back.
    /// Compressed frames are expanded.
    pub async fn stored_files(&self) -> Vec<(String, Vec<u8>)> {
        let (mut files, mut stores) = (Vec::new(), vec![self.0.cold.clone()]);
        for machine in &self.0.machines {
            let (id, disk) = (machine.id, &machine.disk);
            let written = disk.files().into_iter().map(|path| (disk.written(&path), path));
            let durable = disk.durable_files().into_iter().map(|path| (disk.durable(&path), path));
            for (bytes, path) in written.chain(durable) {
                files.push((format!("{path} on n{id}"), frame::expand(&bytes.unwrap_or_default())));
            }
            files.push((format!("the index of n{id}"), machine.index.stored_bytes()));
            stores.push(machine.local_store());
        }
        for store in &stores {
            for key in store.objects().keys() {
                let bytes = store
                    .objects()
                    .get_range(&key, 0..u64::MAX)
                    .await
                    .expect("it was just listed");
                files.push((format!("object {key}"), frame::expand(&bytes)));
            }
        }
        files
    }
}
