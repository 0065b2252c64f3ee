//! Layout of the index: which keys there are, what they mean, and in which order they sort.
//!
//! The table in `key_layout!` defines each key once. Encoding, decoding and the ranges of [`KeyRange`] follow from it.
//! Keys sort like their fields: numbers are big-endian, texts come last. So everything that is read or deleted together
//! is one range.
//!
//! A Raft snapshot is installed as a new generation beside the rows that are served. One batch then switches to it, by
//! writing [`Key::Generation`] and [`Key::Applied`]; a crash before that leaves the old state intact.

use std::str;

use bytes::{Buf, Bytes};
use node_model::ids::GroupId;
use node_model::stream::subscription::SubscriptionRow;
use node_model::stream::{BadFormat, ObjectId, Offset, REGISTRY_GROUP, StreamName, Token};
use smallvec::SmallVec;

mod joined;
#[cfg(test)]
pub(crate) mod tests;
mod times;
mod value;

pub use times::CommitTimes;
pub use value::{Applied, Chunk, ChunkRef, HotRow, Location, ObjectLocation, ObjectRow, SegmentRow, number};

/// The version of the layout. It is stored under [`Key::Version`] when an index is created, and checked whenever it is
/// opened.
pub const LAYOUT_VERSION: u8 = 2;

/// The oldest version that this program reads. Version 1 has no [`Key::Hot`] and [`Key::Object`], and is otherwise the
/// same.
pub const LAYOUT_VERSION_MIN: u8 = 1;

/// First byte of all keys that belong to a generation of a group.
const ROWS: u8 = 0x10;

