//! Tests of frames, of reads of runs, and of the caches.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use futures_util::{FutureExt, StreamExt};
use net::rng::{RngSource, RngStream};
use net::rt;
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use rand::RngExt;
use storage::cold::ColdStore;
use storage::disk::{Disk, Fut};
use storage::error::ColdError;
use storage::memory::{MemoryColdStore, MemoryDisk};

use super::frame::{CONTENT_BYTES_MAX, Encoder, decompress, expand, looks_random};
use super::{ColdReadError, Options, Store, StoredRun, key_of};
use crate::keys::ObjectLocation;
use crate::replication::BrokenDisk;

const OBJECT: ObjectId = ObjectId { term: 1, sequence: 0 };
const RUN_BYTES: usize = 1000;
const CACHE_FILE: &str = "cold-cache/blocks";

fn rng() -> RngStream {
    RngSource::from_seed(1).stream("contents")
}

fn noise(rng: &mut RngStream, len: usize) -> Vec<u8> {
    (0..len).map(|_| rng.random()).collect()
}

fn text(rng: &mut RngStream, len: usize) -> Vec<u8> {
    let lines = std::iter::repeat_with(|| format!("{{\"delta\":{}}}\n", rng.random::<u16>()));
    lines.flat_map(String::into_bytes).take(len).collect()
}

#[test]
fn text_is_compressed_and_random_data_does_not_reach_zstd() {
    let (rng, mut encoder) = (&mut rng(), Encoder::default());
    for len in [300, 4096, CONTENT_BYTES_MAX] {
        assert!(looks_random(&noise(rng, len)), "{len}");
        let content = text(rng, len);
        let frame = encoder.compress(&content).unwrap();
        assert!(decompress(&frame, len).unwrap() == content);
        assert!(expand(&[b"head", &frame[..], b"tail"].concat()).ends_with(&content));
    }
    for content in [vec![], vec![0; 63], vec![0; CONTENT_BYTES_MAX + 1], noise(rng, 4096)] {
        assert_eq!(encoder.compress(&content), None);
    }
}

#[test]
fn decompression_is_bounded_by_the_recorded_length() {
    let bomb = zstd::bulk::compress(&vec![0; 16 << 20], 1).unwrap();
    let without_size = zstd::encode_all(&vec![0; 16 << 20][..], 1).unwrap();
    for frame in [bomb, without_size] {
        for len in [0, 1000, CONTENT_BYTES_MAX, 16 << 20, usize::MAX] {
            assert!(decompress(&frame, len).is_err(), "{len}");
        }
    }
    let frame = Encoder::default().compress(&[7; 1000]).unwrap();
    assert!(decompress(&frame, 999).is_err() && decompress(&frame, 1001).is_err());
    assert!(decompress(&frame.repeat(2), 2000).is_err());
}

/// An object with these contents, and its runs.
fn pack(contents: &[Vec<u8>]) -> (Vec<u8>, Vec<StoredRun>) {
    let (mut object, mut runs) = (Vec::new(), Vec::new());
    for content in contents {
        let mut stored = Bytes::from(content.clone());
        let location = ObjectLocation {
            object: OBJECT,
            offset: object.len() as u64,
            frame_len: Encoder::default().replace(&mut stored),
        };
        runs.push(StoredRun {
            group: GroupId(0),
            location,
            len: content.len() as u32,
            crc32c: crc32c::crc32c(content),
        });
        object.extend(stored);
    }
    (object, runs)
}

