//! A correct server on an unreliable network passes every check, and each faulty one is found by some property.

use std::time::Duration;

use crate::simulation::{Bug, many_streams, simulate};
use jepsen::checker::PROPERTIES;
use jepsen::history::History;
use jepsen::report::{RunInfo, to_text};
use jepsen::verdict::{CheckResult, Verdict, check};
use jepsen::workload::{
    Workload, appenders, closers, conditional, fenced_producers, heads, local_readers, producers, readers, recreators,
    sequenced,
};

fn all_workloads() -> Vec<Workload> {
    let all = [
        appenders(2),
        producers(2),
        fenced_producers(3),
        readers(3),
        local_readers(1),
        heads(2),
        closers(3),
        conditional(2),
        sequenced(2),
        recreators(3),
    ];
    all.into_iter().collect()
}

fn report(history: &History, results: &[CheckResult]) -> String {
    to_text(history, results, &RunInfo::default())
}

#[test]
fn a_correct_server_on_an_unreliable_network_passes_every_check() {
    for seed in 0..30 {
        let history = simulate(seed, Bug::Nothing, &all_workloads(), Duration::from_secs(20));
        let results = check(&PROPERTIES, &history);
        let all_hold = results.iter().all(|result| result.verdict.passes());
        assert!(all_hold, "seed {seed}\n{}", report(&history, &results));
    }
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let simulate = || simulate(7, Bug::Nothing, &all_workloads(), Duration::from_secs(5)).to_json_lines();
    assert_eq!(simulate(), simulate());
}

#[test]
fn every_faulty_server_is_found_soon() {
    for (bug, name) in [
        (Bug::StaleReads, "linearizability"),
        (Bug::StaleReads, "log-order"),
        (Bug::StaleHeads, "linearizability"),
        (Bug::LosesAppends, "linearizability"),
        (Bug::LosesAppends, "append-durability"),
        (Bug::StoresRepeats, "producer-idempotence"),
        (Bug::StoresRepeats, "linearizability"),
        (Bug::AcceptsStaleEpochs, "producer-idempotence"),
        (Bug::AcceptsStaleEpochs, "linearizability"),
        (Bug::ReopensClosedStreams, "close-finality"),
        (Bug::ReopensClosedStreams, "linearizability"),
        (Bug::RestoresDeletedBytes, "delete-finality"),
        (Bug::RestoresDeletedBytes, "linearizability"),
        (Bug::IgnoresConditions, "linearizability"),
        (Bug::IgnoresSeq, "linearizability"),
        (Bug::ServesDamage, "read-integrity"),
        (Bug::StoresRefusedAppends, "read-integrity"),
        (Bug::ShowsUncommittedRecords, "consistent-prefix-reads"),
    ] {
        let property = jepsen::checker::property(name).expect("the property exists");
        let found = (0..20).find(|seed| {
            let history = simulate(*seed, bug, &all_workloads(), Duration::from_secs(20));
            matches!((property.judge)(&history), Verdict::Violated { .. })
        });
        assert!(found.is_some(), "{bug:?} by {name}");
    }
}

/// Every property holds, and none is undecided: the search stays within its budget.
fn assert_all_hold(history: &History) {
    let results = check(&PROPERTIES, history);
    let all_hold = results.iter().all(|result| result.verdict.passes());
    assert!(all_hold, "{}", report(history, &results));
}

#[test]
fn thousands_of_calls_on_one_stream_are_checked() {
    let fast = |workload: Workload| workload.thinking(Duration::from_millis(1)..Duration::from_millis(20));
    let workloads = [fast(appenders(8)), fast(producers(4)), fast(readers(2)), fast(heads(4))];
    let history = simulate(1, Bug::Nothing, &workloads, Duration::from_secs(25));
    let most = history.by_stream().iter().map(|stream| stream.events.len()).max();
    assert!(most > Some(6_000), "{most:?} calls");
    assert_all_hold(&history);
}

#[test]
fn many_clients_on_a_hundred_streams_are_checked() {
    let history = many_streams(1, 100, Duration::from_secs(15));
    assert!(history.events.len() > 5_000, "{} calls", history.events.len());
    assert_all_hold(&history);
}
