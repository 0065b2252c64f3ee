//! The exemptions of all checks, by name, and whether they apply more often than they may.

use std::collections::BTreeMap;
use std::fmt;

use sim::cluster::Exemption;

/// How likely a sweep finds a rate exceeded that is at its maximum.
const FALSE_ALARM_MAX: f64 = 1e-6;

/// The name, the reason and the maximum rate of each.
fn rows() -> impl Iterator<Item = (&'static str, &'static str, (u32, u64))> {
    let of_simulator = Exemption::ALL.iter().map(|it| (it.name(), it.reason(), it.max_rate()));
    let of_checkers = jepsen::exemption::Exemption::ALL.iter();
    of_simulator.chain(of_checkers.map(|it| (it.name(), it.reason(), it.max_rate())))
}

/// The name and the reason of each.
pub fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    rows().map(|(name, reason, _)| (name, reason))
}

/// The reason for the exemption with this name.
#[must_use]
pub fn reason(name: &str) -> Option<&'static str> {
    all().find(|(known, _)| *known == name).map(|(_, reason)| reason)
}

/// In how many runs an exemption has applied. Runs are counted because they are independent, and its applications
/// within a run are not.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Rate {
    runs: u32,
    /// Those in which it has applied more often than `above`.
    affected: u32,
    above: u64,
    max_percent: u32,
}

impl Rate {
    /// Adds a run, with how often each exemption has applied in it, to the rates of all exemptions.
    pub fn add_run(rates: &mut BTreeMap<&'static str, Self>, times: &BTreeMap<String, u64>) {
        for (name, _, (max_percent, above)) in rows() {
            let rate = rates.entry(name).or_default();
            (rate.max_percent, rate.above) = (max_percent, above);
            rate.runs += 1;
            rate.affected += u32::from(times.get(name).is_some_and(|times| *times > above));
        }
    }

    /// Whether it is above its maximum by more than chance explains, by the Chernoff bound.
    #[must_use]
    pub fn is_exceeded(self) -> bool {
        let runs = f64::from(self.runs);
        let (share, max) = (f64::from(self.affected) / runs, f64::from(self.max_percent) / 100.0);
        let term = |seen: f64, max: f64| if seen > 0.0 { seen * (seen / max).ln() } else { 0.0 };
        let divergence = term(share, max) + term(1.0 - share, 1.0 - max);
        share > max && (-runs * divergence).exp() < FALSE_ALARM_MAX
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.above > 0 {
            write!(f, "more than {} times in ", self.above)?;
        }
        let percent = 100 * self.affected / self.runs.max(1);
        write!(f, "{percent} % of the seeds of swarm, maximum {} %", self.max_percent)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_rate_is_exceeded_only_beyond_chance() {
        let exceeded = |runs, affected| {
            let mut rates = BTreeMap::new();
            for run in 0..runs {
                let times = (run < affected).then(|| (Exemption::DiskRollback.name().to_owned(), 1));
                Rate::add_run(&mut rates, &BTreeMap::from_iter(times));
            }
            rates.retain(|_, rate| rate.is_exceeded());
            Vec::from_iter(rates.into_keys())
        };
        assert_eq!(Exemption::DiskRollback.max_rate(), (5, 0));
        for (runs, affected) in [(3, 3), (100, 0), (100, 12), (1000, 70)] {
            assert!(exceeded(runs, affected).is_empty(), "{affected} of {runs}");
        }
        for (runs, affected) in [(5, 5), (100, 25), (1000, 100)] {
            assert_eq!(exceeded(runs, affected), ["disk-rollback"], "{affected} of {runs}");
        }
    }

    #[test]
    fn every_maximum_can_be_exceeded() {
        assert!(rows().all(|(_, _, (percent, _))| percent < 100));
    }

    #[test]
    fn no_name_is_used_twice() {
        let names: BTreeSet<&str> = all().map(|(name, _)| name).collect();
        assert_eq!(names.len(), all().count());
    }
}
