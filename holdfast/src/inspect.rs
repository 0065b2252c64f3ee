//! `holdfast journal inspect`: prints the segments and records of a journal.

use std::{ffi::OsStr, path::Path, sync::Arc};

use net::rt;
use storage::{
    journal::inspect::{self, Detail},
    local::LocalDisk,
};

use crate::{Failure, print, print_json};

#[expect(
    clippy::disallowed_methods,
    reason = "finds out whether the argument is a data directory or a journal, before there is a disk"
)]
pub(crate) fn inspect(dir: &Path, json: bool, segment: Option<u64>) -> Result<(), Failure> {
    // `.` has no name, which is needed below.
    let dir = &dir.canonicalize().unwrap_or_else(|_| dir.to_path_buf());
    let no_journal = || Failure::failed(format!("no journal found in {}", dir.display()));
    let (root, folder) = if dir.join("journal").is_dir() {
        (dir.as_path(), "journal")
    } else {
        let name = dir.file_name().and_then(OsStr::to_str).filter(|_| dir.is_dir());
        dir.parent().zip(name).ok_or_else(no_journal)?
    };
    let disk = Arc::new(LocalDisk::open_read_only(root).map_err(Failure::failed)?);
    let detail = segment.map_or(Detail::Segments, |segment| Detail::Records { segment });
    let report = rt::block_on(inspect::inspect(disk, folder, detail))
        .map_err(Failure::failed)?
        .map_err(Failure::failed)?;
    if report.segments.is_empty() && report.damage.is_none() {
        return Err(no_journal());
    }
    // Segments behind damage are not listed, and the damage is reported below.
    if let Some(segment) = segment
        && report.damage.is_none()
        && report.segments.iter().all(|found| found.id != segment)
    {
        return Err(Failure::failed(format!(
            "segment {segment} not found; run the command without --segment to list the segments"
        )));
    }
    if json {
        print_json(&report)?;
    } else {
        print(&report)?;
    }
    report.damage.map_or(Ok(()), |damage| Err(Failure::failed(damage)))
}
