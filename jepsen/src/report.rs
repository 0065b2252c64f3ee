//! Reports of a checked run: for people as text (verdicts, the calls concerned, the last faults, commands to replay), and as JSON.

use std::collections::BTreeSet;

use serde::Serialize;

pub use crate::exercised::is_exercised;
use crate::history::{Answer, BucketAnswer, BucketOp, Ending, Event, History, Op, Stored, node_name};
use crate::verdict::{CheckResult, Verdict};

/// What the history doesn't say of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RunInfo {
    /// The faults injected: seconds since the start of the run, and a description.
    pub faults: Vec<(f64, String)>,
    /// The command that replays the run.
    pub again: String,
    /// The command that shrinks it to the least that still fails.
    pub least: String,
    /// The command that adds it to the corpus.
    pub keep: String,
}

/// Number of calls by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Tally {
    /// Answered appends, creates and deletes.
    pub writes_done: usize,
    /// Writes that certainly took no effect.
    pub writes_refused: usize,
    /// Writes whose outcome is unknown.
    pub writes_unknown: usize,
    /// Answered reads and heads.
    pub reads_done: usize,
    /// Reads and heads without an answer.
    pub reads_failed: usize,
}

impl Tally {
    /// Counts the calls of a history.
    #[must_use]
    pub fn of(history: &History) -> Self {
        let mut tally = Self::default();
        for event in &history.events {
            let count = match (event.writes(), &event.ending) {
                (true, Ending::Done(_)) => &mut tally.writes_done,
                (true, Ending::Refused(_)) => &mut tally.writes_refused,
                (true, _) => &mut tally.writes_unknown,
                (false, Ending::Done(_)) => &mut tally.reads_done,
                (false, _) => &mut tally.reads_failed,
            };
            *count += 1;
        }
        tally
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let writes = self.writes_done + self.writes_refused + self.writes_unknown;
        let reads = self.reads_done + self.reads_failed;
        let (answered, unknown, refused) = (self.writes_done, self.writes_unknown, self.writes_refused);
        write!(
            f,
            "{writes} writes: {answered} acknowledged, {unknown} indeterminate, {refused} rejected · "
        )?;
        write!(f, "{reads} reads: {} succeeded", self.reads_done)
    }
}

/// The report as JSON.
///
/// # Panics
/// Never: every part has a JSON form.
#[must_use]
pub fn to_json(history: &History, results: &[CheckResult], run: &RunInfo) -> String {
    #[derive(Serialize)]
    struct Report<'a> {
        results: &'a [CheckResult],
        tally: Tally,
        operations: Vec<&'a Event>,
        #[serde(flatten)]
        circumstances: &'a RunInfo,
    }
    let report = Report {
        results,
        tally: Tally::of(history),
        operations: violating_calls(history, results),
        circumstances: run,
    };
    serde_json::to_string(&report).expect("a report has a JSON form")
}

/// The report as text.
#[must_use]
pub fn to_text(history: &History, results: &[CheckResult], run: &RunInfo) -> String {
    let mut lines = vec![format!("  {}", Tally::of(history))];
    let passing = results.iter().filter(|result| result.verdict.passes());
    let (holding, not_exercised): (Vec<&str>, Vec<&str>) = passing
        .map(|result| result.property.as_str())
        .partition(|property| is_exercised(property, history));
    for (title, properties) in [("holds", &holding), ("not exercised", &not_exercised)] {
        if !properties.is_empty() {
            lines.push(format!("  {title:<13} {}", properties.join(" · ")));
        }
    }
    for CheckResult { property, verdict } in results {
        if let Verdict::Unknown { because } | Verdict::Violated { because, .. } = verdict {
            lines.push(format!("  {} {property}: {because}", verdict.word()));
        }
    }
    let calls = violating_calls(history, results).into_iter();
    lines.extend(calls.map(|event| format!("    {}", describe(event))));
    if holding.len() + not_exercised.len() < results.len() {
        let last = &run.faults[run.faults.len().saturating_sub(FAULTS_SHOWN_MAX)..];
        let faults: Vec<String> = last.iter().map(|(at, fault)| format!("{at:.3} {fault}")).collect();
        for (title, text) in [
            ("faults", &faults.join(" · ")),
            ("replay", &run.again),
            ("shrink", &run.least),
            ("corpus", &run.keep),
        ] {
            if !text.is_empty() {
                lines.push(format!("  {title:<7} {text}"));
            }
        }
    }
    lines.join("\n") + "\n"
}

