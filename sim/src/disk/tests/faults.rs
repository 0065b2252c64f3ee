//! Failing syncs, full disks, bit flips, latency and misdirected writes.

use super::*;

#[test]
fn a_failed_sync_loses_what_it_covered_though_a_later_one_succeeds() {
    let (mut still_seen, mut lost) = (false, false);
    for seed in 0..40 {
        let (disk, file) = disk_with_file(seed, b"");
        write(&*file, 0, b"data");
        disk.change(|faults| faults.fail_sync = FailSync::Once);
        now(file.sync()).unwrap_err();
        // A node that went on after the failed sync would lose data here.
        now(file.sync()).unwrap();
        let (seen, durable) = (read(&disk, "a").unwrap(), disk.durable("a").unwrap());
        still_seen |= seen == b"data" && durable != "data";
        lost |= seen != b"data";
    }
    assert!(still_seen, "a read shows what is not durable");
    assert!(lost, "the page cache dropped it");
}

#[test]
fn the_durable_snapshot_is_what_the_worst_power_loss_leaves() {
    let disk = disk(1);
    let mounted = disk.mount();
    let file = durable_file(&*mounted, "a/one", b"for ever");
    now(file.set_len(9 * PAGE)).unwrap();
    now(file.sync()).unwrap();
    write(&*file, 3, b"perhaps");
    now(mounted.create("a/two")).unwrap();
    now(mounted.rename("a/one", "a/three")).unwrap();
    disk.change(|faults| faults.fail_sync = FailSync::ForGood);
    let left = disk.durable_snapshot(&RngSource::from_seed(1));
    let fork = disk.fork(&RngSource::from_seed(1));
    fork.power_loss(PowerLoss::LoseAll);
    assert_eq!((left.files(), left.unsynced()), (fork.files(), 0));
    let (some, all) = (left.written("a/one").unwrap(), fork.written("a/one").unwrap());
    assert_eq!(some.len() as u64, 9 * PAGE);
    assert!(some == all && some.starts_with(b"for ever"));
    assert!(left.faults() == Faults::default());
}

#[test]
fn a_failed_sync_of_a_folder_may_lose_names_until_the_next_one() {
    let is_lost = |seed| {
        let disk = disk(seed);
        let mounted = disk.mount();
        now(mounted.create("a")).unwrap();
        disk.change(|faults| faults.fail_sync = FailSync::Once);
        now(mounted.sync_dir("")).unwrap_err();
        let fork = disk.fork(&RngSource::from_seed(seed));
        fork.power_loss(PowerLoss::LoseAll);
        now(mounted.sync_dir("")).unwrap();
        assert_eq!(disk.durable_files(), ["a"]);
        fork.files().is_empty()
    };
    assert_eq!(BTreeSet::from_iter((0..40).map(is_lost)), [false, true].into());
}

#[test]
fn syncs_that_fail_for_good_fail_until_repaired() {
    let (disk, file) = disk_with_file(1, b"");
    disk.change(|faults| faults.fail_sync = FailSync::ForGood);
    for _ in 0..5 {
        now(file.sync()).unwrap_err();
        now(disk.mount().sync_dir("")).unwrap_err();
    }
    disk.repair();
    now(file.sync()).unwrap();
    disk.change(|faults| faults.fail_sync = FailSync::Chance(0.5));
    let failed = (0..100).filter(|_| now(file.sync()).is_err()).count();
    assert!((20..80).contains(&failed), "{failed} of 100");
}

