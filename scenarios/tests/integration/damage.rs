//! Directed tests of disks that corrupt, lose or never stored what they reported as durable.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jepsen::record::{LEN_MIN, Tag};
use jepsen::workload::{appenders, readers};
use net::rng::RngSource;
use node::decision_row::DecisionRow;
use node::ids::GroupId;
use node::keys::{Chunk, Key, Location};
use node::replication::ScrubReport;
use rand::RngExt;
use scenarios::corpus::Failure;
use scenarios::directed::{DirectedTest, TestCluster};
use scenarios::nemesis::Schedule;
use scenarios::page;
use scenarios::run::Run;
use scenarios::runner::run;
use scenarios::scenario::Scenario;
use sim::cluster::Shape;
use sim::fault::{Fault, Target};

use crate::shapes::{never_flushed, single, without_logs};

/// No node can detect it, and every guarantee depends on it: both the invariants, which look at disks, and the checkers of the clients'
/// history must see it.
#[test]
fn a_disk_that_lies_about_syncs_is_detected() {
    for seed in 0..3 {
        let run = run_with_lies(1000, seed);
        assert!(run.violates("commit-durability"), "seed {seed}: {}", run.report());
    }
    // In most seeds the index was flushed after the first lie: a node then finds that its journal lacks what the index has, and refuses
    // to start, so that no client gets a wrong answer.
    let seen_by_clients = (0..40).any(|seed| run_with_lies(8900, seed).violates("linearizability"));
    assert!(seen_by_clients, "in none of the seeds");
}

/// The docs show `cargo sim run no-faults --faults scenarios/canary.toml` as an example of a failure.
#[test]
fn the_example_of_a_failure_fails() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("canary.toml");
    let canary = Failure::read(&path).expect("it is as the corpus is written");
    let run = run(canary.by_faults().expect("it is in the list"), canary.rng(), None);
    assert_eq!(run.first_failure().map(|it| &it.property), Some(&canary.violated));
    let (shrink, report) = ("cargo sim shrink no-faults --seed 7", page::report(&run));
    assert!(report.contains(shrink), "{report}");
}

/// A run in which all disks lie from this millisecond on, until all machines lose power.
fn run_with_lies(from_ms: u64, seed: u64) -> Run {
    let faults = [
        (from_ms, Fault::LyingSync(Target::Everyone)),
        (9300, Fault::PowerLoss(Target::Everyone)),
        (9800, Fault::MendDisk(Target::Everyone)),
        (9800, Fault::Restart(Target::Everyone)),
    ];
    let faults = faults.map(|(at, fault)| (Duration::from_millis(at), fault));
    let scenario = Scenario {
        clients: vec![appenders(3), readers(2)],
        nemeses: vec![Box::new(Schedule::new(faults))],
        fault_phase: Duration::from_secs(14),
        ..Scenario::new("lying-disks")
    };
    run(scenario, seed, None)
}

/// A write of a follower lands over other records. When the node starts after a power loss, it repairs them, or reports that it cannot.
#[test]
fn a_misdirected_write_is_detected_and_never_served() {
    let mut refused = false;
    for twice in [false, true] {
        for seed in 0..5 {
            refused |= DirectedTest::seed(0xa57a + seed).run(move |t| async move {
                let log = t.create("log").await;
                let leader = t.leader();
                let (damaged, other) = ((leader + 1) % 3, (leader + 2) % 3);
                let mut acked = t.stores_many(leader, &log, 80).await;
                let target = t.at(damaged);
                t.inject(Fault::AstrayWrite { target, twice });
                acked.extend(t.stores_many(leader, &log, 20).await);
                // Only behind a checkpoint can a node do without records whose headers are lost.
                let has_checkpoint = matches!(seed, 1 | 2);
                if has_checkpoint {
                    t.pass_ms(6000).await;
                }
                t.inject(Fault::PowerLoss(t.at(damaged)));
                t.pass_ms(200).await;
                t.inject(Fault::Restart(t.at(damaged)));
                t.pass_ms(3000).await;
                let words = t.exit_reasons();
                assert_eq!(words.is_empty(), t.runs(damaged), "{words:?}");
                let has_refused = !t.runs(damaged);
                if has_refused {
                    assert!(!has_checkpoint, "{words:?}");
                } else if !has_checkpoint {
                    // A short write may miss every header.
                    let status = t.integrity(damaged);
                    assert!(status.repaired > 0, "{status:?}");
                }
                assert!(words.iter().all(|words| words.contains("corrupt")), "{words:?}");
                for node in [leader, other, damaged].into_iter().filter(|node| t.runs(*node)) {
                    acked.push(t.stores(node, &log).await);
                    assert_eq!(t.read(node, &log).await.as_ref(), Ok(&acked));
                }
                has_refused
            });
        }
    }
    assert!(refused, "no write destroyed a header");
}

