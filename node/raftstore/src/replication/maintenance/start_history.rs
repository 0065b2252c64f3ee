//! Starts the history of the groups that this node leads, also if they get no writes. See `group::start_history`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use net::rt::Instant;

use crate::replication::{
    clock::CheckedClock,
    group::{Group, Leader, start_history::ATTEMPT_TIMEOUT},
};
use crate::ticks::Ticks;

/// Ends when all groups have a current history.
pub(crate) async fn run(groups: Vec<Arc<Group>>, clock: Arc<CheckedClock>, interval: Duration, ticks: Ticks) {
    loop {
        ticks.wait(interval).await;
        let due: Vec<_> = groups.iter().filter(|group| !group.has_current_history()).collect();
        if due.is_empty() {
            return;
        }
        let (clock, deadline) = (&*clock, Instant::now() + ATTEMPT_TIMEOUT);
        let led = due.into_iter().filter(|group| group.leader() == Leader::ThisNode);
        // The next round repeats what has failed.
        join_all(led.map(|group| async move {
            let now_ms = clock.stamp_ms(group, deadline).await?;
            group.start_history(now_ms, deadline).await.ok()
        }))
        .await;
    }
}
