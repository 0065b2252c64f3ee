//! The work per stream must not grow with the number of streams. It is counted, not timed.

use std::collections::BTreeMap;
use std::ops::Bound::Excluded;
use std::ops::Bound::Included;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use node_model::stream::{BucketOp, Command, Lifetime, Offset, Op, Retention, StreamName};
use storage::index::View;

use super::*;
use crate::replication::state_machine::apply::tests::with_log;
use crate::replication::tests::{append_by, create, create_for, delete, trim};
use crate::replication::{GroupView, state_machine::StateMachine};

/// An index that never compacts its tombstones, and counts the entries that its reads pass over.
#[derive(Default)]
struct TombstoneIndex {
    entries: Mutex<BTreeMap<Bytes, Option<Bytes>>>,
    range_tombstones: AtomicUsize,
    work: AtomicUsize,
}

impl TombstoneIndex {
    fn count_read(&self) {
        self.work.fetch_add(1 + self.range_tombstones.load(Relaxed), Relaxed);
    }
}

impl Index for TombstoneIndex {
    fn write(&self, batch: Batch) -> io::Result<()> {
        let mut entries = self.entries.lock().unwrap();
        for change in batch.changes {
            match change {
                Change::Put(key, value) => drop(entries.insert(key, Some(value))),
                Change::Delete(key) => drop(entries.insert(key, None)),
                Change::DeleteRange(from, to) => {
                    self.range_tombstones.fetch_add(1, Relaxed);
                    entries.range_mut(from..to).for_each(|(_, value)| *value = None);
                }
            }
        }
        Ok(())
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.count_read();
        Ok(self.entries.lock().unwrap().get(key).cloned().flatten())
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        self.count_read();
        let entries = self.entries.lock().unwrap();
        let range = entries.range::<[u8], _>((Included(from), Excluded(to.max(from))));
        let rows = range.filter_map(|(key, value)| {
            self.work.fetch_add(1, Relaxed);
            Some((key.clone(), value.clone()?))
        });
        Ok(rows.take(limit).collect())
    }