/// Defines the keys.
///
/// - `tag Key { fields }` is stored as the tag and the fields.
/// - In `rows`, `tag Key { fields } range` is stored as `ROWS`, group, generation, tag and fields. `range` is the
///   function of `KeyRange` for all keys of that kind in a generation.
/// - `=> Terminated` marks a text that is not the last field.
macro_rules! key_layout {
    (
        $( $(#[$doc:meta])* $tag:literal $key:ident $({ $field:ident: $type:ty })?; )*
        rows:
        $( $(#[$row_doc:meta])* $row_tag:literal $row:ident {
            $( $row_field:ident: $row_type:ty $(=> $wrapper:ident)? ),*
        } $($range:ident)?; )*
    ) => {
        /// A key of the index.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Key<'a> {
            $(
                $(#[$doc])*
                $key $({
                    #[doc = concat!("The ", stringify!($field), ".")]
                    $field: $type,
                })?,
            )*
            $(
                $(#[$row_doc])*
                $row {
                    /// The group.
                    group: GroupId,
                    /// The generation of the group's rows.
                    generation: u64,
                    $(
                        #[doc = concat!("The `", stringify!($row_field), "` of the row.")]
                        $row_field: $row_type,
                    )*
                },
            )*
        }

        impl<'a> Key<'a> {
            /// The stored form.
            #[must_use]
            pub fn encode(&self) -> Bytes {
                let mut key = KeyBuffer::new();
                match *self {
                    $( Self::$key $({ $field })? => {
                        key.push($tag);
                        $( $field.put(&mut key); )?
                    } )*
                    $( Self::$row { group, generation, $($row_field),* } => {
                        put_row_prefix(&mut key, group, generation);
                        key.push($row_tag);
                        $( $($wrapper)? ($row_field).put(&mut key); )*
                    } )*
                }
                Bytes::copy_from_slice(&key)
            }

            fn read(key: &'a [u8]) -> Option<Self> {
                let mut rest = key;
                let key = match u8::take(&mut rest)? {
                    $( $tag => Self::$key $({ $field: <$type>::take(&mut rest)? })?, )*
                    ROWS => {
                        let (group, generation) = (GroupId::take(&mut rest)?, u64::take(&mut rest)?);
                        match u8::take(&mut rest)? {
                            $( $row_tag => {
                                $( let $row_field = key_layout!(@take rest $($wrapper)?); )*
                                Self::$row { group, generation, $($row_field),* }
                            } )*
                            _ => return None,
                        }
                    }
                    _ => return None,
                };
                rest.is_empty().then_some(key)
            }
        }

        impl KeyRange {
            $( $(
                #[doc = concat!("All [`Key::", stringify!($row), "`] of a generation, in their order.")]
                #[must_use]
                pub fn $range(group: GroupId, generation: u64) -> Self {
                    let mut prefix = KeyBuffer::new();
                    put_row_prefix(&mut prefix, group, generation);
                    prefix.push($row_tag);
                    Self::of_prefix(Bytes::copy_from_slice(&prefix))
                }
            )? )*
        }
    };
    (@take $rest:ident) => { KeyField::take(&mut $rest)? };
    (@take $rest:ident $wrapper:ident) => { $wrapper::take(&mut $rest)?.0 };
}

key_layout! {
    /// One byte: [`LAYOUT_VERSION`].
    0x00 Version;
    /// An [`Applied`].
    0x01 Applied { group: GroupId };
    /// A [`number`]: the generation whose rows are the group's state. Absent: 0.
    0x02 Generation { group: GroupId };
    /// The last applied Raft membership of the group, as `replication` encodes it.
    0x03 Membership { group: GroupId };
    /// Present while the replica is released: it has no rows, whatever [`Key::Applied`] says. A [`number`]: the last segment of the journal
    /// when it was released. Absent before log format 8.
    0x04 Released { group: GroupId };
    /// Two [`number`]s, a segment and an offset: the synced end of the journal when a row was last pointed to a copy
    /// of its chunk. Absent before log format 12.
    0x05 Copied { group: GroupId };

    rows:
    /// A [`StreamRow`](node_model::stream::StreamRow).
    0x01 Stream { bucket: &'a str => Terminated, name: &'a str } streams;
    /// A [`ProducerState`](node_model::stream::ProducerState).
    0x02 Producer { incarnation: u64, id: &'a str } all_producers;
    /// A [`Chunk`]: bytes of a stream that end before the offset `end`. So the first key past an offset is the chunk
    /// that contains it.
    0x03 Chunk { incarnation: u64, end: Offset } all_chunks;
    /// A [`SegmentRow`]: what the generation's chunks refer to in a journal segment.
    0x04 SegmentLive { segment: u64 } segments;
    /// Chunks of a stream that are to be deleted. Empty: all of them, as the stream is deleted. A [`number`]: those
    /// that end at this offset or before, as the stream is trimmed. The number 0: those that neither the stream nor
    /// its forks can read.
    0x05 Garbage { incarnation: u64 } garbage;
    /// Empty: at this time, in Unix milliseconds of the group's time, the stream or some of its bytes may expire.
    0x06 Deadline { deadline_ms: u64, bucket: &'a str => Terminated, name: &'a str };
    /// A [`BlobRow`](node_model::stream::BlobRow): a blob that is being uploaded.
    0x07 Blob { blob: u64 } blobs;
    /// A [`ForkIntent`](node_model::stream::ForkIntent), by the index of its token.
    0x08 ForkIntent { token: u64 } fork_intents;
    /// A [`Reference`](node_model::stream::Reference) to a stream, by the fork's token. `confirmed` is as in the row:
    /// unconfirmed ones come first.
    0x09 Reference { confirmed: bool, incarnation: u64, token: Token } references;
    /// A [`HotRow`]: a stream with bytes in the journal. Only in a group with tiering.
    0x0a Hot { incarnation: u64 } hot;
    /// An [`ObjectRow`]: an object of the object store that chunks refer to.
    0x0b Object { object: ObjectId } objects;
    /// A [`BucketRow`](node_model::stream::BucketRow), in group 0.
    0x20 Bucket { name: &'a str } buckets;
    /// A [`number`]: how many stream rows of a bucket the group holds. Absent: 0.
    0x21 BucketCount { name: &'a str } bucket_counts;
    /// In group 0: the name of a bucket that is being deleted, by its deletion.
    0x22 Deleting { begun: u64 } deleting;
    /// A [`number`]: how many buckets there are, in group 0. Absent: 0.
    0x23 Buckets {};
    /// A [`number`]: the seal of the group. Absent: 0.
    0x24 Sealed {} seal;
    /// A [`History`](node_model::stream::History). Absent before log format 6.
    0x26 History {} history;
    /// A [`SubscriptionRow`] under its [key](SubscriptionRow::key). Absent before log format 7.
    0x27 Subscription { key: &'a [u8] } subscription_rows;
    /// A [`number`]: the log index of the last deletion in a [slot](node_model::stream::deletion_slot), or 0. Absent before
    /// log format 10.
    0x28 LastDeletion { slot: u64 } last_deletions;
}

impl<'a> Key<'a> {
    /// The key of a stream's row.
    #[must_use]
    pub fn stream(group: GroupId, generation: u64, stream: &'a StreamName) -> Self {
        Self::Stream {
            group,
            generation,
            bucket: stream.bucket(),
            name: stream.name(),
        }
    }

    /// The key of a stream in the index of deadlines.
    #[must_use]
    pub fn deadline(group: GroupId, generation: u64, deadline_ms: u64, stream: &'a StreamName) -> Self {
        Self::Deadline {
            group,
            generation,
            deadline_ms,
            bucket: stream.bucket(),
            name: stream.name(),
        }
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// When it is no key of this layout.
    pub fn decode(key: &'a [u8]) -> Result<Self, BadFormat> {
        Self::read(key).ok_or_else(|| BadFormat::Damaged {
            what: "index key",
            because: format!(
                "not a valid key of layout {LAYOUT_VERSION}: {:02x?}",
                &key[..key.len().min(64)]
            ),
        })
    }
}

/// A key that is being encoded. Most fit on the stack.
type KeyBuffer = SmallVec<u8, 128>;

/// A field of a key, and how it is stored.
trait KeyField<'a>: Sized {
    fn put(self, key: &mut KeyBuffer);

    /// Takes the field from the beginning of `rest`.
    fn take(rest: &mut &'a [u8]) -> Option<Self>;
}

/// A text that other fields follow. It contains no NUL, so that all keys with the same text are together.
struct Terminated<'a>(&'a str);

impl<'a> KeyField<'a> for Terminated<'a> {
    fn put(self, key: &mut KeyBuffer) {
        key.extend_from_slice_copy(self.0.as_bytes());
        key.push(0);
    }

    fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let end = rest.iter().position(|byte| *byte == 0)?;
        let text = str::from_utf8(&rest[..end]).ok()?;
        *rest = &rest[end + 1..];
        Some(Self(text))
    }
}

impl<'a> KeyField<'a> for &'a str {
    fn put(self, key: &mut KeyBuffer) {
        key.extend_from_slice_copy(self.as_bytes());
    }

    fn take(rest: &mut &'a [u8]) -> Option<Self> {
        str::from_utf8(std::mem::take(rest)).ok()
    }
}

impl<'a> KeyField<'a> for &'a [u8] {
    fn put(self, key: &mut KeyBuffer) {
        key.extend_from_slice_copy(self);
    }

    fn take(rest: &mut &'a [u8]) -> Option<Self> {
        Some(std::mem::take(rest))
    }
}

impl KeyField<'_> for u8 {
    fn put(self, key: &mut KeyBuffer) {
        key.push(self);
    }

    fn take(rest: &mut &[u8]) -> Option<Self> {
        rest.try_get_u8().ok()
    }
}

impl KeyField<'_> for GroupId {
    fn put(self, key: &mut KeyBuffer) {
        key.extend_from_slice_copy(&self.0.to_be_bytes());
    }

    fn take(rest: &mut &[u8]) -> Option<Self> {
        rest.try_get_u32().ok().map(Self)
    }
}

impl KeyField<'_> for u64 {
    fn put(self, key: &mut KeyBuffer) {
        key.extend_from_slice_copy(&self.to_be_bytes());
    }

    fn take(rest: &mut &[u8]) -> Option<Self> {
        rest.try_get_u64().ok()
    }
}