/// A member returns with an empty disk: it has lost its votes and what it acknowledged. Even the node that may bootstrap a cluster
/// doesn't bootstrap another one.
#[test]
fn a_member_with_an_empty_disk_takes_no_part() {
    for lost in 0..3 {
        DirectedTest::seed(0x105d + lost as u64).run(move |t| async move {
            let log = t.create("log").await;
            let mut acked = vec![t.stores(0, &log).await];
            t.inject(Fault::LoseDisk(t.at(lost)));
            t.pass_ms(500).await;
            t.inject(Fault::Restart(t.at(lost)));
            t.pass_ms(6000).await;
            for node in (0..3).filter(|node| *node != lost) {
                acked.push(t.stores(node, &log).await);
                assert_eq!(t.read(node, &log).await.as_ref(), Ok(&acked));
            }
            let answer = t.read(lost, &log).await;
            assert!(answer.is_err(), "it has no data, and answers {answer:?}");
            let words = t.waits_for(lost);
            assert!(
                words.iter().any(|words| words.contains("another data directory")),
                "it waits until it is replaced: {words:?}"
            );
        });
    }
}

/// A record in a node's journal.
#[derive(Debug, Clone)]
struct Stored {
    path: String,
    /// The offset of its header.
    header: u64,
    /// The offset after its payload.
    end: u64,
}

/// The appends that a node has stored as log entries, in order. They are the entries that are long enough for a client's record.
fn appends(t: &TestCluster, node: usize) -> Vec<Stored> {
    let disk = t.disk(node);
    let mut found = Vec::new();
    for path in disk.files().into_iter().filter(|path| path.starts_with("journal/")) {
        let bytes = disk.written(&path).expect("it is listed");
        let mut at = 64;
        while let Some(header) = bytes.get(at..at + 40).filter(|header| header[12] != 0) {
            let len = u32::from_le_bytes(header[8..12].try_into().unwrap()) as usize;
            let payload = &bytes[at + 40..][..len];
            if header[12] == 1 && len > LEN_MIN as usize && payload.windows(3).any(|name| name == b"log") {
                let (path, header, end) = (path.clone(), at as u64, (at + 40 + len) as u64);
                found.push(Stored { path, header, end });
            }
            at += 40 + len.next_multiple_of(8);
        }
    }
    found
}

/// The part of a record that is corrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// A bit of the client's bytes.
    Body,
    /// A bit of the command.
    Command,
    /// A bit of the header.
    Header,
    /// Every byte of the record, and of the next few.
    Sector,
}

const PARTS: [Part; 4] = [Part::Body, Part::Command, Part::Header, Part::Sector];

fn corrupt(t: &TestCluster, node: usize, record: &Stored, part: Part) {
    let offsets = match part {
        Part::Body => record.end - 1..record.end,
        Part::Command => record.header + 48..record.header + 49,
        Part::Header => record.header + 25..record.header + 26,
        Part::Sector => record.header..record.header + 512,
    };
    t.allow_majority_damage();
    for offset in offsets {
        assert!(t.disk(node).rot(&record.path, offset, 3));
    }
}

/// Corrupts another record on each node.
fn corrupt_all_nodes(t: &TestCluster, part: Part) {
    for node in 0..t.nodes() {
        corrupt(t, node, &appends(t, node)[5 + 10 * node], part);
    }
}

/// Reads go to the disk, and the log keeps all entries.
fn uncached(shape: &mut Shape) {
    shape.config.cache.tail = 0;
    shape.config.raft.keep_entries = shape.config.raft.snapshot_entries;
}

