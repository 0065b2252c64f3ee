//! Guarantees that depend on details of openraft, and that an upgrade could silently break.

use std::collections::BTreeSet;
use std::pin::pin;

use futures_util::{FutureExt, StreamExt, TryStreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::network::RPCOption;
use openraft::storage::{RaftLogReader, RaftStateMachine};

use super::*;
use crate::replication::{
    adapter::shapes::{HasShape, Shaped},
    applier::Applier,
    group::Group,
    log::reader::LogReader,
    state_machine::{apply::tests::with_log_async, position::AppliedPosition},
    transport::client::PeerClient,
};

const GROUP: GroupId = GroupId(0);
const TERM: u64 = 5;

fn leader() -> types::Vote {
    types::Vote::new_committed(TERM, MemberId(2))
}

/// Delivers a heartbeat, and waits until the metrics show it.
async fn heartbeat(group: &Group) {
    let request = wire::AppendRequest {
        vote: leader(),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let (sent, payload) = (Instant::now(), wire::encode_append(&request).concat().into());
    group.handle(Message::AppendEntries, payload).await.unwrap();
    until("the metrics show the heartbeat", || {
        let metrics = group.raft.metrics().borrow_watched().clone();
        metrics.vote == leader() && metrics.last_leader_contact.is_some_and(|at| at.0 >= sent)
    })
    .await;
}

/// A follower whose leader's lease outlasts the test.
async fn follower() -> (Node, Groups) {
    let mut node = Node::new(1, &Arc::default());
    node.settings.raft.election_min = Duration::from_secs(600);
    node.settings.raft.election_max = Duration::from_secs(900);
    let groups = node.start().await;
    heartbeat(groups.group(GROUP)).await;
    (node, groups)
}

#[test]
fn a_repeated_raft_snapshot_is_acknowledged_only_once_the_first_is_durable() {
    run(async {
        let (node, groups) = follower().await;
        let group = groups.group(GROUP);
        let applied = Some(types::log_id(TERM, 10));
        let begin = wire::PieceContent::Begin(AppliedPosition {
            applied,
            ..AppliedPosition::default()
        });
        let send = |id, number, content| {
            let piece = wire::Piece {
                vote: leader(),
                id,
                number,
                content,
            };
            group.receive_piece(piece, Bytes::new())
        };
        assert_eq!(send(1, 0, begin.clone()).await.unwrap(), wire::PieceReply::Next);

        // The request is cancelled after the installation, while the index cannot be flushed.
        *node.index.is_full.lock().unwrap() = true;
        let installed = until("it is installed", || {
            group.machine.state().position().applied == applied
        });
        let first = rt::race(send(1, 1, wire::PieceContent::End), installed).await;
        assert!(matches!(first, rt::Either::Right(())));

        let mut repeated = pin!(send(2, 0, begin));
        let early = rt::timeout(Duration::from_millis(200), repeated.as_mut()).await;
        assert!(early.is_err(), "acknowledged before the flush: {early:?}");
        *node.index.is_full.lock().unwrap() = false;
        assert_eq!(repeated.await.unwrap(), wire::PieceReply::Done(leader()));
        assert_eq!(group.machine.state().flushed().applied, applied);
        groups.shutdown().await;
    });
}

#[test]
fn a_leadership_transfer_overrides_only_the_lease_of_the_preceding_term() {
    run(async {
        let (_node, groups) = follower().await;
        for (term, is_transfer, is_granted) in [
            (TERM + 1, false, false),
            (TERM + 2, true, false),
            (TERM + 1, true, true),
        ] {
            let request: <wire::VoteRequest as HasShape>::Shape = ((term, Some(MemberId(3)), false), None, is_transfer);
            let payload = wire::encode(&request, Vec::new()).concat().into();
            let response = groups.respond(Message::Vote, GROUP, payload).await.unwrap().concat();
            let Shaped::<wire::VoteResponse>(response) = wire::decode_answer("vote", &response).unwrap();
            assert_eq!(response.vote_granted, is_granted, "{request:?}");
        }
        groups.shutdown().await;
    });
}

#[test]
fn a_heartbeat_of_the_same_leader_is_not_reported_as_a_change() {
    run(async {
        let (_node, groups) = follower().await;
        let group = groups.group(GROUP);
        let mut server = group.raft.server_metrics();
        assert!(
            server.changed().now_or_never().is_some(),
            "the first leader is a change"
        );
        rt::sleep(Duration::from_millis(1)).await;
        heartbeat(group).await;
        assert!(server.changed().now_or_never().is_none());
        groups.shutdown().await;
    });
}

#[test]
fn a_heartbeat_times_out_when_the_next_one_is_due() {
    run(async {
        let (node, groups) = follower().await;
        let client = PeerClient {
            network: groups.group(GROUP).network.clone(),
            target: MemberId(2),
            is_urgent: true,
        };
        let interval = node.settings.raft.heartbeat;
        assert_eq!(client.deadline(&RPCOption::new(interval)), interval);
        groups.shutdown().await;
    });
}

#[test]
fn entries_are_prefetched_without_payloads_and_applied_with_them() {
    let commands = [create("a", b"one"), append("a", b"two")];
    with_log_async(LossyIndex::new(), &commands, async |machine, _| {
        let mut reader = LogReader::new(machine.log.clone());
        let prefetched: Vec<_> = reader.entries_stream(..).await.try_collect().await.unwrap();
        assert!(prefetched.iter().all(|entry| entry.payload == types::Payload::Blank));
        let mut applier = Applier {
            machine: machine.clone(),
            fatal: Arc::default(),
        };
        let entries = futures_util::stream::iter(prefetched).map(|entry| Ok((entry, None)));
        applier.apply(entries).await.unwrap();
        assert_eq!(machine.state().hot_bytes(), 6);
    });
}

#[test]
fn an_empty_voter_set_is_rejected() {
    assert!(types::Membership::from_shape((vec![BTreeSet::new()], BTreeMap::new())).is_err());
}

#[test]
fn a_conflict_with_the_start_of_the_log_is_an_error() {
    let result = wire::AppendResponse::Conflict.into_result(None, None);
    assert_fails(result, "conflict without a previous entry");
}
