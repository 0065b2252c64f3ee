//! The compression of a whole archive: recognized by content when it is read, and chosen by name when it is written.

use std::{
    io::{self, Read, Write},
    path::Path,
};

use flate2::{read::MultiGzDecoder, write::GzEncoder};
use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Compression {
    None,
    Gzip,
    Zstd,
}

/// The magic number and the extensions of each format; and its compression, or its name if it is not supported.
type Format = (
    &'static [u8],
    &'static [&'static str],
    Result<Compression, &'static str>,
);

const FORMATS: [Format; 10] = [
    (b"\x1f\x8b", &["gz", "tgz"], Ok(Compression::Gzip)),
    (b"\x28\xb5\x2f\xfd", &["zst", "zstd", "tzst"], Ok(Compression::Zstd)),
    (b"\xfd7zXZ\0", &["xz", "txz"], Err("xz")),
    (b"\x5d\0\0", &["lzma"], Err("lzma")),
    (b"BZh", &["bz2", "tbz", "tbz2"], Err("bzip2")),
    (b"\x04\x22\x4d\x18", &["lz4"], Err("lz4")),
    (b"LZIP", &["lz"], Err("lzip")),
    (b"\x1f\x9d", &["z"], Err("compress")),
    (b"PK\x03\x04", &["zip"], Err("zip")),
    (b"7z\xbc\xaf", &["7z"], Err("7z")),
];

impl Compression {
    /// By the first bytes of a file that does not begin with a tar header.
    pub(super) fn of_content(head: &[u8]) -> io::Result<Self> {
        // A skippable frame, with which `pzstd` begins, has one of sixteen magic numbers.
        if matches!(head, [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..]) {
            return Ok(Self::Zstd);
        }
        Self::find(|(magic, ..)| head.starts_with(magic)).map_err(|name| {
            io::Error::other(format!(
                "{name} compression is not supported, only gzip and zstd: decompress it into a pipe to `holdfast \
                 import -`, or unpack it and import the directory"
            ))
        })
    }

    /// # Errors
    /// The name of a format that is not supported.
    pub(super) fn of_name(path: &Path) -> Result<Self, &'static str> {
        let extension = path.extension().unwrap_or_default();
        Self::find(|(_, known, _)| known.iter().any(|known| extension.eq_ignore_ascii_case(known)))
    }

    fn find(matches: impl Fn(&Format) -> bool) -> Result<Self, &'static str> {
        FORMATS
            .into_iter()
            .find(matches)
            .map_or(Ok(Self::None), |(.., found)| found)
    }

    /// Both decoders read concatenated frames. That of zstd rejects windows above 128 MiB, which bounds its memory.
    pub(super) fn decoder<'a>(self, input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
        Ok(match self {
            Self::None => Box::new(input),
            Self::Gzip => Box::new(MultiGzDecoder::new(input)),
            Self::Zstd => Box::new(zstd::Decoder::new(input)?),
        })
    }

    pub(super) fn encoder<W: Write>(self, output: W) -> io::Result<Encoder<W>> {
        Ok(match self {
            Self::None => Encoder::None(output),
            Self::Gzip => Encoder::Gzip(GzEncoder::new(output, flate2::Compression::default())),
            Self::Zstd => {
                let mut encoder = zstd::Encoder::new(output, zstd::DEFAULT_COMPRESSION_LEVEL)?;
                // Without it, `zstd --test` accepts a corrupt file.
                encoder.include_checksum(true)?;
                Encoder::Zstd(encoder)
            }
        })
    }
}

/// Explains an error of a decoder that is due to its own limits, so that the input may be intact.
pub(super) fn decoder_limit(error: &io::Error) -> Option<io::Error> {
    let of_zstd = error.get_ref().and_then(|inner| inner.downcast_ref::<zstd::Error>());
    let is = |code| of_zstd.is_some_and(|found| found.is(code));
    let (cause, flags) = if is(ZSTD_ErrorCode::ZSTD_error_frameParameter_windowTooLarge) {
        ("a zstd window above 128 MiB is not supported", "--long=31")
    } else if is(ZSTD_ErrorCode::ZSTD_error_dictionary_wrong) {
        ("a zstd dictionary is not supported", "-D DICTIONARY")
    } else if error.kind() == io::ErrorKind::OutOfMemory {
        return Some(io::Error::other("out of memory while reading the archive"));
    } else {
        return None;
    };
    Some(io::Error::other(format!(
        "{cause}: use `zstd -dc {flags} FILE | holdfast import -`"
    )))
}

pub(super) enum Encoder<W: Write> {
    None(W),
    Gzip(GzEncoder<W>),
    Zstd(zstd::Encoder<'static, W>),
}

impl<W: Write> Encoder<W> {
    pub(super) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::None(output) => output.write_all(bytes),
            Self::Gzip(encoder) => encoder.write_all(bytes),
            Self::Zstd(encoder) => encoder.write_all(bytes),
        }
    }

    pub(super) fn finish(self) -> io::Result<W> {
        match self {
            Self::None(output) => Ok(output),
            Self::Gzip(encoder) => encoder.finish(),
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}
