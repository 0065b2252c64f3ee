//! Answers of followers: when they vote, and when they take no bytes.

use node_model::ids::{GroupId, MemberId};
use openraft::entry::RaftEntry;

use super::three_nodes::Three;
use super::*;
use crate::replication::adapter::shapes::Shaped;

/// Asks a node whether it would vote for node 9 with a log that is longer than all others.
async fn would_vote(groups: &Groups) -> bool {
    let (vote, last) = (types::Vote::new(1_000, MemberId(9)), types::log_id(1_000, 1_000));
    let ask = wire::VoteRequest::new(vote, Some(last));
    let payload = Bytes::from(wire::encode(&Shaped(ask), Vec::new()).concat());
    let answer = groups
        .respond(Message::PreVote, GroupId(0), payload)
        .await
        .expect("it answers");
    let answer: Shaped<wire::VoteResponse> = wire::decode_answer("answer", &answer.concat()).expect("it is understood");
    answer.0.vote_granted
}

/// The leader may serve reads for `raft.lease` after a heartbeat, which is at most half of `raft.election_min`.
#[test]
fn a_voter_that_heard_a_leader_votes_for_no_other_until_its_lease_has_expired() {
    run(async {
        let three = Three::start().await;
        three.store(create("a", b"")).await;
        let leader = three.leader(GroupId(0)).await;
        let place = (leader + 1) % 3;
        let voter = &three.groups[place];
        assert!(!would_vote(voter).await, "it hears the leader");
        // It must hear no new one.
        let others = (1..=3).map(MemberId).filter(|id| *id != three.nodes[place].id);
        three.network.cut.lock().unwrap().extend(others);
        let last_heard = voter.group(GroupId(0)).last_heard.get().expect("it was heard");
        while !would_vote(voter).await {
            assert!(last_heard.elapsed() < Duration::from_secs(20), "it votes again");
            rt::sleep(Duration::from_millis(1)).await;
        }
        let settings = &three.nodes[place].settings.raft;
        assert!(last_heard.elapsed() >= settings.election_min && settings.election_min >= settings.lease * 2);
        three.shutdown().await;
    });
}

#[test]
fn of_two_pre_votes_that_cross_only_one_is_granted() {
    run(async {
        let node = Node::new(5, &Arc::default());
        let groups = node.start().await;
        assert!(append(&groups, 1, vec![entry(1)]).await.is_ok());
        while !would_vote(&groups).await {
            rt::sleep(Duration::from_millis(50)).await;
        }
        let is_withheld = async |candidate, last_index| {
            let (vote, last) = (types::Vote::new(2, MemberId(candidate)), types::log_id(1, last_index));
            let payload = wire::encode(&Shaped(wire::VoteRequest::new(vote, Some(last))), Vec::new()).concat();
            groups
                .respond(Message::PreVote, GroupId(0), payload.into())
                .await
                .is_err()
        };
        assert!(!is_withheld(9, 0).await, "it has started no pre-vote");
        let own = &groups.group(GroupId(0)).pre_votes_until;
        own.note(rt::Instant::now() + Duration::from_secs(600));
        assert!(is_withheld(9, 0).await);
        assert!(!is_withheld(3, 0).await, "a lower id takes precedence");
        assert!(!is_withheld(9, 1).await, "so does a longer log");
        groups.shutdown().await;
    });
}

#[test]
fn a_follower_postpones_its_turn_for_a_pre_vote_that_may_succeed() {
    run(async {
        let node = Node::new(5, &Arc::default());
        let groups = node.start().await;
        assert!(append(&groups, 1, vec![entry(1)]).await.is_ok());
        let yields_until = &groups.group(GroupId(0)).yields_until;
        let without_log = wire::VoteRequest::new(types::Vote::new(2, MemberId(9)), None);
        let payload = wire::encode(&Shaped(without_log), Vec::new()).concat();
        let response = groups.respond(Message::PreVote, GroupId(0), payload.into()).await;
        assert!(response.is_ok());
        assert_eq!(yields_until.get(), None, "a shorter log cannot win");
        let before = rt::Instant::now();
        would_vote(&groups).await;
        assert!(yields_until.get() > Some(before));
        groups.shutdown().await;
    });
}

/// Sends entries as the leader of a term.
async fn append(groups: &Groups, term: u64, entries: Vec<types::Entry>) -> Result<Vec<Bytes>, NotExecuted> {
    let request = wire::AppendRequest {
        vote: types::Vote::new_committed(term, MemberId(2)),
        prev_log_id: None,
        entries,
        leader_commit: None,
    };
    let payload = wire::encode_append(&request).concat().into();
    groups.respond(Message::AppendEntries, GroupId(0), payload).await
}

fn entry(body_len: usize) -> types::Entry {
    let envelope = types::Envelope {
        meta: Bytes::from_static(b"m"),
        body: vec![b'b'; body_len].into(),
    };
    types::Entry::new(types::log_id(1, 0), types::Payload::Normal(envelope))
}

