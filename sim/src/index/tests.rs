//! The simulated index: contract, crashes and faults.

use std::collections::BTreeSet;

use storage::contract::index::{self as contract, CrashableIndex};

use super::*;
use crate::engine::{Engine, Options};

fn index(seed: u64) -> SimulatedIndex {
    SimulatedIndex::new(&RngSource::from_seed(seed), EventSink::none())
}

/// An index, and a handle that has written one row so many times.
fn written(times: u64) -> (SimulatedIndex, Arc<dyn Index>) {
    let index = index(1);
    let mounted = index.mount();
    (1..=times).for_each(|number| row(&*mounted, number));
    (index, mounted)
}

fn row(index: &dyn Index, number: u64) {
    let mut batch = Batch::default();
    batch.put("row", format!("{number}"));
    index.write(batch).unwrap();
}

#[test]
fn satisfies_the_contract() {
    contract::all(&|| index(1).mount());
}

struct Crashing(SimulatedIndex, Arc<dyn Index>, Keep);

impl CrashableIndex for Crashing {
    fn index(&self) -> Arc<dyn Index> {
        self.1.clone()
    }

    fn crash(&mut self) {
        self.0.crash(self.2);
        self.1 = self.0.mount();
    }
}

#[test]
fn satisfies_the_contract_of_crashes() {
    for seed in 0..50 {
        for keep in [Keep::Nothing, Keep::Everything, Keep::Any] {
            let index = index(seed);
            let mounted = index.mount();
            contract::crashes(&mut Crashing(index, mounted, keep), seed, 20);
        }
    }
}

#[test]
fn a_crash_keeps_any_prefix_from_the_flushed_on() {
    let kept = (0..200).map(|seed| {
        let index = index(seed);
        let mounted = index.mount();
        for number in 1..=5 {
            row(&*mounted, number);
            if number == 2 {
                mounted.flush().unwrap();
            }
        }
        index.crash(Keep::Any);
        String::from_utf8(index.mount().get(b"row").unwrap().unwrap().to_vec()).unwrap()
    });
    let kept: BTreeSet<String> = kept.collect();
    assert_eq!(kept, BTreeSet::from(["2", "3", "4", "5"].map(String::from)));
}

#[test]
fn a_handle_from_before_a_crash_fails() {
    let (index, old) = written(1);
    index.crash(Keep::Everything);
    assert_eq!(old.get(b"row").unwrap_err().kind(), io::ErrorKind::NotConnected);
    assert_eq!(old.flush().unwrap_err().kind(), io::ErrorKind::NotConnected);
    assert!(index.mount().get(b"row").unwrap().is_some());
}

#[test]
fn a_failed_flush_covers_a_prefix_and_a_later_one_the_rest() {
    let (index, mounted) = written(5);
    index.change(|faults| faults.fail_flush_chance = 1.0);
    mounted.flush().unwrap_err();
    index.repair();
    mounted.flush().unwrap();
    assert_eq!(index.unflushed(), 0);
    assert_eq!(index.rows(), index.durable_rows());
}

#[test]
fn writes_and_reads_fail_with_a_probability() {
    let (index, mounted) = written(1);
    index.change(|faults| faults.fail_write_chance = 1.0);
    mounted.write(Batch { changes: vec![] }).unwrap_err();
    index.change(|faults| faults.fail_read_chance = 1.0);
    mounted.get(b"row").unwrap_err();
    mounted.scan(b"a", b"z", 1).unwrap_err();
    mounted.last(b"a", b"z").unwrap_err();
}

#[test]
fn a_slow_flush_covers_nothing_before_it_ends() {
    let test = async {
        let (index, mounted) = written(1);
        index.change(|faults| faults.slow_flush = Duration::from_millis(30));
        let crash = async {
            rt::sleep(Duration::from_millis(5)).await;
            index.crash(Keep::Nothing)
        };
        let (flushed, lost) = futures_util::join!(mounted.flush_async(), crash);
        assert_eq!(flushed.unwrap_err().kind(), io::ErrorKind::NotConnected);
        assert_eq!(lost, 1);
    };
    Engine::new(1, Options::default()).run_until(test).unwrap();
}

#[test]
fn a_full_disk_fails_flushes_then_asks_writers_to_wait_then_fails_writes() {
    let (index, mounted) = written(0);
    index.change(|faults| faults.is_disk_full = true);
    let write = |bytes| {
        let mut batch = Batch::default();
        batch.put("row", vec![0; bytes]);
        mounted.write(batch).map_err(|error| error.kind())
    };
    assert_eq!((write(1), mounted.is_full()), (Ok(()), false));
    assert_eq!(mounted.flush().unwrap_err().kind(), io::ErrorKind::StorageFull);
    assert_eq!((write(BUFFER_BYTES_MAX), mounted.is_full()), (Ok(()), true));
    assert_eq!(write(1), Err(io::ErrorKind::StorageFull));
    index.repair();
    mounted.flush().unwrap();
    assert_eq!(index.durable_row(b"row").map(|row| row.len()), Some(BUFFER_BYTES_MAX));
}

#[test]
fn a_wiped_index_is_empty() {
    let (index, mounted) = written(1);
    mounted.flush().unwrap();
    index.wipe();
    assert_eq!(index.mount().get(b"row").unwrap(), None);
}

#[test]
fn unflushed_batches_are_bounded() {
    let (index, _) = written(UNFLUSHED_MAX as u64 + 10);
    assert!(index.unflushed() <= UNFLUSHED_MAX);
    index.crash(Keep::Nothing);
    assert!(index.mount().get(b"row").unwrap().is_some());
}
