//! Directed tests of guarantees, each under the fault that endangers it.

use std::time::Duration;

use futures_util::future::{join, join_all};
use jepsen::history::{Answer, Append, Ending, Refusal, Stored};
use node::ids::GroupId;
use node::stream::StreamName;
use scenarios::actor::request;
use scenarios::directed::DirectedTest;
use sim::cluster::{Exemption, Shape};
use sim::fault::{Fault, Target};

fn stored(ending: &Ending) -> Option<Stored> {
    match ending {
        Ending::Done(Answer::Appended { stored, .. }) => Some(*stored),
        _ => None,
    }
}

/// The append commits, its answer is lost, and the producer retries.
#[test]
fn a_retry_after_a_lost_answer_stores_once() {
    DirectedTest::seed(0x5107).run(|t| async move {
        let log = t.create("log").await;
        let append = t.produced("p", 0, 0);
        let leader = t.leader();

        t.inject(Fault::Mute(t.at(leader)));
        assert!(matches!(t.append(leader, &log, &append).await, Ending::Unknown(_)));
        t.heal().await;

        assert_eq!(stored(&t.append(leader, &log, &append).await), Some(Stored::Before(0)));
        assert_eq!(t.read(0, &log).await, Ok(Vec::from_iter(append.tag)));
    });
}

/// The leader commits creates and a close, but its responses to the forwarding node are lost.
#[test]
fn a_repeated_create_or_close_gets_its_original_response() {
    DirectedTest::seed(0xc105e).run(|t| async move {
        let (leader, other) = (t.leader(), (t.leader() + 1) % 3);
        let send = |method: &str, name: &str, closes: &str| {
            let headers = [("content-type", "text/plain"), ("stream-closed", closes)];
            t.succeed(other, request(&format!("{method} /v1/stream/{name}"), &headers, "a"))
        };
        send("PUT", "open", "false").await;
        t.pass_ms(600).await;
        let (from, to) = (t.at(leader), t.at(other));
        t.inject(Fault::OneWay { from, to });
        let requests = [
            send("PUT", "new", "false"),
            send("PUT", "bucket/new", "false"),
            send("POST", "open", "true"),
        ];
        let crash = async {
            t.pass_ms(100).await;
            t.inject(Fault::PowerLoss(t.at(leader)));
            t.heal().await;
        };
        let (responses, ()) = join(join_all(requests), crash).await;
        let statuses: Vec<u16> = responses.iter().map(|response| response.status().as_u16()).collect();
        assert_eq!(statuses, [201, 201, 204]);
    });
}

/// The leader crashes with a producer's append in any state: unread, half written, or stored and unanswered. The node that forwarded it
/// doesn't know which, and retries at the next leader.
#[test]
fn a_producer_is_answered_though_the_leader_crashes_with_its_append() {
    // The next leader must be elected before the client's deadline.
    fn quick_elections(shape: &mut Shape) {
        let raft = &mut shape.config.raft;
        (raft.election_min, raft.election_max) = (Duration::from_millis(500), Duration::from_millis(800));
        raft.lease = Duration::from_millis(250);
    }
    for after_ms in 0..12 {
        let test = DirectedTest::seed(0xdead + after_ms).set(quick_elections);
        test.run(move |t| async move {
            let log = t.create("log").await;
            let leader = t.leader();
            let other = (leader + 1) % 3;
            // The forwarding node must know the stream to retry: it may have been recreated meanwhile.
            assert_eq!(t.read(other, &log).await, Ok(Vec::new()));
            if after_ms == 0 {
                t.inject(Fault::Freeze(t.at(leader)));
            }
            let append = t.produced("p", 0, 0);
            let crash = async {
                t.pass_ms(after_ms.max(1)).await;
                t.inject(Fault::Crash(t.at(leader)));
            };
            let (ending, ()) = join(t.append(other, &log, &append), crash).await;
            assert!(stored(&ending).is_some(), "{after_ms} ms: {ending:?}");
            t.heal().await;
            assert_eq!(t.read(leader, &log).await, Ok(Vec::from_iter(append.tag)));
        });
    }
}

