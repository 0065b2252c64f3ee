//! The responses to HEAD and GET.

use super::expected::{Expected, differs, first};
use super::stream::Stream;
use super::{Exchange, Kind, Mismatch, Moment, Times};
use crate::client::BEGINNING;
use crate::history::extensions::SNAPSHOT;
use crate::history::{Live, OwnCall, OwnReply};

/// The bytes of the longest character: a response has at least one.
const CHARACTER_BYTES_MAX: u64 = 4;

/// `max_bytes` and `live`.
type Options = (Option<u64>, Option<Live>);

/// A response to a read, and the range that it may have.
#[derive(Clone, Copy)]
struct Page<'a> {
    reply: &'a OwnReply,
    start: u64,
    next: u64,
    /// The tail, or `before`.
    end: u64,
    /// Whether `tail` or `since` selected the start.
    is_selected: bool,
}

/// How many bytes at the end of a text are the beginning of a character.
fn incomplete_character(text: &[u8]) -> u64 {
    let rest = text.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
    let may_go_on = str::from_utf8(rest).is_err_and(|error| error.error_len().is_none());
    if may_go_on { rest.len() as u64 } else { 0 }
}

fn is_known(call: &OwnCall, reply: &OwnReply) -> bool {
    let conditions = call.if_none_match.as_ref().zip(reply.etag.as_ref());
    conditions.is_some_and(|(sent, etag)| sent == "*" || sent == etag)
}

impl Stream {
    pub(super) fn head(&self, exchange: Exchange<'_>, times: &Times) -> Expected {
        let Exchange { call, moment, .. } = exchange;
        let Some(reply) = exchange.reply else {
            return Expected::default();
        };
        let snapshot = self.snapshot.as_ref().map(|(at, _)| *at);
        let start = call.options.since_ms.and_then(|since_ms| {
            let beginnings = self.possible_beginnings(moment.span.ended_ns, moment.clocks);
            let starts = beginnings
                .into_iter()
                .flat_map(|earliest| self.starts_since(since_ms, earliest, exchange, times));
            objection_to_start(reply.details.offset, starts.collect())
        });
        let objection = [
            (reply.content_type.as_ref() != Some(&self.content_type))
                .then(|| Mismatch::ContentType(self.content_type.clone())),
            (reply.ttl_s != self.ttl_s).then_some(Mismatch::Ttl(self.ttl_s)),
            (reply.keeps != self.keeps).then_some(Mismatch::Retention(self.keeps)),
            (reply.snapshot != snapshot).then_some(Mismatch::SnapshotOffset(snapshot)),
            reply.is_fresh.then_some(Mismatch::Cacheable),
            self.objection_to_earliest(reply.earliest, moment),
            start,
        ];
        let status = if is_known(call, reply) { 304 } else { 200 };
        Expected::at(status, self).objecting(objection.into_iter().flatten().next())
    }

