//! A stream with a retention policy deletes its oldest records neither earlier nor later than the policy specifies.
//!
//! Offsets never change, so every record has one position for ever, and a read from any offset returns the records that lie there. The
//! earliest offset only grows. A record may only be deleted if it is older than the age, by what the clocks may have shown, or if as many
//! bytes as the size lie behind it. At most an eighth more than the size is kept, and one append. In the recovery phase records that are
//! older than the age and an eighth are deleted after some time.
//!
//! Local reads may be stale, so only the positions that they show are checked.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use crate::client::BEGINNING;
use crate::history::{Answer, Ending, Event, History, Op, Policy, Read, Refusal, Seen};
use crate::record::{LEN_MIN, Tag};
use crate::single_client::{Moment, Span, max_age_ms};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("retention-enforced", check);

const MS: u64 = 1_000_000;

/// How long a record that is too old may still exist in the recovery phase: the interval between two checks, a proposal, and the election
/// of a leader.
const DELETED_WITHIN_NS: u64 = 3_000 * MS;

fn check(history: &History) -> Verdict {
    if !history.offsets_are_bytes {
        return Verdict::Holds;
    }
    for part in history.by_stream().iter().filter(|part| part.lives_once) {
        let result = earliest_offset_grows(&part.events).and_then(|()| match part.policy {
            None => Ok(()),
            Some(policy) => Positions::of(&part.events, policy, history)?.check(),
        });
        if let Err((because, operations)) = result {
            return PROPERTY.violated(format!("{}: {because}", part.stream), operations);
        }
    }
    Verdict::Holds
}

/// A description of a violation, and the calls concerned.
type Violation = (String, Vec<u32>);

fn earliest_offset_grows(events: &[&Event]) -> Result<(), Violation> {
    let known: Vec<(&Event, u64)> = events
        .iter()
        .filter_map(|event| Some((*event, earliest(event)?)))
        .collect();
    for event in events {
        let Some(begins) = begins_at_most(event) else { continue };
        let before = known.iter().filter(|(other, _)| other.precedes(event));
        if let Some((other, earliest)) = before.max_by_key(|(_, earliest)| *earliest)
            && *earliest > begins
        {
            let because = format!(
                "the earliest offset regressed from {earliest} (request {other}) to at most {begins} (request {event})"
            );
            return Err((because, vec![other.id, event.id]));
        }
    }
    Ok(())
}

/// The earliest offset, if the answer contains it.
pub(super) fn earliest(event: &Event) -> Option<u64> {
    match &event.ending {
        Ending::Refused(Refusal::Gone { earliest }) if !event.is_local_read() => earliest.as_ref()?.parse().ok(),
        Ending::Done(Answer::Trimmed { earliest }) => earliest.parse().ok(),
        // A read from the beginning starts at the earliest offset.
        Ending::Done(Answer::Read(seen)) if is_from_beginning(event) && !event.is_local_read() => {
            seen.next.parse::<u64>().ok()?.checked_sub(seen.bytes)
        }
        _ => None,
    }
}

fn is_from_beginning(event: &Event) -> bool {
    matches!(&event.op, Op::Read(read) if read.from == BEGINNING && !read.bootstrap)
}

/// An upper bound of the earliest offset, if the answer shows one.
fn begins_at_most(event: &Event) -> Option<u64> {
    match event.seen() {
        Some((read, _)) if read.local || read.bootstrap => None,
        Some((read, _)) if read.from != BEGINNING => read.from.parse().ok(),
        _ => earliest(event),
    }
}

/// A record with its position.
#[derive(Clone, Copy)]
struct Position {
    tag: Tag,
    end: u64,
    /// The call that shows it.
    shown_by: u32,
}

/// A stream with its retention policy, and the positions of its records, as answers show them.
struct Positions<'a> {
    events: &'a [&'a Event],
    policy: Policy,
    history: &'a History,
    /// When the recovery phase began.
    recovery_ns: u64,
    /// By the offset at which the record begins.
    by_start: BTreeMap<u64, Position>,
    /// The first attempt at each record.
    writers: FxHashMap<Tag, &'a Event>,
    longest: u64,
}