/// The leader is partitioned from the others and doesn't know that it was replaced.
#[test]
fn a_replaced_leader_answers_no_stale_read() {
    DirectedTest::seed(0x57a1e).run(|t| async move {
        let log = t.create("log").await;
        let first = t.stores(0, &log).await;
        let old = t.leader();
        let other = (old + 1) % 3;

        t.inject(Fault::Isolate(t.at(old)));
        t.pass_ms(6000).await;
        let second = t.stores(other, &log).await;

        if let Ok(seen) = t.read(old, &log).await {
            assert_eq!(seen, [first, second]);
        }
        t.heal().await;
        t.assert_all_read(&log, &[first, second]).await;
    });
}

/// A partitioned leader takes an append that can never commit.
#[test]
fn an_append_without_a_majority_is_not_acknowledged() {
    DirectedTest::seed(0xa10e).run(|t| async move {
        let log = t.create("log").await;
        let old = t.leader();
        t.inject(Fault::Isolate(t.at(old)));
        let append = t.record();
        let ending = t.append(old, &log, &append).await;
        assert!(!matches!(ending, Ending::Done(_)), "{ending:?}");
        t.heal().await;
    });
}

/// All machines lose power just after the answer.
#[test]
fn acknowledged_appends_survive_a_power_loss_of_all_nodes() {
    DirectedTest::seed(0xda4c).run(|t| async move {
        let log = t.create("log").await;
        let mut acked = Vec::new();
        for round in 0..5 {
            acked.push(t.stores(round % 3, &log).await);
            t.inject(Fault::PowerLoss(Target::Everyone));
            t.pass_ms(200).await;
            t.heal().await;
            let seen = t.read((round + 1) % 3, &log).await;
            assert_eq!(seen.as_ref(), Ok(&acked), "after round {round}");
        }
    });
}

/// The state of a producer must be as durable as its records.
#[test]
fn a_retry_after_a_restart_of_all_nodes_stores_once() {
    DirectedTest::seed(0x4e57).run(|t| async move {
        let log = t.create("log").await;
        let append = t.produced("p", 3, 0);
        assert_eq!(stored(&t.append(0, &log, &append).await), Some(Stored::Now));
        for fault in [Fault::Crash, Fault::PowerLoss, Fault::Stop] {
            t.inject(fault(Target::Everyone));
            t.pass_ms(4000).await;
            t.heal().await;
            assert_eq!(stored(&t.append(1, &log, &append).await), Some(Stored::Before(0)));
            let stale = t.append(2, &log, &t.produced("p", 2, 0)).await;
            assert_eq!(stale, Ending::Refused(Refusal::Fenced { epoch: 3 }));
        }
        assert_eq!(t.read(2, &log).await.map(|seen| seen.len()), Ok(1));
    });
}

/// Short logs: a node that was down for a while needs a snapshot, which comes in many pieces.
fn short_logs(shape: &mut Shape) {
    shape.config.raft.snapshot_entries = 20;
    shape.config.raft.keep_entries = 5;
    shape.config.raft.snapshot_chunk = 4 << 10;
}

/// A follower crashes in the middle of a snapshot.
#[test]
fn an_interrupted_snapshot_resumes_where_it_was() {
    const ALL: u64 = 80 * (8 << 10);
    DirectedTest::seed(0x4a1f).set(short_logs).run(|t| async move {
        let log = t.create("log").await;
        let away = (t.leader() + 1) % 3;
        t.inject(Fault::Crash(t.at(away)));
        for _ in 0..80 {
            t.stores_long(t.leader(), &log, 8 << 10).await;
            t.pass_ms(50).await;
        }
        t.inject_written(&format!("slow-link n{} by 50ms jitter 0ms", away + 1));
        t.inject(Fault::Restart(t.at(away)));
        for _ in 0..2000 {
            if t.snapshot_bytes(away) > ALL / 2 {
                break;
            }
            t.pass_ms(10).await;
        }
        let (before, whole) = (t.snapshot_bytes(away), t.snapshots(away));
        assert!(before > ALL / 2 && whole == 0, "{before} bytes, {whole} installed");

        t.inject(Fault::PowerLoss(t.at(away)));
        t.heal().await;
        assert!(t.snapshots(away) > 0);
        let after = t.snapshot_bytes(away);
        assert!(before + after < ALL + ALL / 8, "{before}, then {after}");
        assert_eq!(t.read(away, &log).await.map(|seen| seen.len()), Ok(80));
    });
}

