//! Disk space: purges by bytes, journal compaction, and snapshots on a full disk.

use node_model::ids::GroupId;

use super::one_node::{damage, maintain, maintain_until, single_node_with};
use super::three_nodes::Three;
use super::*;
use crate::replication::maintenance::compaction::Compactor;
use crate::replication::snapshot::view::SnapshotView;

const MIB: u64 = 1 << 20;

/// Appends to each of the streams `kept` and `deleted`.
const APPENDS: usize = 40;

fn message(number: usize) -> Vec<u8> {
    format!("message {number:04};").into_bytes()
}

fn all_messages() -> Vec<u8> {
    (0..APPENDS).flat_map(message).collect()
}

fn journal_bytes(groups: &Groups) -> u64 {
    groups.journal().segments().iter().map(|segment| segment.bytes).sum()
}

fn compactor(groups: &Groups) -> Compactor {
    Compactor::new(groups.journal().clone(), groups.all().to_vec())
}

async fn start(disk: MemoryDisk) -> (Node, Groups) {
    single_node_with(|node| {
        node.disk = disk;
        node.settings.cache.tail = 0;
        node.settings.raft.keep_entries = 10_000;
        node.settings.raft.hold_bytes = u64::MAX;
        node.settings.raft.keep_bytes = 0;
    })
    .await
}

/// A node whose segments each hold a few bytes of the stream `kept`, and no log. Only the tests compact its journal.
async fn scattered() -> (Node, Groups) {
    let (node, groups) = start(MemoryDisk::new()).await;
    let store = async |group, command| groups.propose(group, command, soon()).await.unwrap();
    store(GroupId(0), create("kept", b"")).await;
    store(GroupId(1), create("deleted", b"")).await;
    for number in 0..APPENDS {
        store(GroupId(0), append("kept", &message(number))).await;
        store(GroupId(1), append("deleted", &[7; 20_000])).await;
    }
    store(GroupId(1), delete("deleted")).await;
    maintain_until(&groups, "the logs are purged", || {
        let mut sealed = groups.journal().segments().into_iter().filter(|segment| segment.sealed);
        !sealed.any(|segment| groups.all().iter().any(|group| group.machine.holds_segment(segment.id)))
    })
    .await;
    assert!(journal_bytes(&groups) > 800_000, "each segment has live bytes");
    (node, groups)
}

fn assert_accounted(groups: &Groups) {
    assert_eq!(groups.view(GroupId(0)).check_tier_accounting().unwrap(), None);
}

#[test]
fn scattered_chunks_are_compacted_and_survive_a_crash_before_and_after_the_flush() {
    for is_flushed in [false, true] {
        run(async {
            let (node, groups) = scattered().await;
            assert!(compactor(&groups).pass().await.unwrap() > 0);
            assert_accounted(&groups);
            if is_flushed {
                maintain(&groups).await;
                assert_eq!(groups.journal().segments().len(), 1);
            }
            node.stop(groups, true).await;
            let groups = node.start().await;
            assert_eq!(content(&groups, GroupId(0), "kept").await.unwrap(), all_messages());
            assert_accounted(&groups);
            groups.shutdown().await;
        });
    }
}

#[test]
fn a_corrupt_chunk_is_not_copied_and_keeps_only_its_own_segment() {
    run(async {
        let (node, groups) = scattered().await;
        damage(&node, &message(5)).await;
        compactor(&groups).pass().await.unwrap();
        maintain(&groups).await;
        assert_eq!(groups.journal().segments().len(), 2);
        let (view, len) = (groups.view(GroupId(0)), message(0).len() as u64);
        let incarnation = view.row(&name("kept")).unwrap().unwrap().incarnation;
        let read = view.read(incarnation, Offset(5 * len), Offset(6 * len)).await;
        assert!(matches!(read, Err(ReadError::Damaged { .. })), "{read:?}");
        groups.shutdown().await;
    });
}

#[test]
fn a_chunk_that_is_deleted_during_its_copy_stays_deleted() {
    run(async {
        let (_node, groups) = scattered().await;
        let machine = groups.view(GroupId(0)).machine;
        let view = SnapshotView::take(machine.clone(), 7).unwrap();
        let chunks = view.hot_chunks().take(1000).await.unwrap();
        assert_eq!(chunks.len(), APPENDS);
        groups.propose(GroupId(0), delete("kept"), soon()).await.unwrap();
        maintain(&groups).await;
        let copies = chunks.into_iter().zip((0..).map(|number| message(number).into()));
        assert_eq!(machine.relocate(0, copies.collect()).await.unwrap(), 0);
        assert_eq!(machine.state().hot_bytes(), 0);
        assert_accounted(&groups);
        groups.shutdown().await;
    });
}

