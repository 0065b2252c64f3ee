//! Tiering: reads return the same bytes, the journal is freed, and the accounting is right.

use std::future::pending;
use std::ops::Range;

use futures_util::future::join_all;
use net::rt::Either;
use node_model::ids::{GroupId, MemberId};
use node_model::stream::ObjectId;
use node_model::stream::{ExternalBody, NEW_INCARNATION, PIECE_BYTES, Refusal, Tiered};
use storage::cold::ColdStore;
use storage::disk::Fut;
use storage::error::ColdError;
use storage::memory::MemoryColdStore;

use super::one_node::{maintain, maintain_until, single_node_with};
use super::three_nodes::Three;
use super::*;
use crate::objects::{ObjectBuilder, Options, Packed, Put, key_of, next_run};
use crate::replication::TieringLimits;

const CLUSTER: u128 = 5;

const EVERYTHING: TieringLimits = TieringLimits {
    age_ms: 0,
    stream_bytes: 0,
    group_bytes: 0,
    journal_bytes: u64::MAX,
    object_bytes: 0,
    max_wait_ms: 0,
};

pub(super) fn store() -> Arc<Store> {
    store_in(Arc::new(MemoryColdStore::new()), Duration::from_secs(1))
}

fn store_in(backend: Arc<dyn ColdStore>, patience: Duration) -> Arc<Store> {
    let options = Options {
        block_bytes: 4096,
        cache_bytes: 16 << 10,
        read_ahead: 1,
        patience,
        hedge_after: Duration::from_secs(1),
    };
    let store = Store::new(backend, options);
    store.set_cluster(CLUSTER);
    Arc::new(store)
}

/// Moves all bytes of group 0 into one object, by commands of two runs each.
pub(super) async fn move_all(groups: &Groups, store: &Store, object: ObjectId) -> Vec<Result<Outcome, ProposeError>> {
    let view = groups.view(GroupId(0));
    let mut filling = ObjectBuilder::default();
    for incarnation in view.streams_to_tier(u64::MAX, EVERYTHING, 100).unwrap() {
        let chunks = view.hot_chunks(incarnation, u64::MAX).unwrap();
        let mut rest = &chunks[..];
        while let Some((run, left)) = next_run(rest) {
            filling.add(incarnation, run, view.run_bytes(incarnation, run).await.unwrap());
            rest = left;
        }
    }
    let filling = filling.compressed();
    let (packed, runs) = filling.packed(CLUSTER, GroupId(0), object, 1);
    let put = store.put(&key_of(CLUSTER, GroupId(0), object), &packed, soon()).await;
    assert_eq!(put, Ok(Put::Stored));
    let mut outcomes = Vec::new();
    for runs in runs.concat().chunks(2) {
        let moved = Tiered {
            object,
            bytes: filling.bytes(),
            runs: runs.to_vec(),
        };
        let command = Command {
            stream: Tiered::placeholder_stream(),
            ..command("any", Op::Tiered(moved), b"")
        };
        outcomes.push(groups.propose(GroupId(0), command, soon()).await);
    }
    outcomes
}

/// Two streams of ten bytes each.
async fn create_a_and_b(groups: &Groups) {
    for stream in ["a", "b"] {
        must_store(groups, GroupId(0), create(stream, b"1234567890")).await;
    }
}

pub(super) fn term(groups: &Groups) -> u64 {
    groups.leading_term(GroupId(0)).expect("it leads")
}

/// The first object of the leader's term.
pub(super) fn first_object(groups: &Groups) -> ObjectId {
    ObjectId {
        term: term(groups),
        sequence: 0,
    }
}

fn ends(groups: &Groups, stream: &str) -> Vec<Offset> {
    let view = groups.view(GroupId(0));
    let row = view.row(&name(stream)).unwrap().expect("it is there");
    let (mut all, mut at) = (Vec::new(), row.earliest);
    while at < row.tail {
        let (ends, known) = view.append_ends(row.incarnation, at, row.tail).unwrap();
        all.extend(ends);
        at = known;
    }
    all
}

/// A store that never answers a read.
struct HangingStore(MemoryColdStore);

