//! Faults in a fixed order, again and again: some bugs need two of them at the right distance.

use std::ops::Range;

use rand::RngExt;
use sim::fault::Fault;

use super::{Nemesis, in_rounds, one_of};

/// Each step has the milliseconds to wait before it, and the faults of which one is chosen at random.
pub(crate) fn sequence(steps: Vec<(Range<u64>, Vec<Fault>)>) -> Box<dyn Nemesis> {
    let describe = |(after_ms, faults): &(_, Vec<_>)| format!("after {after_ms:?} ms: {}", one_of(faults));
    let description = Vec::from_iter(steps.iter().map(describe)).join(", then ");
    let mut steps = steps.into_iter().cycle();
    in_rounds(description, move |rng| {
        let choose =
            |(after_ms, faults): (_, Vec<Fault>)| (after_ms, faults[rng.random_range(0..faults.len())].clone());
        Vec::from_iter(steps.next().map(choose))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nemesis::first;

    #[test]
    fn the_steps_repeat_in_their_order() {
        let nemesis = sequence(vec![(10..20, vec![Fault::Heal]), (0..1, vec![Fault::Mend])]);
        let faults = Vec::from_iter(first(4, nemesis).into_iter().map(|injection| injection.fault));
        assert_eq!(faults, [Fault::Heal, Fault::Mend, Fault::Heal, Fault::Mend]);
    }

    #[test]
    fn an_empty_sequence_injects_nothing() {
        assert_eq!(first(1, sequence(Vec::new())), []);
    }
}
