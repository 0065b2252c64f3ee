//! Runs a scenario and checks it.
//!
//! Safety must hold during the fault phase, whatever fails, and a healthy quorum must respond. In the recovery phase everything is healed: replicas catch up, and every call
//! is answered. Then the checkers read the history.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use jepsen::checker::{
    self, PROPERTIES, api_conformance, append_durability, availability_after_recovery, availability_without_faults,
    consistent_prefix_reads, fork_prefix_integrity, minimum_activity, no_needless_rejection,
};
use jepsen::context::Context;
use jepsen::history::{Ending, Event, History, Recorder, Refusal, Track};
use jepsen::verdict::{CheckResult, Property, Verdict};
use jepsen::workload::{Cues, RunState};
use sim::cluster::checks::watch::observations;
use sim::cluster::{Cluster, Exemption, SpanKind};
use sim::engine::{Halt, Trace};
use sim::fault::Fault;
use sim::log_capture::{LogCapture, LogEvent, capture_logs};

use crate::actor::Actor;
use crate::coverage;
use crate::engine::{EngineKind, Simulation};
use crate::execution::{Execution, Record, SharedRecord};
use crate::finding::{result, violated};
use crate::liveness::{Liveness, Timing, false_corruption_report, has_timed_out};
use crate::lock;
use crate::parameters::Parameters;
use crate::rare_events::{self, Evidence};
use crate::run::{Coverage, Run, deduplicate, describe_nemeses};
use crate::scenario::{Loss, Scenario};

/// Runs a scenario under the default engine.
#[must_use]
pub fn run(scenario: Scenario, seed: u64, trace: Option<Box<dyn Trace>>) -> Run {
    run_under(EngineKind::Default, scenario, seed, trace)
}

/// Runs a scenario under an engine.
#[must_use]
pub fn run_under(engine: EngineKind, scenario: Scenario, seed: u64, trace: Option<Box<dyn Trace>>) -> Run {
    let mut simulation = Simulation::new(engine, seed, &scenario);
    let (control, freed) = (simulation.handle(), simulation.freed());
    let timing = Timing::of(&scenario, engine == EngineKind::Default);
    let suspends = scenario.engine.suspend > 0.0;
    control.set_trace(trace);
    let cluster = simulation.cluster(&scenario);
    let (mut parameters, nemeses) = (Parameters::of(&scenario), describe_nemeses(&scenario));
    let mut state = RunState::new(cluster.shape().nodes as usize, scenario.streams);
    if !scenario.turns.is_empty() {
        state = state.with_turns(scenario.turns);
    }
    let cues = scenario.actors.contains(&Actor::Aiming).then(Cues::default);
    if let Some(cues) = &cues {
        state = state.with_cues(cues.clone());
    }
    let has_nemeses = !scenario.nemeses.is_empty();
    let (record, logs) = (SharedRecord::default(), LogCapture::default());
    lock(&record).recorders.push(Recorder::new(true));
    let execution = Execution {
        control: control.clone(),
        timing: timing.clone(),
        cluster: cluster.clone(),
        state,
        workloads: scenario.clients,
        calls: scenario.calls,
        without: scenario.without.clone(),
        loss: scenario.loss,
        features: crate::features::of(&scenario.actors, &cluster.shape().config),
        actors: scenario.actors,
        cues,
        record: record.clone(),
    };
    let execution = execution.run(scenario.nemeses, scenario.fault_phase, scenario.recovery_phase);
    let ended = capture_logs(&control, &logs, || simulation.run_until(execution));

    let mut record = std::mem::take(&mut *lock(&record));
    let faults_ns = fault_phase_ns(&record);
    let faults = injected_faults(&cluster, &faults_ns);
    parameters.fault_phase_ms += record.extension.as_millis() as u64;
    let (mut history, after_loss) = histories(&cluster, &record);
    history.faults = has_nemeses.then_some(faults.len() as u64);
    let loss_ns = record.before_loss.as_ref().map(|(at_ns, _)| *at_ns);
    // The guarantees end where observation ends, and before a scenario loses more than a majority can repair.
    let ends_ns = [cluster.broken_at_ns(), loss_ns].into_iter().flatten();
    let until_ns = ends_ns.fold(control.now_ns(), u64::min);
    let liveness = Liveness::of(&cluster, timing, record.transitions.clone(), until_ns);
    let during_faults = record.first_fault_ns.unwrap_or(u64::MAX)..faults_ns.end;
    count_guarantees(&cluster, &history, &liveness, during_faults, &mut record.coverage);
    let spans = cluster.spans();
    let (rare, object_reads) = cluster.rare();
    let rare_events = rare_events::count(&Evidence {
        logged: &logs.all(),
        spans: &spans,
        history: &history,
        rare,
        object_reads,
        compressed_puts: cluster.compressed_puts(),
        of_actors: &record.rare_events,
    });
    let coverage = coverage_of(&cluster, &history, &record, &rare_events);
    // Calls show when they failed. All other failures have a time of their own.
    let failed_at_ns = cluster
        .broken_at_ns()
        .or(record.failure.as_ref().map(|(at_ns, _)| *at_ns))
        .or(ended.is_err().then(|| control.now_ns()));
    let context = context_of(&cluster, &record, &history, &liveness);
    let results = check(
        &cluster,
        scenario.properties,
        (&history, &context, &liveness),
        &record,
        ended,
    );
    let exemptions = cluster.exemptions().into_iter();
    let mut run = Run {
        name: scenario.name,
        seed,
        engine,
        parameters,
        nemeses,
        without: scenario.without,
        replay: None,
        results,
        history,
        faults,
        unsupported: cluster.left_out(),
        faults_from: Duration::from_nanos(faults_ns.start),
        failed_at: failed_at_ns.map(Duration::from_nanos),
        spans,
        levels: cluster.levels(),
        exit_reasons: deduplicate(cluster.exit_reasons()),
        hash: control.hash(),
        lasted: Duration::from_nanos(control.now_ns()),
        converged_after: record.converged_after,
        coverage,
        rare_events,
        procedures: cluster.operator().completed_procedures().into_keys().collect(),
        exemptions: exemptions.map(|(exemption, times)| (exemption.name(), times)).collect(),
        logged: logs.all(),
        decision_rows: simulation.notes(),
        holds: simulation.hold_coverage(),
        steps: control.steps(),
    };
    run.results
        .extend(check_causes(&cluster, &liveness, &record, &run.logged));
    if let Some((loss, history)) = scenario.loss.zip(after_loss) {
        run.results.extend(check_after_loss(&cluster, loss, &history, &context));
        run.history.events = history.events;
        run.history.forks = history.forks;
    }
    if !scenario.is_recorded {
        run.results.extend(coverage::check(&run));
    }
    let of_checkers = context.exemptions().into_iter();
    run.exemptions
        .extend(of_checkers.map(|(exemption, times)| (exemption.name(), times)));
    drop((record, cluster, control, simulation));
    let has_leaked = !freed();
    if has_leaked && suspends {
        run.exemptions.insert(Exemption::MemoryWithSuspension.name(), 1);
    } else if has_leaked {
        let because = "the simulation was not freed: it contains a reference cycle";
        run.results.push(violated("no-memory-leaks", because));
    }
    run
}

