//! A fork contains exactly what its source contained when it was forked, and then what was appended to the fork.
//!
//! Later appends to the source don't appear in it, and it doesn't change when the source is deleted. A fork that exists is found, and one
//! that doesn't is not.
//!
//! A fork may begin anywhere: behind an append, between two records of one, or inside a record. Appends are atomic but for the last one
//! that a fork has from its source.
//!
//! Each of these streams has one client that writes to it, one call after the other, and begins with a record of its own whenever it is
//! created ([`workload`](crate::workload)). So every record shows which creation of which stream it belongs to.

use std::collections::BTreeMap;
use std::fmt;

use crate::history::{Answer, Append, Ending, Event, History, Op, Refusal, Seen, node_name};
use crate::record::{Content, Format, LEN_MIN, Tag};
use crate::verdict::{Property, Verdict};

mod violation;

use violation::Violation;

/// See the [module](self).
pub const PROPERTY: Property = Property::new("fork-isolation", check);

/// One creation of a stream: from a create that may have taken effect to a delete that may have.
struct Incarnation<'a> {
    created: &'a Event,
    first: Tag,
    appends: Vec<&'a Event>,
    deleted: Option<&'a Event>,
}

type Streams<'a> = BTreeMap<&'a str, Vec<Incarnation<'a>>>;

/// The longest content read of each incarnation, and the read that returned it.
type Longest = BTreeMap<Tag, (Vec<Piece>, u32)>;

/// A part of a stream's content: a record of [`LEN_MIN`] bytes, or the beginning of one.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Whole(Tag),
    Cut(Vec<u8>),
}

impl Piece {
    fn all(seen: &Seen) -> Vec<Self> {
        let mut cuts = seen.cuts.iter().peekable();
        let mut pieces = Vec::new();
        for at in 0..=seen.tags.len() {
            while let Some(cut) = cuts.next_if(|cut| cut.at == at) {
                pieces.push(Self::Cut(cut.bytes.clone()));
            }
            pieces.extend(seen.tags.get(at).copied().map(Self::Whole));
        }
        pieces
    }

    fn first_of(append: &Event) -> Self {
        append.tag().map_or(Self::Cut(Vec::new()), Self::Whole)
    }

    fn bytes(&self) -> u64 {
        match self {
            Self::Whole(_) => LEN_MIN.into(),
            Self::Cut(bytes) => bytes.len() as u64,
        }
    }

    /// Whether it is this record of a stream, or the beginning of it.
    fn begins(&self, stream: &str, tag: Tag) -> bool {
        match self {
            Self::Whole(whole) => *whole == tag,
            Self::Cut(bytes) => {
                let record = Format::of(stream).record(tag, LEN_MIN);
                bytes.len() < record.len() && record.starts_with(bytes)
            }
        }
    }
}

impl fmt::Display for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole(tag) => tag.fmt(f),
            Self::Cut(bytes) => write!(f, "`{}` (partial)", bytes.escape_ascii()),
        }
    }
}

fn check(history: &History) -> Verdict {
    let streams = incarnations(history);
    let mut longest_of = Longest::new();
    for event in &history.forks {
        let result = match (&event.op, &event.ending) {
            // What a fork didn't find may be its source.
            (Op::Fork(_), Ending::Refused(_)) => Ok(()),
            (_, Ending::Refused(why @ (Refusal::NotFound | Refusal::Buried))) => may_be_absent(&streams, event, why),
            (Op::Read(read), Ending::Done(Answer::Read(seen))) if read.before == Some(Content::default()) => {
                match &seen.garbage {
                    Some(garbage) => Err(Violation::Corrupt {
                        description: garbage.clone(),
                    }),
                    None if seen.inside_a_record => Err(Violation::TruncatedRecord),
                    None => {
                        let pieces = Piece::all(seen);
                        incarnation_read(&streams, event, &pieces)
                            .and_then(|first| is_unchanged(&mut longest_of, first, event, &pieces))
                            .and_then(|()| ends_where_it_says(seen, &pieces))
                    }
                }
            }
            _ => Ok(()),
        };
        if let Err(because) = result {
            let (stream, node) = (&event.stream, node_name(event.node));
            let because = format!("{stream}: request {event} (fork workload) to {node}: {because}");
            return PROPERTY.violated(because, []);
        }
    }
    Verdict::Holds
}

fn of_stream<'a, 'b>(streams: &'b Streams<'a>, stream: &str) -> &'b [Incarnation<'a>] {
    streams.get(stream).map(Vec::as_slice).unwrap_or_default()
}

