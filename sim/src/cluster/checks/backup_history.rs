//! With `cold.backup_retention`: records the states of the groups, and compares restores to earlier times with them.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use node::Node;
use node::access::Revoked;
use node::backup::restore::{Deletions, Extraction, RestoreError, Target, prepare_clone, verify};
use node::backup::{BackupFiles, back_up_now};
use node::config::Config;
use node::identity::UniqueId;
use node::ids::GroupId;
use node::replication::GroupView;
use node::stream::{Offset, StreamName, StreamRow};
use rand::seq::IteratorRandom;
use storage::cold::ColdStore;

use crate::clock::EPOCH_MS;
use crate::cluster::fault::Fault;
use crate::cluster::operator::restore::{restore_arguments, restore_request};
use crate::cluster::{Cluster, Exemption};
use crate::cold::SimulatedColdStore;
use crate::invariant::point_in_time_restore::{GroupState, NAME, Streams, check};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How much of its retention a time must have left to be restorable after the loss of a running cluster.
const MARGIN_MS: u64 = 2000;

pub(super) type Checked<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// The model.
#[derive(Default)]
pub(super) struct BackupHistory {
    /// By era, which is the number of earlier rollbacks, and group.
    states: BTreeMap<(usize, GroupId), Vec<GroupState>>,
    /// When each era was known to be in the restorable period.
    began_ms: BTreeMap<usize, u64>,
    /// The groups of which any replica has purged its log.
    purged: BTreeSet<GroupId>,
    /// The last entry of each group in the last restore to a time.
    pub(super) rewound_to: BTreeMap<u32, u64>,
    /// The revocations that are known to be backed up.
    revoked: Revoked,
}

/// Adds the state of a replica to the model, if no other has reached it.
pub(super) fn record_group_state(cluster: &Cluster, node: &Node, group: GroupId) {
    check_restarted_ttls(cluster, node, group);
    if !cluster.retains_backups() {
        return;
    }
    let has_purged = !node.groups().log_contains(group, 0);
    cluster.checks().backups.purged.extend(has_purged.then_some(group));
    let (view, key) = (node.groups().view(group), (cluster.rollbacks().len(), group));
    let last = || Some(cluster.checks().backups.states.get(&key)?.last()?.index);
    if let Some(index) = view.applied_next().checked_sub(1).filter(|index| Some(*index) > last())
        && let Ok(state) = state_of(&view, index)
        // The task may have been suspended at a lock.
        && view.applied_next() == index + 1
        && Some(index) > last()
    {
        cluster.checks().backups.states.entry(key).or_default().push(state);
    }
}

/// Waits until the restorable period has begun.
pub async fn wait_for_restorable_period(cluster: &Cluster) {
    while period_in(cluster, &cluster.copy_of_store().await).await.is_err() {
        cluster.sleep(POLL_INTERVAL).await;
    }
    let began_ms = cluster.true_time_ms();
    cluster.checks().backups.began_ms.insert(0, began_ms);
}

/// Asks a node for a backup, and returns whether it succeeded. It must then have all that was applied before.
pub async fn check_backup_on_request(cluster: &Cluster) -> bool {
    let id = cluster.draw(1..=cluster.shape().nodes);
    if cluster.is_restoring() {
        return false;
    }
    let applied = cluster.highest_applied();
    let has_succeeded = backs_up(cluster, id).await;
    if has_succeeded {
        expect_backed_up(cluster, &applied, "a requested backup");
    }
    has_succeeded
}

pub(crate) async fn backs_up(cluster: &Cluster, id: u32) -> bool {
    let request = |node: Node| async move { back_up_now(node.service()).await };
    matches!(cluster.on_node(id, "backup now", request).await, Some(Ok(())))
}

/// Stops all nodes of a healthy cluster, which must complete its backup.
pub async fn stop_as_planned(cluster: &Cluster) {
    let (nodes, applied) = (cluster.shape().nodes, cluster.highest_applied());
    let (first, pause_ms) = (draw(cluster, 0, nodes.into()) as u32, draw(cluster, 0, 200));
    let node = cluster.machine(cluster.storage_members()[0]).node();
    if let Some(node) = node.filter(|_| has_intact_store(cluster)) {
        let revoked = Revoked::clone(&node.access().revoked());
        cluster.checks().backups.revoked = revoked;
    }
    for nth in 0..nodes {
        cluster.stop(1 + (first + nth) % nodes);
        cluster.sleep(Duration::from_millis(pause_ms)).await;
    }
    while cluster.is_stopping() {
        cluster.sleep(POLL_INTERVAL).await;
    }
    expect_backed_up(cluster, &applied, "a planned stop");
}

/// The tokens that must stay revoked after any restore.
#[must_use]
pub fn backed_up_revocations(cluster: &Cluster) -> Revoked {
    cluster.checks().backups.revoked.clone()
}

