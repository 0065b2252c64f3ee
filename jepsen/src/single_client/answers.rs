//! The effect of each request, and its response: an executable form of `docs/reference/api.md`.

use std::sync::Arc;

use super::contents::media_type;
use super::expected::{Expected, first, precondition_failed};
use super::identity::{MISMATCH, incarnation_mismatch};
use super::stream::{Appended, Stream};
use super::{Exchange, Kind, Mismatch, Moment, World, has_json_suffix, headers, validation};
use crate::client::BEGINNING;
use crate::history::extensions::{Limit, Operation};
use crate::history::{Action, NewStream, Policy, Producer, Source, Write};
use crate::history::{OwnCall, OwnReply};

const TYPE_MISMATCH: &str = "content_type_mismatch";

/// Of so many appends of a transient producer, a duplicate gets the original offset.
const TAILS_KEPT: u64 = 8;

/// The rejections of a fork that concern its source.
const SOURCE_ERRORS: &[&str] = &[
    "fork_source_not_found",
    "fork_source_gone",
    "offset_beyond_tail",
    "offset_trimmed",
    "bad_offset",
    "fork_sub_offset_beyond_append",
    TYPE_MISMATCH,
];

/// The rejection of an append whose predecessors are missing.
fn sequence_gap(expected: u64, received: u64) -> Expected {
    Expected::refused(409, "producer_seq_conflict")
        .with_number("producer-expected-seq", expected)
        .with_number("producer-received-seq", received)
}

/// The close reason that a request stores.
fn close_reason(call: &OwnCall) -> Option<String> {
    call.options.close_reason.clone().filter(|reason| reason != "complete")
}

impl Stream {
    /// Whether a condition names the stream as it is; `None` without a condition.
    fn is_at(&self, etag: Option<&String>, Exchange { name, known, .. }: Exchange<'_>) -> Option<bool> {
        etag.map(|etag| match etag.trim_matches('"').parse::<u64>() {
            Ok(offset) => offset == self.tail,
            Err(_) => etag == "*" || known.tagged(name, etag).iter().any(|tagged| tagged.is_tail_of(self)),
        })
    }

    fn fails_if_match(&self, exchange: Exchange<'_>) -> bool {
        self.is_at(exchange.call.if_match.as_ref(), exchange) == Some(false)
    }

    fn fails_if_none_match(&self, exchange: Exchange<'_>) -> bool {
        self.is_at(exchange.call.if_none_match.as_ref(), exchange) == Some(true)
    }

    /// Whether the conditions of a write forbid it.
    fn forbids(&self, exchange: Exchange<'_>) -> bool {
        self.fails_if_match(exchange) || self.fails_if_none_match(exchange)
    }

    fn is_repeat(&self, producer: &Producer) -> bool {
        let known = self.producers.get(&producer.id);
        known.is_some_and(|(epoch, seq)| *epoch == producer.epoch && producer.seq <= *seq)
    }

    /// Stores a write that is accepted.
    fn store(&mut self, write: &Write, Exchange { name, call, moment, .. }: Exchange<'_>) {
        if !write.stored.is_empty() {
            self.delete_overdue(moment.span, moment.clocks);
            // A JSON body can also reach a stream of bytes: one with a `+json` type, or one that the append has created.
            let is_framed = self.kind() == Kind::Json;
            let bytes = if is_framed { &write.stored } else { &write.sent };
            self.push(bytes.clone(), moment.span);
            self.appends.push(Appended {
                end: self.tail,
                event: moment.event,
                name: name.clone(),
                at: moment.span,
            });
        }
        self.keep_alive(moment.span);
        if write.stored.is_empty() && !write.close && !call.options.claim {
            return;
        }
        if let Some(Producer { id, epoch, seq }) = &write.producer {
            let is_new = self.producers.insert(id.clone(), (*epoch, *seq)).is_none();
            // Its first append decides whether a producer is transient.
            if is_new && call.options.transient || self.tails_after.contains_key(id) {
                self.tails_after.entry(id.clone()).or_default().push(self.tail);
            }
        }
        if write.close {
            self.closed = true;
            self.close_reason = close_reason(call);
            self.closed_by.clone_from(&write.producer);
        }
        if write.seq.is_some() {
            self.seq.clone_from(&write.seq);
        }
    }

    fn last_accepted(&self, producer: Option<&Producer>) -> Option<(u64, u64)> {
        self.producers.get(&producer?.id).copied()
    }