/// A stream with 40 records.
async fn filled(t: &TestCluster) -> (Arc<str>, Vec<Tag>) {
    let log = t.create("log").await;
    let acked = t.stores_many(0, &log, 40).await;
    (log, acked)
}

/// Long enough for the index to be flushed, the log to be purged, and the journal to repeat its checkpoint.
const SETTLE_MS: u64 = 6000;

async fn assert_all_serve(t: &TestCluster, log: &Arc<str>, acked: &Vec<Tag>, case: &str) {
    for node in 0..t.nodes() {
        assert_eq!(t.read(node, log).await.as_ref(), Ok(acked), "{case}, node {node}");
        assert_eq!(t.integrity(node).corrupt, 0, "{case}, node {node}");
    }
    assert_eq!(t.exit_reasons(), [""; 0], "{case}");
}

/// Runs a test for each part of a record, with logs that still have the record and with purged ones.
fn for_each_corruption<F: Future<Output = ()> + Send + 'static>(
    parts: &[Part],
    test: impl Fn(TestCluster, Part, String) -> F,
) {
    for part in parts {
        for is_purged in [false, true] {
            let mut directed = DirectedTest::seed(0x4e9a).set(uncached);
            if is_purged {
                directed = directed.set(without_logs);
            }
            directed.run(|t| test(t, *part, format!("{part:?}, purged: {is_purged}")));
        }
    }
}

#[test]
fn reads_repair_different_records_on_all_nodes() {
    for_each_corruption(&[Part::Body, Part::Sector], |t, part, case| async move {
        let (log, acked) = filled(&t).await;
        t.pass_ms(SETTLE_MS).await;
        corrupt_all_nodes(&t, part);
        assert_all_serve(&t, &log, &acked, &case).await;
        for node in 0..3 {
            let status = t.integrity(node);
            assert!(status.repaired > 0, "{case}, node {node}: {status:?}");
        }
    });
}

#[test]
fn a_start_repairs_different_records_on_all_nodes() {
    for_each_corruption(&PARTS, |t, part, case| async move {
        let (log, mut acked) = filled(&t).await;
        t.pass_ms(SETTLE_MS).await;
        t.inject(Fault::PowerLoss(Target::Everyone));
        corrupt_all_nodes(&t, part);
        for _ in 0..2 {
            t.inject(Fault::Crash(Target::Everyone));
            t.heal().await;
            acked.push(t.stores(0, &log).await);
            assert_all_serve(&t, &log, &acked, &case).await;
        }
        for node in 0..3 {
            assert_eq!(t.integrity(node).found, 0, "{case}: the second start finds it again");
        }
    });
}

/// No group can start before its node has these entries, so each node serves them while it waits for its own.
#[test]
fn nodes_that_start_together_exchange_entries_that_none_has_applied() {
    for part in [Part::Body, Part::Command] {
        DirectedTest::seed(0x57a7).set(never_flushed).run(move |t| async move {
            let (log, acked) = filled(&t).await;
            t.inject(Fault::PowerLoss(Target::Everyone));
            corrupt_all_nodes(&t, part);
            t.inject(Fault::Restart(t.at(0)));
            t.pass_ms(4000).await;
            assert!(!t.runs(0), "it started without an entry");
            t.heal().await;
            assert_all_serve(&t, &log, &acked, &format!("{part:?}")).await;
        });
    }
}

/// After each read of the start in turn. In some cases recovery has verified the record, and the node has no connections yet when Raft
/// reads it again.
#[test]
fn a_record_that_is_corrupted_during_a_start_is_repaired() {
    // A power loss may leave Raft nothing to read.
    let is_repaired = (0xf9e..0xfae).any(corrupt_during_start);
    assert!(is_repaired, "no entry was repaired while Raft started");
}

