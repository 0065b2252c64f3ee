//! Format of an object of old bytes: a header, a directory, and the bytes of runs one after the other.
//!
//! It begins with an [`envelope`](super::envelope), whose head is the [`Directory`]. Change it only with a new version.

use bytes::{Bytes, BytesMut};
use node_model::ids::GroupId;
use node_model::stream::{FrameLen, ObjectId};
use serde::{Deserialize, Serialize};

use super::envelope::Kind;

/// An object.
pub(crate) const OBJECT: Kind = Kind {
    magic: b"HFOB",
    version: 1,
    name: "object",
};

/// An object in which some runs are zstd frames. The [`FrameLen`] of each run follows its directory.
pub(crate) const FRAMED_OBJECT: Kind = Kind { version: 2, ..OBJECT };

/// Shorter pieces are merged into pieces of this length.
const PIECE_BYTES: usize = 64 << 10;

/// The directory of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// The number of the cluster.
    pub cluster: u128,
    /// The group.
    pub group: GroupId,
    /// The name of the object in its group.
    pub object: ObjectId,
    /// A random number by which its writer recognises it when the answer to a put was lost.
    pub nonce: u64,
    /// The runs in it, in the order of their bytes.
    pub runs: Vec<RunEntry>,
}

/// A run of a stream's bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunEntry {
    /// The incarnation of a stream, or the blob; with [`NEW_INCARNATION`](node_model::stream::NEW_INCARNATION), one that began there or later.
    pub incarnation: u64,
    /// Its first byte, as an offset of the stream.
    pub start: u64,
    /// Its uncompressed length.
    pub len: u32,
    /// Checksum of them.
    pub crc32c: u32,
    /// The length of each append that ends in it. Empty in version 2, since readers take them from the index.
    pub lens: Vec<u32>,
}

/// An object that is ready to be uploaded.
#[derive(Debug, Clone)]
pub struct Packed {
    /// Header and directory.
    pub head: Bytes,
    /// The bytes of the runs.
    pub data: Vec<Bytes>,
}

impl Packed {
    /// Packs runs, whose bytes are `data`, in pieces of any size.
    #[must_use]
    pub fn new(directory: &Directory, data: Vec<Bytes>) -> Self {
        Self {
            head: OBJECT.seal(directory),
            data,
        }
    }

    /// Packs runs of which some may be compressed, in the oldest version that can hold them.
    #[must_use]
    pub fn framed(mut directory: Directory, frame_lens: &[FrameLen], data: Vec<Bytes>) -> Self {
        if frame_lens.iter().all(Option::is_none) {
            return Self::new(&directory, data);
        }
        directory.runs.iter_mut().for_each(|run| run.lens.clear());
        let head = FRAMED_OBJECT.seal(&(directory, frame_lens));
        Self { head, data }
    }

    /// All bytes, without small pieces: each costs a step of its own to write or send.
    #[must_use]
    pub fn pieces(&self) -> Vec<Bytes> {
        let (mut pieces, mut small) = (Vec::new(), BytesMut::new());
        for piece in std::iter::once(&self.head).chain(&self.data) {
            let is_small = piece.len() < PIECE_BYTES;
            if is_small {
                small.reserve(2 * PIECE_BYTES - small.len());
                small.extend_from_slice(piece);
            }
            if !small.is_empty() && (!is_small || small.len() >= PIECE_BYTES) {
                pieces.push(small.split().freeze());
            }
            if !is_small {
                pieces.push(piece.clone());
            }
        }
        if !small.is_empty() {
            pieces.push(small.freeze());
        }
        pieces
    }
}

/// The common prefix of a group's objects.
#[must_use]
pub fn prefix_of(cluster: u128, group: GroupId) -> String {
    format!("{cluster:032x}/group-{group:04}/")
}

/// The name of an object. Names sort by term, then by sequence.
#[must_use]
pub fn key_of(cluster: u128, group: GroupId, object: ObjectId) -> String {
    let ObjectId { term, sequence } = object;
    format!("{}{term:016x}-{sequence:016x}", prefix_of(cluster, group))
}

/// The cluster, the group and the object with this name; `None` if it is not the name of an object.
#[must_use]
pub fn named(key: &str) -> Option<(u128, GroupId, ObjectId)> {
    let (cluster, rest) = key.split_once("/group-")?;
    let (group, object) = rest.split_once('/')?;
    let (term, sequence) = object.split_once('-')?;
    let hex = |digits| u64::from_str_radix(digits, 16).ok();
    let (cluster, group) = (u128::from_str_radix(cluster, 16).ok()?, group.parse().ok()?);
    let object = ObjectId {
        term: hex(term)?,
        sequence: hex(sequence)?,
    };
    // Each name has one spelling. Parsing numbers also takes signs, capitals and other lengths.
    (key_of(cluster, group, object) == key).then_some((cluster, group, object))
}