/// The leader counts the responses of a voter that has not received the group's members yet.
#[test]
fn a_restarted_replica_that_knows_no_members_keeps_its_promise() {
    run(async {
        let node = Node::new(1, &Arc::default());
        let groups = node.start().await;
        assert!(append(&groups, 1, Vec::new()).await.is_ok());
        let promised = groups.promised_until(GroupId(0));
        node.stop(groups, false).await;

        let groups = node.start().await;
        assert!(groups.promised_until(GroupId(0)) >= promised);
        groups.shutdown().await;
    });
}

/// A leader may have more space than its followers. They refuse entries that would fill their disks, but not heartbeats and votes.
#[test]
fn a_follower_with_a_nearly_full_disk_takes_no_bytes() {
    run(async {
        const MIB: u64 = 1 << 20;
        let mut node = Node::new(1, &Arc::default());
        node.disk = MemoryDisk::of_size(16 * MIB);
        let groups = node.start().await;
        let journal = groups.journal();
        journal.reserve_space(256 * MIB);
        let others = node.disk.create("others").await.unwrap();
        others.set_len(15 * MIB + MIB / 2).await.unwrap();
        journal.refresh_space().await.unwrap();
        let NotExecuted(refused) = append(&groups, 1, vec![entry(4)]).await.unwrap_err();
        assert!(refused.contains("nearly full"), "{refused}");
        assert!(append(&groups, 1, Vec::new()).await.is_ok());

        others.set_len(0).await.unwrap();
        journal.refresh_space().await.unwrap();
        assert!(append(&groups, 1, vec![entry(4)]).await.is_ok());
        groups.shutdown().await;
    });
}

#[test]
fn a_node_shuts_down_while_a_write_waits_for_room_on_the_disk() {
    run(async {
        const MIB: u64 = 1 << 20;
        let mut node = Node::new(1, &Arc::default());
        node.disk = MemoryDisk::of_size(16 * MIB);
        let groups = node.start().await;
        let others = node.disk.create("others").await.unwrap();
        let free = node.disk.space().await.unwrap().unwrap().free;
        others.set_len(free).await.unwrap();
        let send = |term, entries| {
            let groups = groups.clone();
            rt::spawn("append", async move { append(&groups, term, entries).await })
        };
        let waits = send(1, vec![entry(15 * MIB as usize)]);
        groups.journal().wait_until_full().await;
        // Its vote must be stored before anything else happens.
        drop(send(2, Vec::new()));
        rt::sleep(Duration::from_millis(100)).await;
        let ended = rt::timeout(Duration::from_secs(30), groups.shutdown()).await;
        assert!(ended.is_ok(), "it waits for room that is never freed");
        assert!(waits.await.unwrap().is_err(), "nothing was stored");
    });
}

/// The leader renews its lease with the response to a Raft snapshot, even if the follower did not need the snapshot.
#[test]
fn a_voter_that_declines_a_raft_snapshot_promises_its_vote_to_the_sender() {
    run(async {
        let three = Three::start().await;
        three.store(create("a", b"")).await;
        three.same_everywhere().await;
        let place = (three.leader(GroupId(0)).await + 1) % 3;
        let voter = &three.groups[place];
        let others = three
            .nodes
            .iter()
            .map(|node| node.id)
            .filter(|id| *id != three.nodes[place].id);
        three.network.cut.lock().unwrap().extend(others);
        let vote_is_free = || async {
            let began = Instant::now();
            while !would_vote(voter).await {
                assert!(began.elapsed() < Duration::from_secs(20), "it votes again");
                rt::sleep(Duration::from_millis(1)).await;
            }
        };
        vote_is_free().await;

        let machine = &voter.group(GroupId(0)).machine;
        let vote = machine.log.state().vote.expect("it follows a leader");
        let content = wire::PieceContent::Begin(machine.state().position().clone());
        let piece = wire::Piece {
            vote,
            id: 1,
            number: 0,
            content,
        };
        let sent = Instant::now();
        let payload = wire::encode(&piece, Vec::new()).concat().into();
        let reply = voter.respond(Message::SnapshotPiece, GroupId(0), payload).await;
        let reply = wire::decode_answer::<wire::PieceReply>("reply", &reply.expect("it responds").concat());
        assert_eq!(reply.expect("it is understood"), wire::PieceReply::Done(vote));
        let promised = three.nodes[place].settings.raft.election_min;
        // Allows for the resolution of the timestamp.
        let until = voter.promised_until(GroupId(0)) + Duration::from_micros(1);
        assert!(until >= sent + promised, "its election timer ignores the sender");
        vote_is_free().await;
        assert!(sent.elapsed() >= promised, "it would vote during the sender's lease");
        three.shutdown().await;
    });
}
