//! Random [`Options`] for a request, valid and invalid.

use std::sync::Arc;

use rand::RngExt;

use super::{ClientTask, TTLS, boundary, retention, write};
use crate::client::{BEGINNING, long_names};
use crate::history::OwnCall;
use crate::history::extensions::{Creation, Limit, Malformed, Operation, Options, SNAPSHOT};
use crate::history::{Action, Live, NewStream, Write};
use crate::single_client::{Kind, Stream, TAIL_MAX, Worlds, has_json_suffix};

/// Spellings of a type that holds messages only in JSON mode.
const SUFFIXED: [&str; 2] = ["application/ld+json", "Application/LD+JSON; charset=utf-8"];

/// A well-formed token that no stream has.
const UNKNOWN_TOKEN: u64 = 1 << 52;

/// Chooses the options of one request.
pub(super) struct Chooser<'a> {
    pub(super) task: &'a mut ClientTask,
    pub(super) worlds: &'a Worlds,
    pub(super) name: &'a Arc<str>,
}

impl<'a> Chooser<'a> {
    /// Adds options to a request, or replaces it with an operation.
    pub(super) fn extend(&mut self, call: &mut OwnCall) {
        self.choose_operation(call);
        match &call.action {
            _ if call.options.operation.is_some() => {}
            Action::Create(_) => self.extend_create(call),
            Action::Append(_) => self.extend_append(call),
            Action::Read { .. } => self.extend_read(call),
            Action::Head if call.if_none_match.is_none() && self.task.one_in(2) => {
                call.options.since_ms = self.time();
            }
            Action::Publish { .. } if self.task.one_in(2) => {
                call.options.blob_type = Some(self.pick(&["application/json", "text/plain; charset=utf-8"]).into());
            }
            _ => {}
        }
        self.extend_write(call);
        self.omit_type(call);
        // Only an existing stream proves that the bucket exists.
        call.options.in_bucket = self.stream().is_some() && self.task.one_in(6);
        call.options.by_path = !long_names::may_have_snapshots(self.name) || self.task.one_in(2);
        if self.task.one_in(30) {
            self.invalidate(call);
        } else if self.task.one_in(5) {
            self.add_token(call);
        }
    }

