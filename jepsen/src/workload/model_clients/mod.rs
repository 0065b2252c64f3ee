//! Model clients: each has private streams with random options, and sends them random requests. As their only client, it can predict every
//! response: see [`single_client`](crate::single_client).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::{Rng, RngExt};

use super::{ClientTask, RunState};
use crate::client::{BEGINNING, Client};
use crate::history::OwnReply;
use crate::history::{Action, Answer, Ending, History, Live, NewStream, OwnCall, Policy, Producer, Source, Write};
use crate::single_client::{Kind, Moment, PREFIX, Span, Stream, Worlds, has_json_suffix};

pub(super) mod deadlines;
mod lifecycle;
mod options;
mod recreation;

use options::Chooser;
use recreation::Recreation;

/// Streams of a client.
const STREAMS: usize = 6;

/// Entity tags that a client remembers.
const TAGS: usize = 8;

/// Attempts to read what is left when the run ends.
const FINAL_READS: u32 = 20;

/// Lifetimes in seconds, from one that ends within the run to a year.
const TTLS: [u32; 6] = [1, 2, 5, 60, 86_400, 31_536_000];

/// The longest `Producer-Id` and `Stream-Seq`.
const HEADER_BYTES_MAX: usize = 256;

/// The greatest `Producer-Epoch`.
const EPOCH_MAX: u64 = (1 << 53) - 1;

struct User {
    /// The names of its streams, without the number at the end.
    prefix: String,
    worlds: Worlds,
    tags: Vec<(Arc<str>, String)>,
    /// Until when each stream is left alone, in nanoseconds of the run.
    rests: BTreeMap<Arc<str>, u64>,
    recreation: Option<Recreation>,
}

pub(super) async fn run(mut task: ClientTask) {
    let mut generation = 0;
    let mut user = User::new(task.client.id, generation);
    while task.next_turn().await {
        if user.worlds.is_crowded() {
            generation += 1;
            user = User::new(task.client.id, generation);
        }
        let began_ns = task.client.transport.now_ns();
        let node = task.node;
        let Some((name, mut call)) = user.next_request(&mut task, began_ns) else {
            continue;
        };
        call.options.is_extended = true;
        let (event, ending) = task.client.own(node, &name, &call).await;
        let ended_ns = task.client.transport.now_ns();
        let moment = Moment {
            event,
            span: Span { began_ns, ended_ns },
            // A client knows nothing of the servers' clocks.
            clocks: &History::default(),
            is_stable: false,
        };
        if user.worlds.observe(&name, &call, &ending, &moment).is_err() {
            // The checker finds the same.
            return;
        }
        user.may_rest(&mut task, &name, ended_ns);
        let Ending::Done(Answer::Own(reply)) = ending else {
            continue;
        };
        let OwnReply { etag, .. } = *reply;
        if let Some(etag) = etag
            && user.worlds.knows(&name, &etag)
        {
            if let Some(recreation) = &mut user.recreation {
                recreation.observe(&etag);
            }
            user.tags.insert(0, (name, etag));
            user.tags.truncate(TAGS);
        }
    }
}

impl User {
    /// Each generation has its own streams, which the checker treats as those of another client.
    fn new(client: u32, generation: u32) -> Self {
        Self {
            prefix: match generation {
                0 => format!("{PREFIX}{client}-"),
                _ => format!("{PREFIX}{client}g{generation}-"),
            },
            worlds: Worlds::new(),
            tags: Vec::new(),
            rests: BTreeMap::new(),
            recreation: None,
        }
    }

    /// The next request and its stream; `None` if the client skips this turn.
    fn next_request(&mut self, task: &mut ClientTask, now_ns: u64) -> Option<(Arc<str>, OwnCall)> {
        if let Some(recreation) = &mut self.recreation
            && let Some(call) = recreation.next_request()
        {
            return Some((recreation.name.clone(), call));
        }
        self.recreation = None;
        let name: Arc<str> = format!("{}{}", self.prefix, task.rng.random_range(0..STREAMS)).into();
        if self.rests.get(&name).is_some_and(|until_ns| now_ns < *until_ns) {
            return None;
        }
        let mut call = self.next_call(task, &name);
        if call.action == Action::Delete
            && let Some(stream) = self.worlds.likely().streams.get(&name)
            && !stream.is_deleted
            && task.one_in(3)
            && let Some(recreation) = Recreation::of(&name, stream, task.rng.as_mut())
        {
            self.recreation = Some(recreation);
            return self.next_request(task, now_ns);
        }
        let worlds = &self.worlds;
        Chooser {
            task,
            worlds,
            name: &name,
        }
        .extend(&mut call);
        Some((name, call))
    }