/// Returns whether an entry was repaired while Raft started.
fn corrupt_during_start(seed: u64) -> bool {
    let mut is_repaired_during_raft = false;
    for reads in 1.. {
        let (is_late, during_raft) = DirectedTest::seed(seed).set(never_flushed).run(move |t| async move {
            let (log, acked) = filled(&t).await;
            // Not the last batch, whose corruption is indistinguishable from a torn write.
            let records = appends(&t, 2)[..36].to_vec();
            t.inject(Fault::PowerLoss(t.at(2)));
            t.pass_ms(200).await;
            t.inject(Fault::Restart(t.at(2)));
            for _ in 0..reads {
                let before = t.disk(2).bytes_read();
                while t.disk(2).bytes_read() == before && !t.runs(2) {
                    net::rt::sleep(Duration::from_micros(10)).await;
                }
            }
            let is_late = t.runs(2);
            records.iter().for_each(|record| corrupt(&t, 2, record, Part::Body));
            t.pass_ms(4000).await;
            assert!(t.runs(2), "after {reads} reads: it is still starting");
            let during_raft = t.has_reached(DecisionRow::RepairDuringRaftStart);
            assert_all_serve(&t, &log, &acked, &format!("after {reads} reads")).await;
            (is_late, during_raft)
        });
        is_repaired_during_raft |= during_raft;
        if is_late {
            assert!(reads > 2, "the start read nothing");
            break;
        }
    }
    is_repaired_during_raft
}

#[test]
fn the_scrubber_repairs_what_nothing_reads() {
    for part in PARTS {
        DirectedTest::seed(0x5c2b).set(uncached).run(move |t| async move {
            let (log, acked) = filled(&t).await;
            t.pass_ms(SETTLE_MS).await;
            corrupt_all_nodes(&t, part);
            while (0..3).any(|node| t.integrity(node).scrub_passes == 0) {
                t.pass_ms(1000).await;
            }
            for node in 0..3 {
                let status = t.integrity(node);
                assert!(status.found > 0 && status.repaired > 0, "{part:?}: {status:?}");
                assert_eq!(status.corrupt, 0, "{part:?}");
            }
            assert!(part != Part::Header || t.has_reached(DecisionRow::RepairHeader));
            // Each node has every byte by itself.
            for node in 0..3 {
                t.inject(Fault::Isolate(t.at(node)));
            }
            for node in 0..3 {
                assert_eq!(t.read_locally(node, &log).await.as_ref(), Ok(&acked), "{part:?}");
            }
        });
    }
}

/// The leader finds the corruption when it sends its log, or a snapshot, to a node that was down.
#[test]
fn a_leader_repairs_what_a_follower_needs() {
    for_each_corruption(&PARTS, |t, part, case| async move {
        let leader = t.leader();
        let away = (1..3).find(|node| *node != leader).expect("there are two");
        t.inject(Fault::Crash(t.at(away)));
        let (log, acked) = filled(&t).await;
        t.pass_ms(SETTLE_MS).await;
        corrupt(&t, leader, &appends(&t, leader)[20], part);
        t.heal().await;
        assert!(part != Part::Body || t.integrity(leader).repaired > 0, "{case}");
        assert_all_serve(&t, &log, &acked, &case).await;
    });
}

/// One request for all records would take each peer three times its deadline.
#[test]
fn many_short_records_are_repaired_from_slow_peers() {
    // The second is too slow even for the first request.
    for (records, read_ms) in [(300, 10), (30, 100)] {
        let test = DirectedTest::seed(0x510e).set(uncached).set(without_logs);
        test.run(move |t| async move {
            let log = t.create("log").await;
            let acked = t.stores_many(0, &log, records).await;
            t.pass_ms(SETTLE_MS).await;
            for record in appends(&t, 2) {
                corrupt(&t, 2, &record, Part::Body);
            }
            let by = Duration::from_millis(read_ms);
            (0..2).for_each(|peer| t.disk(peer).change(|faults| faults.slow.by = by));
            let _starts_the_repair = t.read_locally(2, &log).await;
            for _ in 0..15 {
                assert_eq!(t.integrity(2).without_copy, 0);
                t.pass_ms(1000).await;
            }
            t.inject(Fault::Isolate(t.at(2)));
            assert_eq!(t.read_locally(2, &log).await, Ok(acked));
        });
    }
}