impl ColdStore for HangingStore {
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        self.0.put_if_absent(key, pieces)
    }
    fn get_range(&self, _: &str, _: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        Box::pin(pending())
    }
    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        self.0.list(prefix, after, limit)
    }
    fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>> {
        self.0.delete(key)
    }
}

#[test]
fn reads_from_a_hanging_store_hold_no_threads() {
    run(async {
        let store = store_in(Arc::new(HangingStore(MemoryColdStore::new())), Duration::from_secs(20));
        let forgetful = |node: &mut Node| {
            node.cold = Some(store.clone());
            node.settings.cache.tail = 0;
        };
        let (_node, groups) = single_node_with(forgetful).await;
        create_a_and_b(&groups).await;
        let object = first_object(&groups);
        move_all(&groups, &store, object).await;
        let view = groups.view(GroupId(0));
        let row = view.row(&name("a")).unwrap().expect("it is there");
        // More than there are threads for blocking work.
        let readers = join_all((0..600).map(|_| view.read(row.incarnation, Offset(0), row.tail)));
        let other = async {
            rt::sleep(Duration::from_millis(300)).await;
            rt::blocking(|| "done").await
        };
        let first = rt::race(readers, other).await;
        assert!(matches!(first, Either::Right(Ok("done"))), "the reads ended first");
    });
}

#[test]
fn tiered_bytes_are_read_as_before_and_the_journal_is_freed() {
    run(async {
        let store = store();
        let (node, groups) = single_node_with(|node| node.cold = Some(store.clone())).await;
        let mut written: Vec<Vec<u8>> = vec![Vec::new(); 3];
        for number in 0..120_u32 {
            let stream = number as usize % 3;
            let body = vec![number as u8; 1000 + 40 * number as usize];
            let command = if written[stream].is_empty() {
                create(&format!("s{stream}"), &body)
            } else {
                append(&format!("s{stream}"), &body)
            };
            must_store(&groups, GroupId(0), command).await;
            written[stream].extend(&body);
        }
        let ends_before: Vec<_> = (0..3).map(|stream| ends(&groups, &format!("s{stream}"))).collect();
        maintain(&groups).await;
        let segments = groups.journal().segments().len();
        assert!(segments > 4, "{segments}");

        let object = first_object(&groups);
        for outcome in move_all(&groups, &store, object).await {
            assert_eq!(outcome, Ok(Outcome::Tiered { is_valid: true }));
        }
        let view = groups.view(GroupId(0));
        for (stream, ends) in ends_before.iter().enumerate() {
            let row = view.row(&name(&format!("s{stream}"))).unwrap().expect("it is there");
            let within = Offset(ends[0].0 + 5);
            assert_eq!(view.append_end(row.incarnation, within).unwrap(), Some(ends[1]));
        }
        let all: u64 = written.iter().map(|bytes| bytes.len() as u64).sum();
        let tiers = groups.view(GroupId(0)).tier_sizes();
        assert_eq!(
            (tiers.hot_bytes, tiers.hot_streams, tiers.cold_bytes, tiers.objects),
            (0, 0, all, 1)
        );
        // openraft purges asynchronously, and keeps the last ten entries: some 50 KiB.
        maintain_until(&groups, "tiered bytes take no space in the journal", || {
            groups.journal().segments().len() <= 3
        })
        .await;
        must_store(&groups, GroupId(0), append("s0", b"new")).await;
        written[0].extend(b"new");
        assert_eq!(groups.view(GroupId(0)).tier_sizes().hot_streams, 1);

        // Without the caches, and then without the unflushed part of the index.
        for crash in [false, true] {
            node.stop(groups.clone(), crash).await;
            let groups = node.start_caught_up().await;
            for (number, bytes) in written.iter().enumerate() {
                let stream = format!("s{number}");
                assert!(
                    content(&groups, GroupId(0), &stream).await.as_ref() == Some(bytes),
                    "{stream}"
                );
                let appends = ends_before[number].len();
                assert_eq!(ends(&groups, &stream)[..appends], ends_before[number], "{stream}");
            }
            assert_eq!(groups.view(GroupId(0)).tier_sizes().hot_streams, 1);
            groups.shutdown().await;
        }
    });
}

