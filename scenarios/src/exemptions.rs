//! The exemptions of all checks, by name.

use sim::cluster::Exemption;

/// The name and the reason of each.
pub fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    let of_simulator = Exemption::ALL.iter().map(|it| (it.name(), it.reason()));
    let of_checkers = jepsen::exemption::Exemption::ALL.iter();
    of_simulator.chain(of_checkers.map(|it| (it.name(), it.reason())))
}

/// The reason for the exemption with this name.
#[must_use]
pub fn reason(name: &str) -> Option<&'static str> {
    all().find(|(known, _)| *known == name).map(|(_, reason)| reason)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_name_is_used_twice() {
        let names: BTreeSet<&str> = all().map(|(name, _)| name).collect();
        assert_eq!(names.len(), all().count());
    }
}