#[test]
fn a_full_disk_accepts_a_part_and_overwrites_and_has_space_again() {
    let disk = disk(1);
    let mounted = disk.mount();
    let file = durable_file(&*mounted, "a", &[1; 100]);
    now(file.set_len(1 << 20)).unwrap();
    disk.fill(2 * PAGE);
    let result = now(file.write_at(50, vec![Bytes::from(vec![2; 5 * PAGE as usize])]));
    assert_eq!(result.unwrap_err().kind(), io::ErrorKind::StorageFull);
    let bytes = read(&disk, "a").unwrap();
    assert_eq!(bytes[50..3 * PAGE as usize], [2; 3 * PAGE as usize - 50], "what fits");
    assert_eq!(bytes[3 * PAGE as usize], 0);
    write(&*file, 0, &[3; 100]);
    drop(file);
    now(mounted.remove("a")).unwrap();
    let other = now(mounted.create("b")).unwrap();
    now(other.write_at(0, pieces(b"x"))).expect_err("until the removal is durable");
    now(mounted.sync_dir("")).unwrap();
    write(&*other, 0, b"x");
    disk.fill(0);
    now(other.write_at(PAGE, pieces(b"x"))).unwrap_err();
    disk.repair();
    write(&*other, PAGE, b"x");
}

#[test]
fn growing_a_file_on_a_full_disk_fails_or_fails_later() {
    let fails_at_once = |seed| {
        let (disk, file) = disk_with_file(seed, b"x");
        disk.fill(0);
        let grown = now(file.set_len(1 << 20));
        let fails_at_once = grown.is_err();
        let written = grown.and_then(|()| now(file.write_at(1 << 19, pieces(b"x"))));
        assert_eq!(written.unwrap_err().kind(), io::ErrorKind::StorageFull);
        fails_at_once
    };
    assert_eq!(BTreeSet::from_iter((0..20).map(fails_at_once)), [false, true].into());
}

#[test]
fn writes_and_reads_fail_with_a_probability() {
    let (disk, file) = disk_with_file(1, b"0123456789");
    disk.change(|faults| faults.fail_write_chance = 1.0);
    now(file.write_at(0, pieces(b"x"))).unwrap_err();
    disk.change(|faults| (faults.fail_write_chance, faults.fail_read_chance) = (0.0, 0.5));
    let failed = (0..100).filter(|_| now(file.read_at(0, 10)).is_err()).count();
    assert!((20..80).contains(&failed), "{failed} of 100");
}

#[test]
fn a_bit_flips_on_read_and_not_on_the_disk() {
    let (disk, file) = disk_with_file(1, &[0; 64]);
    disk.change(|faults| faults.flip_next = true);
    let ones = |bytes: Bytes| bytes.iter().map(|byte| byte.count_ones()).sum::<u32>();
    assert_eq!(ones(now(file.read_at(0, 64)).unwrap()), 1);
    assert_eq!(ones(now(file.read_at(0, 64)).unwrap()), 0);
    disk.change(|faults| faults.flip_chance = 1.0);
    assert_eq!(ones(now(file.read_at(32, 32)).unwrap()), 1);
    assert_eq!(ones(disk.durable("a").unwrap()), 0);
    assert_eq!(disk.flipped(), 2, "those that were met are counted");
}

#[test]
fn bit_rot_is_permanent_and_hits_written_data() {
    let disk = disk(1);
    let mounted = disk.mount();
    let file = durable_file(&*mounted, "j/1", &[255; 12_000]);
    now(file.set_len(1 << 24)).unwrap();
    durable_file(&*mounted, "other", &[255; 12_000]);
    let (path, offset) = disk.rot_somewhere("j").unwrap();
    assert_eq!(path, "j/1");
    assert!(offset <= 4096, "{offset}: at the end it looks like a torn write");
    assert_ne!(now(file.read_at(offset, 1)).unwrap()[0], 255);
    disk.power_loss(PowerLoss::LoseNothing);
    assert_ne!(read(&disk, "j/1").unwrap()[offset as usize], 255);
    assert_eq!(disk.rot_somewhere("empty"), None);
    assert!(!disk.rot("j/1", 1 << 30, 0));
    assert!(!disk.rot("j/2", 0, 0));
}

#[test]
fn a_slow_disk_takes_longer_and_stalls() {
    in_time(async {
        let (disk, file) = slow_disk(1, |_| ()).await;
        disk.change(|faults| faults.slow.by = ms(5));
        let start = rt::Instant::now();
        file.write_at(0, pieces(b"x")).await.unwrap();
        file.sync().await.unwrap();
        assert!(start.elapsed() >= ms(10));
        disk.repair();
        disk.change(|faults| (faults.slow.stall_chance, faults.slow.stall) = (1.0, ms(30)));
        let start = rt::Instant::now();
        file.sync().await.unwrap();
        assert!(start.elapsed() >= ms(30));
    });
}

