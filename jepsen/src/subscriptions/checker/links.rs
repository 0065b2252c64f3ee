//! What a history shows about each link between a subscription and a stream that is never deleted.

use std::collections::BTreeSet;
use std::fmt;

use super::maxima::Maxima;
use super::subjects::by_subject;
use crate::subscriptions::history::{Event, History, Op, Outcome};
use crate::subscriptions::names::is_poison;

/// A link within one era.
pub(super) struct Link<'a> {
    pub(super) subscription: &'a str,
    stream: &'a str,
    pub(super) era: usize,
    /// The invocation of the first request for it.
    pub(super) requested: u64,
    /// The first successful response to such a request.
    confirmed: u64,
    /// The acknowledged appends to the stream, with the offset after each.
    pub(super) appends: Vec<(u64, &'a Event)>,
    /// The cursors that responses and deliveries showed.
    pub(super) cursors: Vec<(u64, &'a Event)>,
    /// The claims that were rejected with `NO_PENDING_WORK`.
    pub(super) idle_claims: Vec<&'a Event>,
    /// The acks that were certainly applied, with their offsets.
    pub(super) accepted: Vec<(u64, &'a Event)>,
    /// The acks of all eras, whatever their outcome, with their offsets.
    pub(super) sent: Vec<(u64, &'a Event)>,
}

/// A cursor that has passed an append which no ack covers.
pub(super) struct Overrun<'a> {
    pub(super) cause: Cause<'a>,
    cursor: u64,
    seen_by: &'a Event,
    end: u64,
    append: &'a Event,
}

/// The likely cause of an [`Overrun`], which determines the violated property.
pub(super) enum Cause<'a> {
    /// No worker had acknowledged anything of the stream.
    LateStart,
    /// This fenced ack names the cursor.
    FencedAck(&'a Event),
    /// The cursor moved further than an ack asked for.
    ExcessiveAck,
}

impl<'a> Link<'a> {
    /// The appends that must wake the subscription.
    pub(super) fn subscribed_appends(&self) -> impl Iterator<Item = (u64, &'a Event)> {
        let appends = self.appends.iter().copied();
        appends.filter(|(_, append)| append.invoked.order > self.confirmed)
    }

    /// The offsets of the acks that may have been applied, by their invocation.
    pub(super) fn possible_acks(&self) -> Maxima<'a> {
        let possible = self.sent.iter().filter(|(_, ack)| ack.may_take_effect());
        Maxima::new(possible.map(|&(offset, ack)| (ack.invoked.order, offset, ack)))
    }

    /// The first overrun. Later ones may be its consequences.
    pub(super) fn first_overrun(&self) -> Option<Overrun<'a>> {
        let appends = Maxima::new(self.subscribed_appends().map(|(end, append)| (end, end, append)));
        let acks = self.possible_acks();
        self.cursors.iter().find_map(|&(cursor, seen_by)| {
            let (end, append) = appends.before(cursor.saturating_add(1))?;
            let acked = acks.before(seen_by.returned).map(|(offset, _)| offset);
            if acked >= Some(end) {
                return None;
            }
            let fenced = self.sent.iter().find(|(offset, ack)| {
                *offset == cursor && ack.is_rejected_with("FENCED") && ack.invoked.order < seen_by.returned
            });
            let cause = match (fenced, acked) {
                (Some(&(_, ack)), _) => Cause::FencedAck(ack),
                (None, None) => Cause::LateStart,
                (None, Some(_)) => Cause::ExcessiveAck,
            };
            Some(Overrun {
                cause,
                cursor,
                seen_by,
                end,
                append,
            })
        })
    }

    /// Adds what an event of the subscription shows.
    fn observe(&mut self, event: &'a Event) {
        match &event.outcome {
            Outcome::Wake(wake) => {
                let range = wake.streams.get(self.stream);
                self.cursors.extend(range.map(|range| (range.start, event)));
            }
            // Until it is confirmed, a link need not have a cursor.
            Outcome::Cursors(cursors) if event.invoked.order > self.confirmed => {
                let cursor = cursors.get(self.stream);
                self.cursors.extend(cursor.map(|cursor| (*cursor, event)));
            }
            Outcome::Accepted => {
                let offset = acked_offset(event, self.stream);
                self.accepted.extend(offset.map(|offset| (offset, event)));
            }
            _ if event.is_rejected_with("NO_PENDING_WORK") => self.idle_claims.push(event),
            _ => {}
        }
    }
}

