//! The effect of each request, and its response: an executable form of `docs/api.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::contents::media_type;
use super::expected::{Expected, precondition_failed};
use super::stream::Stream;
use super::{Kind, Mismatch, Moment, Tagged, Tags, World};
use crate::client::BEGINNING;
use crate::history::{Action, NewStream, OwnCall, OwnReply, Producer, Source, Write};

const TYPE_MISMATCH: &str = "content_type_mismatch";

/// What the stream's tags stand for, and the answer if there is one.
type Known<'a> = (Option<&'a BTreeMap<String, Tagged>>, Option<&'a OwnReply>);

impl Stream {
    /// Whether an entity tag is that of the stream as it is. The answer decides if it is not known what the tag stands for.
    fn is_at(&self, etag: &str, (tags, reply): Known<'_>, if_unknown: bool) -> bool {
        match tags.and_then(|tags| tags.get(etag)) {
            _ if etag == "*" => true,
            Some(tagged) => {
                let now = Tagged {
                    stream: self.id,
                    end: self.tail,
                    closed: self.closed,
                    is_tail: true,
                };
                *tagged == now
            }
            None => reply.is_some_and(|reply| reply.status == 412) != if_unknown,
        }
    }

    fn fails_if_match(&self, call: &OwnCall, tags: Known<'_>) -> bool {
        call.if_match.as_ref().is_some_and(|etag| !self.is_at(etag, tags, true))
    }

    /// Whether the conditions of a write forbid it.
    fn forbids(&self, call: &OwnCall, tags: Known<'_>) -> bool {
        self.fails_if_match(call, tags)
            || call
                .if_none_match
                .as_ref()
                .is_some_and(|etag| self.is_at(etag, tags, false))
    }

    fn is_repeat(&self, producer: &Producer) -> bool {
        let known = self.producers.get(&producer.id);
        known.is_some_and(|(epoch, seq)| *epoch == producer.epoch && producer.seq <= *seq)
    }

    /// Stores a write that is accepted.
    fn store(&mut self, write: &Write, moment: &Moment<'_>) {
        if !write.stored.is_empty() {
            self.delete_overdue(moment.span, moment.clocks);
        }
        self.push(write.stored.clone(), moment.span);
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

    fn append(&mut self, call: &OwnCall, write: &Write, tags: Known<'_>, moment: &Moment<'_>) -> Expected {
        let producer = write.producer.as_ref();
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
        if self.forbids(call, tags) {
            return precondition_failed(self);
        }
        self.store(write, moment);
        let is_numbered = producer.is_some() && !write.stored.is_empty();
        Expected {
            producer: self.last_accepted(producer),
            status_after_retry: (is_numbered && !moment.is_stable).then_some(204),
            ..Expected::at(if is_numbered { 200 } else { 204 }, self)
        }
    }

    fn publish(&mut self, at: u64, blob: &[u8], moment: &Moment<'_>) -> Expected {
        let refused = |status, code| Expected::refused(status, code);
        match &self.snapshot {
            _ if at > self.tail => return refused(409, "snapshot_beyond_tail"),
            _ if at < self.earliest => return refused(410, "offset_trimmed"),
            Some((newest, _)) if at < *newest => return refused(409, "snapshot_older"),
            Some((newest, known)) if at == *newest && **known != blob => return refused(409, "snapshot_exists"),
            Some((newest, _)) if at == *newest => return refused(204, ""),
            _ => {}
        }
        self.snapshot = Some((at, Arc::new(blob.to_vec())));
        self.covered = self.covered.max(at);
        self.renew(moment.span);
        refused(204, "")
    }

    fn fetch(&self, at: u64, reply: Option<&OwnReply>) -> Expected {
        match &self.snapshot {
            Some((newest, blob)) if *newest == at => {
                let is_same = reply.is_none_or(|reply| reply.body == **blob);
                let objection = (!is_same).then_some(Mismatch::SnapshotContent);
                Expected::refused(200, "").objecting(objection)
            }
            _ => Expected::refused(404, "snapshot_not_found"),
        }
    }

    fn trim(&mut self, at: u64, reply: Option<&OwnReply>) -> Expected {
        if self.snapshot.as_ref().is_none_or(|(newest, _)| at > *newest) {
            return Expected::refused(409, "no_snapshot");
        }
        self.forget(at);
        let earliest = self.earliest;
        let is_same = reply.is_none_or(|reply| reply.earliest == Some(earliest));
        let objection = (!is_same).then_some(Mismatch::EarliestOffset(earliest));
        Expected::refused(204, "").objecting(objection)
    }
}

impl World {
    /// Carries out a request, and says how it must be answered. Without an answer, it takes effect as far as it can.
    pub(super) fn respond(
        &mut self,
        name: &Arc<str>,
        call: &OwnCall,
        reply: Option<&OwnReply>,
        tags: &Tags,
        moment: &Moment<'_>,
    ) -> Expected {
        match reply {
            Some(reply) => self.pass_time(name, call, reply, moment),
            None if matches!(call.action, Action::Create(_)) => self.let_end(name, true, false, moment),
            None => {}
        }
        let tags = (tags.get(name), reply);
        if let Action::Create(new) = &call.action {
            return self.create(name, new, call, tags, moment);
        }
        let stream = match self.streams.get_mut(name) {
            None => return Expected::refused(404, "stream_not_found"),
            Some(stream) if stream.is_deleted => return Expected::refused(410, "stream_gone"),
            Some(stream) => stream,
        };
        match &call.action {
            Action::Create(_) => Expected::default(),
            Action::Append(write) => stream.append(call, write, tags, moment),
            Action::Delete if stream.forbids(call, tags) => precondition_failed(stream),
            Action::Delete => {
                self.remove(name);
                Expected::refused(204, "")
            }
            Action::Head if stream.fails_if_match(call, tags) => precondition_failed(stream),
            Action::Head => stream.head(call, reply),
            Action::Read {
                from, max_bytes, live, ..
            } => stream.read(call, from, (*max_bytes, *live), reply, moment),
            Action::Publish { at, blob } => stream.publish(*at, blob, moment),
            Action::Fetch { at } => stream.fetch(*at, reply),
            Action::Trim { at } => stream.trim(*at, reply),
        }
    }

