//! The log formats: the versions of the [encoding](super::encoding) of commands.

/// The first format in which a command may have an [`ExternalBody`](super::ExternalBody).
pub const LOG_FORMAT_EXTERNAL_BODY: u8 = 2;

/// The first format in which every append may be retried.
pub const LOG_FORMAT_RETRY: u8 = 4;

/// The first format in which a `PUT` may have [`SequenceHeaders`](super::SequenceHeaders), and a stream may evict a producer.
pub const LOG_FORMAT_SEQUENCED: u8 = 5;

/// The first format with commit times, [`WriteOptions`](super::WriteOptions) and changes of retention.
pub const LOG_FORMAT_HISTORY: u8 = 6;

/// The first format with subscriptions.
pub const LOG_FORMAT_SUBSCRIPTIONS: u8 = 7;

/// The first format in which a node may lack the replica of a group. It adds no command.
pub const LOG_FORMAT_PLACEMENT: u8 = 8;

/// The first format in which a subscription may have several wakes in flight, and operators may change it.
pub const LOG_FORMAT_POOLS: u8 = 9;

/// The first format in which the index counts the log entries of each journal segment. It adds no command.
pub const LOG_FORMAT_ENTRY_COUNTS: u8 = LOG_FORMAT_POOLS;

/// The first format that records why a stream was closed, and why a wake ended.
pub const LOG_FORMAT_ENDINGS: u8 = 10;

/// The first format with compression, imported streams, erasure and revoked access tokens.
pub const LOG_FORMAT_STORAGE: u8 = 11;

/// The first format with claims, discards, faithful copies, subscriptions that skip what a fork inherits, and sources
/// that keep only that.
pub const LOG_FORMAT_ATTEMPTS: u8 = 12;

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
