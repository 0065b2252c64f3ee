//! Retention record: since when a group can be restored, and which unreferenced objects that takes.
//!
//! The record is in the object store, so it survives restarts and leader changes. Its name holds the start of the
//! restorable period. The leader advances that before anything is deleted that an earlier time needs, so a restore
//! can rely on it. A group without a record has only its latest backup.
//!
//! The length of the period is in the name of a second object.
//!
//! ```text
//! CLUSTER/group-0003/retention-START-SEQUENCE
//! CLUSTER/group-0003/retention-period-MILLISECONDS
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net::rt::Instant;
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use node_raftstore::objects::{
    ColdReadError, Kind, Purged, Put, Store, StoreError, object_of, packed, prefix_of, upload_timeout,
};
use serde::{Deserialize, Serialize};

use super::period;

const RETENTION: Kind = Kind {
    magic: b"HFRT",
    version: 1,
    name: "retention record",
};

/// The name of a record. The greatest one is current.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    start_ms: u64,
    sequence: u64,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// The restore counter of the writer. A restore to an earlier time references objects again.
    generation: u64,
    /// For each object, a time of the group from which on no restore references it.
    unreferenced: BTreeMap<ObjectId, u64>,
}

/// The result of a purge whose rest has just become garbage, and waits for the end of its retention.
pub(crate) fn retained_from_now(service: &Service, group: GroupId) -> Purged {
    let cold = &service.config.cold;
    let delay = period::retention_of(service, group) + 3 * cold.sweep_every + cold.grace;
    Purged::Retained {
        until_ms: service.groups.wall_clock_ms() + delay.as_millis() as u64,
    }
}

/// The earliest time on the clocks of the reachable nodes, so that one wrong clock does not expire the history.
async fn slowest_clock_ms(service: &Service) -> u64 {
    let clocks = service.groups.compare_clocks().await;
    let slowest_ms = clocks.and_then(|clocks| clocks.readings.values().copied().min());
    // Without a result, the period does not advance in this round.
    slowest_ms.unwrap_or_default()
}

/// The period of a group, as the object store has it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoredPeriod {
    /// `None` if it has not begun.
    pub(super) start_ms: Option<u64>,
    /// Zero if there is no period, and `None` for one that 0.4.0 began.
    pub(super) length: Option<Duration>,
}

/// The retention of one group.
pub(crate) struct GroupRetention<'a> {
    pub(crate) store: &'a Store,
    pub(crate) cluster: u128,
    pub(crate) group: GroupId,
}