#[test]
fn a_few_old_bytes_wait_for_more_but_not_forever() {
    run(async {
        let store = store();
        let (_, groups) = single_node_with(|node| node.cold = Some(store.clone())).await;
        create_a_and_b(&groups).await;
        let (view, written_ms) = (groups.view(GroupId(0)), groups.now_ms(GroupId(0)));
        let bounds = TieringLimits {
            age_ms: 1_000_000,
            stream_bytes: 1000,
            max_wait_ms: 500_000,
            journal_bytes: u64::MAX,
            ..EVERYTHING
        };
        let due = |after_ms, group_bytes, object_bytes| {
            let bounds = TieringLimits {
                group_bytes,
                object_bytes,
                ..bounds
            };
            view.streams_to_tier(written_ms + after_ms, bounds, 100).unwrap().len()
        };
        assert_eq!(due(900_000, 1000, 20), 0, "too young");
        assert_eq!(due(1_000_000, 1000, 20), 2, "enough for an object");
        assert_eq!(due(1_000_000, 1000, 21), 0, "not enough for an object");
        assert_eq!(due(1_000_000, 19, 21), 2, "too much in the group");
        assert_eq!(due(1_500_000, 1000, 21), 2, "waited too long");
        let bounds = TieringLimits {
            group_bytes: 1000,
            journal_bytes: 0,
            ..bounds
        };
        assert_eq!(
            view.streams_to_tier(written_ms, bounds, 100).unwrap().len(),
            2,
            "too much of the journal is kept"
        );
        groups.shutdown().await;
    });
}

#[test]
fn an_object_is_needed_as_long_as_chunks_refer_to_it() {
    run(async {
        let store = store();
        let (_, groups) = single_node_with(|node| node.cold = Some(store.clone())).await;
        create_a_and_b(&groups).await;
        let object = first_object(&groups);
        move_all(&groups, &store, object).await;
        let of = |groups: &Groups| {
            groups
                .view(GroupId(0))
                .objects()
                .get(&object)
                .map(|row| (row.live, row.len))
        };
        assert_eq!(of(&groups), Some((20, 20)));
        assert_eq!(
            groups.propose(GroupId(0), delete("a"), soon()).await,
            Ok(Outcome::Deleted)
        );
        maintain(&groups).await;
        assert_eq!(of(&groups), Some((10, 20)));
        assert_eq!(groups.view(GroupId(0)).tier_sizes().dead_bytes, 10);
        assert_eq!(
            groups.propose(GroupId(0), delete("b"), soon()).await,
            Ok(Outcome::Deleted)
        );
        maintain(&groups).await;
        assert_eq!(of(&groups), None);
        groups.shutdown().await;
    });
}

#[test]
fn an_object_of_another_term_is_ignored() {
    run(async {
        let store = store();
        let (_, groups) = single_node_with(|node| node.cold = Some(store.clone())).await;
        must_store(&groups, GroupId(0), create("a", b"bytes")).await;
        for wrong in [term(&groups) + 1, term(&groups) - 1] {
            let object = ObjectId {
                term: wrong,
                sequence: 0,
            };
            for outcome in move_all(&groups, &store, object).await {
                assert_eq!(outcome, Ok(Outcome::NOT_STORED));
            }
        }
        let tiers = groups.view(GroupId(0)).tier_sizes();
        assert_eq!((tiers.hot_bytes, tiers.cold_bytes, tiers.objects), (5, 0, 0));
        groups.shutdown().await;
    });
}

#[test]
fn bytes_from_before_there_was_a_cold_store_are_counted() {
    run(async {
        let (mut node, groups) = single_node_with(|_| {}).await;
        must_store(&groups, GroupId(0), create("a", b"bytes")).await;
        assert_eq!(
            groups.view(GroupId(0)).tier_sizes().hot_streams,
            0,
            "not counted without a cold store"
        );
        node.stop(groups, false).await;
        node.cold = Some(store());
        let groups = node.start().await;
        assert_eq!(groups.view(GroupId(0)).tier_sizes().hot_streams, 1);
        groups.shutdown().await;
    });
}

#[test]
fn a_node_with_tiered_bytes_does_not_start_without_the_cold_store() {
    run(async {
        let store = store();
        let (mut node, groups) = single_node_with(|node| node.cold = Some(store.clone())).await;
        must_store(&groups, GroupId(0), create("a", b"bytes")).await;
        let object = first_object(&groups);
        move_all(&groups, &store, object).await;
        node.stop(groups, false).await;
        node.cold = None;
        let refused = node.try_start().await.err().expect("it does not start").to_string();
        assert!(refused.contains("cold.backend"), "{refused}");
    });
}