fn expect_backed_up(cluster: &Cluster, applied: &BTreeMap<u32, u64>, event: &str) {
    if let Some(gap) = cluster.backup_gap(applied)
        && has_intact_store(cluster)
    {
        cluster.report("backup-completeness", format!("after {event}, {gap}"));
    }
}

/// Whether the cluster has a backup that no other program is deleting, and no diverged replica has written.
pub(super) fn has_intact_store(cluster: &Cluster) -> bool {
    let has_lost_objects = !cluster.state().lifecycle.vanished.is_empty();
    cluster.has_backup() && !has_lost_objects && !cluster.may_have_diverged()
}

fn has_lost_objects(cluster: &Cluster) -> bool {
    use Fault::{ArchiveObjects, LoseObjects, TruncateObjects};
    cluster.has_had(|fault| matches!(fault, LoseObjects | TruncateObjects | ArchiveObjects))
}

/// Whether any fault was injected, other than planned moves of replicas and leaders.
fn has_had_failures(cluster: &Cluster) -> bool {
    cluster.has_had(|fault| match fault {
        Fault::MoveReplica(_) | Fault::AddNode | Fault::SetVoters { .. } | Fault::TransferLeadership(_) => false,
        _ => !fault.is_repair(),
    })
}

/// Whether the period must have every time since it began, within the retention.
fn has_full_period(cluster: &Cluster) -> bool {
    let may_be_shorter = !cluster.has_right_clocks() || has_lost_objects(cluster);
    !cluster.exempt_if(may_be_shorter, Exemption::ShortenedPeriod)
}

/// A random time of an era, up to `end_ms`, to which a restore must succeed.
pub async fn restorable_time(cluster: &Cluster, era: usize, end_ms: u64) -> Option<u64> {
    let gaps = deletions_in(cluster, &cluster.copy_of_store().await).await.ok()?.gaps;
    let began_ms = *cluster.checks().backups.began_ms.get(&era)?;
    let starts = gaps.into_iter().map(|(_, (_, to_ms))| to_ms);
    let from_ms = starts.fold(began_ms.max(expired_ms(cluster) + MARGIN_MS), u64::max);
    (from_ms <= end_ms && has_full_period(cluster)).then(|| draw(cluster, from_ms, end_ms))
}

/// The configuration, a copy of the store and the cluster id for an undo; `None` unless the restorable period has
/// every time from this one on.
pub async fn backup_since(cluster: &Cluster, since_ms: u64) -> Option<(Config, Arc<dyn ColdStore>, Option<UniqueId>)> {
    let store = cluster.copy_of_store().await;
    let search = deletions_in(cluster, &store).await.ok()?;
    let is_covered =
        search.has_period && search.since_ms < since_ms && search.gaps.iter().all(|(_, (_, to_ms))| *to_ms < since_ms);
    // No log has the entries between a restore and its first backup.
    let is_covered = is_covered && search.restores_ms.values().all(|first_ms| *first_ms < since_ms);
    let (config, target) = restore_arguments(cluster, None);
    let store: Arc<dyn ColdStore> = store.mount();
    (is_covered && has_intact_store(cluster) && has_full_period(cluster)).then_some((config, store, target.cluster))
}

/// The time whose retention ends now.
fn expired_ms(cluster: &Cluster) -> u64 {
    let retention = cluster.settings().cold.backup_retention.unwrap_or_default();
    cluster.true_time_ms() - retention.as_millis() as u64
}

async fn deletions_in(cluster: &Cluster, store: &SimulatedColdStore) -> Result<Deletions, RestoreError> {
    let (config, target) = restore_arguments(cluster, None);
    Deletions::open(&config, store.mount(), target.cluster, 0, cluster.true_time_ms()).await
}

/// Replays a copy of the store to a random time of the period, and compares that with the model.
pub async fn check_random_restore(cluster: &Cluster) {
    if has_intact_store(cluster)
        && let Err(error) = restore_copy(cluster).await
    {
        cluster.report(NAME, error.to_string());
    }
}

/// Checks the running cluster, which was restored to a time after it was lost at `lost_ms`.
pub fn check_restored_to(cluster: &Cluster, at_ms: u64, lost_ms: u64) {
    for group in GroupId::all(cluster.shape().groups) {
        let time_by = |era, ms| {
            let state = cluster.checks();
            let states = state.backups.states.get(&(era, group))?;
            states.iter().map(|state| state.time_ms).rfind(|time| *time <= ms)
        };
        let expected = time_by(era_at(cluster, at_ms), at_ms);
        let restored = time_by(cluster.rollbacks().len(), lost_ms);
        if !(expected..=Some(at_ms)).contains(&restored) {
            let because = format!("restored to {at_ms}, group {group} is as of {restored:?} instead of {expected:?}");
            cluster.report(NAME, because);
        }
    }
}

