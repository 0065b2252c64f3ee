//! Each fault of the simulated disk has its effect, and the same seed gives the same results.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::FutureExt;
use net::rt;
use storage::{
    contract::disk as contract,
    disk::{Disk, File},
};

use super::*;
use crate::engine::{Engine, Options};

mod faults;

fn disk(seed: u64) -> SimulatedDisk {
    SimulatedDisk::new(&RngSource::from_seed(seed), EventSink::none()).with_timing(Timing::none())
}

/// The result of an operation without latency.
fn now<T>(operation: impl Future<Output = T>) -> T {
    operation.now_or_never().expect("without timing nothing waits")
}

/// A disk with a durable file `a`.
fn disk_with_file(seed: u64, bytes: &[u8]) -> (SimulatedDisk, Arc<dyn File>) {
    let disk = disk(seed);
    let file = durable_file(&*disk.mount(), "a", bytes);
    (disk, file)
}

/// A disk on which only some operations take time, with a new file `a`.
async fn slow_disk(seed: u64, change: impl FnOnce(&mut Timing)) -> (SimulatedDisk, Arc<dyn File>) {
    let mut timing = Timing::none();
    change(&mut timing);
    let disk = disk(seed).with_timing(timing);
    let file = disk.mount().create("a").await.unwrap();
    (disk, file)
}

fn pieces(bytes: &[u8]) -> Vec<Bytes> {
    vec![Bytes::copy_from_slice(bytes)]
}

/// Runs a future in simulated time.
fn in_time<T>(test: impl Future<Output = T>) -> T {
    Engine::new(1, Options::default()).run_until(test).unwrap()
}

/// A file whose name and bytes are durable.
fn durable_file(disk: &dyn Disk, path: &str, bytes: &[u8]) -> Arc<dyn File> {
    let file = now(disk.create(path)).unwrap();
    write(&*file, 0, bytes);
    now(file.sync()).unwrap();
    now(disk.sync_dir(folder_of(path))).unwrap();
    file
}

fn write(file: &dyn File, offset: u64, bytes: &[u8]) {
    now(file.write_at(offset, pieces(bytes))).unwrap();
}

fn read(disk: &SimulatedDisk, path: &str) -> Option<Vec<u8>> {
    disk.written(path).map(Vec::from)
}

/// The results of many different crashes at one moment.
fn outcomes<T: Ord>(disk: &SimulatedDisk, how: PowerLoss, look: impl Fn(&SimulatedDisk) -> T) -> BTreeSet<T> {
    let outcome = |seed| {
        let disk = disk.fork(&RngSource::from_seed(seed));
        disk.power_loss(how);
        look(&disk)
    };
    (0..400).map(outcome).collect()
}

#[test]
fn satisfies_the_contract() {
    now(contract::all(&*disk(1).mount()));
    in_time(async {
        let disk = SimulatedDisk::new(&RngSource::from_seed(1), EventSink::none());
        contract::all(&*disk.mount()).await;
    });
}

#[test]
fn satisfies_the_contract_of_power_losses() {
    for seed in 0..100 {
        for how in loss::WAYS.into_iter().chain([PowerLoss::Any]) {
            let disk = disk(seed);
            let crash = || {
                disk.power_loss(how);
                disk.mount()
            };
            now(contract::across_power_losses(disk.mount(), crash));
        }
    }
}

#[test]
fn what_was_synced_survives_every_power_loss() {
    let disk = disk(1);
    let mounted = disk.mount();
    let file = durable_file(&*mounted, "a/one", b"for ever");
    write(&*file, 100, b"perhaps");
    now(mounted.create("a/two")).unwrap();
    assert!(disk.is_durable("a/one", 0..8));
    assert!(!disk.is_durable("a/one", 0..107));
    assert!(!disk.is_durable("a/two", 0..0));
    let kept = |disk: &SimulatedDisk| disk.durable_range("a/one", 0..8).unwrap();
    assert_eq!(Vec::from_iter(outcomes(&disk, PowerLoss::Any, kept)), ["for ever"]);
}

#[test]
fn a_crash_of_the_process_keeps_what_was_written() {
    let disk = disk(1);
    let file = now(disk.mount().create("a")).unwrap();
    write(&*file, 0, b"never synced");
    disk.process_crash();
    assert_eq!(read(&disk, "a").unwrap(), b"never synced");
    let file = now(disk.mount().open("a")).unwrap();
    assert_eq!(now(file.read_at(0, 99)).unwrap(), "never synced");
}