#[test]
fn a_record_is_not_reported_lost_while_a_node_is_down() {
    DirectedTest::seed(0xd0e5).set(uncached).run(|t| async move {
        let (log, acked) = filled(&t).await;
        t.pass_ms(SETTLE_MS).await;
        t.inject(Fault::Crash(t.at(2)));
        (0..2).for_each(|node| corrupt(&t, node, &appends(&t, node)[20], Part::Body));
        let report = scrub(&t, 0).await;
        assert_eq!((report.corrupt, report.without_copy), (1, 0));
        t.heal().await;
        t.pass_ms(SETTLE_MS).await;
        assert_all_serve(&t, &log, &acked, "the intact copy is back").await;
    });
}

async fn scrub(t: &TestCluster, node: usize) -> ScrubReport {
    t.node(node).expect("it runs").groups().scrub().await.unwrap()
}

/// Nothing can rebuild the index of a single node with a purged log, so it keeps serving.
#[test]
fn a_wrong_reference_to_the_journal_is_reported_across_restarts_until_it_is_gone() {
    for (segments, bytes) in [(1000, 0), (0, 1 << 30), (0, 1)] {
        let test = DirectedTest::seed(0x1dec).set(single).set(without_logs);
        test.run(move |t| async move {
            let (log, _) = filled(&t).await;
            t.pass_ms(SETTLE_MS).await;
            let mut rows = t.index(0).rows().into_iter();
            let (key, row) = rows
                .find(|(key, _)| matches!(Key::decode(key), Ok(Key::Chunk { .. })))
                .unwrap();
            let store = |row: Vec<u8>| t.index(0).overwrite_row(key.clone(), row.into());
            let mut chunk = Chunk::decode(&row).unwrap();
            let mut position = chunk.location.in_journal().unwrap();
            position.segment += segments;
            position.offset += bytes;
            chunk.location = Location::Journal(position);
            t.allow_majority_damage();
            store(chunk.encode());
            // The background scrubber checks only the bounds.
            t.pass_ms(30_000).await;
            assert_eq!(t.integrity(0).is_index_corrupt, bytes != 1);
            assert!(scrub(&t, 0).await.index_corrupt);
            t.pass_ms(100).await;

            t.inject(Fault::PowerLoss(t.at(0)));
            t.heal().await;
            t.stores(0, &log).await;
            assert!(t.integrity(0).is_index_corrupt);

            store(row.to_vec());
            assert_eq!(scrub(&t, 0).await.corrupt, 0);
            t.pass_ms(SETTLE_MS).await;
            assert!(!t.disk(0).files().iter().any(|name| name == "index.corrupt"));
        });
    }
}

/// With failing reads nothing can be repaired.
#[test]
fn a_leader_that_cannot_read_its_log_transfers_leadership() {
    DirectedTest::seed(0x1ead).set(uncached).run(|t| async move {
        let leader = t.leader();
        let away = (1..3).find(|node| *node != leader).expect("there are two");
        t.inject(Fault::Crash(t.at(away)));
        let (log, acked) = filled(&t).await;
        t.pass_ms(SETTLE_MS).await;
        t.disk(leader).change(|faults| faults.fail_read_chance = 1.0);
        t.inject(Fault::Restart(t.at(away)));
        t.pass_ms(8000).await;
        assert_eq!(t.read_locally(away, &log).await, Ok(acked));
        assert!(t.runs(leader) && t.exit_reasons().is_empty(), "{:?}", t.exit_reasons());
    });
}

/// The node was down while the others moved the bytes to the object store.
#[test]
fn bytes_are_repaired_from_the_object_store() {
    let tiered = |shape: &mut Shape| {
        *shape = shape.clone().with_cold();
        shape.config.cold.hot_age = Duration::from_secs(3);
        without_logs(shape);
    };
    DirectedTest::seed(0xc01d).set(tiered).run(|t| async move {
        let (log, acked) = filled(&t).await;
        t.pass_ms(1500).await;
        let away = (t.leader() + 1) % 3;
        t.inject(Fault::Crash(t.at(away)));
        t.pass_ms(SETTLE_MS).await;
        let leader = t.node(t.leader()).expect("it runs");
        assert!(leader.groups().view(GroupId(0)).tier_sizes().objects > 0);
        corrupt(&t, away, &appends(&t, away)[5], Part::Body);
        t.heal().await;
        assert_eq!(t.integrity(away).repaired, 1);
        assert_all_serve(&t, &log, &acked, "tiered").await;
    });
}

