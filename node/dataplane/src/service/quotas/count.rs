//! Count of the streams of a quota, and of their bytes.

use std::{io, time::Duration};

use net::rt::{Instant, Quantum};
use node_policy::access::Quota;
use node_raftstore::replication::GroupView;
use serde::{Deserialize, Serialize};

use super::{at_limit::charged_bytes, tally::Amount};
use crate::service::{error::ReadFailure, view::Query};

/// Streams that are read at once.
const ROWS: Quantum = Quantum::new(1..=1000);

/// How many streams a quota has in one group, and, if that is limited, how many bytes.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Count {
    scopes: Vec<CountedScope>,
    needs_bytes: bool,
}

#[derive(Clone, Serialize, Deserialize)]
struct CountedScope {
    bucket: String,
    prefix: String,
    /// Whether `prefix` is the whole name.
    exact: bool,
}

impl Count {
    pub(super) fn of(quota: &Quota) -> Self {
        let scopes = quota.scopes.iter().map(|scope| CountedScope {
            bucket: scope.bucket.clone(),
            prefix: scope.prefix.clone(),
            exact: scope.exact,
        });
        Self {
            scopes: scopes.collect(),
            needs_bytes: quota.stored.is_some(),
        }
    }
}

impl Query for Count {
    const NAME: &'static str = "quota-count";
    const SCANS: bool = true;
    /// The amount, and how long the replica was busy.
    type Output = (Amount, Duration);

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let began = Instant::now();
        Ok((count(replica, self)?, began.elapsed()))
    }
}

fn count(view: &GroupView, query: &Count) -> io::Result<Amount> {
    let mut all = Amount::default();
    for scope in &query.scopes {
        if scope.exact {
            let rows = view.list(&scope.bucket, &scope.prefix, None, 1)?;
            if let Some((_, row)) = rows.first().filter(|(name, _)| *name == scope.prefix) {
                all.streams += 1;
                all.stored += charged_bytes(row);
            }
            continue;
        }
        // A bucket has a counter of its streams.
        if scope.prefix.is_empty() && !query.needs_bytes {
            all.streams += view.streams_in(&scope.bucket)?;
            continue;
        }
        let mut after: Option<String> = None;
        loop {
            let rows = view.list(&scope.bucket, &scope.prefix, after.as_deref(), ROWS.get())?;
            all.streams += rows.len() as u64;
            all.stored += rows.iter().map(|(_, row)| charged_bytes(row)).sum::<u64>();
            match rows.last() {
                Some((name, _)) if rows.len() == ROWS.get() => after = Some(name.clone()),
                _ => break,
            }
        }
    }
    Ok(all)
}
