//! A leader whose history contradicts what a node has applied. The node stops, and keeps its data.

use super::one_node::single_node;
use super::*;
use crate::replication::{
    divergence::comparison::{Comparison, LeaderProgress},
    state_machine::{digests::Difference, position::AppliedPosition},
};

const GROUP: GroupId = GroupId(0);

#[test]
fn a_leader_or_a_raft_snapshot_with_another_history_stops_the_node() {
    let same = Comparison::default();
    let other_entry = Comparison {
        other_entry: Some(1),
        ..same
    };
    let behind = Comparison {
        leads: Some(LeaderProgress {
            term: 1_000,
            committed: 0,
        }),
        ..same
    };
    let differs = Comparison {
        differs: Some(Difference {
            index: 1,
            requester: 1,
            responder: 2,
        }),
        ..same
    };
    // By how many entries a Raft snapshot is ahead, unless a heartbeat is sent; the leader's comparison; the cause.
    let table = [
        (None, other_entry, "a different entry with the same term"),
        (None, behind, "the leader's commit index is 0"),
        (Some(0), same, "the state digest is"),
        (Some(5), differs, "but 0000000000000002 on the leader"),
    ];
    for (ahead, comparison, expected) in table {
        run(async {
            let (node, groups) = single_node().await;
            must_store(&groups, GROUP, create("a", b"kept")).await;
            node.network.respond_with(Message::Compare, &comparison);
            let vote = types::Vote::new_committed(1_000, MemberId(2));
            let (message, payload) = if let Some(ahead) = ahead {
                let last = groups.applied(GROUP).unwrap();
                let applied = Some(types::log_id(last.term, last.index + ahead));
                let content = wire::PieceContent::Begin(AppliedPosition {
                    applied,
                    ..AppliedPosition::default()
                });
                (
                    Message::SnapshotPiece,
                    wire::encode(
                        &wire::Piece {
                            vote,
                            id: 1,
                            number: 0,
                            content,
                        },
                        Vec::new(),
                    ),
                )
            } else {
                let request = wire::AppendRequest {
                    vote,
                    prev_log_id: None,
                    entries: Vec::new(),
                    leader_commit: None,
                };
                (Message::AppendEntries, wire::encode_append(&request))
            };
            let response = groups.respond(message, GROUP, payload.concat().into()).await;
            assert_fails(response.map_err(|NotExecuted(reason)| reason), expected);
            assert!(groups.fatal().await.contains(expected));

            assert_fails(groups.wait_applied(GROUP, 0).await, expected);
            assert_eq!(
                groups.propose(GROUP, append("a", b"x"), soon()).await,
                Err(ProposeError::Stopped)
            );
            assert_eq!(content(&groups, GROUP, "a").await.unwrap(), b"kept");
            groups.shutdown().await;
        });
    }
}
