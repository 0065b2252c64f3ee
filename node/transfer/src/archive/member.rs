//! The names and size limits of members.

use std::fmt;

use node_model::stream::BLOB_BYTES_MAX;

/// What a member holds. The members of an item sort in this order, so its JSON record is the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Manifest,
    Checksums,
    Bucket,
    Subscription,
    Stream,
    Data,
    Appends,
    Producers,
    Snapshot,
}

/// The file name and the largest size of each part. Parts without a limit are never held in memory.
const PARTS: [(Part, &str, u64); 9] = [
    (Part::Manifest, "holdfast-archive.json", 1 << 20),
    (Part::Checksums, "SHA256SUMS", u64::MAX),
    (Part::Bucket, "bucket.json", 1 << 20),
    // The most explicit streams of the longest names.
    (Part::Subscription, "subscription.json", 24 << 20),
    (Part::Stream, "stream.json", 1 << 20),
    (Part::Data, "data", u64::MAX),
    (Part::Appends, "appends.jsonl", u64::MAX),
    (Part::Producers, "producers.jsonl", u64::MAX),
    (Part::Snapshot, "snapshot", BLOB_BYTES_MAX),
];

impl Part {
    pub(super) fn bytes_max(self) -> u64 {
        PARTS[self as usize].2
    }

    /// Whether it is in the numbered directory of an item.
    pub(super) fn is_of_item(self) -> bool {
        self > Self::Checksums
    }
}

/// The path of a member in 6 bytes, because an archive may have millions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemberId {
    pub(super) item: ItemId,
    pub(super) part: Part,
}

/// The name of an item's directory. Items are read in the order of their numbers, wherever their members are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ItemId {
    /// Big-endian, which sorts like the number and needs no padding.
    number: [u8; 4],
    digits: u8,
}

impl ItemId {
    /// The top directory.
    const NONE: Self = Self {
        number: [0; 4],
        digits: 0,
    };

    pub(super) fn new(number: u32) -> Self {
        Self {
            number: number.to_be_bytes(),
            digits: 8,
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let number: u32 = name.parse().ok().filter(|_| !name.starts_with('+'))?;
        Some(Self {
            number: number.to_be_bytes(),
            digits: name.len().try_into().ok()?,
        })
    }

    pub(super) const fn member(self, part: Part) -> MemberId {
        MemberId { item: self, part }
    }
}

impl MemberId {
    pub(super) const MANIFEST: Self = ItemId::NONE.member(Part::Manifest);
    pub(super) const CHECKSUMS: Self = ItemId::NONE.member(Part::Checksums);

    /// Splits a path into the directory that the archive was packed under, which is usually empty, and the member.
    pub(super) fn parse(path: &str) -> Option<(String, Self)> {
        let mut names: Vec<&str> = path.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
        let file = names.pop()?;
        let (part, ..) = PARTS.into_iter().find(|(_, name, _)| *name == file)?;
        let item = if part.is_of_item() {
            ItemId::parse(names.pop()?)?
        } else {
            ItemId::NONE
        };
        Some((names.join("/"), item.member(part)))
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (part, name, _) = PARTS[self.part as usize];
        debug_assert_eq!(part, self.part, "the table is in the order of the variants");
        if part.is_of_item() {
            write!(
                f,
                "{:01$}/",
                u32::from_be_bytes(self.item.number),
                usize::from(self.item.digits)
            )?;
        }
        f.write_str(name)
    }
}

/// Whether macOS or Windows has added this file to an unpacked archive.
pub(super) fn is_system_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    name.starts_with("._") || matches!(name, ".DS_Store" | "Thumbs.db" | "desktop.ini")
}
