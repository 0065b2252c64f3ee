//! The auditor lists all backup files: it compares them with what the worker has written, publishes the restorable
//! period, and deletes what has expired. That takes time in proportion to the history, so nothing waits for it.
//!
//! The garbage collector audits the objects that the groups reference.

mod deletion;
mod purge;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use net::rt::{self, Either, Instant};
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_raftstore::objects::{Purge, RestorablePeriod, Store, StoreError};
use node_raftstore::replication::Duty;

use super::exchange::{Exchange, Finding, Led, poll_interval};
use super::findings::record_file_audit;
use super::listing::{Listing, compute};
use super::ownership::check_owner;
use super::restore::{BackupReader, Heads, RestoreError};
use super::{period, retained_from_now};
use deletion::Obsolete;

/// A group that changes gets at least so many states per period, which bounds how long expired data stays.
const STATES_PER_PERIOD: u32 = 4;

struct Auditor<'a> {
    service: &'a Service,
    store: &'a Arc<Store>,
    exchange: &'a Exchange,
    obsolete: Obsolete,
    heads: Heads,
}

/// Audits the groups that the worker backs up: when it asks, after a failure, and every `cold.sweep_every`.
pub(super) async fn audit_backup(service: &Service, store: &Arc<Store>, exchange: &Exchange) {
    let sweep_every = service.config.cold.sweep_every;
    let mut auditor = Auditor {
        service,
        store,
        exchange,
        obsolete: Obsolete::default(),
        heads: Heads::new(),
    };
    // When the last audit ended, and how long it took; `None` if one is due.
    let mut last: Option<(Instant, Duration)> = None;
    loop {
        let pause = rt::sleep(poll_interval(service));
        let is_wanted = matches!(
            rt::race(pause, exchange.audit_wanted.notified()).await,
            Either::Right(())
        );
        let mut led = exchange.shared().led.clone();
        led.retain(|group, _| service.groups.leading_term(*group).is_some());
        let Some(cluster) = store.cluster().filter(|_| store.is_verified() && !led.is_empty()) else {
            (last, exchange.shared().audit_failure) = (None, None);
            continue;
        };
        if is_wanted || store.active_purge().is_some() || last.is_none_or(|(at, _)| at.elapsed() >= sweep_every) {
            let began = Instant::now();
            let failure = auditor.audit(cluster, &led).await.err().map(|error| error.to_string());
            last = failure.is_none().then(|| (Instant::now(), began.elapsed()));
            for &group in led.keys() {
                match &failure {
                    Some(failure) => service.groups.duties().of(Duty::Audit, group).blocked(failure),
                    None => record_file_audit(service, store, group),
                }
            }
            if let Some(because) = &failure {
                tracing::warn!(because, "the audit of the backup failed; will retry");
            }
            exchange.shared().audit_failure = failure;
        }
        if let Some((_, took)) = last {
            // At least as long as the audit, or slow listings would starve the deletions.
            let deadline = Instant::now() + sweep_every.max(took);
            auditor.obsolete.delete_due(service, store, cluster, deadline).await;
        }
    }
}

