//! Ownership of a cluster's objects.
//!
//! A restored cluster goes on with the objects of the lost one, under the same number. So that two clusters never work
//! on them, each restoration first claims the next generation: an object whose name only one can put. Every node checks
//! again and again whether the last generation is still its own cluster's. If not, its cluster was given up for lost,
//! and the node ends. So that no living cluster is given up, the leader of group 0 puts heartbeats
//! (`backup::heartbeat`).
//!
//! The first generation is claimed before anything else is put.
//!
//! ```text
//! CLUSTER/owner/GENERATION       the owner
//! CLUSTER/alive/TERM-COUNT       a heartbeat
//! ```

use std::sync::Arc;
use std::time::Duration;

use net::rt::{self, Instant};
use node_membership::identity::UniqueId;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

use super::calls::Put;
use super::claim::{Owner, OwnershipClaim};
use super::envelope::Kind;
use super::error::{ColdReadError, StoreError};
use super::object::Packed;
use super::store::Store;

/// The longest pause between heartbeats.
const HEARTBEAT_EVERY_MAX: Duration = Duration::from_secs(10);

/// How many heartbeats may fail to appear before a cluster counts as lost.
pub const HEARTBEATS_MISSED: u32 = 3;

/// How long a generation is tried to be claimed.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(20);

const OWNER: Kind = Kind {
    magic: b"HFOW",
    version: 1,
    name: "owner",
};

pub const HEARTBEAT: Kind = Kind {
    magic: b"HFAL",
    version: 1,
    name: "heartbeat",
};

/// A heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The next one comes within this time, in milliseconds.
    pub every_ms: u64,
    /// When it was written, in Unix milliseconds.
    pub at_ms: u64,
}

/// The prefix of a cluster's generations.
pub(crate) fn owner_prefix(cluster: u128) -> String {
    format!("{cluster:032x}/owner/")
}

/// The prefix of a cluster's heartbeats.
pub fn heartbeat_prefix(cluster: u128) -> String {
    format!("{cluster:032x}/alive/")
}

/// The pause between heartbeats of a cluster that is backed up so often, or never.
pub fn heartbeat_every(record_every: Duration) -> Duration {
    if record_every.is_zero() {
        return HEARTBEAT_EVERY_MAX;
    }
    record_every.min(HEARTBEAT_EVERY_MAX)
}

/// Whether another cluster has restored the objects. The first owner has restored nothing, also if it has left and this node doesn't know of it.
pub fn is_taken_over(generation: u64, owner: &Owner, is_ours: impl Fn(UniqueId) -> bool) -> bool {
    generation > 0 && !is_ours(UniqueId(owner.data))
}

/// The number that follows the prefix in a name.
pub(super) fn number_in(prefix: &str, name: &str) -> Option<u64> {
    let digits = name.strip_prefix(prefix)?;
    (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok())?
}

impl Store {
    /// The same, which claims ownership before the first upload. The first generation is the cluster's restore counter.
    #[must_use]
    pub fn owned_by(mut self, generation: u64, owner: Owner) -> Self {
        let claimed = OnceCell::new();
        self.ownership_claim = Some(OwnershipClaim {
            generation,
            owner,
            is_protected: false,
            claimed,
        });
        self
    }

    /// Makes sure that the objects of this cluster have an owner.
    ///
    /// # Errors
    /// When that is unknown.
    pub async fn claim_ownership(&self, until: Instant) -> Result<(), StoreError> {
        let (
            Some(OwnershipClaim {
                generation,
                owner,
                is_protected,
                claimed,
            }),
            Some(cluster),
        ) = (&self.ownership_claim, self.cluster())
        else {
            return Ok(());
        };
        let claiming = claimed.get_or_try_init(|| async {
            match self.owner(cluster).await? {
                // If the name is taken, another node has claimed it.
                None => self.claim_generation(cluster, *generation, owner).await.map(drop)?,
                Some((stored, _)) => self.check_not_earlier(stored)?,
            }
            match is_protected {
                true => self.protect(cluster).await,
                false => Ok(()),
            }
        });
        match rt::timeout_at(until, claiming).await {
            Ok(claimed) => claimed.copied(),
            Err(rt::Elapsed) => Err(StoreError::ClaimTimedOut),
        }
    }

    /// Keeps a restored copy from changing the objects of its original.
    fn check_not_earlier(&self, generation: u64) -> Result<(), StoreError> {
        match &self.ownership_claim {
            Some(claim) if generation < claim.generation => Err(StoreError::EarlierOwner { generation }),
            _ => Ok(()),
        }
    }