fn incarnations(history: &History) -> Streams<'_> {
    let mut streams = Streams::new();
    for event in history.forks.iter().filter(|event| !event.is_refused()) {
        let of = streams.entry(&*event.stream).or_default();
        let first = match &event.op {
            Op::Create(create) => create.tag,
            Op::Fork(fork) => Some(fork.tag),
            _ => None,
        };
        if let Some(first) = first {
            // An append of unknown outcome may still take effect, in whatever incarnation exists then.
            let before = of.last().map_or(&[][..], |incarnation| &incarnation.appends);
            let appends = before.iter().copied().filter(|append| !append.is_done()).collect();
            of.push(Incarnation {
                created: event,
                first,
                appends,
                deleted: None,
            });
        }
        match (&event.op, of.last_mut()) {
            (Op::Append(append), Some(incarnation)) if append.tag.is_some() => incarnation.appends.push(event),
            (Op::Delete, Some(incarnation)) => incarnation.deleted = Some(event),
            _ => {}
        }
    }
    streams
}

impl Incarnation<'_> {
    /// Whether it may have existed during a call, which goes on if its outcome is unknown.
    fn may_exist_during(&self, call: &Event) -> bool {
        let is_over = |deleted: &Event| deleted.is_done() && deleted.precedes(call);
        self.created.invoked.order < call.settled_order() && !self.deleted.is_some_and(is_over)
    }

    /// How many bytes it has from its source, if answer or request show it.
    fn inherited(&self) -> Option<u64> {
        let Op::Fork(fork) = &self.created.op else {
            return Some(0);
        };
        let answered = match &self.created.ending {
            Ending::Done(Answer::Created { next: Some(next), .. }) => next.parse::<u64>().ok(),
            _ => None,
        };
        answered
            .and_then(|next| next.checked_sub(fork.len.into()))
            .or_else(|| fork.offset.map(|offset| offset + fork.sub))
    }
}

/// Whether a stream that a call didn't find may have been absent.
fn may_be_absent(streams: &Streams<'_>, call: &Event, why: &Refusal) -> Result<(), Violation> {
    let existed = |one: &&Incarnation<'_>| {
        let was_kept = one.deleted.is_none_or(|deleted| call.precedes(deleted));
        one.created.is_done() && one.created.precedes(call) && was_kept
    };
    match of_stream(streams, &call.stream).iter().find(existed) {
        Some(Incarnation { created, .. }) => Err(Violation::Absent {
            rejection: why.clone(),
            created_by: created.id,
        }),
        None => Ok(()),
    }
}

/// Whether the returned offset is behind the returned bytes, so that reading on neither skips nor repeats any. Opaque offsets aren't
/// checked.
fn ends_where_it_says(seen: &Seen, pieces: &[Piece]) -> Result<(), Violation> {
    let bytes: u64 = pieces.iter().map(Piece::bytes).sum();
    match seen.next.parse::<u64>() {
        Ok(next) if next != bytes => Err(Violation::WrongOffset { bytes, next }),
        _ => Ok(()),
    }
}

/// The incarnation whose content a read returned, by its first record.
fn incarnation_read(streams: &Streams<'_>, read: &Event, pieces: &[Piece]) -> Result<Tag, Violation> {
    let mut because = Violation::NeverCreated;
    let incarnations = of_stream(streams, &read.stream).iter();
    for incarnation in incarnations.filter(|one| one.may_exist_during(read)) {
        match explain(streams, incarnation, read, pieces, true) {
            Ok(()) => return Ok(incarnation.first),
            Err(why) => because = why,
        }
    }
    Err(because)
}

/// Whether this is the content of an incarnation during a call: the whole, or a prefix.
fn explain(
    streams: &Streams<'_>,
    incarnation: &Incarnation<'_>,
    call: &Event,
    pieces: &[Piece],
    whole: bool,
) -> Result<(), Violation> {
    let first = incarnation.first;
    if let Some(at) = pieces.iter().position(|piece| *piece == Piece::Whole(first)) {
        inherits(streams, incarnation, &pieces[..at], true)?;
        return own(incarnation, call, &pieces[at + 1..], whole);
    }
    if whole {
        return Err(Violation::FirstRecordMissing(first));
    }
    // The prefix ends inside the first record, or before it.
    if let Some((last, before)) = pieces.split_last()
        && last.begins(&incarnation.created.stream, first)
        && inherits(streams, incarnation, before, true).is_ok()
    {
        return Ok(());
    }
    inherits(streams, incarnation, pieces, false)
}