#[test]
fn a_view_keeps_its_rows_and_segments_while_the_state_changes() {
    run(async {
        let (_node, groups) = scattered().await;
        let machine = groups.view(GroupId(0)).machine;
        let mut cursor = SnapshotView::take(machine.clone(), 7).unwrap().hot_chunks();
        let mut chunks = cursor.take(10).await.unwrap();
        assert_eq!(compactor(&groups).pass().await.unwrap(), 0, "the segments are pinned");
        groups.propose(GroupId(0), delete("kept"), soon()).await.unwrap();
        maintain(&groups).await;
        chunks.extend(cursor.take(1000).await.unwrap());
        let chunks: Vec<_> = chunks.iter().map(|located| located.to_ref()).collect();
        assert_eq!(machine.read_chunks(&chunks).await.unwrap().concat(), all_messages());
        drop(cursor);
        maintain(&groups).await;
        assert_eq!(groups.journal().segments().len(), 1);
        groups.shutdown().await;
    });
}

#[test]
fn a_view_omits_chunks_that_wait_for_garbage_collection() {
    run(async {
        let (_node, groups) = scattered().await;
        let view = groups.view(GroupId(0));
        let live = async || {
            let snapshot = SnapshotView::take(view.machine.clone(), 7).unwrap();
            snapshot.hot_chunks().take(1000).await.unwrap().len()
        };
        let (row, _reader) = view.hold(&name("kept")).unwrap().unwrap();
        let below = Offset(10 * message(0).len() as u64);
        groups
            .propose(GroupId(0), trim("kept", row.incarnation, below), soon())
            .await
            .unwrap();
        assert_eq!(live().await, APPENDS - 10);
        groups.propose(GroupId(0), delete("kept"), soon()).await.unwrap();
        assert_eq!(live().await, 0);
        groups.shutdown().await;
    });
}

/// Runs the node's own maintenance until a condition holds.
async fn idle_until(groups: &Groups, what: &str, done: impl Fn() -> bool) {
    let began = Instant::now();
    while !done() {
        assert!(began.elapsed() < Duration::from_secs(40), "timed out: {what}");
        groups.flush_now();
        rt::sleep(Duration::from_millis(20)).await;
        groups.journal().refresh_space().await.unwrap();
    }
}

#[test]
fn a_full_disk_is_usable_again_after_a_deletion() {
    // With segments far smaller than the disk, and with one that never fills.
    for segment in [64 << 10, 64 * MIB] {
        run(async {
            let (_node, groups) = single_node_with(|node| {
                node.disk = MemoryDisk::of_size(4 * MIB);
                node.settings.journal.segment = segment;
                node.settings.raft.keep_entries = 10_000;
                node.settings.raft.hold_bytes = u64::MAX;
            })
            .await;
            groups.journal().reserve_space(u64::MAX);
            groups.propose(GroupId(0), create("kept", b""), soon()).await.unwrap();
            groups
                .propose(GroupId(1), create("deleted", b""), soon())
                .await
                .unwrap();
            let mut kept = Vec::<u8>::new();
            while groups
                .propose(GroupId(0), append("kept", b"small"), soon())
                .await
                .is_ok()
            {
                kept.extend(b"small");
                drop(
                    groups
                        .propose(GroupId(1), append("deleted", &[7; 20_000]), soon())
                        .await,
                );
                groups.journal().refresh_space().await.unwrap();
            }
            assert!(groups.journal().is_short_of_space());
            groups.propose(GroupId(1), delete("deleted"), soon()).await.unwrap();
            idle_until(&groups, "the disk is free", || {
                groups.journal().space().is_some_and(|space| space.free > 2 * MIB)
            })
            .await;
            assert_eq!(content(&groups, GroupId(0), "kept").await.unwrap(), kept);
            must_store(&groups, GroupId(0), append("kept", b"more")).await;
            groups.shutdown().await;
        });
    }
}