    /// The response to a duplicate. That of a transient producer has the offset of the original response.
    fn duplicate(&self, status: u16, producer: &Producer) -> Expected {
        let accepted = self.last_accepted(Some(producer));
        let age = accepted
            .map(|(_, last)| last - producer.seq)
            .filter(|age| *age < TAILS_KEPT);
        let tails = self.tails_after.get(&producer.id).zip(age);
        let original = tails.and_then(|(tails, age)| tails.iter().nth_back(age as usize).copied());
        let next = original.unwrap_or(self.tail);
        Expected {
            status,
            next: Some(next),
            closed: Some(self.closed && next == self.tail),
            producer: accepted,
            ..Expected::default()
        }
    }

    fn append(&mut self, write: &Write, exchange: Exchange<'_>) -> Expected {
        let (producer, moment) = (write.producer.as_ref(), exchange.moment);
        let closed = Expected::at(409, self).with_code("stream_closed");
        let has_body = !write.stored.is_empty();
        let is_other_type = has_body && media_type(&write.content_type) != media_type(&self.content_type);
        // Unlike `If-Match`, this precedes all but the rejections of a body.
        if self.fails_if_none_match(exchange) {
            return match (has_body && self.closed, is_other_type) {
                (true, _) => closed,
                (false, true) => Expected::refused(409, TYPE_MISMATCH),
                (false, false) => precondition_failed(self),
            };
        }
        let duplicate = producer.filter(|producer| self.is_repeat(producer));
        if self.closed {
            let is_known = self.closed_by.as_ref() == producer || exchange.call.options.transient;
            let expected = match duplicate.filter(|_| is_known) {
                Some(producer) => self.duplicate(204, producer),
                None if producer.is_none() && write.close && !has_body => Expected::at(204, self),
                None => return closed,
            };
            self.renew(moment.span);
            return expected;
        }
        if is_other_type {
            return Expected::refused(409, TYPE_MISMATCH);
        }
        if let Some(producer) = duplicate {
            self.renew(moment.span);
            return self.duplicate(204, producer);
        }
        if write.seq.is_some() && write.seq <= self.seq {
            return Expected::at(409, self).with_code("stream_seq_conflict");
        }
        if let Some(Producer { id, epoch, seq }) = producer {
            match self.producers.get(id) {
                Some((known, _)) if epoch < known => {
                    return Expected::refused(403, "producer_fenced").with_number("producer-epoch", *known);
                }
                Some((known, _)) if epoch > known && *seq > 0 => {
                    return Expected::refused(400, "producer_seq_not_zero");
                }
                Some((known, last)) if epoch == known && *seq != last + 1 => return sequence_gap(last + 1, *seq),
                None if *seq > 0 => return sequence_gap(0, *seq),
                _ => {}
            }
        }
        if self.forbids(exchange) {
            return precondition_failed(self);
        }
        self.store(write, exchange);
        let is_numbered = producer.is_some() && !write.stored.is_empty();
        Expected {
            producer: self.last_accepted(producer),
            status_after_retry: (is_numbered && !moment.is_stable).then_some(204),
            ..Expected::at(if is_numbered { 200 } else { 204 }, self)
        }
    }

    /// PATCH. The new limits apply at once.
    fn patch(&mut self, age_s: Limit<u32>, bytes: Limit<u64>, exchange: Exchange<'_>) -> Expected {
        let moment = exchange.moment;
        if self.forbids(exchange) {
            return precondition_failed(self);
        }
        let keeps = Policy {
            age_s: age_s.applied_to(self.keeps.age_s),
            bytes: bytes.applied_to(self.keeps.bytes),
        };
        self.set_retention(keeps, moment);
        let objection = exchange.reply.and_then(|reply| {
            self.may_have_forgotten(reply.earliest, moment);
            first([(reply.keeps != keeps, Mismatch::Retention(keeps))])
                .or(self.objection_to_earliest(reply.earliest, moment))
        });
        Expected::at(204, self).objecting(objection)
    }
}

impl World {
    /// Carries out a request, and says how it must be answered. Without an answer, it takes effect as far as it can.
    pub(super) fn respond(&mut self, exchange: Exchange<'_>) -> Expected {
        let Exchange { name, call, moment, .. } = exchange;
        if let Some(rejection) = validation::rejection(call) {
            return rejection;
        }
        match exchange.reply {
            Some(reply) => self.pass_time(name, call, reply, moment),
            None if matches!(call.action, Action::Create(_)) => self.let_end(name, true, false, moment),
            None => {}
        }
        let mut expected = self.execute(exchange);
        let stream = self.streams.get(name).filter(|stream| !stream.is_deleted);
        let objection = headers::objection(stream, &expected, exchange).or(self.identify(exchange));
        expected.objection = expected.objection.or(objection);
        expected
    }

