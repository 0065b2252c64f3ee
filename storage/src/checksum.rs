//! CRC-32C of stream data, which is verified on every read.

/// From this length on, carry-less multiplication is faster than the CRC instruction, despite its setup.
const FOLDING_FROM_BYTES: usize = 1024;

/// The CRC-32C of `bytes`.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    if bytes.len() < FOLDING_FROM_BYTES {
        return crc32c::crc32c(bytes);
    }
    crc_fast::crc32_iscsi(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_implementations_agree_at_every_length_and_alignment() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283, "the check value of the standard");
        let bytes: Vec<u8> = (0..300_000_u32)
            .map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8)
            .collect();
        for len in (FOLDING_FROM_BYTES - 1..3000).chain([65_536, 262_144, 262_145]) {
            let part = &bytes[len % 67..][..len];
            assert_eq!(crc32c(part), crc32c::crc32c(part), "{len} bytes");
        }
    }
}
