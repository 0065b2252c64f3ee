//! Text files that a flag or a setting names, in the encodings that editors and shells write.

use std::{fs, io, path::Path};

use tracing::Level;

use crate::{ambiguous_flags::WARNING, encoding::wide_encoding, log::Notice};

/// The text of a file, as [`decode`] returns it.
#[expect(clippy::disallowed_methods, reason = "a file that the user names")]
pub(crate) fn read(path: &Path) -> io::Result<String> {
    decode(&fs::read(path)?)
}

/// As [`read`], but UTF-16 requires a byte order mark: a wrong guess would change a secret that is in use.
#[expect(clippy::disallowed_methods, reason = "a file that the user names")]
pub(crate) fn read_secret(path: &Path) -> io::Result<String> {
    let bytes = fs::read(path)?;
    utf8(&bytes).or_else(|_| decode(&bytes))
}

/// The names in a file, one per line.
pub(crate) fn read_names(path: &Path) -> io::Result<Vec<String>> {
    let text = read(path)?;
    // A name may really end with a space, so the user learns how to say that.
    if let Some(line) = lines(&text).find(|line| line.trim() != *line) {
        let message = format!(
            "warning: {}: spaces around names are ignored, as in {line:?}; to keep one, write a path such as \
             /v1/stream/name%20",
            path.display()
        );
        Notice::new(Level::WARN, WARNING, message).print();
    }
    Ok(lines(&text).map(|line| line.trim().to_owned()).collect())
}

/// The lines that are not blank. Concatenated files have a byte order mark at the start of each part.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.split(['\n', '\r']).map(without_mark);
    lines.filter(|line| !line.trim().is_empty())
}

/// Decodes UTF-8, or the UTF-16 that `>` writes in Windows PowerShell, and removes a byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> io::Result<String> {
    let text = match (wide_encoding(bytes), bytes) {
        (None, _) => return utf8(bytes),
        (Some("UTF-32"), _) => return Err(invalid("the file is UTF-32")),
        (Some(_), [0xfe, 0xff, ..] | [0, ..]) => String::from_utf16be(bytes),
        (Some(_), _) => String::from_utf16le(bytes),
    };
    let text = text.map_err(|_| invalid("the file is truncated or invalid UTF-16"))?;
    Ok(without_mark(&text).to_owned())
}

fn utf8(bytes: &[u8]) -> io::Result<String> {
    let text = str::from_utf8(bytes).map_err(|error| {
        // Legacy code pages cannot be told apart, so none is guessed.
        let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        invalid(&format!("line {line} is not UTF-8"))
    })?;
    Ok(without_mark(text).to_owned())
}

fn without_mark(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{problem}; save it as UTF-8"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_unsupported_encoding_is_named() {
        for (bytes, cause) in [
            (&b"a\nm\xfcller"[..], "line 2 is not UTF-8"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            (b"\xff\xfea\0b", "truncated"),
        ] {
            assert!(decode(bytes).unwrap_err().to_string().contains(cause), "{cause}");
        }
    }

    proptest! {
        #[test]
        fn every_encoding_decodes_to_the_same_text(mark in "\u{feff}?", text in "[a-z]{8}\\PC{0,20}") {
            let file = format!("{mark}{text}");
            let little: Vec<u8> = file.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = file.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [little, big, file.into_bytes()] {
                prop_assert_eq!(&decode(&bytes).unwrap(), &text);
            }
        }

        #[test]
        fn every_error_has_a_remedy(bytes in prop::string::bytes_regex(r"(?s-u)(\xff\xfe)?.{0,9}").unwrap()) {
            prop_assert!(decode(&bytes).err().is_none_or(|error| error.to_string().ends_with("as UTF-8")));
        }
    }
}
