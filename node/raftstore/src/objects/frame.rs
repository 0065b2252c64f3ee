//! Compression: standard zstd frames without a dictionary, each of which can be read on its own.
//!
//! A frame has no checksum. Its user records the length and checksum of the uncompressed bytes, so that verification
//! covers the decompressor too. All functions are CPU-bound.

use bytes::Bytes;
use node_model::stream::FrameLen;
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::{CParameter, find_frame_compressed_size};

use super::envelope::BadObject;

/// The most uncompressed bytes in a frame.
pub const CONTENT_BYTES_MAX: usize = 1 << 20;

/// Shorter input does not make up for the frame header.
const CONTENT_BYTES_MIN: usize = 64;

/// A frame must save one byte in this many, to be worth decompressing.
const SAVING_MIN: usize = 16;

const LEVEL: i32 = 1;

/// For columns of small numbers. A short repetition in them is chance, and a reference to it is longer than the numbers
/// themselves. A long one is worth a deeper search: streams that are written together share their commit times.
const NUMBERS_LEVEL: i32 = 6;
const NUMBERS_MATCH_MIN: u32 = 7;

const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// The entropy probe takes this many evenly spaced samples of this length.
const SAMPLES: usize = 16;
const SAMPLE_BYTES: usize = 32;

/// Compresses frames with one zstd context, which is allocated at its first use.
#[derive(Default)]
pub struct Encoder(Option<Compressor<'static>>);

impl Encoder {
    /// An encoder for lists of small numbers.
    #[must_use]
    pub fn for_numbers() -> Self {
        let tuned = Compressor::new(NUMBERS_LEVEL).and_then(|mut zstd| {
            zstd.set_parameter(CParameter::MinMatch(NUMBERS_MATCH_MIN))?;
            Ok(zstd)
        });
        Self(tuned.ok())
    }

    /// The frame of `content`; `None` if it should be stored uncompressed.
    pub fn compress(&mut self, content: &[u8]) -> Option<Bytes> {
        if !(CONTENT_BYTES_MIN..=CONTENT_BYTES_MAX).contains(&content.len()) || looks_random(content) {
            return None;
        }
        if self.0.is_none() {
            self.0 = Compressor::new(LEVEL).ok();
        }
        let frame = self.0.as_mut()?.compress(content).ok()?;
        // Copied, because the buffer has the capacity for the worst case.
        (frame.len() < content.len() - content.len() / SAVING_MIN).then(|| Bytes::copy_from_slice(&frame))
    }

    /// Replaces `content` by its frame, unless it should be stored uncompressed.
    pub fn replace(&mut self, content: &mut Bytes) -> FrameLen {
        *content = self.compress(content)?;
        (content.len() as u32).try_into().ok()
    }
}

/// Whether a sample has the uniform byte distribution of encrypted or compressed data, on which zstd would waste CPU.
#[must_use]
pub fn looks_random(content: &[u8]) -> bool {
    let (mut counts, mut sampled, mut equal_pairs) = ([0_u32; 256], 0_u32, 0);
    for part in content.chunks(content.len().div_ceil(SAMPLES).max(SAMPLE_BYTES)) {
        for byte in part.iter().take(SAMPLE_BYTES) {
            equal_pairs += counts[usize::from(*byte)];
            counts[usize::from(*byte)] += 1;
            sampled += 1;
        }
    }
    // One pair in 256 is equal in random data, one in 64 in base64, and about one in 15 in JSON.
    equal_pairs * 170 <= sampled * sampled.saturating_sub(1) / 2
}

/// Decompresses a frame into a buffer of the recorded length `len`. No size in the frame itself causes an allocation.
///
/// # Errors
/// If `frame` is not exactly one frame with `len` bytes of content.
pub fn decompress(frame: &[u8], len: usize) -> Result<Bytes, BadObject> {
    let corrupt = |because: String| BadObject::Damaged(format!("invalid zstd frame: {because}"));
    if len > CONTENT_BYTES_MAX {
        return Err(corrupt(format!("recorded length {len} exceeds {CONTENT_BYTES_MAX}")));
    }
    if find_frame_compressed_size(frame) != Ok(frame.len()) {
        return Err(corrupt("truncated or malformed".into()));
    }
    let mut content = Vec::with_capacity(len);
    match Decompressor::new().and_then(|mut zstd| zstd.decompress_to_buffer(frame, &mut content)) {
        Ok(found) if found == len => Ok(content.into()),
        Ok(found) => Err(corrupt(format!("expected {len} bytes, found {found}"))),
        Err(error) => Err(corrupt(error.to_string())),
    }
}

/// A file followed by the contents of all frames in it, for searching stored data without knowing its layout.
#[must_use]
pub fn expand(file: &[u8]) -> Vec<u8> {
    let mut expanded = file.to_vec();
    for rest in (0..file.len()).map(|at| &file[at..]) {
        if rest.starts_with(&MAGIC)
            && let Ok(len) = find_frame_compressed_size(rest)
            && let Ok(content) = zstd::bulk::decompress(&rest[..len], CONTENT_BYTES_MAX)
        {
            expanded.extend(content);
        }
    }
    expanded
}
