//! Backup worker: the leader of a group adds what was committed since its last round, and from time to time the whole
//! state anew.
//!
//! All groups that a node leads share files, so that the cost depends on the amount of data, not on the number of
//! groups. States and logs are in separate files: a state is needed as long as its group is quiet, and would keep the
//! logs of others.
//!
//! A state is written again when the log after it has grown to several times its size, or has many pieces. So backups
//! are a small multiple of what was appended, and a restore never reads more.

mod audit;
mod history;
mod purge;
mod shutdown;
mod throttle;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use net::rng::RngStream;
use net::rt::{self, Either, Instant, Quantum};
use rand::RngExt;

use super::format::{FileBuilder, Section, SectionContent, StateName};
use super::restore::{BackupReader, RestoreError};
use crate::ids::GroupId;
use crate::objects::{Put, Store, StoreError, upload_timeout};
use crate::service::Service;
use crate::stream::LOG_FORMAT_STORAGE;
pub(crate) use shutdown::back_up_before_stop;
use throttle::Throttle;

/// The longest log after a state, in sizes of the state.
const LOG_PER_STATE: u64 = 4;

/// The highest compression ratio that counts in these sizes: the time of a restore depends on the uncompressed log.
const COMPRESSION_MAX: u64 = 8;

/// The longest file, in sizes of an object, since only a restore reads it; but no longer than this many bytes unless an
/// object is, since it is in memory until it is uploaded.
const FILE_PER_OBJECT: u64 = 3;
const FILE_BYTES: u64 = 24 << 20;

/// The longest pause, in rounds, after a state could not be written: each attempt uploads as much of it as can be read.
const REST_MAX: u32 = 64;

/// Bytes of entries read at once.
const READ_BYTES: Quantum = Quantum::new(2048..=1 << 20);

/// After so many rounds a state is written anew, however short its log: a restore fetches a piece for each round, and a
/// shared file is kept for all its groups.
const ROUNDS_PER_STATE: u32 = 256;

/// The longest pause between two checks whether an audit is due.
const POLL: Duration = Duration::from_secs(2);