#[test]
fn a_node_without_the_cold_store_does_not_install_a_snapshot_with_tiered_bytes() {
    run(async {
        let store = store();
        let three = Three::start_with(|node| node.cold = (node.id != MemberId(3)).then(|| store.clone())).await;
        three.network.cut.lock().unwrap().push(MemberId(3));
        three.store(create("a", b"bytes")).await;
        let leader = &three.groups[three.leader(GroupId(0)).await];
        let object = first_object(leader);
        assert_eq!(
            move_all(leader, &store, object).await,
            [Ok(Outcome::Tiered { is_valid: true })]
        );
        for _ in 0..60 {
            three.store(append("a", b"x")).await;
        }
        three.purge_beyond(40, 2).await;
        three.network.cut.lock().unwrap().clear();
        let reason = three.groups[2].fatal().await;
        assert!(reason.contains("cold.backend"), "{reason}");
        assert_eq!(three.groups[2].status()[0].snapshots, 0);
        three.shutdown().await;
    });
}

#[test]
fn the_roster_is_never_tiered() {
    run(async {
        let (_node, groups) = single_node_with(|node| node.cold = Some(store())).await;
        let roster = Command {
            stream: StreamName::roster(),
            ..create("any", b"members")
        };
        for command in [roster, create("a", b"bytes")] {
            must_store(&groups, GroupId(0), command).await;
        }
        let view = groups.view(GroupId(0));
        let other = view.row(&name("a")).unwrap().expect("it exists").incarnation;
        assert_eq!(view.streams_to_tier(u64::MAX, EVERYTHING, 100).unwrap(), [other]);
    });
}

#[test]
fn a_full_journal_refuses_appends_until_bytes_have_moved() {
    run(async {
        let store = store();
        let set_up = |node: &mut Node| {
            node.cold = Some(store.clone());
            node.settings.hot_max = 2500;
        };
        let (_, groups) = single_node_with(set_up).await;
        let body = [7; 1000];
        for stored in [create("a", &body), append("a", &body), append("a", &body)] {
            must_store(&groups, GroupId(0), stored).await;
        }
        let refused = groups.propose(GroupId(0), append("a", &body), soon()).await;
        assert_eq!(refused, Err(ProposeError::ColdBehind));
        // Commands without a body are accepted.
        must_store(&groups, GroupId(0), create("b", b"")).await;
        let object = first_object(&groups);
        move_all(&groups, &store, object).await;
        must_store(&groups, GroupId(0), append("a", &body)).await;
        groups.shutdown().await;
    });
}

/// Uploads a body before its command.
pub(super) async fn upload_ahead(store: &Store, object: ObjectId, incarnation: u64, body: &[u8]) -> Arc<ExternalBody> {
    let packed = Packed {
        head: Bytes::from_static(b"head"),
        data: vec![Bytes::copy_from_slice(body)],
    };
    let put = store.put(&key_of(CLUSTER, GroupId(0), object), &packed, soon()).await;
    assert_eq!(put, Ok(Put::Stored));
    Arc::new(ExternalBody {
        object,
        incarnation,
        at: 4,
        len: body.len() as u64,
        crc32c: body.chunks(PIECE_BYTES).map(crc32c::crc32c).collect(),
        frame_lens: Vec::new(),
    })
}

