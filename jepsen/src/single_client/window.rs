//! Records, and where a read with `tail` or `since` starts.

use std::ops::Range;

use super::stream::Stream;
use super::{Exchange, Kind, Times};

/// The smallest value of `http.max_read`. The model does not know the setting, so it accepts any limit from this one on.
const MAX_READ_MIN: u64 = 64 * 1024;

impl Stream {
    /// The messages of a JSON stream, or the appends of any other, cut to a range.
    pub(super) fn records(&self, from: u64, to: u64) -> Vec<Range<u64>> {
        let ends: Vec<u64> = match self.kind() {
            Kind::Json => {
                let bytes = (from + 1..).zip(self.slice(from, to));
                bytes.filter_map(|(end, byte)| (byte == b'\n').then_some(end)).collect()
            }
            Kind::Bytes | Kind::Text => self.appends.iter().map(|append| append.end).collect(),
        };
        let inner = ends.into_iter().filter(|end| from < *end && *end < to);
        let mut start = from;
        let ends = inner.chain((from < to).then_some(to));
        ends.map(|end| std::mem::replace(&mut start, end)..end).collect()
    }

    /// The valid starts of a read that ends at `end`: at least one. If both `tail` and `since` are given, the later start wins.
    pub(super) fn starts(&self, end: u64, max_bytes: Option<u64>, exchange: Exchange<'_>, times: &Times) -> Vec<u64> {
        let options = &exchange.call.options;
        let by_count = options.tail.map(|count| self.starts_of_last(count, end, max_bytes));
        let by_time = options
            .since_ms
            .map(|ms| self.starts_since(ms, self.earliest, exchange, times));
        let [by_count, by_time] = [by_count, by_time].map(|starts| starts.unwrap_or_else(|| vec![self.earliest]));
        let later = |one: u64| by_time.iter().map(move |other| one.max(*other).min(end));
        let mut starts: Vec<u64> = by_count.into_iter().flat_map(later).collect();
        starts.sort_unstable();
        starts.dedup();
        starts
    }

    /// The last `count` records, without the oldest ones that exceed the size limit. The newest is always included.
    fn starts_of_last(&self, count: u64, end: u64, max_bytes: Option<u64>) -> Vec<u64> {
        let records = self.records(self.earliest, end);
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let (mut starts, mut start) = (Vec::new(), end);
        for record in records.iter().rev().take(count) {
            let (len, has_record) = (end - record.start, start < end);
            if has_record && max_bytes.is_some_and(|max| len > max) {
                break;
            }
            if has_record && len > MAX_READ_MIN {
                starts.push(start);
            }
            start = record.start;
        }
        starts.push(start);
        starts
    }

    /// Each record from `earliest` on that may be the first with at least this commit time, and the tail if none must have it.
    pub(super) fn starts_since(&self, since_ms: u64, earliest: u64, exchange: Exchange<'_>, times: &Times) -> Vec<u64> {
        let (mut starts, mut start) = (Vec::new(), earliest);
        for append in self.appends.iter().filter(|append| append.end > earliest) {
            match append.is_at_or_after(since_ms, exchange, times) {
                Some(false) => {}
                Some(true) => break,
                None => starts.push(start),
            }
            start = append.end;
        }
        starts.push(start);
        starts
    }
}
