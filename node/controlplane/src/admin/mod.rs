//! Health, readiness, status and metrics of a node, for operators and their tools.
//!
//! | endpoint | answers |
//! |---|---|
//! | `/healthz` | as long as the process does: restart it when it doesn't |
//! | `/readyz/local` | whether this node can serve from its own state |
//! | `/readyz/cluster` | whether it can also write, and read what is newest |
//! | `/readyz/serving` | whether a load balancer should send clients here |
//! | `/cluster/status` | all of it, for people |
//! | `/cluster/hot-cold-stats` | how many bytes are in the journal and in the cold store |
//! | `/metrics` | measurements, for Prometheus |

pub mod connections;
pub mod duties;
pub(crate) mod events;
pub mod exposition;
pub mod metrics;
mod process;
mod ready;
mod serving;
mod warnings;

use node_dataplane::service::Service;
use node_model::ids::{GroupId, NodeId};
use node_model::stream::REGISTRY_GROUP;
use node_policy::config::AccessMode;
use node_raftstore::replication::{Leader, TierSizes};
use serde::Serialize;
use serde_json::{Value, json};

pub use process::{ProcessFigures, ProcessSource};
pub use ready::{answer_reach, ready_cluster, ready_local, ready_serving, unready_reasons};
pub(crate) use warnings::cluster_warnings;
pub use warnings::{credential_warnings, warnings};

/// The answer of an endpoint: whether all is well, and the body.
pub struct Report {
    pub ok: bool,
    pub body: Value,
}

/// `/healthz`.
pub fn health() -> Report {
    Report {
        ok: true,
        body: json!({ "status": "ok" }),
    }
}

#[derive(Serialize)]
struct Status {
    version: &'static str,
    advertise: String,
    access: AccessMode,
    /// The leader of group 0, for programs that expect one leader per cluster.
    leader_id: Option<NodeId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    revoked_tokens: Vec<String>,
    #[serde(flatten)]
    node: node_dataplane::service::NodeStatus,
    journal: Journal,
    tail_cache_bytes: usize,
    duties: Vec<crate::admin_api::DutyReport>,
}

#[derive(Serialize)]
struct Journal {
    segments: usize,
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    poisoned: Option<String>,
}

/// `/cluster/status`.
pub fn status(service: &Service, process: &ProcessSource) -> Report {
    let journal = service.groups.journal();
    let segments = journal.segments();
    let status = Status {
        version: env!("CARGO_PKG_VERSION"),
        advertise: service.config.advertised().to_owned(),
        access: service.config.access.mode(),
        leader_id: match service.groups.leader(REGISTRY_GROUP) {
            Leader::ThisNode => Some(service.config.server.node_id),
            Leader::Other { node } => Some(node.node()),
            Leader::Unknown => None,
        },
        warnings: [warnings(service), process.warnings()].concat(),
        revoked_tokens: service.access.revoked_names(),
        node: service.status(),
        journal: Journal {
            segments: segments.len(),
            bytes: segments.iter().map(|segment| segment.bytes).sum(),
            poisoned: journal.poisoned(),
        },
        tail_cache_bytes: service.groups.tail_bytes(),
        duties: duties::reports(service),
    };
    let body = serde_json::to_value(status).unwrap_or_else(|error| json!({ "error": error.to_string() }));
    Report { ok: true, body }
}

/// `/cluster/hot-cold-stats`: how many bytes this node's replicas have in the journal and in the cold store; and of groups
/// that it leads, what will be deleted and rewritten there. `backpressure` says whether appends are refused now, because the
/// cold store does not take old bytes or because the disk is nearly full.
pub fn tier_sizes(service: &Service) -> Report {
    // The same condition refuses appends: see `Machine::is_full`.
    let is_full = |group: &TierSizes| service.cold.is_some() && group.hot_bytes > service.config.cold.hot_max;
    let tier = |group| service.groups.view(group).tier_sizes();
    let local: Vec<GroupId> = service
        .groups
        .ids()
        .filter(|group| service.groups.is_local(*group))
        .collect();
    let groups: Vec<TierSizes> = local.iter().copied().map(tier).collect();
    let sum = |of: fn(&TierSizes) -> u64| groups.iter().map(of).sum::<u64>();
    let total = json!({
        "replicas": groups.len(),
        "hot_bytes": sum(|group| group.hot_bytes),
        "hot_streams": sum(|group| group.hot_streams),
        "cold_bytes": sum(|group| group.cold_bytes),
        "objects": sum(|group| group.objects),
        "dead_bytes": sum(|group| group.dead_bytes),
    });
    let per_group: Vec<Value> = local
        .into_iter()
        .zip(&groups)
        .map(|(number, group)| {
            let mut shown = json!(group);
            shown["group"] = number.0.into();
            shown["leads"] = service.groups.leading_term(number).is_some().into();
            shown["backpressure"] = is_full(group).into();
            if let Some(report) = service.cold.as_ref().and_then(|store| store.report(number)) {
                shown["sweep"] = json!(report);
            }
            shown
        })
        .collect();
    let body = json!({
        "backpressure": {
            "cold_behind": groups.iter().any(is_full),
            "disk_full": service.groups.journal().is_short_of_space(),
        },
        "backend": service.cold.as_ref().map(|_| service.config.cold.backend.name()),
        "total": total,
        "groups": per_group,
        "traffic": service.cold.as_ref().map(|store| store.traffic().now()),
    });
    Report { ok: true, body }
}
