//! The background tasks that manage a cluster, boxed as those of [`node_dataplane::service::tasks`].

use std::sync::Arc;

use node_dataplane::service::{Service, tasks::Task};

use crate::{admin::events, operations::Operations};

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

pub fn report_events(service: &Arc<Service>) -> Task {
    Box::pin(events::report(service.clone()))
}

pub fn monitor_disk_space(service: &Arc<Service>) -> Task {
    Box::pin(events::monitor_disk_space(service.clone()))
}
