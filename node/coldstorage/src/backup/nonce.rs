//! The number with which the name of a backup file begins. Readers attach no meaning to it, and up to 0.4.0 it was random.
//!
//! Writers choose it so that a listing yields the newest files first, and the states apart from the logs. The latest
//! chains are then in the first pages, however long the history is. It also tells a listing whether a file still has
//! its length. Both are only hints: clocks may be wrong, and a random number may look the same.
//!
//! ```text
//! 16 bits  0 for states, 1 for logs
//! 32 bits  the seconds until the year 2106
//! 12 bits  the length of the file, modulo 4093
//!  4 bits  random
//! ```

/// The common prefix of the nonces of states, in hexadecimal digits.
pub(super) const STATES: &str = "0000";

/// A prime, so that the loss of whole blocks changes the remainder.
const LEN_MODULUS: u64 = 4093;

/// The nonce of a new file.
pub(super) fn nonce(has_states: bool, now_ms: u64, len: u64, random: u64) -> u64 {
    let seconds_left = u64::from(u32::MAX).saturating_sub(now_ms / 1000);
    (u64::from(!has_states) << 48) | (seconds_left << 16) | ((len % LEN_MODULUS) << 4) | (random & 0xf)
}

/// Whether the file with this nonce seems to have been written with another length.
pub(super) fn contradicts_len(nonce: u64, len: u64) -> bool {
    nonce >> 48 <= 1 && (nonce >> 4) & 0xfff != len % LEN_MODULUS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_sort_first_and_newer_files_before_older_ones() {
        let nonces = [(true, 9000), (true, 8000), (false, u64::MAX), (false, 9000), (false, 0)];
        let nonces = nonces.map(|(has_states, now_ms)| nonce(has_states, now_ms, now_ms, u64::MAX));
        assert!(nonces.is_sorted());
        assert_eq!(
            nonces.map(|it| format!("{it:016x}").starts_with(STATES)),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn only_another_length_contradicts_a_nonce_that_has_one() {
        let written = nonce(false, 5000, 10_000, 7);
        assert_eq!(
            [10_000, 9999, 10_000 - 4096].map(|len| contradicts_len(written, len)),
            [false, true, true]
        );
        assert!(!contradicts_len(0x9e37_79b9_7f4a_7c15, 1));
    }
}