#[test]
fn a_frozen_disk_hangs_until_thawed_or_crashed() {
    let (disk, file) = disk_with_file(1, b"");
    disk.freeze();
    let mut hanging = file.sync();
    assert!(hanging.as_mut().now_or_never().is_none());
    disk.thaw();
    hanging.as_mut().now_or_never().expect("thawed").unwrap();
    disk.freeze();
    let mut hanging = file.sync();
    assert!(hanging.as_mut().now_or_never().is_none());
    disk.process_crash();
    hanging.as_mut().now_or_never().expect("the crash ends it").unwrap_err();
}

#[test]
fn a_missing_disk_fails_until_it_is_back() {
    let disk = disk(1);
    let file = durable_file(&*disk.mount(), "a", b"x");
    disk.change(|faults| faults.gone = true);
    now(file.read_at(0, 1)).unwrap_err();
    disk.repair();
    assert_eq!(now(file.read_at(0, 1)).unwrap(), "x");
}

#[test]
fn the_same_seed_gives_the_same_results() {
    let incarnation = |seed: u64| {
        let lines = Arc::new(Mutex::new(Vec::new()));
        let recorded = lines.clone();
        let events = EventSink::new(move |_, line| recorded.lock().unwrap().push(line.to_string()));
        let disk = SimulatedDisk::new(&RngSource::from_seed(seed), events).with_timing(Timing::none());
        disk.change(|faults| {
            faults.fail_sync = FailSync::Chance(0.3);
            faults.flip_chance = 0.3;
            faults.fail_write_chance = 0.1;
        });
        let file = now(disk.mount().create("a")).unwrap();
        for round in 0..50_u8 {
            let _ = now(file.write_at(u64::from(round) * 7, vec![Bytes::from(vec![round; 40])]));
            let _ = now(file.sync());
            let _ = now(file.read_at(0, 100));
        }
        disk.power_loss(PowerLoss::Any);
        let lines = lines.lock().unwrap().clone();
        (lines, read(&disk, "a"))
    };
    assert_eq!(incarnation(7), incarnation(7));
    assert_ne!(incarnation(7), incarnation(8));
}

#[test]
fn a_lying_sync_makes_nothing_durable_and_the_next_honest_one_everything() {
    let (disk, file) = disk_with_file(1, b"old");
    disk.change(|faults| faults.lying_sync = true);
    now(file.write_at(0, pieces(b"new"))).unwrap();
    now(file.sync()).unwrap();
    assert_eq!(disk.durable("a").unwrap(), "old");
    disk.repair();
    now(file.sync()).unwrap();
    assert_eq!(disk.durable("a").unwrap(), "new");
}

#[test]
fn a_misdirected_write_is_seen_only_after_a_power_loss() {
    for twice in [false, true] {
        let disk = disk(1);
        let (file, folder) = (durable_file(&*disk.mount(), "j/1", &[1; 20_000]), "j".into());
        disk.change(|faults| faults.astray = Some(MisdirectedWrite { folder, twice }));
        now(file.write_at(20_000, pieces(&[2; 10]))).unwrap();
        now(file.sync()).unwrap();
        let expected = [&[1; 20_000][..], &[2; 10]].concat();
        assert_eq!(read(&disk, "j/1").unwrap(), expected, "it is still in memory");
        disk.power_loss(PowerLoss::LoseAll);
        let found = read(&disk, "j/1").unwrap();
        let twos = |bytes: &[u8]| bytes.iter().filter(|byte| **byte == 2).count();
        // A write goes to the disk in one piece or two, and one of them is misdirected.
        assert!(twos(&found[..found.len().min(20_000)]) > 0, "among the others");
        assert_eq!(found.ends_with(&[2; 10]), twice, "where it should be");
    }
}
