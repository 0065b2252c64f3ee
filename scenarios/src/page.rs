//! The report page of a run: nodes and clients over simulated time, the faults, and what failed. It opens in any browser.
#![expect(
    clippy::disallowed_methods,
    reason = "a page is a real file, written after the simulation"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use jepsen::timeline::{Bar, Line, Mark, Timeline};
use sim::cluster::{Level, Span, SpanKind};
use sim::fault::Fault;

use crate::finding::nanos;
use crate::parameters::Parameters;
use crate::run::Run;

/// The text report of a run. A failure gets a page, too.
#[must_use]
pub fn report(run: &Run) -> String {
    let text = run.report();
    let page = match (!run.passes()).then(|| write(run, None)) {
        None => String::new(),
        Some(Ok(path)) => format!("  report  {}\n", path.display()),
        Some(Err(error)) => format!("  cannot write the report page: {error}\n"),
    };
    format!("{}\n{text}{page}", run.describe_scenario())
}

/// The page as HTML, see [`jepsen::timeline`].
#[must_use]
pub fn render(run: &Run) -> String {
    let title = format!("{}, seed {}", run.name, run.seed);
    let mut timeline = Timeline::new(title, run.circumstances().again);
    let mut spans = run.spans.clone();
    spans.sort_by_key(|span| (span.node, span.what, span.from_ns));
    timeline.bars = spans.iter().map(bar).collect();
    timeline.marks = (0..run.faults.len()).map(|nth| mark(run, nth)).collect();
    timeline.wrong_ns = run.failed_at.map(nanos);
    timeline.lines = lines(&run.levels);
    timeline.clients = clients(&run.parameters);
    timeline.notes = run.describe_scenario();
    timeline.render(&run.history, &run.results)
}

/// The kind of each client. They are numbered in the order of their groups.
fn clients(parameters: &Parameters) -> BTreeMap<u32, String> {
    let each = parameters.clients.iter().flat_map(|group| {
        let name = group.0.kind.to_string();
        std::iter::repeat_n(name, group.0.clients as usize)
    });
    (1..).zip(each).collect()
}

/// The file in `target/reports` for the page of a seed.
#[must_use]
pub fn default_path(scenario: &str, seed: u64) -> PathBuf {
    // Tests run in the directory of their crate.
    let target = match std::env::var_os("CARGO_TARGET_DIR") {
        Some(named) => named.into(),
        None if Path::new("../Cargo.lock").exists() => "../target".into(),
        None => PathBuf::from("target"),
    };
    target.join("reports").join(format!("{scenario}-{seed}.html"))
}

/// Writes the page of a run to a file, if none is named into `target/reports`; returns where.
///
/// # Errors
/// When the file cannot be written.
pub fn write(run: &Run, out: Option<PathBuf>) -> io::Result<PathBuf> {
    let path = out.unwrap_or_else(|| default_path(run.name, run.seed));
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::write(&path, render(run))?;
    Ok(path)
}

/// A fault, and until when it lasted: what heals one of a kind heals it on all nodes, and the end of the fault phase heals all.
fn mark(run: &Run, nth: usize) -> Mark {
    let (after, fault) = &run.faults[nth];
    // The others that heal it follow at once.
    let healing = fault.healed_by().first().map(Fault::kind);
    let mut later = run.faults[nth + 1..].iter();
    let healed = later.find(|(_, fault)| Some(fault.kind()) == healing || *fault == Fault::Mend);
    let healed_at = healed.map_or(Duration::from_millis(run.parameters.fault_phase_ms), |(at, _)| *at);
    let words = fault.to_string();
    Mark {
        at_ns: nanos(run.faults_from + *after),
        until_ns: healing
            .is_some()
            .then(|| nanos(run.faults_from + healed_at.max(*after))),
        mends: fault.is_repair(),
        lanes: nodes_named(&words),
        words,
    }
}

/// Two lines for each node: the entries in its logs, and those applied.
fn lines(levels: &[Level]) -> Vec<Line> {
    let nodes: BTreeSet<u32> = levels.iter().map(|level| level.node).collect();
    let line = |node: &u32, words: &str, height: fn(&Level) -> u64| {
        let levels = levels.iter().filter(|level| level.node == *node);
        Line {
            lane: format!("n{node}"),
            words: format!("n{node} {words}"),
            points: levels.map(|level| (level.at_ns, height(level))).collect(),
        }
    };
    let logged = |node| line(node, "log entries", |level| level.logged);
    let applied = |node| line(node, "entries applied", |level| level.applied);
    nodes.iter().flat_map(|node| [logged(node), applied(node)]).collect()
}

fn bar(span: &Span) -> Bar {
    let (node, from_ns, to_ns) = (span.node, span.from_ns, span.to_ns);
    let (row, hue, words) = match span.what {
        SpanKind::Incarnation(incarnation) => (0, None, format!("n{node} is up, run {incarnation}")),
        SpanKind::Leads { group, term } => (
            group,
            Some(group),
            format!("n{node} leads group {group} in term {term}"),
        ),
    };
    let words = format!("{:.3}..{:.3} s  {words}", from_ns as f64 / 1e9, to_ns as f64 / 1e9);
    Bar {
        lane: format!("n{node}"),
        from_ns,
        to_ns,
        row,
        hue,
        words,
    }
}

/// The nodes in the written form of a fault: `n1`, `n2`.
fn nodes_named(words: &str) -> Vec<String> {
    let names = words.split(|c: char| !c.is_ascii_alphanumeric());
    let is_node = |name: &&str| {
        let number = name.strip_prefix('n').unwrap_or_default();
        !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
    };
    let nodes: BTreeSet<&str> = names.filter(is_node).collect();
    nodes.into_iter().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exploratory::by_name;
    use crate::runner::run;

    #[test]
    fn the_nodes_of_a_fault_are_found() {
        assert_eq!(nodes_named("one-way n1,n12 to n3"), ["n1", "n12", "n3"]);
        assert_eq!(nodes_named("cold-out"), [""; 0]);
        assert_eq!(nodes_named("slow-index-flush n3 by 3000ms"), ["n3"]);
    }

    #[test]
    fn a_page_shows_nodes_faults_and_calls() {
        let run = run(by_name("leader-churn", 7).expect("it is in the list"), 7, None);
        let page = render(&run);
        for words in [
            "n1 is up, run 1",
            " leads group 0 in term ",
            "client 1 to n",
            "fenced-producers",
            "n3 entries applied",
        ] {
            assert!(page.contains(words), "{words}");
        }
        assert!(!run.faults.is_empty());
        let marks: Vec<Mark> = (0..run.faults.len()).map(|nth| mark(&run, nth)).collect();
        for mark in &marks {
            let healing = marks.iter().filter(|mark| mark.until_ns.is_none());
            let next = healing.map(|mark| mark.at_ns).find(|at_ns| *at_ns >= mark.at_ns);
            let lasts = mark
                .until_ns
                .is_none_or(|until_ns| next.is_none_or(|next| until_ns >= next));
            assert!(lasts, "{mark:?}");
        }
        for (_, fault) in &run.faults {
            assert!(page.contains(&fault.to_string()), "{fault}");
        }
    }
}
