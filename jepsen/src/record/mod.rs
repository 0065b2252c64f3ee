//! Records: bodies that name their author, so that a reader can check them without understanding offsets.
//!
//! A record is `<c3.17:120>` (client 3, its 17th body, 120 bytes in all) and then letters that follow from the tag. So a flipped bit, a
//! cut or foreign bytes are found anywhere. Equal [`Content`]s are equal sequences of records.

use std::{fmt, str::FromStr};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub mod format;
mod parser;
#[cfg(test)]
mod tests;

pub use format::Format;
pub use parser::{Cut, Garbage, Parser};

/// The unique name of a record. Written `c3.17`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Tag {
    /// The client that wrote it.
    pub client: u32,
    /// Its number among the records of this client.
    pub number: u32,
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}.{}", self.client, self.number)
    }
}

impl From<Tag> for String {
    fn from(tag: Tag) -> Self {
        tag.to_string()
    }
}

/// Text that is not a tag.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid record tag `{0}`: expected a tag such as c3.17")]
pub struct NotATag(String);

impl FromStr for Tag {
    type Err = NotATag;

    fn from_str(text: &str) -> Result<Self, NotATag> {
        let parts = text.strip_prefix('c').and_then(|rest| rest.split_once('.'));
        let numbers = parts.and_then(|(client, number)| Some((client.parse().ok()?, number.parse().ok()?)));
        let (client, number) = numbers.ok_or_else(|| NotATag(text.into()))?;
        Ok(Self { client, number })
    }
}

impl TryFrom<String> for Tag {
    type Error = NotATag;

    fn try_from(text: String) -> Result<Self, NotATag> {
        text.parse()
    }
}

impl Tag {
    fn number(self) -> u64 {
        u64::from(self.client) << 32 | u64::from(self.number)
    }
}

/// Spreads the bits of a number over all of it (the finalizer of splitmix64).
#[must_use]
pub fn mix(number: u64) -> u64 {
    let mut x = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}

/// The content of a stream up to some record, as a count and a hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Content {
    /// Number of records.
    pub count: u64,
    /// Hash of their tags, in order. 0 for none.
    pub chain: u64,
}

impl Content {
    /// The content with one more record.
    #[must_use]
    pub fn then(self, tag: Tag) -> Self {
        Self {
            count: self.count + 1,
            chain: mix(self.chain.rotate_left(7) ^ mix(tag.number())),
        }
    }
}

impl FromIterator<Tag> for Content {
    fn from_iter<T: IntoIterator<Item = Tag>>(tags: T) -> Self {
        tags.into_iter().fold(Self::default(), Self::then)
    }
}

/// The length of the shortest record.
pub const LEN_MIN: u32 = 32;

/// The record with this tag, of `len` bytes, at least [`LEN_MIN`].
#[must_use]
pub fn body(tag: Tag, len: u32) -> Bytes {
    let len = len.max(LEN_MIN);
    let mut out = head(tag, len).into_bytes();
    fill(&mut out, tag, len as usize);
    out.into()
}

/// The beginning of a record.
fn head(tag: Tag, len: u32) -> String {
    format!("<{tag}:{len}>")
}

fn fill(out: &mut Vec<u8>, tag: Tag, len: usize) {
    out.reserve(len.saturating_sub(out.len()));
    for letters in letters(tag) {
        let room = len.saturating_sub(out.len());
        if room == 0 {
            return;
        }
        out.extend_from_slice(&letters[..room.min(letters.len())]);
    }
}

/// The endless text that follows the head of a record, in pieces. Letters only: it can be read by people, and `<` always begins a
/// record.
fn letters(tag: Tag) -> impl Iterator<Item = [u8; 8]> {
    let mut x = mix(tag.number());
    std::iter::repeat_with(move || {
        x = mix(x);
        spelled(x)
    })
}

/// Each byte of a number as the letter of its remainder by 26, for all eight at once: readers compute this text for whole streams.
fn spelled(number: u64) -> [u8; 8] {
    // Every other byte, so that each has room beside it for the product: 79 / 2^11 is 1 / 26 for all of them.
    let remainders = |bytes: u64| bytes - ((bytes * 79) >> 11 & 0x001F_001F_001F_001F) * 26;
    let even = remainders(number & 0x00FF_00FF_00FF_00FF);
    let odd = remainders(number >> 8 & 0x00FF_00FF_00FF_00FF);
    (0x6161_6161_6161_6161 + (even | odd << 8)).to_le_bytes()
}
