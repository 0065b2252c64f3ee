//! A load balancer that routes by `/readyz/serving` loses no request that some node could serve, once failures have been detected.

use std::collections::BTreeSet;

/// A running node, as a load balancer and its clients find it.
#[derive(Debug, Clone, Default)]
pub struct Backend {
    /// Its node id.
    pub id: u32,
    /// Why it is not ready; empty if it is.
    pub unready: Vec<String>,
    /// The groups whose linearizable reads succeed on it.
    pub serves: BTreeSet<u32>,
    /// The nodes to which it has no link, and of which it can therefore know nothing.
    pub cut_from: BTreeSet<u32>,
}

/// Describes a request that is lost to readiness.
#[must_use]
pub fn readiness_accuracy(backends: &[Backend]) -> Option<String> {
    let ready = || backends.iter().filter(|backend| backend.unready.is_empty());
    let available: BTreeSet<u32> = backends.iter().flat_map(|it| &it.serves).copied().collect();
    let wrongly_unready = backends.iter().find(|backend| {
        let is_needed = |group| ready().all(|other| !other.serves.contains(group));
        let is_complete = !available.is_empty() && backend.serves == available;
        !backend.unready.is_empty() && (is_complete || backend.serves.iter().any(is_needed))
    });
    if let Some(backend) = wrongly_unready {
        let (id, serves, unready) = (backend.id, &backend.serves, &backend.unready);
        return Some(format!(
            "n{id} serves the groups {serves:?} of the available {available:?}, but is not ready: {unready:?}"
        ));
    }
    ready().find_map(|backend| {
        let (id, serves, cut_from) = (backend.id, &backend.serves, &backend.cut_from);
        let is_better = |other: &&Backend| {
            let can_tell = serves.is_empty() || !cut_from.contains(&other.id);
            can_tell && other.serves.is_superset(serves) && other.serves != *serves
        };
        let better = ready().find(is_better)?;
        Some(format!(
            "n{id} is ready, but serves only the groups {serves:?}, while n{} serves {:?}",
            better.id, better.serves
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_that_serve_most_are_ready_and_no_others() {
        // Whether a node is ready, and the groups that it serves.
        type Node = (bool, &'static [u32]);
        let table: [(&[Node], bool); 7] = [
            (&[(true, &[0, 1]), (false, &[0])], true),
            (&[(true, &[0]), (true, &[1])], true),
            (&[(true, &[]), (false, &[])], true),
            (&[(false, &[0]), (false, &[0])], false),
            (&[(true, &[0]), (false, &[0])], false),
            (&[(true, &[0]), (false, &[1])], false),
            (&[(true, &[0, 1]), (true, &[0])], false),
        ];
        for (nodes, holds) in table {
            let backend = |(id, (is_ready, serves)): (u32, &Node)| Backend {
                id,
                unready: Vec::from_iter((!is_ready).then(String::new)),
                serves: serves.iter().copied().collect(),
                cut_from: BTreeSet::new(),
            };
            let backends: Vec<Backend> = (1..).zip(nodes).map(backend).collect();
            assert_eq!(readiness_accuracy(&backends).is_none(), holds, "{nodes:?}");
        }
    }
}
