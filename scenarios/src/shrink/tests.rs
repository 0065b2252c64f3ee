//! Tests of the shrinker.

use jepsen::workload::WorkloadKind;

use super::*;
use crate::exploratory::by_name;

/// A seed of the swarm on five nodes, with [`FAULTS`].
fn failure() -> Failure {
    let timed = |(nth, words): (u64, &str)| TimedFault {
        at_ms: nth * 400,
        fault: words.parse().expect("a fault"),
    };
    let (seed, swarm) = (4, by_name("swarm", 4).expect("there is a swarm"));
    Failure {
        scenario: "swarm".into(),
        seed,
        violated: "some-property".into(),
        parameters: Some(Parameters {
            nodes: 5,
            ..Parameters::of(&swarm)
        }),
        faults: (1..).zip(FAULTS).map(timed).collect(),
        ..Failure::default()
    }
}

fn words(failure: &Failure) -> Vec<String> {
    let faults = failure.faults.iter();
    faults.map(|timed| timed.fault.to_string()).collect()
}

const FAULTS: [&str; 12] = [
    "crash n1",
    "restart n1",
    "split n2",
    "heal",
    "freeze n1",
    "thaw n1",
    "power-loss n3",
    "restart n3",
    "mute n2",
    "heal",
    "full-disk n1",
    "mend-disk n1",
];

#[test]
fn two_faults_and_the_client_that_they_need_are_left() {
    let fails = |failure: &Failure| {
        let words = words(failure);
        let at = |what: &str| words.iter().position(|words| words == what);
        let parameters = failure.parameters.as_ref().expect("it has some");
        let readers = parameters
            .clients
            .iter()
            .any(|group| group.0.kind == WorkloadKind::Readers);
        // It takes the third turn of any client.
        let third = match parameters.turns.is_empty() {
            true => parameters.calls == 0 || parameters.calls >= 3,
            false => parameters.turns.iter().any(|(_, turn)| *turn == 3),
        };
        // Only some seeds show it, as with a race.
        let shows = failure.rng() % 3 == 2;
        shows && readers && third && at("split n2").is_some() && at("split n2") < at("power-loss n3")
    };
    let shrink = |jobs| {
        let limits = Limits {
            jobs,
            ..Limits::default()
        };
        shrink(&failure(), limits, &fails, &mut |_| {}).expect("it fails")
    };
    let Shrunk {
        smallest,
        runs,
        is_minimal,
    } = shrink(1);
    let parameters = smallest.parameters.clone().expect("it had some");
    assert_eq!(words(&smallest), ["split n2", "power-loss n3"]);
    let clients = parameters.clients.iter();
    let clients: Vec<(WorkloadKind, u32)> = clients.map(|group| (group.0.kind, group.0.clients)).collect();
    assert_eq!(clients, [(WorkloadKind::Readers, 1)]);
    assert_eq!((parameters.nodes, parameters.groups, parameters.streams), (3, 1, 1));
    assert_eq!(parameters.turns, [(1, 3)]);
    assert!(!parameters.tiering);
    assert!(
        parameters.settings.is_empty() && parameters.simulation.is_none() && is_minimal,
        "{parameters}"
    );
    let in_parallel = shrink(5);
    assert_eq!(
        (in_parallel.smallest, in_parallel.runs),
        (smallest, runs),
        "with any number of jobs"
    );
}

#[test]
fn idle_clients_are_left_out_and_the_others_move_up() {
    let group = |words: &str| words.parse().expect("they are clients");
    let parameters = Parameters {
        clients: [
            "2 readers every 1..2ms",
            "1 head-readers every 1..2ms",
            "3 appenders every 1..2ms",
        ]
        .map(group)
        .into(),
        turns: vec![(2, 7), (5, 1), (5, 4), (6, 2)],
        ..Parameters::of(&by_name("no-faults", 1).expect("it is in the list"))
    };
    let fewer = without_idle_clients(&parameters);
    let left = ["1 readers every 1..2ms", "2 appenders every 1..2ms"].map(group);
    assert_eq!(fewer.clients, left);
    assert_eq!(fewer.turns, [(1, 7), (2, 1), (2, 4), (3, 2)]);
}

#[test]
fn a_failure_that_cannot_be_reproduced_is_not_minimised() {
    assert!(shrink(&failure(), Limits::default(), &|_| false, &mut |_| {}).is_none());
}

#[test]
fn when_the_runs_are_used_up_the_smallest_failure_so_far_is_the_result() {
    let limits = Limits {
        runs: 9,
        ..Limits::default()
    };
    let fails = |failure: &Failure| !failure.faults.is_empty();
    let shrunk = shrink(&failure(), limits, &fails, &mut |_| {}).expect("it fails");
    assert_eq!((shrunk.runs, shrunk.is_minimal), (9, false));
    assert!(shrunk.smallest.faults.len() < FAULTS.len());
}