/// At most this many of the last faults are shown.
const FAULTS_SHOWN_MAX: usize = 12;

/// At most this many calls are shown.
const CALLS_SHOWN_MAX: usize = 24;

fn violating_calls<'a>(history: &'a History, results: &[CheckResult]) -> Vec<&'a Event> {
    let mut ids: BTreeSet<u32> = BTreeSet::new();
    for result in results {
        if let Verdict::Violated { operations, .. } = &result.verdict {
            ids.extend(operations);
        }
    }
    let events = ids.iter().filter_map(|id| history.events.get(*id as usize));
    events.take(CALLS_SHOWN_MAX).collect()
}

/// One call on one line.
#[must_use]
pub fn describe(event: &Event) -> String {
    let seconds = |ns: u64| format!("{:.6}", ns as f64 / 1e9);
    let begin = seconds(event.invoked.ns);
    let end = event.returned.map_or("pending".into(), |returned| seconds(returned.ns));
    let (id, client, node, stream) = (event.id, event.client, node_name(event.node), &event.stream);
    let (op, ending) = (describe_op(&event.op), describe_ending(&event.ending));
    format!("#{id} client {client} to {node} {begin}..{end} {stream} {op}: {ending}")
}

fn describe_op(op: &Op) -> String {
    match op {
        Op::Create(create) => format!("create{}", if create.closed { " closed" } else { "" }),
        Op::Append(append) => {
            let mut words = append
                .tag
                .map_or("close".into(), |tag| format!("append {tag} ({} bytes)", append.len));
            if append.close && append.tag.is_some() {
                words.push_str(" and close");
            }
            if let Some(producer) = &append.producer {
                words.push_str(&format!(" as {producer}"));
            }
            if let Some(seq) = &append.seq {
                words.push_str(&format!(" stream-seq {seq}"));
            }
            if let Some(etag) = &append.if_match {
                words.push_str(&format!(" if-match {etag}"));
            }
            words
        }
        Op::Fork(fork) => format!("fork {} as {}", fork.source, fork.tag),
        Op::Delete => "delete".into(),
        Op::Head => "head".into(),
        Op::Bucket(BucketOp::OfSoleUser(call)) => call.to_string(),
        Op::Bucket(BucketOp::Make) => "create bucket".into(),
        Op::Bucket(BucketOp::MakeKeeping(policy)) => format!("create bucket ({policy})"),
        Op::Bucket(BucketOp::Drop) => "delete bucket".into(),
        Op::Bucket(BucketOp::Count) => "count streams".into(),
        Op::Bucket(BucketOp::List { prefix, after, limit }) => {
            format!("list streams (prefix `{prefix}`, after `{after}`, limit {limit})")
        }
        Op::Publish(publish) => format!(
            "publish snapshot of {} records at {}",
            publish.content.count, publish.offset
        ),
        Op::Newest => "get newest snapshot".into(),
        Op::Trim { offset } => format!("trim before {offset}"),
        Op::Read(read) if read.bootstrap => format!("bootstrap{}", if read.local { " (local)" } else { "" }),
        Op::Read(read) => format!("read from {}{}", read.from, if read.local { " (local)" } else { "" }),
    }
}