    /// A stream with a short TTL is often left alone for most of it: then a single call must renew it.
    fn may_rest(&mut self, task: &mut ClientTask, name: &Arc<str>, now_ns: u64) {
        let ttl_s = self.worlds.likely().streams.get(name).and_then(|stream| stream.ttl_s);
        if let Some(ttl_s @ ..=2) = ttl_s
            && !task.one_in(3)
        {
            let rest_ms = u64::from(ttl_s) * task.rng.random_range(400..900);
            self.rests.insert(name.clone(), now_ns + rest_ms * 1_000_000);
        }
    }

    fn next_call(&self, task: &mut ClientTask, name: &Arc<str>) -> OwnCall {
        let stream = self
            .worlds
            .likely()
            .streams
            .get(name)
            .filter(|stream| !stream.is_deleted);
        let mut call = OwnCall::of(Action::Head);
        let Some(stream) = stream else {
            call.action = match task.rng.random_range(0..20) {
                0 => Action::Delete,
                1 => Action::Head,
                2 => read(BEGINNING.into()),
                3 => Action::Append(write(task, Kind::Text, None)),
                _ => Action::Create(self.new_stream(task, name)),
            };
            self.add_conditions(task, name, &mut call);
            return call;
        };
        let kind = stream.kind();
        call.action = match task.rng.random_range(0..100) {
            0..42 => Action::Append(write(task, kind, Some(stream))),
            42..68 => any_read(task, stream),
            68..76 => Action::Head,
            76..80 => Action::Create(self.new_stream(task, name)),
            80..84 => Action::Create(again(task, stream)),
            84..89 => Action::Delete,
            89..94 => {
                let at = any_offset(task, stream);
                let len = task.rng.random_range(0..300);
                let blob = match &stream.snapshot {
                    Some((newest, blob)) if *newest == at && task.one_in(2) => blob.to_vec(),
                    _ => Kind::Bytes.body(task.rng.as_mut(), len).0,
                };
                Action::Publish { at, blob }
            }
            94..97 => Action::Fetch {
                at: stream.snapshot.as_ref().map_or(0, |(at, _)| *at) + u64::from(task.one_in(8)),
            },
            _ => Action::Trim {
                at: any_offset(task, stream),
            },
        };
        self.add_conditions(task, name, &mut call);
        if task.one_in(40) {
            call.pause = Duration::from_millis(1 << task.rng.random_range(0..11));
        }
        call
    }

    /// Some calls have conditions, with tags that may be old.
    fn add_conditions(&self, task: &mut ClientTask, name: &Arc<str>, call: &mut OwnCall) {
        let mut condition = |one_in| {
            let mut own = self.tags.iter().filter(|(of, _)| of == name);
            let etag = own.nth(task.rng.random_range(0..3)).filter(|_| !task.one_in(5));
            task.one_in(one_in)
                .then(|| etag.map_or("*".into(), |(_, etag)| etag.clone()))
        };
        (call.if_match, call.if_none_match) = match call.action {
            Action::Create(_) | Action::Append(_) => (condition(10), condition(15)),
            Action::Delete | Action::Head => (condition(6), condition(6)),
            Action::Read { live: None, .. } => (condition(15), condition(5)),
            Action::Publish { .. } => (condition(4), None),
            Action::Read { .. } | Action::Fetch { .. } | Action::Trim { .. } => (None, None),
        };
    }

