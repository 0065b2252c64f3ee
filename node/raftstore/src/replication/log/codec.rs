//! Encoding of log entries and votes, in the journal and between nodes.
//!
//! ```text
//! u8 version | u8 kind | varint term | varint index | varint meta length | varint body length | meta | body
//! ```
//! The body comes last, as a piece of its own: it is written and sent without a copy, and its position in the journal follows from the end
//! of the record. This format is on disks: a change needs a new version.

use bytes::{BufMut, Bytes, BytesMut};
use node_model::stream::versioned::explain;
use node_model::stream::{BadFormat, Command, versioned};
use openraft::entry::RaftEntry;

use crate::replication::adapter::shapes::{HasShape, Shaped};
use crate::replication::adapter::types::{Entry, Envelope, LogId, Membership, Payload, Vote, log_id};

/// Version byte of an entry.
const ENTRY_VERSION: u8 = 1;

/// Version byte of a vote in the journal.
const VOTE_VERSION: u8 = 1;

const BLANK: u8 = 0;
const COMMAND: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// The error for bytes that cannot be decoded.
pub(crate) fn damaged(what: &'static str, because: impl ToString) -> BadFormat {
    let because = because.to_string();
    BadFormat::Damaged { what, because }
}

/// The bytes after a version byte, which must be `known`.
pub(crate) fn strip_version<'a>(what: &'static str, known: u8, bytes: &'a [u8]) -> Result<&'a [u8], BadFormat> {
    match bytes.split_first() {
        Some((&found, rest)) if found == known => Ok(rest),
        Some((&found, _)) => Err(BadFormat::Version { what, found, known }),
        None => Err(BadFormat::Empty { what }),
    }
}

/// An entry in one or two pieces: everything but the body, and the body if there is one.
pub(crate) fn encode_entry(entry: &Entry) -> Vec<Bytes> {
    EntryEncoder::new(1).encode(entry).collect()
}

/// Encodes a batch of entries, whose heads share one allocation.
pub(crate) struct EntryEncoder(BytesMut);

impl EntryEncoder {
    /// The usual length of everything but the body.
    const HEAD_BYTES: usize = 128;

    /// For about so many entries.
    pub(crate) fn new(entries: usize) -> Self {
        Self(BytesMut::with_capacity(entries * Self::HEAD_BYTES))
    }

    /// As [`encode_entry`].
    pub(crate) fn encode(&mut self, entry: &Entry) -> impl Iterator<Item = Bytes> + use<> {
        let owned;
        let (kind, meta, body): (u8, &[u8], Bytes) = match &entry.payload {
            Payload::Blank => (BLANK, &[], Bytes::new()),
            Payload::Normal(envelope) => (COMMAND, &envelope.meta, envelope.body.clone()),
            Payload::Membership(membership) => {
                owned = postcard::to_vec(&membership.shape()).expect("plain data in memory always serialises");
                (MEMBERSHIP, &owned, Bytes::new())
            }
        };
        let head = &mut self.0;
        head.reserve(2 + 4 * 10 + meta.len());
        head.put_u8(ENTRY_VERSION);
        head.put_u8(kind);
        put_varint(head, entry.log_id.leader_id.term);
        put_varint(head, entry.log_id.index);
        put_varint(head, meta.len() as u64);
        put_varint(head, body.len() as u64);
        head.put_slice(meta);
        [head.split().freeze(), body]
            .into_iter()
            .filter(|piece| !piece.is_empty())
    }
}

/// Reads what [`encode_entry`] wrote, in one piece. Meta and body are slices of it.
///
/// # Errors
/// When it is of an unknown version or damaged.
pub(crate) fn decode_entry(bytes: &Bytes) -> Result<Entry, BadFormat> {
    let bad = |because: String| damaged("log entry", because);
    let Some((kind, mut rest)) = strip_version("log entry", ENTRY_VERSION, bytes)?.split_first() else {
        return Err(bad("truncated".into()));
    };
    let mut next = || take_varint(&mut rest).ok_or_else(|| bad("truncated".into()));
    let (term, index, meta_len, body_len) = (next()?, next()?, next()?, next()?);
    let left = rest.len() as u64;
    if meta_len.checked_add(body_len) != Some(left) {
        return Err(bad(format!("expected {meta_len} + {body_len} bytes, found {left}")));
    }
    let head_len = bytes.len() - rest.len();
    let meta_end = head_len + meta_len as usize;
    let payload = match *kind {
        BLANK => Payload::Blank,
        COMMAND => Payload::Normal(Envelope {
            meta: bytes.slice(head_len..meta_end),
            body: bytes.slice(meta_end..),
        }),
        MEMBERSHIP => {
            let shape =
                postcard::from_bytes(&bytes[head_len..meta_end]).map_err(|error| bad(explain(error).to_owned()))?;
            Payload::Membership(Membership::from_shape(shape).map_err(|error| bad(error.to_string()))?)
        }
        other => return Err(bad(format!("unknown kind {other}"))),
    };
    Ok(Entry::new(log_id(term, index), payload))
}

