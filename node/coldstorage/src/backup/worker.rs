//! Backup worker: the leader of a group adds what was committed since its last round, and from time to time the whole
//! state anew.
//!
//! All groups that a node leads share files, so that the cost depends on the amount of data, not on the number of
//! groups. States and logs are in separate files: a state is needed as long as its group is quiet, and would keep the
//! logs of others.
//!
//! The time of a round depends only on what is new. The [auditor](super::auditor) does everything that concerns the
//! whole history.

mod check;
mod progress;
mod restorable_period;
mod shutdown;
mod throttle;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use futures_util::future::join4;
use net::rng::RngStream;
use net::rt::{self, Either, Instant, Quantum};
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_raftstore::objects::{Packed, Put, Store, StoreError, upload_timeout};
use node_raftstore::replication::{Duty, DutyRecorder};
use rand::RngExt;

use super::auditor::audit_backup;
use super::exchange::{Exchange, Led, poll_interval};
use super::follower::{keep_logs, retain_unconfirmed};
use super::format::{FileBuilder, Head, SectionContent, StateName, file_key};
use super::nonce::nonce;
use super::on_demand::check_objects;
use super::watermark::Watermark;
use progress::GroupProgress;
pub(crate) use shutdown::back_up_before_stop;
use throttle::Throttle;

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

/// Names that are tried for a file. Nodes that stop together upload the same entries within a second.
const NAMES_MAX: u64 = 3;

/// Why a round of the backup was abandoned.
#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot encode a backup file: {0}")]
    Encoding(#[from] rt::JoinError),
    #[error("backup file {key} was already written by another node")]
    KeyTaken { key: String },
}

/// Runs the tasks of the backup, until it is dropped. Apart from tiering, which may take long.
pub(crate) async fn back_up_groups(service: Arc<Service>, store: Arc<Store>, rng: RngStream) {
    let worker = BackupWorker::new(service.clone(), store.clone(), rng);
    let exchange = worker.exchange.clone();
    join4(
        Box::pin(keep_logs(&service, &store, &exchange)),
        Box::pin(worker.run()),
        Box::pin(audit_backup(&service, &store, &exchange)),
        Box::pin(check_objects(&service, &store, &exchange)),
    )
    .await;
}

struct BackupWorker {
    service: Arc<Service>,
    store: Arc<Store>,
    exchange: Arc<Exchange>,
    rng: RngStream,
    throttle: Throttle,
    /// Whether the last step failed. The chains are then checked again.
    has_failed: bool,
    /// Whether this step has changed what an audit would find.
    wants_audit: bool,
    /// Since when this node has led a group without a verified store.
    unverified_since: Option<Instant>,
    /// The groups that this node leads.
    groups: BTreeMap<GroupId, GroupProgress>,
    /// The key of this node's last watermark, if it is known.
    watermark: Option<String>,
    /// How far all groups were known to be backed up then.
    watermark_positions: Vec<Option<u64>>,
}

impl BackupWorker {
    fn new(service: Arc<Service>, store: Arc<Store>, rng: RngStream) -> Self {
        Self {
            service,
            store,
            exchange: Arc::default(),
            rng,
            throttle: Throttle::default(),
            has_failed: false,
            wants_audit: false,
            unverified_since: None,
            groups: BTreeMap::new(),
            watermark: None,
            watermark_positions: Vec::new(),
        }
    }

    async fn run(mut self) {
        let (store, exchange) = (self.store.clone(), self.exchange.clone());
        let (every, poll) = (self.service.config.cold.record_every, poll_interval(&self.service));
        let mut next_round = Instant::now() + every;
        let mut revoked = self.service.access.revoked().len();
        loop {
            let pause = rt::sleep_until(next_round.min(Instant::now() + poll));
            let pause = rt::race(pause, exchange.has_findings.notified());
            let is_requested = matches!(rt::race(pause, store.backup_requested()).await, Either::Right(()));
            self.throttle = Throttle::periodic(every);
            if is_requested {
                self.throttle = Throttle::default();
                exchange.positions_wanted.notify_one();
                exchange.objects_wanted.notify_one();
            }
            // A restore must not bring back a token that was revoked just before the loss of the cluster.
            let revoked_before = std::mem::replace(&mut revoked, self.service.access.revoked().len());
            let is_due = is_requested || revoked > revoked_before || Instant::now() >= next_round;
            if let Some(cluster) = store.cluster() {
                let _turn = store.backup_turn.lock().await;
                self.step(cluster, is_due).await;
            }
            if is_due {
                let interval = every.mul_f64(self.rng.random_range(0.8..1.2));
                next_round = Instant::now() + interval.saturating_sub(self.throttle.paused());
            }
        }
    }

