//! Watermarks: up to which time the backups of a node's groups are complete.
//!
//! The files of a backup do not tell whether a group that ends early was idle, or has lost its last writes. A restore needs
//! that to bring all groups to one time.
//!
//! ```text
//! CLUSTER/until/GENERATION-DATA-RANDOM     each replaces the earlier ones of its node
//! ```

use futures_util::future::join_all;
use net::rt::{self, Instant};
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_raftstore::objects::{ColdReadError, Kind, Store, StoreError, packed, upload_timeout};
use serde::{Deserialize, Serialize};

/// By how much the time of a group may be ahead of the fastest clock. Beyond that, it stands still.
const SKEW_MS: u64 = 5000;

/// The longest watermark; bytes.
const BYTES_MAX: u64 = 64 << 10;

const WATERMARK: Kind = Kind {
    magic: b"HFWM",
    version: 1,
    name: "watermark",
};

/// A watermark.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Watermark {
    /// In Unix milliseconds. Whatever the groups have acknowledged before is backed up.
    pub(super) at_ms: u64,
    pub(super) groups: Vec<GroupId>,
    /// Whether the node has stopped. Unless another continues these groups, they have no later write.
    pub(super) is_last: bool,
    /// Whether the time of some group is ahead of the clocks, so that commit times do not order the writes.
    pub(super) is_standing_still: bool,
}

fn prefix_of(cluster: u128, generation: u64) -> String {
    format!("{cluster:032x}/until/{generation:x}-")
}

impl Watermark {
    /// A watermark of the present time, so far for no group. It is taken from the fastest clock, so that it follows the commit
    /// time of every earlier write, whichever leader has stamped that.
    pub(super) fn now(service: &Service) -> Self {
        let (groups, wall_ms) = (&service.groups, service.groups.wall_clock_ms());
        let fastest_ms = groups.clocks().and_then(|clocks| {
            let right = clocks
                .readings
                .iter()
                .filter(|(node, _)| clocks.error_ms(**node).is_none());
            let own_ms = *clocks.readings.get(&groups.member_id())?;
            Some((wall_ms + right.map(|(_, ms)| *ms).max()?).saturating_sub(own_ms))
        });
        let fastest_ms = fastest_ms.unwrap_or(wall_ms);
        let latest_ms = groups.ids().map(|group| groups.now_ms(group)).max().unwrap_or_default();
        Self {
            at_ms: fastest_ms.max(latest_ms),
            groups: Vec::new(),
            is_last: false,
            is_standing_still: latest_ms > fastest_ms + SKEW_MS,
        }
    }

    /// Stores it, and deletes the earlier ones of this node. `stored` are their names, if those are known.
    pub(super) async fn put(
        &self,
        service: &Service,
        store: &Store,
        (cluster, generation): (u128, u64),
        stored: &mut Option<String>,
    ) -> Result<(), StoreError> {
        let prefix = format!(
            "{}{}-",
            prefix_of(cluster, generation),
            service.membership.status().data
        );
        let earlier = match stored.take() {
            Some(name) => vec![name],
            None => store.names(&prefix, None).await?,
        };
        let key = format!("{prefix}{:016x}", rt::random_u64());
        store
            .put(&key, &packed(WATERMARK, self), Instant::now() + upload_timeout(0))
            .await?;
        for name in &earlier {
            store.remove(name).await?;
        }
        *stored = Some(key);
        Ok(())
    }

    /// The watermarks of a generation, without those that are corrupt.
    pub(super) async fn all(store: &Store, cluster: u128, generation: u64) -> Result<Vec<Self>, StoreError> {
        loop {
            let names = store.names(&prefix_of(cluster, generation), None).await?;
            let reads: Vec<_> = names
                .iter()
                .map(|name| store.file(WATERMARK, name, BYTES_MAX))
                .collect();
            let mut read = join_all(reads).await;
            // A running cluster has replaced one.
            if read.iter().any(|it| matches!(it, Err(ColdReadError::Missing { .. })))
                && store.names(&prefix_of(cluster, generation), None).await? != names
            {
                continue;
            }
            read.retain(|it| !it.as_ref().is_err_and(ColdReadError::is_for_good));
            return Ok(read.into_iter().collect::<Result<_, _>>()?);
        }
    }
}

/// Up to which time each group is backed up; `u64::MAX` if it is complete. `None`: that is not known of all.
pub(super) fn backed_up_until(watermarks: &[Watermark], groups: u32) -> Option<Vec<u64>> {
    let until = |group| {
        let covering = watermarks.iter().filter(|it| it.groups.contains(&group));
        let latest = covering.max_by_key(|it| it.at_ms).filter(|it| !it.is_standing_still)?;
        Some(if latest.is_last { u64::MAX } else { latest.at_ms })
    };
    GroupId::all(groups).map(until).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(at_ms: u64, groups: &[u32], is_last: bool) -> Watermark {
        Watermark {
            at_ms,
            groups: groups.iter().copied().map(GroupId).collect(),
            is_last,
            is_standing_still: false,
        }
    }

    #[test]
    fn the_latest_watermark_of_each_group_counts() {
        let marks = [mark(10, &[0, 1], true), mark(20, &[1], false), mark(5, &[2], false)];
        assert_eq!(backed_up_until(&marks, 3), Some(vec![u64::MAX, 20, 5]));
        assert_eq!(backed_up_until(&marks, 4), None);
        let ahead = Watermark {
            is_standing_still: true,
            ..mark(30, &[2], false)
        };
        assert_eq!(backed_up_until(&[&marks[..], &[ahead]].concat(), 3), None);
    }

    /// Golden.
    #[test]
    fn a_watermark_keeps_its_first_format() {
        let head = packed(WATERMARK, &mark(300, &[1, 2], true)).head;
        assert_eq!(
            (&head[..5], &head[13..]),
            (&b"HFWM\x01"[..], &[0xac, 2, 2, 1, 2, 1, 0][..])
        );
    }
}