/// The object with this name, if it belongs to the group.
#[must_use]
pub fn object_of(cluster: u128, group: GroupId, key: &str) -> Option<ObjectId> {
    let (of, whose, object) = named(key)?;
    ((of, whose) == (cluster, group)).then_some(object)
}

#[cfg(test)]
mod tests {
    use super::super::envelope::{BadObject, HEADER_BYTES, decode_head};
    use super::*;
    use crate::keys::tests::hex;

    fn directory() -> Directory {
        Directory {
            cluster: 0x0102,
            group: GroupId(3),
            object: ObjectId { term: 5, sequence: 7 },
            nonce: 300,
            runs: vec![RunEntry {
                incarnation: 9,
                start: 300,
                len: 4,
                crc32c: crc32c::crc32c(b"abcd"),
                lens: vec![1, 3],
            }],
        }
    }

    #[test]
    fn an_object_is_written_as_by_the_first_release() {
        let packed = Packed::new(&directory(), vec![Bytes::from_static(b"abcd")]);
        let golden = "48464f42 01 00000014 a8f18695 8202 03 05 07 ac02 01 09 ac02 04 b194a09609 02 01 03";
        assert_eq!(hex(&packed.head), golden.replace(' ', ""));
        assert_eq!(packed.pieces().concat(), [&packed.head[..], b"abcd"].concat());
        let (len, crc32c) = OBJECT.header(&packed.head).expect("a header");
        let rest = &packed.head[HEADER_BYTES as usize..];
        assert_eq!(rest.len() as u64, len);
        assert_eq!(decode_head::<Directory>(rest, crc32c), Ok(directory()));
    }

    #[test]
    fn small_pieces_are_merged_and_large_ones_are_not_copied() {
        let long = Bytes::from(vec![7; PIECE_BYTES]);
        let mut data = vec![Bytes::from(vec![1; 1000]); 150];
        data.extend([long.clone(), Bytes::from_static(b"end")]);
        let packed = Packed::new(&directory(), data.clone());
        let pieces = packed.pieces();
        assert_eq!(pieces.concat(), [&packed.head[..], &data.concat()].concat());
        assert_eq!(pieces.len(), 5, "three of 150 small ones, the long one, and the end");
        assert_eq!(pieces[3].as_ptr(), long.as_ptr(), "it is not copied");
    }

    #[test]
    fn other_files_are_refused_with_a_reason() {
        let packed = Packed::new(&directory(), vec![]);
        assert_eq!(OBJECT.header(b"HFOB"), Err(BadObject::NoObject("object")));
        assert_eq!(OBJECT.header(&[b'x'; 20]), Err(BadObject::NoObject("object")));
        let mut newer = packed.head.to_vec();
        newer[4] = 2;
        assert_eq!(OBJECT.header(&newer), Err(BadObject::Version { found: 2, known: 1 }));
        let mut long = packed.head.to_vec();
        long[5] = 0xff;
        assert!(matches!(OBJECT.header(&long), Err(BadObject::Damaged(_))));
        let (_, crc32c) = OBJECT.header(&packed.head).expect("a header");
        let mut rest = packed.head[HEADER_BYTES as usize..].to_vec();
        rest[3] ^= 1;
        assert!(matches!(
            decode_head::<Directory>(&rest, crc32c),
            Err(BadObject::Damaged(_))
        ));
    }

    #[test]
    fn names_sort_by_term_and_sequence_and_are_parsed_back() {
        let object = |term, sequence| ObjectId { term, sequence };
        let key = |object| key_of(7, GroupId(2), object);
        assert!(key(object(1, 0xffff)) < key(object(2, 0)) && key(object(2, 9)) < key(object(2, 10)));
        assert_eq!(object_of(7, GroupId(2), &key(object(2, 10))), Some(object(2, 10)));
        for named_so in [
            (u128::MAX, GroupId(u32::MAX), object(u64::MAX, 0)),
            (0, GroupId(0), object(0, 1)),
        ] {
            let (cluster, group, object) = named_so;
            assert_eq!(named(&key_of(cluster, group, object)), Some(named_so));
        }
        for other in [
            key_of(7, GroupId(3), object(1, 1)),
            key_of(8, GroupId(2), object(1, 1)),
            key(object(1, 1)) + "0",
            key(object(1, 0xab)).replace('b', "B"),
            key(object(1, 1)).replace("-0", "-+"),
            key(object(1, 1)).replace("group-0002", "group-00002"),
            key(object(1, 1)).replace("group-0002", "group-2"),
            key(object(1, 1)).replacen('0', "", 1),
            "x".into(),
        ] {
            assert_eq!(object_of(7, GroupId(2), &other), None, "{other}");
        }
        storage::cold::check_key(&key(object(1, 1))).expect("a valid key");
    }
}
