//! Placement of replicas, through the admin API: moves them throughout the fault phase, and checks that the placement converges.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request};
use jepsen::history::node_name;
use jepsen::transport::Transport;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, READY_WITHIN};
use super::layout::{Layout, Move, ZONES};

/// After all faults were healed, every operation must finish, and every group must have a valid placement.
pub(super) const PLACEMENT_CONVERGENCE: &str = "placement-convergence";

/// Without a completed move, the run would not have tested moves.
pub(super) const MOVE_ACTIVITY: &str = "move-activity";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The probability of cancelling a move, each time that it is found in progress.
const CANCEL_PROBABILITY: f64 = 0.05;

/// The part of `/cluster/nodes` that shows the placement. Node ids begin with 1.
#[derive(Debug, Deserialize)]
struct Report {
    problems: Vec<String>,
    placement: Balance,
    groups: Vec<Group>,
    operations: BTreeMap<u64, Operation>,
}

#[derive(Debug, Deserialize)]
struct Balance {
    balanced: bool,
    moves: Vec<ReplicaMove>,
}

#[derive(Debug, Deserialize)]
struct ReplicaMove {
    group: u32,
    from: Option<usize>,
    to: Option<usize>,
}

#[derive(Debug, Deserialize)]
struct Group {
    group: u32,
    voters: BTreeSet<usize>,
    learners: BTreeSet<usize>,
    as_wanted: bool,
}

#[derive(Debug, Deserialize)]
struct Operation {
    #[serde(rename = "do")]
    action: String,
    state: String,
}

#[derive(Deserialize)]
struct Accepted {
    operation: u64,
}

/// Why the placement is not known to be final.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unsettled {
    #[error("{path}: {reason}")]
    Request { path: String, reason: String },
    #[error("operation {0} is not finished")]
    Operation(u64),
    #[error("group {group} has the voters {voters:?} and the learners {learners:?}")]
    Group {
        group: u32,
        voters: BTreeSet<usize>,
        learners: BTreeSet<usize>,
    },
    #[error("group {0} is not spread over all zones")]
    Zones(u32),
    #[error("the replicas are not balanced")]
    Unbalanced,
    #[error("the cluster is unhealthy: {0}")]
    Unhealthy(String),
}

type Check = fn(&Report, Layout) -> Result<(), Unsettled>;

impl Group {
    fn voting_nodes(&self) -> BTreeSet<usize> {
        self.voters.iter().map(|id| id - 1).collect()
    }
}

impl Report {
    fn open_operation(&self) -> Option<(u64, &Operation)> {
        let mut operations = self.operations.iter().map(|(number, operation)| (*number, operation));
        operations.find(|(_, operation)| matches!(&*operation.state, "running" | "paused"))
    }

    /// Checks that every group has a voter in each zone, and keeps it when the moves in progress end.
    fn check_spread(&self, layout: Layout) -> Result<(), Unsettled> {
        let zone = |id: usize| layout.zone(id - 1);
        let zones = |group: &Group| group.voters.iter().map(|id| zone(*id)).collect::<BTreeSet<_>>();
        if let Some(group) = self.groups.iter().find(|group| zones(group).len() < ZONES) {
            return Err(Unsettled::Zones(group.group));
        }
        let mut moves = self.placement.moves.iter();
        let across = moves.find(|replica| replica.from.map(zone) != replica.to.map(zone));
        across.map_or(Ok(()), |replica| Err(Unsettled::Zones(replica.group)))
    }

    fn check_settled(&self, layout: Layout) -> Result<(), Unsettled> {
        if let Some((number, _)) = self.open_operation() {
            return Err(Unsettled::Operation(number));
        }
        for group in &self.groups {
            if !(group.as_wanted && group.learners.is_empty() && layout.permits(&group.voting_nodes())) {
                return Err(Unsettled::Group {
                    group: group.group,
                    voters: group.voters.clone(),
                    learners: group.learners.clone(),
                });
            }
        }
        if !self.placement.balanced {
            return Err(Unsettled::Unbalanced);
        }
        let problem = self.problems.first().cloned();
        problem.map_or(Ok(()), |problem| Err(Unsettled::Unhealthy(problem)))
    }
}

/// See the [module](self).
pub(super) struct Placement<'a> {
    cluster: &'a Cluster,
    /// The operation numbers of the moves that were seen to be done.
    completed: RefCell<BTreeSet<u64>>,
}

