//! What all responses have shown about records and incarnations, and whether a new response contradicts it. Pure.
//!
//! Each record is sent once, so it has one offset and one commit time, in its stream and in all forks, before and after a rollback.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use sim::actor::Violation;

use super::clocks::Clocks;
use super::ending_model::EndingModel;
use super::records::{self, FORKS, Message, Time, format_time};
use super::violation::{RESUMPTION, SINCE, TIMES};
use crate::counts::Coverage;

/// The response that an observation is from.
#[derive(Clone, Debug, Default)]
pub(super) struct Source {
    /// What is violated if it contradicts an earlier one.
    pub(super) property: &'static str,
    /// The node and the request, for a report.
    pub(super) request: String,
    pub(super) stream: String,
    pub(super) token: String,
    /// How many rollbacks preceded it.
    pub(super) epoch: usize,
    /// It reflects every write that was acknowledged before this time; 0 for a local read.
    pub(super) sent_ns: u64,
    pub(super) received_ns: u64,
}

impl Source {
    /// The same response, as far as it concerns one incarnation.
    pub(super) fn about(&self, stream: &str, token: &str) -> Self {
        Self {
            stream: stream.to_owned(),
            token: token.to_owned(),
            ..self.clone()
        }
    }

    pub(super) fn violation(&self, reason: impl std::fmt::Display) -> Violation {
        self.violation_of(self.property, reason)
    }

    fn violation_of(&self, property: &'static str, reason: impl std::fmt::Display) -> Violation {
        let Self { request, stream, .. } = self;
        Violation::new(property, format!("{request}: {stream} ({}): {reason}", self.token))
    }
}

/// A record that was sent.
pub(super) struct Record {
    pub(super) stream: String,
    /// Its stored length.
    pub(super) len: u64,
    pub(super) sent_ns: u64,
    /// When it was first acknowledged or read.
    pub(super) seen_ns: u64,
    pub(super) time: Time,
    offset: Option<u64>,
    /// The last epoch in which it was seen in its own stream, and the token of that.
    home: Option<(usize, String)>,
}

