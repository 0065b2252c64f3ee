//! The two kinds of checksums.
//!
//! `SHA256SUMS` lists every member, so it also reveals missing ones. But it is written last, so a truncated archive
//! lacks it. Therefore each item also has a *seal*: a checksum of all its members, at the beginning of its record.

use std::io;

use ring::digest::{Context, SHA256};

use super::extent::Extent;

const SEAL_PREFIX: &str = r#"{"sha256":""#;
const HEX_LEN: usize = 64;

pub(super) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits
        .map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]))
        .collect()
}

pub(super) fn sha256(content: &Extent) -> io::Result<String> {
    let mut context = Context::new(&SHA256);
    content.for_each(|piece| {
        context.update(piece);
        Ok(())
    })?;
    Ok(hex(context.finish().as_ref()))
}

/// The checksum and the path in a line that `sha256sum` has printed, in text or binary mode.
pub(super) fn parse_line(line: &str) -> Option<(&str, &str)> {
    let (checksum, rest) = line.trim_end().split_at_checked(HEX_LEN)?;
    Some((checksum, rest.strip_prefix(' ')?.strip_prefix([' ', '*'])?))
}

/// Inserts the seal into a JSON object. `attachments` has the checksums of the item's other members.
pub(super) fn seal(record: &[u8], attachments: &[String]) -> Vec<u8> {
    debug_assert!(record.starts_with(b"{\""), "a record is an object with fields");
    [seal_of(&record[1..], attachments).as_bytes(), &record[1..]].concat()
}

pub(super) fn is_sealed(record: &[u8], attachments: &[String]) -> bool {
    let parts = record.split_at_checked(SEAL_PREFIX.len() + HEX_LEN + "\",".len());
    parts.is_some_and(|(seal, fields)| seal == seal_of(fields, attachments).as_bytes())
}

fn seal_of(fields: &[u8], attachments: &[String]) -> String {
    let mut context = Context::new(&SHA256);
    context.update(fields);
    context.update(attachments.concat().as_bytes());
    format!("{SEAL_PREFIX}{}\",", hex(context.finish().as_ref()))
}
