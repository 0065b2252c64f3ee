//! Replicas that are released and refilled.

use futures_util::FutureExt;

use super::one_node::single_node;
use super::three_nodes::Three;
use super::*;
use crate::replication::{MembersStatus, WantedMembers, error::RequestError};

const GROUP: GroupId = GroupId(0);

/// Three nodes, one stream, and the place of a follower.
async fn cluster() -> (Three, usize) {
    let three = Three::start().await;
    three.store(create("a", b"one")).await;
    three.same_everywhere().await;
    let follower = (three.leader(GROUP).await + 1) % 3;
    (three, follower)
}

/// Gives the group all nodes as voters, except the one at this place.
async fn set_members(three: &Three, without: Option<usize>) {
    let members = (0..3).filter(|place| Some(*place) != without);
    let members: Vec<MemberId> = members.map(|place| three.nodes[place].id).collect();
    let wanted = WantedMembers {
        all: members.iter().map(|member| (*member, String::new())).collect(),
        may_vote: members.iter().copied().collect(),
        voters: members.len(),
        may_begin: true,
        ..WantedMembers::default()
    };
    loop {
        let leader = &three.groups[three.leader(GROUP).await];
        if leader.change_members(GROUP, &wanted).await == Some(MembersStatus::AsWanted) {
            return;
        }
        rt::sleep(Duration::from_millis(10)).await;
    }
}

async fn release(three: &Three, place: usize) {
    set_members(three, Some(place)).await;
    let groups = &three.groups[place];
    groups.set_unwanted(GROUP, true);
    until("the replica is released", || {
        let status = groups.status_of(GROUP);
        status.is_released && status.flushed == status.applied && status.purged == status.applied
    })
    .await;
}

#[test]
fn a_released_replica_stays_empty_after_a_crash_and_is_refilled_by_a_snapshot() {
    run(async {
        let (mut three, place) = cluster().await;
        release(&three, place).await;
        three.nodes[place].stop(three.groups[place].clone(), true).await;
        three.groups[place] = three.nodes[place].start().await;

        let groups = &three.groups[place];
        assert!(groups.status_of(GROUP).is_released && !groups.is_local(GROUP));
        assert_eq!(groups.view(GROUP).tier_sizes().hot_bytes, 0);
        assert_eq!(content(groups, GROUP, "a").await, None);
        assert!(groups.back_up_state(GROUP, 1024).await.is_err());
        assert!(groups.is_local(GroupId(1)));
        let is_announced = || matches!(groups.leader(GROUP), Leader::Other { .. });
        until("the leader is announced", is_announced).await;

        three.store(append("a", b", two")).await;
        set_members(&three, None).await;
        three.same_everywhere().await;
        until("the group is local", || groups.is_local(GROUP)).await;
        assert_eq!(content(groups, GROUP, "a").await.unwrap(), b"one, two");
        assert_eq!(groups.status_of(GROUP).snapshots, 1);
        three.shutdown().await;
    });
}

#[test]
fn a_member_keeps_its_replica_whatever_its_roster_says() {
    run(async {
        let (three, place) = cluster().await;
        let leader = three.nodes[three.leader(GROUP).await].id;
        let groups = &three.groups[place];

        let error = groups.group(GROUP).release(leader).await.unwrap_err();

        assert!(error.to_string().contains("is a member of the group"), "{error}");
        three.store(append("a", b", two")).await;
        three.same_everywhere().await;
        assert_eq!(content(groups, GROUP, "a").await.unwrap(), b"one, two");
        three.shutdown().await;
    });
}

#[test]
fn a_former_member_reads_remotely_but_keeps_its_data_until_the_roster_drops_it() {
    run(async {
        let (three, place) = cluster().await;
        let groups = &three.groups[place];
        let applied = groups.view(GROUP).applied_next();

        set_members(&three, Some(place)).await;
        until("the removal is announced", || !groups.is_local(GROUP)).await;
        // Each announcement is an occasion to release the replica.
        let locality = &groups.group(GROUP).locality;
        let committed = || locality.announced().as_ref().map(|announced| announced.committed);
        for _ in 0..3 {
            let before = committed();
            three.store(append("a", b", more")).await;
            until("the commit is announced", || committed() > before).await;
        }

        assert!(groups.read_floor(GROUP) >= applied);
        assert_eq!(groups.applied_members(GROUP).1.len(), 2);
        assert!(content(groups, GROUP, "a").await.unwrap().starts_with(b"one"));
        three.shutdown().await;
    });
}

fn release_request(member: MemberId) -> Bytes {
    wire::encode(&(member, 0_u64), Vec::new()).concat().into()
}

#[test]
fn a_leader_without_a_quorum_confirms_no_release() {
    run(async {
        let (three, follower) = cluster().await;
        set_members(&three, Some(follower)).await;
        let leader = three.leader(GROUP).await;
        three.network.cut.lock().unwrap().push(three.nodes[leader].id);
        let request = release_request(three.nodes[follower].id);
        let group = three.groups[leader].group(GROUP);
        assert_fails(group.confirm_release(&request).await, "not the leader");
        three.shutdown().await;
    });
}

#[test]
fn a_node_that_is_added_during_the_confirmation_keeps_its_replica() {
    run(async {
        let (_node, groups) = single_node().await;
        must_store(&groups, GROUP, create("a", b"")).await;
        let (group, member) = (groups.group(GROUP), MemberId(2));
        let membership = || *group.machine.state().position().membership.log_id();
        let request = release_request(member);
        // It must still wait for its entry after the first poll. On a busy machine, it may have finished.
        let (confirming, before) = loop {
            let (before, mut confirming) = (membership(), Box::pin(group.confirm_release(&request)));
            if (&mut confirming).now_or_never().is_none() {
                break (confirming, before);
            }
        };
        until("its entry is applied", || membership() != before).await;
        let learner = types::Member {
            addr: "node-2:1".into(),
        };
        group.raft.add_learner(member, learner, false).await.unwrap();
        assert_fails(confirming.await, &RequestError::StillMember(member.node()).to_string());
        groups.shutdown().await;
    });
}
