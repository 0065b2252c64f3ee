//! Runs each operation on a node that has every kind of state, and compares what it did with its column of the table.

mod fixture;
mod operations;
mod probes;
mod protection;
mod writers;

use std::time::Duration;

use net::rt;
use node::access::Digest;
use node_transfer::state::{Effect, Kind, Operation, stored_fields};
use serde_json::{Value, json};

use crate::client::{observed, send_as};
use fixture::Deployment;

/// The effect that a value after an operation shows. `latest` is its value just before the operation, if the operation
/// has access to a state other than the `original` one.
fn effect(original: &Value, latest: Option<&Value>, result: &Value) -> Effect {
    match result {
        Value::Null => Effect::Dropped,
        _ if result == original => Effect::Kept,
        _ if Some(result) == latest => Effect::CarriedForward,
        _ => Effect::Restarted,
    }
}

async fn check_column(operation: Operation) {
    let source = Deployment::start(1).await;
    fixture::fill(&source.server).await;
    let original = probes::all(&source.server).await;
    // The countdowns run for a while, so that a restart shows.
    rt::sleep(fixture::COUNTDOWN / 3).await;
    let began = rt::Instant::now();
    let (mut transfer, notices) = observed("*");
    transfer.subscriptions = true;
    let (server, latest) = Box::pin(operations::run(operation, source, &transfer)).await;
    assert_eq!(send_as(&server, "revoked-early", "HEAD wakes", "").await.status(), 401);
    let said = notices.0.take();
    let is_applied = Kind::Revocations.effect(operation) == Effect::Merged;
    assert_eq!(
        said.contains(&Digest::of("revoked-early").to_string()),
        is_applied,
        "{said}"
    );
    // Only a salvage has no access rules. The other token is revoked at every destination.
    let has_name = is_applied && operation != Operation::SalvageAndImport;
    assert_eq!(said.contains("revoked-early"), has_name, "{said}");
    assert!(!said.contains("revoked-late"), "{said}");
    let result = probes::all(&server).await;
    let (ttl, idle) = probes::countdowns(&server, began).await;

    let mut wrong = Vec::new();
    for (row, &(kind, _)) in Kind::ALL.iter().enumerate() {
        let (original, latest, result) = (&original[row], latest.get(row), &result[row]);
        let observed = match kind {
            Kind::TtlCountdown => ttl,
            Kind::IdleCountdown => idle,
            _ if original.is_null() => panic!("the fixture lacks {kind:?}"),
            // These never change within a cluster, so there the two effects are the same.
            Kind::ClusterId | Kind::Provenance if operation == Operation::Extract && Some(result) == latest => {
                Effect::CarriedForward
            }
            Kind::Revocations if is_applied && result == &json!([null, "revoked", "revoked"]) => Effect::Merged,
            _ => effect(original, latest, result),
        };
        if observed != kind.effect(operation) {
            wrong.push(format!(
                "{kind:?} is {observed:?}: from {original} to {result}, in {:?}",
                stored_fields(kind)
            ));
        }
    }
    assert!(
        wrong.is_empty(),
        "{operation:?} differs from the table:\n{}",
        wrong.join("\n")
    );
    server.node.shutdown(Duration::ZERO).await;
}

macro_rules! columns {
    ($( $test:ident: $operation:ident, )*) => {
        // A new operation does not compile without its test.
        const _: fn(Operation) = |($(Operation::$operation)|*)| ();
        $(
            #[test]
            fn $test() {
                net_testkit::run(Box::pin(check_column(Operation::$operation)));
            }
        )*
    };
}

columns! {
    a_restore_follows_the_table: Restore,
    a_restore_to_a_time_follows_the_table: RestoreToTime,
    a_clone_follows_the_table: Clone,
    a_recovery_follows_the_table: Recover,
    an_extract_follows_the_table: Extract,
    an_extract_and_import_follow_the_table: ExtractAndImport,
    a_copy_follows_the_table: Copy,
    a_mirror_follows_the_table: Mirror,
    an_export_and_import_follow_the_table: ExportAndImport,
    the_import_of_a_damaged_archive_follows_the_table: DamagedImport,
    a_salvage_and_import_follow_the_table: SalvageAndImport,
}

#[test]
fn every_kind_is_stored() {
    for (kind, _) in Kind::ALL {
        assert!(!stored_fields(*kind).is_empty(), "{kind:?}");
    }
}

#[test]
fn the_manual_has_the_table() {
    let headings = Operation::ALL.map(|(_, heading)| heading);
    let mut table = format!(
        "\n\n| State | {} |\n|---|{}\n",
        headings.join(" | "),
        "---|".repeat(headings.len())
    );
    for (kind, heading) in Kind::ALL {
        let cells = Operation::ALL.map(|(operation, _)| kind.effect(operation).as_str());
        table += &format!("| {heading} | {} |\n", cells.join(" | "));
    }
    table.push('\n');
    assert!(
        include_str!("../../../../../docs/operations/state.md").contains(&table),
        "docs/operations/state.md must have:{table}"
    );
}
