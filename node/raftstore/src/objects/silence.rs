//! The waits that show whether a cluster runs. It counts as lost after the time that it would need for several heartbeats.

use std::time::Duration;

use net::rt::{self, Instant};
use node_membership::identity::UniqueId;

use super::{HEARTBEATS_MISSED, Store, StoreError};

/// The longest pause between two checks for a heartbeat.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// How many successive heartbeats show that a cluster runs. One is too few: the store may complete an upload after its
/// sender was lost.
const HEARTBEATS_SEEN: u32 = 2;

/// Whether a cluster evidently runs. The age of a stored heartbeat is no evidence, because clocks may be wrong.
pub async fn is_running(store: &Store, cluster: UniqueId) -> Result<bool, StoreError> {
    for _ in 0..HEARTBEATS_SEEN {
        let silence = Silence::begin(store, cluster).await?;
        if silence.next_heartbeat(|_, _| {}).await?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A wait that has begun. Whatever is done before [`Silence::next_heartbeat`] counts towards it.
pub struct Silence<'a> {
    store: &'a Store,
    pub cluster: UniqueId,
    known: Vec<String>,
    began: Instant,
    duration: Duration,
}

impl<'a> Silence<'a> {
    pub async fn begin(store: &'a Store, cluster: UniqueId) -> Result<Self, StoreError> {
        let (known, duration) = match store.heartbeats(cluster.0).await? {
            Some((known, last)) => (known, Duration::from_millis(last.every_ms.max(100)) * HEARTBEATS_MISSED),
            None => (Vec::new(), Duration::ZERO),
        };
        Ok(Self {
            store,
            cluster,
            known,
            began: Instant::now(),
            duration,
        })
    }

    /// The name of a heartbeat since the beginning, or `None` if the wait ends without one. `progress` gets the seconds that have
    /// passed, and those of the whole wait.
    pub async fn next_heartbeat(&self, mut progress: impl FnMut(u64, u64)) -> Result<Option<String>, StoreError> {
        let (cluster, duration) = (self.cluster, self.duration);
        loop {
            let waited = self.began.elapsed().min(duration);
            progress(waited.as_secs(), duration.as_secs());
            // Any new one, not only the last: an earlier cluster may have left one behind that sorts after all others.
            let heartbeats = self.store.heartbeats(cluster.0).await?;
            let new = heartbeats.and_then(|(names, _)| names.into_iter().find(|name| !self.known.contains(name)));
            if new.is_some() || waited == duration {
                return Ok(new);
            }
            rt::sleep(CHECK_EVERY.min(duration - waited)).await;
        }
    }
}