/// Only reads of that record fail, and they succeed again as soon as one copy does.
#[test]
fn a_record_that_is_corrupt_on_all_nodes_is_reported_and_never_served() {
    DirectedTest::seed(0xbe70).set(uncached).run(|t| async move {
        let (log, acked) = filled(&t).await;
        t.pass_ms(SETTLE_MS).await;
        t.inject(Fault::Crash(Target::Everyone));
        let copies = [0, 1, 2].map(|node| appends(&t, node)[20].clone());
        for (node, copy) in copies.iter().enumerate() {
            corrupt(&t, node, copy, Part::Body);
        }
        t.inject(Fault::Restart(Target::Everyone));
        t.pass_ms(8000).await;
        assert!(t.has_reached(DecisionRow::RepairStartLater));
        let other = t.create("other").await;
        for node in 0..3 {
            let answer = t.read(node, &log).await;
            assert!(answer.is_err(), "{answer:?}");
            assert_eq!(t.integrity(node).corrupt, 1);
            assert_eq!(t.integrity(node).without_copy, 1);
            t.stores(node, &other).await;
        }
        // Flips the bit back.
        corrupt(&t, 2, &copies[2], Part::Body);
        while (0..3).any(|node| t.integrity(node).corrupt > 0) {
            t.pass_ms(1000).await;
        }
        assert_all_serve(&t, &log, &acked, "one copy is intact").await;
    });
}

#[test]
fn a_single_node_starts_unless_corrupt_bytes_are_needed() {
    for part in PARTS {
        let test = DirectedTest::seed(0x501e).set(uncached).set(single);
        test.run(move |t| async move {
            let (log, acked) = filled(&t).await;
            t.pass_ms(SETTLE_MS).await;
            t.inject(Fault::Crash(Target::Everyone));
            corrupt(&t, 0, &appends(&t, 0)[5], part);
            t.inject(Fault::Restart(Target::Everyone));
            t.pass_ms(3000).await;
            let is_needed = matches!(part, Part::Body | Part::Sector);
            assert_eq!(t.has_reached(DecisionRow::RepairFailNoPeer), is_needed, "{part:?}");
            assert_eq!(t.has_reached(DecisionRow::StartupCorruptAlone), !t.runs(0), "{part:?}");
            if !is_needed {
                return assert_all_serve(&t, &log, &acked, &format!("{part:?}")).await;
            }
            let words = t.exit_reasons();
            assert!(!t.runs(0), "{words:?}");
            assert!(words.iter().all(|words| words.contains("corrupt")), "{words:?}");
        });
    }
}

/// With its peers down, a node does not wait for ever for an entry that it has yet to apply.
#[test]
fn a_start_fails_if_no_copy_of_an_unapplied_entry_arrives() {
    for (part, row) in [
        (Part::Body, DecisionRow::RepairFailTimeout),
        (Part::Sector, DecisionRow::RepairFailGap),
    ] {
        // A power loss may leave the entry applied.
        let test = DirectedTest::seed(0x57a8).set(never_flushed);
        test.reach(&[row], move |t| async move {
            filled(&t).await;
            t.inject(Fault::PowerLoss(Target::Everyone));
            corrupt(&t, 0, &appends(&t, 0)[30], part);
            t.inject(Fault::Restart(t.at(0)));
            t.pass_ms(30_000).await;
            assert!(!t.has_reached(row) || !t.runs(0), "{part:?}: {:?}", t.exit_reasons());
        });
    }
}

