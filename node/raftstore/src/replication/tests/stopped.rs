//! Calls on a group whose journal is closed, or whose openraft has stopped.

use openraft::async_runtime::watch::WatchReceiver;
use storage::journal::{Journal, Options, RecordKind, RecoveredRecord};

use super::one_node::single_node;
use super::*;
use crate::replication::{
    snapshot::incoming::IncomingSnapshot, state_machine::position::AppliedPosition, transport::runs::Run,
};

const GROUP: GroupId = GroupId(0);

#[test]
fn a_group_that_is_shut_down_stores_and_confirms_nothing() {
    run(async {
        let (_node, groups) = single_node().await;
        must_store(&groups, GROUP, create("a", b"data")).await;
        let group = groups.group(GROUP);
        let (machine, vote) = (&group.machine, group.leading_vote().unwrap());
        groups.shutdown().await;

        assert_eq!(
            groups.propose(GROUP, append("a", b"x"), soon()).await,
            Err(ProposeError::Stopped)
        );
        assert_fails(
            group.initialize([(MemberId(1), String::new())].into()).await,
            "shutting down",
        );
        let content = wire::PieceContent::Begin(AppliedPosition::default());
        let piece = wire::Piece {
            vote,
            id: 1,
            number: 0,
            content,
        };
        assert_fails(group.receive_piece(piece, Bytes::new()).await, "shutting down");
        let release = wire::encode(&(MemberId(2), 0_u64), Vec::new()).concat().into();
        assert_fails(group.confirm_release(&release).await, "shutting down");

        let located = located_chunk(&groups, "a", 0);
        let mut incoming = IncomingSnapshot::begin(machine, 1, AppliedPosition::default());
        assert_fails(
            incoming.add_bytes(&[Run::of(&located)], "data".into()).await,
            "the journal is closed",
        );
        assert_fails(
            machine.relocate(0, vec![(located, "data".into())]).await,
            "the journal is closed",
        );
    });
}

#[test]
fn a_proposal_to_a_group_whose_log_has_failed_has_an_unknown_outcome() {
    run(async {
        let (_node, groups) = single_node().await;
        let group = groups.group(GROUP);
        // As during a shutdown. Otherwise the first caller to notice the failure would stop all others.
        group.fatal.disarm();
        groups.journal().close();
        let propose = async || groups.propose(GROUP, create("a", b""), soon()).await;
        assert!(matches!(propose().await, Err(ProposeError::Unknown(_))));
        until("openraft has failed", || {
            group.raft.metrics().borrow_watched().running_state.is_err()
        })
        .await;
        assert_fails(group.machine.log.wait_synced(0).await, "the journal failed");
        // openraft reports its failure before it closes its queue.
        while group.submit(&create("a", b""), 0).await.is_ok() {
            rt::yield_now().await;
        }
        assert!(matches!(propose().await, Err(ProposeError::Unknown(cause)) if cause.contains("journal is closed")));
        groups.shutdown().await;
    });
}

#[test]
fn a_shutdown_records_the_commit_of_the_last_entry() {
    run(async {
        let (node, groups) = single_node().await;
        must_store(&groups, GROUP, create("a", b"")).await;
        groups.shutdown().await;
        let (mut last, mut committed) = (None, None);
        let mut visit = |record: RecoveredRecord| match record.kind {
            RecordKind::Entry if record.group == GROUP.0 => last = Some(record.index),
            RecordKind::Committed if record.group == GROUP.0 => committed = Some(record.index),
            _ => {}
        };
        let options = Options {
            identity: node.settings.identity,
            segment_bytes: node.settings.journal.segment,
            ..Options::default()
        };
        Journal::open(Arc::new(node.disk), "journal", options, &mut visit)
            .await
            .unwrap();
        assert_eq!(committed, Some(last.unwrap()));
    });
}