    fn stream_named(&self, name: &str) -> Option<&'a Stream> {
        self.worlds
            .likely()
            .streams
            .get(name)
            .filter(|stream| !stream.is_deleted)
    }

    pub(super) fn stream(&self) -> Option<&'a Stream> {
        self.stream_named(self.name)
    }

    pub(super) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.task.rng.random_range(0..all.len())]
    }

    fn choose_operation(&mut self, call: &mut OwnCall) {
        let operation = match call.action {
            Action::Fetch { at } if self.task.one_in(4) => Operation::DeleteSnapshot { at },
            Action::Read { .. } if self.task.one_in(15) => Operation::Bootstrap,
            Action::Append(_) | Action::Head if self.task.one_in(14) => {
                let (age_s, bytes) = (self.task.rng.random_range(1..4), 1 << self.task.rng.random_range(4..12));
                let (age_s, bytes) = self.pick(&[
                    (Limit::Set(age_s), Limit::Keep),
                    (Limit::Set(age_s), Limit::Remove),
                    (Limit::Set(age_s), Limit::Set(bytes)),
                    (Limit::Keep, Limit::Set(bytes)),
                    (Limit::Remove, Limit::Set(bytes)),
                    (Limit::Remove, Limit::Keep),
                    (Limit::Keep, Limit::Remove),
                    (Limit::Remove, Limit::Remove),
                ]);
                Operation::SetRetention { age_s, bytes }
            }
            _ => return,
        };
        let conditions = (call.if_match.take(), call.if_none_match.take());
        *call = OwnCall::of_operation(operation);
        if matches!(operation, Operation::SetRetention { .. }) {
            (call.if_match, call.if_none_match) = conditions;
        }
    }

    /// Omits `Content-Type` where that cannot change what is stored.
    fn omit_type(&mut self, call: &mut OwnCall) {
        let may_omit = match &call.action {
            Action::Create(new) if new.source.is_some() => new.write.sent.is_empty() && !call.options.json_mode,
            Action::Create(new) => new.write.content_type == "application/octet-stream",
            Action::Append(write) => call.options.create.is_none() && (write.sent.is_empty() || self.task.one_in(50)),
            _ => false,
        };
        call.options.omits_type = may_omit && self.task.one_in(2);
    }

    /// Gives a write a `+json` type. Its body is valid JSON, so it is accepted in either mode.
    fn retype(&mut self, write: &mut Write) {
        write.content_type = self.pick(&SUFFIXED).into();
        if !write.sent.is_empty() {
            (write.sent, write.stored) = Kind::Json.body(self.task.rng.as_mut(), write.sent.len());
        }
    }

    fn extend_create(&mut self, call: &mut OwnCall) {
        let options = &mut call.options;
        let Action::Create(NewStream { source, write, .. }) = &mut call.action else {
            return;
        };
        let source = source.as_ref().map(|source| self.stream_named(&source.stream));
        if has_json_suffix(&write.content_type) {
            // It repeats the PUT of an existing stream.
            options.json_mode = self.stream().is_some_and(|stream| stream.json_mode) != self.task.one_in(4);
        } else if let Some(source) = source {
            if source.is_some_and(|source| has_json_suffix(&source.content_type)) {
                self.retype(write);
                options.json_mode = self.task.one_in(4);
            }
        } else if self.task.one_in(6) {
            self.retype(write);
            options.json_mode = !self.task.one_in(4);
        } else {
            options.json_mode = Kind::of(&write.content_type) == Kind::Json && self.task.one_in(8);
        }
        if self.stream().is_none() && source.is_none() && call.if_match.is_none() && self.task.one_in(4) {
            self.create_by_append(call);
        }
    }

    /// Replaces a PUT with an append that creates the stream.
    fn create_by_append(&mut self, call: &mut OwnCall) {
        let Action::Create(new) = call.action.clone() else {
            return;
        };
        let json_mode = call.options.json_mode;
        let mut first = write(self.task, Kind::of(&new.write.content_type), None);
        if has_json_suffix(&new.write.content_type) {
            self.retype(&mut first);
        }
        first.close = new.write.close;
        *call = OwnCall::of(Action::Append(first));
        call.options.json_mode = json_mode;
        call.options.create = Some(Creation {
            ttl_s: new.ttl_s,
            keeps: new.keeps,
        });
    }

    fn extend_append(&mut self, call: &mut OwnCall) {
        if let Action::Append(write) = &mut call.action
            && self
                .stream()
                .is_some_and(|stream| has_json_suffix(&stream.content_type))
            && !self.task.one_in(30)
        {
            self.retype(write);
        }
        if call.if_match.is_some() && self.task.one_in(2) {
            let ends = self.stream().into_iter().flat_map(|stream| stream.appends.iter().rev());
            let end = ends.map(|append| append.end).nth(self.task.one_in(3).into());
            call.if_match = Some(format!("\"{:020}\"", end.unwrap_or(0)));
        }
        // An existing stream keeps its lifetime and retention.
        if call.if_match.is_none() && self.task.one_in(10) {
            call.options.create = Some(Creation {
                ttl_s: self.task.one_in(2).then(|| self.pick(&TTLS)),
                keeps: retention(self.task),
            });
        }
    }

    fn extend_read(&mut self, call: &mut OwnCall) {
        let options = &mut call.options;
        let Action::Read { from, live, .. } = &mut call.action else {
            return;
        };
        let stream = self.stream();
        if live.is_none()
            && self.task.one_in(if stream.is_some_and(|it| it.snapshot.is_some()) {
                5
            } else {
                30
            })
        {
            (*from, call.if_match, call.if_none_match) = (SNAPSHOT.into(), None, None);
            return;
        }
        let is_json = stream.is_some_and(|stream| stream.kind() == Kind::Json);
        options.envelope = self.task.one_in(if is_json { 2 } else { 30 });
        options.reconnects = *live == Some(Live::Sse) && from != "now" && self.task.one_in(4);
        // A 304 does not say where the response starts.
        if call.if_none_match.is_none() && self.task.one_in(2) {
            // With any other offset, `tail` and `since` are ignored.
            if !options.reconnects && !self.task.one_in(4) {
                *from = BEGINNING.into();
            }
            let (has_tail, has_since) = self.pick(&[(true, false), (true, false), (false, true), (true, true)]);
            options.tail = has_tail.then(|| self.pick(&[1, 1, 2, 2, 3, 5, 8, 20, TAIL_MAX]));
            // A long-poll would wait if `since` selected the tail.
            let would_wait = *live == Some(Live::LongPoll) && stream.is_none_or(|stream| !stream.closed);
            options.since_ms = self.time().filter(|_| has_since && !would_wait);
        }
        if let Some(stream) = stream.filter(|_| live.is_none() && from != "now" && self.task.one_in(3)) {
            options.before = Some(match self.task.rng.random_range(0..8) {
                0 => self.task.rng.random_range(0..=stream.tail + 1),
                1 => stream.earliest,
                2 | 3 if !stream.appends.is_empty() => {
                    stream.appends[self.task.rng.random_range(0..stream.appends.len())].end
                }
                _ => boundary(self.task.rng.as_mut(), stream),
            });
        }
    }

    /// A time for `since`, in Unix milliseconds: the known commit time of a record or the millisecond after it, or a recent time.
    fn time(&mut self) -> Option<u64> {
        let transport = &self.task.client.transport;
        let now_ms = transport.epoch_ms()? + transport.wall_clock_ms();
        let times = &self.worlds.likely().times;
        let appends = self.stream().into_iter().flat_map(|stream| &stream.appends);
        let known: Vec<u64> = appends.filter_map(|append| times.get(&append.event).copied()).collect();
        Some(match self.task.rng.random_range(0..10) {
            0 => self.pick(&[0, now_ms + 60_000]),
            1..7 if !known.is_empty() => self.pick(&known) + self.pick(&[0, 1]),
            _ => now_ms.saturating_sub(self.task.rng.random_range(0..4000)),
        })
    }

    /// Adds the current token or a stale one, as a header or in the request's offsets.
    fn add_token(&mut self, call: &mut OwnCall) {
        // `Stream-Create` excludes a token.
        if call.options.create.is_some() {
            return;
        }
        let offsets_of = match (call.options.operation, &call.action) {
            (Some(Operation::SetRetention { .. } | Operation::Bootstrap), _) => None,
            (_, Action::Publish { .. } | Action::Fetch { .. } | Action::Trim { .. }) => Some(self.name),
            (_, Action::Read { from, .. }) => {
                (from.parse::<u64>().is_ok() || call.options.before.is_some()).then_some(self.name)
            }
            (
                _,
                Action::Create(NewStream {
                    source: Some(source), ..
                }),
            ) if self.stream().is_none() => source.offset.map(|_| &source.stream),
            _ => None,
        };
        match offsets_of.filter(|_| !self.task.one_in(3)).cloned() {
            Some(name) => call.options.qualifier = Some(self.token_for(&name)),
            None => call.options.incarnation = Some(self.token_for(self.name)),
        }
    }

    /// The token of a stream, of its previous incarnation, or of any other stream, such as its source.
    pub(super) fn token_for(&mut self, name: &str) -> u64 {
        let current = self.stream_named(name).and_then(|stream| stream.token);
        let tokens = self.worlds.tokens().iter().rev();
        let mut stale = tokens.filter(|(_, token)| Some(*token) != current);
        let stale = match (self.task.rng.random_range(0..6), current) {
            (0..3, Some(current)) => return current,
            (0..5, _) => stale.find(|(of, _)| **of == *name),
            _ => stale.nth(self.task.rng.random_range(0..6)),
        };
        stale.map_or(UNKNOWN_TOKEN, |(_, token)| *token)
    }

    /// Makes a request invalid.
    fn invalidate(&mut self, call: &mut OwnCall) {
        let options = &mut call.options;
        let malformed = match (options.operation, &mut call.action) {
            (Some(Operation::SetRetention { .. }), _) => {
                let (age_s, bytes) = (Limit::Keep, Limit::Keep);
                options.operation = Some(Operation::SetRetention { age_s, bytes });
                self.pick(&[None, Some(Malformed::Retention)])
            }
            (None, Action::Read { from, live, .. }) => {
                // The request has no other parameter that could be invalid, or repeat the malformed one.
                (*from, *live, *options) = (BEGINNING.into(), None, Options::default());
                match self.task.rng.random_range(0..9) {
                    0 => options.tail = Some(self.pick(&[0, TAIL_MAX + 1])),
                    1 => (*live, options.before) = (Some(self.pick(&[Live::LongPoll, Live::Sse])), Some(0)),
                    2 => (*live, *from) = (Some(self.pick(&[Live::LongPoll, Live::Sse])), SNAPSHOT.into()),
                    _ => {
                        use Malformed::{Before, Envelope, Incarnation, Since, Tail};
                        options.malformed = Some(self.pick(&[Tail, Before, Since, Envelope, Incarnation]));
                    }
                }
                options.malformed
            }
            (None, Action::Create(new)) if !options.json_mode && self.task.one_in(2) => {
                options.json_mode = new.source.is_none() && self.task.one_in(2);
                (!options.json_mode).then(|| self.pick(&[Malformed::Mode, Malformed::Start, Malformed::Idle]))
            }
            (None, Action::Append(_)) if options.create.is_some() => {
                match self.task.one_in(2) {
                    true => call.if_match = Some("*".into()),
                    false => options.incarnation = Some(self.token_for(self.name)),
                }
                None
            }
            (None, Action::Append(_)) => Some(self.pick(&[Malformed::Create, Malformed::Incarnation])),
            _ => Some(Malformed::Incarnation),
        };
        options.malformed = malformed;
    }
}
