//! The cycle of most nemeses: wait, inject a fault, let it last, heal it.

use std::ops::Range;

use rand::RngExt;
use sim::fault::Fault;

use super::{Nemesis, in_rounds, one_of};

/// Injects one of several faults after the time `healthy_ms`, and heals it after `faulty_ms`, again and again. If `faulty_ms` is shorter
/// than an election, leaders are not replaced, and little is tested.
#[must_use]
pub fn inject_and_heal(
    faults: impl Into<Vec<Fault>>,
    healthy_ms: Range<u64>,
    faulty_ms: Range<u64>,
) -> Box<dyn Nemesis> {
    inject_and_heal_after(0, faults, healthy_ms, faulty_ms)
}

/// The same, with the first fault so many milliseconds later.
#[must_use]
pub fn inject_and_heal_after(
    mut delay_ms: u64,
    faults: impl Into<Vec<Fault>>,
    healthy_ms: Range<u64>,
    faulty_ms: Range<u64>,
) -> Box<dyn Nemesis> {
    let faults = faults.into();
    let description = format!(
        "{}; healthy for {healthy_ms:?} ms, faulty for {faulty_ms:?} ms",
        one_of(&faults)
    );
    in_rounds(description, move |rng| {
        if faults.is_empty() {
            return Vec::new();
        }
        let fault = &faults[rng.random_range(0..faults.len())];
        let delay_ms = std::mem::take(&mut delay_ms);
        // The first repair ends the fault, and the others follow at once.
        let pauses = [
            healthy_ms.start + delay_ms..healthy_ms.end + delay_ms,
            faulty_ms.clone(),
        ];
        let pauses = pauses.into_iter().chain(std::iter::repeat(0..0));
        pauses
            .zip(std::iter::once(fault).chain(fault.healed_by()).cloned())
            .collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nemesis::{Injection, first, millis};
    use sim::fault::Target;

    #[test]
    fn each_fault_is_healed_after_it_lasted() {
        let nemesis = inject_and_heal([Fault::FullDisk(Target::Anyone)], 10..20, 100..200);
        for injections in first(9, nemesis).chunks(3) {
            assert_eq!(injections[0].fault, Fault::FullDisk(Target::Anyone));
            assert!((millis(10)..millis(20)).contains(&injections[0].after));
            assert_eq!(injections[1].fault, Fault::MendDisk(Target::Everyone));
            assert!((millis(100)..millis(200)).contains(&injections[1].after));
            let (after, fault) = (millis(0), Fault::Restart(Target::Everyone));
            assert_eq!(injections[2], Injection { after, fault });
        }
    }

    #[test]
    fn only_the_first_fault_is_delayed() {
        let nemesis = inject_and_heal_after(500, [Fault::Crash(Target::Anyone)], 10..20, 1..2);
        let injections = first(4, nemesis);
        assert!(injections[0].after >= millis(510) && injections[2].after < millis(20));
    }

    #[test]
    fn the_same_seed_gives_the_same_faults() {
        let faults = [Fault::Crash(Target::Anyone), Fault::Freeze(Target::LeaderOf(0))];
        let injections = || first(20, inject_and_heal(faults.clone(), 1000..4000, 500..4000));
        assert_eq!(injections(), injections());
    }
}