fn describe_ending(ending: &Ending) -> String {
    let or = |text: &Option<String>| text.clone().unwrap_or("?".into());
    match ending {
        Ending::Open => "pending".into(),
        Ending::Unknown(why) => format!("indeterminate ({why})"),
        Ending::Refused(refusal) => format!("rejected: {refusal}"),
        Ending::Done(Answer::Own(reply)) => reply.to_string(),
        Ending::Done(
            Answer::Deleted | Answer::Published | Answer::Bucket(BucketAnswer::Made | BucketAnswer::Dropped),
        ) => "ok".into(),
        Ending::Done(Answer::Trimmed { earliest }) => format!("ok, earliest offset {earliest}"),
        Ending::Done(Answer::Newest { snapshot, .. }) => snapshot.as_ref().map_or("none".into(), |snapshot| {
            format!("{} records at {}", snapshot.content.count, snapshot.offset)
        }),
        Ending::Done(Answer::Bucket(BucketAnswer::Count(count))) => format!("{count} streams"),
        Ending::Done(Answer::Bucket(BucketAnswer::Listed { names, has_more, .. })) => {
            format!("[{}]{}", names.join(", "), if *has_more { ", more follow" } else { "" })
        }
        Ending::Done(Answer::Created { new, next, .. }) => {
            format!("{}, tail {}", if *new { "created" } else { "exists" }, or(next))
        }
        Ending::Done(Answer::Appended {
            stored: Stored::Before(seq),
            ..
        }) => format!("duplicate (seq {seq})"),
        Ending::Done(Answer::Appended { next, .. }) => format!("ok, tail {}", or(next)),
        Ending::Done(Answer::Head { next, closed, .. }) => {
            format!("tail {next}{}", if *closed { ", closed" } else { "" })
        }
        Ending::Done(Answer::Read(seen)) => {
            let last: Vec<String> = seen.tags.iter().rev().take(3).rev().map(ToString::to_string).collect();
            let dots = if seen.tags.len() > 3 { "… " } else { "" };
            let tail = if seen.up_to_date { ", up to date" } else { "" };
            let closed = if seen.closed { ", closed" } else { "" };
            let records = format!("{} records [{dots}{}]", seen.tags.len(), last.join(" "));
            format!("{records} up to {}{tail}{closed}", seen.next)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{history_builder::HistoryBuilder, property};
    use crate::verdict::check;

    #[test]
    fn a_property_that_no_call_concerned_is_reported_as_not_exercised() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).reads(&[1]);
        let history = run.history();
        let properties =
            ["offset-monotonicity", "fork-isolation", "delete-finality"].map(|name| property(name).unwrap());
        let text = to_text(&history, &check(&properties, &history), &RunInfo::default());
        assert!(text.contains("holds         offset-monotonicity\n"), "{text}");
        let not_exercised = "not exercised fork-isolation · delete-finality\n";
        assert!(text.contains(not_exercised), "{text}");
    }

    #[test]
    fn a_violation_is_shown_with_calls_faults_and_commands() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).stored(2).reads(&[1]);
        let history = run.history();
        let results = check(&[property("append-durability").unwrap()], &history);
        let run_info = RunInfo {
            faults: vec![(40.811, "isolate n2".into())],
            again: "cargo sim run leader-churn --seed 8114".into(),
            least: "cargo sim shrink leader-churn --seed 8114".into(),
            keep: "cargo sim keep leader-churn --seed 8114".into(),
        };
        let text = to_text(&history, &results, &run_info);
        for part in [
            "violated append-durability",
            "append c1.2",
            "40.811 isolate n2",
            "sim run leader-churn --seed 8114",
            "sim shrink",
            "sim keep",
        ] {
            assert!(text.contains(part), "{part} in\n{text}");
        }
        let json: serde_json::Value = serde_json::from_str(&to_json(&history, &results, &run_info)).unwrap();
        assert_eq!(json["results"][0]["verdict"], "violated");
        assert_eq!(json["results"][0]["property"], "append-durability");
        assert_eq!(json["operations"][0]["id"], 2);
    }
}