    fn execute(&mut self, exchange: Exchange<'_>) -> Expected {
        let Exchange { name, call, .. } = exchange;
        if let Action::Create(new) = &call.action {
            return self.create(new, exchange);
        }
        let has_foreign_offset = self.rejects_offsets(name, call);
        let stream = match self.streams.get_mut(name) {
            None => return Expected::refused(404, "stream_not_found"),
            Some(stream) if stream.is_deleted => return Expected::refused(410, "stream_gone"),
            Some(stream) => stream,
        };
        if stream.rejects(call.options.incarnation) || has_foreign_offset {
            return incarnation_mismatch(exchange);
        }
        match (call.options.operation, &call.action) {
            (Some(Operation::SetRetention { age_s, bytes }), _) => stream.patch(age_s, bytes, exchange),
            (Some(Operation::Bootstrap), _) => stream.bootstrap(exchange),
            (Some(Operation::DeleteSnapshot { at }), _) => stream.delete_snapshot(at),
            (None, Action::Create(_)) => Expected::default(),
            (None, Action::Append(write)) => stream.append(write, exchange),
            (None, Action::Delete) if stream.forbids(exchange) => precondition_failed(stream),
            (None, Action::Delete) if call.options.discard => self.discard(exchange),
            (None, Action::Delete) => {
                self.remove(name);
                Expected::refused(204, "")
            }
            (None, Action::Head) if stream.fails_if_match(exchange) => precondition_failed(stream),
            (None, Action::Head) => stream.head(exchange, &self.times),
            (
                None,
                Action::Read {
                    from, max_bytes, live, ..
                },
            ) => stream.read(from, (*max_bytes, *live), exchange, &mut self.times),
            (None, Action::Publish { at, blob }) => stream.publish(*at, blob, exchange),
            (None, Action::Fetch { at }) => stream.fetch(*at, exchange.reply),
            (None, Action::Trim { at }) => stream.trim(*at, exchange.reply),
        }
    }

    /// A discard leaves no tombstone, because it is rejected while any fork refers to the stream.
    fn discard(
        &mut self,
        Exchange {
            name, reply, moment, ..
        }: Exchange<'_>,
    ) -> Expected {
        const HAS_FORKS: &str = "stream_has_forks";
        let stream = &self.streams[name];
        if stream.closed {
            return Expected::at(409, stream).with_code("stream_closed");
        }
        // A fork that is gone, or has failed, releases its source in the background.
        let is_unreleased = stream.was_source && reply.is_some_and(|reply| reply.code == HAS_FORKS);
        if is_unreleased || self.is_needed(stream.id, moment) {
            return Expected::refused(409, HAS_FORKS);
        }
        self.streams.remove(name);
        Expected::refused(204, "")
    }

    fn create(&mut self, new: &NewStream, exchange: Exchange<'_>) -> Expected {
        let Exchange { name, call, moment, .. } = exchange;
        if let Some(existing) = self.streams.get(name) {
            let is_qualified = call.options.qualifier.is_some();
            return existing
                .create_again(new, exchange)
                .or_codes(if is_qualified { &[MISMATCH] } else { &[] });
        }
        if call.options.incarnation.is_some() {
            return incarnation_mismatch(exchange).or_codes(if new.source.is_some() { SOURCE_ERRORS } else { &[] });
        }
        if call.if_match.is_some() {
            return Expected::refused(412, "precondition_failed");
        }
        let mut stream = Stream::new(moment.event, new, moment.span);
        stream.json_mode = call.options.json_mode && has_json_suffix(&stream.content_type);
        stream.idle_s = call.options.idle_s;
        stream.earliest = call.options.start.unwrap_or(0);
        stream.tail = stream.earliest;
        stream.records_snapshot = call.options.snapshot_lost && stream.earliest > 0;
        if let Some(base) = &new.source
            && let Some(refused) = self.begin_fork(&mut stream, base, exchange)
        {
            return refused;
        }
        let producer = new.write.producer.as_ref();
        if let Some(first) = producer.filter(|it| it.seq > 0 && (!new.write.stored.is_empty() || new.write.close)) {
            return sequence_gap(0, first.seq);
        }
        stream.store(&new.write, exchange);
        let expected = Expected {
            producer: stream.last_accepted(producer),
            ..Expected::at(201, &stream)
        };
        self.streams.insert(name.clone(), stream);
        expected
    }

