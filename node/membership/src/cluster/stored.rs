//! What the log format of a data directory implies, if a release before 0.5.0 has written it.

/// Whether the file `starts` must exist. The directories of release 0.1.0 lack it.
pub(super) fn has_starts(log_format: Option<u8>) -> bool {
    log_format >= Some(6)
}

/// The version of the file `identity` rises with the log format, although its fields stay the same. Earlier binaries
/// do not check the field `log_format`, and would otherwise serve a directory whose rows they cannot read.
pub(super) const fn identity_version(log_format: u8) -> u32 {
    match log_format {
        ..=11 => 1,
        _ => log_format as u32 - 10,
    }
}
