//! `Content-Encoding` of requests: gzip is decoded as it arrives, other codings are refused (RFC 9110, 8.4 and 15.5.16).
//!
//! A small body may decode to gigabytes, so it is decoded in steps, and the bytes of each are counted before the next.

use std::io::Write;

use bytes::{Buf, Bytes};
use flate2::write::MultiGzDecoder;
use http::{HeaderMap, HeaderValue, header};
use net::rt::Quantum;

use super::{
    super::errors::{ApiError, ErrorCode},
    budget::{Reservation, Share},
};

/// About the memory of a decoder: the window and the tables of deflate, and a buffer before and after them.
const DECODER_BYTES: usize = 128 * 1024;

/// Bytes decoded at once: a fraction of a millisecond, then other tasks run.
const STEP_BYTES: Quantum = Quantum::new(64..=64 * 1024);

/// The coding of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum Coding {
    Identity,
    Gzip,
    /// An unknown one, or several.
    Unsupported,
}

impl Coding {
    /// The coding that `Content-Encoding` names.
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let mut coding = Self::Identity;
        for value in headers.get_all(header::CONTENT_ENCODING) {
            let Ok(value) = value.to_str() else {
                return Self::Unsupported;
            };
            for name in value.split(',').map(str::trim) {
                let is = |known: &str| name.eq_ignore_ascii_case(known);
                coding = match coding {
                    coding if name.is_empty() || is("identity") => coding,
                    Self::Identity if is("gzip") || is("x-gzip") => Self::Gzip,
                    _ => return Self::Unsupported,
                };
            }
        }
        coding
    }
}

/// Decoder of one gzip body.
pub(super) struct Decoder {
    inner: MultiGzDecoder<Vec<u8>>,
    /// Received bytes that are not decoded yet.
    encoded: Bytes,
    /// Whether any bytes were received. A body without any is empty, and valid.
    started: bool,
    /// The decoder itself takes memory until the body has arrived.
    pub(super) held: Reservation,
}

impl Decoder {
    /// # Errors
    /// 503 if there is no memory for one more.
    pub(super) async fn new(budget: Share<'_>) -> Result<Self, ApiError> {
        let mut held = budget.reserve();
        // Many that wait must not keep out bodies without a decoder.
        held.mark_slow(budget);
        held.grow(DECODER_BYTES).await?;
        Ok(Self {
            inner: MultiGzDecoder::new(Vec::new()),
            encoded: Bytes::new(),
            started: false,
            held,
        })
    }

    /// Whether all received bytes are decoded.
    pub(super) fn is_drained(&self) -> bool {
        self.encoded.is_empty()
    }

    /// Adds bytes, once the decoder [`Decoder::is_drained`].
    pub(super) fn feed(&mut self, encoded: Bytes) {
        self.started |= !encoded.is_empty();
        self.encoded = encoded;
    }

    /// Decodes a bounded part of the received bytes; the result may be empty.
    ///
    /// # Errors
    /// 400 if they are not gzip.
    pub(super) fn step(&mut self) -> Result<Bytes, ApiError> {
        let mut taken = 0;
        // An empty member has 20 bytes and costs as much as any.
        for _ in 0..64 {
            if self.encoded.is_empty() || taken >= STEP_BYTES.get() || self.inner.get_ref().len() >= STEP_BYTES.get() {
                break;
            }
            let some = self.encoded.len().min(STEP_BYTES.get());
            let now = write_some(&mut self.inner, &self.encoded[..some])?;
            self.encoded.advance(now);
            taken += now;
        }
        if self.encoded.is_empty() {
            self.inner.flush().map_err(damaged)?;
        }
        Ok(std::mem::take(self.inner.get_mut()).into())
    }

    /// The last decoded bytes, at the end of the body.
    ///
    /// # Errors
    /// 400 if it ends within a member, or its checksum is wrong.
    pub(super) fn finish(&mut self) -> Result<Bytes, ApiError> {
        if std::mem::take(&mut self.started) {
            self.inner.try_finish().map_err(damaged)?;
        }
        Ok(std::mem::take(self.inner.get_mut()).into())
    }
}

/// Returns how many bytes the decoder took: at least one, or the body would never end.
fn write_some(decoder: &mut impl Write, encoded: &[u8]) -> Result<usize, ApiError> {
    match decoder.write(encoded).map_err(damaged)? {
        0 => Err(damaged("no progress")),
        taken => Ok(taken),
    }
}

fn damaged(cause: impl std::fmt::Display) -> ApiError {
    tracing::debug!(%cause, "request body is not valid gzip");
    ErrorCode::BadEncoding.with_message("Content-Encoding is gzip, but the body is not valid gzip; nothing was stored")
}

