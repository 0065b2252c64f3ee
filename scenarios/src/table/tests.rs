//! What the table promises, checked from plans alone: nothing here runs a simulation.

use jepsen::workload::WorkloadKind;
use node::config::{Cluster, Config};
use sim::fault::KINDS;

use super::*;
use crate::actor::Actor;
use crate::exploratory::{ALL, OVER_SDK, by_name};

/// The contents of `inventory.toml`.
#[derive(Deserialize)]
struct Inventory {
    routes: BTreeMap<String, Vec<String>>,
    reasons: BTreeMap<String, Vec<String>>,
}

fn plan_of(scenario: &str, seed: u64) -> Plan {
    let source = RngSource::from_seed(seed).fork("scenario");
    Plan::draw(&parts(&TABLE.scenarios[scenario], &mut source.stream("pins")), &source)
}

fn is_row(name: &str) -> bool {
    rows().any(|(row, _)| row == name)
}

#[test]
fn every_permitted_pair_of_rows_occurs_in_3000_seeds_and_no_other() {
    let plans = Vec::from_iter((0..3000).map(|seed| plan_of("swarm", seed)));
    let mut wrong = Vec::new();
    for (at, one) in TABLE.rows.iter().enumerate() {
        let with_one = Vec::from_iter(plans.iter().filter(|plan| plan.rows.contains(one.0.as_str())));
        for other in &TABLE.rows[at..] {
            let mut both = Plan::default();
            for (name, row) in [one, other] {
                both.rows.insert(name);
                both.add_conditions_of(row);
            }
            let is_permitted = both.rows.is_disjoint(&both.excluded);
            if is_permitted != with_one.iter().any(|plan| plan.rows.contains(other.0.as_str())) {
                wrong.push(format!("{} with {} (permitted: {is_permitted})", one.0, other.0));
            }
        }
    }
    assert!(wrong.is_empty(), "raise a share, or state the exclusion: {wrong:#?}");
}

/// The keys of all settings. A printed configuration would lack those that are not set.
fn settings() -> Vec<String> {
    let config = Config {
        cluster: Some(Cluster::default()),
        ..Config::default()
    };
    let (mut keys, mut section) = (Vec::new(), String::new());
    for (field, _) in format!("{config:#?}").lines().filter_map(|line| line.split_once(": ")) {
        match field.starts_with("        ") {
            true => keys.push(format!("{section}.{}", field.trim())),
            false => section = field.trim().to_owned(),
        }
    }
    assert!(keys.iter().any(|key| key == "cluster.secret"), "{keys:?}");
    keys
}

#[test]
fn every_fault_actor_route_and_setting_has_a_row_or_a_reason() {
    let inventory: Inventory = toml::from_str(include_str!("inventory.toml")).unwrap();
    assert!(inventory.routes.keys().all(|name| is_row(name)));
    let mut covered: BTreeSet<String> = inventory.routes.into_values().flatten().collect();
    let usual = Scenario::new("usual").shape.config;
    for seed in 0..1000 {
        let scenario = by_name("swarm", seed).unwrap();
        let engine = &scenario.engine;
        assert!(engine.small_quanta == 0.0 || engine.defer_max.mul_f64(engine.defer) <= hooks::DEFERRAL_PER_STEP);
        assert_eq!(scenario.shape.config.validate(), Ok(()), "seed {seed}");
        covered.extend(scenario.shape.config.differences(&usual).into_iter().map(String::from));
        covered.extend(scenario.clients.iter().map(|group| group.kind.to_string()));
        covered.extend(scenario.actors.iter().map(|actor| format!("{actor:?}")));
        covered.extend(scenario.planned_faults(seed).iter().map(|(_, fault)| fault.kind()));
    }
    let api: serde_json::Value = serde_json::from_str(include_str!("../../../node/api/src/http/openapi.json")).unwrap();
    let mut uncovered = settings();
    uncovered.extend(api["paths"].as_object().unwrap().keys().cloned());
    uncovered.extend(KINDS.map(String::from));
    uncovered.extend(WorkloadKind::ALL.map(|kind| kind.to_string()));
    uncovered.extend(Actor::ALL.iter().map(|actor| format!("{actor:?}")));
    uncovered.retain(|name| !covered.contains(name));
    for pattern in inventory.reasons.values().flatten() {
        let matches =
            |name: &mut String| name == pattern || pattern.strip_suffix('*').is_some_and(|it| name.starts_with(it));
        assert!(
            uncovered.extract_if(.., matches).count() > 0,
            "the reason for `{pattern}` is obsolete"
        );
    }
    assert!(
        uncovered.is_empty(),
        "add a row to rows.toml, or a reason to inventory.toml: {uncovered:?}"
    );
}

#[test]
fn every_scenario_draws_each_variation_unless_it_is_excluded() {
    for scenario in ALL.iter().map(|entry| entry.name) {
        let plans = Vec::from_iter((0..60).map(|seed| plan_of(scenario, seed)));
        assert!(plans.iter().all(|it| it.rows.is_disjoint(&it.excluded)), "{scenario}");
        for (name, row) in TABLE.rows.iter().filter(|(_, row)| row.is_variation) {
            let is_drawn = plans.iter().any(|plan| plan.rows.contains(name.as_str()));
            let is_permitted = plans.iter().any(|plan| plan.permits(name, row));
            assert_eq!(is_drawn, is_permitted, "{scenario}: {name}");
        }
    }
}

#[test]
fn exclusions_name_rows_and_reasons_and_every_scenario_is_listed() {
    let all = TABLE.rows.iter().map(|(_, row)| row).chain(TABLE.scenarios.values());
    for (names, reason) in all.flat_map(|row| &row.excludes) {
        assert!(names.split(", ").all(is_row) && !reason.is_empty(), "{names}");
    }
    for name in TABLE.scenarios.keys() {
        let may_be_unlisted = name.contains(' ') || name.ends_with(OVER_SDK);
        let is_listed = ALL.iter().any(|entry| entry.name == name);
        assert!(is_listed || may_be_unlisted, "{name} is not in exploratory.rs");
    }
}

#[test]
fn every_upgrade_reaches_its_last_node_within_the_fault_phase() {
    let upgrades = (0..).map(|seed| (seed, by_name("swarm", seed).unwrap()));
    for (seed, scenario) in upgrades.filter(|(_, scenario)| scenario.shape.begins_old).take(20) {
        let (nodes, faults) = (scenario.shape.nodes, scenario.planned_faults(seed));
        let upgraded = faults.iter().filter(|(_, fault)| fault.kind() == "upgrade");
        assert_eq!(upgraded.count(), nodes as usize, "seed {seed}");
    }
}
