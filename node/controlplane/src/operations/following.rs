//! Following the roster: a node takes over each new version, from its own replica of the roster's group or from another node's.

use std::sync::Arc;
use std::time::Duration;

use net::rt::Instant;
use node_membership::cluster::roster::Roster;
use node_raftstore::replication::Leader;

use super::{Operations, Progress, error::RosterError};

/// How often a node without a replica of the roster's group asks for a new version, unless replicas are moving.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// How long a node waits for another to read the roster. The changes of its own groups wait meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

impl Operations {
    /// The roster that this node follows. `None`: the cluster has stored none and has no placement, or this node has not read it yet.
    pub fn followed(&self) -> Option<Arc<Roster>> {
        self.followed.acquire().clone()
    }

    /// The newest roster that this node can read without a quorum.
    pub(super) async fn known_roster(&self) -> Result<Roster, RosterError> {
        let Some(followed) = self.followed() else {
            return self.store.read(true, self.deadline()).await;
        };
        let read = self.store.stored(true, self.read_deadline()).await;
        let newer = read.ok().flatten().filter(|read| read.version >= followed.version);
        Ok(newer.unwrap_or_else(|| Roster::clone(&followed)))
    }

    /// Takes over a newer roster, if there is one. Returns whether the groups that this node leads may begin changes by it.
    ///
    /// With a placement, a quorum must confirm the roster first: a stale one would move replicas back.
    pub(super) async fn refresh(&self, progress: &mut Progress) -> bool {
        let roster = self.followed();
        let is_moving = roster.as_ref().is_some_and(|roster| roster.moves().next().is_some());
        let is_due = is_moving
            || roster.is_none()
            || self.service.groups.is_local(self.store.group())
            || progress.polled.is_none_or(|at| at.elapsed() >= POLL_EVERY);
        if is_due && let Err(error) = self.follow(progress).await {
            tracing::debug!(%error, "failed to read the roster");
        }
        let Some(roster) = self.followed().filter(|roster| roster.placement.is_some()) else {
            return true;
        };
        self.has_changes_to_make(&roster) && self.confirm_roster_group().await && self.follow(progress).await.is_ok()
    }

    /// Whether a group that this node leads has other members than a roster names.
    fn has_changes_to_make(&self, roster: &Roster) -> bool {
        let (groups, reachable) = (&self.service.groups, self.reachable());
        let mut led = groups.ids().filter(|group| groups.leader(*group) == Leader::ThisNode);
        led.any(|group| !groups.are_members_as_wanted(group, &self.wanted(roster, group, &reachable)))
    }

    /// Makes the next read of the roster linearizable. `false`: its group is unavailable.
    async fn confirm_roster_group(&self) -> bool {
        let (service, group) = (&self.service, self.store.group());
        service.groups.leader(group) != Leader::Unknown
            && service.leaders.barrier(group, self.read_deadline()).await.is_ok()
    }

    async fn follow(&self, progress: &mut Progress) -> Result<(), RosterError> {
        progress.polled = Some(Instant::now());
        let row = self.store.row(self.read_deadline()).await?;
        let now = row.map(|row| (row.incarnation, row.tail.0));
        let followed = self.followed();
        let newest = match now {
            Some(_) if now != progress.seen => self.store.stored(true, self.deadline()).await?,
            // Only a quorum can tell that none is stored.
            None if followed.is_none() && self.service.membership.has_layout() && self.confirm_roster_group().await => {
                Some(self.store.read(true, self.deadline()).await?)
            }
            _ => None,
        };
        let is_current = |newest: &Roster| followed.as_ref().is_none_or(|it| it.version <= newest.version);
        let Some(newest) = newest.filter(is_current) else {
            return Ok(());
        };
        let service = &self.service;
        let persisted = service.membership.follow_roster(&newest, &service.peers).await;
        if let Err(error) = &persisted
            && followed.as_deref() != Some(&newest)
        {
            tracing::warn!(%error, "failed to persist the cluster membership; retrying");
        }
        // Until they are stored, as after a full disk, this node checks handshakes against the former members.
        progress.seen = now.filter(|_| persisted.is_ok());
        let me = service.membership.member_id();
        for group in service.groups.ids() {
            service.groups.prefer_leader(group, newest.preferred_leader(group));
            let members = newest.placement_of(group).map(|placed| newest.placed_members(placed).1);
            let is_unwanted = members.is_some_and(|members| !members.contains_key(&me));
            service.groups.set_unwanted(group, is_unwanted);
            let is_moving = newest.placement_of(group).is_some_and(|placed| placed.moving.is_some());
            service.groups.set_moving(group, is_moving);
        }
        *self.followed.acquire() = Some(Arc::new(newest));
        Ok(())
    }

    fn read_deadline(&self) -> Instant {
        self.deadline().min(Instant::now() + READ_TIMEOUT)
    }
}
