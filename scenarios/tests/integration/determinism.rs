//! The same seed gives the same trace in two processes, to the byte.
//! `smoke` with `--ignored` compares a seed of every scenario.

use scenarios::engine::EngineKind;

#[test]
fn a_seed_in_the_swarm_gives_one_trace() {
    crate::every::is_deterministic(EngineKind::Default, &["swarm"], &["0", "1", "2"]);
}

/// No state leaks from one run into the next in the same process.
#[test]
fn a_seed_gives_the_same_run_after_others() {
    let hash = |name, seed| {
        let scenario = scenarios::exploratory::by_name(name, seed).expect("the scenario exists");
        scenarios::runner::run(scenario, seed, None).hash
    };
    let first = hash("leader-churn", 5);
    let _ = hash("power-loss-all", 6);
    assert_eq!(hash("leader-churn", 5), first);
}