    /// Gives a new stream what it has of its source. Returns the rejection, if there is one.
    fn begin_fork(&mut self, fork: &mut Stream, base: &Source, exchange: Exchange<'_>) -> Option<Expected> {
        let moment = exchange.moment;
        let refused = |status, code| Some(Expected::refused(status, code));
        let has_foreign_offset = self.rejects_offsets(&base.stream, exchange.call);
        let Some(source) = self.streams.get_mut(&base.stream) else {
            return refused(404, "fork_source_not_found");
        };
        if source.is_deleted {
            return refused(409, "fork_source_gone");
        }
        if has_foreign_offset {
            source.was_source = true;
            return Some(incarnation_mismatch(exchange));
        }
        if !exchange.call.options.omits_type && media_type(&source.content_type) != media_type(&fork.content_type) {
            return refused(409, TYPE_MISMATCH);
        }
        source.was_source = true;
        let offset = base.offset.unwrap_or(source.tail);
        if offset > source.tail {
            return refused(400, "offset_beyond_tail");
        }
        if offset < source.earliest {
            return refused(410, "offset_trimmed");
        }
        let kind = source.kind();
        if source.splits_a_message(offset) {
            return refused(400, "bad_offset");
        }
        let at = offset + kind.length_of(base.sub, &source.slice(offset, source.tail));
        let append = source.pieces.iter().find(|piece| piece.end() > offset);
        if base.sub > 0 && append.is_none_or(|append| at > append.end()) {
            return refused(400, "fork_sub_offset_beyond_append");
        }
        if fork.json_mode && !source.json_mode {
            return refused(409, TYPE_MISMATCH);
        }
        if !fork.has_own_lifetime {
            (fork.ttl_s, fork.expires_ms) = (source.ttl_s, source.expires_ms);
        }
        fork.content_type.clone_from(&source.content_type);
        fork.json_mode = source.json_mode;
        fork.appends = source.appends_before(at);
        (fork.earliest, fork.tail) = (source.earliest, source.earliest);
        let beginnings = source.possible_beginnings(moment.span.ended_ns, moment.clocks);
        fork.may_begin_at = beginnings.into_iter().filter(|begin| *begin <= at).collect();
        fork.push(source.slice(source.earliest, at), moment.span);
        let asked = Source {
            offset: Some(offset),
            ..base.clone()
        };
        (fork.base, fork.inherited) = (Some((asked, source.id)), at);
        None
    }

    /// Deletes a stream. One that has had forks may stay for them.
    fn remove(&mut self, name: &Arc<str>) {
        match self.streams.get_mut(name) {
            Some(stream) if stream.was_source => stream.is_deleted = true,
            _ => drop(self.streams.remove(name)),
        }
    }

    /// Whether a deleted stream is certainly kept for a fork.
    fn is_needed(&self, id: u32, moment: &Moment<'_>) -> bool {
        let needs = |fork: &Stream| match fork.is_deleted {
            true => self.is_needed(fork.id, moment),
            false => !fork.may_have_expired(moment.span.ended_ns, moment.clocks),
        };
        self.streams
            .values()
            .any(|fork| fork.base.as_ref().is_some_and(|(_, source)| *source == id) && needs(fork))
    }

    /// Lets a stream expire, and go for good without forks, if the answer says so.
    fn let_end(&mut self, name: &Arc<str>, is_free: bool, is_gone: bool, moment: &Moment<'_>) {
        let Some(stream) = self.streams.get(name) else { return };
        let until_ns = moment.span.ended_ns;
        if (is_free || is_gone) && !stream.is_deleted && stream.may_have_expired(until_ns, moment.clocks) {
            self.remove(name);
        }
        let Some(stream) = self.streams.get(name) else { return };
        if is_free && stream.is_deleted && !self.is_needed(stream.id, moment) {
            self.streams.remove(name);
        }
    }

