//! Object store client: its state, and range requests.
//!
//! A request that fails is repeated until a deadline; a slow one is hedged with a second. Stream data is read through
//! [`fetch`](super::fetch).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use net::rt::{self, Backoff, Either, Instant, Mutex, MutexGuard};
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use node_policy::config;
use serde::Serialize;
use serde::de::DeserializeOwned;
use storage::cold::ColdStore;
use storage::disk::Disk;
use storage::error::{ColdError, READ_ATTEMPTS, is_media_error};
use tokio::sync::Semaphore;

use super::audit::{Audit, ObjectAudit};
use super::claim::OwnershipClaim;
use super::damage::{KnownDamage, WHOLE};
use super::disk_cache::DiskCache;
use super::envelope::{BadObject, HEADER_BYTES, Kind, decode_head};
use super::error::ColdReadError;
use super::garbage_report::GarbageReport;
use super::object::{Directory, FRAMED_OBJECT, OBJECT};
use super::refetch::Refetch;
use super::request_state::Requests;
use super::run_cache::Runs;

/// Blocks for which a large call gets more time before it is hedged.
const MOST_AT_ONCE: u64 = 64;

/// Calls that read at one time: each is a connection, and holds what has arrived. Others wait for a permit.
pub const READS_MAX: usize = 256;

/// The calls in flight request about as many bytes as the cache holds, or this many if that is more.
const READ_BYTES_MIN: usize = 64 << 20;

/// The most permits of one call, so that a large one does not block all others.
const CALL_PERMITS_MAX: u64 = 32;

/// Large responses that are decoded at one time. It bounds the memory that decompression adds to the requests.
const DECODES_MAX: usize = 8;

/// Settings of the client.
#[derive(Debug, Clone)]
pub struct Options {
    /// Bytes of a stream's adjacent runs that one request fetches without read-ahead.
    pub block_bytes: u64,
    /// Bytes of runs and blocks in memory.
    pub cache_bytes: usize,
    /// Blocks that a sequential read fetches ahead.
    pub read_ahead: u64,
    /// The timeout of a read, with all its attempts.
    pub patience: Duration,
    /// After this time a second, equal call is made.
    pub hedge_after: Duration,
}

impl Options {
    /// The settings of a configuration.
    #[must_use]
    pub fn of(cold: &config::Cold) -> Self {
        Self {
            block_bytes: cold.block,
            cache_bytes: usize::try_from(cold.cache).unwrap_or(usize::MAX),
            read_ahead: cold.read_ahead,
            patience: cold.patience,
            hedge_after: cold.hedge_after,
        }
    }

    /// Half of the read-ahead: the size of a sequential reader's requests, and how far ahead of it they start.
    pub(crate) fn lead_bytes(&self) -> u64 {
        self.read_ahead.div_ceil(2) * self.block_bytes
    }
}

/// Defines each counter once: for counting, and for showing.
macro_rules! traffic {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Counters of the calls to the store since the start; see [`TrafficNow`].
        #[derive(Debug, Default)]
        pub struct Traffic {
            $(pub $name: AtomicU64,)*
        }

        /// The calls to the store, as of one moment.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
        pub struct TrafficNow {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Traffic {
            /// As of now.
            #[must_use]
            pub fn now(&self) -> TrafficNow {
                TrafficNow {
                    $($name: self.$name.load(Ordering::Relaxed),)*
                }
            }
        }
    };
}

traffic! {
    /// Objects put, each attempt counted.
    puts,
    /// Bytes of those that were stored.
    put_bytes,
    /// Bodies that were uploaded ahead of the log.
    ahead,
    /// Ranges read, each attempt counted.
    gets,
    /// Bytes received.
    get_bytes,
    /// Runs found in memory.
    hits,
    /// Runs found on the node's own disk.
    disk_hits,
    /// Calls that failed, each attempt counted.
    failures,
    /// Second calls made because the first was slow.
    hedges,
    /// Reads that did not match their checksum or could not be decoded.
    damaged,
    /// Reads of objects that do not exist.
    missing,
    /// Objects deleted.
    deletes,
    /// Pages of names listed.
    lists,
}

