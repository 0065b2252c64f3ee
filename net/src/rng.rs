//! Seeded random numbers: one seed gives any number of independent, named streams.
//!
//! Each component draws from a stream of its own name, so a component that draws more numbers than before doesn't change those
//! of the others.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use crate::entropy::{Entropy, SystemEntropy};

/// A stream of random numbers; implements `rand::Rng`.
pub type RngStream = ChaCha8Rng;

/// A seed from which named streams are derived. The same name always gives the same stream.
#[derive(Clone, Debug)]
pub struct RngSource {
    seed: u64,
}

impl RngSource {
    /// A source with a fixed seed: its streams can be reproduced.
    pub fn from_seed(seed: u64) -> Self {
        Self { seed }
    }

    /// A source that the operating system seeds.
    pub fn from_os() -> Self {
        Self { seed: os_random_u64() }
    }

    /// The seed.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// The stream of this name, from its beginning.
    pub fn stream(&self, name: &str) -> RngStream {
        ChaCha8Rng::seed_from_u64(self.derive(name))
    }

    /// A separate source for a component with several streams, for example one node of many.
    pub fn fork(&self, name: &str) -> Self {
        Self {
            seed: self.derive(name),
        }
    }

    fn derive(&self, name: &str) -> u64 {
        // FNV-1a over the name, then a finalizer, so that neighbouring seeds and names give unrelated streams.
        let mut hash = 0xcbf2_9ce4_8422_2325_u64 ^ self.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        for byte in name.bytes() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        hash ^ (hash >> 31)
    }
}

/// Eight bytes from the operating system's generator.
pub(crate) fn os_random_u64() -> u64 {
    let mut bytes = [0_u8; 8];
    SystemEntropy.fill(&mut bytes);
    u64::from_ne_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use rand::Rng;

    use super::*;

    #[test]
    fn the_same_name_gives_the_same_stream() {
        let rng = RngSource::from_seed(7);
        assert_eq!(rng.stream("a").next_u64(), rng.stream("a").next_u64());
    }

    #[test]
    fn names_seeds_and_forks_give_different_streams() {
        let rng = RngSource::from_seed(7);
        let numbers = [
            rng.stream("a").next_u64(),
            rng.stream("b").next_u64(),
            rng.fork("a").stream("a").next_u64(),
            RngSource::from_seed(8).stream("a").next_u64(),
        ];
        for (i, number) in numbers.iter().enumerate() {
            assert!(!numbers[i + 1..].contains(number));
        }
    }

    #[test]
    fn the_operating_system_gives_different_seeds() {
        assert_ne!(RngSource::from_os().seed(), RngSource::from_os().seed());
    }
}