/// The last era that was known to be restorable at a time.
fn era_at(cluster: &Cluster, at_ms: u64) -> usize {
    let state = cluster.checks();
    let last = state.backups.began_ms.iter().rfind(|(_, ms)| **ms <= at_ms);
    last.map_or(0, |(era, _)| *era)
}

async fn restore_copy(cluster: &Cluster) -> Checked {
    let (era, is_restoring) = (cluster.rollbacks().len(), cluster.is_restoring());
    let now_ms = cluster.true_time_ms();
    let began_ms = cluster.checks().backups.began_ms.values().next().copied();
    let began_ms = began_ms.filter(|_| has_full_period(cluster));
    let promised_ms = began_ms.map(|ms| ms.max(expired_ms(cluster)));
    let store = cluster.copy_of_store().await;
    let (from_ms, to_ms) = match period_in(cluster, &store).await {
        Err(_) if promised_ms.is_none() => return Ok(()),
        period => period?,
    };
    if let Some(promised_ms) = promised_ms.filter(|ms| from_ms > *ms) {
        return Err(format!("the period begins at {from_ms}, after {promised_ms}").into());
    }
    // A random time would rarely fall into a short gap.
    let gaps = deletions_in(cluster, &store).await?.gaps;
    let has_purged = |(group, _): &(GroupId, _)| cluster.checks().backups.purged.contains(group);
    let may_have_gaps = gaps.iter().all(has_purged) && has_had_failures(cluster) || has_lost_objects(cluster);
    if !gaps.is_empty() && !cluster.exempt_if(may_have_gaps, Exemption::ShortenedPeriod) {
        let because = format!("the period has gaps, although their logs were not purged during failures: {gaps:?}");
        return Err(because.into());
    }
    let at_ms = match draw(cluster, 0, 5) {
        0 => None,
        1 | 2 => Some(from_ms),
        3 => Some(draw(cluster, from_ms, to_ms)),
        _ => Some(commit_time_in(cluster, from_ms + 1, to_ms).map_or(to_ms, |ms| ms - draw(cluster, 0, 1))),
    };
    // Until a restored cluster has backed up a group, a restore yields that of an earlier era.
    let first_era = promised_ms.map_or(0, |_| era_at(cluster, at_ms.unwrap_or(now_ms)));
    let (config, mut target) = restore_arguments(cluster, at_ms);
    let files = BackupFiles::among(target.cluster.map_or(0, |id| id.0), store.objects().keys());
    let (mut source, mut common_ms) = (store.clone(), None);
    if at_ms.is_none() {
        let scratch = cluster.scratch();
        let verified = Box::pin(verify(&config, scratch, store.mount(), target, false, &mut ())).await?;
        if !verified.problems.is_empty() {
            return Err(format!("the verification of an intact backup finds {:?}", verified.problems).into());
        }
        source = cluster.empty_store();
        let (disk, request) = (cluster.scratch().disk, restore_request(cluster, target, to_ms));
        let cloned = prepare_clone(&config, disk, store.mount(), source.mount(), request, &mut ()).await?;
        common_ms = cloned.common_ms;
        target = Target::default();
    }
    let as_of_ms = at_ms.or(common_ms);
    let is_in_gap = |group| {
        let mut own = gaps.iter().filter(|(of, _)| *of == group);
        own.any(|(_, (from_ms, to_ms))| as_of_ms.is_some_and(|at_ms| (*from_ms..*to_ms).contains(&at_ms)))
    };
    let restored = match replay(cluster, &source, target).await {
        Err(RestoreError::Gap { group, .. }) if is_in_gap(group) => return Ok(()),
        Err(RestoreError::DuringRestore { .. }) if first_era < era => return Ok(()),
        restored => restored.map_err(|error| format!("restore to {at_ms:?}: {error}"))?,
    };
    let is_current = |group| files.generation(group) == Some(restored.found.generation);
    if !is_restoring && GroupId::all(cluster.shape().groups).all(is_current) {
        cluster.checks().backups.began_ms.entry(era).or_insert(now_ms);
    }
    // The chain is that of the last era. A gap may begin with entries that have the time of their predecessor.
    let has_chain = |group| first_era == era && !is_in_gap(group);
    let backed_up = |group| files.chain(group).end().filter(|_| has_chain(group));
    let compared = compare(cluster, &restored, common_ms, backed_up, first_era..=era).await;
    restored.groups.shutdown().await;
    compared.map_err(|error| format!("restore to {at_ms:?}: {error}").into())
}

fn draw(cluster: &Cluster, min: u64, max: u64) -> u64 {
    cluster.draw(min..=max)
}