/// Whether this is what was appended to an incarnation by the time of a call: the whole, or a prefix.
fn own(incarnation: &Incarnation<'_>, call: &Event, pieces: &[Piece], whole: bool) -> Result<(), Violation> {
    let mut there: Vec<u32> = Vec::new();
    let mut rest = pieces;
    while let Some(piece) = rest.first() {
        let mut because = Violation::Foreign(piece.clone());
        let fits = incarnation.appends.iter().find_map(|append| {
            piece.begins(&append.stream, append.tag()?).then(|| {
                let taken = may_follow(incarnation, &there, append, call).and_then(|()| takes(append, rest, whole));
                taken.map_err(|why| because = why).ok().map(|taken| (append.id, taken))
            })?
        });
        let Some((id, taken)) = fits else { return Err(because) };
        there.push(id);
        rest = &rest[taken..];
    }
    let missing = |append: &&&Event| append.is_done() && append.precedes(call) && !there.contains(&append.id);
    match incarnation.appends.iter().find(missing) {
        Some(append) if whole => {
            let first = Piece::first_of(append);
            Err(Violation::Lost {
                record: first,
                append: append.id,
            })
        }
        _ => Ok(()),
    }
}

/// Whether the records of this append may come next.
fn may_follow(incarnation: &Incarnation<'_>, there: &[u32], append: &Event, call: &Event) -> Result<(), Violation> {
    let first = Piece::first_of(append);
    if append.invoked.order > call.settled_order() {
        return Err(Violation::Premature {
            record: first,
            append: append.id,
        });
    }
    if there.contains(&append.id) {
        return Err(Violation::Duplicate(first));
    }
    let lacks = |earlier: &&&Event| earlier.is_done() && earlier.precedes(append) && !there.contains(&earlier.id);
    match incarnation.appends.iter().find(lacks) {
        Some(earlier) => Err(Violation::Reordered {
            record: first,
            earlier: Piece::first_of(earlier),
        }),
        None => Ok(()),
    }
}

/// How many of the pieces belong to this append. All its records must be there, unless the pieces are a prefix that ends inside it.
fn takes(append: &Event, pieces: &[Piece], whole: bool) -> Result<usize, Violation> {
    let first = Piece::first_of(append);
    let mut taken = 0;
    for tag in append.append().into_iter().flat_map(Append::tags) {
        match pieces.get(taken) {
            Some(piece) if *piece == Piece::Whole(tag) => taken += 1,
            Some(piece) if !whole && taken + 1 == pieces.len() && piece.begins(&append.stream, tag) => {
                return Ok(pieces.len());
            }
            None if !whole => return Ok(taken),
            _ => return Err(Violation::Torn { first, missing: tag }),
        }
    }
    Ok(taken)
}

/// Whether this is what an incarnation has from its source: the whole, or a prefix.
fn inherits(
    streams: &Streams<'_>,
    incarnation: &Incarnation<'_>,
    pieces: &[Piece],
    whole: bool,
) -> Result<(), Violation> {
    let bytes: u64 = pieces.iter().map(Piece::bytes).sum();
    if let Some(inherited) = incarnation.inherited()
        && (bytes > inherited || (whole && bytes < inherited))
    {
        return Err(Violation::WrongPrefixLength { bytes, inherited });
    }
    let created = incarnation.created;
    let Op::Fork(fork) = &created.op else { return Ok(()) };
    let mut because = Violation::NoSource(fork.source.to_string());
    let sources = of_stream(streams, &fork.source).iter();
    for source in sources.filter(|source| source.may_exist_during(created)) {
        match explain(streams, source, created, pieces, whole && fork.offset.is_none()) {
            Ok(()) => return Ok(()),
            Err(why) => {
                because = Violation::Inherited {
                    stream: fork.source.to_string(),
                    violation: Box::new(why),
                }
            }
        }
    }
    Err(because)
}

/// Whether this content and the longest one read of the same incarnation are prefixes of each other.
fn is_unchanged(longest_of: &mut Longest, first: Tag, read: &Event, pieces: &[Piece]) -> Result<(), Violation> {
    let (longest, by) = longest_of.entry(first).or_insert_with(|| (pieces.to_vec(), read.id));
    let common = longest.len().min(pieces.len());
    if longest[..common] != pieces[..common] {
        return Err(Violation::Diverged { read: *by });
    }
    if pieces.len() > longest.len() {
        (*longest, *by) = (pieces.to_vec(), read.id);
    }
    Ok(())
}

#[cfg(test)]
#[path = "fork_isolation/tests.rs"]
mod tests;
