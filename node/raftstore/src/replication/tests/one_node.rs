//! Groups on one node: storage, restarts, purges.

use node_model::ids::{GroupId, MemberId};
use openraft::storage::RaftStateMachine;
use storage::journal::JournalError;

use super::*;
use crate::replication::{
    applier::{Applier, GroupSnapshot},
    snapshot::incoming::IncomingSnapshot,
};

pub(in crate::replication) async fn single_node() -> (Node, Groups) {
    single_node_with(|_| {}).await
}

/// The same with other settings.
pub(super) async fn single_node_with(set_up: impl FnOnce(&mut Node)) -> (Node, Groups) {
    let mut node = Node::new(1, &Arc::default());
    set_up(&mut node);
    let groups = node.start().await;
    bootstrap(&groups, &[1]).await;
    until("the node leads both groups", || {
        (0..2).all(|group| groups.leader(GroupId(group)) == Leader::ThisNode)
    })
    .await;
    (node, groups)
}

/// Does one round of maintenance: flushes, purges, frees segments.
pub(super) async fn maintain(groups: &Groups) {
    let maintenance = maintenance::Maintenance {
        asked: Arc::default(),
        groups: groups.all().to_vec(),
        index: groups.view(GroupId(0)).machine.index.clone(),
        journal: groups.journal().clone(),
        interval: Duration::from_secs(3600),
        settings: config::Journal::default(),
        due: Arc::default(),
        fatal: Arc::default(),
        duties: crate::replication::Duties::default(),
    };
    // The node has its own maintenance, which may run at the same time. Of two that free a segment, the second gets this error, in the last
    // step of the round.
    if let Err(error) = maintenance.round().await {
        let refused = error.get_ref().and_then(|error| error.downcast_ref::<JournalError>());
        assert!(matches!(refused, Some(JournalError::NotFreeable { .. })), "{error}");
    }
}

/// Repeats that: openraft purges asynchronously, and a segment is freed one round after the purge.
pub(super) async fn maintain_until(groups: &Groups, what: &str, done: impl Fn() -> bool) {
    let began = Instant::now();
    while !done() {
        assert!(began.elapsed() < Duration::from_secs(20), "timed out: {what}");
        maintain(groups).await;
        rt::sleep(Duration::from_millis(5)).await;
    }
}

#[test]
fn a_quiet_group_is_purged_when_its_entries_keep_too_much_of_the_journal() {
    run(async {
        let (_, groups) = single_node().await;
        must_store(&groups, GroupId(0), create("a", b"kept")).await;
        must_store(&groups, GroupId(1), create("b", b"")).await;
        maintain(&groups).await;
        assert_eq!(groups.status()[0].purged, None, "fewer than raft.keep_entries");
        for _ in 0..20 {
            must_store(&groups, GroupId(1), append("b", &[7; 20_000])).await;
        }
        // More than raft.hold_bytes.
        maintain_until(&groups, "the quiet log is purged", || {
            groups.status()[0].purged.is_some()
        })
        .await;
        assert_eq!(content(&groups, GroupId(0), "a").await.unwrap(), b"kept");
        groups.shutdown().await;
    });
}

#[test]
fn entries_that_the_backup_lacks_stay_in_the_log() {
    run(async {
        let (_, groups) = single_node().await;
        let purged = || groups.status()[1].purged.map_or(0, |entry| entry.index);
        groups.retain_log_from(GroupId(1), Some(5));
        must_store(&groups, GroupId(1), create("b", b"")).await;
        for _ in 0..40 {
            must_store(&groups, GroupId(1), append("b", b"x")).await;
        }
        // A purge would leave the last ten entries.
        for _ in 0..10 {
            maintain(&groups).await;
            rt::sleep(Duration::from_millis(5)).await;
            assert!(purged() < 5);
        }
        let applied = groups.applied(GroupId(1)).unwrap().index;
        groups.retain_log_from(GroupId(1), Some(applied + 1));
        maintain_until(&groups, "the log is purged", || purged() > 20).await;
        groups.shutdown().await;
    });
}