/// An offset that only increases: the values that it has reached, each with the response that showed it.
#[derive(Default)]
struct Watermark(Vec<(u64, u64, &'static str)>);

impl Watermark {
    fn raise(&mut self, value: u64, source: &Source) {
        if self.0.last().is_none_or(|(last, ..)| value > *last) {
            self.0.push((value, source.received_ns, source.property));
        }
    }

    /// The value that it had reached before the request was sent, and the property of the response that showed it.
    fn before(&self, source: &Source) -> (u64, &'static str) {
        let earlier = self.0.iter().rfind(|(_, at_ns, _)| *at_ns < source.sent_ns);
        earlier.map_or((0, source.property), |(value, _, property)| (*value, *property))
    }
}

/// What is known of the stream with one token.
#[derive(Default)]
struct Incarnation {
    stream: String,
    epoch: usize,
    /// The ids of its records, by offset.
    records: BTreeMap<u64, usize>,
    earliest: Watermark,
    tail: Watermark,
    /// The first response that reported it deleted or replaced.
    ended_by: Option<Source>,
}

/// What is known of a name.
#[derive(Default)]
pub(super) struct Stream {
    /// The token that was last seen for the first time.
    pub(super) token: Option<String>,
    /// Whether a deletion was sent, which may take effect at any time.
    pub(super) may_be_deleted: bool,
    /// Whether a deletion has succeeded.
    pub(super) was_deleted: bool,
}

/// Where a read with `since` started.
pub(super) struct Seek {
    pub(super) source: Source,
    pub(super) since: String,
    pub(super) earliest: u64,
    pub(super) start: u64,
    /// Whether the stream had a record there.
    pub(super) has_record: bool,
}

/// See the [module](self).
#[derive(Default)]
pub(super) struct Observations {
    /// By id.
    records: Vec<Record>,
    /// By token.
    incarnations: BTreeMap<String, Incarnation>,
    pub(super) streams: BTreeMap<String, Stream>,
    pub(super) seeks: Vec<Seek>,
    /// By the number in the name of their stream.
    pub(super) endings: BTreeMap<usize, EndingModel>,
    /// How much was checked.
    pub(super) counts: Coverage,
    numbers: usize,
}

impl Record {
    fn commit_period(&self, clocks: &Clocks) -> RangeInclusive<String> {
        let stamps_ms = clocks.stamps_ms(self.sent_ns..=self.seen_ns);
        format_time(*stamps_ms.start())..=format_time(*stamps_ms.end())
    }
}

impl Observations {
    /// A number that no name has yet.
    pub(super) fn next_number(&mut self) -> usize {
        self.numbers += 1;
        self.numbers
    }

    /// Registers a record that is about to be sent, and returns its content.
    pub(super) fn new_record(&mut self, stream: &str, len: u64, now_ns: u64) -> String {
        self.records.push(Record {
            stream: stream.to_owned(),
            len,
            sent_ns: now_ns,
            seen_ns: u64::MAX,
            time: Time::Unknown,
            offset: None,
            home: None,
        });
        records::content(stream, self.records.len() - 1, len)
    }

    /// What is known of a name, which is in use from now on.
    pub(super) fn stream(&mut self, name: &str) -> &mut Stream {
        self.streams.entry(name.to_owned()).or_default()
    }

    /// The numbered streams with this prefix that may exist, oldest first.
    pub(super) fn existing(&self, prefix: &str) -> Vec<String> {
        let streams = self.streams.iter();
        let existing = streams.filter(|(name, stream)| name.starts_with(prefix) && !stream.was_deleted);
        existing.map(|(name, _)| name.clone()).collect()
    }

    /// The latest token of a stream, if it is from this epoch.
    pub(super) fn token(&self, stream: &str, epoch: usize) -> Option<&str> {
        let token = self.streams.get(stream)?.token.as_deref()?;
        (self.incarnations[token].epoch == epoch).then_some(token)
    }

    /// The known records of an incarnation, with their offsets.
    pub(super) fn records(&self, token: &str) -> impl DoubleEndedIterator<Item = (u64, &Record)> {
        let known = self.incarnations.get(token);
        let ids = known.into_iter().flat_map(|known| &known.records);
        ids.map(|(offset, id)| (*offset, &self.records[*id]))
    }

    /// The record that ends at this offset, if it is known.
    pub(super) fn record_before(&self, token: &str, end: u64) -> Option<&Record> {
        let (offset, id) = self.incarnations.get(token)?.records.range(..end).next_back()?;
        Some(&self.records[*id]).filter(|record| offset + record.len == end)
    }

    /// The tail that the incarnation had reached before the request was sent.
    pub(super) fn tail_before(&self, source: &Source) -> u64 {
        let known = self.incarnations.get(&source.token);
        known.map_or(0, |known| known.tail.before(source).0)
    }

    /// A response shows that the stream exists with this token.
    pub(super) fn see_incarnation(&mut self, source: &Source) -> Result<(), Violation> {
        let known = self.incarnations.entry(source.token.clone()).or_insert_with(|| {
            self.streams.entry(source.stream.clone()).or_default().token = Some(source.token.clone());
            Incarnation {
                stream: source.stream.clone(),
                epoch: source.epoch,
                ..Incarnation::default()
            }
        });
        if known.stream != source.stream {
            return Err(source.violation(format!("this is the token of {}", known.stream)));
        }
        if known.epoch != source.epoch {
            return Err(source.violation_of(RESUMPTION, "the token is the same as before the rollback"));
        }
        match self.end_before(source) {
            Some(end) => Err(end.violation(format!("reported as gone, but later served: {}", source.request))),
            None => Ok(()),
        }
    }

    /// The response that reported the incarnation as gone before the request was sent.
    pub(super) fn end_before(&self, source: &Source) -> Option<&Source> {
        let end = self.incarnations.get(&source.token)?.ended_by.as_ref();
        end.filter(|end| end.received_ns < source.sent_ns)
    }

    /// A response shows that the stream no longer has this token.
    pub(super) fn see_end(&mut self, source: &Source) -> Result<(), Violation> {
        let Some(known) = self.incarnations.get_mut(&source.token) else {
            return Err(source.violation("reported as gone, but never announced"));
        };
        known.ended_by.get_or_insert_with(|| source.clone());
        if known.epoch == source.epoch && !self.streams[&known.stream].may_be_deleted {
            return Err(source.violation("reported as gone without a deletion or a rollback"));
        }
        Ok(())
    }

    /// A response, which has no token, shows that the stream does not exist.
    pub(super) fn see_absence(&self, source: &Source) -> Result<(), Violation> {
        let Some(token) = self.token(&source.stream, source.epoch) else {
            return Ok(());
        };
        let (tail, _) = self.incarnations[token].tail.before(source);
        if tail > 0 && !self.streams[&source.stream].may_be_deleted {
            return Err(source.violation("reported as missing without a deletion or a rollback"));
        }
        Ok(())
    }

    /// A response says that a reader at this offset is up to date.
    pub(super) fn see_up_to_date(&self, source: &Source, offset: u64) -> Result<(), Violation> {
        match self.tail_before(source) {
            tail if offset < tail => Err(source.violation(format!("up to date at {offset}, but the tail was {tail}"))),
            _ => Ok(()),
        }
    }

    /// A response shows that the data before this offset is trimmed.
    pub(super) fn see_trim(&mut self, source: &Source, offset: u64) -> Result<(), Violation> {
        if offset > 0 && !records::may_be_trimmed(&source.stream) {
            return Err(source.violation(format!("the data before {offset} is omitted, but was never trimmed")));
        }
        self.see_incarnation(source)?;
        self.incarnation(source).earliest.raise(offset, source);
        Ok(())
    }

    /// A response has this `Stream-Earliest-Offset`.
    pub(super) fn see_earliest(&mut self, source: &Source, earliest: u64) -> Result<(), Violation> {
        self.see_trim(source, earliest)?;
        match self.incarnation(source).earliest.before(source) {
            (trimmed, property) if earliest < trimmed => Err(source.violation_of(
                property,
                format!("the earliest offset is {earliest}, but an earlier response omitted the data before {trimmed}"),
            )),
            _ => Ok(()),
        }
    }

    /// A response shows that the incarnation has these records.
    pub(super) fn see_messages(&mut self, source: &Source, messages: &[Message]) -> Result<(), Violation> {
        self.see_incarnation(source)?;
        for message in messages {
            let offset = message.offset;
            let id = self.identify(source, message)?;
            let end = offset + self.records[id].len;
            let known = self.incarnation(source);
            known.tail.raise(end, source);
            let first = *known.records.entry(offset).or_insert(id);
            if first != id {
                return Err(source.violation(format!("offset {offset} has record {id}, but had record {first}")));
            }
            self.see_record(source, id, message)?;
        }
        Ok(())
    }

    fn incarnation(&mut self, source: &Source) -> &mut Incarnation {
        let known = self.incarnations.get_mut(&source.token);
        known.expect("the incarnation was seen first")
    }

    fn identify(&self, source: &Source, message: &Message) -> Result<usize, Violation> {
        let is_sent = |id: &usize| {
            self.records.get(*id).is_some_and(|record| {
                (record.stream == source.stream || source.stream.starts_with(FORKS))
                    && records::content(&record.stream, *id, record.len) == message.content
            })
        };
        let Message { offset, content, .. } = message;
        let unsent = || {
            source.violation(format!(
                "offset {offset} has `{content:.20}`, which was never sent there"
            ))
        };
        records::id_of(content).filter(is_sent).ok_or_else(unsent)
    }

    fn see_record(&mut self, source: &Source, id: usize, message: &Message) -> Result<(), Violation> {
        let (record, offset) = (&mut self.records[id], message.offset);
        record.seen_ns = record.seen_ns.min(source.received_ns);
        let first = *record.offset.get_or_insert(offset);
        if first != offset {
            return Err(source.violation(format!("record {id} is at offset {offset}, but was at {first}")));
        }
        match &record.home {
            _ if record.stream != source.stream => {}
            Some((epoch, token)) if *epoch == source.epoch && *token == source.token => {}
            Some((epoch, token)) if *epoch == source.epoch => {
                return Err(source.violation(format!("record {id} belongs to the incarnation {token}")));
            }
            _ => record.home = Some((source.epoch, source.token.clone())),
        }
        match (&record.time, &message.time) {
            (Time::Unknown, time) => {
                self.counts.timed_records += u64::from(matches!(time, Time::At(_)));
                record.time = time.clone();
            }
            (first, time) if *time != Time::Unknown && time != first => {
                let reason = format!("the time of record {id} at offset {offset} is {time:?}, but was {first:?}");
                return Err(source.violation_of(TIMES, reason));
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks the order of commit times, and every read with `since`. A record is committed after it was sent and before it was seen.
    pub(super) fn check_times(&self, clocks: &Clocks) -> Result<(), Violation> {
        for (token, Incarnation { stream, .. }) in &self.incarnations {
            let mut latest: Option<&String> = None;
            for (offset, record) in self.records(token).filter(|(_, record)| record.stream == *stream) {
                let problem = match (&record.time, latest) {
                    (Time::Untimed, Some(_)) => "has no time, although an earlier record has one".to_owned(),
                    (Time::At(time), Some(latest)) if time < latest => format!("has {time} after {latest}"),
                    (Time::At(time), _) => {
                        latest = Some(time);
                        let period = record.commit_period(clocks);
                        if period.contains(time) {
                            continue;
                        }
                        format!("has {time}, but was committed in {period:?}")
                    }
                    _ => continue,
                };
                let because = format!("{stream} ({token}): the record at {offset} {problem}");
                return Err(Violation::new(TIMES, because));
            }
        }
        let mut seeks = self.seeks.iter();
        seeks.try_for_each(|seek| self.check_seek(seek, clocks))
    }

    fn check_seek(&self, seek: &Seek, clocks: &Clocks) -> Result<(), Violation> {
        let Seek { since, start, .. } = seek;
        let retained = self.records(&seek.source.token);
        for (offset, record) in retained.filter(|(offset, _)| (seek.earliest..=*start).contains(offset)) {
            let problem = match &record.time {
                Time::At(time) if offset == *start && seek.has_record && time < since => format!("is older: {time}"),
                _ if offset == *start => continue,
                Time::At(time) if time >= since => format!("is omitted: it has {time}"),
                _ if record.commit_period(clocks).start() >= since => "is omitted: it was sent later".into(),
                _ => continue,
            };
            let reason = format!("the read starts at {start}, but the record at {offset} {problem}");
            return Err(seek.source.violation_of(SINCE, reason));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::records::{JSON, LEN_MIN, TRIMMED, true_time};
    use super::super::violation::PAGES;
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// A right clock, and one that may be two seconds behind.
    fn clocks(is_true: bool) -> Clocks {
        let errors_ms = [0, if is_true { 0 } else { -2000 }];
        Clocks(errors_ms.map(|ms| jepsen::history::Track(vec![(0, ms)])).into())
    }

    fn source(token: &str, epoch: usize, at_s: u64) -> Source {
        Source {
            property: PAGES,
            request: "GET".into(),
            stream: JSON.into(),
            token: token.into(),
            epoch,
            sent_ns: at_s * SECOND,
            received_ns: at_s * SECOND + 1,
        }
    }

    fn message(id: usize, offset: u64, at_s: u64) -> Message {
        Message {
            offset,
            content: records::content(JSON, id, LEN_MIN),
            time: Time::At(true_time(at_s * SECOND)),
        }
    }

    /// The records 0 to 2 are sent at 1, 2 and 3 s. The incarnation `a` has the first two, which were committed at once.
    fn observed() -> Observations {
        let mut observations = Observations::default();
        for at_s in 1..=3 {
            observations.new_record(JSON, LEN_MIN, at_s * SECOND);
        }
        let messages = [message(0, 0, 1), message(1, 16, 2)];
        assert_eq!(observations.see_messages(&source("a", 0, 4), &messages), Ok(()));
        observations
    }

    fn violated<T>(result: Result<T, Violation>) -> Option<&'static str> {
        result.err().map(|violation| violation.invariant)
    }

    #[test]
    fn a_record_keeps_its_offset_its_incarnation_and_its_time() {
        for (token, epoch, message, expected) in [
            ("a", 0, message(1, 16, 2), None),
            ("a", 0, message(2, 32, 3), None),
            ("b", 1, message(1, 16, 2), None),
            ("b", 1, message(2, 16, 3), None),
            ("a", 0, message(2, 16, 3), Some(PAGES)),
            ("a", 0, message(1, 32, 2), Some(PAGES)),
            ("a", 0, message(3, 32, 3), Some(PAGES)),
            ("b", 0, message(1, 16, 2), Some(PAGES)),
            ("a", 1, message(1, 16, 2), Some(RESUMPTION)),
            ("a", 0, message(1, 16, 1), Some(TIMES)),
            ("b", 1, message(1, 16, 1), Some(TIMES)),
        ] {
            let seen = observed().see_messages(&source(token, epoch, 5), std::slice::from_ref(&message));
            assert_eq!(violated(seen), expected, "{token} {epoch} {message:?}");
        }
    }

    #[test]
    fn an_incarnation_ends_only_by_a_deletion_or_a_rollback_and_for_good() {
        assert_eq!(violated(observed().see_end(&source("a", 0, 5))), Some(PAGES));
        assert_eq!(violated(observed().see_end(&source("a", 1, 5))), None);
        let mut observations = observed();
        observations.stream(JSON).may_be_deleted = true;
        assert_eq!(violated(observations.see_end(&source("a", 0, 5))), None);
        assert_eq!(violated(observations.see_incarnation(&source("a", 0, 5))), None);
        assert_eq!(violated(observations.see_incarnation(&source("a", 0, 6))), Some(PAGES));
    }

    #[test]
    fn a_read_reflects_what_was_seen_before_it_was_sent() {
        for (token, epoch, at_s, expected) in [("a", 0, 4, None), ("a", 0, 5, Some(PAGES)), ("b", 1, 5, None)] {
            let source = source(token, epoch, at_s);
            assert_eq!(violated(observed().see_absence(&source)), expected);
            assert_eq!(violated(observed().see_up_to_date(&source, 16)), expected);
            assert_eq!(violated(observed().see_up_to_date(&source, 32)), None);
        }
    }

    #[test]
    fn omitted_data_must_be_trimmed() {
        assert_eq!(violated(observed().see_trim(&source("a", 0, 5), 16)), Some(PAGES));
        let trimmed = |at_s| source("t", 0, at_s).about(TRIMMED, "t");
        let mut observations = observed();
        assert_eq!(violated(observations.see_trim(&trimmed(5), 16)), None);
        assert_eq!(violated(observations.see_earliest(&trimmed(5), 0)), None);
        assert_eq!(violated(observations.see_earliest(&trimmed(6), 0)), Some(PAGES));
    }

    #[test]
    fn times_are_ordered_and_true() {
        for (at_s, has_true_clocks, expected) in [
            (3, true, None),
            (2, false, None),
            (1, false, Some(TIMES)),
            (2, true, Some(TIMES)),
            (6, true, Some(TIMES)),
            (6, false, Some(TIMES)),
        ] {
            let mut observations = observed();
            let seen = observations.see_messages(&source("a", 0, 5), &[message(2, 32, at_s)]);
            let checked = seen.and_then(|()| observations.check_times(&clocks(has_true_clocks)));
            assert_eq!(violated(checked), expected, "{at_s} {has_true_clocks}");
        }
    }

    #[test]
    fn since_starts_at_the_first_record_that_is_recent_enough() {
        for (start, expected) in [(0, Some(SINCE)), (16, None), (32, Some(SINCE))] {
            let mut observations = observed();
            observations.seeks.push(Seek {
                source: source("a", 0, 5),
                since: true_time(2 * SECOND),
                earliest: 0,
                start,
                has_record: start < 32,
            });
            assert_eq!(violated(observations.check_times(&clocks(false))), expected, "{start}");
        }
    }
}
