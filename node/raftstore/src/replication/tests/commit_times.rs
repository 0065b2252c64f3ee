//! The history row and commit times: when they start, and that everything that moves chunks preserves them.

use node_model::stream::{History, IncarnationToken, ObjectId, PIECE_BYTES, Refusal, Tiered};

use super::one_node::{single_node, single_node_with};
use super::three_nodes::Three;
use super::tiering::{move_all, store, term, upload_ahead};
use super::*;
use crate::replication::snapshot::view::SnapshotView;

const GROUP: GroupId = GroupId(0);

/// The end and the commit time of each append.
type Times = Vec<(u64, Option<u64>)>;

async fn write(groups: &Groups, command: Command) -> Outcome {
    write_to(groups, GROUP, command).await
}

/// Appends so many bytes to the stream `a`, 7 ms after the previous append, and records the time that they must have.
async fn append_later(groups: &Groups, world: &TestWorld, expected: &mut Times, len: usize) {
    world.elapsed_ms.fetch_add(7, Ordering::Relaxed);
    assert!(is_stored(&Ok(write(groups, append("a", &vec![b'x'; len])).await)));
    let end = expected.last().map_or(0, |(end, _)| *end) + len as u64;
    expected.push((end, Some(world.now_ms())));
}

/// Creates the stream `a`, with appends from before and after the start of the history. One of them takes three chunks.
async fn fill(groups: &Groups, world: &TestWorld) -> Times {
    let without_history = groups.group(GROUP).history_start.turn.lock().await;
    assert_eq!(groups.view(GROUP).history(), None);
    for command in [create("a", b""), append("a", b"xxx"), append("a", b"xxxx")] {
        while groups.propose(GROUP, command.clone(), soon()).await == Err(ProposeError::NotLeader) {
            rt::sleep(Duration::from_millis(10)).await;
        }
    }
    drop(without_history);
    let mut expected = vec![(3, None), (7, None)];
    for len in [1, 5, 2 * PIECE_BYTES + 9, 6, 2] {
        append_later(groups, world, &mut expected, len).await;
    }
    expected
}

async fn tier(groups: &Groups, store: &Store, sequence: u64) {
    let term = term(groups);
    let outcomes = move_all(groups, store, ObjectId { term, sequence }).await;
    let tiered = Ok(Outcome::Tiered { is_valid: true });
    assert!(outcomes.iter().all(|one| *one == tiered));
    assert_eq!(groups.view(GROUP).tier_sizes().hot_bytes, 0);
}

#[track_caller]
fn check_times(groups: &Groups, expected: &Times) {
    let view = groups.view(GROUP);
    let row = view.row(&name("a")).unwrap().unwrap();
    let (mut found, mut at) = (Times::new(), Offset(0));
    while at < row.tail {
        let (times, known) = view.append_times(row.incarnation, at, row.tail).unwrap();
        found.extend(times.into_iter().map(|(end, time_ms)| (end.0, time_ms)));
        at = known;
    }
    assert_eq!(&found, expected);
    let mut start = 0_u64;
    for (end, time_ms) in found {
        for offset in [start, start.midpoint(end), end - 1] {
            let found = view.time_at(row.incarnation, Offset(offset)).unwrap();
            assert_eq!(found, time_ms, "at {offset}");
        }
        start = end;
    }
    assert!(matches!(view.time_at(row.incarnation, row.tail), Err(ReadError::Gone)));
}

#[test]
fn the_history_starts_without_writes() {
    run(async {
        let (node, groups) = single_node().await;
        let world = &node.network.world;
        world.elapsed_ms.store(500, Ordering::Relaxed);
        let started = Some(History {
            times_since_ms: 1_500,
            restores: 0,
        });
        until("all groups have a history", || {
            groups.ids().all(|group| groups.view(group).history() == started)
        })
        .await;

        world.elapsed_ms.store(900, Ordering::Relaxed);
        let again = Op::StartHistory { restores: 0 };
        write(&groups, Command::new(Tiered::placeholder_stream(), again, Bytes::new())).await;
        assert_eq!(groups.view(GROUP).history(), started);
        groups.shutdown().await;
    });
}

#[test]
fn commit_times_survive_crashes_tiering_and_recall() {
    run(async {
        let store = store();
        let (node, mut groups) = single_node_with(|node| node.cold = Some(store.clone())).await;
        let world = &node.network.world;
        let mut expected = fill(&groups, world).await;
        check_times(&groups, &expected);
        let history = groups.view(GROUP).history();

        // First the log is applied again, then the rows are loaded.
        for crash in [true, false] {
            node.stop(groups, crash).await;
            world.elapsed_ms.fetch_add(100, Ordering::Relaxed);
            groups = node.start().await;
            until("the node leads", || groups.leader(GROUP) == Leader::ThisNode).await;
            append_later(&groups, world, &mut expected, 8).await;
            assert_eq!(groups.view(GROUP).history(), history);
            check_times(&groups, &expected);
        }

        tier(&groups, &store, 1).await;
        append_later(&groups, world, &mut expected, 8).await;
        check_times(&groups, &expected);

        let recalled = groups.view(GROUP).machine.recall(&store, u64::MAX).await.unwrap();
        assert_eq!(recalled, expected[expected.len() - 2].0);
        assert_eq!(groups.view(GROUP).history(), history);
        check_times(&groups, &expected);

        // The recalled chunks are joined again.
        tier(&groups, &store, 2).await;
        check_times(&groups, &expected);
        groups.shutdown().await;
    });
}

