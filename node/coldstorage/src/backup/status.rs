//! The messages that ask a leader about its backup: how far it is, and whether it can be restored.

use std::time::Duration;

use bytes::Bytes;
use net::rt::Instant;
use node_dataplane::service::Service;
use node_membership::peer::{Message, NotExecuted};
use node_model::ids::{GroupId, MemberId};
use node_raftstore::objects::{ObjectAudit, Store};
use node_raftstore::replication::Duty;
use serde::{Deserialize, Serialize};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The payload of [`Message::BackupStatus`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Question {
    /// How many entries of each group the sender waits for.
    pub(super) entries: Vec<u64>,
    /// Whether a backup that lacks them is continued at once.
    pub(super) is_urgent: bool,
    /// Asks for a verification that began at most this long ago.
    pub(super) verified_within: Option<Duration>,
}

/// What the leader of a group responds.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) group: GroupId,
    /// The first entry that the backup lacks, if that is known.
    pub(super) position: Option<u64>,
    pub(super) verdict: Verdict,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    /// The backup has the entries, and is verified if that was asked for.
    Done,
    /// What the leader waits for.
    Waiting(String),
    /// Why the backup cannot be restored, until an operator acts.
    Defective(String),
    /// The leader makes no backups.
    Disabled,
}

/// Asks another node about the groups that it leads. An unreachable one has no answers, and its groups elect other
/// leaders.
pub(super) async fn ask(service: &Service, member: MemberId, question: &Question) -> Vec<Answer> {
    let payload = vec![Bytes::from(serde_json::json!(question).to_string())];
    let response = service
        .peers
        .request(member, Message::BackupStatus, GroupId(0), payload, RESPONSE_TIMEOUT);
    serde_json::from_slice(&response.await.unwrap_or_default()).unwrap_or_default()
}

/// Responds to [`Message::BackupStatus`].
///
/// # Errors
/// If the request is malformed.
pub fn answer_backup_status(service: &Service, payload: &[u8]) -> Result<Vec<Bytes>, NotExecuted> {
    let question = serde_json::from_slice(payload);
    let question = question.map_err(|error| NotExecuted(format!("malformed backup request: {error}")))?;
    Ok(vec![serde_json::json!(answer(service, &question)).to_string().into()])
}

/// The answers for the groups that this node leads. Starts the work that the question asks for.
pub(super) fn answer(service: &Service, question: &Question) -> Vec<Answer> {
    let store = service.cold.as_ref().filter(|_| service.config.cold.has_backup());
    let asked = service.groups.ids().zip(&question.entries);
    let led = asked.filter(|(group, _)| service.groups.leading_term(*group).is_some());
    let answer = |(group, entries): (GroupId, &u64)| Answer {
        group,
        position: store.and_then(|store| store.with_backup_state(group, |state| state.position)),
        verdict: store.map_or(Verdict::Disabled, |store| {
            verdict(service, store, group, *entries, question)
        }),
    };
    led.map(answer).collect()
}

fn verdict(service: &Service, store: &Store, group: GroupId, entries: u64, question: &Question) -> Verdict {
    let is_recent = |at: Instant| question.verified_within.is_some_and(|within| at.elapsed() <= within);
    let (wait, objects) = store.with_backup_state(group, |state| {
        let mut wait = (state.position.unwrap_or(0) < entries).then_some("the upload of its log or state");
        if question.verified_within.is_none() {
            return (wait, None);
        }
        let objects = state.objects_checked.clone().filter(|(at, _)| is_recent(*at));
        if !matches!(objects, Some((_, ObjectAudit::Complete | ObjectAudit::Missing { .. }))) {
            state.wants_objects_check = true;
            wait = wait.or(Some("the listing of its cold data"));
        }
        if !state.chain_checked_at.is_some_and(&is_recent) {
            state.wants_chain_check = true;
            wait = wait.or(Some("the listing of its backup files"));
        }
        (wait, objects.map(|(_, finding)| finding))
    });
    if let Some(ObjectAudit::Missing { count, first, defect }) = &objects {
        return Verdict::Defective(format!("object {first} {defect} ({count} in all)"));
    }
    let Some(wait) = wait else { return Verdict::Done };
    if question.is_urgent {
        store.request_backup();
    }
    let mut duties = service.groups.duties().states(Instant::now()).into_iter();
    let duty = duties.find(|state| (state.duty, state.group) == (Duty::Backup, Some(group)));
    let (blocker, defects) = duty.map(|duty| (duty.blocker, duty.defects)).unwrap_or_default();
    Verdict::Waiting(match (blocker, objects) {
        (Some((cause, _)), _) | (None, Some(ObjectAudit::Failed(cause))) => format!("a retry after an error: {cause}"),
        _ if defects.is_empty() => wait.to_owned(),
        // The upload of a state's first parts clears the blocker, although the rest cannot be read.
        _ => format!("{wait}: {}", defects.join("; ")),
    })
}