#[test]
fn appends_are_read_back_and_survive_a_restart() {
    run(async {
        let (node, groups) = single_node().await;
        must_store(&groups, GroupId(0), create("a", b"one,")).await;
        must_store(&groups, GroupId(0), append("a", b"two")).await;
        let index = groups.read_index(GroupId(0), soon()).await.unwrap();
        groups.wait_applied(GroupId(0), index).await.unwrap();
        assert_eq!(content(&groups, GroupId(0), "a").await.unwrap(), b"one,two");
        assert_eq!(content(&groups, GroupId(0), "b").await, None);
        let before = groups.status();

        for crash in [false, true] {
            node.stop(groups.clone(), crash).await;
            let groups = node.start_caught_up().await;
            assert_eq!(content(&groups, GroupId(0), "a").await.unwrap(), b"one,two");
            assert!(groups.status()[0].applied > before[0].applied);
            groups.shutdown().await;
        }
    });
}

#[test]
fn a_single_node_leads_immediately_after_a_restart() {
    run(async {
        let (mut node, groups) = single_node().await;
        node.stop(groups, false).await;
        node.settings.raft.election_min = Duration::from_secs(20);
        node.settings.raft.election_max = Duration::from_secs(30);
        let began = Instant::now();
        let groups = node.start().await;
        until("it leads again", || groups.leader(GroupId(0)) == Leader::ThisNode).await;
        assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
        groups.shutdown().await;
    });
}

#[test]
fn state_after_a_replay_equals_the_state_before() {
    run(async {
        let (node, groups) = single_node().await;
        for number in 0..50_u64 {
            let stream = format!("s{}", number % 7);
            drop(groups.propose(GroupId(0), create(&stream, b"x"), soon()).await);
            let producer = Some(("p", 0, number / 7));
            drop(
                groups
                    .propose(GroupId(0), append_by(&stream, &[number as u8; 100], producer), soon())
                    .await,
            );
            if number % 13 == 0 {
                drop(groups.propose(GroupId(0), delete(&stream), soon()).await);
            }
        }
        let (digest, applied) = (groups.status()[0].digest, groups.status()[0].applied);
        let mut rows = Vec::new();
        for stream in 0..7 {
            rows.push(content(&groups, GroupId(0), &format!("s{stream}")).await);
        }
        node.stop(groups, true).await;

        node.network.cut.lock().unwrap().push(MemberId(1));
        let groups = node.start().await;
        let machine = groups.view(GroupId(0)).machine;
        // The start applies what was known to be committed. The blank entry of the new leader commits the rest.
        until("all is applied again", || groups.status()[0].applied >= applied).await;
        for (stream, row) in rows.iter().enumerate() {
            assert_eq!(&content(&groups, GroupId(0), &format!("s{stream}")).await, row);
        }
        assert_ne!(digest, 0);
        assert!(machine.state().position().last_now_ms >= 1000);
        groups.shutdown().await;
    });
}

#[test]
fn a_duplicate_append_after_a_restart_is_stored_once() {
    run(async {
        let (node, groups) = single_node().await;
        drop(groups.propose(GroupId(0), create("a", b""), soon()).await);
        must_store(&groups, GroupId(0), append_by("a", b"once", Some(("p", 1, 0)))).await;
        node.stop(groups, true).await;
        let groups = node.start().await;
        until("it leads again", || groups.leader(GroupId(0)) == Leader::ThisNode).await;
        let again = groups
            .propose(GroupId(0), append_by("a", b"once", Some(("p", 1, 0))), soon())
            .await;
        assert!(matches!(again, Ok(Outcome::Duplicate { .. })), "{again:?}");
        assert_eq!(content(&groups, GroupId(0), "a").await.unwrap(), b"once");
        groups.shutdown().await;
    });
}

#[test]
fn only_flushed_entries_are_purged() {
    run(async {
        let (node, groups) = single_node().await;
        drop(groups.propose(GroupId(0), create("a", b""), soon()).await);
        for _ in 0..40 {
            must_store(&groups, GroupId(0), append("a", b"0123456789")).await;
        }
        assert_eq!(groups.status()[0].purged, None);
        maintain(&groups).await;
        let flushed = groups.status()[0].flushed;
        assert_eq!(flushed, groups.status()[0].applied);
        maintain_until(&groups, "the log is purged", || groups.status()[0].purged.is_some()).await;
        let purged = groups.status()[0].purged.unwrap();
        assert_eq!(purged.index + 10, flushed.unwrap().index, "keep_entries are kept");

        // The log refuses a purge beyond that.
        use openraft::storage::RaftLogStorage;
        must_store(&groups, GroupId(0), append("a", b"more")).await;
        let applied = groups.status()[0].applied.unwrap();
        let mut log = groups.view(GroupId(0)).machine.log.clone();
        assert!(log.purge(types::log_id(applied.term, applied.index)).await.is_err());

        node.stop(groups, true).await;
        let groups = node.start_caught_up().await;
        assert_eq!(
            content(&groups, GroupId(0), "a").await.unwrap(),
            [b"0123456789".repeat(40), b"more".to_vec()].concat()
        );
        groups.shutdown().await;
    });
}