/// The object store, as a node uses it.
pub struct Store {
    pub(crate) backend: Arc<dyn ColdStore>,
    pub options: Options,
    /// Held from the lookup of hot chunks until their object is committed.
    pub tiering_turn: tokio::sync::Mutex<()>,
    /// The same for cold chunks. It is separate, so that an object that cannot be read does not delay tiering.
    pub rewrite_turn: tokio::sync::Mutex<()>,
    /// Held during a round of the backup.
    pub backup_turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    /// Permits for calls that read.
    read_permits: Semaphore,
    pub(super) decode_permits: Semaphore,
    /// Runs on the node's own disk, if there is a cache for them.
    pub(super) on_disk: Option<Arc<DiskCache>>,
    pub(crate) traffic: Traffic,
    /// Whether this is known to be the store that the other members use. Otherwise nothing of the cluster is put or deleted.
    is_verified: AtomicBool,
    /// The claim that is made before the first upload, if clusters are restored from here.
    pub(crate) ownership_claim: Option<OwnershipClaim>,
    /// The number of the last claim that this process has attempted for its directory.
    pub(super) own_claim: Mutex<Option<(String, u64)>>,
    pub(super) requests: Requests,
    /// Whether it is in the data directory of this node.
    is_local: bool,
    damage: KnownDamage,
}

pub(crate) struct State {
    /// The cluster whose objects these are, once it is known.
    cluster: Option<u128>,
    pub(super) runs: Runs,
    /// The garbage reports of the groups that this node leads.
    report: BTreeMap<GroupId, GarbageReport>,
    audits: BTreeMap<GroupId, Audit>,
    /// The lengths with which objects were written, as far as they are known.
    pub(super) object_lens: BTreeMap<GroupId, BTreeMap<ObjectId, u64>>,
}

/// The pauses between attempts at a call that failed.
pub(super) fn retries(deadline: Instant) -> Backoff {
    Backoff::new(Duration::from_millis(20), Duration::from_secs(2), deadline)
}

pub fn count(counter: &AtomicU64, by: u64) {
    counter.fetch_add(by, Ordering::Relaxed);
}

impl Store {
    /// A client of this store.
    #[must_use]
    pub fn new(backend: Arc<dyn ColdStore>, options: Options) -> Self {
        let state = State {
            cluster: None,
            runs: Runs::new(options.cache_bytes, options.block_bytes),
            report: BTreeMap::new(),
            audits: BTreeMap::new(),
            object_lens: BTreeMap::new(),
        };
        Self {
            backend,
            options,
            state: Mutex::new(state),
            read_permits: Semaphore::new(READS_MAX),
            decode_permits: Semaphore::new(DECODES_MAX),
            tiering_turn: tokio::sync::Mutex::default(),
            rewrite_turn: tokio::sync::Mutex::default(),
            backup_turn: tokio::sync::Mutex::default(),
            on_disk: None,
            traffic: Traffic::default(),
            is_verified: AtomicBool::new(true),
            ownership_claim: None,
            own_claim: Mutex::default(),
            requests: Requests::default(),
            is_local: false,
            damage: KnownDamage::default(),
        }
    }

    /// The same with a cache of so many bytes on this disk.
    #[must_use]
    pub fn caching_on(mut self, disk: Arc<dyn Disk>, bytes: u64) -> Self {
        self.on_disk = Some(Arc::new(DiskCache::new(disk, bytes)));
        self
    }

    /// The same for a store in the data directory.
    #[must_use]
    pub fn local(self) -> Self {
        Self { is_local: true, ..self }
    }

    pub(crate) fn is_local(&self) -> bool {
        self.is_local
    }

    /// What reads and scrubs have found damaged.
    pub fn damage(&self) -> &KnownDamage {
        &self.damage
    }

    /// Whether the error of a read shows that its object is damaged. A local store has no network whose outage could
    /// explain a failure that outlasts all retries.
    pub fn is_damage(&self, error: &ColdReadError) -> bool {
        error.is_for_good() || self.is_local && matches!(error, ColdReadError::Unreachable { .. })
    }

    /// Records the damage that a failed read of this range shows, if any.
    pub(super) fn observe(&self, key: &str, range: Range<u64>, error: &ColdReadError) {
        if self.is_damage(error) {
            self.damage.record(key, range, error);
        }
    }