impl<'a> Positions<'a> {
    fn of(events: &'a [&'a Event], policy: Policy, history: &'a History) -> Result<Self, Violation> {
        let mut positions = Self {
            events,
            policy,
            history,
            recovery_ns: history.first_of_recovery().map_or(u64::MAX, |first| first.invoked.ns),
            by_start: BTreeMap::new(),
            writers: FxHashMap::default(),
            longest: 0,
        };
        for event in events {
            if let Some((tag, len)) = written(event) {
                positions.writers.entry(tag).or_insert(event);
                positions.longest = positions.longest.max(len);
            }
        }
        let mut starts: FxHashMap<Tag, u64> = FxHashMap::default();
        for event in events {
            for (tag, start, end) in positions.shown_by(event) {
                let shown_by = event.id;
                let before = positions.by_start.range(..end).next_back();
                if let Some((at, other)) = before
                    && other.end > start
                    && (*at, other.tag, other.end) != (start, tag, end)
                {
                    let because = format!(
                        "record {tag} at {start}..{end} (request {shown_by}) overlaps record {} at {at}..{} (request {})",
                        other.tag, other.end, other.shown_by
                    );
                    return Err((because, vec![other.shown_by, shown_by]));
                }
                let known = *starts.entry(tag).or_insert(start);
                if known != start {
                    return Err((
                        format!("record {tag} appears at offsets {known} and {start}"),
                        vec![shown_by],
                    ));
                }
                let position = Position { tag, end, shown_by };
                positions.by_start.entry(start).or_insert(position);
            }
        }
        Ok(positions)
    }

    /// The records whose positions an answer shows, with start and end, the last one first.
    fn shown_by(&self, event: &Event) -> Vec<(Tag, u64, u64)> {
        let tags = match event.seen() {
            Some((_, seen)) if !seen.inside_a_record => seen.tags.clone(),
            _ => Vec::from_iter(event.tag().filter(|_| event.stored())),
        };
        let Some(mut end) = next(event) else { return Vec::new() };
        let mut found = Vec::new();
        for tag in tags.into_iter().rev() {
            let len = self.writers.get(&tag).and_then(|writer| written(writer));
            let Some(start) = len.and_then(|(_, len)| end.checked_sub(len)) else {
                break;
            };
            found.push((tag, start, end));
            end = start;
        }
        found
    }

    fn check(&self) -> Result<(), Violation> {
        self.tail_grows()?;
        for event in self.events {
            if let Some(earliest) = earliest(event) {
                self.is_not_too_early(event, earliest)?;
            }
            if let Some(begins) = begins_at_most(event) {
                self.is_not_too_large(event, begins)?;
                self.is_not_too_old(event, begins)?;
            }
        }
        Ok(())
    }

    /// A later answer has no smaller tail.
    fn tail_grows(&self) -> Result<(), Violation> {
        for event in self.events {
            // A read that didn't reach the tail may end anywhere.
            let is_partial = |(read, seen): (&Read, &Seen)| read.local || read.live.is_some() || !seen.up_to_date;
            if !event.seen().is_some_and(is_partial)
                && let Some(next) = next(event)
                && let Some((end, other)) = self.tail_before(event)
                && end > next
            {
                let because = format!("the tail regressed from {end} (request {other}) to {next} (request {event})");
                return Err((because, vec![other.id, event.id]));
            }
        }
        Ok(())
    }

    /// A lower bound of the tail when a call began, and the call that shows it.
    fn tail_before(&self, event: &Event) -> Option<(u64, &'a Event)> {
        let before = self.events.iter().filter(|other| other.precedes(event));
        let tails = before.filter_map(|other| Some((next(other)?, *other)));
        tails.max_by_key(|(end, _)| *end)
    }

    /// Everything before the earliest offset could be deleted, by age or by size.
    fn is_not_too_early(&self, event: &Event, earliest: u64) -> Result<(), Violation> {
        let policy = self.policy;
        if earliest == 0 {
            let because = format!("request {event} was rejected as trimmed, but the earliest offset is 0");
            return if event.is_refused() {
                Err((because, vec![event.id]))
            } else {
                Ok(())
            };
        }
        let last_deleted = self.by_start.range(..earliest).next_back();
        if let Some((start, Position { tag, end, shown_by })) = last_deleted
            && *end > earliest
        {
            let because = format!(
                "request {event} reported the earliest offset {earliest}, inside record {tag} at {start}..{end}"
            );
            return Err((because, vec![*shown_by, event.id]));
        }
        let exceeds_size = policy.bytes.is_some_and(|bytes| {
            let later = self.events.iter().filter(|other| {
                other.invoked.order > event.returned_order() && !other.is_local_read() && reached_tail(other)
            });
            let tail_at_most = later.filter_map(|other| next(other)).min();
            tail_at_most.is_none_or(|tail| tail.saturating_sub(earliest) >= bytes)
        });
        let writer = last_deleted.and_then(|(_, place)| self.writers.get(&place.tag));
        let exceeds_age = policy.age_s.is_some_and(|age_s| {
            let until_ns = Moment::of(event, self.history).span.ended_ns;
            writer.is_none_or(|writer| {
                // A retry, or an attempt with an unknown outcome, may have stored it at any later time.
                let since = Span {
                    began_ns: writer.invoked.ns,
                    ended_ns: until_ns,
                };
                self.history.may_have_passed(since, until_ns, u64::from(age_s) * 1000)
            })
        });
        if exceeds_size || exceeds_age {
            return Ok(());
        }
        let because = format!("request {event} found data before offset {earliest} deleted too early ({policy})");
        let operations = writer.map(|writer| writer.id).into_iter().chain([event.id]);
        Err((because, operations.collect()))
    }

    /// At most the size, an eighth of it and one append are kept.
    fn is_not_too_large(&self, event: &Event, begins: u64) -> Result<(), Violation> {
        let (Some(bytes), Some((tail, other))) = (self.policy.bytes, self.tail_before(event)) else {
            return Ok(());
        };
        // Records are deleted in runs of this length, or of one append, and the last run may be longer by one append.
        let most = bytes + (bytes / 8).max(self.longest) + self.longest;
        if tail.saturating_sub(begins) <= most {
            return Ok(());
        }
        let because =
            format!("request {event} found offsets {begins}..{tail} retained, beyond the limit of {bytes} bytes");
        Err((because, vec![other.id, event.id]))
    }

    /// In the recovery phase records that are too old are deleted.
    fn is_not_too_old(&self, event: &Event, begins: u64) -> Result<(), Violation> {
        if let Some(age_s) = self.policy.age_s
            && let Some(Position { tag, .. }) = self.by_start.get(&begins)
            && let Some(writer) = self.writers.get(tag).filter(|writer| !writer.uncertain())
            && let Some(stored) = writer.returned
        {
            let began_ns = event.invoked.ns.saturating_sub(DELETED_WITHIN_NS);
            let before = Span {
                began_ns,
                ended_ns: event.invoked.ns,
            };
            if began_ns > self.recovery_ns && self.history.must_have_passed(stored.ns, before, max_age_ms(age_s)) {
                let because = format!(
                    "request {event} found record {tag} of request {writer} retained beyond the limit of {age_s} s"
                );
                return Err((because, vec![writer.id, event.id]));
            }
        }
        Ok(())
    }
}

/// The record that a call writes, and its length.
pub(super) fn written(event: &Event) -> Option<(Tag, u64)> {
    let len = match &event.op {
        Op::Create(create) => create.len,
        Op::Append(append) => append.len,
        _ => return None,
    };
    Some((event.tag()?, u64::from(len.max(LEN_MIN))))
}

/// The tail in the answer.
pub(super) fn next(event: &Event) -> Option<u64> {
    event.next_offset().filter(|_| event.is_done())?.parse().ok()
}

fn reached_tail(event: &Event) -> bool {
    event.seen().is_none_or(|(_, seen)| seen.up_to_date)
}

#[cfg(test)]
#[path = "retention_enforced/tests.rs"]
mod tests;
