//! Messages that no correct peer sends. Each is rejected with its cause, and changes nothing.

use std::future::pending;

use openraft::{RaftNetworkV2, entry::RaftEntry, errors::ReplicationClosed, network::RPCOption, storage::Snapshot};

use super::one_node::single_node;
use super::*;
use crate::replication::state_machine::position::AppliedPosition;
use crate::replication::transport::{client::PeerClient, runs::Run};
use crate::replication::{applier::GroupSnapshot, snapshot::incoming::IncomingSnapshot};

const GROUP: GroupId = GroupId(0);

fn vote() -> types::Vote {
    types::Vote::new_committed(1_000, MemberId(2))
}

/// The reason for which a message is rejected, or for which its transfer must be restarted.
async fn rejection(groups: &Groups, message: Message, group: GroupId, payload: Vec<u8>) -> String {
    match groups.respond(message, group, payload.into()).await {
        Err(NotExecuted(reason)) => reason,
        Ok(reply) => match wire::decode_answer("reply", &reply.concat()) {
            Ok(wire::PieceReply::Restart(reason)) => reason,
            other => panic!("{message:?} was answered with {other:?}"),
        },
    }
}

#[test]
fn a_malformed_or_misdirected_message_is_rejected() {
    run(async {
        let node = Node::new(1, &Arc::default());
        let groups = node.start().await;
        let request = wire::AppendRequest {
            vote: vote(),
            prev_log_id: None,
            entries: vec![types::Entry::new_blank(types::log_id(1, 0))],
            leader_commit: None,
        };
        let valid = wire::encode_append(&request).concat();
        // The entry ends with its kind and four numbers of one byte each.
        let mut of_unknown_kind = valid.clone();
        of_unknown_kind[valid.len() - 5] = 9;
        let append = Message::AppendEntries;
        let table = [
            (append, GroupId(groups.count()), valid.clone(), "does not exist"),
            (Message::Scrub, GROUP, Vec::new(), "not a Raft message"),
            (append, GROUP, valid[..valid.len() - 1].to_vec(), "truncated"),
            (append, GROUP, [&valid[..], &[0]].concat(), "1 trailing bytes"),
            (append, GROUP, of_unknown_kind, "unknown kind 9"),
        ];
        for (message, group, payload, expected) in table {
            let reason = rejection(&groups, message, group, payload).await;
            assert!(reason.contains(expected), "{expected}: {reason}");
        }
        assert_eq!(groups.status_of(GROUP).last_log, None);
        assert!(groups.respond(append, GROUP, valid.into()).await.is_ok());
        groups.shutdown().await;
    });
}

#[test]
fn a_corrupt_piece_restarts_the_transfer_of_a_raft_snapshot() {
    run(async {
        let (_node, groups) = single_node().await;
        must_store(&groups, GROUP, create("a", b"kept")).await;
        let begin = wire::PieceContent::Begin(AppliedPosition {
            applied: Some(types::log_id(1_000, 1_000)),
            ..AppliedPosition::default()
        });
        let bytes = wire::PieceContent::Bytes {
            runs: vec![Run {
                incarnation: 1,
                end: 4,
                len: 4,
                crc32c: crc32c::crc32c(b"data"),
                ends: true,
                time_ms: None,
            }],
        };
        let table: [(_, &[u8], _); 3] = [
            (&bytes, b"dat", "truncated piece"),
            (&bytes, b"date", "checksum mismatch"),
            (&begin, b"", "duplicate first piece"),
        ];
        for (id, (content, tail, expected)) in (1..).zip(table) {
            let encode = |number, content: &wire::PieceContent, tail: &'static [u8]| {
                let piece = wire::Piece {
                    vote: vote(),
                    id,
                    number,
                    content: content.clone(),
                };
                wire::encode(&piece, vec![Bytes::from_static(tail)]).concat()
            };
            let first = encode(0, &begin, b"").into();
            assert!(groups.respond(Message::SnapshotPiece, GROUP, first).await.is_ok());
            let reason = rejection(&groups, Message::SnapshotPiece, GROUP, encode(1, content, tail)).await;
            assert!(reason.contains(expected), "{expected}: {reason}");
        }
        assert_eq!(content(&groups, GROUP, "a").await.as_deref(), Some(&b"kept"[..]));
        groups.shutdown().await;
    });
}

