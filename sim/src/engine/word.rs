//! The hash by which events enter the trace.

/// A hash of some bytes, as the `word` of an event: FNV-1a over eight bytes at a time.
pub fn word_of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut word = 0xCBF2_9CE4_8422_2325;
    let mut mix = |next: u64| {
        word = (word ^ next).wrapping_mul(0x0100_0000_01B3);
        word ^= word >> 32;
    };
    for part in parts {
        let (eights, rest) = part.as_chunks();
        eights.iter().for_each(|eight| mix(u64::from_le_bytes(*eight)));
        rest.iter().for_each(|byte| mix(u64::from(*byte)));
        // So that two parts differ from their concatenation.
        mix(part.len() as u64);
    }
    word
}
