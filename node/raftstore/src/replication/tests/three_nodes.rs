//! Groups on three nodes: leader changes, slow followers, snapshots.

use node_model::ids::{GroupId, MemberId};
use node_model::stream::{Publish, SnapshotOutcome};

use super::one_node::{maintain, maintain_until};
use super::*;
use crate::replication::adapter::shapes::Shaped;

pub(super) struct Three {
    pub(super) nodes: Vec<Node>,
    pub(super) groups: Vec<Groups>,
    pub(super) network: Arc<TestNetwork>,
}

impl Three {
    pub(super) async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    /// The same with other settings.
    pub(super) async fn start_with(set_up: impl Fn(&mut Node)) -> Self {
        let network: Arc<TestNetwork> = Arc::default();
        let mut nodes: Vec<Node> = (1..=3).map(|id| Node::new(id, &network)).collect();
        nodes.iter_mut().for_each(set_up);
        let mut groups = Vec::new();
        for node in &nodes {
            groups.push(node.start().await);
        }
        bootstrap(&groups[0], &[1, 2, 3]).await;
        let three = Self { nodes, groups, network };
        three.leader(GroupId(0)).await;
        three
    }

    /// The place of the leader, among the nodes that are not cut off.
    pub(super) async fn leader(&self, group: GroupId) -> usize {
        let cut = self.network.cut.lock().unwrap().clone();
        let leads = |place: &usize| {
            !cut.contains(&self.nodes[*place].id) && self.groups[*place].leader(group) == Leader::ThisNode
        };
        until("there is a leader", || {
            (0..self.groups.len()).any(|place| leads(&place))
        })
        .await;
        (0..self.groups.len()).find(leads).unwrap()
    }

    /// Proposes to the leader until there is an outcome.
    pub(super) async fn store(&self, command: Command) -> Outcome {
        for _ in 0..200 {
            let leader = self.leader(GroupId(0)).await;
            match self.groups[leader].propose(GroupId(0), command.clone(), soon()).await {
                Ok(outcome) => return outcome,
                Err(ProposeError::NotLeader) => rt::sleep(Duration::from_millis(10)).await,
                Err(error) => panic!("{error}"),
            }
        }
        panic!("no leader took it");
    }

    /// Begins an upload and stores its first part.
    async fn upload(&self, stream: &str, part: &[u8]) -> u64 {
        let offset = Offset(3);
        let Outcome::Snapshot(SnapshotOutcome::Begun { blob }) = self
            .store(snapshot(stream, SnapshotOp::Begin { offset, if_match: None }, b""))
            .await
        else {
            panic!("it has not begun");
        };
        self.store(snapshot(stream, SnapshotOp::Part { blob, at: 0 }, part))
            .await;
        blob
    }

    /// Purges the log of group 0 beyond the entry `index`, on all nodes except the one at this place.
    pub(super) async fn purge_beyond(&self, index: u64, except: usize) {
        for place in (0..3).filter(|place| *place != except) {
            let is_purged = || self.groups[place].status()[0].purged.is_some_and(|id| id.index > index);
            maintain_until(&self.groups[place], "the log is purged", is_purged).await;
        }
    }

    pub(super) async fn same_everywhere(&self) {
        let applied = || {
            self.groups
                .iter()
                .map(|groups| groups.status()[0].clone())
                .map(|s| (s.applied, s.digest))
        };
        until("all have applied the same entries", || {
            let mut all = applied();
            let first = all.next();
            all.all(|one| Some(one) == first)
        })
        .await;
    }

    pub(super) async fn shutdown(self) {
        for groups in self.groups {
            groups.shutdown().await;
        }
    }
}