/// The history of all eras, and its continuation after a loss at the end of the run.
fn histories(cluster: &Cluster, record: &Record) -> (History, Option<History>) {
    let era = record.recorders.len() - 1;
    let whole = match cluster.rollbacks().get(era) {
        // The run ended before the next era began.
        Some(rollback) => record.recorders[era].next_era(rollback.at_ns).history(),
        None => record.recorders[era].history(),
    };
    let (mut history, after_loss) = match &record.before_loss {
        Some((_, before)) => (before.clone(), Some(whole)),
        None => (whole, None),
    };
    history.clocks = cluster.clocks().into_iter().map(Track).collect();
    let is_steady = |(_, fault): &(u64, Fault)| !matches!(fault, Fault::ClockDrift { .. } | Fault::ClockJump { .. });
    if cluster.injected_faults().iter().all(is_steady) {
        let errors = history.clocks.iter().flat_map(|clock| &clock.0);
        history.clock_error_ms = Some(errors.fold(0, |most, (_, ms)| ms.unsigned_abs().max(most)));
    }
    (history, after_loss)
}

/// Counts the requests that overlap this time, those of them that had to succeed, and why the others could fail if they did.
fn count_guarantees(
    cluster: &Cluster,
    history: &History,
    liveness: &Liveness,
    faults_ns: Range<u64>,
    coverage: &mut Coverage,
) {
    coverage.timed_failovers = liveness.failovers();
    let overlaps =
        |event: &&Event| event.invoked.ns < faults_ns.end && event.returned.is_some_and(|at| at.ns >= faults_ns.start);
    for event in history.events.iter().chain(&history.forks).filter(overlaps) {
        let has_failed = matches!(
            event.ending,
            Ending::Unknown(_) | Ending::Refused(Refusal::Unavailable { .. } | Refusal::NotSent)
        );
        coverage.requests_during_faults += 1;
        match liveness.guarantee(event) {
            Ok(()) => coverage.guaranteed_during_faults += 1,
            Err(exemption) => {
                coverage.timed_during_faults += u64::from(liveness.must_get_response(event));
                let has_broken_off = event.seen().is_some_and(|(_, seen)| seen.broke_off.is_some());
                cluster.exempt_if(has_failed || has_broken_off, exemption);
                let is_late = has_timed_out(event) && liveness.may_wait_for_revocations(event);
                cluster.exempt_if(is_late, Exemption::DeadlineAfterStart);
            }
        }
    }
}