/// All confirmed links of each era, up to the first attempt to remove them or to seek. `seeks` checks the rest.
pub(super) fn links(history: &History) -> Vec<Link<'_>> {
    let all = by_subject(&history.events);
    let deletions = history.events.iter().filter(|event| event.op == Op::DeleteStream);
    let deleted: BTreeSet<&str> = deletions.map(|event| event.subject.as_str()).collect();
    let mut links = Vec::new();
    for (era, events) in history.eras().into_iter().enumerate() {
        let subjects = by_subject(events);
        for (&stream, writes) in subjects.iter().filter(|(stream, _)| !deleted.contains(*stream)) {
            let appends: Vec<(u64, &Event)> = writes.iter().filter_map(|event| appended(event)).collect();
            if appends.is_empty() {
                continue;
            }
            for (&subscription, events) in subjects.iter().filter(|(id, _)| !is_poison(id, stream)) {
                let successes = events
                    .iter()
                    .filter(|event| event.is_done() && requests_link(event, stream));
                let Some(confirmed) = successes.map(|event| event.returned).min() else {
                    continue;
                };
                let ever = &all[subscription];
                let first_request = ever.iter().find(|event| requests_link(event, stream));
                let sent = ever
                    .iter()
                    .filter_map(|&event| Some((acked_offset(event, stream)?, event)));
                let mut link = Link {
                    subscription,
                    stream,
                    era,
                    requested: first_request.map_or(0, |event| event.invoked.order),
                    confirmed,
                    appends: appends.clone(),
                    cursors: Vec::new(),
                    idle_claims: Vec::new(),
                    accepted: Vec::new(),
                    sent: sent.collect(),
                };
                let removal = ever.iter().find(|event| removes_link(event, stream));
                let removed = removal.map_or(u64::MAX, |event| event.invoked.order);
                for &event in events.iter().filter(|event| event.returned < removed) {
                    link.observe(event);
                }
                links.push(link);
            }
        }
    }
    links
}

/// Whether the event asks for a link to the stream.
pub(super) fn requests_link(event: &Event, stream: &str) -> bool {
    match &event.op {
        Op::Subscribe { pattern, streams } => {
            let is_match = |pattern: &String| matches(pattern, stream);
            streams.iter().any(|explicit| explicit == stream) || pattern.as_ref().is_some_and(is_match)
        }
        Op::Link { stream: linked } => linked == stream,
        _ => false,
    }
}

/// Whether the event may remove the link to the stream, or replace its cursor.
pub(super) fn removes_link(event: &Event, stream: &str) -> bool {
    match &event.op {
        Op::Unlink { stream: target } | Op::Seek { stream: target, .. } => target == stream,
        op => *op == Op::Unsubscribe,
    }
}

fn appended(event: &Event) -> Option<(u64, &Event)> {
    match event.outcome {
        Outcome::Appended(end) => Some((end, event)),
        _ => None,
    }
}

pub(super) fn acked_offset(event: &Event, stream: &str) -> Option<u64> {
    let ack = event.acks().iter().find(|ack| ack.stream == stream);
    ack.map(|ack| ack.offset)
}

/// Matches the patterns of the workload, which have `**` only at the end.
fn matches(pattern: &str, stream: &str) -> bool {
    let mut segments = stream.split('/');
    for expected in pattern.split('/') {
        if expected == "**" {
            return true;
        }
        if segments
            .next()
            .is_none_or(|segment| expected != "*" && expected != segment)
        {
            return false;
        }
    }
    segments.next().is_none()
}

impl fmt::Display for Link<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", self.subscription, self.stream)
    }
}

impl fmt::Display for Overrun<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            cursor,
            seen_by,
            end,
            append,
            ..
        } = self;
        write!(
            f,
            "{seen_by} shows cursor {cursor}, but no worker acknowledged {append}, which ends at {end}"
        )
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn patterns_match_whole_segments() {
        for (pattern, stream, expected) in [
            ("feeds/**", "feeds/a/1", true),
            ("feeds/*/1", "feeds/a/1", true),
            ("feeds/*/1", "feeds/a/12", false),
            ("feeds/*", "feeds/a/1", false),
            ("feeds/*/*", "feeds/a", false),
            ("feeds/**", "wakes/a", false),
        ] {
            assert_eq!(super::matches(pattern, stream), expected, "{pattern} {stream}");
        }
    }
}
