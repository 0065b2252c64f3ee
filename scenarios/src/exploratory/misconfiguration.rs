//! Nodes whose settings, object store or knowledge of the cluster differ from those of the others.

use net::rng::RngSource;
use node::config::GROUPS_DEFAULT;
use rand::RngExt;
use rand::seq::SliceRandom;
use sim::cluster::{Shape, access};
use sim::fault::Fault;

use super::degraded_operation::with_light_load;
use crate::nemesis::faults;
use crate::scenario::Scenario;

/// The procedures that apply to every cluster with three voters; the last two need an S3 bucket.
pub(super) fn procedures() -> [Fault; 6] {
    faults([
        "change-timeouts anyone",
        "wipe-first-nodes",
        "recover-stale-node anyone",
        "start-stranger",
        "other-store anyone",
        "join-with-other-store",
    ])
}

pub(super) fn misconfiguration(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("misconfiguration");
    let mut shape = Shape::of([3, 3, 5][rng.random_range(0..3)], 2);
    let mut procedures = Vec::from(procedures());
    let with_bucket = procedures.split_off(4);
    procedures.shuffle(rng);
    procedures.truncate(2);
    // The heartbeats in an S3 bucket would prevent a recovery by themselves.
    if rng.random_bool(0.5) {
        shape = shape.with_cold();
        procedures.splice(..1, with_bucket);
    }
    with_light_load("misconfiguration", shape, procedures)
}

pub(super) fn redeployment() -> Scenario {
    let procedures = faults(["start-renamed-node anyone", "drop-access-rules"]);
    let mut shape = Shape::of(3, 2);
    shape.config.access.rules = Some(access::rules());
    shape.config.access.required = Some(true);
    with_light_load("redeployment", shape, procedures.into())
}

pub(super) fn backup_loss(source: &RngSource) -> Scenario {
    let mut procedures = faults(["lose-objects", "restart-empty", "start-restored-copy"]);
    procedures.shuffle(&mut source.stream("backup loss"));
    Scenario {
        has_ledger: true,
        ..with_light_load("backup-loss", Shape::of(3, 2).with_cold(), procedures.into())
    }
}

pub(super) fn corrupt_recovery() -> Scenario {
    let recovery = faults(["reconfigure", "force-recovery anyone"]);
    Scenario {
        has_ledger: true,
        ..with_light_load("corrupt-recovery", Shape::of(3, 2), recovery.into())
    }
}

pub(super) fn impeded_joins() -> Scenario {
    let mut shape = Shape::of(5, GROUPS_DEFAULT);
    shape.begins_alone = true;
    with_light_load("impeded-joins", shape, faults(["grow to 3", "impede-join"]).into())
}