impl KeyField<'_> for bool {
    fn put(self, key: &mut KeyBuffer) {
        key.push(self.into());
    }

    fn take(rest: &mut &[u8]) -> Option<Self> {
        match u8::take(rest)? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }
}

impl KeyField<'_> for Offset {
    fn put(self, key: &mut KeyBuffer) {
        self.0.put(key);
    }

    fn take(rest: &mut &[u8]) -> Option<Self> {
        u64::take(rest).map(Self)
    }
}

impl KeyField<'_> for Token {
    fn put(self, key: &mut KeyBuffer) {
        self.group.put(key);
        self.index.put(key);
    }

    fn take(rest: &mut &[u8]) -> Option<Self> {
        let (group, index) = (GroupId::take(rest)?, u64::take(rest)?);
        Some(Self { group, index })
    }
}

impl KeyField<'_> for ObjectId {
    fn put(self, key: &mut KeyBuffer) {
        self.term.put(key);
        self.sequence.put(key);
    }

    fn take(rest: &mut &[u8]) -> Option<Self> {
        let (term, sequence) = (u64::take(rest)?, u64::take(rest)?);
        Some(Self { term, sequence })
    }
}

const ROW_PREFIX_LEN: usize = 1 + size_of::<GroupId>() + size_of::<u64>();

fn put_row_prefix(key: &mut KeyBuffer, group: GroupId, generation: u64) {
    key.push(ROWS);
    group.put(key);
    generation.put(key);
}

/// Keys `from..to` of the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    /// The first.
    pub from: Bytes,
    /// One past the last.
    pub to: Bytes,
}

