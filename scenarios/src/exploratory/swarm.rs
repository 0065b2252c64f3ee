//! Swarm testing: the seed samples nodes, groups, clients, faults and settings.
//!
//! A run with every fault hides what a run with only two of them would show, so each seed has few kinds of clients and faults (Groce et
//! al., "Swarm testing"). Values at the edge of what is allowed are in `extremes`.

mod boundaries;
mod clients;
mod guards;
mod holds;
mod nemeses;
mod one_at_a_time;
mod placement;
mod settings;

use std::time::Duration;

use jepsen::checker::availability_after_recovery::GRACE_NS;
use jepsen::workload::{Workload, WorkloadKind};
use net::rng::RngSource;
use rand::RngExt;
use sim::cluster::{Shape, access};

use self::boundaries::boundaries;
use self::clients::{batches, clients, extended_readers, pipelined_producers, special_clients, subscribers};
use self::guards::guards;
use self::holds::holds;
use self::nemeses::{clocks, corrupt_records, disks, links, members, nemeses, procedures, upgrade, years};
use self::one_at_a_time::one_at_a_time;
use self::placement::{allows_procedures, placement_faults, spread_shape};
use self::settings::{scale_snapshots, settings, suspensions, ticks};
use super::extremes::extremes;
use super::lifecycle::full_disks;
use super::request_costs::budgets_apply_to;
use super::slow_network::slow_network_faults;
use super::tiering::{object_store_faults, sample_reference};
use super::variations::varied;
use crate::nemesis::{MeetingFaults, inject_and_heal, millis};
use crate::scenario::Scenario;

/// Every nemesis injects its first fault within this time.
const FAULT_PHASE_MIN: Duration = Duration::from_secs(5);

pub(super) fn swarm(source: &RngSource) -> Scenario {
    sample("swarm", source, source.stream("swarm: spread").random_bool(0.2))
}

pub(super) fn swarm_spread(source: &RngSource) -> Scenario {
    sample("swarm-spread", source, true)
}

/// `is_spread`: whether the cluster has more nodes than replicas.
fn sample(name: &'static str, source: &RngSource, is_spread: bool) -> Scenario {
    let mut scenario = Scenario::new(name);
    let rng = &mut source.stream("swarm");
    let nodes = [1, 3, 3, 3, 5][rng.random_range(0..5)];
    let groups = rng.random_range(1..=4);
    scenario.shape = if is_spread {
        spread_shape(groups, source)
    } else {
        Shape::of(nodes, groups)
    };
    let nodes = scenario.shape.nodes;
    scenario.streams = rng.random_range(1..=4);
    scenario.fault_phase = Duration::from_secs(rng.random_range(8..=20));
    // No longer than it takes to see that clients are answered again.
    scenario.recovery_phase = Duration::from_nanos(GRACE_NS) + Duration::from_secs(1);
    settings(&mut scenario, rng);
    // From random numbers of its own: older seeds keep their meaning.
    let in_flight = source.stream("swarm: appends in flight").random_range(0..4);
    scenario.shape.config.raft.appends_in_flight = [1, 2, 4, 16][in_flight];
    scenario.clients = clients(rng);
    while writes_within(&scenario, scenario.fault_phase) < 80 {
        scenario.clients[0].clients += 1;
    }
    shorten(&mut scenario, source);
    scale_snapshots(&mut scenario);
    let tailers = &mut source.stream("swarm: tailers");
    if tailers.random_bool(0.3) {
        let workload = Workload::new(WorkloadKind::Tailers, tailers.random_range(1..=3));
        scenario.clients.push(workload.thinking(millis(10)..millis(200)));
    }
    special_clients(&mut scenario, source);
    scenario.nemeses = nemeses(rng, nodes, groups);
    scenario.nemeses.extend(clocks(source));
    scenario.nemeses.extend(links(source));
    scenario.nemeses.extend(years(source));
    if source.stream("swarm: faults that meet").random_bool(0.3) {
        scenario.nemeses.push(Box::new(MeetingFaults::of(nodes)));
    }
    tiering(&mut scenario, source);
    disks(&mut scenario, source);
    ticks(&mut scenario, source);
    suspensions(&mut scenario, source);
    if source.stream("swarm: access").random_bool(0.2) {
        scenario.shape.config.access.rules = Some(access::rules());
    }
    // An earlier version has every group on every node.
    if !is_spread {
        upgrade(&mut scenario, source);
    }
    let has_operators = members(&mut scenario, source);
    extremes(&mut scenario, source);
    holds(&mut scenario, source);
    let may_have_procedures = !has_operators && !scenario.shape.begins_old && allows_procedures(&scenario.shape);
    let mut has_procedures = may_have_procedures && procedures(&mut scenario, source);
    corrupt_records(&mut scenario, source);
    if source.stream("swarm: free space").random_bool(0.1) {
        scenario
            .nemeses
            .push(inject_and_heal(full_disks(), 1000..4000, 500..4000));
    }
    boundaries(&mut scenario, source);
    pipelined_producers(&mut scenario, source);
    scenario.fault_phase = scenario.fault_phase.max(FAULT_PHASE_MIN);
    has_procedures |= guards(&mut scenario, source, has_operators, may_have_procedures);
    if is_spread {
        placement_faults(&mut scenario, source, has_procedures);
    }
    extended_readers(&mut scenario, source);
    subscribers(&mut scenario, source);
    let rng = &mut source.stream("swarm: slow network");
    scenario
        .nemeses
        .extend(rng.random_bool(0.15).then(|| slow_network_faults(rng)));
    one_at_a_time(&mut scenario, source);
    // Mostly below the timeout of clients, so that they see the rejection of a request that has no leader.
    if source.stream("swarm: request deadline").random_bool(0.85) {
        scenario.shape.config.http.request_deadline = Duration::from_secs(3);
    }
    batches(&mut scenario, source);
    let mut scenario = varied(scenario, source);
    scenario.measures_costs = budgets_apply_to(&scenario);
    if scenario.measures_costs {
        // The budgets of requests include no background work, and no blocked writes.
        scenario.net.small_windows = 0.0;
        scenario.shape.config.journal.join_after = Duration::from_secs(3600);
    }
    scenario
}

/// Three runs of four are short: in the same CPU time they find half as many bugs again as long ones alone. Bugs that need a long log
/// need the long ones, and so do slow clients, which would do nothing in a short one.
fn shorten(scenario: &mut Scenario, source: &RngSource) {
    let half = scenario.fault_phase / 2;
    if writes_within(scenario, half) >= 24 && source.stream("swarm: brief").random_bool(0.75) {
        scenario.fault_phase = half;
    }
}

/// How much the first client group would write without faults. Bad faults prevent two thirds of that, and a run that writes next to nothing
/// tests next to nothing.
fn writes_within(scenario: &Scenario, time: Duration) -> u128 {
    let writers = &scenario.clients[0];
    let interval = (writers.think.start + writers.think.end) / 2;
    time.as_millis() * u128::from(writers.clients) / interval.as_millis().max(1)
}

/// In some runs data is tiered, and in most of these the object store has faults.
fn tiering(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("swarm: cold");
    if !rng.random_bool(0.25) {
        return;
    }
    scenario.shape = scenario.shape.clone().with_cold();
    sample_reference(&mut scenario.shape.config, &mut source.stream("swarm: reference"));
    if rng.random_bool(0.7) {
        scenario
            .nemeses
            .push(inject_and_heal(object_store_faults(rng), 1000..4000, 500..4000));
    }
}