    /// The last owner of a cluster's objects, with its generation; none if there never was one.
    pub async fn owner(&self, cluster: u128) -> Result<Option<(u64, Owner)>, StoreError> {
        let prefix = owner_prefix(cluster);
        let names = self.names(&prefix, None).await?;
        self.check_own_claim(&names);
        let Some((generation, name)) = names
            .iter()
            .rev()
            .find_map(|name| Some((number_in(&prefix, name)?, name)))
        else {
            return Ok(None);
        };
        let owner = self.small_file(OWNER, name).await;
        Ok(Some((generation, owner?)))
    }

    /// The owners of all generations of a cluster, except those whose record is corrupt.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn owners(&self, cluster: u128) -> Result<Vec<(u64, Owner)>, StoreError> {
        let (prefix, mut owners) = (owner_prefix(cluster), Vec::new());
        for name in self.names(&prefix, None).await? {
            let Some(generation) = number_in(&prefix, &name) else {
                continue;
            };
            match self.small_file(OWNER, &name).await {
                Err(error) if error.is_for_good() => tracing::warn!(%error, "an ownership record is unreadable"),
                owner => owners.push((generation, owner?)),
            }
        }
        Ok(owners)
    }

    /// The generation of this node's cluster: how many times it was restored.
    ///
    /// # Errors
    /// When that is unknown, or the objects belong to another cluster by now.
    pub async fn generation(&self, cluster: u128, is_ours: impl Fn(UniqueId) -> bool) -> Result<u64, StoreError> {
        match self.owner(cluster).await? {
            None => Ok(0),
            Some((generation, owner)) if !is_taken_over(generation, &owner, is_ours) => {
                self.check_not_earlier(generation).map(|()| generation)
            }
            Some((generation, _)) => Err(StoreError::TakenOver { generation }),
        }
    }

    /// Claims a generation; `false` if another node has.
    pub async fn claim_generation(&self, cluster: u128, generation: u64, owner: &Owner) -> Result<bool, StoreError> {
        let key = format!("{}{generation:016x}", owner_prefix(cluster));
        let put = self
            .put_unowned(&key, &packed(OWNER, owner), Instant::now() + CLAIM_TIMEOUT)
            .await?;
        Ok(put == Put::Stored)
    }

    /// The names of the heartbeats that are there, and the last one.
    pub async fn heartbeats(&self, cluster: u128) -> Result<Option<(Vec<String>, Heartbeat)>, StoreError> {
        let names = self.names(&heartbeat_prefix(cluster), None).await?;
        let Some(name) = names.last() else {
            return Ok(None);
        };
        let says = match self.small_file(HEARTBEAT, name).await {
            Ok(heartbeat) => heartbeat,
            // The next one has just replaced it.
            Err(ColdReadError::Missing { .. }) => Heartbeat { every_ms: 0, at_ms: 0 },
            // It must not prevent a restore. A running cluster shows itself by a new name, at the latest after this
            // interval.
            Err(ColdReadError::Bad { .. }) => Heartbeat {
                every_ms: HEARTBEAT_EVERY_MAX.as_millis() as u64,
                at_ms: 0,
            },
            Err(error) => return Err(error.into()),
        };
        Ok(Some((names, says)))
    }
}

pub fn packed(kind: Kind, head: &impl Serialize) -> Packed {
    Packed {
        head: kind.seal(head),
        data: Vec::new(),
    }
}