    /// Fetches, reads, decodes and disk cache writes in flight.
    pub fn reservations(&self) -> [(&'static str, u64); 4] {
        let permits = READS_MAX - self.read_permits.available_permits();
        let disk_writes = self.on_disk.as_ref().map_or(0, |cache| cache.writes_in_flight());
        let decodes = DECODES_MAX - self.decode_permits.available_permits();
        [
            ("run fetches in flight", self.state().runs.in_flight.len() as u64),
            ("object store reads", permits as u64),
            ("disk cache writes", disk_writes as u64),
            ("object decodes", decodes as u64),
        ]
    }

    /// Sets the cluster whose objects these are. The first call counts.
    pub fn set_cluster(&self, cluster: u128) {
        self.state().cluster.get_or_insert(cluster);
    }

    /// Allows or forbids changes to the objects of the cluster.
    pub fn set_verified(&self, is_verified: bool) {
        self.is_verified.store(is_verified, Ordering::Relaxed);
    }

    /// Whether the objects of the cluster may be changed through this client.
    pub fn is_verified(&self) -> bool {
        self.is_verified.load(Ordering::Relaxed)
    }

    /// Of which cluster the objects are, once that is known.
    #[must_use]
    pub fn cluster(&self) -> Option<u128> {
        self.state().cluster
    }

    /// What went to and fro.
    #[must_use]
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Updates the garbage report of a group that this node leads.
    pub fn update_report(&self, group: GroupId, change: impl FnOnce(&mut GarbageReport)) {
        change(self.state().report.entry(group).or_default());
    }

    /// Removes the garbage report of a group that this node no longer leads.
    pub fn remove_report(&self, group: GroupId) {
        self.state().report.remove(&group);
        self.update_audit(group, |audit| audit.objects = ObjectAudit::Pending);
    }

    /// The first entry of a group that is not in the backup, as far as this node has seen as its leader.
    #[must_use]
    pub fn recorded(&self, group: GroupId) -> u64 {
        let state = self.state();
        let report = state.report.get(&group);
        report.map_or(0, |report| report.recorded_entries)
    }

    /// The garbage report of a group, if this node leads it.
    #[must_use]
    pub fn report(&self, group: GroupId) -> Option<GarbageReport> {
        self.state().report.get(&group).cloned()
    }

    /// The audit's findings about a group. They are meaningful only on its leader.
    #[must_use]
    pub fn audit(&self, group: GroupId) -> Audit {
        self.state().audits.get(&group).cloned().unwrap_or_default()
    }

    /// Updates the audit's findings about a group.
    pub fn update_audit(&self, group: GroupId, change: impl FnOnce(&mut Audit)) {
        change(self.state().audits.entry(group).or_default());
    }

    /// Bytes of runs and blocks in memory.
    #[must_use]
    pub fn cached_bytes(&self) -> usize {
        let runs = &self.state().runs;
        runs.cache.size() + runs.blocks.size()
    }

    #[track_caller]
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.acquire()
    }

    /// The directory of an object.
    ///
    /// # Errors
    /// When it cannot be read; see [`ColdReadError`].
    pub async fn directory(&self, key: &Arc<str>) -> Result<Directory, ColdReadError> {
        let decode = |_, encoded: &Bytes, crc32c| decode_head(encoded, crc32c);
        let directory = self.head_of_either(OBJECT, FRAMED_OBJECT, key, decode).await;
        directory.inspect_err(|error| self.observe(key, WHOLE, error))
    }

    /// Counts a fetch that could not be decoded. Succeeds if it is to be repeated.
    fn retry_or_fail(
        &self,
        key: &Arc<str>,
        refetch: &mut Refetch,
        fetched: &[&[u8]],
        bad: BadObject,
    ) -> Result<(), ColdReadError> {
        count(&self.traffic.damaged, 1);
        match refetch.should_retry(fetched) {
            true => Ok(()),
            false => Err(ColdReadError::Bad { key: key.clone(), bad }),
        }
    }

    /// Fetches a range, past the caches, and decodes it. `decode` verifies the checksums.
    pub async fn decoded<T>(
        &self,
        key: &Arc<str>,
        range: Range<u64>,
        decode: impl Fn(&Bytes) -> Result<T, BadObject>,
    ) -> Result<T, ColdReadError> {
        let mut refetch = Refetch::default();
        loop {
            let bytes = self.get(key, range.clone()).await?;
            match decode(&bytes) {
                Ok(decoded) => return Ok(decoded),
                Err(bad) => self.retry_or_fail(key, &mut refetch, &[&bytes], bad)?,
            }
        }
    }

    pub async fn head<T: DeserializeOwned>(&self, kind: Kind, key: &Arc<str>) -> Result<T, ColdReadError> {
        let decode = |_, encoded: &Bytes, crc32c| decode_head(encoded, crc32c);
        self.head_of_either(kind, kind, key, decode).await
    }

