//! Differential test of subscriptions. After each step, both servers must have given the same response, and show the same subscription.

mod known;
mod remote;
mod step;

use std::{collections::BTreeSet, ops::Range, time::Duration};

use futures_util::future::try_join;
use net::{rng::RngSource, rt, serve::Client};

pub(crate) use self::known::section;
use self::{
    known::{Case, KNOWN},
    remote::{Answer, Remote},
    step::Step,
};
use crate::UNKNOWN_MAX;

/// One in so many seeds of the test has a sequence for subscriptions.
const SEEDS_PER_SEQUENCE: usize = 10;

/// How often a subscription is read until both servers agree. Holdfast applies stream deletions and webhook responses asynchronously.
const POLLS: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Compares Holdfast with the reference server, whose origins are given in this order.
pub(crate) async fn compare(
    client: &Client,
    origins: [&str; 2],
    seeds: Range<u64>,
    has_webhooks: bool,
) -> Result<(), String> {
    let directed = step::directed_sequences(has_webhooks).into_iter();
    let directed = directed.map(|steps| ("directed sequence".to_owned(), steps));
    let random = seeds.step_by(SEEDS_PER_SEQUENCE).map(|seed| {
        let steps = step::random_sequence(RngSource::from_seed(seed).stream("subscriptions"));
        (format!("seed {seed}"), steps)
    });
    let mut comparison = Comparison::default();
    let mut unknown = Vec::new();
    for (number, (name, steps)) in directed.chain(random).enumerate() {
        let prefix = format!("s{}-{number}", std::process::id());
        let mut ours = Remote::new(client, origins[0], &prefix).await?;
        let mut theirs = Remote::new(client, origins[1], &prefix).await?;
        if let Some((at, difference)) = comparison.run(&mut ours, &mut theirs, &steps).await? {
            let lines: Vec<String> = steps[..=at].iter().map(|step| format!("    {step:?}\n")).collect();
            unknown.push(format!(
                "{name}: unknown difference after\n{}{difference}",
                lines.concat()
            ));
        }
        try_join(ours.send(&Step::Delete), theirs.send(&Step::Delete)).await?;
        if unknown.len() == UNKNOWN_MAX {
            break;
        }
    }
    if !unknown.is_empty() {
        return Err(format!(
            "{}\nCorrect it, or add it with a reason to node/tests/differential/subscriptions/known.rs.",
            unknown.join("\n")
        ));
    }
    println!(
        "differential: {} steps with subscriptions; only accepted differences:",
        comparison.steps
    );
    for (at, known) in KNOWN.iter().enumerate() {
        let seen = if comparison.seen.contains(&at) {
            "seen"
        } else {
            "not seen"
        };
        println!("  {seen:8} {}", known.request);
    }
    Ok(())
}

#[derive(Default)]
struct Comparison {
    steps: u64,
    /// The accepted differences that occurred.
    seen: BTreeSet<usize>,
}

/// The result of comparing two responses.
enum Agreement {
    Same,
    /// An accepted difference, after which the states differ.
    Diverged,
    Unknown(String),
}

impl Comparison {
    /// Runs a sequence until the states diverge. Returns the first unknown difference, with the index of its step.
    async fn run(
        &mut self,
        ours: &mut Remote<'_>,
        theirs: &mut Remote<'_>,
        steps: &[Step],
    ) -> Result<Option<(usize, String)>, String> {
        for (at, step) in steps.iter().enumerate() {
            self.steps += 1;
            let answers = try_join(ours.send(step), theirs.send(step)).await?;
            let mut agreement = self.agreement(step, &steps[..at], &answers);
            if matches!(agreement, Agreement::Same) {
                for _ in 0..POLLS {
                    let answers = try_join(ours.send(&Step::Get), theirs.send(&Step::Get)).await?;
                    agreement = self.agreement(&Step::Get, &steps[..=at], &answers);
                    if !matches!(agreement, Agreement::Unknown(_)) {
                        break;
                    }
                    rt::sleep(POLL_INTERVAL).await;
                }
            }
            match agreement {
                Agreement::Same => {}
                Agreement::Diverged => break,
                Agreement::Unknown(difference) => return Ok(Some((at, difference))),
            }
        }
        Ok(None)
    }

    fn agreement(&mut self, step: &Step, earlier: &[Step], (ours, theirs): &(Answer, Answer)) -> Agreement {
        let mut keys: BTreeSet<&str> = ours.keys().chain(theirs.keys()).map(String::as_str).collect();
        if ours["status"] != theirs["status"] {
            keys = BTreeSet::from(["status"]);
        }
        let mut agreement = Agreement::Same;
        for key in keys.into_iter().filter(|key| ours.get(*key) != theirs.get(*key)) {
            let case = Case {
                step,
                earlier,
                key,
                ours,
                theirs,
            };
            let Some(at) = KNOWN.iter().position(|known| (known.explains)(&case)) else {
                return Agreement::Unknown(format!(
                    "  {key} of {step:?}\n  Holdfast: {ours:?}\n  the reference server: {theirs:?}"
                ));
            };
            self.seen.insert(at);
            if KNOWN[at].diverges {
                agreement = Agreement::Diverged;
            }
        }
        agreement
    }
}