/// A follower needs a snapshot, and then becomes leader.
#[test]
fn a_leader_that_installed_a_snapshot_knows_the_producers() {
    DirectedTest::seed(0x54a9).set(short_logs).run(|t| async move {
        let log = t.create("log").await;
        let away = (t.leader() + 1) % 3;
        t.inject(Fault::Crash(t.at(away)));
        let append = t.produced("p", 0, 0);
        assert_eq!(stored(&t.append(t.leader(), &log, &append).await), Some(Stored::Now));
        // Slowly: the log keeps what the index has not flushed, and then no snapshot is needed.
        for _ in 0..80 {
            t.stores(t.leader(), &log).await;
            t.pass_ms(50).await;
        }
        t.heal().await;
        assert!(t.snapshots(away) > 0, "it needed no snapshot");

        // Crashes the leader until this node leads.
        for _ in 0..10 {
            if t.leader() == away {
                break;
            }
            t.inject(Fault::Crash(t.at(t.leader())));
            t.pass_ms(5000).await;
            t.heal().await;
        }
        assert_eq!(t.leader(), away);
        let retry = t.append(away, &log, &append).await;
        assert_eq!(stored(&retry), Some(Stored::Before(0)));
        assert_eq!(t.read(away, &log).await.map(|seen| seen.len()), Ok(81));
    });
}

/// The end of a stream is as durable as its records, and the same on every node.
#[test]
fn a_closed_stream_stays_closed_after_a_restart_of_all_nodes() {
    DirectedTest::seed(0xc105).run(|t| async move {
        let log = t.create("log").await;
        t.stores(0, &log).await;
        let close = Append {
            close: true,
            ..Append::default()
        };
        assert!(matches!(t.append(0, &log, &close).await, Ending::Done(_)));
        t.inject(Fault::PowerLoss(Target::Everyone));
        t.pass_ms(300).await;
        t.heal().await;
        for node in 0..t.nodes() {
            let refused = t.append(node, &log, &t.record()).await;
            assert!(
                matches!(refused, Ending::Refused(Refusal::Closed { .. })),
                "{refused:?}"
            );
        }
    });
}

/// A retried sync can report success for lost data, so the node ends. The others have the data.
#[test]
fn a_failed_sync_ends_the_node_and_loses_nothing() {
    DirectedTest::seed(0xf51c).run(|t| async move {
        let log = t.create("log").await;
        let mut acked = vec![t.stores(0, &log).await];
        let failing = t.leader();
        let target = t.at(failing);
        t.inject(Fault::FailSync { target, once: true });
        let append = t.record();
        let appending = {
            let (t, log, append) = (t.clone(), log.clone(), append.clone());
            net::rt::spawn("appends", async move { t.append(failing, &log, &append).await })
        };
        t.pass_ms(300).await;
        assert!(!t.runs(failing), "it still runs after a failed sync");
        let words = t.exit_reasons();
        let incarnation = format!("n{} incarnation 1: ", failing + 1);
        assert!(
            matches!(&words[..], [only] if only.starts_with(&incarnation) && only.contains("could not sync")),
            "{words:?}"
        );
        let ending = appending.await.expect("it is not aborted");
        t.pass_ms(6000).await;
        t.heal().await;
        assert_eq!(t.exit_reasons(), words, "it ended again after its restart");
        acked.push(t.stores(1, &log).await);
        let seen = t.read(2, &log).await.expect("the cluster is healthy");
        let tag = append.tag.expect("it is a record");
        let certain: Vec<_> = seen.iter().copied().filter(|seen| *seen != tag).collect();
        assert_eq!(certain, acked);
        assert!(
            !matches!(ending, Ending::Done(_)) || seen.contains(&tag),
            "an acknowledged append is missing"
        );
    });
}