impl<'a> Placement<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> Self {
        let completed = RefCell::default();
        Self { cluster, completed }
    }

    pub(super) fn completed_moves(&self) -> usize {
        self.completed.borrow().len()
    }

    /// Waits until every node reports a valid placement without operations, and returns how long that took.
    ///
    /// # Errors
    /// If one does not after [`READY_WITHIN`].
    pub(super) async fn converges(&self) -> Result<Duration, Unsettled> {
        self.until(Report::check_settled).await
    }

    /// Waits until every node reports that every group is spread over all zones. Self-repair may have put two voters into one.
    ///
    /// # Errors
    /// If one does not after [`READY_WITHIN`].
    pub(super) async fn spreads(&self) -> Result<Duration, Unsettled> {
        self.until(Report::check_spread).await
    }

    async fn until(&self, check: Check) -> Result<Duration, Unsettled> {
        let began = Instant::now();
        loop {
            match self.check_all_nodes(check).await {
                Ok(()) => return Ok(began.elapsed()),
                Err(reason) if began.elapsed() > READY_WITHIN => return Err(reason),
                Err(_) => sleep(Duration::from_millis(250)).await,
            }
        }
    }

    async fn check_all_nodes(&self, check: Check) -> Result<(), Unsettled> {
        for node in 0..self.cluster.nodes.len() {
            check(&self.report(node).await?, self.cluster.layout)?;
        }
        Ok(())
    }

    /// Starts one move after the other until this time of the run, and cancels some. The last one may still be in progress.
    pub(super) async fn keep_moving(&self, until_ns: u64, mut rng: ChaCha8Rng) {
        while self.cluster.now_ns() < until_ns {
            // Faults make requests fail, and moves infeasible. `MOVE_ACTIVITY` detects that none ever succeeds.
            let _ = self.start_or_cancel_move(&mut rng).await;
            sleep(Duration::from_millis(rng.random_range(200..1500))).await;
        }
    }

    async fn start_or_cancel_move(&self, rng: &mut ChaCha8Rng) -> Result<(), Unsettled> {
        let node = rng.random_range(0..self.cluster.nodes.len());
        let report = self.report(node).await?;
        if let Some((number, operation)) = report.open_operation() {
            if operation.action == "move" && self.completed_moves() > 0 && rng.random_bool(CANCEL_PROBABILITY) {
                let path = format!("/cluster/operations/{number}/cancel");
                self.call::<Accepted>(node, Method::POST, &path, Bytes::new()).await?;
                self.record(format!("cancel operation {number}"), &[]);
            }
            return Ok(());
        }
        let Some(group) = report.groups.choose(rng) else {
            return Ok(());
        };
        let Some(&Move { from, to }) = self.cluster.layout.moves(&group.voting_nodes()).choose(rng) else {
            return Ok(());
        };
        let group = group.group;
        let order = json!({ "do": "move", "group": group, "from": from + 1, "to": to + 1 }).to_string();
        let accepted = self.call(node, Method::POST, "/cluster/operations", order.into());
        let Accepted { operation } = accepted.await?;
        let what = format!(
            "move group {group} from {} to {} (operation {operation})",
            node_name(from),
            node_name(to)
        );
        self.record(what, &[from, to]);
        Ok(())
    }

    fn record(&self, what: String, nodes: &[usize]) {
        let mark = self.cluster.fault_begins(what, nodes);
        self.cluster.fault_ends(mark);
    }

    async fn report(&self, node: usize) -> Result<Report, Unsettled> {
        let report: Report = self.call(node, Method::GET, "/cluster/nodes", Bytes::new()).await?;
        let operations = report.operations.iter();
        let completed = operations.filter(|(_, operation)| operation.action == "move" && operation.state == "done");
        self.completed.borrow_mut().extend(completed.map(|(number, _)| number));
        Ok(report)
    }

    async fn call<T: DeserializeOwned>(
        &self,
        node: usize,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, Unsettled> {
        let failed = |reason: String| Unsettled::Request {
            path: format!("{}{path}", node_name(node)),
            reason,
        };
        let request = Request::builder().method(method).uri(path).body(body);
        let request = request.expect("the path is valid");
        let response = self.cluster.admin.call(node, request, REQUEST_TIMEOUT).await;
        let response = response.map_err(|error| failed(error.to_string()))?;
        if !response.status().is_success() {
            return Err(failed(String::from_utf8_lossy(response.body()).into_owned()));
        }
        serde_json::from_slice(response.body()).map_err(|error| failed(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// Whether a settled cluster of seven nodes passes the check after this change.
    fn passes(check: Check, pointer: &str, value: Value) -> bool {
        let layout = Layout {
            storage_nodes: 7,
            has_zones: true,
        };
        let mut report = json!({
            "problems": [],
            "placement": { "balanced": true, "moves": [] },
            "groups": [{ "group": 0, "voters": [1, 5, 6], "learners": [], "as_wanted": true }],
            "operations": { "1": { "do": "move", "state": "done" } },
        });
        *report.pointer_mut(pointer).unwrap() = value;
        check(&serde_json::from_str(&report.to_string()).unwrap(), layout).is_ok()
    }

    #[test]
    fn only_a_valid_placement_without_operations_is_settled() {
        assert!(passes(Report::check_settled, "/groups/0/voters", json!([2, 3, 7])));
        for (pointer, value) in [
            ("/problems", json!(["node 2 is unreachable"])),
            ("/placement/balanced", json!(false)),
            ("/groups/0/voters", json!([1, 4, 6])),
            ("/groups/0/learners", json!([2])),
            ("/groups/0/as_wanted", json!(false)),
            ("/operations/1/state", json!("paused")),
        ] {
            assert!(!passes(Report::check_settled, pointer, value), "{pointer}");
        }
    }

    #[test]
    fn a_group_stays_spread_only_during_a_move_within_a_zone() {
        let moves_to = |to: usize| json!([{ "group": 0, "from": 1, "to": to }]);
        assert!(passes(Report::check_spread, "/placement/moves", moves_to(4)));
        assert!(!passes(Report::check_spread, "/placement/moves", moves_to(2)));
        assert!(!passes(Report::check_spread, "/groups/0/voters", json!([1, 4, 6])));
    }
}
