//! Backups that cannot be replayed into a group.

use openraft::entry::RaftEntry;

use super::one_node::single_node;
use super::tiering::term;
use super::*;
use crate::replication::{log::codec::encode_entry, state_machine::position::AppliedPosition};

const GROUP: GroupId = GroupId(0);

#[test]
fn a_group_that_has_had_a_leader_in_the_same_or_a_later_term_is_not_restored() {
    run(async {
        let (_node, groups) = single_node().await;
        must_store(&groups, GROUP, create("a", b"kept")).await;
        let (term, last) = (term(&groups), groups.last_entry(GROUP));
        assert_eq!(
            groups.restoration(GROUP, term - 1).install_state().await,
            Err(ReplayError::HasLeader)
        );
        for (term, expected) in [
            (term - 1, ReplayError::HasLeader),
            (term, ReplayError::TermRejected(term)),
        ] {
            assert_eq!(groups.restoration(GROUP, term).finish_log().await, Err(expected));
        }
        assert_eq!(groups.last_entry(GROUP), last);
        groups.shutdown().await;
    });
}

#[test]
fn a_backup_with_a_gap_is_not_replayed() {
    run(async {
        let groups = Node::new(1, &Arc::default()).start().await;
        let entry = |index| Bytes::from(encode_entry(&types::Entry::new_blank(types::log_id(1, index))).concat());
        let mut restoration = groups.restoration(GROUP, 2);
        assert_fails(restoration.add_entry(&entry(1)).await, "follows None");
        assert_fails(restoration.install_state().await, "the state in the backup is invalid");

        // The log continues a state that was never installed.
        let applied = Some(types::log_id(1, 5));
        let begin = wire::PieceContent::Begin(AppliedPosition {
            applied,
            ..AppliedPosition::default()
        });
        let mut restoration = groups.restoration(GROUP, 2);
        restoration
            .add_piece(wire::encode(&begin, Vec::new()).concat().into())
            .await
            .unwrap();
        restoration.add_entry(&entry(6)).await.unwrap();
        assert_eq!(restoration.finish_log().await, Err(ReplayError::LogMismatch));
        assert_eq!(groups.last_entry(GROUP), None);
        groups.shutdown().await;
    });
}