/// A bit of a follower's journal flips while it is down. It repairs the record when it starts, and all three nodes serve everything.
#[test]
fn a_node_with_bit_rot_repairs_it_and_serves_everything() {
    // The follower may crash before it flushes its index. Then the copy of an entry must come from another node's log.
    let keep_logs = |shape: &mut Shape| shape.config.raft.keep_entries = shape.config.raft.snapshot_entries;
    for seed in 0..4 {
        DirectedTest::seed(0x4071 + seed).set(keep_logs).run(|t| async move {
            let log = t.create("log").await;
            let leader = t.leader();
            let (damaged, other) = ((leader + 1) % 3, (leader + 2) % 3);
            // Enough that there are records before the end, where a bit may flip.
            let mut acked = t.stores_many(leader, &log, 100).await;
            t.inject(Fault::Crash(t.at(damaged)));
            t.pass_ms(200).await;
            t.inject(Fault::RotBit(t.at(damaged)));
            t.inject(Fault::Restart(t.at(damaged)));
            for _ in 0..6 {
                t.pass_ms(1000).await;
                for node in [leader, other] {
                    acked.push(t.stores(node, &log).await);
                    assert_eq!(t.read(node, &log).await.as_ref(), Ok(&acked));
                }
            }
            assert_eq!(t.read(damaged, &log).await.as_ref(), Ok(&acked));
            assert_eq!(t.exit_reasons(), [""; 0]);
            let integrity = t.integrity(damaged);
            assert_eq!((integrity.found, integrity.corrupt), (1, 0));
        });
    }
}

/// Also after a node was down, and returned without any group to lead.
#[test]
fn leaders_are_balanced_over_the_nodes() {
    for seed in 0..3 {
        let test = DirectedTest::seed(0xba1a + seed).set(|shape| shape.groups = 9);
        test.run(|t| async move {
            t.pass_ms(30_000).await;
            assert_eq!(t.led(), [3, 3, 3]);

            t.inject(Fault::Crash(Target::node(2)));
            t.pass_ms(10_000).await;
            let led = t.led();
            assert_eq!((led[1], led[0] + led[2]), (0, 9), "the others lead all groups");
            t.inject(Fault::Restart(Target::node(2)));
            t.pass_ms(30_000).await;
            assert_eq!(t.led(), [3, 3, 3]);
        });
    }
}

/// A client that does not read its response keeps a stopping node running. Leader balancing must not give it a group meanwhile. A group
/// that it gets all the same must be transferred again before it exits.
#[test]
fn a_stopping_node_that_a_client_keeps_running_does_not_exit_as_a_leader() {
    let shape = |shape: &mut Shape| {
        shape.groups = 3;
        shape.config.server.drain = Duration::from_secs(60);
        shape.config.http.stall_timeout = Duration::from_secs(60);
    };
    DirectedTest::seed(0x5709).set(shape).run(|t| async move {
        const STOPPING: usize = 0;
        let log = t.create("log").await;
        for _ in 0..4 {
            t.stores_long(STOPPING, &log, 256 << 10).await;
        }
        t.pass_ms(15_000).await;
        assert_eq!(t.led(), [1, 1, 1]);
        let client = t.begin_read(STOPPING, "/v1/stream/log?offset=-1").await;

        t.inject(Fault::Stop(t.at(STOPPING)));
        t.pass_ms(1000).await;
        for _ in 0..1500 {
            assert_eq!(t.led()[STOPPING], 0, "it was given a group");
            t.pass_ms(10).await;
        }

        let stopping = t.node(STOPPING).expect("the client keeps it running");
        let group = stopping.groups().status().remove(0);
        let leader = t.node(t.leader()).expect("the leader runs");
        leader.groups().transfer_leader(group.group, stopping.member_id()).await;
        for _ in 0..1000 {
            if t.led()[STOPPING] > 0 {
                break;
            }
            t.pass_ms(1).await;
        }
        assert_eq!(t.leader(), STOPPING, "the transfer failed");
        t.pass_ms(1000).await;
        assert!(t.runs(STOPPING));
        assert_eq!(t.led()[STOPPING], 0, "it kept the group");

        drop(client);
        // Less than an election timeout: no group can have replaced a leader that exited.
        t.pass_ms(900).await;
        assert!(!t.runs(STOPPING), "it still runs without a client");
        assert_eq!(t.led().iter().sum::<usize>(), 3, "it exited as a leader");
    });
}

