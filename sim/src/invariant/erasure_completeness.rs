//! After an erasure, no disk or object contains a marker that was deleted before it began, also when decompressed.

use std::collections::BTreeMap;

use super::{Violation, ensure, violated};

/// The name of the invariant.
pub const NAME: &str = "erasure-completeness";

const PREFIX: &str = "Zmark";
const DIGITS: usize = 16;

/// Each stored marker, with a file that contains it.
pub type Found<'a> = BTreeMap<&'a [u8], &'a str>;

/// A text that can be found in files, and is valid in names.
#[must_use]
pub fn marker(number: u64) -> String {
    format!("{PREFIX}{number:0DIGITS$x}")
}

/// Searches files, which are given by their names and contents.
#[must_use]
pub fn find_markers(files: &[(String, Vec<u8>)]) -> Found<'_> {
    let mut found = Found::new();
    for (name, bytes) in files {
        let markers = bytes
            .windows(PREFIX.len() + DIGITS)
            .filter(|window| window.starts_with(PREFIX.as_bytes()));
        found.extend(markers.map(|marker| (marker, name.as_str())));
    }
    found
}

/// Checks the markers of a stream.
///
/// # Errors
/// If a deleted marker was found. Also if a live one was not, because the search could then miss deleted ones too.
pub fn check(found: &Found<'_>, deleted: &[String], live: &[String]) -> Result<(), Violation> {
    for marker in deleted {
        if let Some(file) = found.get(marker.as_bytes()) {
            return violated(NAME, format_args!("the deleted marker {marker} is in {file}"));
        }
    }
    live.iter().try_for_each(|marker| {
        let because = format_args!("the live marker {marker} is in no file");
        ensure(found.contains_key(marker.as_bytes()), NAME, because)
    })
}