/// Why a round of the backup was abandoned.
#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot encode a backup file: {0}")]
    Encoding(#[from] rt::JoinError),
    #[error("backup file {key} was already written by another node")]
    KeyTaken { key: String },
    #[error(transparent)]
    Read(#[from] RestoreError),
}

/// How far one group is backed up.
#[derive(Debug, Default)]
struct GroupProgress {
    term: u64,
    /// The first entry that is not backed up; none while no state is.
    next: Option<u64>,
    /// The least that `next` was before backup files were lost.
    next_before_loss: Option<u64>,
    state_bytes: u64,
    /// Bytes of a state whose last part is still to come.
    partial_state_bytes: u64,
    log_bytes: u64,
    /// Rounds since the last state.
    log_rounds: u32,
    /// The pause after a state could not be written, in rounds, and how many of them are left.
    rest: (u32, u32),
    /// A state is due that sorts after this one, however short the log is.
    renews: Option<StateName>,
    /// Whether the group is known to have a retention record.
    has_period: bool,
}

/// Backs up the groups that this node leads, until it is dropped. Apart from tiering, which may take long.
pub(crate) async fn back_up_groups(service: Arc<Service>, store: Arc<Store>, rng: RngStream) {
    let every = service.config.cold.record_every;
    let poll = POLL.min(service.config.cold.sweep_every);
    let mut worker = BackupWorker::new(service, store, rng);
    let mut next_round = Instant::now() + every;
    let mut revoked = worker.service.access.revoked().len();
    loop {
        let pause = rt::sleep_until(next_round.min(Instant::now() + poll));
        let is_requested = matches!(
            rt::race(pause, worker.store.backup_requested()).await,
            Either::Right(())
        );
        worker.throttle = Throttle::periodic(every);
        if is_requested {
            worker.throttle = Throttle::default();
            // The leaders back up now, and an erasure waits for the purge of this log.
            worker.applied_before.clear();
        }
        // A restore must not bring back a token that was revoked just before the loss of the cluster.
        let revoked_before = std::mem::replace(&mut revoked, worker.service.access.revoked().len());
        let is_due = is_requested || revoked > revoked_before || Instant::now() >= next_round;
        if let Some(cluster) = worker.store.cluster() {
            let store = worker.store.clone();
            let _turn = store.backup_turn.lock().await;
            worker.step(cluster, is_due).await;
        }
        if is_due {
            let interval = every.mul_f64(worker.rng.random_range(0.8..1.2));
            next_round = Instant::now() + interval.saturating_sub(worker.throttle.paused());
        }
    }
}

struct BackupWorker {
    service: Arc<Service>,
    store: Arc<Store>,
    rng: RngStream,
    throttle: Throttle,
    /// See [`Store::generation`]; none before it was read.
    generation: Option<u64>,
    /// When the last audit ended; `None` after a failure.
    audited_at: Option<Instant>,
    /// Since when this node has led a group without a verified store.
    unverified_since: Option<Instant>,
    /// The groups that this node leads.
    groups: BTreeMap<GroupId, GroupProgress>,
    /// Files that no group needs, and since when this is known.
    obsolete: BTreeMap<String, Instant>,
    /// The last listing, for its cached heads.
    listing: Option<Arc<BackupReader>>,
    /// How many entries of each group were applied at recent times, oldest first. Only with retention.
    applied_before: VecDeque<(Instant, Vec<u64>)>,
    /// The longest restorable period of any group at the last listing; `None` if a listing is due.
    stored_retention: Option<Duration>,
}

impl BackupWorker {
    fn new(service: Arc<Service>, store: Arc<Store>, rng: RngStream) -> Self {
        Self {
            service,
            store,
            rng,
            throttle: Throttle::default(),
            generation: None,
            audited_at: None,
            unverified_since: None,
            groups: BTreeMap::new(),
            obsolete: BTreeMap::new(),
            listing: None,
            applied_before: VecDeque::new(),
            stored_retention: None,
        }
    }

    /// Audits the backup and adds to it, as far as either is due, and publishes the result.
    async fn step(&mut self, cluster: u128, is_round_due: bool) {
        let (began, groups) = (Instant::now(), self.service.groups.clone());
        let applied: Vec<_> = groups.ids().map(|group| groups.applied(group)).collect();
        let audited = self.audit(cluster).await;
        let writes = match &audited {
            Ok(is_behind) => *is_behind || is_round_due,
            Err(BackupError::Store(StoreError::TakenOver { .. })) => false,
            // Uploads may work while listings fail.
            Err(_) => is_round_due,
        };
        let mut result = audited.map(drop);
        if writes && self.store.is_verified() {
            result = result.and(self.round(cluster).await);
        }
        if let Err(because) = &result {
            tracing::warn!(because = because.to_string(), "backup failed; will retry");
            self.audited_at = None;
        }
        // Also for groups that wrote nothing: garbage collection depends on it, and a new leader has no report yet.
        for (group, group_progress) in &self.groups {
            let next = group_progress.next.unwrap_or(0);
            let is_complete = result.is_ok() && applied[group.index()].is_some_and(|applied| applied.index < next);
            self.store.update_report(*group, |report| {
                report.recorded_entries = next;
                report.backed_up_until = is_complete.then_some(began).or(report.backed_up_until);
            });
        }
        self.sample_applied();
        for group in groups.ids() {
            self.publish_audit(group, result.as_ref().err());
            self.retain_log(group);
        }
    }

    async fn round(&mut self, cluster: u128) -> Result<(), BackupError> {
        let led: Vec<GroupId> = self.groups.keys().copied().collect();
        let (mut file, mut without_log) = (FileBuilder::default(), Vec::new());
        for group in &led {
            // The log first: if the state is damaged here, the group is backed up all the same.
            if !self.add_log(cluster, &mut file, *group).await? || self.wants_state(*group) {
                without_log.push(*group);
            }
        }
        self.put(cluster, file).await?;
        let mut file = FileBuilder::default();
        for group in &without_log {
            if self.may_try(*group) {
                self.add_state(cluster, &mut file, *group).await?;
            }
        }
        self.put(cluster, file).await?;
        // With retention, a new state makes nothing obsolete yet.
        if self.begin_periods(cluster).await? || !without_log.is_empty() && self.retention().is_zero() {
            let backup = self.list_files(cluster).await?;
            self.review(&backup).await?;
        }
        self.clear().await;
        Ok(())
    }

    async fn list_files(&mut self, cluster: u128) -> Result<Arc<BackupReader>, BackupError> {
        let backup = BackupReader::open_to(&self.store, cluster, Vec::new()).await?;
        if let Some(earlier) = self.listing.replace(backup.clone()) {
            backup.inherit_heads(&earlier);
        }
        Ok(backup)
    }

    /// Finds the files that no group needs, and the states that are due.
    async fn review(&mut self, backup: &BackupReader) -> Result<(), BackupError> {
        let starts = self.review_periods(backup).await?;
        let now = Instant::now();
        let obsolete = backup.expired(&starts).await?.into_iter().map(|key| {
            let since = self.obsolete.get(&key).copied().unwrap_or(now);
            (key, since)
        });
        self.obsolete = obsolete.collect();
        self.review_purge(&backup.backup_files);
        Ok(())
    }

    /// The nonce of a new state. It decides between two states of the same entry.
    fn nonce(&mut self, group: GroupId) -> u64 {
        match self.groups.get(&group).and_then(|progress| progress.renews) {
            Some(old) => old.nonce.saturating_add(self.rng.random_range(1..1 << 40)),
            None => self.rng.random(),
        }
    }

    /// The time before which all acknowledged writes of a group are applied here.
    fn complete_ms(&self, group: GroupId) -> u64 {
        let groups = &self.service.groups;
        match groups.leading_term(group) {
            Some(_) => groups.now_ms(group),
            None => groups.view(group).now_ms(),
        }
    }

    fn wants_state(&self, group: GroupId) -> bool {
        let object = self.service.config.cold.object;
        self.groups.get(&group).is_none_or(|group_progress| {
            group_progress.next.is_none()
                || group_progress.renews.is_some()
                || group_progress.log_bytes > LOG_PER_STATE * group_progress.state_bytes.max(object)
                || group_progress.log_rounds >= ROUNDS_PER_STATE
        })
    }

    /// The first entry that is still to be backed up, if the log holds it. If not, the whole state is due.
    fn unwritten(&self, group: GroupId) -> Option<u64> {
        let next = self.groups.get(&group)?.next?;
        self.service.groups.log_contains(group, next).then_some(next)
    }

    /// Retains the log from the first entry that is not backed up.
    fn retain_log(&self, group: GroupId) {
        let from = self.unwritten(group).or(self.recently_applied(group));
        self.service.groups.retain_log_from(group, from);
    }

    /// Whether a state may be written that failed before.
    fn may_try(&mut self, group: GroupId) -> bool {
        self.groups.get_mut(&group).is_some_and(|group_progress| {
            let (_, left) = &mut group_progress.rest;
            *left = left.saturating_sub(1);
            *left == 0
        })
    }

    /// Adds the entries of a group applied since the last round; `false` if its log no longer holds them.
    async fn add_log(&mut self, cluster: u128, file: &mut FileBuilder, group: GroupId) -> Result<bool, BackupError> {
        let at_ms = self.complete_ms(group);
        let Some(group_progress) = self.groups.get_mut(&group) else {
            return Ok(true);
        };
        group_progress.log_rounds += u32::from(group_progress.log_rounds > 0);
        let (Some(applied), Some(mut next)) = (self.service.groups.applied(group), group_progress.next) else {
            return Ok(false);
        };
        let mut begins = true;
        while next <= applied.index {
            let read = self.service.groups.back_up_log(group, next, READ_BYTES.get());
            let entries = match self.throttle.run(read).await {
                Ok(entries) if entries.is_empty() => return Ok(false),
                Ok(entries) => entries,
                // Other groups can be backed up all the same.
                Err(error) => {
                    tracing::warn!(group = group.0, %error, "failed to back up a group; will retry");
                    return Ok(true);
                }
            };
            if self.is_full(file, begins) {
                self.put(cluster, std::mem::take(file)).await?;
                begins = true;
            }
            for entry in entries {
                let (from, to) = (next, entry.id.index);
                match file.last().filter(|_| !begins) {
                    Some(section) => {
                        section.term = entry.id.term;
                        if let SectionContent::Log { to: last, .. } = &mut section.holds {
                            *last = to;
                        }
                    }
                    None => file.begin(group, SectionContent::Log { from, to }, entry.id.term, 0),
                }
                file.add(entry.bytes);
                (begins, next) = (false, to + 1);
            }
        }
        // Only now: more was to come after the sections uploaded before.
        if let Some(section) = file.last().filter(|_| !begins) {
            section.at_ms = at_ms;
        }
        Ok(true)
    }

    /// Adds the current state of a group.
    async fn add_state(&mut self, cluster: u128, file: &mut FileBuilder, group: GroupId) -> Result<(), BackupError> {
        let object = self.service.config.cold.object;
        let piece_bytes = usize::try_from(object).unwrap_or(usize::MAX).min(READ_BYTES.get());
        let at_ms = self.service.groups.now_ms(group);
        let mut taken = match self.service.groups.back_up_state(group, piece_bytes).await {
            Ok(Some(taken)) => taken,
            Ok(None) => return Ok(()),
            Err(error) => {
                tracing::warn!(group = group.0, %error, "failed to back up a group; will retry");
                return Ok(());
            }
        };
        let (index, term, nonce) = (taken.at.index, taken.at.term, self.nonce(group));
        let at_ms = at_ms.max(taken.time_ms);
        self.close_gap(cluster, group, index).await?;
        // The log after the state must still be there when all of it is written. Where the log continues the present
        // backup, it is retained from there anyway: the safer way, should the state fail.
        if self.unwritten(group).is_none() {
            self.service.groups.retain_log_from(group, Some(index + 1));
        }
        let state = StateName { index, nonce };
        let (mut part, mut begins) = (0, true);
        let mut next = taken.next().await;
        while let Ok(Some(frame)) = next {
            next = self.throttle.run(taken.next()).await;
            if self.is_full(file, begins) {
                self.put(cluster, std::mem::take(file)).await?;
                part += u32::from(!begins);
                begins = true;
            }
            let is_last = matches!(next, Ok(None));
            let holds = SectionContent::State { state, part, is_last };
            match file.last().filter(|_| !begins) {
                Some(section) => section.holds = holds,
                None => file.begin(group, holds, term, at_ms),
            }
            file.add(frame);
            begins = false;
        }
        if let Err(error) = next {
            // A state without its last part is ignored. It is written again only when it is due.
            tracing::warn!(group = group.0, %error, "failed to back up the state of a group; will retry");
            if let Some(group_progress) = self.groups.get_mut(&group) {
                (group_progress.log_bytes, group_progress.log_rounds) = (0, 1);
                let rounds = (2 * group_progress.rest.0).clamp(1, REST_MAX);
                group_progress.rest = (rounds, rounds);
            }
            return Ok(());
        }
        tracing::debug!(group = group.0, index, "backed up the state of a group");
        Ok(())
    }

    /// Whether a file is full, or has no room for a new section if one begins.
    fn is_full(&self, file: &FileBuilder, begins: bool) -> bool {
        let object = self.service.config.cold.object;
        let most = object.max(FILE_BYTES.min(FILE_PER_OBJECT * object));
        file.bytes() >= most || (begins && !file.takes_another())
    }

    async fn put(&mut self, cluster: u128, mut file: FileBuilder) -> Result<(), BackupError> {
        let (bytes, generation, nonce) = (file.bytes(), self.generation.unwrap_or(0), self.rng.random());
        let timeout = upload_timeout(bytes);
        file.is_compressed = self.service.membership.log_format() >= LOG_FORMAT_STORAGE;
        let Some((key, packed, sections)) = rt::blocking(move || file.packed(cluster, generation, nonce)).await? else {
            return Ok(());
        };
        match self.store.put(&key, &packed, Instant::now() + timeout).await? {
            Put::Stored => {}
            Put::Taken => return Err(BackupError::KeyTaken { key }),
        }
        let stored: u64 = sections.iter().map(|section| section.len).sum();
        for mut section in sections {
            section.len *= bytes.div_ceil(stored * COMPRESSION_MAX).max(1);
            if let Some(group_progress) = self.groups.get_mut(&section.group) {
                group_progress.add_stored(&section);
                self.retain_log(section.group);
            }
        }
        Ok(())
    }

    /// Deletes files that were needed by no group for long enough.
    async fn clear(&mut self) {
        let grace = self.service.membership.longest_declared("cold.grace");
        let grace = self.store.active_purge().map_or(grace, |purge| purge.grace.min(grace));
        let due = self.obsolete.iter().filter(|(_, since)| since.elapsed() >= grace);
        for key in due.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            if let Err(because) = self.store.remove(&key).await {
                tracing::debug!(
                    key,
                    because = because.to_string(),
                    "failed to delete an obsolete backup file; will retry"
                );
                // Other files come first the next time.
                self.obsolete.insert(key, Instant::now());
                return;
            }
            self.obsolete.remove(&key);
        }
    }
}

impl GroupProgress {
    /// Notes that a section of the group is stored.
    fn add_stored(&mut self, section: &Section) {
        match section.holds {
            SectionContent::Log { from, to } => {
                debug_assert!(
                    Some(from) <= self.next,
                    "entries from {from} on count as backed up after a gap"
                );
                self.next = Some(to + 1);
                self.log_bytes += section.len;
                self.log_rounds = self.log_rounds.max(1);
            }
            SectionContent::State { state, part, is_last } => {
                let before = if part == 0 { 0 } else { self.partial_state_bytes };
                self.partial_state_bytes = before + section.len;
                if is_last {
                    self.next = self.next.max(Some(state.index + 1));
                    (self.state_bytes, self.log_bytes, self.log_rounds) = (self.partial_state_bytes, 0, 0);
                    (self.rest, self.renews) = ((0, 0), None);
                }
            }
        }
    }
}
