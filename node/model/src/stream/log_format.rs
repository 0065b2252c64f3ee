//! The log formats: the versions of the [encoding](super::encoding) of commands.

/// The oldest format that this program writes, which is that of the previous release. Module `stored` reads older ones.
pub const LOG_FORMAT_MIN: u8 = 12;

/// The first format in which an operator may set the time of a group back, and a copy keeps where its imported data ends.
pub const LOG_FORMAT_REWIND: u8 = 13;

/// The newest format that this program reads. It reads all older ones, too.
pub const LOG_FORMAT: u8 = LOG_FORMAT_REWIND;

#[cfg(test)]
mod tests {
    use super::LOG_FORMAT;

    /// Each version, and the newest log format that it writes. Only add rows.
    const VERSIONS: [(&str, u8); 7] = [
        ("0.1.0", 4),
        ("0.2.0", 6),
        ("0.3.0", 9),
        ("0.4.0", 11),
        ("0.5.0", 12),
        ("0.6.0", 12),
        ("0.7.0", 13),
    ];

    /// A log format is irreversible, so operators must be able to tell from the version which one a binary writes.
    #[test]
    fn a_new_log_format_needs_a_new_version() {
        let [.., (previous, previous_format), newest] = VERSIONS;
        let remedy = "raise the version in Cargo.toml, and add a row";
        assert_eq!(newest, (env!("CARGO_PKG_VERSION"), LOG_FORMAT), "{remedy}");
        assert!(previous != newest.0 && previous_format <= newest.1, "{remedy}");
    }
}