/// A leader is frozen while answers to its requests are on the way. When it resumes, another node leads. The old answers must not count
/// for new requests: they would renew its lease.
#[test]
fn a_leader_that_was_frozen_answers_no_stale_read() {
    for seed in 0..48 {
        DirectedTest::seed(0xf0e5 + seed).run(move |t| async move {
            let log = t.create("log").await;
            let old = t.leader();
            let other = (old + 1) % 3;
            // Slow links: many answers are on the way at any time.
            t.inject_written(&format!("slow-link n{} to n1,n2,n3 by 15ms jitter 15ms", old + 1));
            let writers = [(); 6].map(|()| {
                let (t, log) = (t.clone(), log.clone());
                net::rt::spawn("appends", async move {
                    for _ in 0..8 {
                        t.append(old, &log, &t.record()).await;
                    }
                })
            });
            t.pass_ms(100 + 7 * (seed % 24)).await;
            t.inject(Fault::Freeze(t.at(old)));
            t.pass_ms(200).await;
            if seed < 24 {
                // It then finds the old responses, but no message of its successor.
                t.inject(Fault::Isolate(t.at(old)));
            }
            t.pass_ms(4800).await;
            let newest = t.stores(other, &log).await;
            let readers = [(); 4].map(|()| {
                let (t, log) = (t.clone(), log.clone());
                net::rt::spawn("reads", async move { t.read(old, &log).await })
            });
            t.pass_ms(100).await;
            t.inject(Fault::Thaw(t.at(old)));
            for reader in readers {
                if let Ok(seen) = reader.await.expect("it is not aborted") {
                    assert!(seen.contains(&newest), "seed {seed}: an acknowledged append is missing");
                }
            }
            for writer in writers {
                writer.await.expect("it is not aborted");
            }
        });
    }
}

/// Between two backups, a busy group appends far more than its log usually keeps. The log is kept until it is backed up; otherwise each
/// backup would be a full one.
#[test]
fn a_busy_group_is_backed_up_incrementally() {
    let shape = |shape: &mut Shape| {
        *shape = Shape::of(3, 1).with_cold();
        shape.config.raft.keep_entries = 10;
        shape.config.index.flush_interval = Duration::from_millis(200);
        let cold = &mut shape.config.cold;
        cold.record_every = Duration::from_secs(1);
        // No tiering, and no garbage collection of backups.
        (cold.hot_age, cold.grace) = (Duration::from_secs(3600), Duration::from_secs(3600));
    };
    DirectedTest::seed(0xb5e).set(shape).run(|t| async move {
        let log = t.create("log").await;
        let (mut acked, writer) = (Vec::new(), t.leader());
        // The first full backup, and another if the log was purged before it.
        t.pass_ms(3000).await;
        let before = t.full_backups();
        assert!(before > 0, "the group has no backup");
        for _ in 0..400 {
            acked.push(t.stores(writer, &log).await);
            t.pass_ms(10).await;
        }
        t.pass_ms(2000).await;
        assert_eq!(t.full_backups(), before, "there was another full backup");
        assert_eq!(t.read(writer, &log).await.expect("the cluster is healthy"), acked);
    });
}

/// Bodies of any size are uploaded before their log entries. During an outage of the object store, one append waits for it, and the next
/// ones go through the log.
#[test]
fn bodies_go_through_the_log_during_an_outage_of_the_object_store() {
    let shape = |shape: &mut Shape| {
        *shape = shape.clone().with_cold();
        shape.config.cold.reference = 1;
        // No other uploads.
        shape.config.cold.hot_age = Duration::from_secs(3600);
        shape.config.cold.record_every = Duration::ZERO;
    };
    DirectedTest::seed(0xb0d1e5).set(shape).run(|t| async move {
        let log = t.create("log").await;
        // The nodes verify the object store first.
        t.pass_ms(3000).await;
        let mut acked = vec![t.stores(t.leader(), &log).await];
        assert_eq!(t.data_objects(), 1, "its body was not uploaded");
        t.inject(Fault::ColdOut);
        acked.extend(t.stores_many(t.leader(), &log, 3).await);
        assert_eq!(t.data_objects(), 1, "during the outage");
        t.heal().await;
        // The node retries the object store only after a while.
        t.pass_ms(6000).await;
        acked.push(t.stores(t.leader(), &log).await);
        assert_eq!(t.data_objects(), 2);
        t.assert_all_read(&log, &acked).await;
        t.object_store_in_order().await;
    });
}