#[test]
fn a_handle_from_before_a_crash_fails() {
    for power in [false, true] {
        let disk = disk(1);
        let old = disk.mount();
        let file = durable_file(&*old, "a", b"old");
        if power {
            disk.power_loss(PowerLoss::Any);
        } else {
            disk.process_crash();
        }
        let kind = |result: io::Result<()>| result.unwrap_err().kind();
        assert_eq!(kind(now(file.write_at(0, vec![]))), io::ErrorKind::NotConnected);
        assert_eq!(kind(now(file.read_at(0, 1)).map(drop)), io::ErrorKind::NotConnected);
        assert_eq!(kind(now(file.sync())), io::ErrorKind::NotConnected);
        assert_eq!(kind(now(old.create("b")).map(drop)), io::ErrorKind::NotConnected);
        drop(file);
        now(disk.mount().open("a")).unwrap();
    }
}

#[test]
fn lose_all_and_lose_nothing_are_what_they_say() {
    let (disk, file) = disk_with_file(1, b"old");
    write(&*file, 0, b"new");
    now(disk.mount().rename("a", "b")).unwrap();
    let state = |disk: &SimulatedDisk| (read(disk, "a"), read(disk, "b"));
    let old = (Some(b"old".to_vec()), None);
    let new = (None, Some(b"new".to_vec()));
    assert_eq!(outcomes(&disk, PowerLoss::LoseAll, state), BTreeSet::from([old]));
    assert_eq!(outcomes(&disk, PowerLoss::LoseNothing, state), BTreeSet::from([new]));
}

#[test]
fn a_prefix_is_one_across_files_and_names() {
    let disk = disk(1);
    let mounted = disk.mount();
    let (a, b) = (durable_file(&*mounted, "a", b""), durable_file(&*mounted, "b", b""));
    write(&*a, 0, b"1");
    write(&*b, 0, b"2");
    now(mounted.create("c")).unwrap();
    write(&*a, 1, b"3");
    let state = |disk: &SimulatedDisk| (read(disk, "a").unwrap(), read(disk, "b").unwrap(), disk.files().len());
    let text = |text: &str| text.as_bytes().to_vec();
    let possible = [
        (text(""), text(""), 2),
        (text("1"), text(""), 2),
        (text("1"), text("2"), 2),
        (text("1"), text("2"), 3),
        (text("13"), text("2"), 3),
    ];
    assert_eq!(outcomes(&disk, PowerLoss::Prefix, state), BTreeSet::from(possible));
}

#[test]
fn the_last_write_is_torn_at_any_byte() {
    let (disk, file) = disk_with_file(1, b"");
    write(&*file, 0, b"abcd");
    write(&*file, 4, b"ef");
    let lengths = outcomes(&disk, PowerLoss::Torn, |disk| read(disk, "a").unwrap());
    let prefixes: BTreeSet<Vec<u8>> = (0..=6).map(|len| b"abcdef"[..len].to_vec()).collect();
    assert_eq!(lengths, prefixes);
}

#[test]
fn files_are_cut_each_at_a_point_of_its_own() {
    let disk = disk(1);
    let mounted = disk.mount();
    let (a, b) = (durable_file(&*mounted, "a", b""), durable_file(&*mounted, "b", b""));
    write(&*a, 0, b"first");
    write(&*b, 0, b"second");
    let later_only =
        |disk: &SimulatedDisk| read(disk, "a").unwrap().is_empty() && read(disk, "b").unwrap() == b"second";
    let occurs = |how| outcomes(&disk, how, later_only).contains(&true);
    assert!(occurs(PowerLoss::PerFile) && !occurs(PowerLoss::Torn));
}

#[test]
fn sectors_are_kept_or_lost_each_by_itself() {
    let (disk, file) = disk_with_file(1, &[1; 4 * 512]);
    write(&*file, 0, &[2; 4 * 512]);
    write(&*file, 512, &[3; 512]);
    // The second sector has three versions, the others two.
    let found = outcomes(&disk, PowerLoss::Sectors, |disk| {
        let bytes = read(disk, "a").unwrap();
        let is_whole = |sector: &[u8]| sector.iter().all(|byte| *byte == sector[0]);
        assert!(bytes.chunks(512).all(is_whole), "a sector is never torn");
        bytes
    });
    assert_eq!(found.len(), 2 * 3 * 2 * 2, "every combination is met");
}

