//! The wait that shows that a cluster no longer runs: as long as it would need for several heartbeats.

use std::time::Duration;

use net::rt::{self, Instant};

use super::{Progress, RestoreError};
use crate::identity::UniqueId;
use crate::objects::{HEARTBEATS_MISSED, Store};

/// The longest pause between two checks for a heartbeat.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A wait that has begun. Whatever is done before [`Silence::wait`] counts towards it.
pub(crate) struct Silence<'a> {
    store: &'a Store,
    cluster: UniqueId,
    known: Vec<String>,
    began: Instant,
    duration: Duration,
}

impl<'a> Silence<'a> {
    pub(crate) async fn begin(store: &'a Store, cluster: UniqueId) -> Result<Self, RestoreError> {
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

    /// Fails if there was a heartbeat since the beginning.
    pub(crate) async fn wait(&self, progress: &mut dyn Progress) -> Result<(), RestoreError> {
        let (cluster, duration) = (self.cluster, self.duration);
        loop {
            let waited = self.began.elapsed().min(duration);
            progress.step(
                "checking for heartbeats of a running cluster",
                waited.as_secs(),
                duration.as_secs(),
            );
            // Any new one, not only the last: an earlier cluster may have left one behind that sorts after all others.
            let heartbeats = self.store.heartbeats(cluster.0).await?;
            let new = heartbeats.and_then(|(names, _)| names.into_iter().find(|name| !self.known.contains(name)));
            if let Some(heartbeat) = new {
                return Err(RestoreError::StillRunning { cluster, heartbeat });
            }
            if waited == duration {
                return Ok(());
            }
            rt::sleep(CHECK_EVERY.min(duration - waited)).await;
        }
    }
}
