//! Announcements: a leader tells each node that does not vote in its group that it leads, and who the members are.
//!
//! They are sent with every heartbeat and after every change, in one message for all groups. They only route requests: a lost or late
//! one costs a retry. A cluster whose nodes all vote in every group sends none.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, pending, select_all};
use net::rt::{self, Instant};
use node_membership::peer::Message;
use node_model::ids::{GroupId, MemberId};
use node_model::stream::BadFormat;
use openraft::async_runtime::watch::WatchReceiver;
use serde::{Deserialize, Serialize};

use crate::replication::{
    group::{
        Group,
        locality::{Announced, Members},
    },
    transport::{Transport, wire},
};
use crate::ticks::Ticks;

/// While a membership change is being committed, the next announcement follows after this part of a heartbeat interval.
const WHILE_CHANGING: u32 = 5;

/// The payload of [`Message::Announce`].
#[derive(Debug, Serialize, Deserialize)]
struct Announcement {
    leader: MemberId,
    groups: Vec<LedGroup>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct LedGroup {
    group: GroupId,
    term: u64,
    /// How many entries the leader has applied.
    applied: u64,
    /// The members as of those.
    members: Members,
}

impl Group {
    /// What this node announces, if it leads the group and some of `peers` do not vote in it; and whether the members are changing.
    fn to_announce(&self, peers: &[MemberId]) -> Option<(LedGroup, bool)> {
        let term = self.leading_term()?;
        let effective = Members::of(&self.raft.metrics().borrow_watched().membership_config);
        if peers.iter().all(|peer| votes(&effective, *peer)) || self.time_since_quorum() > self.timeouts.silence {
            return None;
        }
        let led = LedGroup {
            group: self.number,
            term,
            applied: self.machine.applied_lower_bound(),
            members: self.applied_members(),
        };
        let is_changing = led.members.since != effective.since;
        Some((led, is_changing))
    }
}

fn votes(members: &Members, member: MemberId) -> bool {
    members.voters.iter().any(|set| set.contains(&member))
}

/// Announces the groups that this node leads, until it is aborted.
pub(crate) async fn run(groups: Vec<Arc<Group>>, transport: Arc<dyn Transport>, heartbeat: Duration, ticks: Ticks) {
    let mut roles: Vec<_> = groups.iter().map(|group| group.raft.server_metrics()).collect();
    let leader = groups[0].member_id;
    let mut interval = heartbeat;
    loop {
        let changes = roles.iter_mut().map(|role| {
            Box::pin(async {
                if role.changed().await.is_err() {
                    // The group has ended.
                    pending::<()>().await;
                }
            })
        });
        let _either = rt::timeout_at(ticks.next(interval), select_all(changes)).await;
        let peers = transport.peers();
        let led = groups.iter().filter_map(|group| group.to_announce(&peers));
        let (led, changing): (Vec<LedGroup>, Vec<bool>) = led.unzip();
        interval = match changing.contains(&true) {
            true => heartbeat / WHILE_CHANGING,
            false => heartbeat,
        };
        if !led.is_empty() {
            // A node that does not respond must not delay the next round.
            let sending = send(transport.clone(), leader, peers, led, heartbeat);
            drop(rt::spawn("announcement", sending));
        }
    }
}

async fn send(
    transport: Arc<dyn Transport>,
    leader: MemberId,
    peers: Vec<MemberId>,
    led: Vec<LedGroup>,
    timeout: Duration,
) {
    let calls = peers.into_iter().filter_map(|peer| {
        let groups = led.iter().filter(|group| !votes(&group.members, peer));
        let groups: Vec<LedGroup> = groups.cloned().collect();
        let first = groups.first()?.group;
        let parts = wire::encode(&Announcement { leader, groups }, Vec::new());
        Some(transport.request(peer, Message::Announce, first, parts, timeout))
    });
    // The next round repeats what has failed.
    join_all(calls).await;
}

/// Handles [`Message::Announce`].
///
/// # Errors
/// If it is malformed.
pub(crate) fn receive(groups: &[Arc<Group>], payload: &Bytes) -> Result<(), BadFormat> {
    let (announcement, _) = wire::decode::<Announcement>("announcement", payload)?;
    let at = Instant::now();
    for led in announcement.groups {
        let Some(group) = groups.get(led.group.index()) else {
            continue;
        };
        group.locality.note(Announced {
            leader: announcement.leader,
            term: led.term,
            at,
            committed: led.applied,
            members: led.members,
        });
        group.update_locality();
        group.locality.attention.notify_one();
    }
    Ok(())
}
