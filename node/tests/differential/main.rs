//! Differential test: random sequences of requests must get the same answers from Holdfast, the reference server, and the stream
//! state machine alone. Accepted differences are listed in `known`, which generates a part of
//! `docs/reference/other-servers.md`.
//!
//! `ci/differential/run` starts the reference server and this test. A failing sequence is shrunk to the fewest steps.
//!
//! | file | holds |
//! |---|---|
//! | `step`, `generate` | requests, and random sequences of them |
//! | `remote`, `events` | clients of the servers |
//! | `state_machine` | the state machine as a third implementation |
//! | `answer` | answers and their comparison |
//! | `known`, `diverged` | accepted differences, and streams that differ since one |
//! | `subscriptions` | the same comparison for subscriptions, without the state machine |

#![expect(clippy::disallowed_methods, reason = "the names of streams must differ between runs")]

mod answer;
mod diverged;
mod events;
mod generate;
mod known;
mod remote;
mod state_machine;
mod step;
mod subscriptions;

use std::{collections::BTreeSet, process::ExitCode, time::Duration};

use answer::{Answer, Difference};
use diverged::Diverged;
use futures_util::future::join;
use generate::Generator;
use known::{Case, KNOWN};
use net::{rng::RngSource, rt, serve::Client};
use node::{Node, server::Environment};
use node_testkit::server::{environment, single_node};
use remote::Remote;
use state_machine::StateMachine;
use step::Step;

const USAGE: &str = "\
usage: differential --reference URL [--seeds N] [--seed S] [URL of a Holdfast node; one in this process if absent]
       differential --page     prints the generated part of docs/reference/other-servers.md
`ci/differential/run` starts the reference server and this test.";

/// The arguments.
struct Options {
    reference: String,
    seeds: std::ops::Range<u64>,
    holdfast: Option<String>,
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.iter().any(|arg| arg == "--page") {
        print!("{}", known::page());
        return ExitCode::SUCCESS;
    }
    let Some(options) = parse_args(&args) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/other-servers.md");
    if !std::fs::read_to_string(page).is_ok_and(|text| text.contains(&known::page())) {
        eprintln!("docs/reference/other-servers.md is outdated: ci/differential/run --page prints its generated part");
        return ExitCode::FAILURE;
    }
    match rt::block_on(compare(options)) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(reason)) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("no runtime: {error}");
            ExitCode::FAILURE
        }
    }
}

fn parse_args(args: &[String]) -> Option<Options> {
    let (mut reference, mut seeds, mut holdfast) = (None, 0..1000, None);
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--reference" => reference = args.next().cloned(),
            "--seeds" => seeds = 0..args.next()?.parse().ok()?,
            "--seed" => {
                let seed = args.next()?.parse().ok()?;
                seeds = seed..seed + 1;
            }
            url if url.starts_with("http://") => holdfast = Some(url.to_owned()),
            _ => return None,
        }
    }
    reference.map(|reference| Options {
        reference,
        seeds,
        holdfast,
    })
}

/// The long-poll timeout of both servers.
const LONG_POLL: Duration = Duration::from_millis(100);

/// The most unknown differences that are reported at once.
const UNKNOWN_MAX: usize = 8;

/// Runs all seeds.
async fn compare(options: Options) -> Result<(), String> {
    let node = if options.holdfast.is_some() {
        None
    } else {
        Some(node().await?)
    };
    let here = node.as_ref().map(|node| format!("http://{}", node.address()));
    let mut comparison = Comparison {
        client: Client::default(),
        holdfast: options.holdfast.or(here).expect("one of the two"),
        reference: options.reference,
        sequences: 0,
        steps: 0,
        modelled: 0,
        seen: BTreeSet::new(),
    };
    let mut unknown = Vec::new();
    for seed in options.seeds.clone() {
        let steps = Generator::new(RngSource::from_seed(seed).stream("differential")).sequence();
        let Some(first) = comparison.run(&steps).await? else {
            continue;
        };
        let (steps, last) = comparison.shrink(steps, first).await?;
        if unknown.iter().all(|(_, _, found)| !last.is_like(found)) {
            unknown.push((seed, steps, last));
        }
        if unknown.len() == UNKNOWN_MAX {
            break;
        }
    }
    if let Some((seed, _, _)) = unknown.first() {
        let again = format!(
            "Correct it, or add it with a reason to node/tests/differential/known.rs. To run it again: ci/differential/run --seed {seed}"
        );
        let descriptions: Vec<String> = unknown
            .iter()
            .map(|(seed, steps, found)| found.describe(*seed, steps))
            .collect();
        return Err(format!("{}\n{again}", descriptions.join("\n")));
    }
    println!(
        "differential: {} sequences, {} requests, {} of them also answered by the state machine; only accepted differences:",
        options.seeds.end - options.seeds.start,
        comparison.steps,
        comparison.modelled
    );
    for (at, known) in KNOWN.iter().enumerate() {
        let seen = if comparison.seen.contains(&at) {
            "seen"
        } else {
            "not seen"
        };
        println!("  {seen:8} {}", known.request);
    }
    let origins = [comparison.holdfast.as_str(), comparison.reference.as_str()];
    // Another node may not admit webhooks on loopback.
    subscriptions::compare(&comparison.client, origins, options.seeds, node.is_some()).await?;
    if let Some(node) = node {
        node.shutdown(Duration::ZERO).await;
    }
    Ok(())
}

