//! What the wall clocks of the nodes may have shown. The time of a group is the highest reading of any of its leaders.

use std::ops::RangeInclusive;

use jepsen::history::Track;
use sim::cluster::Cluster;

/// The tracks are rounded to the millisecond, and so are the readings.
const ROUNDED_MS: i64 = 2;

/// The errors of all clocks so far.
pub(super) struct Clocks(pub(super) Vec<Track>);

impl Clocks {
    pub(super) fn of(cluster: &Cluster) -> Self {
        Self(cluster.clocks().into_iter().map(Track).collect())
    }

    /// The times that a group may assign during a period, in Unix milliseconds.
    pub(super) fn stamps_ms(&self, ns: RangeInclusive<u64>) -> RangeInclusive<u64> {
        let lowest = self.0.iter().map(|clock| clock.shown_ms(ns.clone()).0).min();
        let highest = self.0.iter().map(|clock| clock.shown_ms(0..=*ns.end()).1).max();
        let margin_ms = if self.spread_ns() == 0 { 0 } else { ROUNDED_MS };
        let unix_ms =
            |ms: Option<i64>, margin_ms| sim::clock::EPOCH_MS.saturating_add_signed(ms.unwrap_or(0) + margin_ms);
        unix_ms(lowest, -margin_ms)..=unix_ms(highest, margin_ms)
    }

    /// By how much any period may have seemed longer than it was.
    pub(super) fn spread_ns(&self) -> u64 {
        let errors_ms = self.0.iter().flat_map(|clock| &clock.0).map(|(_, ms)| *ms);
        let (lowest, highest) = errors_ms.fold((0, 0), |(low, high), ms| (ms.min(low), ms.max(high)));
        match highest.abs_diff(lowest) {
            0 => 0,
            ms => (ms + ROUNDED_MS.unsigned_abs()).saturating_mul(1_000_000),
        }
    }
}