#[test]
fn a_body_uploaded_ahead_is_read_like_others_and_takes_no_space_in_the_journal() {
    run(async {
        let store = store();
        let (node, groups) = single_node_with(|node| node.cold = Some(store.clone())).await;
        must_store(&groups, GroupId(0), create("a", b"before")).await;
        let incarnation = groups.view(GroupId(0)).row(&name("a")).unwrap().unwrap().incarnation;
        let large: Vec<u8> = (0..600_000_u32).map(|at| (at % 251) as u8).collect();
        let object = first_object(&groups);
        let command = Command {
            external_body: Some(upload_ahead(&store, object, incarnation, &large).await),
            ..append("a", b"")
        };
        let appended = groups.propose(GroupId(0), command, soon()).await;
        assert!(
            matches!(&appended, Ok(Outcome::Appended { position, .. }) if position.tail == Offset(600_006)),
            "{appended:?}"
        );
        must_store(&groups, GroupId(0), append("a", b"behind")).await;
        let tiers = groups.view(GroupId(0)).tier_sizes();
        assert_eq!((tiers.hot_bytes, tiers.cold_bytes, tiers.objects), (12, 600_000, 1));
        assert_eq!(groups.view(GroupId(0)).check_tier_accounting().unwrap(), None);
        let all = [b"before", &large[..], b"behind"].concat();
        assert!(content(&groups, GroupId(0), "a").await == Some(all.clone()));
        assert_eq!(ends(&groups, "a"), [6, 600_006, 600_012].map(Offset));

        // The bytes around it move, and it stays in its object.
        let other = ObjectId { sequence: 1, ..object };
        for outcome in move_all(&groups, &store, other).await {
            assert_eq!(outcome, Ok(Outcome::Tiered { is_valid: true }));
        }
        let rest = ObjectId { sequence: 2, ..object };
        move_all(&groups, &store, rest).await;
        assert_eq!(groups.view(GroupId(0)).tier_sizes().hot_bytes, 0);
        assert_eq!(groups.view(GroupId(0)).check_tier_accounting().unwrap(), None);

        node.stop(groups, true).await;
        let groups = node.start_caught_up().await;
        assert!(content(&groups, GroupId(0), "a").await == Some(all));
        assert_eq!(
            groups.propose(GroupId(0), delete("a"), soon()).await,
            Ok(Outcome::Deleted)
        );
        maintain(&groups).await;
        assert_eq!(groups.view(GroupId(0)).tier_sizes().objects, 0);
        groups.shutdown().await;
    });
}

#[test]
fn a_body_uploaded_ahead_is_valid_only_in_its_term_and_for_its_stream() {
    run(async {
        let store = store();
        let (_, groups) = single_node_with(|node| node.cold = Some(store.clone())).await;
        must_store(&groups, GroupId(0), create("a", b"")).await;
        let incarnation = groups.view(GroupId(0)).row(&name("a")).unwrap().unwrap().incarnation;
        let now = term(&groups);
        for (sequence, term, incarnation) in [
            (0, now + 1, incarnation),
            (1, now - 1, incarnation),
            (2, now, incarnation + 1),
        ] {
            let object = ObjectId { term, sequence };
            let command = Command {
                external_body: Some(upload_ahead(&store, object, incarnation, b"large").await),
                ..append("a", b"")
            };
            let outcome = groups.propose(GroupId(0), command, soon()).await;
            assert_eq!(outcome, Ok(Outcome::NOT_STORED), "{object:?}");
        }
        // A command that creates an incarnation knows only the lowest index that it may have.
        for (sequence, name, from, is_valid) in [(4, "b", u64::MAX >> 1, false), (5, "b", 0, true)] {
            let object = ObjectId { term: now, sequence };
            let command = Command {
                external_body: Some(upload_ahead(&store, object, NEW_INCARNATION | from, b"large").await),
                ..create(name, b"")
            };
            let outcome = groups.propose(GroupId(0), command, soon()).await;
            assert_eq!(is_stored(&outcome), is_valid, "{outcome:?}");
        }
        assert_eq!(content(&groups, GroupId(0), "b").await, Some(b"large".to_vec()));
        assert_eq!(
            groups.propose(GroupId(0), delete("b"), soon()).await,
            Ok(Outcome::Deleted)
        );
        maintain(&groups).await;
        // Refusals are the same as for other bodies.
        let object = ObjectId { term: now, sequence: 3 };
        let command = Command {
            external_body: Some(upload_ahead(&store, object, incarnation, b"large").await),
            ..append("missing", b"")
        };
        assert_eq!(
            groups.propose(GroupId(0), command, soon()).await,
            Ok(Outcome::Refused(Refusal::NotFound))
        );
        assert_eq!(groups.view(GroupId(0)).tier_sizes().objects, 0);
        assert_eq!(content(&groups, GroupId(0), "a").await, Some(Vec::new()));
        groups.shutdown().await;
    });
}