impl KeyRange {
    /// Whether a key is in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        (&self.from[..]..&self.to[..]).contains(&key)
    }

    /// The same for a range within one kind of row. It rejects rows of other kinds by their tag alone.
    pub(crate) fn contains_row(&self, key: &[u8]) -> bool {
        key.get(ROW_PREFIX_LEN) == self.from.get(ROW_PREFIX_LEN) && self.contains(key)
    }

    /// All rows of all generations of a group.
    #[must_use]
    pub fn group(group: GroupId) -> Self {
        let mut prefix = KeyBuffer::from([ROWS]);
        group.put(&mut prefix);
        Self::of_prefix(Bytes::copy_from_slice(&prefix))
    }

    /// All rows of a generation of a group.
    #[must_use]
    pub fn generation(group: GroupId, generation: u64) -> Self {
        let mut prefix = KeyBuffer::new();
        put_row_prefix(&mut prefix, group, generation);
        Self::of_prefix(Bytes::copy_from_slice(&prefix))
    }

    /// The generation that the key of a row belongs to.
    #[must_use]
    pub fn generation_of(key: &[u8]) -> Option<u64> {
        let mut rest = key.strip_prefix(&[ROWS])?;
        GroupId::take(&mut rest)?;
        u64::take(&mut rest)
    }

    /// All producers of a stream.
    #[must_use]
    pub fn producers(group: GroupId, generation: u64, incarnation: u64) -> Self {
        Self::producers_with_prefix(group, generation, incarnation, "")
    }

    /// The producers of a stream whose ids begin with a prefix.
    #[must_use]
    pub fn producers_with_prefix(group: GroupId, generation: u64, incarnation: u64, prefix: &str) -> Self {
        let first = Key::Producer {
            group,
            generation,
            incarnation,
            id: prefix,
        };
        Self::of_prefix(first.encode())
    }

    /// All chunks of a stream, by offset.
    #[must_use]
    pub fn chunks(group: GroupId, generation: u64, incarnation: u64) -> Self {
        let first = Key::Chunk {
            group,
            generation,
            incarnation,
            end: Offset(0),
        };
        let mut prefix = first.encode();
        prefix.truncate(prefix.len() - size_of::<Offset>());
        Self::of_prefix(prefix)
    }

    /// The chunks of a stream that contain the byte at `offset` or a later one, by offset.
    #[must_use]
    pub fn chunks_from(group: GroupId, generation: u64, incarnation: u64, offset: Offset) -> Self {
        let first = Key::Chunk {
            group,
            generation,
            incarnation,
            end: Offset(offset.0.saturating_add(1)),
        };
        Self {
            from: first.encode(),
            ..Self::chunks(group, generation, incarnation)
        }
    }

    /// The deadlines of a generation up to this time, by time.
    #[must_use]
    pub fn deadlines(group: GroupId, generation: u64, now_ms: u64) -> Self {
        let first_at = |deadline_ms| Key::Deadline {
            group,
            generation,
            deadline_ms,
            bucket: "",
            name: "",
        };
        Self {
            from: first_at(0).encode(),
            to: first_at(now_ms.saturating_add(1)).encode(),
        }
    }

    /// The references of a generation whose forks are not known to exist.
    #[must_use]
    pub fn unconfirmed_references(group: GroupId, generation: u64) -> Self {
        let first = |confirmed| Key::Reference {
            group,
            generation,
            confirmed,
            incarnation: 0,
            token: Token {
                group: GroupId(0),
                index: 0,
            },
        };
        Self {
            from: first(false).encode(),
            to: first(true).encode(),
        }
    }

    /// The streams of a bucket whose names begin with a prefix, by name.
    #[must_use]
    pub fn streams_of(group: GroupId, generation: u64, bucket: &str, name_prefix: &str) -> Self {
        let stream = Key::Stream {
            group,
            generation,
            bucket,
            name: name_prefix,
        };
        Self::of_prefix(stream.encode())
    }

    /// The buckets whose names begin with a prefix, by name. (In group 0.)
    #[must_use]
    pub fn buckets_of(generation: u64, name_prefix: &str) -> Self {
        let bucket = Key::Bucket {
            group: REGISTRY_GROUP,
            generation,
            name: name_prefix,
        };
        Self::of_prefix(bucket.encode())
    }

    /// The outbox of a generation: the changes of its streams that subscriptions are yet to be notified of.
    #[must_use]
    pub fn outbox(group: GroupId, generation: u64) -> Self {
        let key = SubscriptionRow::OUTBOX_PREFIX;
        Self::of_prefix(Key::Subscription { group, generation, key }.encode())
    }

    /// All keys that begin with a prefix.
    fn of_prefix(prefix: Bytes) -> Self {
        let last = prefix
            .iter()
            .rposition(|byte| *byte != 0xff)
            .expect("every prefix begins with a tag below 0xff");
        let mut to = prefix[..=last].to_vec();
        to[last] += 1;
        Self {
            from: prefix,
            to: to.into(),
        }
    }
}