    pub(super) fn read(&mut self, from: &str, options: Options, exchange: Exchange<'_>, times: &mut Times) -> Expected {
        let Exchange { call, moment, .. } = exchange;
        let Some(reply) = exchange.reply else {
            return Expected::default();
        };
        if let Some(expected) = (from == SNAPSHOT).then(|| self.read_snapshot(reply)).flatten() {
            return expected;
        }
        let offset = match from {
            BEGINNING | SNAPSHOT => self.earliest,
            "now" => self.tail,
            offset => offset.parse().unwrap_or(u64::MAX),
        };
        let end = call.options.before.unwrap_or(self.tail);
        let has_no_messages = call.options.envelope && self.kind() != Kind::Json;
        // If both offsets are invalid, the API does not say which one the error names.
        let rejections = [offset, end].into_iter().filter_map(|at| self.rejection_of(at));
        match rejections.min_by_key(|rejection| reply.code != *rejection.code) {
            Some(rejection) if has_no_messages => return rejection.or_codes(&["bad_query"]),
            Some(rejection) => return rejection,
            None if has_no_messages => return Expected::refused(400, "bad_query"),
            None => {}
        }
        let is_selected = from == BEGINNING && (call.options.tail.is_some() || call.options.since_ms.is_some());
        if from == BEGINNING
            && !is_selected
            && let Some(rejection) = self.lost_beginning(reply)
        {
            self.renew(moment.span);
            return rejection;
        }
        // Only a successful response shows its own tag, which is the one that `If-Match` must name.
        if call.if_match.as_ref().is_some_and(|etag| etag != "*") && call.if_match != reply.etag {
            return Expected::refused(412, "precondition_failed");
        }
        self.renew(moment.span);
        let starts = match is_selected {
            true => self.starts(end, options.0.filter(|_| !call.is_for_events()), exchange, times),
            false => vec![offset],
        };
        let page = Page {
            reply,
            start: reply
                .details
                .offset
                .filter(|start| starts.contains(start))
                .unwrap_or(starts[0]),
            next: reply.next.unwrap_or(u64::MAX),
            end,
            is_selected,
        };
        let is_at_tail = page.start == self.tail;
        let status = match options.1 {
            _ if is_known(call, reply) => 304,
            Some(Live::LongPoll) if is_at_tail => 204,
            // The idle timeout may close the stream after the response has begun.
            Some(Live::Sse) if self.idle_s.is_some() && self.closed_by.is_none() && reply.status == 200 => 200,
            Some(Live::Sse) if is_at_tail && self.closed && call.options.reconnects => 204,
            _ => 200,
        };
        let has_headers = call.options.is_extended && status == 200;
        let objection = match options.1 {
            _ if has_headers && reply.earliest.is_none() => Some(Mismatch::EarliestOffset(self.earliest)),
            _ if !(page.start..=end).contains(&page.next) => Some(Mismatch::NextOffsetOutOfRange {
                start: page.start,
                tail: end,
            }),
            Some(Live::Sse) if status == 204 => None,
            Some(Live::Sse) => self.objection_to_events(page, exchange, times),
            _ => self.objection_to_response(page, options, exchange, times),
        };
        let has_offset = has_headers || reply.details.offset.is_some();
        let objections = [
            self.objection_to_earliest(reply.earliest, moment),
            self.objection_to_retained(page.start, moment).filter(|_| status == 200),
            objection_to_start(reply.details.offset, starts).filter(|_| has_offset),
            objection,
        ];
        Expected {
            status,
            closed: Some(self.closed && page.next == self.tail),
            objection: objections.into_iter().flatten().next(),
            ..Expected::default()
        }
    }

    /// The error for an `offset` or `before` that is not in the stream.
    fn rejection_of(&self, offset: u64) -> Option<Expected> {
        if offset > self.tail {
            return Some(Expected {
                next: Some(self.tail),
                ..Expected::refused(400, "offset_beyond_tail")
            });
        }
        if offset < self.earliest {
            return Some(Expected::refused(410, "offset_trimmed"));
        }
        self.splits_a_message(offset)
            .then(|| Expected::refused(400, "bad_offset"))
    }

    /// Checks `Stream-Earliest-Offset`, if a response has it.
    pub(super) fn objection_to_earliest(&self, earliest: Option<u64>, moment: &Moment<'_>) -> Option<Mismatch> {
        match earliest? == self.earliest {
            true => self.objection_to_retained(self.earliest, moment),
            false => Some(Mismatch::EarliestOffset(self.earliest)),
        }
    }

    fn objection_to_retained(&self, offset: u64, moment: &Moment<'_>) -> Option<Mismatch> {
        first([
            (self.is_too_large(offset), Mismatch::RetainedBeyondSize),
            (self.is_too_old(offset, moment), Mismatch::RetainedBeyondAge),
        ])
    }

