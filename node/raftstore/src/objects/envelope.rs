//! Envelope of every file in the object store: its kind, its version, and a head that describes the rest.
//!
//! ```text
//! 0   4  four letters: the kind of file
//! 4   1  version
//! 5   4  length of the head, big-endian
//! 9   4  crc32c of the head, big-endian
//! 13     the head (postcard)
//!        the contents
//! ```

use bytes::{Buf, Bytes};
use node_model::stream::versioned::explain;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Bytes before the head.
pub(crate) const HEADER_BYTES: u64 = 13;

/// The longest head: damaged bytes can ask for no more.
const HEAD_BYTES_MAX: u32 = 64 << 20;

/// A kind of file, and the version that is written and read.
#[derive(Debug, Clone, Copy)]
pub struct Kind {
    /// The four letters.
    pub magic: &'static [u8; 4],
    pub version: u8,
    /// The name in errors.
    pub name: &'static str,
}

/// Why bytes are not a file of the expected kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadObject {
    /// It begins differently.
    #[error("not a Holdfast {0}")]
    NoObject(&'static str),
    /// It was written by a newer Holdfast.
    #[error(
        "format version {found} is not supported (this binary reads version {known}); use the Holdfast version that \
         wrote it, or a newer one"
    )]
    Version {
        /// The version of the file.
        found: u8,
        /// The version that this program reads.
        known: u8,
    },
    /// It is shorter than it says, or its bytes do not match their checksum.
    #[error("corrupt: {0}")]
    Damaged(String),
}

impl Kind {
    /// The envelope with this head.
    pub fn seal(self, head: &impl Serialize) -> Bytes {
        let encoded = postcard::to_vec(head).expect("plain data in memory always serialises");
        let mut sealed = Vec::with_capacity(HEADER_BYTES as usize + encoded.len());
        sealed.extend(self.magic);
        sealed.push(self.version);
        sealed.extend((encoded.len() as u32).to_be_bytes());
        sealed.extend(crc32c::crc32c(&encoded).to_be_bytes());
        sealed.extend(encoded);
        sealed.into()
    }

    /// Whether a file has this version.
    #[must_use]
    pub fn is_version_of(self, file: &[u8]) -> bool {
        file.get(self.magic.len()) == Some(&self.version)
    }

    /// The length and checksum of the head, from the first [`HEADER_BYTES`].
    ///
    /// # Errors
    /// When the file is of another kind or version.
    pub(crate) fn header(self, mut bytes: &[u8]) -> Result<(u64, u32), BadObject> {
        if bytes.len() < HEADER_BYTES as usize || &bytes[..4] != self.magic {
            return Err(BadObject::NoObject(self.name));
        }
        bytes.advance(4);
        let (found, known) = (bytes.get_u8(), self.version);
        if found != known {
            return Err(BadObject::Version { found, known });
        }
        let (len, crc32c) = (bytes.get_u32(), bytes.get_u32());
        if len > HEAD_BYTES_MAX {
            return Err(BadObject::Damaged(format!("invalid header length {len}")));
        }
        Ok((len.into(), crc32c))
    }

    /// The head and the contents of a whole file.
    ///
    /// # Errors
    /// When the file is of another kind or version, or damaged.
    pub fn unseal<T: DeserializeOwned>(self, whole: &Bytes) -> Result<(T, Bytes), BadObject> {
        let (len, crc32c) = self.header(whole)?;
        let mut rest = whole.slice(HEADER_BYTES as usize..);
        if (rest.len() as u64) < len {
            return Err(BadObject::Damaged("truncated".into()));
        }
        let head = rest.split_to(len as usize);
        Ok((decode_head(&head, crc32c)?, rest))
    }
}

/// Decodes a head.
///
/// # Errors
/// When it is damaged.
pub(crate) fn decode_head<T: DeserializeOwned>(bytes: &[u8], crc32c: u32) -> Result<T, BadObject> {
    if crc32c::crc32c(bytes) != crc32c {
        return Err(BadObject::Damaged("header checksum mismatch".into()));
    }
    postcard::from_bytes(bytes).map_err(|error| BadObject::Damaged(explain(error).to_owned()))
}