#[test]
fn segments_of_deleted_streams_are_freed() {
    run(async {
        let (node, groups) = single_node().await;
        drop(groups.propose(GroupId(0), create("kept", b"kept"), soon()).await);
        drop(groups.propose(GroupId(0), create("gone", b""), soon()).await);
        for _ in 0..60 {
            must_store(&groups, GroupId(0), append("gone", &[7; 8 << 10])).await;
        }
        let all = groups.journal().segments().len();
        assert!(all > 5, "{all}");
        maintain(&groups).await;
        assert_eq!(groups.journal().segments().len(), all, "everything is live");
        assert_eq!(
            groups.propose(GroupId(0), delete("gone"), soon()).await,
            Ok(Outcome::Deleted)
        );
        for _ in 0..20 {
            must_store(&groups, GroupId(0), append("kept", b".")).await;
        }
        maintain_until(&groups, "the log is purged", || {
            groups.status()[0].purged.is_some_and(|purged| purged.index > 60)
        })
        .await;
        // The few entries of the other group keep the first segments of the journal.
        for _ in 0..20 {
            drop(groups.propose(GroupId(1), create("other", b""), soon()).await);
        }
        maintain_until(&groups, "the other log is purged", || {
            groups.status()[1].purged.is_some()
        })
        .await;
        maintain_until(&groups, "the segments of the deleted stream are freed", || {
            groups.journal().segments().len() < all - 3
        })
        .await;

        node.stop(groups, true).await;
        let groups = node.start_caught_up().await;
        let expected = [b"kept".to_vec(), b".".repeat(20)].concat();
        assert_eq!(content(&groups, GroupId(0), "kept").await.unwrap(), expected);
        assert_eq!(content(&groups, GroupId(0), "gone").await, None);
        groups.shutdown().await;
    });
}

#[test]
fn segments_of_trimmed_bytes_are_freed() {
    run(async {
        let (node, groups) = single_node().await;
        drop(groups.propose(GroupId(0), create("log", b""), soon()).await);
        for number in 0..60_u8 {
            let body = [number; 8 << 10];
            must_store(&groups, GroupId(0), append("log", &body)).await;
        }
        let all = groups.journal().segments().len();
        let row = groups.view(GroupId(0)).row(&name("log")).unwrap().unwrap();
        let below = Offset(50 * (8 << 10) + 5);
        let trimmed = groups
            .propose(GroupId(0), trim("log", row.incarnation, below), soon())
            .await;
        assert!(matches!(trimmed, Ok(Outcome::Trimmed { .. })), "{trimmed:?}");
        for number in 0..20 {
            drop(groups.propose(GroupId(number % 2), create("other", b""), soon()).await);
        }
        maintain_until(&groups, "the log is purged", || {
            groups.status()[0].purged.is_some_and(|purged| purged.index > 50)
        })
        .await;
        maintain_until(&groups, "its segments are freed", || {
            groups.journal().segments().len() < all - 3
        })
        .await;

        node.stop(groups, true).await;
        let groups = node.start_caught_up().await;
        let bytes = content(&groups, GroupId(0), "log").await.unwrap();
        let expected: Vec<u8> = (50..60_u8).flat_map(|number| [number; 8 << 10]).skip(5).collect();
        assert!(bytes == expected, "{} bytes instead of {}", bytes.len(), expected.len());
        groups.shutdown().await;
    });
}

#[test]
fn large_bodies_are_read_in_verified_pieces() {
    run(async {
        let (_node, groups) = single_node_with(|node| {
            node.settings.journal = config::Journal {
                segment: 4 << 20,
                ..config::Journal::default()
            };
            node.settings.cache.tail = 0;
        })
        .await;
        let body: Vec<u8> = (0..700_000_u32).map(|number| (number % 251) as u8).collect();
        drop(groups.propose(GroupId(0), create("big", b"head"), soon()).await);
        must_store(&groups, GroupId(0), append("big", &body)).await;
        assert_eq!(
            content(&groups, GroupId(0), "big").await.unwrap(),
            [b"head".to_vec(), body].concat()
        );
        let view = groups.view(GroupId(0));
        let row = view.row(&name("big")).unwrap().unwrap();
        let part = view
            .read(row.incarnation, Offset(300_000), Offset(300_010))
            .await
            .unwrap()
            .concat();
        let expected: Vec<u8> = (299_996..300_006_u32).map(|number| (number % 251) as u8).collect();
        assert_eq!(part, expected);
        groups.shutdown().await;
    });
}