    /// Checks the chains and adds to them, as far as either is due, and publishes the result.
    async fn step(&mut self, cluster: u128, is_round_due: bool) {
        let (began, groups) = (Instant::now(), self.service.groups.clone());
        let mut watermark = Watermark::now(&self.service);
        let applied: Vec<_> = groups.ids().map(|group| groups.applied(group)).collect();
        let terms = self.update_led();
        // A purge waits for the log up to its cuts.
        let is_round_due = self.take_findings() || is_round_due || self.store.active_purge().is_some();
        let checked = self.check_if_due(cluster, terms.clone()).await;
        let writes = match &checked {
            Ok(is_checked) => *is_checked || is_round_due,
            Err(BackupError::Store(StoreError::TakenOver { .. })) => false,
            // Uploads may work while listings fail.
            Err(_) => is_round_due,
        };
        let (is_checked, mut result) = (matches!(checked, Ok(true)), checked.map(drop));
        if writes && self.store.is_verified() {
            result = result.and(self.round(cluster).await);
        }
        let backlog_of = |progress: Option<&GroupProgress>, group: GroupId| {
            let next = progress.and_then(GroupProgress::position).unwrap_or(0);
            applied[group.index()].map(|applied| (applied.index + 1).saturating_sub(next))
        };
        let complete = self
            .groups
            .iter()
            .filter(|(group, it)| backlog_of(Some(it), **group) == Some(0));
        watermark.groups = complete.map(|(group, _)| *group).collect();
        if result.is_ok() && self.is_watermark_due(&watermark, writes, is_checked) {
            result = self.put_watermark(cluster, &watermark).await;
        }
        self.has_failed = result.is_err();
        if let Err(because) = &result {
            tracing::warn!(because = because.to_string(), "backup failed; will retry");
        }
        // Also for groups that wrote nothing: garbage collection depends on it, and a new leader has no report yet.
        for &group in terms.keys() {
            let backlog = backlog_of(self.groups.get(&group), group);
            self.duty(group).pending(backlog.unwrap_or(0));
            match &result {
                Err(error) => self.duty(group).blocked(error),
                Ok(()) if self.unverified_since.is_some() => self.duty(group).blocked(StoreError::Unverified),
                Ok(()) if backlog == Some(0) => {
                    self.duty(group).idle();
                    self.store
                        .update_report(group, |report| report.backed_up_until = Some(began));
                }
                Ok(()) => {}
            }
            self.publish_position(group);
            self.publish_finding(group, result.as_ref().err());
            if is_checked && result.is_ok() && watermark.groups.contains(&group) {
                self.store.with_backup_state(group, |state| {
                    (state.chain_checked_at, state.wants_chain_check) = (Some(began), false);
                });
            }
        }
        // It would be out of date when this node leads again.
        for group in groups.ids().filter(|group| !terms.contains_key(group)) {
            self.store.update_audit(group, |audit| audit.backup = None);
        }
        if std::mem::take(&mut self.wants_audit) {
            self.exchange.audit_wanted.notify_one();
        }
    }

    /// How far each group is known to be backed up, by whichever leader.
    fn positions(&self) -> Vec<Option<u64>> {
        let position = |group| self.store.with_backup_state(group, |state| state.position);
        self.service.groups.ids().map(position).collect()
    }

    /// An idle cluster needs no new watermark. But while any group advances, that of an idle one would hold its restore back.
    fn is_watermark_due(&self, watermark: &Watermark, has_written: bool, is_checked: bool) -> bool {
        let groups = &self.service.groups;
        let has_news = self.positions() != self.watermark_positions;
        // A node does not learn the positions of groups of which it has no replica.
        let is_round_marked = has_written && (has_news || is_checked || groups.ids().any(|it| !groups.is_local(it)));
        let is_idle = watermark.groups.len() == self.groups.len();
        !watermark.groups.is_empty() && self.store.is_verified() && (is_round_marked || has_news && is_idle)
    }

    async fn put_watermark(&mut self, cluster: u128, watermark: &Watermark) -> Result<(), BackupError> {
        let (generation, positions) = (self.exchange.shared().generation.unwrap_or(0), self.positions());
        let putting = watermark.put(&self.service, &self.store, (cluster, generation), &mut self.watermark);
        putting.await?;
        self.watermark_positions = positions;
        Ok(())
    }

    fn duty(&self, group: GroupId) -> DutyRecorder {
        self.service.groups.duties().of(Duty::Backup, group)
    }

    /// Publishes how far a group is backed up, and retains its log from there.
    fn publish_position(&self, group: GroupId) {
        let Some(progress) = self.groups.get(&group) else {
            return retain_unconfirmed(&self.service, &self.store, group);
        };
        let (next, revision) = (progress.position(), progress.revision());
        self.exchange.shared().led.insert(group, Led { next, revision });
        self.store.with_backup_state(group, |state| state.position = next);
        self.store
            .update_report(group, |report| report.recorded_entries = next.unwrap_or(0));
        self.service.groups.retain_log_from(group, self.unwritten(group));
    }

