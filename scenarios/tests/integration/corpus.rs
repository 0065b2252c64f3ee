//! Replays every recorded failure with its recorded faults. Its seed alone selects other faults once the code changes.

use scenarios::corpus::Failure;
use scenarios::exploratory::OVER_SDK;
use scenarios::page;
use scenarios::runner::run;

/// Replays every second failure. The halves are separate tests, so that they run in parallel.
fn replay_half(first: usize) {
    let corpus = Failure::all().expect("the corpus can be read");
    // Some need the AWS SDK. CI runs this test with and without the feature: each failure is replayed once.
    let corpus = corpus
        .into_iter()
        .filter(|failure| cfg!(feature = "sdk") == failure.scenario.ends_with(OVER_SDK));
    let mut failed = Vec::new();
    for failure in corpus.skip(first).step_by(2) {
        let (name, seed, violated) = (&failure.scenario, failure.seed, &failure.violated);
        let scenario = failure
            .by_faults()
            .unwrap_or_else(|| panic!("there is no scenario {name} any more"));
        let mut run = run(scenario, failure.rng(), None);
        run.replay = Some(format!(
            "cargo sim run {name} --faults scenarios/corpus/{name}-{seed}.toml"
        ));
        if !run.passes() {
            let report = page::report(&run);
            failed.push(format!("{name} {seed}, which once violated {violated}:\n{report}"));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn every_recorded_failure_passes_by_its_faults_in_one_half() {
    replay_half(0);
}

#[test]
fn every_recorded_failure_passes_by_its_faults_in_the_other_half() {
    replay_half(1);
}
