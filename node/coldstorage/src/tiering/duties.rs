//! The two duties of a group's leader: tiering, and collection, which includes the compaction of objects.
//!
//! Each visits one group after the other, so that appends lose little. They run side by side, because a listing grows
//! with the history, and a request for a bad object may hang: neither must keep new data in the journal.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join;
use net::rng::{RngSource, RngStream};
use net::rt;
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use node_raftstore::objects::{Store, StoreError};
use node_raftstore::replication::Duty;
use rand::RngExt;

use super::error::TieringError;
use super::garbage_collector::GarbageCollector;
use super::setbacks::Setbacks;
use super::worker::{GroupRound, TURN};

/// Moves old bytes, compacts objects and collects garbage, until it is dropped.
pub(crate) async fn run_worker(service: Arc<Service>, store: Arc<Store>, mut rng: RngStream) {
    let collection_rng = RngSource::from_seed(rng.random()).stream("collection");
    join(tier(&service, &store, rng), collect(&service, &store, collection_rng)).await;
}

async fn pause(service: &Service, rng: &mut RngStream) {
    rt::sleep(service.config.cold.every.mul_f64(rng.random_range(0.8..1.2))).await;
}

/// What a duty remembers about each group that this node leads, for one term.
struct Led<T> {
    duty: Duty,
    groups: BTreeMap<GroupId, (u64, T)>,
}

impl<T: Default> Led<T> {
    fn new(duty: Duty) -> Self {
        let groups = BTreeMap::new();
        Self { duty, groups }
    }

    /// The next round of a group, unless this node may not work on it.
    fn round<'a>(
        &mut self,
        service: &'a Arc<Service>,
        store: &'a Arc<Store>,
        group: GroupId,
    ) -> Option<(GroupRound<'a>, &mut T)> {
        let term = service.groups.leading_term(group);
        let Some(term) = term.filter(|_| store.is_verified()) else {
            if term.is_some() {
                let duty = service.groups.duties().of(self.duty, group);
                duty.blocked(StoreError::Unverified);
            }
            self.groups.remove(&group);
            return None;
        };
        let (led_in, state) = self.groups.entry(group).or_default();
        if *led_in != term {
            (*led_in, *state) = (term, T::default());
        }
        let round = GroupRound {
            service,
            store,
            group,
            term,
        };
        Some((round, state))
    }
}

async fn tier(service: &Arc<Service>, store: &Arc<Store>, mut rng: RngStream) {
    let (mut led, mut more) = (Led::<Setbacks<u64>>::new(Duty::Tiering), false);
    loop {
        if !std::mem::take(&mut more) {
            pause(service, &mut rng).await;
        }
        for group in service.groups.ids() {
            let Some((round, unreadable)) = led.round(service, store, group) else {
                continue;
            };
            let (duty, _turn) = (round.duty(Duty::Tiering), store.tiering_turn.lock().await);
            match round.run(unreadable).await {
                Ok(has_more) => more |= has_more,
                // The monitor of the disk logs it once.
                Err(because @ TieringError::DiskFull) => duty.blocked(because),
                Err(because) => {
                    let because = because.to_string();
                    tracing::warn!(group = group.0, because, "tiering failed; will retry");
                    duty.blocked(because);
                }
            }
            unreadable.report(&duty, "unreadable streams", Duty::Tiering.period(&service.config));
        }
    }
}

/// The state of the collection of one group.
#[derive(Default)]
struct Collection {
    collector: GarbageCollector,
    uncompacted: Setbacks<ObjectId>,
}

async fn collect(service: &Arc<Service>, store: &Arc<Store>, mut rng: RngStream) {
    let mut led = Led::<Collection>::new(Duty::Collection);
    loop {
        pause(service, &mut rng).await;
        for group in service.groups.ids() {
            match led.round(service, store, group) {
                Some((round, collection)) => collection.run(&round).await,
                None => store.remove_report(group),
            }
        }
    }
}

impl Collection {
    async fn run(&mut self, round: &GroupRound<'_>) {
        let (service, group, duty) = (round.service, round.group, round.duty(Duty::Collection));
        // Compaction is due as often as a listing, which then finds the objects that it has emptied.
        if self.collector.is_due(service) {
            round.compact(&mut self.uncompacted).await;
        }
        round.forget_unreferenced(&mut self.uncompacted);
        let collected = self
            .collector
            .collect(service, round.store, group, round.term, TURN)
            .await;

        let (undeleted, period) = (self.collector.undeleted(), Duty::Collection.period(&service.config));
        undeleted.report(&duty, "deletion", period);
        self.uncompacted.report(&duty, "compaction", period);
        let backlog = self.collector.backlog() + self.uncompacted.count();
        duty.pending(backlog as u64);
        let blocker = collected.err().map(|because| because.to_string());
        match blocker
            .or_else(|| undeleted.summary())
            .or_else(|| self.uncompacted.summary())
        {
            Some(cause) => duty.blocked(cause),
            None if backlog == 0 => duty.idle(),
            None => {}
        }
    }
}
