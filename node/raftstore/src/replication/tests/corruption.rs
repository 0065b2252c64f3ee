//! A journal or an index that is corrupt, or does not match the other. Nothing wrong is applied or served.

use futures_util::stream::{self, StreamExt};
use node_model::stream::{ObjectId, Tiered, TieredRun};
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftStateMachine};
use openraft::{RaftNetworkV2, entry::RaftEntry, network::RPCOption};

use super::one_node::{maintain_until, single_node, single_node_with};
use super::three_nodes::Three;
use super::tiering::{first_object, store};
use super::*;
use crate::keys::{Chunk, Key, KeyRange, Location, ObjectLocation};
use crate::replication::{
    applier::Applier,
    log::reader::LogReader,
    read::chunks::{Division, OnCorruption},
    snapshot::incoming::IncomingSnapshot,
    state_machine::{apply::tests::with_log_async, position::meta_of},
    transport::client::PeerClient,
};

const GROUP: GroupId = GroupId(0);

#[test]
fn a_node_does_not_start_with_corrupt_data_that_has_no_copy() {
    run(async {
        let (node, groups) = single_node().await;
        for command in [create("a", b"corrupted"), append("a", b"intact")] {
            must_store(&groups, GROUP, command).await;
        }
        let Location::Journal(position) = located_chunk(&groups, "a", 0).chunk.location else {
            panic!("it is not tiered")
        };
        node.stop(groups, false).await;
        let segment = node.disk.list("journal").await.unwrap().remove(0);
        let file = node.disk.open(&format!("journal/{segment}")).await.unwrap();
        file.write_at(position.offset, vec!["garbage".into()]).await.unwrap();
        let started = node.try_start().await;
        assert!(started.as_ref().is_err_and(StartError::is_damage));
        assert_fails(started, "no other node can provide a copy");
    });
}

#[test]
fn an_entry_that_cannot_be_repaired_pauses_the_replication_to_a_follower() {
    run(async {
        let (node, groups) = single_node().await;
        must_store(&groups, GROUP, create("a", b"")).await;
        // After a restart, the entry is not in memory.
        node.stop(groups, false).await;
        let groups = node.start().await;
        // Otherwise the repair would purge it.
        groups.shutdown().await;
        let group = groups.group(GROUP);
        let log = &group.machine.log;
        let index = groups.view(GROUP).row(&name("a")).unwrap().unwrap().incarnation;
        let mut reader = LogReader::new(log.clone());
        let previous = reader.read(index - 1, index, 1).await.unwrap()[0].log_id;
        let position = log.state().slot(index).unwrap().location.position;
        let segment = format!("journal/{:016x}.seg", position.segment);
        let file = node.disk.open(&segment).await.unwrap();
        file.write_at(position.offset, vec!["garbage".into()]).await.unwrap();

        // An error would stop openraft.
        let entries = reader.limited_get_log_entries(index, index + 1).await.unwrap();
        assert!(entries.is_empty());
        let request = wire::AppendRequest {
            vote: types::Vote::new_committed(1, node.id),
            prev_log_id: Some(previous),
            entries,
            leader_commit: None,
        };
        let mut client = PeerClient {
            network: group.network.clone(),
            target: MemberId(2),
            is_urgent: false,
        };
        let sending = client.stream_append(stream::iter([request]), RPCOption::new(Duration::ZERO));
        let response = sending.await.unwrap().next().await.unwrap();
        assert_fails(response, "cannot read the follower's next entries");
    });
}

#[test]
fn a_stopped_node_with_a_later_index_layout_is_not_read() {
    let (index, mut batch) = (LossyIndex::new(), Batch::default());
    batch.put(Key::Version.encode(), Bytes::from_static(&[99]));
    index.write(batch).unwrap();
    let opened = run(StoppedNode::open(Arc::new(MemoryDisk::new()), index, [7; 16], 1));
    assert!(matches!(opened, Err(StartError::Layout { found: 99 })));
}

