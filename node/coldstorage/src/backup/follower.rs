//! A follower keeps its log until the leader has backed it up, as far as `raft.hold_bytes` allows. If the leader is lost,
//! its successor then continues the chain without a gap, and without a new state.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use net::rt::{self, Either};
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_raftstore::objects::Store;
use node_raftstore::replication::Leader;

use super::exchange::{Exchange, poll_interval};
use super::status::{Question, Verdict, ask};

/// Whether this node has a replica that it could back up. One that has not applied its own membership may be amid the
/// entries of a restore.
pub(super) fn is_replica(service: &Service, group: GroupId) -> bool {
    let groups = &service.groups;
    groups.is_local(group) && groups.view(group).members().1.contains(&groups.member_id())
}

/// Retains the entries of a group that are not known to be backed up.
pub(super) fn retain_unconfirmed(service: &Service, store: &Store, group: GroupId) {
    let position = store.with_backup_state(group, |state| state.position);
    let from = position.unwrap_or(0).max(service.groups.log_start(group));
    let from = match is_replica(service, group) {
        true => from,
        // It may get a replica before the next poll, and must then keep the entries after its Raft snapshot.
        false => service.groups.view(group).applied_lower_bound(),
    };
    service.groups.retain_log_from(group, Some(from));
}

struct Follower<'a> {
    service: &'a Service,
    store: &'a Store,
    /// The groups whose leaders make no backups, so that their logs would be kept for ever.
    without_backup: BTreeSet<GroupId>,
}

/// Keeps the logs of the groups that this node does not lead.
pub(super) async fn keep_logs(service: &Service, store: &Store, exchange: &Exchange) {
    let mut follower = Follower {
        service,
        store,
        without_backup: BTreeSet::new(),
    };
    loop {
        for group in service.groups.ids() {
            let is_led = service.groups.leading_term(group).is_some();
            if is_led && exchange.shared().led.contains_key(&group) {
                // The worker retains it.
                continue;
            }
            match follower.without_backup.contains(&group) && !is_led {
                true => service.groups.retain_log_from(group, None),
                false => retain_unconfirmed(service, store, group),
            }
        }
        let pause = rt::sleep(poll_interval(service));
        // An erasure waits for the purge of the logs.
        let is_urgent = matches!(
            rt::race(pause, exchange.positions_wanted.notified()).await,
            Either::Right(())
        );
        follower.ask_leaders(is_urgent).await;
    }
}

impl Follower<'_> {
    /// Learns the positions of the groups that have unconfirmed entries.
    async fn ask_leaders(&mut self, is_urgent: bool) {
        let (service, groups) = (self.service, &self.service.groups);
        let (mut entries, mut leaders) = (Vec::new(), BTreeSet::new());
        for group in groups.ids() {
            let applied = groups.view(group).applied_lower_bound();
            let position = self.store.with_backup_state(group, |state| state.position);
            entries.push(applied);
            if let Leader::Other { node } = groups.leader(group)
                && groups.is_local(group)
                && position < Some(applied)
            {
                leaders.insert(node);
            }
        }
        let question = Question {
            entries,
            is_urgent,
            verified_within: None,
        };
        let requests: Vec<_> = leaders.iter().map(|leader| ask(service, *leader, &question)).collect();
        for answers in join_all(requests).await {
            for answer in answers {
                self.learn(answer.group, answer.position);
                if answer.verdict == Verdict::Disabled {
                    self.without_backup.insert(answer.group);
                }
            }
        }
    }

    fn learn(&mut self, group: GroupId, position: Option<u64>) {
        self.without_backup.remove(&group);
        // If this node has been elected meanwhile, its worker knows better.
        if group.0 < self.service.groups.count() && self.service.groups.leading_term(group).is_none() {
            self.store.with_backup_state(group, |state| state.position = position);
        }
    }
}