    fn objection_to_response(
        &self,
        page: Page<'_>,
        (max_bytes, live): Options,
        exchange: Exchange<'_>,
        times: &mut Times,
    ) -> Option<Mismatch> {
        let Page {
            reply,
            start,
            next,
            end,
            is_selected,
        } = page;
        let options = &exchange.call.options;
        let (kind, stored) = (self.kind(), self.slice(start, next));
        let is_continued = next < end && self.slice(next, next + 1).first().is_some_and(|byte| byte >> 6 == 0b10);
        // With `tail`, the limit moves the start instead of the end.
        let is_whole = is_selected && options.tail.is_some();
        // Without a body it is not known where a stream with retention begins.
        let max_bytes = max_bytes.filter(|_| reply.status == 200 && !is_whole);
        let is_too_long = max_bytes.is_some_and(|max| next - start > max.max(CHARACTER_BYTES_MAX));
        let expires = self.ttl_s.is_some() || self.expires_ms.is_some();
        let start_moves = is_selected && (options.since_ms.is_some() || options.before.is_none());
        let may_change = expires || start_moves || next == self.tail && !self.closed && live.is_none();
        first([
            (is_whole && next != end, Mismatch::NextOffset(end)),
            (next == start && next != end, Mismatch::NoProgress),
            (reply.up_to_date != (next == end), Mismatch::UpToDate),
            (reply.ttl_s != self.ttl_s, Mismatch::Ttl(self.ttl_s)),
            (reply.is_fresh && may_change, Mismatch::Cacheable),
            (kind != Kind::Json && is_too_long, Mismatch::TooLong),
            (
                kind == Kind::Text && is_continued && incomplete_character(&stored) > 0,
                Mismatch::SplitCharacter,
            ),
        ])
        .or_else(|| match reply.status {
            200 => self.objection_to_body(&reply.body, page, exchange, times),
            _ => None,
        })
    }

    fn objection_to_body(
        &self,
        body: &[u8],
        page: Page<'_>,
        exchange: Exchange<'_>,
        times: &mut Times,
    ) -> Option<Mismatch> {
        match exchange.call.options.envelope {
            true => self.check_envelopes(body, page.start..page.next, exchange, times).err(),
            false => differs(body, &self.kind().as_read(&self.slice(page.start, page.next))),
        }
    }

    fn objection_to_events(&self, page: Page<'_>, exchange: Exchange<'_>, times: &mut Times) -> Option<Mismatch> {
        let Page { reply, start, next, .. } = page;
        let kind = self.kind();
        // What the next append may continue waits for it.
        let waiting = match self.slice(start, self.tail) {
            _ if kind != Kind::Text || self.closed => 0,
            text if text.ends_with(b"\r") => 1,
            text => incomplete_character(&text),
        };
        first([
            (reply.base64 != (kind == Kind::Bytes), Mismatch::EventEncoding),
            (reply.up_to_date && next != self.tail - waiting, Mismatch::UpToDate),
        ])
        .or_else(|| match kind {
            Kind::Bytes => self.objection_to_body(&reply.events.concat(), page, exchange, times),
            Kind::Text => {
                let stored = self.slice(start, next);
                let text = String::from_utf8_lossy(&stored)
                    .replace("\r\n", "\n")
                    .replace('\r', "\n");
                differs(&reply.events.concat(), text.as_bytes())
            }
            Kind::Json => {
                let messages = |array: &Vec<u8>| Some(array.strip_prefix(b"[")?.strip_suffix(b"]")?.to_vec());
                let Some(messages) = reply.events.iter().map(messages).collect::<Option<Vec<_>>>() else {
                    return Some(Mismatch::EventNotArray);
                };
                self.objection_to_body(&[b"[", &messages.join(&b',')[..], b"]"].concat(), page, exchange, times)
            }
        })
    }
}

fn objection_to_start(start: Option<u64>, valid: Vec<u64>) -> Option<Mismatch> {
    let is_valid = start.is_some_and(|start| valid.contains(&start));
    (!is_valid).then_some(Mismatch::StartOffset(valid))
}