#[test]
fn a_scan_that_fails_or_returns_a_foreign_row_is_an_error() {
    let index = LossyIndex::new();
    with_log_async(index.clone(), &[create("a", b"data")], async |machine, entries| {
        machine.apply(entries).unwrap();
        let view = GroupView {
            machine: machine.clone(),
        };
        let foreign = || Ok(vec![(Key::Version.encode(), Bytes::new())]);
        let replace = |page| *index.next_scan.lock().unwrap() = Some(page);
        for (page, expected) in [
            (Err(io::Error::other("unreadable")), "unreadable"),
            (foreign(), "in the chunk range"),
        ] {
            replace(page);
            assert_fails(view.append_end(0, Offset(0)), expected);
        }
        let KeyRange { from, to } = KeyRange::all_chunks(GROUP, 0);
        let (_, chunk) = index.scan(&from, &to, 1).unwrap().remove(0);
        replace(Ok(vec![(Key::Version.encode(), chunk)]));
        // Of a stream that is not in the tail cache.
        assert_fails(view.read(1, Offset(0), Offset(4)).await, "in the chunk range");
        replace(foreign());
        assert_fails(machine.due_streams(None, 1 << 40, 1), "in the deadline range");

        replace(Err(io::Error::other("unreadable")));
        let mut chunks = machine.rows_of(0).chunks(KeyRange::all_chunks(GROUP, 0), 1);
        assert_fails(chunks.next().unwrap(), "unreadable");
        assert!(chunks.next().is_none(), "an error ends the iteration");
    });
}

#[test]
fn an_entry_is_neither_stored_nor_applied_out_of_order() {
    with_log_async(
        LossyIndex::new(),
        &[create("a", b"one"), append("a", b"two")],
        async |machine, entries| {
            let (mut log, blank) = (machine.log.clone(), |index| {
                types::Entry::new_blank(types::log_id(1, index))
            });
            assert_fails(machine.apply(&entries[1..]), "expected index 0");
            assert_fails(log.append([blank(3)], IOFlushed::noop()).await, "cannot append entry");
            log.save_committed(Some(entries[1].log_id)).await.unwrap();
            assert_fails(
                log.truncate_after(Some(entries[0].log_id)).await,
                "entries below 2 are committed",
            );
            assert_eq!(log.state().last(), Some(entries[1].log_id));

            machine.apply(entries).unwrap();
            let (meta, body) = append("a", b"three").encode();
            let unlogged = types::Entry::new(
                types::log_id(1, 2),
                types::Payload::Normal(types::Envelope { meta, body }),
            );
            assert_fails(
                machine.apply(&[unlogged]),
                "the body of entry 2 is missing from the log",
            );
        },
    );
}

#[test]
fn only_the_announced_raft_snapshot_is_installed_and_a_released_replica_applies_nothing() {
    with_log_async(
        LossyIndex::new(),
        &[create("a", b"one"), append("a", b"two")],
        async |machine, entries| {
            machine.apply(&entries[..1]).unwrap();
            let position = machine.state().position().clone();
            let empty = || IncomingSnapshot::released(machine, position.clone());
            assert_fails(machine.install(empty(), &Default::default()), "does not match");
            assert!(!machine.is_released());

            machine.install(empty(), &meta_of(&position)).unwrap();
            let mut applier = Applier {
                machine: machine.clone(),
                fatal: Arc::default(),
            };
            let applied = applier
                .apply(futures_util::stream::iter([Ok((entries[1].clone(), None))]))
                .await;
            assert_fails(applied, "a released replica");
            assert!(applier.fatal.reason().is_some());
        },
    );
}

#[test]
fn a_tiered_run_that_does_not_match_the_chunks_stops_the_node() {
    for (start, len, expected) in [(1, 3, "inside a local chunk"), (0, 3, "inside a local chunk")] {
        run(async {
            let (_node, groups) = single_node_with(|node| node.cold = Some(store())).await;
            must_store(&groups, GROUP, create("a", b"data")).await;
            let incarnation = groups.view(GROUP).row(&name("a")).unwrap().unwrap().incarnation;
            let runs = vec![TieredRun {
                incarnation,
                start: Offset(start),
                len,
                at: 0,
                crc32c: 0,
                frame_len: None,
            }];
            let object = first_object(&groups);
            let tiered = Op::Tiered(Tiered { object, bytes: 5, runs });
            let command = Command::new(Tiered::placeholder_stream(), tiered, Bytes::new());
            let _proposal = groups.submit(GROUP, &command, soon()).await.unwrap();
            assert!(groups.fatal().await.contains(expected));
            assert_eq!(content(&groups, GROUP, "a").await.unwrap(), b"data");
            groups.shutdown().await;
        });
    }
}