/// Waits until the objects of this node's cluster belong to another, and returns the reason to end. `is_ours` is
/// given the generation and the id of an owner.
pub async fn wait_for_new_owner(store: Arc<Store>, every: Duration, is_ours: impl Fn(u64, UniqueId) -> bool) -> String {
    loop {
        rt::sleep(every).await;
        let Some(cluster) = store.cluster() else { continue };
        match store.owner(cluster).await {
            Ok(Some((generation, owner))) if is_taken_over(generation, &owner, |data| is_ours(generation, data)) => {
                return format!(
                    "cluster {} was restored elsewhere from its backup (generation {generation}), and this node \
                     belongs to the old cluster. Stop all nodes of the old cluster, and keep their data directories \
                     until you have checked the restored data",
                    UniqueId(cluster)
                );
            }
            Ok(_) => {}
            Err(because) => tracing::debug!(
                because = because.to_string(),
                "failed to read the owner of the cluster's objects; will retry"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use std::future::{pending, ready};
    use std::io;
    use std::ops::Range;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use storage::cold::ColdStore;
    use storage::disk::Fut;
    use storage::error::ColdError;
    use storage::memory::MemoryColdStore;

    use super::super::{error::ColdReadError, store::Options};
    use super::*;
    use crate::keys::tests::hex;

    fn owner(data: u128) -> Owner {
        Owner {
            data,
            cluster_name: "prod".into(),
            groups: 4,
            at_ms: 300,
        }
    }

    #[test]
    fn owners_and_heartbeats_are_written_as_by_the_first_release() {
        let heartbeat = Heartbeat {
            every_ms: 300,
            at_ms: 301,
        };
        assert_eq!(hex(&packed(OWNER, &owner(300)).head), GOLDEN_OWNER.replace(' ', ""));
        assert_eq!(hex(&packed(HEARTBEAT, &heartbeat).head), GOLDEN_ALIVE.replace(' ', ""));
    }

    const GOLDEN_OWNER: &str = "48464f57 01 0000000a 0bc3eb38 ac02 0470726f64 04 ac02";
    const GOLDEN_ALIVE: &str = "4846414c 01 00000004 aaa4c574 ac02 ad02";

    fn options() -> Options {
        Options {
            block_bytes: 1024,
            cache_bytes: 1024,
            read_ahead: 0,
            patience: Duration::from_secs(1),
            hedge_after: Duration::from_secs(1),
        }
    }

    fn store() -> Arc<Store> {
        let store = Arc::new(Store::new(Arc::new(MemoryColdStore::default()), options()));
        store.set_cluster(7);
        store
    }

    #[test]
    fn an_unverified_store_is_not_changed() {
        net_testkit::run(async {
            let store = Store::new(Arc::new(MemoryColdStore::default()), options()).owned_by(0, owner(1));
            let (object, soon) = (packed(HEARTBEAT, &owner(0)), Instant::now() + Duration::from_secs(5));
            store.set_cluster(7);
            store.set_verified(false);
            assert_eq!(store.put("a", &object, soon).await, Err(StoreError::Unverified));
            assert_eq!(store.names("", None).await, Ok(vec![]));
            store.set_verified(true);
            assert_eq!(store.put("a", &object, soon).await, Ok(Put::Stored));
            store.set_verified(false);
            assert_eq!(store.remove("a").await, Err(StoreError::Unverified));
            assert_eq!(store.names("a", None).await, Ok(vec!["a".to_owned()]));
        });
    }

    #[test]
    fn a_cluster_without_backups_sends_heartbeats_too() {
        for (record_every, heartbeat) in [(0, 10), (3, 3), (60, 10)] {
            assert_eq!(
                heartbeat_every(Duration::from_secs(record_every)),
                Duration::from_secs(heartbeat)
            );
        }
    }

    #[test]
    fn an_unknown_first_owner_ends_no_node() {
        net_testkit::run(async {
            let store = store();
            let ends = async || {
                let waiting = wait_for_new_owner(store.clone(), Duration::from_millis(1), |_, _| false);
                rt::timeout(Duration::from_millis(500), waiting).await.is_ok()
            };
            assert_eq!(store.claim_generation(7, 0, &owner(1)).await, Ok(true));
            assert!(!ends().await);
            assert_eq!(store.claim_generation(7, 1, &owner(2)).await, Ok(true));
            assert!(ends().await);
        });
    }

    #[test]
    fn each_generation_has_one_owner_and_the_last_one_counts() {
        net_testkit::run(async {
            let store = store();
            assert_eq!(store.owner(7).await, Ok(None));
            assert_eq!(store.claim_generation(7, 0, &owner(1)).await, Ok(true));
            assert_eq!(store.claim_generation(7, 1, &owner(2)).await, Ok(true));
            assert_eq!(store.claim_generation(7, 1, &owner(3)).await, Ok(false));
            assert_eq!(
                store.claim_generation(7, 1, &owner(2)).await,
                Ok(true),
                "an answer that was lost"
            );
            assert_eq!(store.owner(7).await, Ok(Some((1, owner(2)))));
            assert_eq!(store.generation(7, |data| data == UniqueId(2)).await, Ok(1));
            assert_eq!(
                store.generation(7, |_| false).await,
                Err(StoreError::TakenOver { generation: 1 })
            );

            let key = format!("{}{:016x}", owner_prefix(7), 2);
            store
                .backend
                .put_if_absent(&key, vec![Bytes::from("corrupt")])
                .await
                .unwrap();
            let corrupt = store.owner(7).await;
            assert!(
                matches!(corrupt, Err(StoreError::Read(ColdReadError::Bad { .. }))),
                "{corrupt:?}"
            );
        });
    }

    #[test]
    fn a_corrupt_heartbeat_has_the_longest_interval() {
        net_testkit::run(async {
            let store = store();
            assert!(matches!(store.heartbeats(7).await, Ok(None)));
            let key = format!("{}1", heartbeat_prefix(7));
            let corrupt = vec![Bytes::from("corrupt")];
            store.backend.put_if_absent(&key, corrupt).await.unwrap();
            let (names, heartbeat) = store.heartbeats(7).await.unwrap().expect("it is not taken for silence");
            assert_eq!(names, [key]);
            assert_eq!(Duration::from_millis(heartbeat.every_ms), HEARTBEAT_EVERY_MAX);
        });
    }

    #[test]
    fn ownership_is_claimed_once_and_before_the_first_upload() {
        net_testkit::run(async {
            let backend = Arc::new(MemoryColdStore::default());
            let object = packed(HEARTBEAT, &owner(0));
            for (data, key) in [(1, "a"), (2, "b")] {
                let store = Store::new(backend.clone(), options()).owned_by(0, owner(data));
                store.set_cluster(7);
                let soon = Instant::now() + Duration::from_secs(5);
                assert_eq!(store.claim_ownership(soon).await, Ok(()));
                assert_eq!(store.owner(7).await, Ok(Some((0, owner(1)))));
                assert_eq!(store.put(key, &object, soon).await, Ok(Put::Stored));
            }
            let store = Store::new(backend.clone(), options());
            assert_eq!(store.names("", None).await.map(|names| names.len()), Ok(3));
        });
    }

    /// A store that does not list its objects.
    #[derive(Default)]
    struct Unlistable {
        puts: AtomicUsize,
    }

    impl ColdStore for Unlistable {
        fn put_if_absent(&self, _: &str, _: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
            self.puts.fetch_add(1, Ordering::Relaxed);
            Box::pin(ready(Ok(())))
        }

        fn get_range(&self, _: &str, _: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
            Box::pin(ready(Err(ColdError::NotFound)))
        }

        fn list(&self, _: &str, _: Option<&str>, _: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
            Box::pin(ready(Err(ColdError::Io(io::Error::other("no word")))))
        }

        fn delete(&self, _: &str) -> Fut<'_, Result<(), ColdError>> {
            Box::pin(ready(Ok(())))
        }
    }

    #[test]
    fn nothing_is_uploaded_while_the_owner_is_unknown() {
        net_testkit::run(async {
            let backend = Arc::new(Unlistable::default());
            let options = Options {
                patience: Duration::from_millis(20),
                ..options()
            };
            let store = Store::new(backend.clone(), options).owned_by(0, owner(1));
            store.set_cluster(7);
            let soon = Instant::now() + Duration::from_secs(5);
            // The reason isn't checked: on a busy machine time may run out before the store has answered.
            assert!(store.put("a", &packed(HEARTBEAT, &owner(0)), soon).await.is_err());
            assert_eq!(backend.puts.load(Ordering::Relaxed), 0);
        });
    }

    #[test]
    fn a_node_whose_cluster_was_restored_elsewhere_ends() {
        net_testkit::run(async {
            let store = store();
            store.claim_generation(7, 0, &owner(1)).await.unwrap();
            let wait_for_new_owner =
                wait_for_new_owner(store.clone(), Duration::from_millis(1), |_, data| data == UniqueId(1));
            let waited = rt::timeout(Duration::from_secs(5), async {
                let restoring = async {
                    rt::sleep(Duration::from_millis(20)).await;
                    store.claim_generation(7, 1, &owner(2)).await
                };
                futures_util::future::join(wait_for_new_owner, restoring).await.0
            });
            let why = waited.await.expect("in time");
            assert!(
                why.contains("restored elsewhere from its backup (generation 1)"),
                "{why}"
            );
        });
    }

    /// A store in which every object exists. It answers no read, and only the deletion of `denied`.
    struct Stalling;

    impl ColdStore for Stalling {
        fn put_if_absent(&self, _: &str, _: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
            Box::pin(ready(Err(ColdError::Exists)))
        }

        fn get_range(&self, _: &str, _: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
            Box::pin(pending())
        }

        fn list(&self, _: &str, _: Option<&str>, _: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
            Box::pin(pending())
        }

        fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>> {
            match key {
                "denied" => Box::pin(ready(Err(io::Error::other("denied").into()))),
                _ => Box::pin(pending()),
            }
        }
    }

    #[test]
    fn an_unconfirmed_put_or_deletion_is_not_reported_as_done() {
        net_testkit::run(async {
            let patience = Duration::from_millis(100);
            let store = Store::new(Arc::new(Stalling), Options { patience, ..options() });
            assert_eq!(
                store.remove("denied").await,
                Err(StoreError::failed("object store: denied"))
            );
            assert_eq!(store.remove("a").await, Err(StoreError::TimedOut));
            assert_eq!(store.traffic.now().failures, 2);
            let put = store
                .put("a", &packed(OWNER, &owner(1)), Instant::now() + patience)
                .await;
            assert_eq!(put, Err(StoreError::TimedOut));
        });
    }
}
