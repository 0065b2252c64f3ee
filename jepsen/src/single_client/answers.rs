//! The effect of each request, and its response: an executable form of `docs/api.md`.

use std::sync::Arc;

use super::contents::media_type;
use super::expected::{Expected, first, precondition_failed};
use super::identity::{MISMATCH, incarnation_mismatch};
use super::stream::{Appended, Stream};
use super::{Exchange, Kind, Mismatch, Moment, World, has_json_suffix, validation};
use crate::client::BEGINNING;
use crate::history::extensions::{Call, Limit, Operation, Reply};
use crate::history::{Action, NewStream, Policy, Producer, Source, Write};

const TYPE_MISMATCH: &str = "content_type_mismatch";

/// The rejections of a fork that concern its source.
const SOURCE_ERRORS: &[&str] = &[
    "fork_source_not_found",
    "fork_source_gone",
    "offset_beyond_tail",
    "offset_trimmed",
    TYPE_MISMATCH,
];

impl Stream {
    /// Whether an entity tag is that of the stream as it is. The answer decides if it is not known what the tag stands for.
    fn is_at(&self, etag: &str, exchange: Exchange<'_>, if_unknown: bool) -> bool {
        match exchange.known.tagged(exchange.name, etag) {
            _ if etag == "*" => true,
            Some(tagged) => tagged.is_tail_of(self),
            None => exchange.reply.is_some_and(|reply| reply.status == 412) != if_unknown,
        }
    }

    fn fails_if_match(&self, exchange: Exchange<'_>) -> bool {
        let condition = exchange.call.if_match.as_ref();
        condition.is_some_and(|etag| !self.is_at(etag, exchange, true))
    }

    /// Whether the conditions of a write forbid it.
    fn forbids(&self, exchange: Exchange<'_>) -> bool {
        let condition = exchange.call.if_none_match.as_ref();
        self.fails_if_match(exchange) || condition.is_some_and(|etag| self.is_at(etag, exchange, false))
    }

    fn is_repeat(&self, producer: &Producer) -> bool {
        let known = self.producers.get(&producer.id);
        known.is_some_and(|(epoch, seq)| *epoch == producer.epoch && producer.seq <= *seq)
    }

    /// Stores a write that is accepted.
    fn store(&mut self, write: &Write, Exchange { name, moment, .. }: Exchange<'_>) {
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
        self.renew(moment.span);
        if write.stored.is_empty() && !write.close {
            return;
        }
        if let Some(Producer { id, epoch, seq }) = &write.producer {
            self.producers.insert(id.clone(), (*epoch, *seq));
        }
        if write.close {
            self.closed = true;
            self.closed_by.clone_from(&write.producer);
        }
        if write.seq.is_some() {
            self.seq.clone_from(&write.seq);
        }
    }

    fn last_accepted(&self, producer: Option<&Producer>) -> Option<(u64, u64)> {
        self.producers.get(&producer?.id).copied()
    }