#[test]
fn a_raft_snapshot_of_a_later_term_than_its_sender_is_rejected() {
    run(async {
        let (_node, groups) = single_node().await;
        let piece = wire::Piece {
            vote: vote(),
            id: 1,
            number: 0,
            content: wire::PieceContent::Begin(AppliedPosition {
                applied: Some(types::log_id(vote().leader_id.term + 1, 1_000)),
                ..AppliedPosition::default()
            }),
        };
        let payload = wire::encode(&piece, Vec::new()).concat();
        let reason = rejection(&groups, Message::SnapshotPiece, GROUP, payload).await;
        assert!(reason.contains("later term"), "{reason}");
        groups.shutdown().await;
    });
}

#[test]
fn a_raft_snapshot_is_not_sent_twice_at_once_passed_on_or_continued_after_a_restart() {
    run(async {
        let (node, groups) = single_node().await;
        let (group, target) = (groups.group(GROUP), MemberId(2));
        node.network
            .respond_with(Message::SnapshotOffer, &wire::OfferReply::Nothing);
        node.network
            .respond_with(Message::SnapshotPiece, &wire::PieceReply::Restart("lost piece".into()));
        let send = async |snapshot| {
            let mut client = PeerClient {
                network: group.network.clone(),
                target,
                is_urgent: false,
            };
            let snapshot = Snapshot {
                meta: Default::default(),
                snapshot,
            };
            client
                .full_snapshot(vote(), snapshot, pending(), RPCOption::new(Duration::ZERO))
                .await
        };
        let received = IncomingSnapshot::begin(&group.machine, 1, AppliedPosition::default());
        assert_fails(
            send(GroupSnapshot::Received(Box::new(received))).await,
            "received from another node",
        );
        assert_fails(send(GroupSnapshot::Here(group.machine.clone())).await, "lost piece");
        assert!(
            group.network.snapshot_targets.acquire().insert(target),
            "the transfer has ended"
        );
        assert_fails(
            send(GroupSnapshot::Here(group.machine.clone())).await,
            "is being sent already",
        );
        groups.shutdown().await;
    });
}

#[test]
fn a_raft_snapshot_is_not_sent_by_the_leader_of_an_earlier_term_or_after_its_cancellation() {
    run(async {
        let (node, groups) = single_node().await;
        must_store(&groups, GROUP, create("a", b"")).await;
        node.network
            .respond_with(Message::SnapshotOffer, &wire::OfferReply::Nothing);
        let group = groups.group(GROUP);
        let client = PeerClient {
            network: group.network.clone(),
            target: MemberId(2),
            is_urgent: false,
        };
        let earlier = types::Vote::new_committed(0, node.id);
        let sending = client.send_snapshot(earlier, group.machine.clone(), pending());
        assert_fails(sending.await, "no longer leads");
        // The transfer also fails at once, and the executor decides that race at random.
        let mut errors = String::new();
        for _ in 0..64 {
            let cancelled = ready(ReplicationClosed::new("cancelled"));
            let Err(error) = client.send_snapshot(vote(), group.machine.clone(), cancelled).await else {
                panic!("the Raft snapshot was sent");
            };
            errors.push_str(&error.to_string());
        }
        assert!(errors.contains("cancelled"), "{errors}");
        groups.shutdown().await;
    });
}

#[test]
fn a_group_is_not_initialized_without_this_node_and_confirms_no_release_of_a_later_term() {
    run(async {
        let groups = Node::new(1, &Arc::default()).start().await;
        assert_fails(
            groups.initialise(GROUP, [(MemberId(2), String::new())].into()).await,
            "invalid initial membership",
        );
        bootstrap(&groups, &[1]).await;
        until("it leads", || groups.leader(GROUP) == Leader::ThisNode).await;
        let release = wire::encode(&(MemberId(2), 1_000_u64), Vec::new()).concat();
        assert!(
            rejection(&groups, Message::Release, GROUP, release)
                .await
                .contains("not the leader")
        );
        groups.shutdown().await;
    });
}
