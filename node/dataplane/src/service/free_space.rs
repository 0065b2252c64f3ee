//! Free space across the cluster: which groups can store appends.
//!
//! A group stores appends while a quorum of its voters has free space; a leader that has none transfers leadership. Without such a
//! quorum the leader rejects appends, whatever its own disk: they could not commit, and would block the deletes that follow them in the
//! log.

use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

use net::rt::{self, Instant};
use node_membership::cluster::roster::quorum::has_quorum;
use node_model::ids::{GroupId, MemberId};
use node_model::stream::Command;
use node_raftstore::replication::{Leader, ProposeError};

use super::leaders::Leaders;

/// How long an append waits for a leader without free space to be replaced, in heartbeats.
const TRANSFER_HEARTBEATS: u32 = 4;

/// How often it checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Whether full disks are what keeps a group from committing appends. If too few voters are connected, the cause is another.
fn lacks_space(voters: &[BTreeSet<MemberId>], connected: &BTreeSet<MemberId>, full: &BTreeSet<MemberId>) -> bool {
    let all: BTreeSet<MemberId> = voters.iter().flatten().copied().collect();
    let available = if has_quorum(voters, connected) { connected } else { &all };
    !has_quorum(voters, &(available - full))
}

impl Leaders {
    /// Sets the peers whose disks are nearly full.
    pub fn set_full_peers(&self, members: BTreeSet<MemberId>) {
        self.full_peers.any.store(!members.is_empty(), Ordering::Relaxed);
        *self.full_peers.members.acquire() = members;
    }

    /// The members whose disks are nearly full, including this node.
    pub fn full_members(&self) -> BTreeSet<MemberId> {
        let peers = self.full_peers.members.acquire();
        let mut full = peers.clone();
        drop(peers);
        if self.groups.journal().is_short_of_space() {
            full.insert(self.groups.member_id());
        }
        full
    }

    /// Whether too few voters of a group have free space to commit an append.
    pub fn quorum_lacks_space(&self, group: GroupId) -> bool {
        lacks_space(&self.groups.voter_sets(group), &self.reachable(), &self.full_members())
    }

    /// Checks that a group has the space for a command. If only this node lacks it, waits for the transfer of leadership.
    ///
    /// # Errors
    /// [`ProposeError::DiskFull`], or [`ProposeError::NotLeader`] after the transfer.
    pub(super) async fn check_space(
        &self,
        group: GroupId,
        command: &Command,
        deadline: Instant,
    ) -> Result<(), ProposeError> {
        let journal = self.groups.journal();
        if command.body.is_empty() || !journal.refuses_append() && !self.full_peers.any.load(Ordering::Relaxed) {
            return Ok(());
        }
        let until = deadline.min(Instant::now() + self.config.raft.heartbeat * TRANSFER_HEARTBEATS);
        loop {
            if self.groups.leader(group) != Leader::ThisNode {
                return Err(ProposeError::NotLeader);
            }
            // The roster may use the reserve: an operation may be the remedy.
            if command.stream.is_reserved() && !journal.is_full() {
                return Ok(());
            }
            if self.quorum_lacks_space(group) {
                return Err(ProposeError::DiskFull);
            }
            if !journal.is_short_of_space() {
                return Ok(());
            }
            if Instant::now() >= until {
                return Err(ProposeError::DiskFull);
            }
            rt::sleep(POLL_INTERVAL).await;
        }
    }

    /// Why a load balancer should send clients to another node: this one cannot replicate. While all disks are equally full, nodes
    /// stay ready for as long as they can store the deletes that free space.
    pub fn out_of_space(&self) -> Option<String> {
        let journal = self.groups.journal();
        let another_has_space = || !self.reachable().is_subset(&self.full_members());
        let is_out = journal.is_full() || journal.is_out_of_space() && another_has_space();
        is_out.then(|| "the disk of this node is full".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_lacks_space_if_every_quorum_includes_a_full_disk() {
        let set = |members: &[u64]| members.iter().copied().map(MemberId).collect::<BTreeSet<_>>();
        let three = || vec![set(&[1, 2, 3])];
        let table = [
            // voters, connected, full, whether the group lacks space
            (vec![set(&[1])], set(&[1]), set(&[1]), true),
            (three(), set(&[1, 2, 3]), set(&[]), false),
            (three(), set(&[1, 2, 3]), set(&[1]), false),
            (three(), set(&[1, 2, 3]), set(&[2, 3]), true),
            (three(), set(&[1, 2]), set(&[2]), true),
            (three(), set(&[1, 2]), set(&[3]), false),
            (three(), set(&[1]), set(&[3]), false),
            (three(), set(&[1, 2, 3, 4, 5]), set(&[3, 4, 5]), false),
            (vec![set(&[1, 2, 3]), set(&[1, 2])], set(&[1, 2, 3]), set(&[2]), true),
        ];
        for (voters, connected, full, expected) in table {
            let lacks = lacks_space(&voters, &connected, &full);
            assert_eq!(lacks, expected, "{voters:?}, connected {connected:?}, full {full:?}");
        }
    }
}
