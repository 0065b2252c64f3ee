//! Independent checkers agree with ours on correct and on faulty servers.

#[path = "../../examples/second_opinion/damage.rs"]
mod damage;
#[path = "../../examples/second_opinion/protocol.rs"]
mod protocol;

use std::time::Duration;

use crate::simulation::{Bug, simulate};
use jepsen::history::History;
use jepsen::linear::{Budget, check_stream};
use jepsen::verdict::Verdict;
use jepsen::workload::{
    Workload, appenders, closers, conditional, fenced_producers, heads, producers, readers, recreators, sequenced,
};

fn all_workloads() -> [Workload; 9] {
    [
        appenders(2),
        producers(1),
        fenced_producers(2),
        readers(2),
        heads(2),
        closers(2),
        conditional(2),
        sequenced(1),
        recreators(2),
    ]
}

/// The number of streams that hold, and of those that are broken, where all checkers agree.
fn agreed(history: &History, what: &str) -> (u32, u32) {
    let (mut hold, mut broken) = (0, 0);
    for stream in history.streams() {
        let ours = check_stream(history, &stream, Budget::default());
        let theirs = protocol::check(history, &stream);
        let by_stateright = theirs.as_ref().and_then(|opinion| opinion.by_stateright);
        let theirs = theirs.map(|opinion| opinion.holds);
        assert!(
            by_stateright.is_none() || by_stateright == theirs,
            "{what}, {stream}: {theirs:?}"
        );
        match (theirs, &ours) {
            (Some(true), Verdict::Holds) => hold += 1,
            (Some(false), Verdict::Violated { .. }) => broken += 1,
            (None, _) => {}
            (theirs, _) => panic!("{what}, {stream}: the independent checker says {theirs:?}, ours {ours:?}"),
        }
    }
    (hold, broken)
}

#[test]
fn all_checkers_accept_a_correct_server() {
    for seed in 0..4 {
        let history = simulate(seed, Bug::Nothing, &all_workloads(), Duration::from_secs(6));
        let (hold, broken) = agreed(&history, &format!("seed {seed}"));
        assert!(hold > 4 && broken == 0, "{hold} hold, {broken} are broken");
    }
}

#[test]
fn all_checkers_find_the_same_violations_of_a_faulty_server() {
    for bug in [
        Bug::StaleReads,
        Bug::StaleHeads,
        Bug::LosesAppends,
        Bug::StoresRepeats,
        Bug::AcceptsStaleEpochs,
        Bug::ReopensClosedStreams,
        Bug::RestoresDeletedBytes,
        Bug::IgnoresConditions,
        Bug::IgnoresSeq,
    ] {
        let broken = (0..8).map(|seed| {
            let history = simulate(seed, bug, &all_workloads(), Duration::from_secs(6));
            agreed(&history, &format!("{bug:?}, seed {seed}")).1
        });
        assert!(broken.sum::<u32>() > 0, "{bug:?} was never found");
    }
}

#[test]
fn all_checkers_find_one_falsified_answer() {
    let history = simulate(3, Bug::Nothing, &all_workloads(), Duration::from_secs(6));
    let streams = history.streams();
    for damage in damage::ALL {
        let broken = streams.iter().filter_map(|stream| {
            let other = damage.apply(&history, stream)?;
            Some(agreed(&other, &format!("{damage:?} on {stream}")).1)
        });
        assert!(broken.sum::<u32>() > 0, "{damage:?} was never found");
    }
}
