//! Resumed snapshots: bytes that the receiver has already are not sent again.

use node_model::ids::GroupId;
use storage::journal::{Position, RecordLocation};

use super::one_node::single_node;
use super::three_nodes::Three;
use super::*;
use crate::keys::{Chunk, Key, KeyRange, Location};

/// Appends in the snapshot.
const APPENDS: u64 = 60;

/// Bytes in each.
const BODY: u64 = 4500;

/// Bytes of pieces that may be under way when a node ends.
const UNDER_WAY: u64 = 50_000;

/// Pieces that a sender has in flight before it waits for a response.
const WINDOW: usize = 4;

fn body(number: u64) -> Vec<u8> {
    format!("{number:>8},").repeat(500).into_bytes()
}

/// Three nodes. One of them was stopped after so many appends, and the others have purged the entries that it lacks. Returns its place,
/// too.
async fn one_stopped_after(known: u64) -> (Three, usize) {
    let three = Three::start().await;
    three.store(create("a", b"")).await;
    for number in 0..known {
        three.store(append("a", &body(number))).await;
    }
    three.same_everywhere().await;
    let stopped = (three.leader(GroupId(0)).await + 1) % 3;
    let last = three.groups[stopped].status()[0].last_log.unwrap().index;
    three.nodes[stopped].stop(three.groups[stopped].clone(), false).await;
    for number in known..APPENDS {
        three.store(append("a", &body(number))).await;
    }
    three.purge_beyond(last, stopped).await;
    (three, stopped)
}

fn received(groups: &Groups) -> u64 {
    groups.status()[0].snapshot_bytes
}

/// Starts the stopped node, and lets half of the snapshot through. Returns how many bytes of the stream it received.
async fn receive_half(three: &mut Three, stopped: usize) -> u64 {
    let all = APPENDS * BODY;
    *three.network.snapshot_room.lock().unwrap() = Some(all as usize * 2 / 3);
    three.groups[stopped] = three.nodes[stopped].start().await;
    let groups = &three.groups[stopped];
    until("half of it is received", || received(groups) > all / 2).await;
    // The progress that a move reports.
    let incoming = groups.status()[0].incoming_bytes;
    assert!((all / 3..all).contains(&incoming), "{incoming} of {all}");
    // It keeps the transfers of other groups from expiring.
    assert!(groups.group(GroupId(0)).snapshots.pacing().last_piece.is_some());
    received(groups)
}

async fn check_complete(groups: &Groups) {
    until("the snapshot is installed", || groups.status()[0].snapshots == 1).await;
    until("no bytes are incoming", || groups.status()[0].incoming_bytes == 0).await;
    let expected = (0..APPENDS).flat_map(body).collect::<Vec<_>>();
    assert!(content(groups, GroupId(0), "a").await.unwrap() == expected);
    let view = groups.view(GroupId(0));
    assert_eq!(view.check_tier_accounting().unwrap(), None);
    assert!(view.machine.log.state().resumable.segments().is_empty());
    let [pins, ..] = view.machine.state().reservations();
    assert_eq!(pins, 0);
    // There are no rows of failed attempts.
    let generation = view.machine.state().generation();
    let (all, kept) = (
        KeyRange::group(GroupId(0)),
        KeyRange::generation(GroupId(0), generation),
    );
    for (from, to) in [(all.from, kept.from), (kept.to, all.to)] {
        assert!(view.machine.index.scan(&from, &to, 1).unwrap().is_empty());
    }
}

#[test]
fn after_a_crash_of_the_receiver_only_the_rest_is_sent() {
    run(async {
        let (mut three, stopped) = one_stopped_after(0).await;
        let first = receive_half(&mut three, stopped).await;
        three.nodes[stopped].stop(three.groups[stopped].clone(), true).await;
        *three.network.snapshot_room.lock().unwrap() = None;
        three.groups[stopped] = three.nodes[stopped].start().await;
        three.same_everywhere().await;
        let groups = &three.groups[stopped];
        let second = received(groups);
        assert!(first + second <= APPENDS * BODY + UNDER_WAY, "{first}, then {second}");
        check_complete(groups).await;

        // The snapshot is part of its own state now.
        three.nodes[stopped].stop(three.groups[stopped].clone(), true).await;
        three.groups[stopped] = three.nodes[stopped].start().await;
        three.same_everywhere().await;
        assert_eq!(received(&three.groups[stopped]), 0);
        let content = content(&three.groups[stopped], GroupId(0), "a").await.unwrap();
        assert_eq!(content.len() as u64, APPENDS * BODY);
        three.shutdown().await;
    });
}