pub(super) fn unsupported() -> ApiError {
    ErrorCode::UnsupportedEncoding
        .with_message("unsupported Content-Encoding; send the body uncompressed, or compressed once with gzip")
        .with_header(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip"))
}

#[cfg(test)]
pub(super) mod tests {
    use flate2::{Compression, write::GzEncoder};
    use node_policy::budget::ClientId;

    use super::*;
    use crate::http::body::Budget;

    fn decoder() -> Decoder {
        net_testkit::run(Decoder::new(Budget::new(1 << 20).of(ClientId::default()))).unwrap()
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    /// Compressed zeros.
    pub(in crate::http::body) fn gzip_zeros(len: usize) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        std::io::copy(&mut std::io::Read::take(std::io::repeat(0), len as u64), &mut encoder).unwrap();
        encoder.finish().unwrap()
    }

    /// Feeds a body in pieces of this many bytes; the largest step that came of it, too.
    fn decode(encoded: &[u8], piece: usize) -> Result<(Vec<u8>, usize), ApiError> {
        let mut decoder = decoder();
        let (mut decoded, mut largest) = (Vec::new(), 0);
        for piece in encoded.chunks(piece) {
            decoder.feed(Bytes::copy_from_slice(piece));
            while !decoder.is_drained() {
                let step = decoder.step()?;
                largest = largest.max(step.len());
                decoded.extend_from_slice(&step);
            }
        }
        decoded.extend_from_slice(&decoder.finish()?);
        Ok((decoded, largest))
    }

    #[test]
    fn members_in_pieces_of_any_size_decode_to_what_was_encoded() {
        let text: Vec<u8> = (0..200_000u32).flat_map(|n| (n / 7).to_le_bytes()).collect();
        let two = [gzip(&text[..3]), gzip(b""), gzip(&text[3..])].concat();
        for piece in [1, 7, 4096, two.len()] {
            let (decoded, _) = decode(&two, piece).unwrap();
            assert!(decoded == text, "in pieces of {piece}");
        }
        assert_eq!(decode(b"", 1).unwrap().0, b"");
    }

    #[test]
    fn what_is_written_before_a_flush_is_decoded_before_more_comes() {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(b"a word").unwrap();
        encoder.flush().unwrap();
        let mut decoder = decoder();
        decoder.feed(encoder.get_ref().clone().into());
        let mut decoded = Vec::new();
        while !decoder.is_drained() {
            decoded.extend_from_slice(&decoder.step().unwrap());
        }
        assert_eq!(decoded, b"a word");
    }

    #[test]
    fn one_step_decodes_a_bounded_part_of_a_gzip_bomb() {
        let bomb = gzip(&vec![0; 64 << 20]);
        assert!(bomb.len() < 100_000);
        let (decoded, largest) = decode(&bomb, bomb.len()).unwrap();
        assert_eq!(decoded.len(), 64 << 20);
        assert!(largest <= 2 * STEP_BYTES.get(), "{largest}");
    }

    #[test]
    fn damaged_gzip_and_trailing_bytes_are_refused() {
        let whole = gzip(b"hello, hello, hello");
        for cut in 1..whole.len() {
            assert_eq!(decode(&whole[..cut], 5).unwrap_err().status, 400, "cut to {cut}");
        }
        for behind in [&b"\0"[..], b"x", b"more and more and more"] {
            let long = [&whole, behind].concat();
            assert_eq!(decode(&long, long.len()).unwrap_err().code, "bad_encoding");
        }
        let checksum = whole.len() - 8;
        for at in [0, 2, 12, checksum, checksum + 4] {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x55;
            assert!(decode(&damaged, 1000).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_decoder_that_takes_nothing_ends_the_body() {
        let mut room = &mut [0; 2][..];
        assert_eq!(write_some(&mut room, b"abc").unwrap(), 2);
        assert_eq!(write_some(&mut room, b"c").unwrap_err().code, "bad_encoding");
    }

    #[test]
    fn identity_is_no_coding_and_gzip_has_two_names() {
        for (values, expected) in [
            (&[][..], Coding::Identity),
            (&["identity"], Coding::Identity),
            (&[""], Coding::Identity),
            (&["gzip"], Coding::Gzip),
            (&["X-GZip"], Coding::Gzip),
            (&["identity, gzip"], Coding::Gzip),
            (&["gzip", "identity"], Coding::Gzip),
            (&["gzip, gzip"], Coding::Unsupported),
            (&["gzip", "x-gzip"], Coding::Unsupported),
            (&["br"], Coding::Unsupported),
            (&["deflate, gzip"], Coding::Unsupported),
            (&["gzip;q=1"], Coding::Unsupported),
            (&["g\u{fc}"], Coding::Unsupported),
        ] {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(
                    header::CONTENT_ENCODING,
                    HeaderValue::from_bytes(value.as_bytes()).unwrap(),
                );
            }
            assert_eq!(Coding::of(&headers), expected, "{values:?}");
        }
    }
}
