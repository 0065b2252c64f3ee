//! Joining: when it happens, and that replicas which have joined differently still work together.

use futures_util::future::join_all;
use node_model::stream::PIECE_BYTES;

use super::data_loss::truncate_within;
use super::one_node::{damage, maintain, maintain_until, single_node_with};
use super::three_nodes::Three;
use super::tiering::{first_object, move_all, store};
use super::*;
use crate::keys::{Chunk, KeyRange};
use crate::replication::maintenance::joining::Joiner;
use crate::replication::snapshot::view::SnapshotView;
use crate::replication::transport::runs::Run;

const GROUP: GroupId = GroupId(0);
const LEN: usize = 50;

fn token(number: usize) -> Vec<u8> {
    format!("<{number:048}>").into_bytes()
}

fn tokens(numbers: std::ops::Range<usize>) -> Option<Vec<u8>> {
    Some(numbers.flat_map(token).collect())
}

fn offset(tokens: usize) -> Offset {
    Offset((tokens * LEN) as u64)
}

fn set_up(node: &mut Node) {
    node.settings.cache.tail = 0;
}

fn joiner(groups: &Groups) -> Joiner {
    Joiner::new(groups.all(), &config::Journal::default())
}

fn chunks(groups: &Groups) -> Vec<Chunk> {
    let view = groups.view(GROUP);
    assert_eq!(view.check_tier_accounting().unwrap(), None);
    let rows = view.machine.current_rows();
    let all = rows.chunks(KeyRange::all_chunks(GROUP, rows.generation), 64);
    all.map(|chunk| chunk.unwrap().1).collect()
}

fn incarnation(groups: &Groups) -> u64 {
    groups.view(GROUP).row(&name("a")).unwrap().unwrap().incarnation
}

async fn propose(groups: &Groups, command: Command) {
    groups.propose(GROUP, command, soon()).await.unwrap();
}

async fn node_with_tokens(count: usize) -> (Node, Groups) {
    let (node, groups) = single_node_with(set_up).await;
    propose(&groups, create("a", b"")).await;
    for number in 0..count {
        propose(&groups, append("a", &token(number))).await;
    }
    (node, groups)
}

#[test]
fn joining_survives_a_crash_before_and_after_the_flush() {
    for is_flushed in [false, true] {
        run(async {
            let (node, groups) = node_with_tokens(100).await;
            let mut joiner = joiner(&groups);
            joiner.pass().await.unwrap();
            assert_eq!(chunks(&groups).len(), 1);
            if is_flushed {
                maintain(&groups).await;
            }
            drop(joiner);
            node.stop(groups, true).await;
            let groups = node.start().await;
            until("the log is applied", || {
                groups.view(GROUP).tier_sizes().hot_bytes == offset(100).0
            })
            .await;
            assert_eq!(chunks(&groups).len(), if is_flushed { 1 } else { 100 });
            assert_eq!(content(&groups, GROUP, "a").await, tokens(0..100));
            groups.shutdown().await;
        });
    }
}

#[test]
fn a_node_does_not_start_with_a_journal_that_is_cut_at_a_joined_chunk() {
    run(async {
        let (node, groups) = node_with_tokens(100).await;
        let mut joiner = joiner(&groups);
        for _ in 0..2 {
            joiner.pass().await.unwrap();
        }
        assert_eq!(chunks(&groups).len(), 1);
        drop(joiner);
        node.stop(groups, false).await;

        // Only the copy has two tokens in a row, so the log is complete.
        truncate_within(&node.disk, str::from_utf8(&tokens(0..2).unwrap()).unwrap()).await;
        for _ in 0..2 {
            let refused = node.try_start().await.err().expect("a refusal");
            assert!(refused.to_string().contains("truncated or missing"), "{refused}");
        }
    });
}

#[test]
fn a_busy_stream_is_left_alone_and_each_byte_of_a_slow_one_is_copied_once() {
    run(async {
        let (_node, groups) = node_with_tokens(0).await;
        let (mut joiner, mut joined) = (joiner(&groups), Vec::new());
        for number in 0..400 {
            propose(&groups, append("a", &token(number))).await;
            joiner.pass().await.unwrap();
            if number < 50 {
                assert_eq!(chunks(&groups).len(), number + 1);
                continue;
            }
            joiner.pass().await.unwrap();
            let now: Vec<_> = chunks(&groups).into_iter().filter(Chunk::is_joined).collect();
            assert!(now.starts_with(&joined));
            joined = now;
        }
        assert!(joined.len() <= 10 && joined.iter().map(|chunk| chunk.checksums.len()).sum::<usize>() > 350);
        assert_eq!(content(&groups, GROUP, "a").await, tokens(0..400));
        groups.shutdown().await;
    });
}