    fn append(&mut self, write: &Write, exchange: Exchange<'_>) -> Expected {
        let (producer, moment) = (write.producer.as_ref(), exchange.moment);
        if self.closed {
            let is_repeat = match producer {
                Some(_) => self.closed_by.as_ref() == producer,
                None => write.stored.is_empty(),
            };
            if !is_repeat {
                return Expected::at(409, self).with_code("stream_closed");
            }
            self.renew(moment.span);
            let producer = self.last_accepted(producer);
            return Expected {
                producer,
                ..Expected::at(204, self)
            };
        }
        if !write.stored.is_empty() && media_type(&write.content_type) != media_type(&self.content_type) {
            return Expected::refused(409, TYPE_MISMATCH);
        }
        if let Some(producer) = producer.filter(|producer| self.is_repeat(producer)) {
            self.renew(moment.span);
            let producer = self.last_accepted(Some(producer));
            return Expected {
                producer,
                ..Expected::at(204, self)
            };
        }
        if write.seq.is_some() && write.seq <= self.seq {
            return Expected::at(409, self).with_code("stream_seq_conflict");
        }
        if let Some(Producer { id, epoch, seq }) = producer {
            match self.producers.get(id) {
                Some((known, _)) if epoch < known => return Expected::refused(403, "producer_fenced"),
                Some((known, _)) if epoch > known && *seq > 0 => {
                    return Expected::refused(400, "producer_seq_not_zero");
                }
                Some((known, last)) if epoch == known && *seq != last + 1 => {
                    return Expected::refused(409, "producer_seq_conflict");
                }
                None if *seq > 0 => return Expected::refused(409, "producer_seq_conflict"),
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
        let Exchange {
            name, known, moment, ..
        } = exchange;
        if self.fails_if_match(exchange) {
            return precondition_failed(self);
        }
        let keeps = Policy {
            age_s: age_s.applied_to(self.keeps.age_s),
            bytes: bytes.applied_to(self.keeps.bytes),
        };
        self.set_retention(keeps, |at| known.has_history(name, at.began_ns), moment);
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
        let objection = self.identify(exchange);
        expected.objection = expected.objection.or(objection);
        expected
    }

    fn execute(&mut self, exchange: Exchange<'_>) -> Expected {
        let Exchange { name, call, .. } = exchange;
        if let Action::Create(new) = &call.action {
            return self.create(new, exchange);
        }
        let stream = match self.streams.get_mut(name) {
            None => return Expected::refused(404, "stream_not_found"),
            Some(stream) if stream.is_deleted => return Expected::refused(410, "stream_gone"),
            Some(stream) => stream,
        };
        if stream.rejects(call.options.incarnation) || stream.rejects(call.options.qualifier) {
            return incarnation_mismatch(exchange);
        }
        match (call.options.operation, &call.action) {
            (Some(Operation::SetRetention { age_s, bytes }), _) => stream.patch(age_s, bytes, exchange),
            (Some(Operation::Bootstrap), _) => stream.bootstrap(exchange),
            (Some(Operation::DeleteSnapshot { at }), _) => stream.delete_snapshot(at),
            (None, Action::Create(_)) => Expected::default(),
            (None, Action::Append(write)) => stream.append(write, exchange),
            (None, Action::Delete) if stream.forbids(exchange) => precondition_failed(stream),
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
            (None, Action::Publish { at, blob }) => stream.publish(*at, blob, exchange.moment),
            (None, Action::Fetch { at }) => stream.fetch(*at, exchange.reply),
            (None, Action::Trim { at }) => stream.trim(*at, exchange.reply),
        }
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
        if let Some(base) = &new.source
            && let Err(refused) = self.begin_fork(&mut stream, base, exchange)
        {
            return refused;
        }
        stream.store(&new.write, exchange);
        let expected = Expected::at(201, &stream);
        self.streams.insert(name.clone(), stream);
        expected
    }

    /// Gives a new stream what it has of its source.
    fn begin_fork(&mut self, fork: &mut Stream, base: &Source, exchange: Exchange<'_>) -> Result<(), Expected> {
        let moment = exchange.moment;
        let refused = |status, code| Err(Expected::refused(status, code));
        let Some(source) = self.streams.get_mut(&base.stream) else {
            return refused(404, "fork_source_not_found");
        };
        if source.is_deleted {
            return refused(409, "fork_source_gone");
        }
        if source.rejects(exchange.call.options.qualifier) {
            source.was_source = true;
            return Err(incarnation_mismatch(exchange));
        }
        if media_type(&source.content_type) != media_type(&fork.content_type) {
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
        // The offsets may be from an earlier incarnation of the source.
        if kind == Kind::Json && !source.begins_a_message(offset) {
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
        fork.base = Some((asked, source.id));
        Ok(())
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
    fn pass_time(&mut self, name: &Arc<str>, call: &Call, reply: &Reply, moment: &Moment<'_>) {
        let refused_source = match &call.action {
            Action::Create(NewStream {
                source: Some(source), ..
            }) if reply.code.starts_with("fork_source_")
                || reply.code.starts_with("offset_")
                || reply.code == TYPE_MISMATCH =>
            {
                Some(&source.stream)
            }
            _ => None,
        };
        // The token in the rejection of a qualified fork offset is that of the source.
        let shows_stream = reply.next.is_some() || reply.details.token.is_some() && call.options.qualifier.is_none();
        let matches_none = matches!(call.action, Action::Create(_)) && reply.status == 412 && !shows_stream;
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
        let is_same_type = media_type(&new.write.content_type) == media_type(&self.content_type);
        // A fork inherits the mode.
        let json_mode = options.json_mode && has_json_suffix(&self.content_type);
        let is_same_mode = json_mode == self.json_mode || new.source.is_some() && !json_mode;
        if !is_same_kind || !is_same_type || !is_same_mode || !is_same_end || !keeps_same {
            return Expected::at(409, self).with_code("stream_exists");
        }
        if producer.is_none() && self.forbids(exchange) {
            return precondition_failed(self);
        }
        Expected::at(200, self)
    }
}
