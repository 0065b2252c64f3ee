//! The log alone decides which producer is evicted.

use std::sync::Arc;

use bytes::Bytes;
use node_model::ids::GroupId;
use node_model::stream::{Command, EvictProducer, Op, Outcome, PRODUCERS_MAX, Refusal, StreamName, StreamRow};
use proptest::prelude::*;
use storage::index::{Batch, Index};
use storage::memory::MemoryIndex;

use super::*;
use crate::replication::state_machine::apply::tests::{append, command, with_log};

const INCARNATION: u64 = 77;

/// Puts a stream that counts as many producers as it may have. Only a few of them exist.
fn put_full_stream(index: &dyn Index, producers: u64) {
    let row = StreamRow {
        producers: PRODUCERS_MAX,
        ..StreamRow::new(INCARNATION, "text/plain".into(), 1)
    };
    let mut batch = Batch::default();
    batch.put(
        Key::stream(GroupId(0), 0, &StreamName::flat("log").unwrap()).encode(),
        row.encode(),
    );
    for producer in 0..producers {
        let producer_state = ProducerState {
            epoch: 0,
            seq: 0,
            next: row.tail,
            // Several were used last at the same time.
            used_ms: producer * 7 % 10,
            closed: false,
            transient: None,
        };
        let id = &format!("old-{producer}");
        let key = Key::Producer {
            group: GroupId(0),
            generation: 0,
            incarnation: INCARNATION,
            id,
        };
        batch.put(key.encode(), producer_state.encode());
    }
    index.write(batch).unwrap();
}

fn evict(now_ms: u64) -> Command {
    command(now_ms, Op::EvictProducer(EvictProducer { idle_ms: 50 }), b"")
}

/// The outcomes and the rows after these commands, applied in batches, on a node that caches so many idle producers. If it `restarts`, the
/// cache is cleared after each batch.
fn apply_all(commands: &[Command], batch: usize, cached: usize, restarts: bool) -> (Vec<Outcome>, Vec<(Bytes, Bytes)>) {
    let index = Arc::new(MemoryIndex::new());
    put_full_stream(&*index, 20);
    let outcomes = with_log(index.clone(), commands, |machine, entries| {
        let mut outcomes = Vec::new();
        machine.state().caches.idle_producers.producers_max = cached;
        for entries in entries.chunks(batch) {
            let results = machine.apply(entries).unwrap();
            outcomes.extend(results.into_iter().filter_map(|result| result.0));
            if restarts {
                machine.state().caches.idle_producers.streams.clear();
            }
        }
        outcomes
    });
    (outcomes, index.scan(&[], &[0xff; 64], usize::MAX).unwrap())
}

#[test]
fn the_producer_that_was_idle_longest_is_evicted_and_its_retries_are_refused() {
    // Used last at 0, in the order of their ids: old-0, old-10; then at 1: old-13, old-3.
    let (outcomes, _) = apply_all(
        &[
            evict(49),
            append(60, "new", 0, 0),
            append(60, "old-10", 0, 1),
            evict(60),
            append(60, "new", 0, 0),
            append(60, "newer", 0, 0),
            evict(60),
            append(60, "newer", 0, 0),
            append(60, "old-0", 0, 1),
            append(60, "old-13", 0, 1),
            append(60, "old-3", 0, 1),
            append(60, "old-10", 0, 2),
        ],
        3,
        2,
        false,
    );
    let summary: Vec<String> = outcomes
        .iter()
        .map(|outcome| match outcome {
            Outcome::Alive { .. } => "has room".into(),
            Outcome::Appended { .. } => "appended".into(),
            Outcome::Refused(Refusal::TooManyProducers) => "full".into(),
            Outcome::Refused(Refusal::ProducerEvicted { .. }) => "evicted".into(),
            other => format!("{other:?}"),
        })
        .collect();
    let expected = [
        "full", "full", "appended", "has room", "appended", "full", "has room", "appended", "evicted", "evicted",
        "appended", "appended",
    ];
    assert_eq!(summary, expected);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn all_replicas_evict_the_same_producers(
        steps in prop::collection::vec((0..3_u8, 0..24_u64, 0..9_u64), 1..60),
        batch in 1..20_usize,
        cached in 1..8_usize,
    ) {
        let mut now_ms = 40;
        let mut commands = Vec::new();
        for (kind, producer, passes) in steps {
            now_ms += passes;
            match kind {
                0 => commands.push(append(now_ms, &format!("old-{producer}"), 0, 1)),
                1 => commands.extend([evict(now_ms), append(now_ms, &format!("new-{producer}"), 0, 0)]),
                _ => commands.push(evict(now_ms)),
            }
        }
        let one = apply_all(&commands, 1, 1024, true);
        prop_assert_eq!(&one, &apply_all(&commands, batch, cached, false));
        prop_assert_eq!(&one, &apply_all(&commands, batch, cached, true));
    }
}

#[test]
fn a_full_cohort_of_transient_producers_deletes_only_the_previous_one() {
    let mut row = StreamRow::new(INCARNATION, "text/plain".into(), 1);
    let index = Arc::new(MemoryIndex::new());
    let rows = Rows {
        index: &*index,
        group: GroupId(0),
        generation: 0,
    };
    row.lifecycle.cohorts.rows = 2 * u64::from(PRODUCERS_MAX) - 1;
    let mut batch = Batch::default();
    batch.put(rows.stream_key(&StreamName::flat("log").unwrap()), row.encode());
    let key = |id: &str| rows.producer_key(INCARNATION, &id.replace('/', "\0"));
    for id in ["/0/old", "/1/recent", "ordinary"] {
        batch.put(key(id), Bytes::new());
    }
    index.write(batch).unwrap();
    let commands = ["last", "next", "last"].map(|id| {
        let mut command = append(60, id, 0, 0);
        command.options.lifecycle.is_transient = true;
        command
    });
    with_log(index.clone(), &commands, |machine, entries| {
        machine.apply(entries).unwrap()
    });
    let all = KeyRange::producers(GroupId(0), 0, INCARNATION);
    let kept: Vec<_> = index
        .scan(&all.from, &all.to, 9)
        .unwrap()
        .into_iter()
        .map(|(key, _)| key)
        .collect();
    assert_eq!(kept, ["/1/last", "/1/recent", "/2/next", "ordinary"].map(key));
}