#[test]
fn all_nodes_have_the_same_content() {
    run(async {
        let three = Three::start().await;
        three.store(create("a", b"")).await;
        for number in 0..20 {
            three.store(append("a", format!("{number},").as_bytes())).await;
        }
        three.same_everywhere().await;
        let first = content(&three.groups[0], GroupId(0), "a").await.unwrap();
        assert_eq!(
            first,
            (0..20)
                .map(|number| format!("{number},"))
                .collect::<String>()
                .into_bytes()
        );
        for groups in &three.groups[1..] {
            assert_eq!(content(groups, GroupId(0), "a").await.unwrap(), first);
        }
        let leader = three.leader(GroupId(0)).await;
        let index = three.groups[leader].read_index(GroupId(0), soon()).await.unwrap();
        for groups in &three.groups {
            groups.wait_applied(GroupId(0), index).await.unwrap();
        }
        three.shutdown().await;
    });
}

#[test]
fn a_leader_that_is_cut_off_is_replaced_and_stores_nothing() {
    run(async {
        let three = Three::start().await;
        three.store(create("a", b"")).await;
        let old = three.leader(GroupId(0)).await;
        three.network.cut.lock().unwrap().push(three.nodes[old].id);
        let soon = Instant::now() + Duration::from_millis(400);
        let lost = three.groups[old].propose(GroupId(0), append("a", b"lost"), soon).await;
        assert!(matches!(lost, Err(ProposeError::Unknown(_))), "{lost:?}");
        let new = three.leader(GroupId(0)).await;
        assert_ne!(new, old);
        three.store(append("a", b"kept")).await;
        let stale = Instant::now() + Duration::from_millis(300);
        assert!(
            three.groups[old].read_index(GroupId(0), stale).await.is_err(),
            "it cannot be sure that it leads"
        );

        three.network.cut.lock().unwrap().clear();
        three.same_everywhere().await;
        assert_eq!(content(&three.groups[old], GroupId(0), "a").await.unwrap(), b"kept");
        three.shutdown().await;
    });
}

#[test]
fn the_log_is_kept_while_a_snapshot_is_sent() {
    run(async {
        let three = Three::start().await;
        three.store(create("a", b"")).await;
        let leader = three.leader(GroupId(0)).await;
        let machine = three.groups[leader].view(GroupId(0)).machine;
        let held = machine.keep_log();
        for number in 0..40_u64 {
            three.store(append_by("a", b"x", Some(("p", 0, number)))).await;
        }
        maintain(&three.groups[leader]).await;
        assert_eq!(
            three.groups[leader].status()[0].purged,
            None,
            "the receiver may need it"
        );
        assert!(three.groups[leader].status()[0].flushed.is_some());
        drop(held);
        assert!(machine.is_log_kept(), "the receiver has yet to ask for what comes next");
        drop(machine);
        three.shutdown().await;
    });
}

#[test]
fn a_log_that_grows_too_large_is_purged_despite_a_snapshot() {
    run(async {
        let three = Three::start().await;
        three.store(create("a", b"")).await;
        let leader = three.leader(GroupId(0)).await;
        let machine = three.groups[leader].view(GroupId(0)).machine;
        let held = machine.keep_log();
        assert!(machine.is_log_kept());
        for _ in 0..20 {
            three.store(append("a", &[7; 20_000])).await;
        }
        assert!(!machine.is_log_kept(), "more than raft.hold_bytes is kept");
        maintain(&three.groups[leader]).await;
        for _ in 0..200 {
            if three.groups[leader].status()[0].purged.is_some() {
                break;
            }
            rt::sleep(Duration::from_millis(20)).await;
        }
        assert!(three.groups[leader].status()[0].purged.is_some());
        drop((held, machine));
        three.shutdown().await;
    });
}

#[test]
fn a_slow_follower_does_not_keep_the_log() {
    run(async {
        let three = Three::start().await;
        three.store(create("a", b"")).await;
        let leader = three.leader(GroupId(0)).await;
        let slow = three.nodes[(leader + 1) % 3].id;
        three.network.slow.store(slow.0, Ordering::Relaxed);
        let began = Instant::now();
        while three.groups[leader].status()[0].purged.is_none_or(|id| id.index < 200) {
            assert!(began.elapsed() < Duration::from_secs(20), "the log is kept for it");
            for _ in 0..20 {
                three.store(append("a", &[7; 20_000])).await;
            }
            maintain(&three.groups[leader]).await;
        }
        three.network.slow.store(0, Ordering::Relaxed);
        three.same_everywhere().await;
        three.shutdown().await;
    });
}

