//! `since`: finds a record by its commit time, with a binary search in the index. It reads no object.

use std::time::Duration;

use net::rt::{self, Instant};
use node_model::stream::Offset;
use node_raftstore::replication::GroupView;
use serde::{Deserialize, Serialize};

use crate::service::{
    error::{ReadError, ReadFailure},
    fork_chain::ForkChain,
    view::{Query, View},
};

/// How long a new group may take to start storing times.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until a group stores commit times.
///
/// # Errors
/// If it does not within [`HISTORY_TIMEOUT`].
pub(in crate::service) async fn wait_for_history(view: &View, deadline: Instant) -> Result<(), ReadError> {
    let view = view.until(deadline);
    let deadline = deadline.min(Instant::now() + HISTORY_TIMEOUT);
    while view.fetch_history().await?.is_none() {
        if Instant::now() >= deadline {
            let because = "the group has not begun to store commit times".to_owned();
            return Err(ReadError::Unavailable { because });
        }
        rt::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The first record of the bytes `from..to` that was committed at `since_ms` or later, or else `to`. The chain must reach `from`.
///
/// Times never decrease within a link, but may where a fork begins, because its source may be in a group with another clock.
pub(super) async fn first_record(
    chain: &ForkChain,
    from: Offset,
    to: Offset,
    since_ms: u64,
) -> Result<Offset, ReadFailure> {
    for link in chain.oldest_first() {
        let search = FirstSince {
            incarnation: link.incarnation,
            from: from.max(link.start()),
            to: to.min(link.until),
            since_ms,
            written_ms: link.written_ms,
        };
        if let Some(first) = link.view.query(search).await? {
            return Ok(first);
        }
    }
    Ok(to)
}

/// The first of the bytes `from..to` of one link that was committed at `since_ms` or later.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FirstSince {
    incarnation: u64,
    from: Offset,
    to: Offset,
    since_ms: u64,
    /// When the stream was last written.
    written_ms: u64,
}

impl Query for FirstSince {
    const NAME: &'static str = "first-since";
    type Output = Option<Offset>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        // The latest time at which a record without one can have been committed.
        let history = replica.history();
        let untimed_ms = history.map_or(self.written_ms, |history| history.times_since_ms.min(self.written_ms));
        let qualifies = |at| Ok(replica.time_at(self.incarnation, at)?.unwrap_or(untimed_ms) >= self.since_ms);
        first_byte(self.from, self.to, qualifies)
    }
}

/// The first byte of `from..to` that qualifies. If one does, all later ones must.
fn first_byte(
    from: Offset,
    to: Offset,
    mut qualifies: impl FnMut(Offset) -> Result<bool, ReadFailure>,
) -> Result<Option<Offset>, ReadFailure> {
    if from >= to || !qualifies(Offset(to.0 - 1))? {
        return Ok(None);
    }
    let (mut low, mut high) = (from.0, to.0 - 1);
    while low < high {
        let middle = low + (high - low) / 2;
        if qualifies(Offset(middle))? {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    Ok(Some(Offset(low)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_search_agrees_with_a_scan(from in 0..200_u64, to in 0..200_u64, first in 0..220_u64) {
            let found = first_byte(Offset(from), Offset(to), |at| {
                assert!((from..to).contains(&at.0), "{at:?} is outside the range");
                Ok(at.0 >= first)
            });
            prop_assert_eq!(found, Ok((from..to).find(|at| *at >= first).map(Offset)));
        }

        #[test]
        fn the_search_takes_logarithmic_steps(bits in 1..64_u32, first in any::<u64>()) {
            let (to, mut steps) = (1 << bits, 0);
            let found = first_byte(Offset(0), Offset(to), |at| {
                steps += 1;
                Ok(at.0 >= first % to)
            });
            prop_assert_eq!(found, Ok(Some(Offset(first % to))));
            prop_assert!(steps <= bits + 1);
        }
    }
}
