//! Compression deferral: nothing in the object store is compressed while a member runs a version that cannot read it.
//!
//! A simulated earlier version has the current decoders, so a read or a restore would not reveal this.

use super::{Violation, ensure};

/// The first section of a backup file begins within this many bytes.
pub(crate) const HEAD_BYTES: u64 = 4096;

/// Whether a file that begins with these bytes is a compressed object or backup file.
pub(crate) fn is_compressed(head: &[u8]) -> bool {
    head.starts_with(b"HFOB\x02") || (head.starts_with(b"HFRC") && head.windows(5).any(|at| at == b"HFRS\x02"))
}

/// Checks the number of compressed files that were put, given a member that runs an earlier version, if there is one.
pub(crate) fn check(compressed_puts: u64, old_member: Option<u32>) -> Result<(), Violation> {
    let Some(node) = old_member else { return Ok(()) };
    let because = format_args!("{compressed_puts} compressed files were uploaded, but n{node} runs an earlier version");
    ensure(compressed_puts == 0, "compression-deferral", because)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compressed_files_are_allowed_only_after_the_upgrade() {
        assert!(is_compressed(b"HFOB\x02") && is_compressed(b"HFRC\x02 HFRS\x02"));
        assert!(!is_compressed(b"HFOB\x01") && !is_compressed(b"HFRC\x02 HFRS\x01"));
        assert!(check(0, Some(1)).is_ok() && check(1, None).is_ok() && check(1, Some(1)).is_err());
    }
}