#[test]
fn a_length_may_be_there_before_its_bytes() {
    let (disk, file) = disk_with_file(1, b"");
    write(&*file, 0, b"bytes");
    let found = outcomes(&disk, PowerLoss::Sectors, |disk| read(disk, "a").unwrap());
    assert_eq!(Vec::from_iter(found), [&b""[..], b"\0\0\0\0\0", b"bytes"]);
}

#[test]
fn a_created_file_may_vanish_though_its_bytes_were_synced() {
    let disk = disk(1);
    let file = now(disk.mount().create("a/b")).unwrap();
    write(&*file, 0, b"synced");
    now(file.sync()).unwrap();
    assert_eq!(disk.durable("a/b"), None);
    let found = outcomes(&disk, PowerLoss::Any, |disk| read(disk, "a/b"));
    assert_eq!(found, BTreeSet::from([None, Some(b"synced".to_vec())]));
}

#[test]
fn a_removed_file_may_come_back_and_a_renamed_one_be_at_either_name() {
    let disk = disk(1);
    let mounted = disk.mount();
    durable_file(&*mounted, "gone", b"1");
    durable_file(&*mounted, "new", b"2");
    durable_file(&*mounted, "old", b"3");
    now(mounted.remove("gone")).unwrap();
    now(mounted.rename("new", "old")).unwrap();
    let names = |disk: &SimulatedDisk| Vec::from_iter(disk.files().into_iter().map(|path| (read(disk, &path), path)));
    let found = outcomes(&disk, PowerLoss::Any, names);
    assert_eq!(found.len(), 4, "{found:?}");
    for names in &found {
        let has_renamed = names.iter().any(|(bytes, _)| bytes.as_deref() == Some(b"2"));
        assert!(has_renamed, "a renamed file is never lost: {names:?}");
        let has_target = names.iter().any(|(_, path)| path == "old");
        assert!(has_target, "the name renamed over is never free: {names:?}");
    }
    now(mounted.sync_dir("")).unwrap();
    assert_eq!(outcomes(&disk, PowerLoss::Any, names).len(), 1);
}

#[test]
fn a_sync_covers_the_writes_before_it_and_no_others() {
    in_time(async {
        let (disk, file) = slow_disk(1, |timing| timing.sync = ms(20)..ms(21)).await;
        file.write_at(0, pieces(b"before")).await.unwrap();
        let meanwhile = async {
            rt::sleep(ms(5)).await;
            assert_eq!(disk.shared.lock().store.names.len(), 1);
            file.write_at(6, pieces(b" meanwhile")).await.unwrap();
        };
        let (synced, ()) = futures_util::join!(file.sync(), meanwhile);
        synced.unwrap();
        disk.mount().sync_dir("").await.unwrap();
        assert_eq!(disk.durable("a").unwrap(), "before");
    });
}

#[test]
fn power_lost_during_a_sync_may_lose_what_it_was_to_cover() {
    in_time(async {
        let (disk, file) = slow_disk(1, |timing| timing.sync = ms(20)..ms(21)).await;
        file.write_at(0, pieces(b"x")).await.unwrap();
        let crash = async {
            rt::sleep(ms(5)).await;
            disk.power_loss(PowerLoss::LoseAll);
        };
        let (synced, ()) = futures_util::join!(file.sync(), crash);
        assert_eq!(synced.unwrap_err().kind(), io::ErrorKind::NotConnected);
        assert_eq!(disk.files(), Vec::<String>::new());
    });
}

#[test]
fn a_crash_in_the_middle_of_a_write_leaves_a_part_of_it() {
    let left_by = async |seed| {
        let (disk, file) = slow_disk(seed, |timing| timing.write = ms(2)..ms(3)).await;
        let crash = async {
            rt::sleep(ms(1)).await;
            disk.process_crash();
        };
        let (written, ()) = futures_util::join!(file.write_at(0, pieces(b"abc")), crash);
        written.unwrap_err();
        read(&disk, "a").unwrap()
    };
    let left = BTreeSet::from_iter((0..60).map(|seed| in_time(left_by(seed))));
    let parts = ["", "a", "ab", "abc"].map(|part| part.as_bytes().to_vec());
    assert_eq!(left, BTreeSet::from(parts));
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