    /// Publishes what is wrong with the backup of a group.
    fn publish_finding(&self, group: GroupId, failure: Option<&BackupError>) {
        let incomplete = self.groups.get(&group).and_then(|progress| {
            let lacks_state = progress.rest.0 > 0 && self.unwritten(group).is_none();
            let text = "is incomplete, and has not been rewritten yet";
            let is_incomplete = progress.defect.is_some() || lacks_state || progress.next < progress.next_before_loss;
            let parts = [
                Some(text),
                progress.defect.as_deref(),
                progress.state_failure.as_deref(),
            ];
            is_incomplete.then(|| Vec::from_iter(parts.into_iter().flatten()).join(": "))
        });
        let defect = incomplete.as_ref().map(|it| format!("the backup {it}"));
        self.duty(group).set_defect("chain", defect);
        let audit_failure = self.exchange.shared().audit_failure.clone();
        let failure = failure.map(ToString::to_string).or(audit_failure);
        let finding = failure.map(|error| format!("is failing: {error}")).or(incomplete);
        self.store.update_audit(group, |audit| audit.backup = finding);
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
        self.wants_audit |= !without_log.is_empty() && self.exchange.retention(&self.service).is_zero();
        self.begin_periods(cluster).await
    }

    /// The nonce of a new state. It decides between two states of the same entry.
    fn state_nonce(&mut self, group: GroupId) -> u64 {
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
        self.groups
            .get(&group)
            .is_none_or(|progress| progress.wants_state(object))
    }

    /// The first entry that is still to be backed up, if the log holds it. If not, the whole state is due.
    fn unwritten(&self, group: GroupId) -> Option<u64> {
        let next = self.groups.get(&group)?.next?;
        self.service.groups.log_contains(group, next).then_some(next)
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
        group_progress.count_round(at_ms);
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
                    self.duty(group).blocked(format_args!("cannot read the log: {error}"));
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
                self.record_state_failure(group, &error);
                return Ok(());
            }
        };
        let (index, term, nonce) = (taken.at.index, taken.at.term, self.state_nonce(group));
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
            self.record_state_failure(group, &error);
            if let Some(group_progress) = self.groups.get_mut(&group) {
                group_progress.postpone_state(REST_MAX);
            }
            return Ok(());
        }
        tracing::debug!(group = group.0, index, "backed up the state of a group");
        Ok(())
    }

    /// Keeps the cause with the group's progress: the upload of the parts that were read clears the duty's blocker.
    fn record_state_failure(&mut self, group: GroupId, error: &impl Display) {
        let cause = format!("cannot read the state: {error}");
        self.duty(group).blocked(&cause);
        if let Some(progress) = self.groups.get_mut(&group) {
            progress.state_failure = Some(cause);
        }
    }

    /// Whether a file is full, or has no room for a new section if one begins.
    fn is_full(&self, file: &FileBuilder, begins: bool) -> bool {
        let object = self.service.config.cold.object;
        let most = object.max(FILE_BYTES.min(FILE_PER_OBJECT * object));
        file.bytes() >= most || (begins && !file.takes_another())
    }

    async fn put(&mut self, cluster: u128, file: FileBuilder) -> Result<(), BackupError> {
        let bytes = file.bytes();
        let timeout = upload_timeout(bytes);
        let Some((packed, head)) = rt::blocking(move || file.packed(cluster)).await? else {
            return Ok(());
        };
        self.upload(&head, &packed, Instant::now() + timeout).await?;
        let stored: u64 = head.sections.iter().map(|section| section.len).sum();
        for mut section in head.sections {
            section.len *= bytes.div_ceil(stored * COMPRESSION_MAX).max(1);
            let Some(group_progress) = self.groups.get_mut(&section.group) else {
                continue;
            };
            group_progress.add_stored(&section);
            // Before its last part, the log after a first state must stay retained.
            if !matches!(section.holds, SectionContent::State { is_last: false, .. }) {
                self.publish_position(section.group);
            }
            self.duty(section.group).progressed();
        }
        Ok(())
    }

    /// Stores a file under an unused name.
    async fn upload(&mut self, head: &Head, packed: &Packed, deadline: Instant) -> Result<(), BackupError> {
        let sections = || head.sections.iter().map(|section| (section.group, section.holds));
        let has_states = sections().any(|(_, holds)| matches!(holds, SectionContent::State { .. }));
        let generation = self.exchange.shared().generation.unwrap_or(0);
        let (now_ms, random) = (self.service.groups.wall_clock_ms(), u64::from(self.rng.random::<u32>()));
        // All groups wait for this upload, which is repeated for a minute before it fails.
        let duties: Vec<_> = self.groups.keys().map(|group| self.duty(*group)).collect();
        let on_failure = |error: &StoreError| duties.iter().for_each(|duty| duty.blocked(error));
        let mut key = String::new();
        for attempt in 0..NAMES_MAX {
            let nonce = nonce(has_states, now_ms, head.file_len(), random + attempt);
            key = file_key(head.cluster, generation, nonce, sections());
            if self.store.put_observed(&key, packed, deadline, &on_failure).await? == Put::Stored {
                return Ok(());
            }
        }
        Err(BackupError::KeyTaken { key })
    }
}
