//! Monitor of the disk's free space: it keeps the journal informed of what other programs take and give back, and logs when
//! the disk is filling or full.

use std::time::Duration;

use net::rt::{self, Instant};
use node_dataplane::service::Service;
use storage::disk::Space;

use super::change::Change;

/// The pause between two measurements.
const INTERVAL: Duration = Duration::from_secs(2);
/// The same while so many bytes are free that no program fills the disk in that time.
const INTERVAL_WITH_ROOM: Duration = Duration::from_secs(10);
const ROOM: u64 = 32 << 30;
/// The same while appends are refused or wait, so that they go on soon after there is room.
const INTERVAL_WHILE_FULL: Duration = Duration::from_millis(250);

/// The disk counts as filling from this usage on, in percent, until usage falls below the second limit.
const FILLING_PERCENT: u64 = 85;
const NOT_FILLING_PERCENT: u64 = 80;

/// Monitors the disk until it is dropped.
pub(super) async fn watch(service: &Service) {
    let journal = service.groups.journal();
    journal.reserve_space(service.config.journal.reserve);
    let (mut is_filling, mut refuses) = (Change::new(false), Change::new(false));
    loop {
        let measured = journal.clone();
        match rt::offload(async move { measured.refresh_space().await }).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "failed to read free disk space"),
            Err(error) => tracing::debug!(%error, "the task that reads free disk space failed"),
        }
        if let Some(space) = journal.space() {
            log(service, space, &mut is_filling, &mut refuses);
        }
        if refuses.seen() || journal.is_short_of_space() || journal.is_full() {
            rt::sleep(INTERVAL_WHILE_FULL).await;
        } else if let Some(space) = journal.space() {
            let has_room = space.free > ROOM;
            let interval = if has_room { INTERVAL_WITH_ROOM } else { INTERVAL };
            rt::race(service.groups.ticks().wait(interval), journal.wait_until_full()).await;
        } else {
            journal.wait_until_full().await;
        }
    }
}

fn log(service: &Service, space: Space, is_filling: &mut Change<bool>, refuses: &mut Change<bool>) {
    let now = Instant::now();
    let Space { free, total } = space;
    let used_percent = used_percent(space);
    let limit = if is_filling.seen() {
        NOT_FILLING_PERCENT
    } else {
        FILLING_PERCENT
    };
    let changed = is_filling.update(used_percent >= limit, now);
    if changed.is_some_and(|changed| changed.to) {
        tracing::warn!(event = "disk_filling", used_percent, free, total, "disk usage is high");
    }
    let reserve = service.config.journal.reserve;
    let journal = service.groups.journal();
    match refuses.update(journal.take_refusal() || journal.is_short_of_space(), now) {
        Some(changed) if changed.to => tracing::error!(
            event = "appends_refused",
            free,
            reserve,
            changes = changed.changes,
            "disk nearly full; rejecting appends, but still accepting deletes and trims"
        ),
        Some(changed) => tracing::info!(
            event = "appends_accepted",
            free,
            changes = changed.changes,
            "disk space is available again; accepting appends"
        ),
        None => {}
    }
}

/// How much of the disk is used, in percent, rounded down.
fn used_percent(Space { free, total }: Space) -> u64 {
    let used = u128::from(total.saturating_sub(free));
    u64::try_from(used * 100 / u128::from(total.max(1))).unwrap_or(100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_a_percentage_of_the_usable_space() {
        let percent = |free, total| used_percent(Space { free, total });
        assert_eq!(
            [percent(15, 100), percent(16, 100), percent(0, u64::MAX)],
            [85, 84, 100]
        );
        assert_eq!(percent(5, 0), 0);
    }
}
