//! The simulated disk does only what a real disk may: after random histories with power losses, it shows no byte or
//! name that a real disk couldn't show, and keeps what was synced. That each kind of loss does occur is tested in
//! `sim/src/disk/tests.rs`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::FutureExt;
use net::rng::{RngSource, RngStream};
use rand::RngExt;
use sim::{
    disk::{FailSync, PowerLoss, SimulatedDisk, Timing},
    events::EventSink,
};
use storage::disk::{File, Fut};

const SIZE: usize = 4000;

/// What every byte of a file may be after a power loss.
struct Allowed {
    bytes: Vec<BTreeSet<u8>>,
    /// Bytes whose last change the next sync covers. After a failed sync, no sync covers them.
    dirty: Vec<bool>,
}

impl Allowed {
    fn new() -> Allowed {
        Allowed {
            bytes: vec![BTreeSet::from([0]); SIZE],
            dirty: vec![false; SIZE],
        }
    }

    fn write(&mut self, at: usize, bytes: &[u8]) {
        for (at, byte) in (at..).zip(bytes) {
            self.bytes[at].insert(*byte);
            self.dirty[at] = true;
        }
    }

    fn set_len(&mut self, len: usize) {
        for at in len..SIZE {
            self.bytes[at].insert(0);
            self.dirty[at] = true;
        }
    }

    fn sync(&mut self, now: &[u8]) {
        for at in 0..SIZE {
            if self.dirty[at] {
                self.bytes[at] = BTreeSet::from([now.get(at).copied().unwrap_or(0)]);
                self.dirty[at] = false;
            }
        }
    }

    fn failed_sync(&mut self) {
        self.dirty.fill(false);
    }

    fn check(&self, found: &[u8], history: &str) {
        assert!(found.len() <= SIZE, "{history}");
        for (at, (byte, allowed)) in found.iter().zip(&self.bytes).enumerate() {
            assert!(allowed.contains(byte), "{history}: byte {at}: {byte}, {allowed:?}");
        }
    }
}

#[test]
fn every_byte_after_a_power_loss_is_one_that_was_written_there() {
    for seed in 0..400 {
        let mut rng = RngSource::from_seed(seed).stream("history");
        let disk = disk(seed);
        let failing = seed % 4 == 0;
        let mut file = now(disk.mount().create("a")).unwrap();
        now(disk.mount().sync_dir("")).unwrap();
        let mut allowed = Allowed::new();
        for step in 0..60_u8 {
            match rng.random_range(0..10) {
                0..=5 => {
                    let at = rng.random_range(0..SIZE);
                    let bytes = vec![step + 1; rng.random_range(0..=(SIZE - at).min(1500))];
                    allowed.write(at, &bytes);
                    now(file.write_at(at as u64, pieces(&bytes, &mut rng))).unwrap();
                }
                6 => {
                    let len = rng.random_range(0..SIZE);
                    allowed.set_len(len);
                    now(file.set_len(len as u64)).unwrap();
                }
                7 if failing => {
                    disk.change(|faults| faults.fail_sync = FailSync::Once);
                    now(file.sync()).unwrap_err();
                    allowed.failed_sync();
                }
                7 | 8 => {
                    now(file.sync()).unwrap();
                    let seen = disk.written("a").unwrap();
                    allowed.sync(&seen);
                    assert!(failing || disk.is_durable("a", 0..seen.len() as u64), "seed {seed}");
                }
                _ => {
                    disk.power_loss(PowerLoss::Any);
                    let found = disk.written("a").unwrap();
                    allowed.check(&found, &format!("seed {seed}, step {step}"));
                    // What a power loss has left is durable.
                    allowed = Allowed::new();
                    allowed.write(0, &found);
                    allowed.sync(&found);
                    file = now(disk.mount().open("a")).unwrap();
                }
            }
        }
    }
}