#[test]
fn under_continuous_load_ten_times_the_responses_cost_no_more_space_or_writes_each() {
    const TOKENS: usize = 200;
    run(async {
        let (_node, groups) = single_node_with(|node| {
            set_up(node);
            node.settings.raft.keep_bytes = 0;
            node.settings.journal.join_after = Duration::from_millis(20);
            node.settings.index.flush_interval = Duration::from_millis(20);
        })
        .await;
        let mut costs = Vec::new();
        for responses in 1..=100 {
            let stream = format!("s{responses}");
            propose(&groups, create(&stream, b"")).await;
            join_all((0..TOKENS).map(|number| propose(&groups, append(&stream, &token(number))))).await;
            rt::sleep(Duration::from_millis(200)).await;
            let stored: u64 = groups.journal().segments().iter().map(|segment| segment.bytes).sum();
            let payload = (responses * TOKENS * LEN) as f64;
            costs.push([stored, groups.journal().totals().bytes].map(|bytes| bytes as f64 / payload));
        }
        let ([_, written_early], [stored, written]) = (costs[9], costs[99]);
        println!(
            "bytes stored and written per payload byte: {:.2?}, then {:.2?}",
            costs[9], costs[99]
        );
        assert!(stored <= 1.4 && written <= 1.3 * written_early);
        groups.shutdown().await;
    });
}

#[test]
fn a_trim_frees_exactly_its_parts_and_raft_snapshots_have_the_original_runs() {
    run(async {
        let (_node, groups) = node_with_tokens(100).await;
        let view = groups.view(GROUP);
        let runs = async || -> Vec<Run> {
            let mut chunks = SnapshotView::take(view.machine.clone(), 7).unwrap().hot_chunks();
            chunks.take(1000).await.unwrap().iter().map(Run::of).collect()
        };
        let original = runs().await;
        joiner(&groups).pass().await.unwrap();
        assert_eq!((chunks(&groups).len(), &runs().await), (1, &original));
        assert_eq!(
            view.machine.clone().find_runs(original.clone()).await.unwrap().len(),
            100
        );
        for trimmed in [30, 99, 100] {
            let reader = view.hold(&name("a")).unwrap();
            propose(&groups, trim("a", incarnation(&groups), offset(trimmed))).await;
            assert_eq!(runs().await, original[trimmed..]);
            drop(reader);
            maintain_until(&groups, "the parts are freed", || {
                view.tier_sizes().hot_bytes == offset(100 - trimmed).0
            })
            .await;
            assert_eq!(content(&groups, GROUP, "a").await, tokens(trimmed..100));
        }
        assert_eq!(chunks(&groups), []);
        groups.shutdown().await;
    });
}

#[test]
fn a_corrupt_chunk_is_not_joined_and_a_corrupt_part_fails_only_its_own_reads() {
    run(async {
        let (node, groups) = node_with_tokens(20).await;
        joiner(&groups).pass().await.unwrap();
        for number in 20..40 {
            propose(&groups, append("a", &token(number))).await;
        }
        damage(&node, &tokens(5..7).unwrap()).await;
        damage(&node, &token(30)).await;
        joiner(&groups).pass().await.unwrap();
        assert_eq!(chunks(&groups).len(), 21);
        for (from, to, expected) in [(0, 5, tokens(0..5)), (5, 6, None), (6, 30, tokens(6..30))] {
            let read = groups
                .view(GROUP)
                .read(incarnation(&groups), offset(from), offset(to))
                .await;
            assert_eq!(read.ok().map(|pieces| pieces.concat()), expected);
        }
        groups.shutdown().await;
    });
}

#[test]
fn replicas_repair_different_parts_of_the_same_joined_chunk_from_each_other() {
    run(async {
        let three = Three::start_with(set_up).await;
        three.store(create("a", b"")).await;
        for number in 0..40 {
            three.store(append("a", &token(number))).await;
        }
        three.same_everywhere().await;
        for (at, groups) in three.groups.iter().enumerate() {
            joiner(groups).pass().await.unwrap();
            damage(&three.nodes[at], &tokens(10 * at..10 * at + 2).unwrap()).await;
        }
        for groups in &three.groups {
            assert_eq!(content(groups, GROUP, "a").await, tokens(0..40));
        }
        three.shutdown().await;
    });
}

#[test]
fn two_tiered_runs_of_one_command_may_meet_inside_a_chunk_that_a_follower_has_joined() {
    run(async {
        let store = store();
        let three = Three::start_with(|node| {
            set_up(node);
            node.settings.journal.segment = 1 << 20;
            node.cold = Some(store.clone());
        })
        .await;
        let long = vec![b'x'; PIECE_BYTES - 10 * LEN];
        three.store(create("a", &long)).await;
        for number in 0..40 {
            three.store(append("a", &token(number))).await;
        }
        three.same_everywhere().await;
        let at = three.leader(GROUP).await;
        let (leader, follower) = (&three.groups[at], &three.groups[(at + 1) % 3]);
        joiner(follower).pass().await.unwrap();
        assert_eq!(chunks(follower).len(), 2);
        move_all(leader, &store, first_object(leader)).await;
        three.same_everywhere().await;
        assert_eq!(chunks(follower), chunks(leader));
        assert_eq!(
            content(follower, GROUP, "a").await,
            Some([long, tokens(0..40).unwrap()].concat())
        );
        three.shutdown().await;
    });
}
