//! Rows of a group, as a Raft snapshot carries them besides the bytes of its streams.
//!
//! They are sent in blocks of any number of rows, so that neither side ever holds all of them.

use serde::{Deserialize, Serialize};

use super::bucket::BucketRow;
use super::copy::Origin;
use super::fork::{ForkIntent, Reference, Token};
use super::history::History;
use super::name::StreamName;
use super::offset::Offset;
use super::range_set::RangeSet;
use super::row::{Lifecycle, ProducerState, StreamRow, TransientState};
use super::snapshot::BlobRow;
use super::stored;
use super::subscription::SubscriptionRow;
use super::versioned::{self, BadFormat};

/// Version byte of a [`Block`].
const VERSION: u8 = 6;

/// Version byte of a block with rows of log format 13.
const VERSION_COPIED_END: u8 = 7;

/// The rows, the indexes of the streams in JSON mode, and each extension with the index of its row.
type Block = stored::Block<ImageRow, Extension>;

/// One row of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageRow {
    /// A stream.
    Stream {
        /// Its name.
        name: StreamName,
        /// Its row.
        row: StreamRow,
    },
    /// A producer of a stream.
    Producer {
        /// The stream's incarnation.
        incarnation: u64,
        /// The producer.
        id: String,
        /// Its state.
        producer_state: ProducerState,
    },
    /// A bucket, in group 0.
    Bucket {
        /// Its name.
        name: String,
        /// Its row.
        row: BucketRow,
    },
    /// The number of stream rows of a bucket in this group.
    BucketCount {
        /// Its name.
        name: String,
        /// The number; never 0.
        streams: u64,
    },
    /// The seal of the group, if it ever had one.
    Sealed {
        /// Log index of group 0.
        at: u64,
    },
    /// A blob that is being uploaded.
    Blob {
        /// The blob.
        blob: u64,
        /// Its row.
        row: BlobRow,
    },
    /// A fork intent.
    ForkIntent {
        /// Index of its token.
        token: u64,
        /// Its row.
        row: ForkIntent,
    },
    /// A reference to a stream.
    Reference {
        /// The stream's incarnation.
        incarnation: u64,
        /// The fork's token.
        token: Token,
        /// Its row.
        row: Reference,
    },
    /// The history of the group.
    History(History),
    /// A row of a subscription, a watch, or an entry of the outbox.
    Subscription(SubscriptionRow),
    /// The last deletion in a [slot](super::deletion_slot).
    LastDeletion {
        /// The hash of the deleted name.
        slot: u64,
        /// Its log index, or 0.
        at: u64,
    },
}

/// Fields that a row omits when it is serialized.
#[derive(Serialize, Deserialize)]
enum Extension {
    Stream(Lifecycle),
    Producer(TransientState),
    Copy(Lifecycle, Origin),
    Reference(RangeSet),
    CopyWithEnd(Lifecycle, Origin, Offset),
}

impl ImageRow {
    fn extension(&self) -> Option<Extension> {
        match self {
            Self::Stream { row, .. } => match row.origin.as_deref().copied() {
                Some(origin @ Origin { end: Some(end), .. }) => {
                    Some(Extension::CopyWithEnd(row.lifecycle, origin, end))
                }
                Some(origin) => Some(Extension::Copy(row.lifecycle, origin)),
                None => (row.lifecycle != Lifecycle::default()).then_some(Extension::Stream(row.lifecycle)),
            },
            Self::Producer { producer_state, .. } => producer_state.transient.map(Extension::Producer),
            Self::Reference { row, .. } => row.ranges.clone().map(Extension::Reference),
            _ => None,
        }
    }
}

/// Encodes a block of rows, in the oldest version that can hold them.
#[must_use]
pub fn encode_rows(rows: &[ImageRow]) -> Vec<u8> {
    let has_json_mode = |at: &usize| matches!(&rows[*at], ImageRow::Stream { row, .. } if row.json_mode);
    let json_modes: Vec<usize> = (0..rows.len()).filter(has_json_mode).collect();
    let extensions = rows.iter().enumerate();
    let extensions: Vec<_> = extensions
        .filter_map(|(at, row)| Some((at, row.extension()?)))
        .collect();
    let has_end = |(_, extension): &(usize, Extension)| matches!(extension, Extension::CopyWithEnd(..));
    let version = match extensions.iter().any(has_end) {
        true => VERSION_COPIED_END,
        false => VERSION,
    };
    versioned::encode(version, &(rows, json_modes, extensions))
}