/// The command of an encoded entry, if it is a valid entry and has one.
pub(crate) fn decode_command(bytes: &Bytes) -> Option<Command> {
    match decode_entry(bytes).ok()?.payload {
        Payload::Normal(envelope) => Command::decode(&envelope.meta, envelope.body).ok(),
        Payload::Blank | Payload::Membership(_) => None,
    }
}

/// The length of the body of an entry.
pub(crate) fn body_len(entry: &Entry) -> u32 {
    match &entry.payload {
        Payload::Normal(envelope) => envelope.body.len() as u32,
        Payload::Blank | Payload::Membership(_) => 0,
    }
}

/// A vote, as the journal stores it.
pub(crate) fn encode_vote(vote: &Vote) -> Bytes {
    versioned::encode(VOTE_VERSION, &vote.shape()).into()
}

/// Reads what [`encode_vote`] wrote.
///
/// # Errors
/// When it is of an unknown version or damaged.
pub(crate) fn decode_vote(bytes: &[u8]) -> Result<Vote, BadFormat> {
    let Shaped(vote) = versioned::decode("vote", VOTE_VERSION, bytes)?;
    Ok(vote)
}

/// The length of an encoded entry.
pub(crate) fn entry_len(pieces: &[Bytes]) -> usize {
    pieces.iter().map(Bytes::len).sum()
}

/// The index after a log id; 0 if there is none.
pub(crate) fn next_index(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |id| id.index + 1)
}

pub(crate) fn put_varint(buffer: &mut BytesMut, mut number: u64) {
    while number >= 0x80 {
        buffer.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    buffer.put_u8(number as u8);
}

pub(crate) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    // postcard encodes numbers in the same way.
    let (number, rest) = postcard::take_from_bytes(bytes).ok()?;
    *bytes = rest;
    Some(number)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use node_model::ids::MemberId;
    use proptest::prelude::*;

    use super::*;
    use crate::keys::tests::hex;
    use crate::replication::adapter::types::Member;

    fn encoded(entry: &Entry) -> Bytes {
        encode_entry(entry).concat().into()
    }

    fn membership() -> Membership {
        let members = BTreeMap::from([
            (MemberId(1), Member { addr: "a:1".into() }),
            (MemberId(2), Member { addr: "b:2".into() }),
        ]);
        Membership::new(vec![BTreeSet::from([1, 2].map(MemberId))], members).unwrap()
    }

    /// Golden: these bytes are on disks.
    #[test]
    fn entries_keep_the_format_of_the_first_release() {
        let command = Payload::Normal(Envelope {
            meta: Bytes::from_static(b"me"),
            body: Bytes::from_static(b"body"),
        });
        let table = [
            (Payload::Blank, "0100 02ac020000"),
            (command, "0101 02ac020204 6d65 626f6479"),
            (
                Payload::Membership(membership()),
                "0102 02ac020f00 01020102020103613a310203623a32",
            ),
        ];
        for (payload, golden) in table {
            let entry = Entry::new(log_id(2, 300), payload);
            assert_eq!(hex(&encoded(&entry)), golden.replace(' ', ""), "{entry}");
            assert_eq!(decode_entry(&encoded(&entry)), Ok(entry));
        }
    }

    #[test]
    fn votes_keep_the_format_of_the_first_release() {
        let vote = Vote::new_committed(7, MemberId(3));
        assert_eq!(hex(&encode_vote(&vote)), "0107010301");
        assert_eq!(decode_vote(&encode_vote(&vote)), Ok(vote));
        assert!(decode_vote(&[]).is_err());
        assert!(decode_vote(&[9, 9]).is_err());
    }

    #[test]
    fn a_body_is_shared_and_not_copied() {
        let body = Bytes::from(vec![7; 1000]);
        let entry = Entry::new(
            log_id(1, 1),
            Payload::Normal(Envelope {
                meta: Bytes::new(),
                body: body.clone(),
            }),
        );
        let pieces = encode_entry(&entry);
        assert_eq!(pieces.last().unwrap().as_ptr(), body.as_ptr());
    }

    #[test]
    fn an_entry_of_a_wrong_length_is_refused() {
        let command = Payload::Normal(Envelope {
            meta: Bytes::from_static(b"me"),
            body: Bytes::from_static(b"body"),
        });
        let good = encoded(&Entry::new(log_id(2, 300), command));
        for len in 0..good.len() {
            assert!(decode_entry(&good.slice(..len)).is_err(), "cut to {len}");
        }
        assert!(decode_entry(&[&good[..], b"x"].concat().into()).is_err());
    }

    proptest! {
        #[test]
        fn numbers_survive_a_round_trip(number: u64) {
            let mut buffer = BytesMut::new();
            put_varint(&mut buffer, number);
            let mut rest = &buffer[..];
            prop_assert_eq!(take_varint(&mut rest), Some(number));
            prop_assert!(rest.is_empty());
        }

        #[test]
        fn decoding_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            drop(decode_entry(&Bytes::from(bytes)));
        }
    }
}
