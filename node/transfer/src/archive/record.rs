//! The JSON of members, and parsing it in bounded memory.

use std::io::{self, BufRead, BufReader, Read};

use node_dataplane::copy_api::RevokedTokens;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{damage::corrupt, extent::Extent, member::MemberId};
use crate::StreamInfo;

/// Version 1 has no seals, appends, producers or writer state.
pub(super) const VERSION: u64 = 2;

/// The most values in a record. A parsed value takes up to two hundred times the space of its text, so the limit on
/// the size of a member does not suffice.
const VALUES_MAX: usize = 200_000;
/// Longer than the line of a producer whose id consists of escapes.
const LINE_BYTES_MAX: u64 = 4096;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) version: u64,
    /// Random, so that the items of this archive differ from those of an archive in one of its streams.
    pub(super) id: Option<String>,
    /// When the export began; `None` if the data may be older than the archive.
    pub(super) exported_ms: Option<u64>,
    /// Whether its source had access rules.
    #[serde(default, rename = "protected", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_protected: bool,
    /// Those of its source; `None` if they are unknown. Version 0.5.0 ignores them, whereas it would reject an item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) revoked_tokens: Option<RevokedTokens>,
}

/// The first member of an item, apart from its seal.
#[derive(Serialize, Deserialize)]
pub(super) struct Record<T> {
    /// [`Manifest::id`].
    pub(super) archive: Option<String>,
    /// [`Manifest::is_protected`], for a salvage that has lost the manifest.
    #[serde(default, rename = "protected", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_protected: bool,
    #[serde(flatten)]
    pub(super) item: T,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StreamRecord {
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) info: StreamInfo,
    pub(super) snapshot_content_type: Option<String>,
}

pub(super) fn line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    Ok(line)
}

pub(super) fn parse<T: DeserializeOwned>(id: MemberId, json: &[u8]) -> io::Result<T> {
    if json.len() > VALUES_MAX && count_values(json) > VALUES_MAX {
        return Err(corrupt(format_args!("{id} exceeds {VALUES_MAX} JSON values")));
    }
    // The parser's message may quote a value of any length.
    serde_json::from_slice(json).map_err(|error| corrupt(format_args!("{id}: {:.200}", error.to_string())))
}

fn count_values(json: &[u8]) -> usize {
    let (mut bytes, mut is_in_string, mut count) = (json.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// Reads a member that has one JSON value per line.
pub(super) struct Lines {
    id: MemberId,
    rest: BufReader<Extent>,
    /// Of the next line.
    pub(super) position: u64,
}

impl Lines {
    pub(super) fn new(id: MemberId, content: &Extent, position: u64) -> Self {
        Self {
            id,
            rest: BufReader::new(content.slice(position, u64::MAX)),
            position,
        }
    }

    pub(super) fn read<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let mut line = Vec::new();
        let len = self.rest.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? as u64;
        self.position += len;
        match len {
            0 => Ok(None),
            LINE_BYTES_MAX => Err(corrupt(format_args!(
                "a line of {} exceeds {LINE_BYTES_MAX} bytes",
                self.id
            ))),
            _ => parse(self.id, &line).map(Some),
        }
    }
}
