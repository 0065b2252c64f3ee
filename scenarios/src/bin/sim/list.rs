//! The lists of scenarios, clients and faults.

use std::fmt::Display;

use jepsen::workload::WorkloadKind;
use scenarios::exploratory::{ALL, BESIDE_ROCKS, OVER_SDK, command};
use scenarios::scenario::SIMULATION_SETTINGS;
use sim::fault::{DESCRIPTIONS, KINDS};

/// Prints all of them.
pub(crate) fn list() {
    table(
        "Scenarios, for `run`, `report` and `sweep`",
        ALL.iter().map(|entry| (entry.name, entry.about)),
    );
    table("Rows, from which a seed draws", scenarios::table::rows());
    table("Clients", WorkloadKind::ALL.map(|kind| (kind, kind.description())));
    let (faults, repairs): (Vec<_>, Vec<_>) = DESCRIPTIONS.iter().copied().partition(|(kind, _)| KINDS.contains(kind));
    table("Faults, for `--without` and fault files", faults);
    table("Repairs, for fault files", repairs);
    table("Exemptions, which sweeps count", scenarios::exemptions::all());
    println!("Simulation settings, for `--without`");
    println!("  {}", SIMULATION_SETTINGS.join(", "));
}

fn table(title: &str, lines: impl IntoIterator<Item = (impl Display, impl Display)>) {
    let lines: Vec<_> = lines
        .into_iter()
        .map(|(name, about)| (name.to_string(), about))
        .collect();
    let width = lines.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    println!("{title}");
    for (name, about) in lines {
        println!("  {name:<width$}  {about}");
    }
    println!();
}

/// The error for an unknown scenario, with the most similar name.
pub(crate) fn no_such_scenario(name: &str) -> String {
    /// How similar a name must be to be suggested.
    const SIMILAR: f64 = 0.8;
    let names = ALL
        .iter()
        .map(|entry| (strsim::jaro_winkler(name, entry.name), entry.name));
    let nearest = names.max_by(|(one, _), (other, _)| one.total_cmp(other));
    let suggestion = nearest
        .filter(|(similarity, _)| *similarity > SIMILAR)
        .map_or(String::new(), |(_, nearest)| format!(" Did you mean `{nearest}`?"));
    let suffix = [BESIDE_ROCKS, OVER_SDK]
        .into_iter()
        .find(|suffix| name.ends_with(suffix));
    let program = suffix.map_or(String::new(), |suffix| {
        format!(" Scenarios with the suffix `{suffix}` require `{}`.", command(name))
    });
    format!("unknown scenario `{name}`.{suggestion}{program} See `cargo sim list`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_similar_name_is_suggested() {
        assert!(no_such_scenario("swarn").contains("Did you mean `swarm`?"));
        assert!(no_such_scenario("leaderchurn").contains("`leader-churn`"));
        assert!(!no_such_scenario("bread").contains("mean"));
        assert!(no_such_scenario("leader-churn-rocks").contains("cargo sim-rocks"));
    }
}
