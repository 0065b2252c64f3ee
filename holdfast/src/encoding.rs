//! Detects UTF-16 and UTF-32, which Windows programs write and which are unusable as UTF-8 text.

/// How many bytes are examined without a byte order mark.
const SAMPLE_BYTES: usize = 16;

/// The encoding of input that begins with `start`, as `iconv` names it; `None` unless it is UTF-16 or UTF-32.
pub(crate) fn wide_encoding(start: &[u8]) -> Option<&'static str> {
    let sample = &start[..start.len().min(SAMPLE_BYTES)];
    let is_nul_at = |parity| {
        let mut bytes = sample.iter().enumerate();
        sample.len() > 2 && bytes.all(|(index, byte)| (*byte == 0) == (index % 2 == parity))
    };
    match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Some("UTF-32"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some("UTF-16"),
        _ if is_nul_at(1) => Some("UTF-16LE"),
        _ if is_nul_at(0) => Some("UTF-16BE"),
        _ => None,
    }
}

/// Removes a UTF-8 byte order mark.
pub(crate) fn without_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_encodings_are_detected_with_and_without_a_byte_order_mark() {
        let table: [(&[u8], Option<&str>); 9] = [
            (b"\xff\xfea\0", Some("UTF-16")),
            (b"\xfe\xff\0a", Some("UTF-16")),
            (b"\xff\xfe\0\0a\0\0\0", Some("UTF-32")),
            (b"1\0\n", Some("UTF-16LE")),
            (b"\0a\0\n", Some("UTF-16BE")),
            (b"\xef\xbb\xbfa", None),
            (b"one\0two\0", None),
            (b"\0\0\0\0", None),
            (b"", None),
        ];
        for (start, expected) in table {
            assert_eq!(wide_encoding(start), expected, "{start:?}");
        }
    }
}
