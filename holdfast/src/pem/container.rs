//! Splits a file into its DER objects: PEM in the encodings and layouts that editors and tools produce, or one binary object.

use x509_parser::asn1_rs::{Any, FromDer};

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
    text: String,
}

impl Block {
    /// Whether it has the header of OpenSSL's traditional encryption.
    pub(super) fn is_encrypted(&self) -> bool {
        self.text.contains("Proc-Type: 4,ENCRYPTED")
    }

    pub(super) fn decode(&self) -> Result<Vec<u8>, Defect> {
        let label = self.label.clone();
        match pem::parse(&self.text) {
            Ok(block) => Ok(block.into_contents()),
            Err(pem::PemError::InvalidData(_)) => Err(Defect::Base64 { label }),
            Err(_) => Err(Defect::Truncated { label }),
        }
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

/// The library finds markers anywhere in a line, so it would trust a certificate that is commented out.
fn blocks(text: &str) -> Vec<Block> {
    // `cat` leaves byte order marks inside the file, and joins the markers of files without a final newline.
    let text = text.replace("----------BEGIN ", "-----\n-----BEGIN ");
    let lines = text.split(['\n', '\r', '\u{feff}']).map(str::trim);
    let text: String = lines
        .filter(|line| !line.is_empty())
        .flat_map(|line| ["\n", line])
        .collect();
    let block = |rest: &str| {
        let label = rest.lines().next()?.strip_suffix("-----")?.to_owned();
        // Errors quote the label, which must not be a part of a key.
        let is_label = label.len() <= 40 && label.chars().all(|c| c.is_ascii_graphic() || c == ' ');
        let text = format!("-----BEGIN {rest}");
        is_label.then_some(Block { label, text })
    };
    text.split("\n-----BEGIN ").skip(1).filter_map(block).collect()
}

/// The tag and content of the first DER element, and the bytes after it.
pub(super) fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (rest, element) = Any::from_der(der).ok()?;
    Some((der[0], element.data, rest))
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