#[test]
fn a_node_that_does_not_lead_refuses_proposals_and_reads() {
    run(async {
        let node = Node::new(1, &Arc::default());
        let groups = node.start().await;
        assert_eq!(
            groups.propose(GroupId(0), create("a", b""), soon()).await,
            Err(ProposeError::NotLeader)
        );
        assert!(groups.read_index(GroupId(0), soon()).await.is_err());
        assert_eq!(groups.leader(GroupId(0)), Leader::Unknown);
        groups.shutdown().await;
    });
}

#[test]
fn an_index_of_another_layout_is_refused() {
    run(async {
        let node = Node::new(1, &Arc::default());
        let mut batch = Batch::default();
        batch.put(crate::keys::Key::Version.encode(), vec![99]);
        node.index.write(batch).unwrap();
        assert!(matches!(node.try_start().await, Err(StartError::Layout { found: 99 })));
    });
}

/// Flips a bit of the first occurrence of `pattern` in the journal.
pub(super) async fn damage(node: &Node, pattern: &[u8]) {
    for file in node.disk.list("journal").await.unwrap() {
        let file = node.disk.open(&format!("journal/{file}")).await.unwrap();
        let bytes = file.read_at(0, 16 << 20).await.unwrap();
        if let Some(at) = bytes.windows(pattern.len()).position(|window| window == pattern) {
            let flipped = Bytes::from(vec![bytes[at] ^ 1]);
            return file.write_at(at as u64, vec![flipped]).await.unwrap();
        }
    }
    panic!("the pattern is not on the disk");
}

#[test]
fn a_flipped_bit_is_never_served() {
    run(async {
        let (node, groups) = single_node_with(|node| node.settings.cache.tail = 0).await;
        drop(groups.propose(GroupId(0), create("a", b"whole,"), soon()).await);
        drop(
            groups
                .propose(GroupId(0), append("a", b"the damaged part"), soon())
                .await,
        );
        damage(&node, b"the damaged part").await;
        let view = groups.view(GroupId(0));
        let row = view.row(&name("a")).unwrap().unwrap();
        let whole = view.read(row.incarnation, Offset(0), Offset(6)).await.unwrap().concat();
        assert_eq!(whole, b"whole,");
        let damaged = view.read(row.incarnation, Offset(6), Offset(8)).await;
        assert!(
            matches!(damaged, Err(ReadError::Damaged { segment: 1, .. })),
            "{damaged:?}"
        );
        groups.shutdown().await;
    });
}

/// openraft may hand a snapshot to the state machine in the moment in which it ends.
#[test]
fn a_snapshot_that_finds_the_journal_closed_after_a_shutdown_is_no_failure() {
    run(async {
        let (_node, groups) = single_node().await;
        let group = groups.group(GroupId(0));
        let position = group.machine.state().position().clone();
        let incoming = Box::new(IncomingSnapshot::begin(&group.machine, 0, position));
        let mut applier = Applier {
            machine: group.machine.clone(),
            fatal: group.fatal.clone(),
        };
        groups.shutdown().await;
        let installed = applier
            .install_snapshot(&openraft::SnapshotMeta::default(), GroupSnapshot::Received(incoming))
            .await;
        assert_eq!(installed.unwrap_err().to_string(), "the journal is closed");
        assert_eq!(group.fatal.reason(), None);
    });
}

#[test]
fn a_first_start_on_a_full_disk_continues_once_space_is_freed() {
    run(async {
        let mut node = Node::new(1, &Arc::default());
        node.disk = MemoryDisk::of_size(16 << 20);
        let others = node.disk.create("others").await.unwrap();
        others.set_len(16 << 20).await.unwrap();
        let mut starting = Box::pin(node.start());
        let early = rt::timeout(Duration::from_millis(100), &mut starting).await;
        assert!(early.is_err(), "it has started without a journal");
        others.set_len(0).await.unwrap();
        starting.await.shutdown().await;
    });
}
