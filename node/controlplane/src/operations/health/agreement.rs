//! What members must agree on: their settings and their object store. Pure.

use std::collections::{BTreeMap, BTreeSet};

use node_dataplane::service::{
    Service,
    store_check::{StoreState, named},
};
use node_membership::cluster::SharedSettings;
use node_model::ids::NodeId;
use node_policy::config::{NodeRole, is_conflict};
use serde::{Deserialize, Serialize};

use crate::admin::cluster_warnings;

/// What a member reports of its configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Configuration {
    settings: SharedSettings,
    /// `None`: it needs no object store.
    store: Option<StoreState>,
    /// Why it rejects nodes that ask to join.
    not_admitted: BTreeMap<NodeId, String>,
    /// Its warnings about lost access rules, and about credentials that expire soon.
    #[serde(rename = "expiring")]
    warnings: Vec<String>,
}

impl Configuration {
    pub(super) fn of(service: &Service) -> Self {
        let needs_store = service.config.server.role != NodeRole::Edge;
        let mut settings = service.membership.shared_settings();
        let rules = service
            .access
            .rules_fingerprint()
            .map(|digest| format!("content {:.8}", digest.to_string()));
        settings
            .0
            .insert("access.rules".into(), rules.unwrap_or_else(|| "not set".into()));
        Self {
            settings,
            store: needs_store.then(|| service.store_check.state()),
            not_admitted: service.membership.not_admitted(),
            warnings: cluster_warnings(service),
        }
    }
}

/// Where members disagree.
#[derive(Debug, Default)]
pub(super) struct Disagreements {
    pub(super) problems: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Compares the configurations of the members that have responded.
pub(super) fn disagreements(members: &BTreeMap<NodeId, &Configuration>) -> Disagreements {
    let mut found = Disagreements::default();
    stores(members, &mut found);
    settings(members, &mut found);
    own_warnings(members, &mut found);
    let not_admitted: BTreeMap<&NodeId, &String> = members.values().flat_map(|it| &it.not_admitted).collect();
    found.problems.extend(not_admitted.into_values().cloned());
    found
}

fn stores(members: &BTreeMap<NodeId, &Configuration>, found: &mut Disagreements) {
    let states = || members.iter().filter_map(|(node, it)| Some((node, it.store.as_ref()?)));
    let is_in_use = states().any(|(_, state)| *state == StoreState::Verified);
    for (node, state) in states() {
        found
            .problems
            .extend(state.fault().map(|fault| format!("node {node} {fault}")));
        match state {
            StoreState::None if is_in_use => found.problems.push(format!(
                "node {node} has no S3 bucket, but the cluster uses one; configure the same object store on all nodes"
            )),
            StoreState::Pending(reason) => found.warnings.push(format!(
                "node {node} does not tier or back up until it has verified its object store: {reason}"
            )),
            _ => {}
        }
    }
}

fn own_warnings(members: &BTreeMap<NodeId, &Configuration>, found: &mut Disagreements) {
    let mut by_warning: BTreeMap<&String, Vec<NodeId>> = BTreeMap::new();
    for (node, configuration) in members {
        for warning in &configuration.warnings {
            by_warning.entry(warning).or_default().push(*node);
        }
    }
    found.warnings.extend(
        by_warning
            .iter()
            .map(|(warning, nodes)| format!("{}: {warning}", named(nodes))),
    );
}

fn settings(members: &BTreeMap<NodeId, &Configuration>, found: &mut Disagreements) {
    let names: BTreeSet<&String> = members.values().flat_map(|it| it.settings.0.keys()).collect();
    for name in names {
        let mut by_value: BTreeMap<&String, Vec<NodeId>> = BTreeMap::new();
        for (node, configuration) in members {
            if let Some(value) = configuration.settings.0.get(name) {
                by_value.entry(value).or_default().push(*node);
            }
        }
        if by_value.len() < 2 {
            continue;
        }
        let values = by_value
            .iter()
            .map(|(value, nodes)| format!("{value} on {}", named(nodes)));
        let values = values.collect::<Vec<_>>().join("; ");
        let conflicts = |one: &&String| by_value.keys().any(|other| is_conflict(name, one, other));
        if by_value.keys().any(conflicts) {
            found.problems.push(format!("nodes must agree on `{name}`: {values}"));
        } else {
            found.warnings.push(format!("`{name}` differs: {values}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(members: &[Configuration]) -> Disagreements {
        disagreements(&(1..).map(NodeId).zip(members).collect())
    }

    #[test]
    fn a_setting_that_differs_is_a_problem_only_if_nodes_must_agree() {
        let with = |lease: &str, backup: &str| {
            let values = [("raft.lease", lease), ("cold.record_every", backup)];
            Configuration {
                settings: SharedSettings(values.map(|(name, value)| (name.into(), value.into())).into()),
                ..Configuration::default()
            }
        };
        let found = compare(&[
            with("8s", "0s"),
            with("1s", "30s"),
            with("1s", "30s"),
            Configuration::default(),
        ]);
        assert_eq!(found.warnings, ["`raft.lease` differs: 1s on nodes 2, 3; 8s on node 1"]);
        assert_eq!(
            found.problems,
            ["nodes must agree on `cold.record_every`: 0s on node 1; 30s on nodes 2, 3"]
        );
    }

    #[test]
    fn a_missing_store_is_a_problem_once_the_cluster_uses_one() {
        let pending = || StoreState::Pending("waiting".into());
        let table = [
            // The states of two nodes, and the numbers of problems and warnings.
            ([StoreState::None, StoreState::None], (0, 0)),
            ([StoreState::Verified, StoreState::Verified], (0, 0)),
            ([pending(), StoreState::None], (0, 1)),
            ([StoreState::Verified, pending()], (0, 1)),
            ([StoreState::Verified, StoreState::None], (1, 0)),
            ([StoreState::Verified, StoreState::Wrong("node 1".into())], (1, 0)),
            ([StoreState::Empty, StoreState::Empty], (2, 0)),
        ];
        for (states, expected) in table {
            let found = compare(&states.clone().map(|state| Configuration {
                store: Some(state),
                ..Configuration::default()
            }));
            assert_eq!((found.problems.len(), found.warnings.len()), expected, "{states:?}");
        }
    }
}