impl GroupRetention<'_> {
    /// Lists the period.
    pub(super) async fn stored(&self) -> Result<StoredPeriod, StoreError> {
        Ok(self.stored_in(&self.store.names(&self.prefix(), None).await?))
    }

    fn stored_in(&self, names: &[String]) -> StoredPeriod {
        let start_ms = self.versions(names).last().map(|version| version.start_ms);
        let length = self
            .lengths(names)
            .pop_last()
            .or(start_ms.is_none().then_some(Duration::ZERO));
        StoredPeriod { start_ms, length }
    }

    /// Begins the period.
    pub(super) async fn begin(&self, start_ms: u64, length: Duration) -> Result<(), StoreError> {
        self.put_length(length).await?;
        self.put(Version { start_ms, sequence: 0 }, &Record::default())
            .await
            .map(drop)
    }

    /// Advances the period, and returns the garbage that it still needs. `names` is a listing of the group. `garbage`
    /// tells for each object whether the backup has the entry that removed its last reference.
    pub(crate) async fn advance(
        &self,
        service: &Service,
        names: &[String],
        garbage: BTreeMap<ObjectId, bool>,
    ) -> Result<BTreeSet<ObjectId>, StoreError> {
        let versions = self.versions(names);
        if versions.is_empty() && self.lengths(names).is_empty() {
            return Ok(BTreeSet::new());
        }
        let is_ours = |data| service.membership.is_member_directory(data);
        let generation = self.store.generation(self.cluster, is_ours).await?;
        let period_ms = self.update_length(service, names).await?.as_millis() as u64;
        let now_ms = service.groups.now_ms(self.group);
        let Some(&current) = versions.last().filter(|_| period_ms > 0) else {
            return Ok(BTreeSet::new());
        };
        if current.start_ms > now_ms + period_ms {
            tracing::error!(
                event = "backup_lost",
                group = self.group.0,
                "the restorable period starts in the future, so a clock was wrong; beginning a new period"
            );
            self.remove(&versions).await?;
            return Ok(BTreeSet::new());
        }
        let old = self.read(current, generation).await?;
        let due_ms = slowest_clock_ms(service).await.saturating_sub(period_ms);
        let start_ms = self.audit(&old, names, current.start_ms.max(due_ms));
        let unreferenced = garbage.iter().filter_map(|(object, is_backed_up)| {
            let since_ms = old.unreferenced.get(object).copied();
            Some((*object, since_ms.or(is_backed_up.then_some(now_ms))?))
        });
        let record = Record {
            generation,
            unreferenced: unreferenced.collect(),
        };
        if start_ms != current.start_ms || record.unreferenced != old.unreferenced {
            let sequence = current.sequence.saturating_add(1);
            if self.put(Version { start_ms, sequence }, &record).await? == Put::Taken {
                return Ok(garbage.into_keys().collect());
            }
            self.remove(&versions).await?;
        }
        let is_needed = |object: &ObjectId| {
            record
                .unreferenced
                .get(object)
                .is_none_or(|since_ms| *since_ms > start_ms)
        };
        debug_assert!(
            garbage.keys().all(|object| is_needed(object)
                || old.unreferenced.get(object).map_or(now_ms, |since_ms| *since_ms) <= start_ms),
            "an object expires that was referenced within the restorable period"
        );
        Ok(garbage.into_keys().filter(is_needed).collect())
    }

    /// Stores the length that follows from the members' settings, and returns it. Zero ends the period.
    async fn update_length(&self, service: &Service, names: &[String]) -> Result<Duration, StoreError> {
        let (stored, mut others) = (self.stored_in(names).length, self.lengths(names));
        let Some(length) = period::length(service, stored) else {
            return Ok(period::UNDECIDED);
        };
        if length.is_zero() || Some(length) < stored {
            tracing::warn!(
                event = "backup_retention_shortened",
                group = self.group.0,
                from = stored.map(|stored| humantime::format_duration(stored).to_string()),
                to = humantime::format_duration(length).to_string(),
                "all members set a shorter `cold.backup_retention`; shortening the restorable period"
            );
        }
        // The earlier length goes last, so that an interruption leaves no period without one.
        if length.is_zero() {
            self.remove(&self.versions(names)).await?;
        } else if !others.remove(&length) {
            self.put_length(length).await?;
        }
        for other in others {
            self.store.remove(&self.length_key(other)).await?;
        }
        Ok(length)
    }

    async fn put_length(&self, length: Duration) -> Result<Put, StoreError> {
        let (key, packed) = (self.length_key(length), packed(RETENTION, &Record::default()));
        self.store.put(&key, &packed, Instant::now() + upload_timeout(0)).await
    }

    fn length_key(&self, length: Duration) -> String {
        format!("{}period-{:016x}", self.prefix(), length.as_millis())
    }

    /// There are several during a change. The longest counts.
    fn lengths(&self, names: &[String]) -> BTreeSet<Duration> {
        let prefix = self.prefix() + "period-";
        let parse = |name: &String| {
            let length = Duration::from_millis(u64::from_str_radix(name.strip_prefix(&prefix)?, 16).ok()?);
            (self.length_key(length) == *name && length <= period::UNDECIDED).then_some(length)
        };
        names.iter().filter_map(parse).collect()
    }

    /// The earliest time from `start_ms` on that needs no missing object.
    fn audit(&self, record: &Record, names: &[String], start_ms: u64) -> u64 {
        let stored: BTreeSet<_> = names
            .iter()
            .filter_map(|key| object_of(self.cluster, self.group, key))
            .collect();
        let missing = record
            .unreferenced
            .iter()
            .filter(|(object, _)| !stored.contains(object));
        let intact_ms = missing.map(|(_, since_ms)| *since_ms).fold(start_ms, u64::max);
        if intact_ms > start_ms {
            tracing::error!(
                event = "backup_lost",
                group = self.group.0,
                "retained objects are missing from the object store; shortening the restorable period"
            );
        }
        intact_ms
    }

    /// An unusable record counts as empty, which retains its objects for another period.
    async fn read(&self, version: Version, generation: u64) -> Result<Record, StoreError> {
        match self.store.head::<Record>(RETENTION, &self.key(version).into()).await {
            Ok(record) if record.generation == generation => Ok(record),
            Ok(_) | Err(ColdReadError::Bad { .. }) => Ok(Record::default()),
            Err(error) => Err(error.into()),
        }
    }

    async fn put(&self, version: Version, record: &Record) -> Result<Put, StoreError> {
        let packed = packed(RETENTION, record);
        let deadline = Instant::now() + upload_timeout(packed.head.len() as u64);
        self.store.put(&self.key(version), &packed, deadline).await
    }

    /// Oldest first, so that an interruption does not extend the period.
    async fn remove(&self, versions: &BTreeSet<Version>) -> Result<(), StoreError> {
        for version in versions {
            self.store.remove(&self.key(*version)).await?;
        }
        Ok(())
    }

    fn prefix(&self) -> String {
        format!("{}retention-", prefix_of(self.cluster, self.group))
    }

    fn key(&self, Version { start_ms, sequence }: Version) -> String {
        format!("{}{start_ms:016x}-{sequence:016x}", self.prefix())
    }

    fn versions(&self, names: &[String]) -> BTreeSet<Version> {
        let prefix = self.prefix();
        let parse = |name: &String| {
            let (start, sequence) = name.strip_prefix(&prefix)?.split_once('-')?;
            let version = Version {
                start_ms: u64::from_str_radix(start, 16).ok()?,
                sequence: u64::from_str_radix(sequence, 16).ok()?,
            };
            (self.key(version) == *name).then_some(version)
        };
        names.iter().filter_map(parse).collect()
    }
}