    /// A new stream, with any options; sometimes as a fork.
    fn new_stream(&self, task: &mut ClientTask, name: &Arc<str>) -> NewStream {
        let others = self.worlds.likely().streams.iter();
        let others: Vec<_> = others
            .filter(|(other, stream)| *other != name && !stream.is_deleted)
            .collect();
        let source = (!others.is_empty() && task.one_in(3)).then(|| others[task.rng.random_range(0..others.len())]);
        let kind = match source {
            // A few forks ask for any content type, which must be rejected unless it matches.
            Some((_, stream)) if !task.one_in(10) => stream.kind(),
            _ => Kind::ALL[task.rng.random_range(0..3)],
        };
        let mut first = write(task, kind, None);
        if task.one_in(3) {
            (first.sent, first.stored, first.gzip) = (Vec::new(), Vec::new(), false);
        }
        first.close = task.one_in(15);
        let now_ms = task.client.transport.wall_clock_ms();
        let knows_wall_clock = task.client.transport.epoch_ms().is_some();
        let (ttl_s, expires_ms) = match task.rng.random_range(0..8) {
            0..3 => (Some(TTLS[task.rng.random_range(0..TTLS.len())]), None),
            3 if knows_wall_clock => (None, Some(now_ms + (1 << task.rng.random_range(9..36)))),
            _ => (None, None),
        };
        NewStream {
            ttl_s,
            expires_ms,
            keeps: retention(task),
            source: source.map(|(other, stream)| fork_of(task, other, stream)),
            write: first,
        }
    }
}

fn retention(task: &mut ClientTask) -> Policy {
    Policy {
        age_s: task.one_in(6).then(|| task.rng.random_range(1..4)),
        bytes: task.one_in(4).then(|| 1 << task.rng.random_range(4..12)),
    }
}

/// A read from anywhere, in any way.
fn any_read(task: &mut ClientTask, stream: &Stream) -> Action {
    let (from, at_tail) = match task.rng.random_range(0..8) {
        0..4 => (BEGINNING.into(), stream.earliest == stream.tail),
        4 => ("now".into(), true),
        5 => ((stream.tail + 1).to_string(), false),
        _ => {
            let at = any_offset(task, stream);
            (format!("{at:020}"), at == stream.tail)
        }
    };
    let live = match task.rng.random_range(0..6) {
        0 if (stream.closed || !at_tail) && from != "now" => Some(Live::LongPoll),
        1 => Some(Live::Sse),
        _ => None,
    };
    Action::Read {
        // Events don't say where they begin.
        from: match live {
            Some(Live::Sse) if from == BEGINNING => stream.earliest.to_string(),
            _ => from,
        },
        max_bytes: task.one_in(3).then(|| task.rng.random_range(1..200)),
        live,
        gzip: task.one_in(2),
    }
}

/// A place in a stream where a fork may begin.
fn fork_of(task: &mut ClientTask, name: &Arc<str>, stream: &Stream) -> Source {
    let own = stream.pieces.iter().filter(|piece| piece.start >= stream.earliest);
    let own: Vec<_> = own.skip(1).collect();
    let mut source = Source {
        stream: name.clone(),
        offset: None,
        sub: 0,
    };
    if !own.is_empty() && !task.one_in(3) {
        let piece = own[task.rng.random_range(0..own.len())];
        source.offset = Some(piece.start);
        if task.one_in(2) {
            source.sub = match stream.kind() {
                Kind::Json => task
                    .rng
                    .random_range(1..piece.bytes.split(|byte| *byte == b'\n').count() as u64),
                _ => task.rng.random_range(0..=piece.bytes.len() as u64 + 1),
            };
        }
    } else if task.one_in(3) {
        source.offset = Some(any_offset(task, stream));
    }
    source
}

/// The options that a stream was created with, sometimes with a difference.
fn again(task: &mut ClientTask, stream: &Stream) -> NewStream {
    let mut again = stream.as_created();
    if task.one_in(2) {
        // Its body is valid in either mode.
        let kind = if has_json_suffix(&stream.content_type) {
            Kind::Json
        } else {
            stream.kind()
        };
        let Write {
            content_type, close, ..
        } = again.write;
        again.write = Write {
            content_type,
            close,
            ..write(task, kind, Some(stream))
        };
    }
    match task.rng.random_range(0..8) {
        0 | 1 => (again.ttl_s, again.expires_ms) = (Some(7), None),
        2 => again.keeps.bytes = Some(77),
        3 => again.keeps.age_s = Some(7),
        4 => again.write.close ^= true,
        _ => {}
    }
    again
}

