//! Heartbeats of a cluster in the object store: they prevent a restore while the cluster still runs.

use std::sync::Arc;
use std::time::Duration;

use net::rt::{self, Instant};
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_raftstore::objects::{HEARTBEAT, Heartbeat, Store, StoreError, heartbeat_every, heartbeat_prefix, packed};

/// The shortest upload timeout; mostly it ends when the next heartbeat is due.
const UPLOAD_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Sends heartbeats whenever this node leads group 0, until it is dropped. It waits for nothing else: a busy cluster
/// could be taken for lost.
pub(crate) async fn send_heartbeats(service: Arc<Service>, store: Arc<Store>) {
    let every = heartbeat_every(service.config.cold.record_every);
    let mut heartbeats = HeartbeatSender::default();
    let (mut next, first_due) = (Instant::now(), Instant::now() + every);
    loop {
        // From the start of one to the start of the next, however long the store took to fail.
        // Until the first one, nothing tells a copy of the directory that this cluster runs.
        let is_first = heartbeats.name.is_none() && next < first_due;
        next += if is_first { every / 20 } else { every };
        rt::sleep_until(next).await;
        next = Instant::now();
        let Some(term) = service.groups.leading_term(GroupId(0)).filter(|_| store.is_verified()) else {
            continue;
        };
        if let Err(because) = heartbeats
            .give(&store, term, every, service.groups.now_ms(GroupId(0)))
            .await
        {
            tracing::warn!(
                because = because.to_string(),
                "failed to write a heartbeat to the object store; will retry"
            );
        }
    }
}

/// The heartbeats that this node sends as the leader of group 0.
#[derive(Debug, Default)]
struct HeartbeatSender {
    term: u64,
    count: u64,
    /// The name of the last one.
    name: Option<String>,
}

impl HeartbeatSender {
    /// Sends one, and deletes the one before.
    async fn give(&mut self, store: &Store, term: u64, every: Duration, at_ms: u64) -> Result<(), StoreError> {
        let Some(cluster) = store.cluster() else { return Ok(()) };
        if self.term != term {
            *self = Self {
                term,
                ..Self::default()
            };
        }
        let heartbeat = Heartbeat {
            every_ms: u64::try_from(every.as_millis()).unwrap_or(u64::MAX),
            at_ms,
        };
        let prefix = heartbeat_prefix(cluster);
        let name = format!("{prefix}{term:016x}-{:016x}", self.count);
        self.count += 1;
        let until = Instant::now() + every.max(UPLOAD_TIMEOUT_MIN);
        store.put(&name, &packed(HEARTBEAT, &heartbeat), until).await?;
        let before = match self.name.replace(name.clone()) {
            Some(before) => vec![before],
            // Those of earlier leaders.
            None => store.names(&prefix, None).await?,
        };
        for before in before.iter().filter(|before| **before < name) {
            store.remove(before).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use node_raftstore::objects::Options;
    use storage::memory::MemoryColdStore;

    use super::*;

    #[test]
    fn each_heartbeat_follows_the_last_one_and_replaces_it() {
        net_testkit::run(async {
            let options = Options {
                block_bytes: 1024,
                cache_bytes: 1024,
                read_ahead: 0,
                patience: Duration::from_secs(1),
                hedge_after: Duration::from_secs(1),
            };
            let store = Store::new(Arc::new(MemoryColdStore::default()), options);
            store.set_cluster(7);
            let mut heartbeats = HeartbeatSender::default();
            assert_eq!(store.heartbeats(7).await, Ok(None));
            let mut last = String::new();
            for term in [1, 1, 2] {
                heartbeats.give(&store, term, Duration::ZERO, 301).await.unwrap();
                let (mut names, _) = store.heartbeats(7).await.unwrap().expect("a sign");
                let name = names.pop().expect("the last one");
                assert!(name > last, "{name} follows {last}");
                last = name;
            }
            assert_eq!(
                store.names(&heartbeat_prefix(7), None).await.map(|names| names.len()),
                Ok(1)
            );
        });
    }
}
