//! The background tasks of tiering and backups, boxed as those of [`node_dataplane::service::tasks`].

use std::{sync::Arc, time::Duration};

use net::rng::{RngSource, RngStream};
use net::rt;
use node_dataplane::service::{Service, tasks::Task};
use node_raftstore::objects::Store;

use crate::{backup, tiering};

pub fn tier(service: &Arc<Service>, store: &Arc<Store>, rng: RngStream) -> Task {
    Box::pin(tiering::run_worker(service.clone(), store.clone(), rng))
}

pub fn back_up(service: &Arc<Service>, store: &Arc<Store>, rng: RngStream) -> Task {
    Box::pin(backup::back_up_groups(service.clone(), store.clone(), rng))
}

pub fn back_up_before_stop(service: &Arc<Service>, timeout: Duration) -> Task {
    let rng = RngSource::from_seed(rt::random_u64()).stream("last backup");
    Box::pin(backup::back_up_before_stop(service.clone(), rng, timeout))
}

pub fn send_heartbeats(service: &Arc<Service>, store: &Arc<Store>) -> Task {
    Box::pin(backup::send_heartbeats(service.clone(), store.clone()))
}