/// Decodes a block of rows.
///
/// # Errors
/// When the block is damaged or of an unknown version.
pub fn decode_rows(block: &[u8]) -> Result<Vec<ImageRow>, BadFormat> {
    let what = "image block";
    let version = match block.first() {
        Some(&VERSION) => VERSION,
        _ => VERSION_COPIED_END,
    };
    let decoded: Result<Block, _> = stored::block(block).unwrap_or_else(|| versioned::decode(what, version, block));
    let (mut rows, json_modes, extensions) = decoded?;
    for (at, extension) in extensions {
        match (rows.get_mut(at), extension) {
            (Some(ImageRow::Stream { row, .. }), Extension::Stream(lifecycle)) => row.lifecycle = lifecycle,
            (Some(ImageRow::Stream { row, .. }), Extension::Copy(lifecycle, origin)) => {
                (row.lifecycle, row.origin) = (lifecycle, Some(Box::new(origin)));
            }
            (Some(ImageRow::Stream { row, .. }), Extension::CopyWithEnd(lifecycle, origin, end)) => {
                let end = Some(end);
                (row.lifecycle, row.origin) = (lifecycle, Some(Box::new(Origin { end, ..origin })));
            }
            (Some(ImageRow::Producer { producer_state, .. }), Extension::Producer(transient)) => {
                producer_state.transient = Some(transient);
            }
            (Some(ImageRow::Reference { row, .. }), Extension::Reference(ranges)) => row.ranges = Some(ranges),
            _ => {
                let because = format!("row {at} has the extension of another kind of row");
                return Err(BadFormat::Damaged { what, because });
            }
        }
    }
    for at in json_modes {
        let Some(ImageRow::Stream { row, .. }) = rows.get_mut(at) else {
            let because = format!("row {at} is in JSON mode, but is not a stream");
            return Err(BadFormat::Damaged { what, because });
        };
        row.json_mode = true;
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::subscription::SubscriptionId;

    const HISTORY: ImageRow = ImageRow::History(History {
        times_since_ms: 300,
        restores: 2,
    });

    fn stream(json_mode: bool) -> ImageRow {
        let row = StreamRow {
            json_mode,
            ..StreamRow::new(7, "application/ld+json".into(), 300)
        };
        let name = StreamName::from_parts("a", "b");
        ImageRow::Stream { name, row }
    }

    fn pending() -> ImageRow {
        ImageRow::Subscription(SubscriptionRow::Pending {
            id: SubscriptionId::parse("s").unwrap(),
            index: 9,
            stream: StreamName::from_parts("a", "b"),
        })
    }

    #[test]
    fn a_block_keeps_the_json_mode_of_its_streams() {
        let rows = vec![HISTORY, stream(false), stream(true), stream(false), pending()];
        assert_eq!(decode_rows(&encode_rows(&rows)), Ok(rows.clone()));
        for version in 2..=4 {
            let earlier = versioned::encode(version, &(&rows, vec![2_usize]));
            assert_eq!(decode_rows(&earlier), Ok(rows.clone()));
        }
    }

    /// Golden: these bytes are in backups.
    #[test]
    fn the_history_keeps_its_format() {
        assert_eq!(decode_rows(&[2, 1, 8, 0xac, 2, 2, 0]), Ok(vec![HISTORY]));
    }

    /// Golden: these bytes are in backups.
    #[test]
    fn a_subscription_row_keeps_its_format() {
        let golden = [3, 1, 9, 3, 1, b's', 9, 1, b'a', 1, b'b', 0];
        assert_eq!(decode_rows(&golden), Ok(vec![pending()]));
    }

    #[test]
    fn a_json_mode_without_a_stream_is_rejected() {
        for at in [0_usize, 1] {
            let block = versioned::encode(VERSION, &(vec![HISTORY], vec![at], Vec::<u8>::new()));
            assert!(matches!(decode_rows(&block), Err(BadFormat::Damaged { .. })));
        }
    }
}
