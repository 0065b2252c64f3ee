//! The background tasks that manage a cluster and its data, boxed as those of [`node_dataplane::service::tasks`].

use std::{sync::Arc, time::Duration};

use net::rng::{RngSource, RngStream};
use net::rt;
use node_dataplane::service::{Service, tasks::Task};
use node_raftstore::objects::Store;

use crate::{admin::events, backup, operations::Operations, tiering};

pub fn run_operations(operations: &Arc<Operations>) -> Task {
    Box::pin(operations.clone().run())
}

pub fn coordinate_erasures(operations: &Arc<Operations>) -> Task {
    let operations = operations.clone();
    Box::pin(async move { operations.erasures.run().await })
}

pub fn screen_join_requests(operations: &Arc<Operations>) -> Task {
    Box::pin(operations.clone().screen_join_requests())
}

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

pub fn report_events(service: &Arc<Service>) -> Task {
    Box::pin(events::report(service.clone()))
}

pub fn monitor_disk_space(service: &Arc<Service>) -> Task {
    Box::pin(events::monitor_disk_space(service.clone()))
}
