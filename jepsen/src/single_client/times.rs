//! Commit times, and the envelopes that report them.
//!
//! The commit time of an append is at least what some server's clock showed during the request, and at most the highest reading of any
//! clock until its end. Once an envelope has shown the time, it is known exactly, also in forks.

use std::ops::Range;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use super::stream::{Appended, Stream};
use super::{Exchange, Mismatch, Times};

/// A time in milliseconds of the run. `None` if it is earlier, or the start of the run is unknown.
fn of_the_run(unix_ms: u64, exchange: Exchange<'_>) -> Option<u64> {
    unix_ms.checked_sub(exchange.reply?.details.epoch_ms?)
}

impl Appended {
    /// Whether it was certainly committed after this time.
    fn is_after(&self, unix_ms: u64, exchange: Exchange<'_>) -> bool {
        let epoch_ms = exchange.reply.and_then(|reply| reply.details.epoch_ms);
        epoch_ms.is_some_and(|epoch_ms| {
            exchange
                .moment
                .clocks
                .must_show(self.at, unix_ms.saturating_sub(epoch_ms))
        })
    }

    /// Whether `since` selects it; `None` if it may or may not.
    pub(super) fn is_at_or_after(&self, since_ms: u64, exchange: Exchange<'_>, times: &Times) -> Option<bool> {
        match times.get(&self.event) {
            Some(time_ms) => Some(*time_ms >= since_ms),
            None if self.is_after(since_ms, exchange) => Some(true),
            None => is_before(self.at.ended_ns, since_ms, exchange).then_some(false),
        }
    }

    /// Checks the time in an envelope, and records it.
    fn observe(&self, time_ms: Option<u64>, exchange: Exchange<'_>, times: &mut Times) -> Result<(), &'static str> {
        let time_ms = time_ms.ok_or("not recorded")?;
        match times.get(&self.event) {
            Some(known) if *known == time_ms => Ok(()),
            Some(_) => Err("different in an earlier response, or for another message of the append"),
            None if self.is_after(time_ms, exchange) => Err("before the append began"),
            None if is_before(self.at.ended_ns, time_ms, exchange) => Err("after the append ended"),
            None => {
                Arc::make_mut(times).insert(self.event, time_ms);
                Ok(())
            }
        }
    }
}

/// Whether no clock has shown a time until `until_ns`.
fn is_before(until_ns: u64, unix_ms: u64, exchange: Exchange<'_>) -> bool {
    of_the_run(unix_ms, exchange).is_some_and(|ms| !exchange.moment.clocks.may_have_shown(until_ns, ms))
}

impl Stream {
    /// Checks that a body is an array with the envelope of each message in a range.
    pub(super) fn check_envelopes(
        &self,
        body: &[u8],
        range: Range<u64>,
        exchange: Exchange<'_>,
        times: &mut Times,
    ) -> Result<(), Mismatch> {
        let token = exchange.reply.and_then(|reply| reply.details.token);
        let suffix = token.map_or(String::new(), |token| format!("~{token}"));
        let mut rest = body.strip_prefix(b"[").ok_or(Mismatch::Envelope(range.start))?;
        for Range { start, end } in self.records(range.start, range.end) {
            let fields = [
                format!("\"offset\":\"{start:020}{suffix}\"").into_bytes(),
                format!("\"next\":\"{end:020}{suffix}\"").into_bytes(),
                [b"\"value\":", &self.slice(start, end - 1)[..]].concat(),
            ];
            let opening: &[u8] = if start == range.start { b"{" } else { b",{" };
            let envelope = rest
                .strip_prefix(opening)
                .and_then(|rest| envelope(rest, fields.into()));
            let append = self.appends.iter().find(|append| append.end > start);
            let ((time_ms, after), append) = envelope.zip(append).ok_or(Mismatch::Envelope(start))?;
            append
                .observe(time_ms, exchange, times)
                .map_err(|why| Mismatch::CommitTime(start, why))?;
            rest = after;
        }
        if rest != b"]" {
            return Err(Mismatch::Envelope(range.end));
        }
        self.check_order_of(times)
    }

    /// Times never decrease, except at the base of a fork.
    fn check_order_of(&self, times: &Times) -> Result<(), Mismatch> {
        let known = self
            .appends
            .iter()
            .filter_map(|append| Some((append, times.get(&append.event)?)));
        let mut pairs = known.clone().zip(known.skip(1));
        match pairs.find(|((first, first_ms), (second, second_ms))| first.name == second.name && first_ms > second_ms) {
            Some(((first, _), _)) => Err(Mismatch::CommitTime(
                first.end - 1,
                "later than that of a following record",
            )),
            None => Ok(()),
        }
    }
}

/// Parses the members of an object up to its `}`: exactly `fields` and a `time`, in any order. Returns the time and the remaining input.
fn envelope(mut rest: &[u8], mut fields: Vec<Vec<u8>>) -> Option<(Option<u64>, &[u8])> {
    let mut time = None;
    for delimiter in [b",", b",", b",", b"}"] {
        if let Some(value) = rest.strip_prefix(b"\"time\":").filter(|_| time.is_none()) {
            let len = value.iter().position(|byte| b",}".contains(byte))?;
            time = Some(unix_ms(&value[..len])?);
            rest = &value[len..];
        } else {
            let field = fields.swap_remove(fields.iter().position(|field| rest.starts_with(field))?);
            rest = &rest[field.len()..];
        }
        rest = rest.strip_prefix(delimiter)?;
    }
    Some((time?, rest))
}

/// Parses `null`, or a quoted RFC 3339 time.
#[expect(clippy::option_option, reason = "`null` is valid")]
fn unix_ms(json: &[u8]) -> Option<Option<u64>> {
    let Some(text) = serde_json::from_slice::<Option<&str>>(json).ok()? else {
        return Some(None);
    };
    let since_epoch = humantime::parse_rfc3339(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    since_epoch.as_millis().try_into().ok().map(Some)
}
