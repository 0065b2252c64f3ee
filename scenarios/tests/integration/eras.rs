//! A run continues after its rollbacks.

use std::time::Duration;

use jepsen::workload::{appenders, readers};
use scenarios::actor::Actor;
use scenarios::nemesis::Schedule;
use scenarios::runner::run;
use scenarios::scenario::{Loss, Scenario};
use sim::cluster::Shape;

#[test]
fn the_history_continues_after_a_forced_recovery_and_a_restore() {
    let recovery = (Duration::from_secs(1), "force-recovery n2".parse().unwrap());
    let scenario = Scenario {
        shape: Shape::of(3, 1).with_cold(),
        clients: vec![appenders(1), readers(1)],
        nemeses: vec![Box::new(Schedule::new([recovery]))],
        actors: [Actor::Ledger].into(),
        loss: Some(Loss::AllNodesUnderLoad),
        fault_phase: Duration::from_secs(2),
        ..Scenario::new("eras")
    };
    let run = run(scenario, 1, None);
    assert!(run.passes(), "{}", run.report());
    for log in ["log-0", "log-e2n0"] {
        assert!(run.history.of(log).any(|it| it.client > 0 && it.stored()), "{log}");
    }
}
