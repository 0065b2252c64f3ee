//! The parts of rows that need code, and the values that depend on several rows.

use std::time::Duration;

use jepsen::checker::live_read_freshness;
use jepsen::workload::WorkloadKind;
use net::rng::RngStream;
use node::access::Right;
use node::config::GROUPS_DEFAULT;
use rand::RngExt;
use serde::Deserialize;
use sim::cluster::access;

use crate::actor::Actor;
use crate::nemesis::{DeadlineJumps, SnapshotInterruptions, meeting_faults, millis, procedures, rolling_restart};
use crate::scenario::Scenario;
use crate::{revocations, tenants};

/// Most links between nodes, counted once for each group. Each costs heartbeats, and so CPU time.
const LINKS_MAX: u32 = 100;

/// The limit of `defer` times `defer_max` if quanta are small. A long read then takes tens of thousands of steps, and each may be
/// deferred.
pub(super) const DEFERRAL_PER_STEP: Duration = Duration::from_micros(40);

/// The behaviours of all clients that use further connections, and how many each uses on one node.
const CONNECTING: [Actor; 3] = [Actor::Aiming, Actor::RequestForms, Actor::Batches];
const FURTHER_CONNECTIONS: u64 = 30;

/// A change of a scenario whose settings and clients are known.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Hook {
    Tenants,
    Revocations,
    RestrictedCloses,
    /// No client writes long records.
    ShortRecords,
    QuickElections,
    /// Large clusters get fewer groups.
    FewLinks,
    LiveReadFreshness,
    /// Nodes use the AWS SDK against a simulated S3 on the network.
    Sdk,
    /// The `faults` of the rows do not overlap.
    OneFaultAtATime,
    MeetingFaults,
    SnapshotInterruptions,
    /// With the time before the first jump, and the longest pause between two.
    DeadlineJumps(u64, u64),
    /// An endless sequence of the procedures that apply to the cluster.
    Procedures,
    RollingRestart,
    /// One round over all nodes, within the fault phase.
    Upgrade,
}

impl Hook {
    pub(super) fn apply(self, scenario: &mut Scenario, rng: &mut RngStream) {
        let Scenario { shape, nemeses, .. } = scenario;
        match self {
            Self::Tenants => tenants::configure(&mut shape.config),
            Self::Revocations => revocations::configure(&mut shape.config),
            Self::RestrictedCloses => {
                let right = [Right::Create, Right::Delete][rng.random_range(0..2)];
                access::restrict_closes(&mut shape.config, right);
            }
            Self::ShortRecords => scenario.clients.iter_mut().for_each(|group| group.long_one_in = 0),
            Self::QuickElections => {
                let (link, raft) = (scenario.net.link, &mut shape.config.raft);
                raft.heartbeat = millis(rng.random_range(80..160));
                // A packet may take eight times its jitter, which must not depose a leader.
                raft.election_min = raft.heartbeat * 3 + (link.latency + link.jitter * 8) * 2;
                raft.election_max = raft.election_min * 2;
                raft.lease = raft.lease.min(raft.election_min / 2);
            }
            Self::FewLinks => shape.groups = shape.groups.min(LINKS_MAX / shape.nodes.pow(2)).max(1),
            Self::LiveReadFreshness => scenario.properties.push(live_read_freshness::PROPERTY),
            #[cfg(feature = "sdk")]
            Self::Sdk => shape.cold = sim::cluster::ColdLevel::Sdk,
            #[cfg(not(feature = "sdk"))]
            Self::Sdk => unreachable!("its scenarios are listed only with the feature"),
            // The assembly has applied it.
            Self::OneFaultAtATime => {}
            Self::MeetingFaults => nemeses.push(meeting_faults(shape.nodes)),
            Self::SnapshotInterruptions => nemeses.push(Box::new(SnapshotInterruptions::default())),
            Self::DeadlineJumps(delay, pause) => nemeses.push(Box::new(DeadlineJumps::new(delay, pause / 4..pause))),
            Self::Procedures => nemeses.push(procedures(shape)),
            Self::RollingRestart => nemeses.push(rolling_restart(shape.nodes, false)),
            Self::Upgrade => {
                let mut upgrade = rolling_restart(shape.nodes, true);
                // Each node is stopped, upgraded and started.
                let steps = (0..shape.nodes * 3).map_while(|_| upgrade.next(rng));
                scenario.add_steps(steps.map(|step| (step.after, step.fault)));
            }
        }
    }
}

/// Adjusts the values that depend on several rows.
pub(super) fn reconcile(scenario: &mut Scenario) {
    let (shape, clients) = (&mut scenario.shape, &mut scenario.clients);
    let (actors, engine) = (&scenario.actors, &mut scenario.engine);
    if shape.begins_alone {
        // A node without a `[cluster]` section has no other choice.
        shape.groups = GROUPS_DEFAULT;
    }
    // A long record would fill a whole stream.
    for group in clients.iter_mut().filter(|group| group.kind == WorkloadKind::Retention) {
        group.long_one_in = 0;
    }
    let features = crate::features::of(actors, &shape.config);
    if let Some(rules) = &mut shape.config.access.rules {
        for tokens in features.iter().map(|feature| (feature.tokens)()) {
            if !rules.contains(&tokens) {
                rules.push_str(&tokens);
            }
        }
    }
    let http = &mut shape.config.http;
    // Forks must be abandoned within the run.
    let has_forkers = clients.iter().any(|group| group.kind == WorkloadKind::Forkers);
    if has_forkers || features.iter().any(|feature| feature.forks) {
        http.request_deadline = millis(3000);
    }
    // Tight limits must still suffice for all clients.
    if http.max_connections < 1000 {
        for feature in &features {
            http.max_waiters += feature.waiters;
            http.max_connections += feature.connections;
        }
        let connecting = CONNECTING.iter().filter(|actor| actors.contains(actor));
        http.max_connections += FURTHER_CONNECTIONS * connecting.count() as u64;
    }
    // Two holds in a row must not cause an election.
    engine.hold_max = engine
        .hold_max
        .min(millis(shape.config.raft.election_min.as_millis() as u64 / 5));
    if engine.small_quanta > 0.0 {
        engine.defer = engine.defer.min(DEFERRAL_PER_STEP.div_duration_f64(engine.defer_max));
    }
}