#[test]
fn runs_are_found_in_segments_that_the_start_skips() {
    run(async {
        let (mut three, stopped) = one_stopped_after(0).await;
        let first = receive_half(&mut three, stopped).await;
        three.nodes[stopped].stop(three.groups[stopped].clone(), true).await;
        *three.network.snapshot_room.lock().unwrap() = None;
        three.nodes[stopped].settings.raft.keep_bytes = 20 << 10;
        three.groups[stopped] = three.nodes[stopped].start().await;
        three.same_everywhere().await;
        let second = received(&three.groups[stopped]);
        assert!(first + second <= APPENDS * BODY + UNDER_WAY, "{first}, then {second}");
        check_complete(&three.groups[stopped]).await;
        three.shutdown().await;
    });
}

#[test]
fn after_the_sender_is_lost_the_next_leader_sends_only_the_rest() {
    run(async {
        let (mut three, stopped) = one_stopped_after(0).await;
        receive_half(&mut three, stopped).await;
        until("the window is full", || three.network.widest_window() >= WINDOW).await;
        let sender = three.leader(GroupId(0)).await;
        three.network.cut.lock().unwrap().push(three.nodes[sender].id);
        *three.network.snapshot_room.lock().unwrap() = None;
        assert_ne!(three.leader(GroupId(0)).await, sender);
        let groups = &three.groups[stopped];
        check_complete(groups).await;
        let all = received(groups);
        assert!(all <= APPENDS * BODY + UNDER_WAY, "{all} in all");
        assert_eq!(three.network.widest_window(), WINDOW);
        three.network.cut.lock().unwrap().clear();
        three.same_everywhere().await;
        three.shutdown().await;
    });
}

#[test]
fn a_follower_with_most_of_the_history_is_sent_the_rest_and_damaged_bytes() {
    run(async {
        let (mut three, stopped) = one_stopped_after(40).await;
        // The row of one append refers to the bytes of another.
        let index = &three.nodes[stopped].index;
        let chunks = KeyRange::all_chunks(GroupId(0), 0);
        let rows = index.scan(&chunks.from, &chunks.to, 2).unwrap();
        let location = Chunk::decode(&rows[0].1).unwrap().location;
        assert!(matches!(
            (Key::decode(&rows[1].0).unwrap(), location),
            (Key::Chunk { .. }, Location::Journal(_))
        ));
        let wrong = Chunk {
            location,
            ..Chunk::decode(&rows[1].1).unwrap()
        };
        let mut batch = Batch::default();
        batch.put(rows[1].0.clone(), wrong.encode());
        index.write(batch).unwrap();

        three.groups[stopped] = three.nodes[stopped].start().await;
        three.same_everywhere().await;
        let (sent, lacking) = (received(&three.groups[stopped]), (APPENDS - 40 + 1) * BODY);
        assert!((lacking..=lacking + UNDER_WAY).contains(&sent), "{sent}");
        check_complete(&three.groups[stopped]).await;
        three.shutdown().await;
    });
}

#[test]
fn a_node_that_rejects_offers_is_sent_everything() {
    run(async {
        let (mut three, stopped) = one_stopped_after(40).await;
        three.network.no_offers.store(true, Ordering::Relaxed);
        three.groups[stopped] = three.nodes[stopped].start().await;
        three.same_everywhere().await;
        assert!(received(&three.groups[stopped]) >= APPENDS * BODY);
        check_complete(&three.groups[stopped]).await;
        three.shutdown().await;
    });
}

#[test]
fn bytes_of_an_unfinished_snapshot_are_freed_when_the_group_continues_by_its_log() {
    run(async {
        let (_node, groups) = single_node().await;
        let machine = groups.view(GroupId(0)).machine;
        let position = Position {
            segment: 1_000,
            offset: 64,
        };
        let placed = RecordLocation {
            position,
            payload_len: 5,
        };
        machine.log.state().resumable.add(7, 5, placed);
        assert!(machine.needs_segment(1_000));
        must_store(&groups, GroupId(0), create("a", b"on")).await;
        assert!(!machine.needs_segment(1_000));
        drop(machine);
        groups.shutdown().await;
    });
}
