//! A backup on request: waits until the leaders have backed up everything that was committed before.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use net::rt::{self, Instant};

use crate::ids::{GroupId, NodeId};
use crate::peer::{Message, NotExecuted};
use crate::service::Service;

const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Below the common idle timeout of proxies.
const TIMEOUT: Duration = Duration::from_secs(50);

/// Why earlier writes are not known to be backed up.
#[derive(Debug, thiserror::Error)]
pub enum BackupNowError {
    #[error("this cluster has no backup; that requires `cold.backend = \"s3\"`, and `cold.record_every` above 0s")]
    Disabled,
    #[error("node {0} runs an earlier version, which cannot back up on request; upgrade it")]
    Unsupported(NodeId),
    #[error("group {0} has no leader")]
    NoLeader(GroupId),
    #[error(
        "the backup of group {0} did not complete in time, and continues; `holdfast cluster status` shows any failure"
    )]
    Incomplete(GroupId),
}

/// Returns once the backup has all writes that were acknowledged before the call.
///
/// # Errors
/// See [`BackupNowError`].
pub async fn back_up_now(service: &Service) -> Result<(), BackupNowError> {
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
    let entries = try_join_all(committed).await?;
    let payload = &Bytes::from(serde_json::json!(entries).to_string());
    let mut done = BTreeSet::new();
    loop {
        done.extend(poll(service, &entries));
        let requests = service.peers.known().into_keys().map(|member| async move {
            let request = service.peers.request(
                member,
                Message::BackUp,
                GroupId(0),
                vec![payload.clone()],
                RESPONSE_TIMEOUT,
            );
            (member, request.await)
        });
        for (member, response) in join_all(requests).await {
            match response {
                Ok(groups) => done.extend(serde_json::from_slice::<Vec<GroupId>>(&groups).unwrap_or_default()),
                Err(error) if error.is_unknown_kind() => return Err(BackupNowError::Unsupported(member.node())),
                // Its groups elect other leaders.
                Err(_) => {}
            }
        }
        let Some(pending) = service.groups.ids().find(|group| !done.contains(group)) else {
            return Ok(());
        };
        if began.elapsed() >= TIMEOUT || service.shutdown.is_begun() {
            return Err(BackupNowError::Incomplete(pending));
        }
        rt::sleep(POLL_INTERVAL).await;
    }
}

/// Responds to [`Message::BackUp`].
///
/// # Errors
/// If the request is malformed.
pub fn answer_back_up(service: &Service, payload: &[u8]) -> Result<Vec<Bytes>, NotExecuted> {
    let malformed = |error| NotExecuted(format!("malformed backup request: {error}"));
    let entries: Vec<u64> = serde_json::from_slice(payload).map_err(malformed)?;
    Ok(vec![serde_json::json!(poll(service, &entries)).to_string().into()])
}

/// The groups that this node leads, and whose backup has so many entries. Starts a round if it leads others.
fn poll(service: &Service, entries: &[u64]) -> Vec<GroupId> {
    let Some(store) = &service.cold else { return Vec::new() };
    let mut done = Vec::new();
    for (group, entries) in service.groups.ids().zip(entries) {
        match service.groups.leading_term(group) {
            Some(_) if store.recorded(group) >= *entries => done.push(group),
            Some(_) => store.request_backup(),
            None => {}
        }
    }
    done
}
