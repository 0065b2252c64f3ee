//! Log events for operators, with stable names, about what changes in a node.
//!
//! | event | meaning |
//! |---|---|
//! | `leader_changed` | another node leads a group |
//! | `group_has_no_leader`, `group_serves_again` | no leader is known for longer than an election takes, and the end of that |
//! | `slow_sync` | a sync of the journal took longer than a second |
//! | `disk_filling` | the disk is 85 % full |
//! | `appends_refused`, `appends_accepted` | the disk has less free space than the reserve, and the end of that |
//! | `clock_skew`, `clock_agrees` | the clock of another node differs by more than a second, and the end of that |
//! | `duty_overdue`, `duty_recovered` | background work has made no progress within its period, and the end of that |
//!
//! A value that changes often is [counted](change::Change), not logged each time.

mod change;
mod clocks;
mod disk;
mod leaders;

use std::{sync::Arc, time::Duration};

use futures_util::future::join5;
use net::rt;
use node_dataplane::service::Service;

use super::{duties, warnings::watch_expiry};

/// The pause between two events about slow syncs.
const SLOW_SYNC_INTERVAL: Duration = Duration::from_secs(10);

/// Logs the events of a node until it is dropped.
pub(crate) async fn report(service: Arc<Service>) {
    join5(
        leaders::watch(&service),
        slow_syncs(&service),
        clocks::watch(&service),
        watch_expiry(&service),
        duties::watch(&service),
    )
    .await;
}

/// Monitors the free space of the disk until it is dropped. Appends that wait for room go on only while this runs.
pub(crate) async fn monitor_disk_space(service: Arc<Service>) {
    disk::watch(&service).await;
}

async fn slow_syncs(service: &Service) {
    loop {
        let slow = service.groups.journal().slow_syncs().await;
        let longest_ms = u64::try_from(slow.longest.as_millis()).unwrap_or(u64::MAX);
        tracing::warn!(event = "slow_sync", longest_ms, count = slow.count, "slow disk sync");
        rt::sleep(SLOW_SYNC_INTERVAL).await;
    }
}
