//! The real journal on the simulated disk: appends, a crash at any moment, also during recovery, and a check of what is
//! there. An acknowledged record is there and durable, the records are a prefix, and no mere crash looks like damage.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use net::{
    rng::{RngSource, RngStream},
    rt,
};
use rand::RngExt;
use sim::{
    disk::{FailSync, PowerLoss, SimulatedDisk},
    engine::{Engine, Options as EngineOptions},
    events::EventSink,
};
use storage::journal::{Journal, JournalError, Opened, Options, Record, RecordKind, RecoveredRecord};

/// The highest index that one writer appended, and the highest that was acknowledged.
#[derive(Clone, Copy, Default)]
struct Known {
    appended: u64,
    acknowledged: u64,
}

const GROUPS: u32 = 3;

#[test]
fn acknowledged_records_survive_every_power_loss() {
    for seed in 0..60 {
        lives(seed, |disk, _| {
            disk.power_loss(PowerLoss::Any);
        });
    }
}

#[test]
fn acknowledged_records_survive_a_process_crash() {
    for seed in 100..130 {
        lives(seed, |disk, _| disk.process_crash());
    }
}

#[test]
fn acknowledged_records_survive_a_failed_sync() {
    for seed in 200..260 {
        lives(seed, |disk, rng| {
            disk.repair();
            if rng.random() {
                disk.process_crash();
            } else {
                disk.power_loss(PowerLoss::Any);
            }
            disk.change(|faults| faults.fail_sync = FailSync::Chance(0.02));
        });
    }
}

#[test]
fn acknowledged_records_survive_a_full_disk() {
    for seed in 300..330 {
        lives(seed, |disk, rng| {
            disk.repair();
            disk.power_loss(PowerLoss::Any);
            disk.fill(rng.random_range(0..200_000));
        });
    }
}

/// Recovery decides by what it reads what to cut off and to rewrite: a bit that flips on a read must neither damage the
/// disk nor cost a record.
#[test]
fn acknowledged_records_survive_bit_flips_on_reads() {
    let mut flipped = 0;
    for seed in 0..300 {
        let disk = SimulatedDisk::new(&RngSource::from_seed(seed), EventSink::none());
        let mut acknowledged = 0;
        for incarnation in 0..5 {
            // The first and the last start are without faults; in between, the journal may refuse to open, and is
            // opened again.
            let chance = if (1..4).contains(&incarnation) { 0.2 } else { 0.0 };
            disk.change(|faults| faults.flip_chance = chance);
            let told = format!("seed {seed}, incarnation {incarnation}");
            match one_more(disk.clone(), seed * 10 + incarnation) {
                Ok(found) => {
                    assert!(found >= acknowledged, "{told}: {found} of {acknowledged} are left");
                    acknowledged = found + 1;
                }
                Err(error) => assert!(chance > 0.0, "{told}: {error:?}"),
            }
            disk.process_crash();
        }
        flipped += disk.flipped();
    }
    assert!(flipped > 100, "only {flipped} bits flipped");
}

fn entry(group: u32, index: u64, payload: Bytes) -> Record {
    Record {
        kind: RecordKind::Entry,
        group,
        index,
        term: 1,
        payload: vec![payload],
    }
}

/// Opens the journal, appends one record, and closes it; returns how many records there were.
fn one_more(disk: SimulatedDisk, seed: u64) -> Result<u64, JournalError> {
    let mut engine = Engine::new(seed, EngineOptions::default());
    let incarnation = async move {
        let mut found = 0;
        let mut visit = |_: RecoveredRecord| found += 1;
        let opened = Journal::open(disk.mount(), "journal", Options::default(), &mut visit).await?;
        let (journal, commit_loop) = (opened.journal, opened.commit_loop);
        let committing = rt::dedicated("journal", async move { drop(commit_loop.run().await) });
        let record = entry(0, found + 1, Bytes::from(vec![7; 100]));
        journal.append_durable(vec![record]).await?;
        drop(journal);
        committing.await.expect("it is not aborted");
        Ok(found)
    };
    engine.run_until(incarnation).unwrap()
}