    /// The head of a file in one of two versions. `decode` is given the version, the head and its checksum.
    pub(super) async fn head_of_either<T>(
        &self,
        old: Kind,
        new: Kind,
        key: &Arc<str>,
        decode: impl Fn(Kind, &Bytes, u32) -> Result<T, BadObject>,
    ) -> Result<T, ColdReadError> {
        let kind = |bytes: &Bytes| if old.is_version_of(bytes) { old } else { new };
        let mut refetch = Refetch::default();
        loop {
            // The header has no checksum of its own, so it is fetched again with the head.
            let header = |bytes: &Bytes| Ok((kind(bytes).header(bytes)?, bytes.clone()));
            let ((len, crc32c), header) = self.decoded(key, 0..HEADER_BYTES, header).await?;
            let encoded = self.get(key, HEADER_BYTES..HEADER_BYTES + len).await?;
            match decode(kind(&header), &encoded, crc32c) {
                Ok(head) => return Ok(head),
                Err(bad) => self.retry_or_fail(key, &mut refetch, &[&header, &encoded], bad)?,
            }
        }
    }

    /// A range of an object, with retries until the timeout.
    pub async fn get(&self, key: &Arc<str>, range: Range<u64>) -> Result<Bytes, ColdReadError> {
        // A large range takes a while on a slow or shared line: a second more for each MiB.
        let travel = Duration::from_micros((range.end - range.start).saturating_mul(1_000_000) >> 20);
        let mut backoff = retries(Instant::now() + self.options.patience + travel);
        let mut media_errors = 0;
        loop {
            let because = match rt::timeout_at(backoff.deadline, self.hedged(key, &range)).await {
                Ok(Ok(bytes)) => {
                    count(&self.traffic.get_bytes, bytes.len() as u64);
                    return Ok(bytes);
                }
                Ok(Err(ColdError::NotFound)) => {
                    count(&self.traffic.missing, 1);
                    if !self.damage.contains(key) {
                        tracing::error!(%key, "object is missing");
                    }
                    return Err(ColdReadError::Missing { key: key.clone() });
                }
                // No retry would succeed, and a compaction that waits for one delays the audit that reports the object.
                Ok(Err(error @ ColdError::Archived)) => {
                    count(&self.traffic.failures, 1);
                    let (key, because) = (key.clone(), error.to_string());
                    return Err(ColdReadError::Unreachable { key, because });
                }
                // As in the journal and the index, a bad sector is corruption, and no outage that is worth waiting for.
                Ok(Err(ColdError::Io(error))) if is_media_error(&error) => {
                    media_errors += 1;
                    if media_errors == READ_ATTEMPTS {
                        count(&self.traffic.damaged, 1);
                        if !self.damage.contains(key) {
                            tracing::error!(%key, %error, "object is unreadable; check the disk");
                        }
                        let (key, offset) = (key.clone(), range.start);
                        return Err(ColdReadError::Damaged { key, offset });
                    }
                    error.to_string()
                }
                Ok(Err(error)) => error.to_string(),
                Err(rt::Elapsed) => "request timed out".to_owned(),
            };
            count(&self.traffic.failures, 1);
            if !backoff.wait().await {
                return Err(ColdReadError::Unreachable {
                    key: key.clone(),
                    because,
                });
            }
            tracing::debug!(%key, because, "retrying object store read");
        }
    }

    /// One attempt: the first answer of a call, or of a second one that is made when the first is slow.
    async fn hedged(&self, key: &Arc<str>, range: &Range<u64>) -> Result<Bytes, ColdError> {
        let permit_bytes = (self.options.cache_bytes.max(READ_BYTES_MIN) / READS_MAX) as u64;
        let permits = (range.end - range.start)
            .div_ceil(permit_bytes)
            .clamp(1, CALL_PERMITS_MAX) as u32;
        // The semaphore is never closed.
        let _permit = self.read_permits.acquire_many(permits).await;
        let mut first = std::pin::pin!(self.call_get(key, range.clone()));
        // A larger call may take longer in proportion.
        let blocks = (range.end - range.start).div_ceil(self.options.block_bytes.max(1));
        let slow = self.options.hedge_after * u32::try_from(blocks.clamp(1, MOST_AT_ONCE)).unwrap_or(1);
        if let Ok(answer) = rt::timeout(slow, &mut first).await {
            return answer;
        }
        // While others wait, a second call would slow down all.
        let Ok(_second_permit) = self.read_permits.try_acquire_many(permits) else {
            return first.await;
        };
        count(&self.traffic.hedges, 1);
        let mut second = std::pin::pin!(self.call_get(key, range.clone()));
        match rt::race(&mut first, &mut second).await {
            Either::Left(Err(_)) => second.await,
            Either::Right(Err(_)) => first.await,
            Either::Left(answer) | Either::Right(answer) => answer,
        }
    }

    pub(crate) async fn call_get(&self, key: &Arc<str>, range: Range<u64>) -> Result<Bytes, ColdError> {
        count(&self.traffic.gets, 1);
        self.backend.get_range(key, range).await
    }
}
