//! Unpredictable bytes for secrets and keys. [`crate::rng`] has a 64-bit seed, and must not be used for them.

/// A cryptographically secure source of random bytes.
pub trait Entropy: Send + Sync {
    /// Overwrites `bytes` with random ones.
    fn fill(&self, bytes: &mut [u8]);
}

impl dyn Entropy + '_ {
    /// `N` random bytes.
    #[must_use]
    pub fn bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.fill(&mut bytes);
        bytes
    }
}

/// The generator of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    #[expect(clippy::disallowed_methods, reason = "the implementation that the lint points to")]
    fn fill(&self, bytes: &mut [u8]) {
        if let Err(error) = getrandom::fill(bytes) {
            panic!("cannot read random numbers from the operating system: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_operating_system_fills_the_whole_buffer() {
        let entropy: &dyn Entropy = &SystemEntropy;
        let bytes: [u8; 1024] = entropy.bytes();
        let distinct: BTreeSet<_> = bytes.chunks(16).collect();
        assert_eq!(distinct.len(), 64);
    }
}