/// The time of the first fault or procedure, or else the end of the fault phase.
fn healthy_until_ns(record: &Record) -> u64 {
    record.first_fault_ns.unwrap_or(record.faults_to_ns)
}

/// What the checkers need to know to apply their exemptions only where they have a cause.
fn context_of(cluster: &Cluster, record: &Record, history: &History, liveness: &Liveness) -> Context {
    let reads = history.events.iter().filter(|event| event.seen().is_some());
    let spans = cluster.spans().into_iter();
    let leaderships = spans.filter(|span| matches!(span.what, SpanKind::Leads { .. }));
    Context::default()
        .with_reads(reads.map(|read| (read.id, liveness.read_conditions(read))))
        .with_first_fault(healthy_until_ns(record))
        .with_leader_changes(leaderships.map(|span| span.from_ns))
}

fn fault_phase_ns(record: &Record) -> Range<u64> {
    match (record.faults_from_ns, record.faults_to_ns) {
        // The run ended during the fault phase.
        (from_ns @ 1.., 0) => from_ns..u64::MAX,
        (from_ns, to_ns) => from_ns..to_ns,
    }
}

/// The faults of the fault phase, with their times in it.
fn injected_faults(cluster: &Cluster, phase_ns: &Range<u64>) -> Vec<(Duration, Fault)> {
    let faults = cluster.injected_faults().into_iter();
    let faults = faults.filter(|(at_ns, _)| phase_ns.contains(at_ns));
    faults
        .map(|(at_ns, fault)| (Duration::from_nanos(at_ns - phase_ns.start), fault))
        .collect()
}

fn coverage_of(cluster: &Cluster, history: &History, record: &Record, rare_events: &BTreeMap<String, u64>) -> Coverage {
    let (moved, flipped_in_objects) = cluster.cold_traffic();
    let fork_reads = history.forks.iter().filter_map(Event::seen);
    Coverage {
        snapshots: cluster.snapshots(),
        flipped: cluster.flipped() + flipped_in_objects,
        failed_syncs: cluster.failed_syncs(),
        leader_changes: cluster.leader_changes(),
        cuts: fork_reads.filter(|(_, seen)| !seen.cuts.is_empty()).count() as u64,
        on_disks: observations(cluster).1,
        moved,
        upgraded: cluster.upgraded(),
        released: rare_events[rare_events::REPLICA_RELEASED],
        stayed_down: record.stayed_down,
        planned_faults: cluster.planned_faults(),
        procedures: cluster.operator().completed_procedures().values().sum(),
        ..record.coverage
    }
}

/// The results of all checkers. The first failure names the run, so violations come before what took too long. A simulation that ended
/// early comes first of all, unless an invariant was violated before; the clients' history is checked all the same.
fn check(
    cluster: &Cluster,
    mut properties: Vec<Property>,
    (history, context, liveness): (&History, &Context, &Liveness),
    record: &Record,
    ended: Result<(), Halt>,
) -> Vec<CheckResult> {
    let mut results = vec![check_invariants(cluster)];
    // Clients see what a majority has lost. Once a node has reported that, no more can be expected; what is served afterwards has a
    // property of its own.
    if cluster.exempt_if(cluster.has_reported_divergence(), Exemption::HistoryAfterDivergence) {
        properties = vec![minimum_activity::PROPERTY];
    }
    results.extend(record.one_history.check());
    results.extend(record.results.iter().cloned());

    let available = availability_without_faults::check_in(history, healthy_until_ns(record), context);
    results.push(result(availability_without_faults::NAME, available));
    results.extend(checker::check_in(&properties, history, context));
    if properties.len() >= PROPERTIES.len() {
        results.push(result(
            no_needless_rejection::NAME,
            no_needless_rejection::check(history),
        ));
    }
    for earlier in record.recorders.iter().rev().skip(1) {
        for _ in results.extract_if(.., has_unread_appends) {
            cluster.exempt(Exemption::UnreadAppendsBeforeRollback);
        }
        let properties = [fork_prefix_integrity::PROPERTY];
        results.extend(checker::check_in(&properties, &earlier.history(), context));
    }
    results.dedup();
    results.extend(liveness.check(history, healthy_until_ns(record), context));
    results.extend(check_findings(cluster, record, liveness));
    let at = match ended {
        Ok(()) => results.len(),
        Err(_) => usize::from(cluster.broken().is_some()),
    };
    results.insert(at, check_cluster(cluster, record, ended));
    results
}

