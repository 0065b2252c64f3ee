//! Faults that meet on one node: a slow link and then a freeze, a slow disk and then a power loss. One after the other hides what two at
//! once would show.

use rand::{Rng, RngExt};
use sim::fault::{Fault, Target};

use super::{Nemesis, Round, in_rounds, millis};

/// Injects two or three faults into one node, each soon after the one before, and heals them all. Then it chooses another node.
pub(crate) fn meeting_faults(nodes: u32) -> Box<dyn Nemesis> {
    let description = "two or three simultaneous faults on one node";
    in_rounds(description.into(), move |rng| plan(nodes, rng))
}

fn plan(nodes: u32, rng: &mut dyn Rng) -> Round {
    let node = rng.random_range(1..=nodes);
    let mut after_ms = log_uniform(rng, 100, 3_000);
    let (mut round, mut repairs) = (Round::new(), Vec::new());
    for _ in 0..rng.random_range(2..=3) {
        let fault = any_fault(rng, || Target::node(node));
        repairs.extend_from_slice(fault.healed_by());
        round.push((after_ms..after_ms, fault));
        // Within a lease, or an election, or longer than both.
        after_ms = log_uniform(rng, 1, 3_000);
    }
    let pauses = std::iter::once(after_ms..after_ms).chain(std::iter::repeat(0..0));
    round.extend(pauses.zip(repairs));
    round
}

/// A number of any order of magnitude.
pub(crate) fn log_uniform(rng: &mut dyn Rng, min: u64, max: u64) -> u64 {
    let exponent = rng.random_range((min as f64).ln()..(max as f64).ln());
    exponent.exp() as u64
}

/// A fault that loses no data, of any strength.
fn any_fault(rng: &mut dyn Rng, node: impl Fn() -> Target) -> Fault {
    let by = millis(log_uniform(rng, 1, 5_000));
    match rng.random_range(0..18) {
        0 => Fault::Crash(node()),
        1 | 2 => Fault::PowerLoss(node()),
        3 => Fault::Stop(node()),
        4 | 5 => Fault::Freeze(node()),
        6 => Fault::Isolate(node()),
        7 => Fault::CutOff(node()),
        8 => Fault::OneWay {
            from: node(),
            to: Target::Everyone,
        },
        9 => Fault::OneWay {
            from: Target::Everyone,
            to: node(),
        },
        10 | 11 => Fault::SlowLink {
            target: node(),
            to: None,
            delay: by,
            jitter: by / 2,
        },
        12 => Fault::ResetConnections(node()),
        13 | 14 => Fault::SlowDisk { target: node(), by },
        15 => Fault::SlowIndexFlush { target: node(), by },
        16 => Fault::ClockJump {
            target: node(),
            by_ms: by.as_millis() as i64,
        },
        _ => Fault::SlowAccept { target: node(), by },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use net::rng::RngSource;

    #[test]
    fn faults_meet_on_one_node_and_are_healed() {
        let mut rng = RngSource::from_seed(1).stream("test");
        for _ in 0..50 {
            let planned = plan(5, &mut rng);
            let harmful = planned.iter().filter(|(_, fault)| !fault.is_repair());
            assert!((2..=3).contains(&harmful.count()), "{planned:?}");
            assert!(planned.iter().all(|(pause_ms, _)| pause_ms.end < 3_000), "{planned:?}");
        }
    }
}