impl Auditor<'_> {
    async fn audit(&mut self, cluster: u128, led: &BTreeMap<GroupId, Led>) -> Result<(), RestoreError> {
        // An earlier listing may lack files that the purge must remove.
        let purge = self.store.active_purge();
        let listing = Arc::new(Listing::all(self.store, cluster).await?);
        let heads = std::mem::take(&mut self.heads);
        let backup = BackupReader::for_audit(self.store, cluster, listing.clone(), heads);
        let result = self.review(cluster, led, &listing, &backup, purge).await;
        drop(listing);
        // The listing is freed there too.
        self.heads = compute(move || backup.take_heads()).await?;
        result
    }

    async fn review(
        &mut self,
        cluster: u128,
        led: &BTreeMap<GroupId, Led>,
        listing: &Arc<Listing>,
        backup: &BackupReader,
        purge: Option<Purge>,
    ) -> Result<(), RestoreError> {
        let known = self.exchange.shared().generation;
        let generation = check_owner(self.service, self.store, cluster, known, &listing.files).await?;
        for (group, chain) in listing.chains(generation, led.keys().copied().collect()).await? {
            if chain.next < led[&group].next || chain.defect.is_some() {
                self.exchange.report(group, led[&group], Finding::Broken(chain));
            }
        }
        let starts = self.review_periods(led, backup).await?;
        self.obsolete.replace(backup.expired(&starts).await?).await?;
        if let Some(purge) = purge {
            self.review_purge(led, listing, generation, purge).await?;
        }
        let mut warnings = backup.unreachable();
        let (listing, obsolete) = (listing.clone(), self.obsolete.keys());
        let damage = compute(move || {
            let mut needed = listing.defects.iter().filter(|(key, _)| !obsolete.contains_key(*key));
            let (key, defect) = needed.next()?;
            Some(format!(
                "backup file {key} {defect} ({} in all), so some earlier times cannot be restored",
                1 + needed.count()
            ))
        });
        warnings.extend(damage.await?.filter(|_| !starts.is_empty()));
        warnings.extend(self.obsolete.warning());
        for &group in led.keys() {
            self.store
                .update_audit(group, |audit| audit.file_warnings.clone_from(&warnings));
        }
        Ok(())
    }

    /// Publishes the periods of the groups that this node leads, and returns the starts of all periods.
    async fn review_periods(
        &self,
        led: &BTreeMap<GroupId, Led>,
        backup: &BackupReader,
    ) -> Result<BTreeMap<GroupId, u64>, RestoreError> {
        let (service, exchange) = (self.service, self.exchange);
        // Saves a request per group in a cluster that has no period. Not before deletions: a member may have begun a
        // period that needs these files, and have dropped its setting since.
        let has_none = exchange.shared().stored_retention == Some(Duration::ZERO);
        if has_none && exchange.retention(service).is_zero() && backup.backup_files.obsolete().next().is_none() {
            return Ok(BTreeMap::new());
        }
        let stored = backup.stored_periods(service.groups.count()).await?;
        let lengths = stored
            .values()
            .map(|it| it.length.or_else(|| period::length(service, None)));
        let longest = lengths.map(|length| length.unwrap_or(period::UNDECIDED)).max();
        exchange.shared().stored_retention = longest;
        let starts: BTreeMap<_, _> = stored
            .iter()
            .filter_map(|(group, it)| Some((*group, it.start_ms?)))
            .collect();
        let retention = exchange.retention(service);
        let now_ms = service.groups.wall_clock_ms();
        let stale_ms = now_ms.saturating_sub((retention / STATES_PER_PERIOD).as_millis() as u64);
        for (&group, &progress) in led {
            if !starts.contains_key(&group) {
                exchange.report(group, progress, Finding::NoPeriod);
            }
            if retention.is_zero() {
                self.store.update_audit(group, |audit| audit.period = None);
                continue;
            }
            // First, so that a state with an unreadable head is replaced.
            if let Some(newest) = backup.backup_files.states(group).last()
                && progress.next > Some(newest.name.index + 1)
                && !backup
                    .time_of(group, newest)
                    .await
                    .is_ok_and(|time_ms| time_ms > stale_ms)
            {
                exchange.report(group, progress, Finding::Renew(newest.name));
            }
            let mut period = match starts.get(&group) {
                Some(start_ms) => backup.period(group, *start_ms).await?,
                None => RestorablePeriod::default(),
            };
            period.retention_ms = retention.as_millis() as u64;
            self.store.update_audit(group, |audit| audit.period = Some(period));
        }
        Ok(starts)
    }

    /// Orders the states that a purge needs, and publishes its progress.
    async fn review_purge(
        &self,
        led: &BTreeMap<GroupId, Led>,
        listing: &Listing,
        generation: u64,
        purge: Purge,
    ) -> Result<(), StoreError> {
        let (files, obsolete, groups, request) =
            (listing.files.clone(), self.obsolete.keys(), led.clone(), purge.clone());
        let rests = compute(move || purge::rests(&files, generation, &request, &groups, &obsolete)).await?;
        for (group, rest) in rests {
            if let Some(state) = rest.renews {
                self.exchange.report(group, led[&group], Finding::Renew(state));
            }
            let purged = rest.progress(retained_from_now(self.service, group));
            self.store
                .update_purge(&purge, group, |progress| progress.files = purged);
        }
        Ok(())
    }
}
