//! Checks of whole scenarios, which the tests of all engines and features share.

use std::process::Command;

use scenarios::engine::EngineKind;
use scenarios::exploratory::by_name;
use scenarios::page;
use scenarios::run::Run;
use scenarios::runner::run_under;

/// Runs a seed in which every property must hold.
pub(crate) fn holds(engine: EngineKind, name: &str, seed: u64) -> Run {
    let scenario = by_name(name, seed).expect("it is in the list");
    let run = run_under(engine, scenario, seed, None);
    assert!(run.passes(), "{} {name} {seed}:\n{}", engine.name(), page::report(&run));
    run
}

/// Each of these seeds gives the same trace in two processes, to the byte.
#[expect(
    clippy::disallowed_methods,
    reason = "only separate processes show that the seed alone decides"
)]
pub(crate) fn is_deterministic(engine: EngineKind, names: &[&str], seeds: &[&str]) {
    for name in names {
        for seed in seeds {
            let output = Command::new(env!("CARGO_BIN_EXE_sim"))
                .args(["--engine", engine.name(), "check-determinism", name, "--seed", seed])
                .output()
                .expect("the program is there");
            let said = String::from_utf8_lossy(&output.stdout);
            let more = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{said}{more}");
            assert!(said.contains("two identical traces"), "{said}");
        }
    }
}
