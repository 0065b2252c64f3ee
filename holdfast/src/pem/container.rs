//! Splits a file into its DER objects: PEM in the encodings and layouts that editors and tools produce, or one binary object.

use base64::{Engine, engine::general_purpose::STANDARD};

use super::error::Defect;
use crate::text_file;

/// The beginning of the object identifiers of PKCS #7 content types.
const PKCS7: &[u8] = &[0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x07];

pub(super) const SEQUENCE: u8 = 0x30;

/// The content of a file.
pub(super) enum Container<'a> {
    Pem(Vec<Block>),
    Der(&'a [u8]),
}

/// The text between `-----BEGIN label-----` and its end.
pub(super) struct Block {
    pub(super) label: String,
    /// Whether it has the header of OpenSSL's traditional encryption.
    pub(super) is_encrypted: bool,
    is_complete: bool,
    base64: String,
}

impl Block {
    pub(super) fn decode(&self) -> Result<Vec<u8>, Defect> {
        let label = self.label.clone();
        if !self.is_complete {
            return Err(Defect::Truncated { label });
        }
        STANDARD.decode(&self.base64).map_err(|_| Defect::Base64 { label })
    }
}

/// Detects the format of a file.
pub(super) fn open(file: &[u8]) -> Result<Container<'_>, Defect> {
    // DER is no text, and the comments around PEM blocks may be in any code page.
    let text = text_file::decode(file).unwrap_or_else(|_| String::from_utf8_lossy(file).into_owned());
    let blocks = blocks(&text);
    if !blocks.is_empty() {
        return Ok(Container::Pem(blocks));
    }
    if text.trim().is_empty() {
        return Err(Defect::Empty);
    }
    // Windows writes these with indefinite lengths, so only their beginning is examined.
    let beginning = &file[..file.len().min(32)];
    if file.starts_with(&[SEQUENCE]) && contains(beginning, PKCS7) {
        return Err(match contains(beginning, &[0x02, 0x01, 0x03, SEQUENCE]) {
            true => Defect::Pkcs12,
            false => Defect::Pkcs7,
        });
    }
    match element(file) {
        Some((SEQUENCE, _, rest)) if rest.trim_ascii().is_empty() => {
            Ok(Container::Der(&file[..file.len() - rest.len()]))
        }
        _ => Err(Defect::UnknownFormat),
    }
}

fn blocks(text: &str) -> Vec<Block> {
    // `cat` leaves byte order marks inside the file, and joins the markers of files without a final newline.
    let text = text.replace("----------BEGIN ", "-----\n-----BEGIN ");
    let mut blocks: Vec<Block> = Vec::new();
    for line in text.split(['\n', '\r', '\u{feff}']).map(str::trim) {
        let marker = |prefix| line.strip_prefix(prefix)?.strip_suffix("-----");
        let is_label = |label: &&str| label.len() <= 40 && label.chars().all(|c| c.is_ascii_graphic() || c == ' ');
        if let Some(label) = marker("-----BEGIN ").filter(is_label) {
            blocks.push(Block {
                label: label.to_owned(),
                is_encrypted: false,
                is_complete: false,
                base64: String::new(),
            });
        } else if let Some(block) = blocks.last_mut().filter(|block| !block.is_complete) {
            if marker("-----END ") == Some(&block.label) {
                block.is_complete = true;
            } else if line.contains(':') {
                block.is_encrypted |= line.starts_with("Proc-Type") && line.contains("ENCRYPTED");
            } else {
                block.base64.extend(line.split_whitespace());
            }
        }
    }
    blocks
}

/// The tag and content of the first DER element, and the bytes after it.
pub(super) fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let [tag, first, rest @ ..] = der else { return None };
    let (length, rest) = match *first {
        0..=0x7f => (usize::from(*first), rest),
        0x81..=0x83 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            (digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit)), rest)
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((*tag, content, rest))
}

pub(super) fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// The kinds of blocks, for an error message.
pub(super) fn labels(blocks: &[Block]) -> String {
    let mut labels: Vec<&str> = blocks.iter().map(|block| block.label.as_str()).collect();
    labels.sort_unstable();
    labels.dedup();
    labels.join(" and ")
}