/// The violations by background work that had no cause.
fn check_causes(cluster: &Cluster, liveness: &Liveness, record: &Record, logged: &[LogEvent]) -> Vec<CheckResult> {
    // The initial placement is complete when the fault phase begins.
    let placed_ns = Some(record.faults_from_ns).filter(|at_ns| *at_ns > 0);
    let change = placed_ns.and_then(|at_ns| liveness.needless_membership_change(&cluster.injected_faults(), at_ns));
    let change = change.map(|because| violated("membership-stability", because));
    let report = false_corruption_report(cluster, logged).map(|because| violated("scrub-accuracy", because));
    change.into_iter().chain(report).collect()
}

/// The earliest finding that no fault explains.
fn check_findings(cluster: &Cluster, record: &Record, liveness: &Liveness) -> Option<CheckResult> {
    let findings = record.transports.iter().flat_map(|transport| transport.take_findings());
    let unexplained = findings.filter(|it| liveness.explain(it).map(|obstacle| cluster.exempt(obstacle)).is_none());
    let first = unexplained.min_by_key(|it| it.period.end)?;
    let because = format!("at {} ms, {}", first.period.end / 1_000_000, first.because);
    Some(violated(first.property, because))
}

/// The failures in a history that includes the reads after a loss at the end of the run.
fn check_after_loss(cluster: &Cluster, loss: Loss, history: &History, context: &Context) -> Vec<CheckResult> {
    let omitted = match loss {
        Loss::MajorityOfDisks => availability_after_recovery::PROPERTY,
        _ => api_conformance::PROPERTY,
    };
    cluster.exempt(Exemption::PropertyOmitted);
    cluster.exempt(Exemption::ClocksAfterLoss);
    let properties: Vec<Property> = PROPERTIES.into_iter().filter(|it| it.name != omitted.name).collect();
    let mut results = checker::check_in(&properties, history, context);
    let cause = match loss {
        // A stream with a lost record accepts appends, but every read from its beginning ends with an error.
        Loss::MajorityOfDisks => Some(Exemption::MajorityCorruption),
        _ => (!cluster.rollbacks().is_empty()).then_some(Exemption::UnreadAppendsBeforeRollback),
    };
    if let Some(exemption) = cause {
        results.retain_mut(|result| !cluster.exempt_if(has_unread_appends(result), exemption));
    }
    results.retain(|result| !result.verdict.passes());
    results
}

/// Whether this is the result of a check that found no linearizable read after the last append.
fn has_unread_appends(result: &mut CheckResult) -> bool {
    [append_durability::PROPERTY.name, consistent_prefix_reads::PROPERTY.name].contains(&result.property.as_str())
        && matches!(result.verdict, Verdict::Unknown { .. })
}

/// All invariants under one name as long as they hold; a violated one under its own.
fn check_invariants(cluster: &Cluster) -> CheckResult {
    if let Some(broken) = cluster.broken() {
        return violated(broken.invariant, broken.because);
    }
    let verdict = match observations(cluster) {
        (0, _) => Verdict::unknown("no replica was observed"),
        (_, 0) => Verdict::unknown("no committed entry was checked for durability"),
        _ => Verdict::Holds,
    };
    result("invariants", verdict)
}

/// Whether the simulation ran to its end, and the cluster as a whole did what it must.
fn check_cluster(cluster: &Cluster, record: &Record, ended: Result<(), Halt>) -> CheckResult {
    if let Err(halt) = ended {
        return violated("run-completion", halt.to_string());
    }
    let Some((_, failure)) = &record.failure else {
        return result("convergence", Verdict::Holds);
    };
    // The report has the reasons in full; the first sentence of each is enough here.
    let reasons = deduplicate(cluster.exit_reasons());
    let first = reasons.iter().map(|reason| reason.split(". ").next().unwrap_or(reason));
    let first: Vec<&str> = first.collect();
    let because = match first.is_empty() {
        true => failure.because.clone(),
        false => format!("{}; node exits: {}", failure.because, first.join("; ")),
    };
    violated(failure.invariant, because)
}