#[test]
fn every_name_after_a_power_loss_is_one_it_could_have() {
    let names = ["f/a", "f/b", "g/a", "g/b"];
    for seed in 0..1000 {
        let mut rng = RngSource::from_seed(seed).stream("history");
        let disk = disk(seed);
        let mut mounted = disk.mount();
        // The file, by its only byte, that each name may show; `None`: no file.
        let mut allowed: BTreeMap<&str, BTreeSet<Option<u8>>> =
            names.iter().map(|name| (*name, BTreeSet::from([None]))).collect();
        // Files that must have a name: it was durable once, and never removed or replaced since.
        let mut safe: BTreeSet<u8> = BTreeSet::new();
        let shows = |name: &str| disk.written(name).map(|bytes| bytes[0]);
        for step in 1..60_u8 {
            let name = names[rng.random_range(0..names.len())];
            let other = names[rng.random_range(0..names.len())];
            let before = shows(name);
            match rng.random_range(0..8) {
                0 | 1 if before.is_none() => {
                    let file = now(mounted.create(name)).unwrap();
                    now(file.write_at(0, vec![Bytes::from(vec![step])])).unwrap();
                    now(file.sync()).unwrap();
                    allowed.get_mut(name).unwrap().insert(Some(step));
                }
                2 | 3 if before.is_some() && name != other => {
                    if let Some(over) = shows(other) {
                        safe.remove(&over);
                    }
                    now(mounted.rename(name, other)).unwrap();
                    allowed.get_mut(name).unwrap().insert(None);
                    allowed.get_mut(other).unwrap().insert(before);
                }
                4 if before.is_some() => {
                    now(mounted.remove(name)).unwrap();
                    allowed.get_mut(name).unwrap().insert(None);
                    safe.remove(&before.unwrap());
                }
                5 | 6 => {
                    let folder = &name[..1];
                    now(mounted.sync_dir(folder)).unwrap();
                    for name in names.iter().filter(|name| name.starts_with(folder)) {
                        let shown = shows(name);
                        allowed.insert(name, BTreeSet::from([shown]));
                        safe.extend(shown);
                    }
                }
                7 => {
                    disk.power_loss(PowerLoss::Any);
                    mounted = disk.mount();
                    let mut found = BTreeSet::new();
                    for name in names {
                        let shown = shows(name);
                        let could = allowed.insert(name, BTreeSet::from([shown])).unwrap();
                        assert!(could.contains(&shown), "seed {seed}, step {step}: {name}: {shown:?}");
                        found.extend(shown);
                    }
                    assert!(found.is_superset(&safe), "seed {seed}, step {step}: {safe:?} {found:?}");
                    safe = found;
                }
                _ => {}
            }
        }
    }
}

#[test]
fn a_fork_shares_earlier_writes_only() {
    let disk = disk(1);
    let file = now(disk.mount().create("a")).unwrap();
    now(file.write_at(0, vec![Bytes::from_static(b"past")])).unwrap();
    let fork = disk.fork(&RngSource::from_seed(2));
    now(file.write_at(0, vec![Bytes::from_static(b"mine")])).unwrap();
    let other: Arc<dyn File> = now(fork.mount().open("a")).unwrap();
    assert_eq!(now(other.read_at(0, 9)).unwrap(), "past");
    fork.power_loss(PowerLoss::LoseAll);
    assert!(fork.files().is_empty());
    let mine = now(file.read_at(0, 9)).expect("the original's handles live on");
    assert_eq!(mine, "mine");
}

fn disk(seed: u64) -> SimulatedDisk {
    SimulatedDisk::new(&RngSource::from_seed(seed), EventSink::none()).with_timing(Timing::none())
}

/// The result of an operation without latency.
fn now<T>(operation: Fut<'_, T>) -> T {
    operation.now_or_never().expect("without timing nothing waits")
}

fn pieces(bytes: &[u8], rng: &mut RngStream) -> Vec<Bytes> {
    let (head, tail) = bytes.split_at(rng.random_range(0..=bytes.len()));
    vec![Bytes::copy_from_slice(head), Bytes::copy_from_slice(tail)]
}