/// A new leader doesn't know how far the old one has come, so a request to it is always under way, from the start of the log. openraft
/// keeps the log for that request until it fails.
#[test]
fn an_old_leader_that_is_down_does_not_keep_the_log_of_a_busy_group() {
    run(async {
        let mut three = Three::start().await;
        three.store(create("a", b"")).await;
        let gone = three.leader(GroupId(0)).await;
        for _ in 0..30 {
            three.store(append("a", b"small")).await;
        }
        three.nodes[gone].stop(three.groups[gone].clone(), true).await;
        three.network.cut.lock().unwrap().push(three.nodes[gone].id);
        let began = Instant::now();
        let leader = three.leader(GroupId(0)).await;
        while three.groups[leader].status()[0].purged.is_none_or(|id| id.index < 60) {
            assert!(began.elapsed() < Duration::from_secs(20), "the log is kept for it");
            // More than `raft.hold_bytes`, in fewer entries than `raft.keep_entries`.
            for _ in 0..5 {
                three.store(append("a", &[7; 60_000])).await;
            }
            maintain(&three.groups[leader]).await;
        }
        three.network.cut.lock().unwrap().clear();
        three.groups[gone] = three.nodes[gone].start().await;
        let there = three.groups[leader].status()[0].applied;
        while three.groups[gone].status()[0].applied < there {
            assert!(began.elapsed() < Duration::from_secs(40), "it does not catch up");
            // Clients continue meanwhile.
            three.store(append("a", b"small")).await;
            maintain(&three.groups[leader]).await;
        }
        three.same_everywhere().await;
        three.shutdown().await;
    });
}

#[test]
fn a_snapshot_replaces_the_cached_producers_of_a_running_follower() {
    run(async {
        let three = Three::start().await;
        three.store(create("a", b"")).await;
        three.store(append_by("a", b"x", Some(("p", 0, 0)))).await;
        three.same_everywhere().await;
        let isolated = (three.leader(GroupId(0)).await + 1) % 3;
        three.network.cut.lock().unwrap().push(three.nodes[isolated].id);
        for seq in 1..60 {
            three.store(append_by("a", &[7; 4500], Some(("p", 0, seq)))).await;
        }
        three.purge_beyond(40, isolated).await;
        three.network.cut.lock().unwrap().clear();
        three.same_everywhere().await;
        let (_, producer) = three.groups[isolated]
            .view(GroupId(0))
            .producer(&name("a"), "p")
            .unwrap()
            .unwrap();
        assert_eq!(producer.unwrap().seq, 59);
        three.shutdown().await;
    });
}

