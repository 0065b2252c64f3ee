//! Lost folders: the index is rebuilt from a complete log, and only from that. A lost journal cannot be rebuilt.

use node_model::ids::GroupId;

use super::one_node::{maintain_until, single_node};
use super::three_nodes::Three;
use super::*;

#[test]
fn a_lost_index_is_rebuilt_from_a_complete_log() {
    run(async {
        let (node, groups) = single_node().await;
        must_store(&groups, GroupId(0), create("a", b"one,")).await;
        must_store(&groups, GroupId(0), append("a", b"two")).await;
        node.stop(groups, false).await;
        node.index.empty();
        let groups = node.start_caught_up().await;
        assert_eq!(content(&groups, GroupId(0), "a").await.unwrap(), b"one,two");
        groups.shutdown().await;
    });
}

#[test]
fn an_index_that_ends_before_the_log_begins_is_refused() {
    run(async {
        let (node, groups) = single_node().await;
        drop(groups.propose(GroupId(0), create("a", b""), soon()).await);
        for _ in 0..40 {
            must_store(&groups, GroupId(0), append("a", b"0123456789")).await;
        }
        maintain_until(&groups, "the log is purged", || groups.status()[0].purged.is_some()).await;
        let purged = groups.status()[0].purged.unwrap();
        node.stop(groups, false).await;
        node.index.empty();
        // Twice: the first attempt must not make it look complete.
        for _ in 0..2 {
            let refused = node.try_start().await.err().expect("a refusal");
            assert!(
                matches!(refused, StartError::IndexLost { group: GroupId(0), next: 0, first } if first == purged.index + 1),
                "{refused:?}"
            );
            assert!(refused.is_index_damage(), "the node must try to rebuild the index");
        }
    });
}

#[test]
fn a_member_does_not_start_without_its_journal() {
    run(async {
        let mut node = Node::new(1, &Arc::default());
        // It becomes a member in its second run.
        let groups = node.start().await;
        node.stop(groups, true).await;
        node.settings.was_member = true;
        let groups = node.start().await;
        node.stop(groups, false).await;

        for name in node.disk.list("journal").await.unwrap() {
            node.disk.remove(&format!("journal/{name}")).await.unwrap();
        }
        for _ in 0..2 {
            let refused = node.try_start().await.err().expect("a refusal");
            assert!(matches!(refused, StartError::JournalLost), "{refused:?}");
        }
    });
}

/// Cuts the last segment of the journal inside this text.
pub(super) async fn truncate_within(disk: &dyn Disk, text: &str) {
    let name = disk.list("journal").await.unwrap().into_iter().max().unwrap();
    let file = disk.open(&format!("journal/{name}")).await.unwrap();
    let bytes = file.read_at(0, file.len().await.unwrap() as usize).await.unwrap();
    let at = bytes.windows(text.len()).position(|it| it == text.as_bytes()).unwrap();
    file.set_len(at as u64 + 2).await.unwrap();
    // As a start of an earlier version leaves it. Only the index reveals the loss then.
    file.set_len(bytes.len() as u64).await.unwrap();
}

#[test]
fn a_node_does_not_start_with_a_journal_that_lacks_data_of_its_index() {
    for lost in ["first", "second", "third"] {
        run(async move {
            let (node, groups) = single_node().await;
            for command in [create("a", b"first"), append("a", b"second"), append("a", b"third")] {
                must_store(&groups, GroupId(0), command).await;
            }
            node.stop(groups, false).await;

            truncate_within(&node.disk, lost).await;
            // Twice: the first attempt removes the incomplete record.
            for _ in 0..2 {
                let refused = node.try_start().await.err().expect("a refusal");
                assert!(refused.to_string().contains("truncated or missing"), "{refused}");
                assert!(refused.is_damage() && !refused.is_index_damage(), "{refused:?}");
            }
        });
    }
}

/// Corruption in the last batch before a power loss looks like a torn write, so the follower discards entries that it has acknowledged.
#[test]
fn a_follower_that_lost_its_last_entries_is_sent_them_again() {
    run(async {
        let mut three = Three::start().await;
        three.store(create("a", b"one,")).await;
        three.same_everywhere().await;
        let follower = (three.leader(GroupId(0)).await + 1) % 3;
        three.nodes[follower].stop(three.groups[follower].clone(), true).await;
        let earlier = copy_of_journal(&three.nodes[follower].disk).await;

        three.groups[follower] = three.nodes[follower].start().await;
        three.store(append("a", b"two")).await;
        three.same_everywhere().await;
        three.nodes[follower].stop(three.groups[follower].clone(), true).await;
        three.nodes[follower].disk = earlier;
        three.nodes[follower].index.empty();

        three.groups[follower] = three.nodes[follower].start().await;
        three.same_everywhere().await;
        assert_eq!(
            content(&three.groups[follower], GroupId(0), "a").await.unwrap(),
            b"one,two"
        );
        three.shutdown().await;
    });
}

async fn copy_of_journal(disk: &MemoryDisk) -> MemoryDisk {
    let copy = MemoryDisk::new();
    for name in disk.list("journal").await.unwrap() {
        let path = format!("journal/{name}");
        let file = disk.open(&path).await.unwrap();
        let bytes = file.read_at(0, file.len().await.unwrap() as usize).await.unwrap();
        copy.create(&path)
            .await
            .unwrap()
            .write_at(0, vec![bytes])
            .await
            .unwrap();
    }
    copy
}