    /// Lets happen what only time decides, if the answer says that it has, and it may have.
    fn pass_time(&mut self, name: &Arc<str>, call: &OwnCall, reply: &OwnReply, moment: &Moment<'_>) {
        let refused_source = match &call.action {
            Action::Create(new) if reply.code == "fork_source_changed" || SOURCE_ERRORS.contains(&&*reply.code) => {
                new.source.as_ref().map(|source| &source.stream)
            }
            _ => None,
        };
        // The token in the rejection of a qualified fork offset is that of the source.
        let shows_stream = reply.next.is_some() || reply.details.token.is_some() && call.options.qualifier.is_none();
        let found_none = reply.status == 412 && !shows_stream || reply.code == "producer_seq_conflict";
        let matches_none = matches!(call.action, Action::Create(_)) && found_none;
        let is_free =
            reply.status == 201 || matches_none || refused_source.is_some() || reply.code == "stream_not_found";
        self.let_end(name, is_free, reply.code == "stream_gone", moment);
        let name = refused_source.unwrap_or(name);
        self.let_end(
            name,
            reply.code == "fork_source_not_found",
            reply.code == "fork_source_gone",
            moment,
        );
        let until_ns = moment.span.ended_ns;
        let Some(stream) = self.streams.get_mut(name) else {
            return;
        };
        let is_json = stream.kind() == Kind::Json;
        let begins_at = match &call.action {
            _ if reply.earliest.is_some() => reply.earliest,
            Action::Read { from, .. } if from == BEGINNING && [200, 204].contains(&reply.status) => reply
                .next
                .map(|next| next.saturating_sub(Kind::stored_bytes(is_json, &reply.body))),
            _ => None,
        };
        stream.may_have_forgotten(begins_at, moment);
        // A snapshot goes with the bytes behind it.
        let newest = stream.snapshot.as_ref().map(|(at, _)| *at);
        let reports_snapshot = call.action == Action::Head || call.options.operation == Some(Operation::Bootstrap);
        let shows_none = reports_snapshot && reply.status < 400 && reply.snapshot.is_none()
            || ["snapshot_not_found", "no_snapshot"].contains(&&*reply.code) && reply.snapshot != newest;
        if let Some(newest) = newest.filter(|_| shows_none)
            && stream
                .possible_beginnings(until_ns, moment.clocks)
                .iter()
                .any(|begin| *begin > newest)
        {
            stream.snapshot = None;
        }
    }
}

impl Stream {
    /// The answer to a PUT where the stream exists.
    fn create_again(&self, new: &NewStream, exchange: Exchange<'_>) -> Expected {
        let options = &exchange.call.options;
        if self.is_deleted {
            return Expected::refused(409, "stream_gone");
        }
        if self.rejects(options.incarnation) {
            return incarnation_mismatch(exchange);
        }
        let has_lifetime = new.ttl_s.is_some() || new.expires_ms.is_some();
        let is_same_lifetime = (new.ttl_s, new.expires_ms) == (self.ttl_s, self.expires_ms);
        let is_same_kind = match (&new.source, &self.base) {
            (None, None) => is_same_lifetime,
            (Some(asked), Some((base, _))) => {
                let offset = asked.offset.or(base.offset);
                (&asked.stream, offset, asked.sub) == (&base.stream, base.offset, base.sub)
                    && if has_lifetime {
                        is_same_lifetime
                    } else {
                        !self.has_own_lifetime
                    }
            }
            _ => false,
        };
        let producer = new.write.producer.as_ref().filter(|producer| {
            let appends = !new.write.stored.is_empty() || new.write.close;
            appends && self.is_repeat(producer)
        });
        let is_same_end = new.write.close == self.closed || self.closed && producer.is_some();
        let keeps_same = new.keeps.age_s.is_none_or(|age_s| self.keeps.age_s == Some(age_s))
            && new.keeps.bytes.is_none_or(|bytes| self.keeps.bytes == Some(bytes));
        let inherits_type = options.omits_type && new.source.is_some();
        let is_same_type = inherits_type || media_type(&new.write.content_type) == media_type(&self.content_type);
        // A fork inherits the mode.
        let json_mode = options.json_mode && has_json_suffix(&self.content_type);
        let is_same_mode = json_mode == self.json_mode || new.source.is_some() && !json_mode;
        let is_same_ending = options.idle_s.or(self.idle_s) == self.idle_s
            && close_reason(exchange.call).is_none_or(|reason| self.close_reason == Some(reason));
        let is_same_start = options
            .start
            .is_none_or(|start| producer.is_some() || self.begins_at(start, exchange));
        if !(is_same_kind
            && is_same_type
            && is_same_mode
            && is_same_end
            && keeps_same
            && is_same_ending
            && is_same_start)
        {
            return Expected::at(409, self).with_code("stream_exists");
        }
        match producer {
            Some(_) if new.source.is_some() && self.fails_if_match(exchange) => precondition_failed(self),
            Some(producer) => self.duplicate(200, producer),
            None if self.forbids(exchange) => precondition_failed(self),
            None => Expected::at(200, self),
        }
    }

    /// Whether this is the earliest offset. If retention may have moved that, the response to the PUT decides.
    fn begins_at(&self, start: u64, Exchange { reply, moment, .. }: Exchange<'_>) -> bool {
        let beginnings = self.possible_beginnings(moment.span.ended_ns, moment.clocks);
        beginnings == [start] || beginnings.contains(&start) && reply.is_some_and(|reply| reply.status != 409)
    }
}
