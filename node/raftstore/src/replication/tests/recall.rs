//! Nodes that cannot leave their object store. They do not start, and can be started with the store again.

use node_model::stream::{ObjectId, Tiered};
use openraft::entry::RaftEntry;

use super::one_node::single_node_with;
use super::three_nodes::Three;
use super::tiering::{first_object, move_all, store};
use super::*;

const GROUP: GroupId = GroupId(0);

#[test]
fn cold_data_is_not_recalled_without_disk_space_or_without_its_store() {
    run(async {
        let store = store();
        let (mut node, groups) = single_node_with(|node| {
            (node.cold, node.disk) = (Some(store.clone()), MemoryDisk::of_size(200 << 20));
        })
        .await;
        must_store(&groups, GROUP, create("a", b"cold")).await;
        move_all(&groups, &store, first_object(&groups)).await;
        assert_fails(
            groups.view(GROUP).machine.recall(&store, 0).await,
            "only 0 MiB of disk space are free",
        );
        node.stop(groups, false).await;

        node.former_cold = node.cold.take();
        assert_fails(node.try_start().await, "MiB of disk space are required");
        node.former_cold = None;
        node.index.empty();
        assert_fails(
            node.try_start().await,
            "unapplied entries that refer to the object store",
        );

        node.cold = Some(store);
        let groups = node.start().await;
        assert_eq!(content(&groups, GROUP, "a").await.unwrap(), b"cold");
        groups.shutdown().await;
    });
}

#[test]
fn trimmed_appends_of_a_recalled_chunk_are_collected() {
    run(async {
        let store = store();
        let (_node, groups) = single_node_with(|node| node.cold = Some(store.clone())).await;
        for write in [create("a", b"trimmed"), append("a", b"kept")] {
            must_store(&groups, GROUP, write).await;
        }
        move_all(&groups, &store, first_object(&groups)).await;
        let view = groups.view(GROUP);
        let incarnation = view.row(&name("a")).unwrap().unwrap().incarnation;
        let trimmed = groups.propose(GROUP, trim("a", incarnation, Offset(7)), soon()).await;
        assert!(matches!(trimmed, Ok(Outcome::Trimmed { .. })), "{trimmed:?}");
        while view.machine.sweep().unwrap() {}

        // Both appends are in one cold chunk, which a trim does not divide.
        assert_eq!(view.machine.recall(&store, u64::MAX).await.unwrap(), 11);
        while view.machine.sweep().unwrap() {}
        let rows = view.machine.current_rows();
        let chunks = rows.chunks(rows.chunks_from(incarnation, Offset(0)), 10);
        let chunks: Vec<_> = chunks
            .map(Result::unwrap)
            .map(|(end, chunk)| (end, chunk.len))
            .collect();
        assert_eq!(chunks, [(Offset(11), 4)]);
        groups.shutdown().await;
    });
}

#[test]
fn a_member_of_a_cluster_does_not_apply_an_uncommitted_entry_to_leave_its_store() {
    run(async {
        let store = store();
        let mut three = Three::start_with(|node| node.cold = Some(store.clone())).await;
        three.store(create("a", b"data")).await;
        three.same_everywhere().await;
        three.network.cut.lock().unwrap().extend([1, 2, 3].map(MemberId));
        // An entry that a leader has sent to this node alone.
        let (node, groups) = (&mut three.nodes[0], three.groups[0].clone());
        let (vote, last) = (
            types::Vote::new_committed(1_000, MemberId(2)),
            groups.group(GROUP).machine.log.state().last(),
        );
        let tiered = Tiered {
            object: ObjectId {
                term: 1_000,
                sequence: 0,
            },
            bytes: 0,
            runs: Vec::new(),
        };
        let (meta, body) = Command::new(Tiered::placeholder_stream(), Op::Tiered(tiered), Bytes::new()).encode();
        let id = types::log_id(1_000, last.unwrap().index + 1);
        let entries = vec![types::Entry::new(
            id,
            types::Payload::Normal(types::Envelope { meta, body }),
        )];
        let request = wire::AppendRequest {
            vote,
            prev_log_id: last,
            entries,
            leader_commit: None,
        };
        groups.group(GROUP).raft.append_entries(request).await.unwrap().unwrap();
        node.stop(groups, false).await;

        node.former_cold = node.cold.take();
        assert_fails(
            node.try_start().await,
            "unapplied entries that refer to the object store",
        );
        three.shutdown().await;
    });
}
