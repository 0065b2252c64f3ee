//! Small quanta: simulated data is small, so with the sizes of production most loops over pages, batches and pieces would run once.

use net::rt::Quantum;

use super::word::word_of;

/// A small quantum is less than this many times its minimum.
const SPREAD: usize = 4;

/// The size of a quantum, which is small with this probability. It depends only on the seed, the quantum's file and its sizes, so that
/// other changes of the code leave it alone.
pub(super) fn size_of(quantum: &Quantum, seed: u64, chance: f64) -> usize {
    let (min, max) = quantum.sizes().into_inner();
    if chance == 0.0 {
        return max;
    }
    let key = word_of([quantum.file().as_bytes(), &(max as u64).to_le_bytes()]);
    let word = mixed(key ^ mixed(seed));
    match f64::from(word as u16) < chance * 65_536.0 {
        true => max.min(min + (word >> 32) as usize % (min * (SPREAD - 1))),
        false => max,
    }
}

/// The finalizer of `SplitMix64`: every bit of the result depends on every bit of the input.
fn mixed(mut word: u64) -> u64 {
    word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_quantum_is_small_as_often_as_asked_for() {
        let quantum = Quantum::new(2..=1000);
        let sizes = |chance| -> Vec<usize> { (0..1000).map(|seed| size_of(&quantum, seed, chance)).collect() };
        assert_eq!(BTreeSet::from_iter(sizes(0.0)), [1000].into());
        assert_eq!(BTreeSet::from_iter(sizes(1.0)), (2..8).collect());
        let small = sizes(0.3).into_iter().filter(|size| *size < 1000).count();
        assert!((250..350).contains(&small), "{small}");
    }
}
