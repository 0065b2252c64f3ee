//! Directed tests of a start: how much of the journal it reads, what finds corruption in the rest, and what responds meanwhile.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use jepsen::history::{Ending, Refusal};
use jepsen::record::Tag;
use net::serve::Client;
use scenarios::directed::{DirectedTest, TestCluster};
use sim::cluster::Shape;
use sim::fault::{Fault, Target};

use crate::shapes::{never_flushed, single};

const SEGMENT: u64 = 80 << 10;

/// The length of a record. A segment holds nine.
const RECORD: u32 = 8 << 10;

/// Small segments, logs that keep all entries, idle groups, and no reads but those of the start and of the test.
fn small_segments(shape: &mut Shape) {
    shape.groups = 4;
    let config = &mut shape.config;
    config.http.max_body = 16 << 10;
    config.journal.segment = SEGMENT;
    config.journal.scrub_rate = 0;
    config.cache.tail = 0;
    config.raft.keep_bytes = SEGMENT;
    (config.raft.snapshot_entries, config.raft.keep_entries) = (1000, 1000);
}

/// A stream with so many records, all of which are flushed in the index, unless that takes minutes.
async fn filled(t: &TestCluster, records: u32) -> (Arc<str>, Vec<Tag>) {
    let log = t.create("log").await;
    let mut acked = Vec::new();
    for _ in 0..records {
        acked.push(t.stores_long(0, &log, RECORD).await);
    }
    t.pass_ms(2000).await;
    (log, acked)
}

/// Ends a node with this fault, and starts it again. Returns the bytes that it has read until the cluster has converged.
async fn restart(t: &TestCluster, node: usize, fault: fn(Target) -> Fault) -> u64 {
    t.inject(fault(t.at(node)));
    while t.runs(node) {
        t.pass_ms(100).await;
    }
    let before = t.disk(node).bytes_read();
    t.inject(Fault::Restart(t.at(node)));
    t.converge().await;
    t.disk(node).bytes_read() - before
}

#[test]
fn a_start_reads_a_few_segments_however_many_there_are() {
    // Of 45 segments. A power loss may tear the last write, and the start then reads the tail twice.
    let faults = [Fault::Stop, Fault::Crash, Fault::PowerLoss];
    for (fault, segments) in faults.into_iter().zip([8, 8, 12]) {
        let test = DirectedTest::seed(0x5e9).set(small_segments).set(single);
        test.run(move |t| async move {
            let (log, acked) = filled(&t, 400).await;
            for _ in 0..2 {
                let read = restart(&t, 0, fault).await;
                assert!((SEGMENT..segments * SEGMENT).contains(&read), "{read} bytes");
                // After a power loss, the first request finds the client's connection dead.
                let _reconnect = t.read(0, &"other".into()).await;
                assert_eq!(t.read(0, &log).await.as_ref(), Ok(&acked));
            }
        });
    }
}

#[test]
fn a_lost_index_is_rebuilt_from_the_whole_journal() {
    DirectedTest::seed(0x1057).set(small_segments).run(|t| async move {
        let (log, acked) = filled(&t, 100).await;
        let read = restart(&t, 1, Fault::LoseIndex).await;
        assert!(read > 100 * u64::from(RECORD), "{read} bytes");
        let _reconnect = t.read(1, &"other".into()).await;
        assert_eq!(t.read(1, &log).await, Ok(acked));
        assert_eq!(t.snapshots(1), 0);
    });
}

/// Flips a bit in the body of the first append in a segment.
fn corrupt(t: &TestCluster, node: usize, segment: u64) {
    t.allow_majority_damage();
    assert!(t.disk(node).rot(&format!("journal/{segment:016x}.seg"), 4000, 3));
}

#[test]
fn a_read_repairs_a_skipped_segment() {
    DirectedTest::seed(0x4ead).set(small_segments).run(|t| async move {
        let (log, acked) = filled(&t, 100).await;
        corrupt(&t, 1, 2);
        restart(&t, 1, Fault::PowerLoss).await;
        assert_eq!(t.integrity(1).repaired, 0);
        assert_eq!(t.read(1, &log).await, Ok(acked));
        assert_eq!(t.integrity(1).repaired, 1);
    });
}