/// A follower is down until the log that it needs is purged, and then gets a snapshot.
#[test]
fn a_follower_that_fell_behind_gets_a_snapshot_with_its_producers() {
    run(async {
        let mut three = Three::start().await;
        three.store(create("a", b"begin,")).await;
        three.store(create("old", b"deleted while it is down")).await;
        let leader = three.leader(GroupId(0)).await;
        let stopped = (leader + 1) % 3;
        three.nodes[stopped].stop(three.groups[stopped].clone(), true).await;
        let published = three.upload("a", &[7; 300_000]).await;
        let publish = Publish {
            blob: published,
            offset: Offset(3),
            len: 300_000,
            content_type: "a/b".into(),
            digest: [0; 32],
            trim: false,
        };
        three.store(snapshot("a", SnapshotOp::Publish(publish), b"")).await;
        let open = three.upload("a", b"not all of it").await;
        for number in 0..60_u64 {
            let producer = Some(("p", 0, number));
            three
                .store(append_by("a", format!("{number},").as_bytes(), producer))
                .await;
        }
        three.store(create("b", &[9; 20_000])).await;
        three.store(delete("old")).await;
        three.purge_beyond(40, stopped).await;
        for round in 0..3 {
            three.groups[stopped] = three.nodes[stopped].start().await;
            if round < 2 {
                // It stops again in the middle of the transfer: nothing of that may stay.
                three.network.slow_snapshots.store(true, Ordering::Relaxed);
                let machine = three.groups[stopped].view(GroupId(0)).machine;
                until("the transfer has begun", || machine.has_unused_generation()).await;
                rt::sleep(Duration::from_millis(120 * round)).await;
                assert!(
                    machine
                        .state()
                        .position()
                        .applied
                        .is_none_or(|applied| applied.index < 40)
                );
                drop(machine);
                three.nodes[stopped]
                    .stop(three.groups[stopped].clone(), round == 1)
                    .await;
            }
        }
        three.network.slow_snapshots.store(false, Ordering::Relaxed);
        three.same_everywhere().await;
        let expected = (0..60).map(|number| format!("{number},")).collect::<String>();
        let groups = &three.groups[stopped];
        assert_eq!(
            content(groups, GroupId(0), "a").await.unwrap(),
            format!("begin,{expected}").into_bytes()
        );
        assert_eq!(content(groups, GroupId(0), "b").await.unwrap(), [9; 20_000]);
        assert_eq!(content(groups, GroupId(0), "old").await, None);
        let view = groups.view(GroupId(0));
        assert_eq!(view.uploads().iter().map(|(blob, _)| *blob).collect::<Vec<_>>(), [open]);
        let newest = view.row(&name("a")).unwrap().unwrap().snapshot.clone().unwrap();
        assert_eq!((newest.offset, newest.blob), (Offset(3), published));
        for (blob, expected) in [(published, vec![7; 300_000]), (open, b"not all of it".to_vec())] {
            let pieces = view.read(blob, Offset(0), Offset(expected.len() as u64)).await.unwrap();
            assert!(pieces.concat() == expected, "blob {blob}");
        }
        let ends = |from| {
            view.append_ends(
                view.row(&name("a")).unwrap().unwrap().incarnation,
                Offset(from),
                Offset(9),
            )
        };
        assert_eq!(ends(0).unwrap().0[..2], [Offset(6), Offset(8)]);
        // The state is served before it is flushed, and the snapshot counted after that.
        until("the snapshot is counted", || groups.status()[0].snapshots == 1).await;
        assert_eq!(
            groups.status()[0].flushed.map(|id| id.index > 40),
            Some(true),
            "it is durable"
        );
        for groups in &three.groups {
            let view = groups.view(GroupId(0));
            let generation = view.machine.state().generation();
            let all = crate::keys::KeyRange::all_producers(GroupId(0), generation);
            assert_eq!(view.machine.index.scan(&all.from, &all.to, 10).unwrap().len(), 1);
        }

        // It becomes the leader, and knows the producer.
        let leader = three.leader(GroupId(0)).await;
        three.groups[leader]
            .transfer_leader(GroupId(0), three.nodes[stopped].id)
            .await;
        until("the restarted node leads", || {
            three.groups[stopped].leader(GroupId(0)) == Leader::ThisNode
        })
        .await;
        let again = append_by("a", b"59,", Some(("p", 0, 59)));
        let mut outcome = Err(ProposeError::NotLeader);
        while outcome == Err(ProposeError::NotLeader) {
            outcome = three.groups[stopped].propose(GroupId(0), again.clone(), soon()).await;
        }
        assert!(matches!(outcome, Ok(Outcome::Duplicate { .. })), "{outcome:?}");

        // The state survives a crash of the receiver.
        three.nodes[stopped].stop(three.groups[stopped].clone(), true).await;
        three.groups[stopped] = three.nodes[stopped].start().await;
        assert_eq!(
            content(&three.groups[stopped], GroupId(0), "b").await.unwrap(),
            [9; 20_000]
        );
        three.same_everywhere().await;
        three.shutdown().await;
    });
}