#[test]
fn a_fuzzed_frame_is_rejected_or_yields_the_original() {
    let rng = &mut rng();
    for len in [200, 1000, 5000] {
        let content = text(rng, len);
        let (frame, runs) = pack(std::slice::from_ref(&content));
        assert!(frame.len() < len);
        for cut in 0..frame.len() {
            assert!(decompress(&frame[..cut], len).is_err() && runs[0].decode(&frame[..cut], 0).is_none());
        }
        for _ in 0..5000 {
            let (mut fuzzed, mut run) = (frame.clone(), runs[0]);
            for _ in 0..rng.random_range(1..4) {
                // The headers are at the start.
                let within = if rng.random() { 16 } else { fuzzed.len() };
                let at = rng.random_range(0..within);
                match rng.random_range(0..4) {
                    0 => fuzzed.insert(at, rng.random()),
                    1 => drop(fuzzed.drain(at..=at)),
                    2 => fuzzed[at] = rng.random(),
                    _ => fuzzed[at] ^= 1 << rng.random_range(0..8),
                }
            }
            run.location.frame_len = (fuzzed.len() as u32).try_into().ok();
            assert!(
                run.decode(&fuzzed, 0).is_none_or(|bytes| bytes == content),
                "{fuzzed:?}"
            );
        }
    }
}

/// A store with an object of ten runs, of which the even ones are compressed.
struct Fixture {
    store: Arc<Store>,
    runs: Vec<StoredRun>,
    contents: Vec<Vec<u8>>,
}

impl Fixture {
    async fn new(cache_bytes: usize, disk: Option<Arc<dyn Disk>>, damage: impl FnOnce(&mut Vec<u8>)) -> Self {
        let rng = &mut rng();
        let contents: Vec<_> = (0..10).map(|run| [text, noise][run % 2](rng, RUN_BYTES)).collect();
        let (mut object, runs) = pack(&contents);
        damage(&mut object);
        let (backend, key) = (MemoryColdStore::new(), key_of(1, GroupId(0), OBJECT));
        backend.put_if_absent(&key, vec![object.into()]).await.unwrap();
        let options = Options {
            block_bytes: 1 << 20,
            cache_bytes,
            read_ahead: 8,
            patience: Duration::from_secs(5),
            hedge_after: Duration::from_secs(5),
        };
        let mut store = Store::new(Arc::new(backend), options);
        if let Some(disk) = disk {
            store = store.caching_on(disk, 4500);
        }
        store.set_cluster(1);
        let store = Arc::new(store);
        Self { store, runs, contents }
    }

    /// Reads and checks some runs, and returns the number of requests.
    async fn read(&self, numbers: &[usize]) -> u64 {
        let before = self.store.traffic().now().gets;
        let runs: Vec<_> = numbers.iter().map(|number| self.runs[*number]).collect();
        let read = self.store.read_runs(&runs).await.unwrap();
        assert!(read.iter().eq(numbers.iter().map(|number| &self.contents[*number])));
        self.until_idle().await;
        self.store.traffic().now().gets - before
    }

    async fn until_idle(&self) {
        while self.store.reservations().iter().any(|(_, held)| *held > 0) {
            rt::sleep(Duration::from_millis(1)).await;
        }
    }
}

#[test]
fn a_request_covers_the_adjacent_runs_that_are_neither_cached_nor_in_flight() {
    net_testkit::run(async {
        let fixture = Fixture::new(1 << 20, None, |_| {}).await;
        join(fixture.read(&[3]), fixture.read(&[3])).await;
        assert_eq!(fixture.store.traffic().now().get_bytes, RUN_BYTES as u64);
        assert_eq!(fixture.read(&[0, 9]).await, 2);
        assert_eq!(fixture.read(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]).await, 2);
        assert_eq!(fixture.store.traffic().now().get_bytes, fixture.runs[9].range().end);
    });
}

#[test]
fn a_scan_spans_gaps_and_fails_only_for_corrupt_and_truncated_runs() {
    net_testkit::run(async {
        let damage = |object: &mut Vec<u8>| {
            object[50] ^= 1;
            object.truncate(object.len() - RUN_BYTES - 1);
        };
        let Fixture { store, runs, contents } = Fixture::new(1 << 20, None, damage).await;
        let read: Vec<_> = store.scan(&[runs[0], runs[4], runs[8], runs[9]]).collect().await;
        assert_eq!(read[1], Ok(contents[4].clone().into()));
        for corrupt in [0, 2, 3] {
            assert!(matches!(read[corrupt], Err(ColdReadError::Damaged { .. })));
        }
        assert_eq!(store.traffic().now().gets, 2, "one request, and its repetition");
        assert!(store.read_runs(&runs[..1]).await.is_err());
        assert_eq!(store.cached_bytes(), 0);
    });
}

