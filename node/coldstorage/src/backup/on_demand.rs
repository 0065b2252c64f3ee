//! A backup on request: waits until the leaders have backed up everything that was committed before, and have verified
//! since the request that a restore would find the ownership record, the latest chains and the cold data.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use net::rt::{self, Instant};
use node_dataplane::service::Service;
use node_model::ids::{GroupId, MemberId};
use node_raftstore::objects::{ObjectAudit, Store, StoreError};

use super::exchange::Exchange;
use super::findings::object_audit;
use super::status::{Answer, Question, Verdict, answer, ask};

const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Below the common idle timeout of proxies.
const TIMEOUT: Duration = Duration::from_secs(50);

/// Why earlier writes are not known to be backed up.
#[derive(Debug, thiserror::Error)]
pub enum BackupNowError {
    #[error("this cluster has no backup; that requires `cold.backend = \"s3\"`, and `cold.record_every` above 0s")]
    Disabled,
    #[error("group {0} has no leader")]
    NoLeader(GroupId),
    #[error("the backup of group {group} is not complete yet: {wait}")]
    Incomplete { group: GroupId, wait: String },
    #[error("the backup of group {group} cannot be restored: {defect}; see docs/operations/cold.md#errors")]
    NotRestorable { group: GroupId, defect: String },
}

/// Returns once the backup can be restored with all writes that were acknowledged before the call.
///
/// # Errors
/// See [`BackupNowError`].
pub async fn back_up_now(service: &Service) -> Result<(), BackupNowError> {
    back_up_within(service, TIMEOUT).await
}

/// The same, which gives up earlier. The backup continues.
///
/// # Errors
/// See [`BackupNowError`].
pub async fn back_up_within(service: &Service, timeout: Duration) -> Result<(), BackupNowError> {
    if !service.config.cold.has_backup() {
        return Err(BackupNowError::Disabled);
    }
    let began = Instant::now();
    let committed = service.groups.ids().map(|group| async move {
        let index = service.leaders.commit_index(group, began + LEADER_TIMEOUT).await;
        index
            .map(|index| index + 1)
            .map_err(|_| BackupNowError::NoLeader(group))
    });
    let mut question = Question {
        entries: try_join_all(committed).await?,
        is_urgent: true,
        verified_within: None,
    };
    let no_leader = |group| (group, "its leader does not respond".to_owned());
    let mut pending: BTreeMap<GroupId, String> = service.groups.ids().map(no_leader).collect();
    loop {
        question.verified_within = Some(began.elapsed());
        let mut answers = vec![(service.groups.member_id(), answer(service, &question))];
        let members: Vec<MemberId> = service.peers.known().into_keys().collect();
        let requests: Vec<_> = members.iter().map(|member| ask(service, *member, &question)).collect();
        answers.extend(members.iter().copied().zip(join_all(requests).await));
        for (member, answers) in answers {
            for Answer { group, verdict, .. } in answers {
                let Some(wait) = pending.get_mut(&group) else { continue };
                match verdict {
                    Verdict::Done => drop(pending.remove(&group)),
                    Verdict::Waiting(what) => *wait = format!("node {} waits for {what}", member.node()),
                    Verdict::Disabled => *wait = format!("its leader, node {}, makes no backups", member.node()),
                    Verdict::Defective(defect) => return Err(BackupNowError::NotRestorable { group, defect }),
                }
            }
        }
        // The longest is the most likely to have a cause.
        let Some((&group, wait)) = pending.iter().max_by_key(|(_, wait)| wait.len()) else {
            return Ok(());
        };
        if began.elapsed() >= timeout.min(TIMEOUT) || service.shutdown.is_begun() {
            let wait = wait.clone();
            return Err(BackupNowError::Incomplete { group, wait });
        }
        rt::sleep(POLL_INTERVAL).await;
    }
}

/// Checks the cold data of each group for which that is requested. The garbage collector's audit would be too late, and
/// also lists all garbage.
pub(super) async fn check_objects(service: &Service, store: &Store, exchange: &Exchange) {
    loop {
        exchange.objects_wanted.notified().await;
        let Some(cluster) = store.cluster() else { continue };
        for group in service.groups.ids() {
            if !store.with_backup_state(group, |state| state.wants_objects_check) {
                continue;
            }
            let began = Instant::now();
            let finding = audit_objects(service, store, cluster, group).await;
            let finding = finding.unwrap_or_else(|error| ObjectAudit::Failed(error.to_string()));
            store.with_backup_state(group, |state| {
                (state.objects_checked, state.wants_objects_check) = (Some((began, finding)), false);
            });
        }
    }
}

async fn audit_objects(
    service: &Service,
    store: &Store,
    cluster: u128,
    group: GroupId,
) -> Result<ObjectAudit, StoreError> {
    let term = service.groups.leading_term(group);
    let referenced = service.groups.view(group).objects();
    let objects: Vec<_> = referenced.keys().copied().collect();
    let listing = store.list_among(cluster, group, &objects).await?;
    let mut defects = store.defects(cluster, group, &referenced, &listing).await;
    let in_use = service.groups.view(group).objects();
    // The rows of a former leader may be out of date, or released. Another store lacks the objects for another reason.
    if term.is_none() || service.groups.leading_term(group) != term || !store.is_verified() {
        return Ok(ObjectAudit::Pending);
    }
    defects.retain(|object, _| in_use.contains_key(object));
    Ok(object_audit(cluster, group, &defects))
}