/// Mostly the end of an append; otherwise any byte, or an offset just outside the stream.
fn any_offset(task: &mut ClientTask, stream: &Stream) -> u64 {
    match task.one_in(5) {
        true => task
            .rng
            .random_range(stream.earliest.saturating_sub(1)..=stream.tail + 1),
        false => boundary(task.rng.as_mut(), stream),
    }
}

fn boundary(rng: &mut dyn Rng, stream: &Stream) -> u64 {
    let ends: Vec<u64> = stream.pieces.iter().map(|piece| piece.end()).collect();
    match ends.len() {
        0 => stream.tail,
        count => ends[rng.random_range(0..count)],
    }
}

fn read(from: String) -> Action {
    Action::Read {
        from,
        max_bytes: None,
        live: None,
        gzip: false,
    }
}

/// An append to a stream, or the first one.
fn write(task: &mut ClientTask, kind: Kind, stream: Option<&Stream>) -> Write {
    let len = task.len() as usize;
    // Most are short, so that many fit into what a stream keeps.
    let len = if task.one_in(4) { len } else { len.min(40) };
    let (sent, stored) = kind.body(task.rng.as_mut(), len);
    let mut write = Write {
        content_type: kind.content_type(task.rng.as_mut()),
        sent,
        stored,
        gzip: task.one_in(5),
        ..Write::default()
    };
    let letter = if task.one_in(4) { "q" } else { "p" };
    let id = letter.repeat(header_bytes(task, 1));
    let known = stream.and_then(|stream| stream.producers.get(&id).copied());
    if !task.one_in(3) {
        let (epoch, seq) = match known {
            None if task.one_in(10) => (EPOCH_MAX - 1, 0),
            None => (0, u64::from(task.one_in(100))),
            Some((epoch, last)) => match task.rng.random_range(0..40) {
                0 if epoch < EPOCH_MAX => (epoch + 1, u64::from(task.one_in(8))),
                1 if epoch > 0 => (epoch - 1, last),
                2..6 => (epoch, last.saturating_sub(task.rng.random_range(0..2))),
                7..9 => (epoch, last.saturating_sub(task.rng.random_range(2..10))),
                6 if task.one_in(4) => (epoch, last + 2),
                _ => (epoch, last + 1),
            },
        };
        write.producer = Some(Producer { id, epoch, seq });
    }
    write.seq = task.one_in(6).then(|| stream_seq(task, stream));
    if stream.is_none() {
        return write;
    }
    if task.one_in(25) {
        write.close = true;
        if task.one_in(2) {
            (write.sent, write.stored, write.gzip) = (Vec::new(), Vec::new(), false);
        }
    }
    if task.one_in(30) {
        write.content_type = "application/x-other".into();
    }
    write
}

/// A `Stream-Seq` near the last one of a stream.
fn stream_seq(task: &mut ClientTask, stream: Option<&Stream>) -> String {
    let last = stream.and_then(|stream| stream.seq.as_ref()?.parse::<u64>().ok());
    let digits = header_bytes(task, 8);
    format!(
        "{:0digits$}",
        (last.unwrap_or(10) + task.rng.random_range(0..5)).saturating_sub(1)
    )
}

/// One client of four has headers as long as they may be.
fn header_bytes(task: &ClientTask, usual: usize) -> usize {
    if task.client.id.is_multiple_of(4) {
        HEADER_BYTES_MAX
    } else {
        usual
    }
}

/// Reads every such stream on every node.
pub(super) async fn final_reads(client: &mut Client, state: &RunState) {
    for stream in client.recorder.streams() {
        for node in state.present_nodes().into_iter().filter(|_| stream.starts_with(PREFIX)) {
            let mut from = BEGINNING.to_owned();
            for _ in 0..FINAL_READS {
                let call = OwnCall::of(read(from));
                let Ending::Done(Answer::Own(reply)) = client.own(node, &stream, &call).await.1 else {
                    break;
                };
                match reply.next {
                    Some(next) if reply.status == 200 && !reply.up_to_date => from = format!("{next:020}"),
                    _ => break,
                }
            }
        }
    }
}