/// A pass takes about a minute, and no run of the node lasts a quarter of that.
#[test]
fn the_scrubber_reaches_every_segment_of_a_node_that_restarts_often() {
    let slow_scrub = |shape: &mut Shape| shape.config.journal.scrub_rate = 16 << 10;
    let test = DirectedTest::seed(0x5c4b).set(small_segments).set(slow_scrub);
    test.run(|t| async move {
        let (log, acked) = filled(&t, 100).await;
        restart(&t, 1, Fault::Crash).await;
        corrupt(&t, 1, 7);
        let mut restarts = 0;
        while t.integrity(1).repaired == 0 {
            restarts += 1;
            assert!(restarts < 30, "the corrupt record is never found");
            restart(&t, 1, Fault::Crash).await;
            t.pass_ms(8000).await;
        }
        t.inject(Fault::Isolate(t.at(1)));
        assert_eq!(t.read_locally(1, &log).await, Ok(acked));
    });
}

async fn get(t: &TestCluster, node: usize, path: &str) -> Option<Response<Bytes>> {
    let request = Request::get(format!("http://{}{path}", t.authority(node))).body(Full::new(Bytes::new()));
    let client = Client::default();
    let response = client.call(request.expect("a valid request"), Duration::from_secs(20));
    response.await.ok()
}

#[test]
fn a_recovering_node_is_alive_but_not_ready() {
    let test = DirectedTest::seed(0xa11e).set(small_segments).set(never_flushed);
    test.run(|t| async move {
        let (log, acked) = filled(&t, 100).await;
        t.inject(Fault::PowerLoss(t.at(1)));
        t.inject_written("slow-disk n2 by 300ms");
        t.inject(Fault::Restart(t.at(1)));
        while get(&t, 1, "/healthz").await.is_none() {
            t.pass_ms(100).await;
        }
        for (path, status) in [
            ("/healthz", 200),
            ("/readyz/local", 503),
            ("/readyz/serving", 503),
            ("/readyz/cluster", 503),
            ("/v1/stream/log", 503),
        ] {
            let response = get(&t, 1, path).await.expect("a response");
            assert_eq!(response.status(), status, "{path}");
            assert!(!t.runs(1), "{path}: the recovery has ended");
        }
        t.heal().await;
        assert_eq!(t.read(1, &log).await, Ok(acked));
    });
}

#[test]
fn a_request_waits_for_a_short_recovery() {
    DirectedTest::seed(0x3a17).set(single).run(|t| async move {
        t.create("log").await;
        t.inject(Fault::Crash(t.at(0)));
        t.inject_written("slow-disk n1 by 50ms");
        t.inject(Fault::Restart(t.at(0)));
        while get(&t, 0, "/healthz").await.is_none() {
            t.pass_ms(10).await;
        }
        assert!(!t.runs(0), "the recovery has ended");
        assert_eq!(get(&t, 0, "/v1/stream/log").await.expect("a response").status(), 200);
    });
}

#[test]
fn appends_resume_when_a_full_node_restarts_with_free_space() {
    DirectedTest::seed(0xf011).run(|t| async move {
        let log = t.create("log").await;
        let leader = t.leader();
        let (full, down) = ((leader + 1) % 3, (leader + 2) % 3);
        let target = t.at(full);
        t.inject(Fault::FillDisk { target, free_mib: 100 });
        t.inject(Fault::Crash(t.at(down)));
        t.pass_ms(12_000).await;
        let rejected = Ending::Refused(Refusal::Unavailable {
            code: "disk_full".into(),
        });
        assert_eq!(t.append(leader, &log, &t.record()).await, rejected);

        for fault in [Fault::Crash, Fault::MendDisk, Fault::Restart] {
            t.inject(fault(t.at(full)));
        }
        // The last notice of the full disk expires in 3 to 4 s.
        t.pass_ms(2500).await;
        t.stores(leader, &log).await;
    });
}
