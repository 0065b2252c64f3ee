//! The same seed gives the same trace in two processes, to the byte.
//! `smoke` with `--ignored` compares a seed of every scenario.

use std::process::Command;

#[expect(
    clippy::disallowed_methods,
    reason = "only separate processes show that the seed alone decides"
)]
fn check_determinism(name: &str, seed: u64) {
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["check-determinism", name, "--seed", &seed.to_string()])
        .output()
        .expect("the program is there");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{said}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(said.contains("two identical traces"), "{said}");
}

#[test]
fn a_seed_in_the_swarm_gives_one_trace() {
    for seed in 0..3 {
        check_determinism("swarm", seed);
    }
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