    fn view(&self) -> io::Result<Box<dyn View>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn last(&self, _: &[u8], _: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn approximate_bytes(&self) -> u64 {
        0
    }
}

/// Does everything that the background tasks of a node do between two batches.
fn poll(machine: &Arc<StateMachine>) {
    while machine.sweep().unwrap() {}
    let view = GroupView {
        machine: machine.clone(),
    };
    machine.due_streams(None, view.now_ms(), 64).unwrap();
    view.unfinished_forks((0, None)).unwrap();
    view.bucket_deletions(64).unwrap();
}

/// Asserts that eight times the items take at most 1.1 times the work each, and that so many rows remain.
fn assert_linear(commands: fn(u64) -> Vec<Command>, rows_left: usize) {
    let work_per_item = |items: u64| {
        let index = Arc::new(TombstoneIndex::default());
        with_log(index.clone(), &commands(items), |machine, entries| {
            for batch in entries.chunks(5) {
                machine.apply(batch).unwrap();
                poll(machine);
            }
        });
        assert_eq!(index.entries.lock().unwrap().values().flatten().count(), rows_left);
        index.work.load(Relaxed) as f64 / items as f64
    };
    let (few, many) = (work_per_item(100), work_per_item(800));
    assert!(many <= 1.1 * few, "{few} reads for each of 100, {many} for each of 800");
}

#[test]
fn deleting_streams_in_any_order_takes_linear_work() {
    let commands = |streams: u64| {
        let created = (0..streams).map(|number| create(&format!("s{number}"), b"x"));
        let deleted = (0..streams).flat_map(|number| {
            let stream = format!("s{}", number * 37 % streams);
            [append_by(&stream, b"y", Some(("p", 0, 0))), delete(&stream)]
        });
        created.chain(deleted).collect()
    };
    assert_linear(commands, 1);
}

#[test]
fn expiring_streams_takes_linear_work() {
    let commands = |streams: u64| {
        let expiring = |number| create_for(&format!("s{number}"), Lifetime::ExpiresAt { ms: number + 1 }, b"x");
        let expire = |number| Command {
            now_ms: number + 2,
            op: Op::Expire,
            ..delete(&format!("s{number}"))
        };
        (0..streams).map(expiring).chain((0..streams).map(expire)).collect()
    };
    assert_linear(commands, 1);
}

#[test]
fn trimming_two_streams_again_and_again_takes_linear_work() {
    let commands = |trims: u64| {
        // The incarnation of a stream is the index of its first entry.
        let mut commands = vec![create("s0", b""), create("s1", b"")];
        for number in 0..trims {
            let stream = format!("s{}", number % 2);
            commands.push(append_by(&stream, b"x", None));
            commands.push(trim(&stream, number % 2, Offset(number / 2 + 1)));
        }
        commands
    };
    // The applied position, the streams, and their count.
    assert_linear(commands, 4);
}

#[test]
fn deleting_buckets_takes_linear_work() {
    let commands = |buckets: u64| {
        let of_bucket = |number: u64| {
            let retention = Retention::default();
            let ops = [
                BucketOp::Create { retention },
                BucketOp::BeginDelete,
                BucketOp::FinishDelete { begun: 3 * number + 1 },
            ];
            ops.map(|op| Command::new(StreamName::of_bucket("bucket"), Op::Bucket(op), Bytes::new()))
        };
        (0..buckets).flat_map(of_bucket).collect()
    };
    // The applied position, and the count of buckets.
    assert_linear(commands, 2);
}

#[test]
fn a_deadline_below_the_low_watermark_is_found() {
    let expiring = |stream, ms| create_for(stream, Lifetime::ExpiresAt { ms }, b"");
    let commands = [expiring("late", 900), expiring("early", 100)];
    with_log(Arc::new(TombstoneIndex::default()), &commands, |machine, entries| {
        for (applied, entry) in (1..).zip(entries.chunks(1)) {
            machine.apply(entry).unwrap();
            assert_eq!(machine.due_streams(None, 1000, 64).unwrap().len(), applied);
        }
    });
}

proptest::proptest! {
    #[test]
    fn cached_fronts_agree_with_the_index(
        steps in proptest::collection::vec((0..6_u8, 0..2_u8, 0..200_u8, 0..70_usize), 0..1500),
    ) {
        let (index, mut fronts) = (TombstoneIndex::default(), Fronts::default());
        for (kind, queue, rank, number) in steps {
            let key = Bytes::from(vec![queue, rank]);
            if kind == 0 {
                let range = KeyRange { from: key, to: vec![queue + 1].into() };
                let stored = index.scan(&range.from, &range.to, number).unwrap();
                let stored: Vec<Bytes> = stored.into_iter().map(|(_, row)| row).collect();
                assert_eq!(fronts.scan(&index, range, number).unwrap(), stored);
            } else {
                let row = format!("{rank} {number}");
                let change = if kind == 1 { Change::Delete(key) } else { Change::Put(key, row.into()) };
                fronts.observe(&change);
                index.write(Batch { changes: vec![change] }).unwrap();
            }
        }
    }
}

#[test]
fn consuming_a_queue_rarely_reads_the_index() {
    let (index, mut fronts) = (TombstoneIndex::default(), Fronts::default());
    let keys = (0..250).map(|rank| Bytes::from(vec![0, rank]));
    let changes = keys.clone().map(|key| Change::Put(key.clone(), key)).collect();
    index.write(Batch { changes }).unwrap();
    let mut misses = 0;
    for key in keys {
        let range = KeyRange {
            from: key.clone(),
            to: vec![1].into(),
        };
        assert_eq!(fronts.scan(&index, range, 1).unwrap()[0], key);
        fronts.observe(&Change::Delete(key));
        misses += usize::from(index.work.swap(0, Relaxed) > 0);
    }
    assert!(misses <= 5, "{misses}");
}