    fn create(
        &mut self,
        name: &Arc<str>,
        new: &NewStream,
        call: &OwnCall,
        tags: Known<'_>,
        moment: &Moment<'_>,
    ) -> Expected {
        if let Some(existing) = self.streams.get(name) {
            return existing.create_again(new, call, tags);
        }
        if call.if_match.is_some() {
            return Expected::refused(412, "precondition_failed");
        }
        let mut stream = Stream::new(moment.event, new, moment.span);
        if let Some(base) = &new.source
            && let Err(refused) = self.begin_fork(&mut stream, base, moment)
        {
            return refused;
        }
        stream.store(&new.write, moment);
        let expected = Expected::at(201, &stream);
        self.streams.insert(name.clone(), stream);
        expected
    }

    /// Gives a new stream what it has of its source.
    fn begin_fork(&mut self, fork: &mut Stream, base: &Source, moment: &Moment<'_>) -> Result<(), Expected> {
        let refused = |status, code| Err(Expected::refused(status, code));
        let Some(source) = self.streams.get_mut(&base.stream) else {
            return refused(404, "fork_source_not_found");
        };
        if source.is_deleted {
            return refused(409, "fork_source_gone");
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
        if !fork.has_own_lifetime {
            (fork.ttl_s, fork.expires_ms) = (source.ttl_s, source.expires_ms);
        }
        fork.content_type.clone_from(&source.content_type);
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
    fn pass_time(&mut self, name: &Arc<str>, call: &OwnCall, reply: &OwnReply, moment: &Moment<'_>) {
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
        let matches_none = matches!(call.action, Action::Create(_)) && reply.status == 412 && reply.next.is_none();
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
            Action::Read { from, .. } if from == BEGINNING && [200, 204].contains(&reply.status) => reply
                .next
                .map(|next| next.saturating_sub(Kind::stored_bytes(is_json, &reply.body))),
            _ => reply.earliest,
        };
        if let Some(begins_at) = begins_at.filter(|at| stream.may_forget(*at, until_ns, moment.clocks)) {
            stream.forget(begins_at);
        }
        // A snapshot goes with the bytes behind it.
        let newest = stream.snapshot.as_ref().map(|(at, _)| *at);
        let shows_none = matches!(call.action, Action::Head) && reply.status < 400 && reply.snapshot.is_none()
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
    fn create_again(&self, new: &NewStream, call: &OwnCall, tags: Known<'_>) -> Expected {
        if self.is_deleted {
            return Expected::refused(409, "stream_gone");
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
        if !is_same_kind || !is_same_type || !is_same_end || !keeps_same {
            return Expected::at(409, self).with_code("stream_exists");
        }
        if producer.is_none() && self.forbids(call, tags) {
            return precondition_failed(self);
        }
        Expected::at(200, self)
    }
}