fn commit_time_in(cluster: &Cluster, from_ms: u64, to_ms: u64) -> Option<u64> {
    let state = cluster.checks();
    let times = state.backups.states.values().flatten().map(|state| state.time_ms);
    let within = times.filter(|time_ms| (from_ms..=to_ms).contains(time_ms));
    within.choose(&mut *cluster.rng())
}

/// The period, as the rejection of a time outside of it names it.
async fn period_in(cluster: &Cluster, store: &SimulatedColdStore) -> Checked<(u64, u64)> {
    let at_ms = draw(cluster, 0, 1) * 100 * EPOCH_MS;
    match replay(cluster, store, restore_arguments(cluster, Some(at_ms)).1).await {
        Err(RestoreError::OutsidePeriod { from_ms, to_ms, .. }) => Ok((from_ms, to_ms)),
        Err(error) => Err(error.into()),
        Ok(_) => Err(format!("time {at_ms} is outside the period, but was restored").into()),
    }
}

/// Each group must equal the model of one of these eras, and lack no earlier entry that is `backed_up`.
async fn compare(
    cluster: &Cluster,
    restored: &Extraction,
    common_ms: Option<u64>,
    backed_up: impl Fn(GroupId) -> Option<u64>,
    eras: RangeInclusive<usize>,
) -> Checked {
    let at_ms = restored.found.at_ms.unwrap_or(u64::MAX);
    for end in &restored.found.groups {
        let (group, view) = (end.group, restored.groups.view(end.group));
        let state = state_of(&view, end.index)?;
        let backed_up = backed_up(group).unwrap_or(0);
        let check_in = |era| {
            let models = &mut cluster.checks().backups.states;
            let model = models.entry((era, group)).or_default();
            // The store of a clone has whole files, so it may go beyond the common time at which the clone starts.
            let is_due = |state: &&GroupState| common_ms.is_none_or(|ms| state.time_ms <= ms);
            let due = model.iter().rfind(is_due).map_or(0, |state| state.index);
            check(model, at_ms, backed_up.min(due), &state)
        };
        if let Some(Err(difference)) = eras.clone().map(check_in).reduce(Result::or) {
            return Err(format!("group {group}: {difference}").into());
        }
        for name in state.streams.keys() {
            read_all(restored, name, &*view.row(name)?.ok_or("a listed stream has no row")?).await?;
        }
    }
    Ok(())
}

pub(super) async fn replay(
    cluster: &Cluster,
    store: &SimulatedColdStore,
    target: Target,
) -> Result<Extraction, RestoreError> {
    let (config, scratch) = (restore_arguments(cluster, None).0, cluster.scratch());
    Box::pin(Extraction::open(&config, scratch, store.mount(), target, &mut ())).await
}

/// Once the restoring node serves, no TTL counts from before the loss.
fn check_restarted_ttls(cluster: &Cluster, node: &Node, group: GroupId) {
    let Some(lost_ms) = cluster.checks().lost_ms else {
        return;
    };
    let (membership, view) = (&node.service().membership, node.groups().view(group));
    let has_restored = membership.restored().is_some() && membership.status().bootstrapped;
    if !has_restored || !cluster.has_right_clocks() {
        return;
    }
    let now_ms = view.now_ms();
    // An index that fails is checked again.
    let _scanned = view.each_stream(|name, row| {
        if row.lifetime.ttl_ms().is_some() && !row.is_expired(now_ms) && row.last_used_ms < lost_ms {
            let because = format!("the TTL of {name} counts from {}, before the restore", row.last_used_ms);
            cluster.report("ttl-restart", because);
        }
        Ok(())
    });
}

/// The streams of a group. What forks inherit is omitted: a restore reconciles it with other groups.
pub(super) fn state_of(view: &GroupView, index: u64) -> Checked<GroupState> {
    let (mut streams, time_ms) = (Streams::new(), view.now_ms());
    view.each_stream(|name, row| {
        let start = row.base.as_ref().map_or(row.earliest, |it| it.offset.max(row.earliest));
        // Any command removes an expired stream, also one of the reconciliation.
        if !row.is_tombstone && !row.is_expired(time_ms) {
            let stream = (row.incarnation, start.0..row.tail.0, row.closed.is_some());
            streams.insert(name.clone(), stream);
        }
        Ok(())
    })?;
    Ok(GroupState {
        index,
        time_ms,
        streams,
    })
}

/// Reads a stream and its snapshot, which verifies their checksums.
pub(super) async fn read_all(restored: &Extraction, name: &StreamName, row: &StreamRow) -> Checked {
    let mut offset = row.earliest;
    while offset < row.tail {
        offset = Offset(offset.0 + restored.read(name, row, offset).await?.len() as u64);
    }
    restored.read_snapshot(name, row).await?;
    Ok(())
}