#[test]
fn a_snapshot_waits_until_the_index_has_space() {
    run(async {
        let three = Three::start().await;
        three.store(create("a", b"")).await;
        three.same_everywhere().await;
        let leader = three.leader(GroupId(0)).await;
        let behind = (leader + 1) % 3;
        three.network.cut.lock().unwrap().push(three.nodes[behind].id);
        for _ in 0..60 {
            three.store(append("a", b"x")).await;
        }
        three.purge_beyond(40, behind).await;
        *three.nodes[behind].index.is_full.lock().unwrap() = true;
        three.network.cut.lock().unwrap().clear();
        let status = || three.groups[behind].status().remove(0);
        until("the state is replaced", || {
            status().applied.is_some_and(|id| id.index > 40)
        })
        .await;
        rt::sleep(Duration::from_millis(200)).await;
        assert!(status().flushed.is_none_or(|id| id.index < 40), "it is not durable");
        *three.nodes[behind].index.is_full.lock().unwrap() = false;
        until("the snapshot is counted", || status().snapshots == 1).await;
        three.store(append("a", b"x")).await;
        three.same_everywhere().await;
        three.shutdown().await;
    });
}

#[test]
fn leadership_is_balanced_and_transferred() {
    run(async {
        let three = Three::start().await;
        three.leader(GroupId(1)).await;
        // Node 1 should lead group 0 and node 2 group 1, once they have caught up.
        until("leadership is spread", || {
            three.groups[0].leader(GroupId(0)) == Leader::ThisNode && {
                three.groups[1].leader(GroupId(1)) == Leader::ThisNode
            } || {
                for groups in &three.groups {
                    let groups = groups.clone();
                    drop(rt::spawn("balance", async move {
                        groups.balance(&Unavailable::default()).await
                    }));
                }
                false
            }
        })
        .await;
        assert!(
            three.groups[0]
                .transfer_all(rt::Instant::now() + Duration::from_secs(10), &Unavailable::default)
                .await
        );
        assert_ne!(three.leader(GroupId(0)).await, 0);
        three.shutdown().await;
    });
}

#[test]
fn a_node_that_restarted_gives_no_vote_for_the_length_of_a_lease() {
    run(async {
        let mut three = Three::start().await;
        three.store(create("a", b"")).await;
        let leader = three.leader(GroupId(0)).await;
        let other = (leader + 1) % 3;
        three.nodes[other].stop(three.groups[other].clone(), false).await;
        three.nodes[other].settings.raft.election_max = Duration::from_secs(3);
        let began = Instant::now();
        three.groups[other] = three.nodes[other].start().await;
        let ask = openraft::raft::VoteRequest::<types::Types>::new(
            types::Vote::new(1_000, MemberId(9)),
            Some(types::log_id(1_000, 1_000)),
        );
        let payload = || Bytes::from(wire::encode(&Shaped(ask.clone()), Vec::new()).concat());
        for kind in [Message::Vote, Message::PreVote] {
            assert!(three.groups[other].respond(kind, GroupId(0), payload()).await.is_err());
        }
        // It votes again some time after the lease, later on a busy machine, but never before.
        while three.groups[other]
            .respond(Message::PreVote, GroupId(0), payload())
            .await
            .is_err()
        {
            assert!(began.elapsed() < Duration::from_secs(60), "it votes again");
            rt::sleep(Duration::from_millis(50)).await;
        }
        assert!(began.elapsed() >= three.nodes[other].settings.raft.election_max);
        three.shutdown().await;
    });
}

#[test]
fn a_large_append_succeeds_on_a_slow_connection_after_the_usual_deadline() {
    run(async {
        let three = Three::start().await;
        three.store(create("a", b"")).await;
        three.network.pace.store(1_300_000, Ordering::Relaxed);
        let body = vec![b'x'; 1_500_000];
        let before = Instant::now();
        three.store(append("a", &body)).await;
        assert!(before.elapsed() > three.nodes[0].settings.raft.rpc_deadline);
        three.shutdown().await;
    });
}