/// No better copy than the survivor's exists, so it must start with what it has.
#[test]
fn a_forced_recovery_tolerates_corruption() {
    DirectedTest::seed(0xf02d).set(uncached).run(|t| async move {
        let (log, acked) = filled(&t).await;
        t.pass_ms(SETTLE_MS).await;
        let records = appends(&t, 1);
        t.inject_written("force-recovery n2");
        // A gap that touches no bytes of a stream. Only now, because no procedure begins on a damaged cluster.
        t.allow_majority_damage();
        for offset in records[5].header..records[5].header + 40 {
            assert!(t.disk(1).rot(&records[5].path, offset, 3));
        }
        t.converge().await;
        assert!(!t.runs(0) && !t.runs(2));
        t.heal().await;
        assert_eq!(t.read(1, &log).await, Ok(acked));

        t.inject(Fault::Crash(t.at(1)));
        corrupt(&t, 1, &records[30], Part::Body);
        t.inject(Fault::Restart(t.at(1)));
        t.pass_ms(3000).await;
        assert!(t.has_reached(DecisionRow::RepairStartWithoutCopy));
        assert_eq!(t.integrity(1).corrupt, 1);
        assert!(t.read(1, &log).await.is_err());
        t.stores(1, &log).await;
    });
}

/// Random damage on a majority: every read fails or returns all that was acknowledged, and a node that stays down reports why.
#[test]
fn random_damage_on_a_majority_is_repaired_or_reported() {
    let mut refused = false;
    for seed in 0..24 {
        refused |= DirectedTest::seed(0xbe90_0000 + seed).run(move |t| async move {
            let rng = &mut RngSource::from_seed(seed).stream("beyond repair");
            let log = t.create("log").await;
            let mut acked = t.stores_many(0, &log, rng.random_range(60..140_u32) as usize).await;
            t.allow_majority_damage();
            let damaged = rng.random_range(2..=3);
            let how = rng.random_range(0..3);
            for node in 0..damaged {
                let target = t.at(node);
                match how {
                    0 => t.inject(Fault::LoseDisk(target)),
                    1 => (0..rng.random_range(1..4)).for_each(|_| t.inject(Fault::RotBit(t.at(node)))),
                    _ => t.inject(Fault::AstrayWrite { target, twice: true }),
                }
            }
            if how == 2 {
                acked.extend(t.stores_many(0, &log, 20).await);
            }
            t.inject(Fault::PowerLoss(Target::Everyone));
            t.pass_ms(200).await;
            t.inject(Fault::Restart(Target::Everyone));
            // A start waits up to 15 s for a copy of an entry that it has yet to apply.
            t.pass_ms(17_000).await;
            let mut has_refused = false;
            for node in 0..3 {
                match t.read(node, &log).await {
                    Ok(seen) => assert_eq!(seen, acked, "seed {seed}: lost data was not reported"),
                    Err(_) => has_refused = true,
                }
                let its = format!("n{} ", node + 1);
                let words = t.exit_reasons();
                let is_reported = words.iter().any(|words| words.starts_with(&its));
                assert!(t.runs(node) || is_reported, "seed {seed}: {words:?}");
            }
            has_refused
        });
    }
    assert!(refused, "too few reads met lost data");
}

/// The first read is of the node's identity.
#[test]
fn a_bit_that_flips_on_the_first_read_of_a_start_does_not_stop_the_node() {
    DirectedTest::seed(0x1de).run(|t| async move {
        let log = t.create("log").await;
        t.stores(0, &log).await;
        t.inject(Fault::Crash(Target::node(2)));
        t.inject(Fault::FlipBitOnRead(Target::node(2)));
        t.inject(Fault::Restart(Target::node(2)));
        t.converge().await;
        assert!(t.exit_reasons().is_empty(), "{:?}", t.exit_reasons());
    });
}

/// Three nodes: one was away, one has lost what it acknowledged, and the last one has a history of its own.
struct TwoHistories {
    log: Arc<str>,
    set_back: usize,
    away: usize,
    last: usize,
    /// What `set_back` and `away` agree on.
    acked: Vec<Tag>,
    /// The history that only `last` has.
    lost: Vec<Tag>,
}