/// It rejects the appends in the log, so only a snapshot can tell it of the deletion.
#[test]
fn a_follower_that_is_out_of_space_is_freed_by_a_deletion() {
    run(async {
        let three = Three::start_with(|node| {
            node.disk = MemoryDisk::of_size(8 * MIB);
            node.settings.raft.keep_entries = 10_000;
            node.settings.raft.hold_bytes = u64::MAX;
        })
        .await;
        three.store(create("deleted", b"")).await;
        for _ in 0..50 {
            three.store(append("deleted", &[7; 20_000])).await;
        }
        three.same_everywhere().await;
        let leader = three.leader(GroupId(0)).await;
        let (follower, disk) = (&three.groups[(leader + 1) % 3], &three.nodes[(leader + 1) % 3].disk);
        follower.journal().reserve_space(u64::MAX);
        let free = disk.space().await.unwrap().unwrap().free;
        disk.create("ballast")
            .await
            .unwrap()
            .set_len(free - MIB / 3)
            .await
            .unwrap();
        follower.journal().refresh_space().await.unwrap();
        assert!(follower.journal().is_out_of_space());

        three.store(create("new", b"bytes")).await;
        maintain(&three.groups[leader]).await;
        three.store(delete("deleted")).await;
        idle_until(&three.groups[leader], "the follower has caught up", || {
            follower.view(GroupId(0)).row(&name("new")).unwrap().is_some()
        })
        .await;
        idle_until(follower, "the follower has space", || {
            !follower.journal().is_short_of_space()
        })
        .await;
        assert_eq!(content(follower, GroupId(0), "new").await.unwrap(), b"bytes");
        three.shutdown().await;
    });
}

/// A node with several sealed segments that hold only the short messages of `streams`, which were appended in turns, and no log.
async fn with_short_messages(streams: &[&str]) -> (Node, Groups) {
    let (node, groups) = start(MemoryDisk::new()).await;
    for stream in streams {
        groups.propose(GroupId(0), create(stream, b""), soon()).await.unwrap();
    }
    for (number, stream) in (0..SHORT_MESSAGES).zip(streams.iter().cycle()) {
        let command = append(stream, &short_message(number));
        groups.propose(GroupId(0), command, soon()).await.unwrap();
    }
    maintain_until(&groups, "the first segment has no log", || {
        let first = groups.journal().segments()[0].id;
        !groups.all().iter().any(|group| group.machine.holds_segment(first))
    })
    .await;
    (node, groups)
}

const SHORT_MESSAGES: usize = 1500;

fn short_message(number: usize) -> Vec<u8> {
    format!("{number:050}").into_bytes()
}

#[test]
fn short_messages_are_compacted_only_when_most_of_them_are_deleted() {
    run(async {
        let (node, groups) = with_short_messages(&["kept", "second", "third"]).await;
        assert_eq!(compactor(&groups).pass().await.unwrap(), 0);
        node.stop(groups, false).await;
        let groups = node.start().await;
        until("the node leads", || groups.leader(GroupId(0)) == Leader::ThisNode).await;
        assert_eq!(compactor(&groups).pass().await.unwrap(), 0, "after a restart");
        for stream in ["second", "third"] {
            groups.propose(GroupId(0), delete(stream), soon()).await.unwrap();
        }
        let machine = groups.view(GroupId(0)).machine;
        let kept: Vec<u8> = (0..SHORT_MESSAGES).step_by(3).flat_map(short_message).collect();
        maintain_until(&groups, "the chunks are deleted", || {
            machine.state().hot_bytes() == kept.len() as u64
        })
        .await;
        assert!(compactor(&groups).pass().await.unwrap() > 0);
        assert_eq!(content(&groups, GroupId(0), "kept").await.unwrap(), kept);
        groups.shutdown().await;
    });
}

#[test]
fn a_read_of_short_messages_is_bounded_by_bytes_and_has_one_piece_per_step() {
    run(async {
        let (_node, groups) = with_short_messages(&["s"]).await;
        let all: Vec<u8> = (0..SHORT_MESSAGES).flat_map(short_message).collect();
        let view = groups.view(GroupId(0));
        let incarnation = view.row(&name("s")).unwrap().unwrap().incarnation;
        // Around the ends of the pages of rows.
        for (from, to) in [
            (0, all.len()),
            (7, 64 * 50),
            (7, 64 * 50 + 1),
            (50, 1089 * 50),
            (49, 1089 * 50 - 1),
        ] {
            let read = view.read(incarnation, Offset(from as u64), Offset(to as u64)).await;
            let pieces = read.unwrap();
            assert!(pieces.len() <= 3 && pieces.concat() == all[from..to], "{from}..{to}");
        }
        groups.shutdown().await;
    });
}