/// Starts a node in this process with storage in memory.
async fn node() -> Result<Node, String> {
    let mut config = single_node();
    // As in ci/differential/reference.mjs.
    config.http.long_poll_timeout = LONG_POLL;
    config.subscriptions.webhook_networks = vec!["127.0.0.1/32".to_owned()];
    let environment = Environment {
        cold: None,
        ..environment()
    };
    Node::start(config, environment).await.map_err(|e| e.to_string())
}

/// The servers, and what has been compared.
struct Comparison {
    client: Client,
    holdfast: String,
    reference: String,
    /// Sequences so far, which make the names of streams unique.
    sequences: u64,
    steps: u64,
    modelled: u64,
    /// The accepted differences that occurred.
    seen: BTreeSet<usize>,
}

/// An unknown difference.
#[derive(Debug)]
struct UnknownDifference {
    at: usize,
    other: &'static str,
    difference: Difference,
    ours: Answer,
    theirs: Answer,
}

impl UnknownDifference {
    /// Whether both are probably the same difference.
    fn is_like(&self, other: &Self) -> bool {
        let key = |found: &Self| {
            (
                found.difference.aspect,
                found.ours.status,
                found.theirs.status,
                found.other,
            )
        };
        key(self) == key(other)
    }

    fn describe(&self, seed: u64, steps: &[Step]) -> String {
        let lines: Vec<String> = steps.iter().map(|step| format!("    {step}\n")).collect();
        format!(
            "seed {seed}: the last of these steps has an unknown difference\n{}  {}\n  Holdfast: {}\n  {}: {}\n",
            lines.concat(),
            self.difference,
            self.ours,
            self.other,
            self.theirs,
        )
    }
}

impl Comparison {
    /// Runs a sequence to its end or to the first unknown difference.
    async fn run(&mut self, steps: &[Step]) -> Result<Option<UnknownDifference>, String> {
        self.sequences += 1;
        let prefix = format!("d{}-{}", std::process::id(), self.sequences);
        let mut holdfast = Remote::new(self.client.clone(), &self.holdfast, prefix.clone());
        let mut reference = Remote::new(self.client.clone(), &self.reference, prefix);
        let mut state_machine = StateMachine::default();
        let mut diverged = Diverged::default();
        for (at, step) in steps.iter().enumerate() {
            self.steps += 1;
            let (ours, theirs) = match &step.if_match {
                // The reference server has no conditional writes: it gets only those whose condition holds.
                Some(_) => {
                    let ours = holdfast.send(step).await?;
                    let refused = matches!(ours.status, 400 | 412);
                    let both = !refused && !diverged.affects(step);
                    let theirs = if both { Some(reference.send(step).await?) } else { None };
                    (ours, theirs)
                }
                None if diverged.affects(step) => (holdfast.send(step).await?, None),
                None => {
                    let (ours, theirs) = join(holdfast.send(step), reference.send(step)).await;
                    (ours?, Some(theirs?))
                }
            };
            diverged.record(step, &ours);
            let found = |other, difference, ours, theirs| {
                Ok(Some(UnknownDifference {
                    at,
                    other,
                    difference,
                    ours,
                    theirs,
                }))
            };
            if let Some(valid) = state_machine.answer(step) {
                self.modelled += 1;
                if let Some(difference) = ours.differences(&valid, step.method == "HEAD").into_iter().next() {
                    return found("the state machine alone", difference, ours, valid);
                }
            }
            let Some(theirs) = theirs else { continue };
            for difference in ours.differences(&theirs, step.method == "HEAD") {
                let case = Case {
                    step,
                    difference: &difference,
                    ours: &ours,
                    theirs: &theirs,
                };
                match known::known(&case) {
                    Some(known) => drop(self.seen.insert(known)),
                    None => return found("the reference server", difference, ours, theirs),
                }
                if Diverged::is_caused_by(step, &ours, &theirs)
                    || matches!(difference.aspect, "stream-closed" | "content-type")
                {
                    diverged.add(step.stream);
                }
            }
        }
        Ok(None)
    }

    /// Removes every step that the difference doesn't need.
    async fn shrink(
        &mut self,
        mut steps: Vec<Step>,
        mut last: UnknownDifference,
    ) -> Result<(Vec<Step>, UnknownDifference), String> {
        steps.truncate(last.at + 1);
        let mut at = steps.len();
        while at > 0 {
            at -= 1;
            let mut fewer = steps.clone();
            fewer.remove(at);
            if let Some(found) = self.run(&fewer).await?
                && found.difference.aspect == last.difference.aspect
            {
                fewer.truncate(found.at + 1);
                at = at.min(fewer.len());
                (steps, last) = (fewer, found);
            }
        }
        Ok((steps, last))
    }
}