/// Two nodes acknowledge appends. One is set back to a copy of its disk, and continues with the node that was away; the other one is down.
async fn two_histories(t: &TestCluster, away_led: bool, lost: usize, later: usize) -> TwoHistories {
    let log = t.create("log").await;
    let mut acked = vec![t.stores(0, &log).await];
    // All nodes have it.
    t.pass_ms(1000).await;
    let leader = t.leader();
    let (away, last) = if away_led {
        (leader, (leader + 1) % 3)
    } else {
        ((leader + 1) % 3, leader)
    };
    let set_back = 3 - away - last;
    t.inject(Fault::CopyDisk(t.at(set_back)));
    t.inject(Fault::Crash(t.at(away)));
    if away_led {
        t.pass_ms(4000).await;
    }
    let lost = [acked.clone(), t.stores_many(last, &log, lost).await].concat();
    t.inject(Fault::Crash(t.at(last)));
    t.inject(Fault::OlderDisk(t.at(set_back)));
    t.inject(Fault::Restart(t.at(set_back)));
    t.inject(Fault::Restart(t.at(away)));
    t.pass_ms(7000).await;
    acked.extend(t.stores_many(away, &log, later).await);
    TwoHistories {
        log,
        set_back,
        away,
        last,
        acked,
        lost,
    }
}

/// A leader contradicts what a node has committed: that node ends, keeps its data, and refuses to start again.
#[test]
fn a_node_with_a_history_of_its_own_ends_permanently() {
    // Shorter and longer than the other history, and so long that only a snapshot could replace it.
    for (away_led, lost, later) in [
        (false, 9, 3),
        (false, 3, 9),
        (true, 9, 3),
        (true, 3, 9),
        (false, 280, 300),
    ] {
        DirectedTest::seed(0x2415).set(short_logs).run(move |t| async move {
            let case = format!("the node that was away had led: {away_led}, {lost} appends lost, {later} later");
            let mut now = two_histories(&t, away_led, lost, later).await;
            t.inject(Fault::Restart(t.at(now.last)));
            for _ in 0..60 {
                t.pass_ms(100).await;
                let served = t.read(now.last, &now.log).await;
                assert!(served.iter().all(|tags| *tags == now.acked), "{case}: {served:?}");
            }
            assert!(!t.runs(now.last), "{case}");
            t.inject(Fault::Restart(t.at(now.last)));
            t.pass_ms(2000).await;
            assert!(!t.runs(now.last), "{case}: it was started again");
            let its = format!("n{} ", now.last + 1);
            let mut words = t.exit_reasons();
            words.retain(|words| words.starts_with(&its));
            assert!(words.iter().all(|it| it.contains("two histories")), "{case}: {words:?}");
            let last = words.last().expect("it has exited");
            assert!(last.contains("must not be started"), "{case}: {words:?}");
            now.acked.push(t.stores(now.set_back, &now.log).await);
            for node in [now.set_back, now.away] {
                assert_eq!(t.read(node, &now.log).await.as_ref(), Ok(&now.acked), "{case}");
            }

            // An operator can read its data while it is partitioned from the others.
            t.inject(Fault::Isolate(t.at(now.last)));
            t.allow_restart(now.last).await;
            t.inject(Fault::Restart(t.at(now.last)));
            t.pass_ms(1000).await;
            let kept = t.read_locally(now.last, &now.log).await;
            let kept = kept.expect("it answers local reads");
            assert!(kept.len() + 1 >= now.lost.len(), "{case}: {kept:?}");
            assert!(now.lost.starts_with(&kept), "{case}: {kept:?}");
        });
    }
}

fn short_logs(shape: &mut Shape) {
    (shape.config.raft.snapshot_entries, shape.config.raft.keep_entries) = (20, 5);
}

/// Both histories have the same term, so a follower can't see that the entries of its new leader belong to the other one. Digests show
/// it, unless a node detects the conflict by itself, and ends.
#[test]
fn replicas_that_differ_are_reported() {
    let mut reported = false;
    for seed in 0..8 {
        reported |= DirectedTest::seed(0xd1f0 + seed).run(move |t| async move {
            let now = two_histories(&t, true, 9, 3).await;
            let leader = t.leader();
            let follows = now.set_back + now.away - leader;
            t.inject(Fault::Crash(t.at(leader)));
            t.inject(Fault::Restart(t.at(now.last)));
            t.pass_ms(15_000).await;
            let ended = [follows, now.last].into_iter().any(|node| !t.runs(node));
            let differing = [t.differing(now.last), t.differing(follows)];
            let is_reported = differing == [vec![follows], vec![now.last]];
            assert!(is_reported || ended, "seed {seed}: no node reports it: {differing:?}");
            is_reported
        });
    }
    assert!(reported, "no seed had two histories of the same term");
}