#[test]
fn a_chunk_in_a_freed_segment_is_gone_and_one_in_a_missing_object_store_is_unreadable() {
    run(async {
        let (node, groups) = single_node().await;
        must_store(&groups, GROUP, create("a", b"")).await;
        for _ in 0..60 {
            must_store(&groups, GROUP, append("a", &[7; 8 << 10])).await;
        }
        let view = groups.view(GROUP);
        let LocatedChunk { end, chunk, .. } = located_chunk(&groups, "a", 20);
        let Location::Journal(position) = chunk.location else {
            panic!("{chunk:?}")
        };
        groups.propose(GROUP, delete("a"), soon()).await.unwrap();
        let is_freed = || {
            groups
                .journal()
                .segments()
                .iter()
                .all(|segment| segment.id != position.segment)
        };
        maintain_until(&groups, "the segment is freed", is_freed).await;

        let location = Location::Cold(ObjectLocation {
            object: ObjectId { term: 1, sequence: 0 },
            offset: 0,
            frame_len: None,
        });
        let cold = Chunk {
            location,
            ..chunk.clone()
        };
        for (incarnation, chunk, expected) in [(1000, chunk, "has been deleted"), (1001, cold, "set `cold.backend`")] {
            let (mut batch, from) = (Batch::default(), Offset(end.0 - 1));
            batch.put(KeyRange::chunks_from(GROUP, 0, incarnation, from).from, chunk.encode());
            node.index.write(batch).unwrap();
            assert_fails(view.read(incarnation, from, end).await, expected);
        }
        groups.shutdown().await;
    });
}

#[test]
fn a_directory_without_a_replica_rejects_requests_for_its_data() {
    let copies = Copies {
        directories: vec![BTreeMap::new()],
        ..Copies::default()
    };
    let response = run(copies.request(MemberId(0), Message::Repair, GROUP, Vec::new(), Duration::ZERO));
    assert!(response.as_ref().is_err_and(PeerError::is_rejection));
    assert_fails(response, "has no copy of group 0");
}

#[test]
fn a_scrub_restores_any_part_of_an_entry() {
    run(async {
        let three = Three::start().await;
        three.store(create("a", b"its body")).await;
        three.same_everywhere().await;
        let (node, groups) = (&three.nodes[0], &three.groups[0]);
        let view = groups.view(GROUP);
        let index = view.row(&name("a")).unwrap().unwrap().incarnation;
        view.machine.log.wait_synced(index).await.unwrap();
        let location = view.machine.log.state().slot(index).unwrap().location;
        let (from, payload) = (location.extent().from, location.position.offset);
        let file = node
            .disk
            .open(&format!("journal/{:016x}.seg", from.segment))
            .await
            .unwrap();
        let record = async || {
            file.read_at(from.offset, (location.extent().end - from.offset) as usize)
                .await
                .unwrap()
        };
        let intact = record().await;
        // In the header of the record, in the command, and in its body.
        for (count, offset) in (1..).zip([from.offset, payload, payload + u64::from(location.payload_len) - 1]) {
            let inverted = !intact[(offset - from.offset) as usize];
            file.write_at(offset, vec![vec![inverted].into()]).await.unwrap();
            groups.scrub().await.unwrap();
            until("it is repaired", || groups.integrity().repaired == count).await;
            assert_eq!(record().await, intact, "byte {offset}");
        }
        three.shutdown().await;
    });
}

#[test]
fn the_corrupt_chunks_of_a_read_are_one_suspect_in_any_order() {
    for order in [[0, 1], [1, 0]] {
        let commands = [create("a", b"one"), create("b", b"two")];
        with_log_async(LossyIndex::new(), &commands, async |machine, entries| {
            machine.apply(entries).unwrap();
            let stored = machine.rows_of(0).chunks(KeyRange::all_chunks(GROUP, 0), 8);
            let chunks: Vec<Chunk> = stored
                .map(|row| Chunk {
                    crc32c: 0,
                    ..row.unwrap().1
                })
                .collect();
            let [Location::Journal(first), Location::Journal(last)] = [chunks[0].location, chunks[1].location] else {
                panic!("{chunks:?}")
            };
            let chunks = order.map(|place| (&chunks[place]).into());
            let read = machine.read_chunks_or(OnCorruption::Report, Division::Joined, &chunks);
            assert!(read.await.is_err());
            let [suspect] = machine.log.suspects.all()[..] else {
                panic!("there is one suspect")
            };
            assert_eq!((suspect.extent.from, suspect.extent.end), (first, last.offset + 3));
        });
    }
}
