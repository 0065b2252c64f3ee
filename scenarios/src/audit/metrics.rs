//! The metrics of a node: they agree with its state, counters never decrease, and gauges stay within the limits of
//! `docs/reference/metrics.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use node::Node;
use node::replication::{EntryId, LocalEpoch};

use super::Auditor;
use crate::finding::Excuse;

const METRICS_ACCURACY: &str = "metrics-accuracy";
const LIMITS_RESPECTED: &str = "limits-respected";

/// Values by the name of their series, with its labels.
type Samples = BTreeMap<String, f64>;

/// The last scrape of each node, with the incarnation of its process.
#[derive(Default)]
pub(super) struct Scrapes(BTreeMap<u32, (u64, Samples)>);

/// # Errors
/// The first line that is no sample, or repeats a series.
fn parse(page: &str) -> Result<Samples, &str> {
    let mut samples = Samples::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let (series, value) = line.rsplit_once(' ').ok_or(line)?;
        let value = value.parse().map_err(|_| line)?;
        if samples.insert(series.to_owned(), value).is_some() {
            return Err(line);
        }
    }
    Ok(samples)
}

/// What a node must report of its replicas, by series. None of these values decreases within a local epoch of its group.
fn positions(node: &Node) -> BTreeMap<String, (Option<LocalEpoch>, f64)> {
    let count = |entry: Option<EntryId>| entry.map_or(0, |entry| entry.index + 1);
    let mut positions = BTreeMap::new();
    for status in node.groups().status().into_iter().filter(|status| status.is_local) {
        for (name, value) in [
            ("term", status.term),
            ("applied_entries", count(status.applied)),
            ("flushed_entries", count(status.flushed)),
            ("snapshots_installed_total", status.snapshots),
        ] {
            let series = format!("holdfast_raft_{name}{{group=\"{}\"}}", status.group);
            positions.insert(series, (node.groups().local_epoch(status.group), value as f64));
        }
    }
    positions
}

impl Scrapes {
    pub(super) async fn check(&mut self, auditor: &Auditor, id: u32) -> Option<()> {
        let (cluster, at) = (&auditor.cluster, id as usize - 1);
        let (incarnation, before) = (cluster.incarnation(id), positions(&cluster.node(at)?));
        let reply = auditor.get(id, "/metrics").await.filter(|reply| reply.is_ok)?;
        let after = positions(&cluster.node(at).filter(|_| cluster.incarnation(id) == incarnation)?);
        let report =
            |property, what: String| auditor.report(property, format!("n{id}: {what}"), Duration::ZERO, Excuse::Never);
        let inaccurate = |what| report(METRICS_ACCURACY, what);
        let invalid = |line| inaccurate(format!("invalid line `{line}`"));
        let samples = parse(&reply.text).map_err(invalid).ok()?;

        for (series, (epoch, least)) in &before {
            let value = samples.get(series);
            let (is_optional, range) = match after.get(series) {
                Some((now, most)) if now == epoch => (false, *least..=*most),
                // The replica was released during the scrape.
                None => (true, *least..=f64::INFINITY),
                // It was also created again, and has begun anew.
                Some(_) => (true, 0.0..=f64::INFINITY),
            };
            if value.map_or(!is_optional, |value| !range.contains(value)) {
                inaccurate(format!("{series} is {value:?}, but was within {range:?}"));
            }
        }
        let earlier = self.0.get(&id).filter(|(earlier, _)| *earlier == incarnation);
        for (series, earlier) in earlier.iter().flat_map(|(_, samples)| samples) {
            let name = series.split('{').next().unwrap_or_default();
            let is_counter = matches!(name.rsplit_once('_'), Some((_, "total" | "count" | "bucket")));
            if let Some(value) = samples.get(series).filter(|value| is_counter && *value < earlier) {
                inaccurate(format!("{series} has decreased from {earlier} to {value}"));
            }
        }
        let config = &cluster.shape().config;
        for (series, limit) in [
            ("holdfast_http_held_bytes", config.http.max_inflight),
            ("holdfast_live_readers", config.http.max_waiters),
            ("holdfast_connections", config.http.max_connections),
            // `reconfigure` sets it to 8 KiB.
            ("holdfast_tail_cache_bytes", config.cache.tail.max(8 << 10)),
        ] {
            let value = samples.get(series);
            if value.is_none_or(|value| *value > limit as f64) {
                let what = format!("{series} is {value:?}, but its limit is {limit}");
                report(LIMITS_RESPECTED, what);
            }
        }
        self.0.insert(id, (incarnation, samples));
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_one_number_for_each_series() {
        let samples = parse("# HELP a\na{b=\"c d\"} 1.5\n");
        assert_eq!(samples, Ok([("a{b=\"c d\"}".to_owned(), 1.5)].into()));
        for page in ["a", "a b", "a 1\na 2"] {
            assert!(parse(page).is_err(), "{page}");
        }
    }
}