#[test]
fn each_cache_is_bounded_and_keeps_a_run_that_is_read_repeatedly() {
    net_testkit::run(async {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::default());
        for (cache_bytes, on_disk) in [(4500, None), (0, Some(disk.clone()))] {
            let fixture = Fixture::new(cache_bytes, on_disk, |_| {}).await;
            for run in 0..10 {
                assert_eq!((fixture.read(&[run]).await, fixture.read(&[0]).await), (1, 0), "{run}");
            }
            assert_eq!((fixture.read(&[9]).await, fixture.read(&[1]).await), (0, 1));
            assert!(fixture.store.cached_bytes() <= cache_bytes);
        }
        assert!(disk.open(CACHE_FILE).await.unwrap().len().await.unwrap() <= 4500);
    });
}

#[test]
fn a_corrupt_or_failing_disk_cache_causes_only_misses() {
    net_testkit::run(async {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::default());
        let fixture = Fixture::new(0, Some(disk.clone()), |_| {}).await;
        fixture.read(&[0]).await;
        let file = disk.open(CACHE_FILE).await.unwrap();
        file.write_at(3, vec!["garbage".into()]).await.unwrap();
        assert_eq!((fixture.read(&[0]).await, fixture.read(&[0]).await), (1, 0));

        let broken = Arc::new(BrokenDisk(io::ErrorKind::PermissionDenied));
        let fixture = Fixture::new(0, Some(broken), |_| {}).await;
        assert_eq!((fixture.read(&[0]).await, fixture.read(&[0]).await), (1, 1));
        assert!(fixture.store.clear_caches().await.is_err());
    });
}

#[test]
fn a_fetch_in_flight_does_not_refill_cleared_caches() {
    net_testkit::run(async {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::default());
        let fixture = Fixture::new(1 << 20, Some(disk.clone()), |_| {}).await;
        fixture.read(&[0]).await;
        fixture.store.prefetch(&fixture.runs, 2, 0);
        assert!(fixture.until_idle().now_or_never().is_none());
        fixture.store.clear_caches().await.unwrap();
        fixture.until_idle().await;
        let file = disk.open(CACHE_FILE).await.unwrap();
        assert_eq!((fixture.store.cached_bytes(), file.len().await.unwrap()), (0, 0));
        assert_eq!(fixture.read(&[0]).await, 1);
    });
}

/// A store whose objects are all in its own cache.
struct Resident(Bytes);

impl ColdStore for Resident {
    fn get_cached(&self, _: &str, range: Range<u64>) -> Option<Bytes> {
        Some(self.0.slice(range.start as usize..range.end as usize))
    }

    fn put_if_absent(&self, _: &str, _: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        unreachable!("it is only read")
    }

    fn get_range(&self, _: &str, _: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        unreachable!("this read may wait")
    }

    fn list(&self, _: &str, _: Option<&str>, _: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        unreachable!("it is only read")
    }

    fn delete(&self, _: &str) -> Fut<'_, Result<(), ColdError>> {
        unreachable!("it is only read")
    }
}

#[test]
fn only_uncompressed_and_intact_runs_are_read_at_hand_and_none_is_cached_twice() {
    let rng = &mut rng();
    let contents = [noise(rng, RUN_BYTES), text(rng, RUN_BYTES), noise(rng, RUN_BYTES)];
    let (mut object, runs) = pack(&contents);
    *object.last_mut().unwrap() ^= 1;
    let options = Options::of(&node_policy::config::Config::default().cold);
    let store = Store::new(Arc::new(Resident(object.into())), options);
    store.set_cluster(1);
    let read: Vec<_> = runs.iter().map(|run| store.read_at_hand(run)).collect();
    assert_eq!(read, [Some(contents[0].clone().into()), None, None]);
    assert_eq!(store.cached_bytes(), 0);
}
