//! The responses to HEAD and GET.

use super::expected::Expected;
use super::stream::Stream;
use super::{Kind, Mismatch, Moment};
use crate::client::BEGINNING;
use crate::history::{Live, OwnCall, OwnReply};

/// The bytes of the longest character: a response has at least one.
const CHARACTER_BYTES_MAX: u64 = 4;

/// `max_bytes` and `live`.
type Options = (Option<u64>, Option<Live>);

/// The first objection whose condition holds.
fn first<const N: usize>(objections: [(bool, Mismatch); N]) -> Option<Mismatch> {
    let found = objections.into_iter().find(|(holds, _)| *holds);
    found.map(|(_, objection)| objection)
}

fn differs(got: &[u8], wanted: &[u8]) -> Option<Mismatch> {
    (got != wanted).then(|| {
        let common = got.iter().zip(wanted).take_while(|(one, other)| one == other).count();
        Mismatch::Body {
            at: common,
            got: got.len(),
            expected: wanted.len(),
        }
    })
}

/// How many bytes at the end of a text are the beginning of a character.
fn incomplete_character(text: &[u8]) -> u64 {
    let rest = text.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
    let may_go_on = str::from_utf8(rest).is_err_and(|error| error.error_len().is_none());
    if may_go_on { rest.len() as u64 } else { 0 }
}

fn is_known(call: &OwnCall, reply: &OwnReply) -> bool {
    call.if_none_match.is_some() && reply.etag == call.if_none_match
}

impl Stream {
    pub(super) fn head(&self, call: &OwnCall, reply: Option<&OwnReply>) -> Expected {
        let Some(reply) = reply else { return Expected::default() };
        let snapshot = self.snapshot.as_ref().map(|(at, _)| *at);
        let objection = [
            (reply.content_type.as_ref() != Some(&self.content_type))
                .then(|| Mismatch::ContentType(self.content_type.clone())),
            (reply.ttl_s != self.ttl_s).then_some(Mismatch::Ttl(self.ttl_s)),
            (reply.keeps != self.keeps).then_some(Mismatch::Retention(self.keeps)),
            (reply.snapshot != snapshot).then_some(Mismatch::SnapshotOffset(snapshot)),
            reply.is_fresh.then_some(Mismatch::Cacheable),
        ];
        let status = if is_known(call, reply) { 304 } else { 200 };
        Expected::at(status, self).objecting(objection.into_iter().flatten().next())
    }

    pub(super) fn read(
        &mut self,
        call: &OwnCall,
        from: &str,
        options: Options,
        reply: Option<&OwnReply>,
        moment: &Moment<'_>,
    ) -> Expected {
        let start = match from {
            BEGINNING => self.earliest,
            "now" => self.tail,
            offset => offset.parse().unwrap_or(u64::MAX),
        };
        if start > self.tail {
            return Expected {
                next: Some(self.tail),
                ..Expected::refused(400, "offset_beyond_tail")
            };
        }
        if start < self.earliest {
            return Expected::refused(410, "offset_trimmed");
        }
        if self.kind() == Kind::Json && !self.begins_a_message(start) {
            return Expected::refused(400, "bad_offset");
        }
        self.renew(moment.span);
        let Some(reply) = reply else { return Expected::default() };
        let next = reply.next.unwrap_or(u64::MAX);
        let status = match options.1 {
            _ if is_known(call, reply) => 304,
            Some(Live::LongPoll) if start == self.tail => 204,
            _ => 200,
        };
        let objection = match options.1 {
            _ if !(start..=self.tail).contains(&next) => {
                Some(Mismatch::NextOffsetOutOfRange { start, tail: self.tail })
            }
            _ if status == 200 && self.is_too_large(start) => Some(Mismatch::RetainedBeyondSize),
            _ if status == 200 && self.is_too_old(start, moment) => Some(Mismatch::RetainedBeyondAge),
            Some(Live::Sse) => self.objection_to_events(start, next, reply),
            _ => self.objection_to_response(start, next, options, reply),
        };
        Expected {
            status,
            closed: Some(self.closed && next == self.tail),
            objection,
            ..Expected::default()
        }
    }

    fn objection_to_response(&self, start: u64, next: u64, options: Options, reply: &OwnReply) -> Option<Mismatch> {
        let (max_bytes, live) = options;
        let (kind, stored, is_tail) = (self.kind(), self.slice(start, next), next == self.tail);
        let is_continued = self.slice(next, next + 1).first().is_some_and(|byte| byte >> 6 == 0b10);
        // Without a body it is not known where a stream with retention begins.
        let max_bytes = max_bytes.filter(|_| reply.status == 200);
        let is_too_long = max_bytes.is_some_and(|max| next - start > max.max(CHARACTER_BYTES_MAX));
        let expires = self.ttl_s.is_some() || self.expires_ms.is_some();
        let may_change = expires || is_tail && !self.closed && live.is_none();
        first([
            (next == start && !is_tail, Mismatch::NoProgress),
            (reply.up_to_date != is_tail, Mismatch::UpToDate),
            (reply.ttl_s != self.ttl_s, Mismatch::Ttl(self.ttl_s)),
            (reply.is_fresh && may_change, Mismatch::Cacheable),
            (kind != Kind::Json && is_too_long, Mismatch::TooLong),
            (
                kind == Kind::Text && is_continued && incomplete_character(&stored) > 0,
                Mismatch::SplitCharacter,
            ),
        ])
        .or_else(|| differs(&reply.body, &kind.as_read(&stored)).filter(|_| reply.status == 200))
    }

    fn objection_to_events(&self, start: u64, next: u64, reply: &OwnReply) -> Option<Mismatch> {
        let (kind, stored) = (self.kind(), self.slice(start, next));
        // What the next append may continue waits for it.
        let waiting = match self.slice(start, self.tail) {
            _ if kind != Kind::Text || self.closed => 0,
            text if text.ends_with(b"\r") => 1,
            text => incomplete_character(&text),
        };
        let (got, wanted) = match kind {
            Kind::Bytes => (reply.events.concat(), stored),
            Kind::Text => {
                let text = String::from_utf8_lossy(&stored);
                (
                    reply.events.concat(),
                    text.replace("\r\n", "\n").replace('\r', "\n").into(),
                )
            }
            Kind::Json => {
                let messages = |array: &Vec<u8>| Some(array.strip_prefix(b"[")?.strip_suffix(b"]")?.to_vec());
                let Some(messages) = reply.events.iter().map(messages).collect::<Option<Vec<_>>>() else {
                    return Some(Mismatch::EventNotArray);
                };
                ([b"[", &messages.join(&b',')[..], b"]"].concat(), kind.as_read(&stored))
            }
        };
        first([
            (reply.base64 != (kind == Kind::Bytes), Mismatch::EventEncoding),
            (reply.up_to_date && next != self.tail - waiting, Mismatch::UpToDate),
        ])
        .or_else(|| differs(&got, &wanted))
    }
}
