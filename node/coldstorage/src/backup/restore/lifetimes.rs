//! Lifetimes after a restore or a forced recovery. The groups' time jumps to the present, but the uses of a stream in
//! between were lost or impossible. So TTLs restart. Expiry times and retention by age are promises about the present
//! time, so they apply, and are announced. Idle timeouts need nothing: each new leader waits a whole one.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use net::rt::{self, Quantum};
use node_model::stream::{Command, Lifetime, Op, StreamName, StreamRow, group_of};
use node_raftstore::replication::Groups;

use super::{FilledGroups, RestoreError};

/// Commands that are applied at once.
const BATCH: Quantum = Quantum::new(2..=2048);

/// Names in one warning.
const NAMES_MAX: usize = 5;

/// The streams that the present time affects.
#[derive(Default)]
pub(super) struct Lifetimes {
    restarted: Vec<StreamName>,
    expired: Vec<StreamName>,
    trimmed: Vec<StreamName>,
}

impl Lifetimes {
    /// Scans all streams.
    pub(super) async fn of(groups: &Groups, now_ms: u64) -> Result<Self, RestoreError> {
        let groups = groups.clone();
        let scanning = rt::blocking(move || {
            let mut found = Self::default();
            for view in groups.ids().map(|group| groups.view(group)) {
                let then_ms = view.now_ms();
                view.each_stream(|name, row| {
                    if !row.is_tombstone && !row.is_expired(then_ms) {
                        found.add(name, row, now_ms);
                    }
                    Ok(())
                })?;
            }
            io::Result::Ok(found)
        });
        scanning
            .await
            .map_err(io::Error::other)
            .flatten()
            .map_err(RestoreError::Index)
    }

    fn add(&mut self, name: &StreamName, row: &StreamRow, now_ms: u64) {
        if matches!(row.lifetime, Lifetime::Ttl { .. }) {
            self.restarted.push(name.clone());
        } else if row.is_expired(now_ms) {
            return self.expired.push(name.clone());
        }
        let oldest = row.marks.first().zip(row.retention.age_ms);
        if oldest.is_some_and(|(mark, age_ms)| mark.last_ms.saturating_add(age_ms) <= now_ms) {
            self.trimmed.push(name.clone());
        }
    }

    /// What is deleted as soon as the cluster serves.
    pub(super) fn warnings(&self) -> Vec<String> {
        let kinds = [
            (
                "streams that expire at once, because their time has passed",
                &self.expired,
            ),
            (
                "streams whose oldest data expires at once, by their retention",
                &self.trimmed,
            ),
        ];
        let affected = kinds.into_iter().filter(|(_, names)| !names.is_empty());
        affected
            .map(|(what, names)| format!("{what}: {}", sample(names)))
            .collect()
    }
}

/// The first few names, and how many follow.
pub(super) fn sample(names: &[StreamName]) -> String {
    let first: Vec<String> = names
        .iter()
        .take(NAMES_MAX)
        .map(|name| format!("{:?}", name.path()))
        .collect();
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{}, and {more} more", first.join(", ")),
    }
}

/// Restarts the TTLs of filled groups, which are expected to serve after `delay`.
pub(super) async fn restart(groups: &Groups, filled: &mut FilledGroups, delay: Duration) -> Result<(), RestoreError> {
    let lifetimes = Lifetimes::of(groups, groups.wall_clock_ms()).await?;
    for warning in lifetimes.warnings() {
        tracing::warn!(event = "warning", "{warning}");
    }
    for batch in lifetimes.restarted.chunks(BATCH.get()) {
        for stream in batch {
            let group = group_of(stream, groups.count());
            let at_ms = groups.now_ms(group) + delay.as_millis() as u64;
            if let Some(restoration) = filled.get_mut(&group) {
                restoration.add_command(&Command::new(stream.clone(), Op::RestartTtl { at_ms }, Bytes::new()));
            }
        }
        for restoration in filled.values_mut() {
            restoration.wait_applied_all().await?;
        }
    }
    Ok(())
}
