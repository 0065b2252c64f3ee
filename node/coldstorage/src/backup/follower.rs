//! A follower keeps its log until the leader has backed it up, as far as `raft.hold_bytes` allows. If the leader is lost,
//! its successor then continues the chain without a gap, and without a new state.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use net::rt::{self, Either, Instant};
use node_dataplane::service::Service;
use node_model::ids::{GroupId, MemberId};
use node_raftstore::objects::Store;
use node_raftstore::replication::Leader;

use super::exchange::{Exchange, poll_interval};
use super::status::{Question, Verdict, ask, ask_earlier_version};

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
    /// For each leader of 0.4.0: the entries that it is asked for next, and since when they wait.
    earlier_versions: BTreeMap<MemberId, (Instant, Vec<u64>)>,
}

/// Keeps the logs of the groups that this node does not lead.
pub(super) async fn keep_logs(service: &Service, store: &Store, exchange: &Exchange) {
    let mut follower = Follower {
        service,
        store,
        without_backup: BTreeSet::new(),
        earlier_versions: BTreeMap::new(),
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
        let (mut entries, mut leaders) = (Vec::new(), BTreeMap::<MemberId, Vec<GroupId>>::new());
        for group in groups.ids() {
            let applied = groups.view(group).applied_lower_bound();
            let position = self.store.with_backup_state(group, |state| state.position);
            entries.push(applied);
            if let Leader::Other { node } = groups.leader(group)
                && groups.is_local(group)
                && position < Some(applied)
            {
                leaders.entry(node).or_default().push(group);
            }
        }
        self.earlier_versions.retain(|member, _| leaders.contains_key(member));
        let question = Question {
            entries,
            is_urgent,
            verified_within: None,
        };
        let requests: Vec<_> = leaders.keys().map(|leader| ask(service, *leader, &question)).collect();
        let responses = join_all(requests).await;
        for ((leader, asked), response) in leaders.into_iter().zip(responses) {
            if response.as_ref().is_err_and(|error| error.is_unknown_kind()) {
                self.ask_earlier_version(leader, &asked, &question).await;
            }
            for answer in response.unwrap_or_default() {
                self.learn(answer.group, answer.position);
                if answer.verdict == Verdict::Disabled {
                    self.without_backup.insert(answer.group);
                }
            }
        }
    }

    /// It starts a round for entries that it lacks, so it is asked only for those that are a round old.
    async fn ask_earlier_version(&mut self, leader: MemberId, asked: &[GroupId], question: &Question) {
        let waiting = self.earlier_versions.entry(leader);
        let (since, entries) = waiting
            .or_insert_with(|| (Instant::now(), question.entries.clone()))
            .clone();
        if !question.is_urgent && since.elapsed() < self.service.config.cold.record_every {
            return;
        }
        let done = ask_earlier_version(self.service, leader, &entries)
            .await
            .unwrap_or_default();
        for group in asked.iter().filter(|group| done.contains(group)) {
            self.learn(*group, Some(entries[group.index()]));
        }
        if asked.iter().all(|group| done.contains(group)) {
            self.earlier_versions.remove(&leader);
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