/// Several incarnations of one journal, each ended by `crash`, which may also set the faults of the next.
fn lives(seed: u64, crash: impl Fn(&SimulatedDisk, &mut RngStream)) {
    let rng = RngSource::from_seed(seed);
    let disk = SimulatedDisk::new(&rng, EventSink::none());
    let mut sample = rng.stream("lives");
    let known = Arc::new(Mutex::new([Known::default(); GROUPS as usize]));
    for incarnation in 0..6 {
        let mut engine = Engine::new(seed * 100 + incarnation, EngineOptions::default());
        let time = Duration::from_micros(sample.random_range(100..20_000));
        let told = format!("seed {seed}, incarnation {incarnation}");
        let run = live(disk.clone(), known.clone(), rng.fork(&told), told);
        // It crashes now, whether it was interrupted or had ended.
        let _ = engine.run_until(async { rt::timeout(time, run).await }).unwrap();
        drop(engine);
        crash(&disk, &mut sample);
    }
    // At last, on a healthy disk, every acknowledged record is there.
    disk.repair();
    let mut engine = Engine::new(seed, EngineOptions::default());
    let last = engine.run_until(async { open(&disk, &known, &format!("seed {seed}, the end")).await.map(drop) });
    last.unwrap().unwrap();
    let stored: u64 = known.lock().unwrap().iter().map(|known| known.acknowledged).sum();
    assert!(stored > 0, "seed {seed}: nothing was stored, so nothing is shown");
}

/// Opens the journal and checks its records.
async fn open(
    disk: &SimulatedDisk,
    known: &Mutex<[Known; GROUPS as usize]>,
    told: &str,
) -> Result<Opened, JournalError> {
    let mut found: [Vec<u64>; GROUPS as usize] = Default::default();
    let mut visit = |record: RecoveredRecord| {
        let (group, index) = (record.group, record.index);
        // An entry replaces those from its index on, and a record of the journal may remove them.
        found[group as usize].retain(|earlier| *earlier < index);
        if record.kind == RecordKind::Entry {
            let is_written = record.payload == body(group, index);
            assert!(is_written, "{told}: group {group} index {index} was never written");
            found[group as usize].push(index);
        }
    };
    let options = Options {
        segment_bytes: 16 << 10,
        ..Options::default()
    };
    let opened = match Journal::open(disk.mount(), "journal", options, &mut visit).await {
        Ok(opened) => opened,
        // A failing disk says nothing about the journal; damage by a mere crash would be a bug.
        Err(error @ JournalError::Io { .. }) => return Err(error),
        Err(error) => panic!("{told}: {error}"),
    };
    for (group, (found, known)) in found.iter().zip(&mut *known.lock().unwrap()).enumerate() {
        let (last, possible) = (found.last().copied().unwrap_or(0), known.acknowledged..=known.appended);
        assert!(found.iter().copied().eq(1..=last), "{told}: group {group} has gaps");
        assert!(possible.contains(&last), "{told}: group {group}: {last}, {possible:?}");
        // Once recovered, a record counts as acknowledged, as the node acts on it.
        (known.appended, known.acknowledged) = (last, last);
    }
    Ok(opened)
}

/// Opens the journal and appends for every group, until a crash or a failure of the disk.
async fn live(disk: SimulatedDisk, known: Arc<Mutex<[Known; GROUPS as usize]>>, rng: RngSource, told: String) {
    let Ok(opened) = open(&disk, &known, &told).await else {
        return;
    };
    let (journal, commit_loop) = (opened.journal, opened.commit_loop);
    drop(rt::dedicated("journal", async move { drop(commit_loop.run().await) }));
    let appenders = (0..GROUPS).map(|group| {
        let (journal, known, mut sample) = (journal.clone(), known.clone(), rng.stream(&format!("group {group}")));
        let disk = disk.clone();
        async move {
            loop {
                let mut records = Vec::new();
                for _ in 0..sample.random_range(1..4) {
                    let appended = &mut known.lock().unwrap()[group as usize].appended;
                    *appended += 1;
                    records.push(entry(group, *appended, body(group, *appended)));
                }
                let last = records.last().map_or(0, |record| record.index);
                let Ok(placed) = journal.append_durable(records).await else {
                    return;
                };
                known.lock().unwrap()[group as usize].acknowledged = last;
                for placed in placed {
                    let path = format!("journal/{:016x}.seg", placed.position.segment);
                    let range = placed.position.offset..placed.position.offset + u64::from(placed.payload_len);
                    assert!(disk.is_durable(&path, range), "acknowledged and not synced: {placed:?}");
                }
                rt::sleep(Duration::from_micros(sample.random_range(0..300))).await;
            }
        }
    });
    futures_util::future::join_all(appenders).await;
}

/// A body that identifies its record, from none to several sectors long.
fn body(group: u32, index: u64) -> Bytes {
    let len = [0, 3, 40, 300, 511, 512, 700, 3000][(index as usize * 7 + group as usize) % 8];
    let text = format!("{group}.{index};");
    Bytes::from(text.repeat(len / text.len() + 1).into_bytes()).slice(..len)
}