#[test]
fn journal_compaction_keeps_commit_times_and_an_external_body_gets_one() {
    run(async {
        let store = store();
        let (node, groups) = single_node_with(|node| node.cold = Some(store.clone())).await;
        let world = &node.network.world;
        let mut expected = fill(&groups, world).await;
        let (tail, _) = expected[expected.len() - 1];

        let view = groups.view(GROUP);
        let snapshot = SnapshotView::take(view.machine.clone(), 7).unwrap();
        let mut copies = Vec::new();
        for located in snapshot.hot_chunks().take(100).await.unwrap() {
            let bytes = vec![b'x'; located.chunk.len as usize];
            copies.push((located, bytes.into()));
        }
        assert_eq!(view.machine.relocate(0, copies).await.unwrap(), tail);

        let incarnation = view.row(&name("a")).unwrap().unwrap().incarnation;
        let (term, body) = (term(&groups), vec![b'x'; PIECE_BYTES + 1]);
        let mut large = append("a", b"");
        large.external_body = Some(upload_ahead(&store, ObjectId { term, sequence: 0 }, incarnation, &body).await);
        world.elapsed_ms.fetch_add(7, Ordering::Relaxed);
        write(&groups, large).await;
        expected.push((tail + body.len() as u64, Some(world.now_ms())));
        check_times(&groups, &expected);
        groups.shutdown().await;
    });
}

#[test]
fn a_raft_snapshot_carries_the_times_of_sent_offered_and_cold_chunks() {
    run(async {
        let store = store();
        let with_stable_leader = |node: &mut Node| {
            node.cold = Some(store.clone());
            node.settings.raft.election_min = Duration::from_secs(2);
            node.settings.raft.election_max = Duration::from_millis(2_500);
        };
        let mut three = Three::start_with(with_stable_leader).await;
        let (world, place) = (three.network.world.clone(), three.leader(GROUP).await);
        let (leader, stopped) = (three.groups[place].clone(), (place + 1) % 3);
        let mut expected = fill(&leader, &world).await;
        tier(&leader, &store, 1).await;
        // The follower has this one, so it is only offered.
        append_later(&leader, &world, &mut expected, 1_000).await;
        three.same_everywhere().await;

        let last = three.groups[stopped].status()[0].last_log.unwrap().index;
        three.nodes[stopped].stop(three.groups[stopped].clone(), false).await;
        for _ in 0..60 {
            append_later(&leader, &world, &mut expected, 4_500).await;
        }
        three.purge_beyond(last, stopped).await;
        three.groups[stopped] = three.nodes[stopped].start().await;
        three.same_everywhere().await;
        let follower = &three.groups[stopped];
        assert_eq!(follower.status()[0].snapshot_bytes, 60 * 4_500);
        check_times(follower, &expected);
        three.shutdown().await;
    });
}

/// The state of a group as a backup has it.
async fn back_up(groups: &Groups) -> Vec<Bytes> {
    let mut state = groups.back_up_state(GROUP, 4 << 10).await.unwrap().unwrap();
    let mut pieces = Vec::new();
    while let Some(piece) = state.next().await.unwrap() {
        pieces.push(piece.concat().into());
    }
    pieces
}

fn token(groups: &Groups) -> IncarnationToken {
    let row = groups.view(GROUP).row(&name("a")).unwrap().unwrap();
    IncarnationToken::of(&name("a"), &row, groups.restores())
}

fn append_with(token: IncarnationToken) -> Command {
    let mut command = append("a", b"x");
    command.options.incarnation = Some(token);
    command
}

#[test]
fn a_restore_replays_writes_with_the_old_token_and_rejects_it_afterwards() {
    run(async {
        let (node, lost) = single_node().await;
        let mut expected = fill(&lost, &node.network.world).await;
        let (state, from) = (back_up(&lost).await, lost.view(GROUP).applied_next());
        let old = token(&lost);
        assert!(is_stored(&Ok(write(&lost, append_with(old)).await)));
        let (end, time_ms) = expected[expected.len() - 1];
        expected.push((end + 1, time_ms));
        let log = lost.back_up_log(GROUP, from, usize::MAX).await.unwrap();

        let node = Node::new(1, &Arc::default());
        node.network.world.restores.store(5, Ordering::Relaxed);
        let restored = node.start().await;
        let mut restoration = restored.restoration(GROUP, term(&lost) + 1);
        for piece in state {
            restoration.add_piece(piece).await.unwrap();
        }
        restoration.install_state().await.unwrap();
        for entry in log {
            restoration.add_entry(&entry.bytes.concat().into()).await.unwrap();
        }
        restoration.finish_log().await.unwrap();
        check_times(&restored, &expected);
        let current = token(&restored);
        assert_ne!(current, old);

        let members = [(MemberId(1), "node-1:1".to_owned())];
        restoration.members(members.into()).await.unwrap();
        until("the node leads", || restored.leader(GROUP) == Leader::ThisNode).await;
        let mismatch = Refusal::IncarnationMismatch { current: Some(current) };
        assert_eq!(write(&restored, append_with(old)).await, Outcome::Refused(mismatch));
        assert!(is_stored(&Ok(write(&restored, append_with(current)).await)));
        let history = lost.view(GROUP).history().unwrap();
        assert_eq!(restored.view(GROUP).history(), Some(History { restores: 5, ..history }));
        restored.shutdown().await;
        lost.shutdown().await;
    });
}