/// As the leader or as a follower.
#[test]
fn an_isolated_node_serves_local_reads_but_is_not_up_to_date() {
    for after_leader in 0..2 {
        DirectedTest::seed(0x57a1e).run(move |t| async move {
            let log = t.create("log").await;
            let node = (t.leader() + after_leader) % 3;
            let first = t.stores(node, &log).await;
            assert_eq!(t.read(node, &log).await, Ok(vec![first]));
            assert!(t.claims_up_to_date(node, &log).await);

            t.inject(Fault::Isolate(t.at(node)));
            t.pass_ms(2000).await;
            assert!(!t.claims_up_to_date(node, &log).await);
            t.pass_ms(4000).await;
            t.stores((node + 1) % 3, &log).await;
            assert_eq!(t.read_locally(node, &log).await, Ok(vec![first]));
            assert!(!t.claims_up_to_date(node, &log).await);

            t.heal().await;
            t.pass_ms(2000).await;
            for node in 0..t.nodes() {
                assert!(t.claims_up_to_date(node, &log).await, "node {node}");
            }
        });
    }
}

#[test]
fn an_idle_sole_voter_is_up_to_date() {
    DirectedTest::seed(0x57a1e).shaped(Shape::of(1, 1)).run(|t| async move {
        let log = t.create("log").await;
        t.pass_ms(10_000).await;
        assert!(t.claims_up_to_date(0, &log).await);
    });
}

/// Each small append lies between two bodies that were uploaded directly. They must not take one `cold.hot_age` each.
#[test]
fn data_between_uploaded_appends_is_tiered_together() {
    is_tiered_within_one_age(|shape| shape.config.cold.reference = 1000);
}

/// The stream is below `cold.hot_stream`, and fills several objects. They must not take one `cold.hot_age` each.
#[test]
fn data_for_several_objects_is_tiered_together() {
    is_tiered_within_one_age(|shape| {
        shape.config.cold.reference = 0;
        shape.config.cold.object = 4 << 10;
    });
}

/// Alternates short and long appends, and expects none of them in the journal once they are due.
fn is_tiered_within_one_age(configure: fn(&mut Shape)) {
    let test = DirectedTest::seed(0x9a9).shaped(Shape::of(3, 1).with_cold());
    test.set(configure).run(|t| async move {
        let log = t.create("log").await;
        let mut acked = Vec::new();
        for _ in 0..6 {
            acked.push(t.stores(0, &log).await);
            acked.push(t.stores_long(0, &log, 5000).await);
        }
        t.pass_ms(4000).await;
        let node = t.node(t.leader()).expect("it runs");
        let view = node.groups().view(GroupId(0));
        let row = view.row(&StreamName::flat(&log).unwrap()).unwrap().expect("it exists");
        assert_eq!(view.hot_chunks(row.incarnation, u64::MAX).unwrap().len(), 0);
        assert_eq!(t.read(1, &log).await, Ok(acked));
    });
}

/// The journal exceeds `cold.hot_group` and shrinks again while the operator waits. Seed 8309 of `swarm` reported that.
#[test]
fn a_burst_of_appends_may_cause_young_data_to_be_tiered() {
    let shape = |shape: &mut Shape| {
        *shape = Shape::of(3, 1).with_cold();
        shape.config.cold.hot_age = Duration::from_secs(5);
        shape.config.cold.hot_group = 512 << 10;
    };
    DirectedTest::seed(8309).set(shape).run(|t| async move {
        let log = t.create("log").await;
        let burst = async {
            t.pass_ms(600).await;
            for _ in 0..20 {
                t.stores_long(t.leader(), &log, 32 << 10).await;
            }
        };
        join(t.carry_out("exceed-tiering-limits"), burst).await;
        assert!(t.was_exempt(Exemption::TieringOfLargeJournal));
    });
}
