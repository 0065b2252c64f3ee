//! What a run has reached: events, when they happened, and which fault was present then, by the role of the node that it hit.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use jepsen::history::{Ending, Event, Op};
use sim::cluster::SpanKind;
use sim::fault::Fault;

use crate::names::DESCRIPTIONS;
use crate::run::Run;

/// How long after its injection a fault is thought to matter.
const MATTERS_FOR_MS: u64 = 3000;

/// How long after a line of the log a fault is thought to interrupt what the node does about it.
const AFTERMATH_MS: u64 = 128;

/// An event, alone or with a fault.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Feature {
    /// Its name: a rare event, a line of a node's log, or a kind of call with its outcome.
    pub event: String,
    /// The kind of a fault, and the role of the node that it hit.
    pub during: Option<(String, Role)>,
}

impl Feature {
    pub(super) fn alone(event: &str) -> Self {
        Self {
            event: event.to_owned(),
            during: None,
        }
    }
}

/// The role of a node when a fault was injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// It led a group.
    Leader,
    /// It led none.
    Follower,
    /// Several nodes, or none.
    Other,
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(DESCRIPTIONS.current(&self.event))?;
        match &self.during {
            None => Ok(()),
            Some((fault, Role::Leader)) => write!(f, ", {fault} of a leader"),
            Some((fault, Role::Follower)) => write!(f, ", {fault} of a follower"),
            Some((fault, Role::Other)) => write!(f, ", {fault}"),
        }
    }
}

/// Everything that a run has reached.
#[derive(Clone, Debug, Default)]
pub struct Reached {
    /// Its events, alone and with faults.
    pub features: BTreeSet<Feature>,
    /// When each event happened, in milliseconds of the fault phase.
    pub moments: BTreeMap<String, Vec<Range<u64>>>,
    /// Steps of the executor: what the run costs, independent of the machine.
    pub steps: u64,
}

impl Reached {
    /// What this run has reached.
    #[must_use]
    pub fn by(run: &Run) -> Self {
        let mut reached = Self {
            steps: run.steps,
            ..Self::default()
        };
        let rare = run.rare_events.iter().filter(|(_, times)| **times > 0);
        reached.features.extend(rare.map(|(name, _)| Feature::alone(name)));

        let in_phase = |ns: u64| Some(millis(Duration::from_nanos(ns).checked_sub(run.faults_from)?));
        let logged = run.logged.iter().filter_map(|event| {
            let at_ms = in_phase(event.at_ns)?;
            Some((event.name.replace('_', " "), at_ms..at_ms + AFTERMATH_MS))
        });
        let calls = run.history.events.iter().chain(&run.history.forks).filter_map(|call| {
            let from_ms = in_phase(call.invoked.ns)?;
            Some((name_of(call), from_ms..in_phase(call.returned?.ns)? + 1))
        });
        for (event, moment) in logged.chain(calls) {
            reached.moments.entry(event).or_default().push(moment);
        }

        let faults = run.faults.iter().filter(|(_, fault)| !fault.is_repair());
        let faults: Vec<(u64, String, Role)> = faults
            .map(|(at, fault)| (millis(*at), fault.kind(), role(run, run.faults_from + *at, fault)))
            .collect();
        for (event, moments) in &mut reached.moments {
            reached.features.insert(Feature::alone(event));
            let meets = |at_ms: u64| {
                moments
                    .iter()
                    .any(|it| at_ms < it.end && it.start < at_ms + MATTERS_FOR_MS)
            };
            let met = faults.iter().filter(|(at_ms, ..)| meets(*at_ms));
            reached.features.extend(met.map(|(_, kind, role)| Feature {
                event: event.clone(),
                during: Some((kind.clone(), *role)),
            }));
            moments.retain(|moment| moment.start < run.parameters.fault_phase_ms);
        }
        reached
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The kind of a call, and its outcome.
fn name_of(call: &Event) -> String {
    let kind = match &call.op {
        Op::Create(_) => "create",
        Op::Fork(_) => "fork",
        Op::Append(_) => "append",
        Op::Delete => "delete",
        Op::Head => "head",
        Op::Read(read) if read.live.is_some() => "live read",
        Op::Read(_) => "read",
        Op::Bucket(_) => "call to a bucket",
        Op::Publish(_) => "upload of a snapshot",
        Op::Newest => "read of a snapshot",
        Op::Trim { .. } => "trim",
    };
    match &call.ending {
        Ending::Done(_) => format!("{kind} done"),
        Ending::Open | Ending::Unknown(_) => format!("{kind} without a response"),
        Ending::Refused(refusal) => {
            let refusal = format!("{refusal:?}");
            format!("{kind} rejected: {}", refusal.split(' ').next().unwrap_or_default())
        }
    }
}

/// The role of the node that a fault hit.
fn role(run: &Run, at: Duration, fault: &Fault) -> Role {
    let mut fault = fault.clone();
    let Some(&[node]) = fault.targets_mut().first().map(|target| target.ids()) else {
        return Role::Other;
    };
    let at_ns = crate::finding::nanos(at);
    let leads = run.spans.iter().any(|span| {
        span.node == node && matches!(span.what, SpanKind::Leads { .. }) && (span.from_ns..=span.to_ns).contains(&at_ns)
    });
    if leads { Role::Leader } else { Role::Follower }
}
