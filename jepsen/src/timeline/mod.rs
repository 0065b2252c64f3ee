//! Timeline of a run as a self-contained HTML page: calls, faults, violations and the calls they concern.
//!
//! Time runs from left to right. Each client has a lane with its calls, coloured by outcome. The caller adds lanes of its own (what nodes
//! did) and marks (faults). The page needs no other file and no network.
//! ```
//! use jepsen::history::{Answer, Ending, Op, Recorder};
//! use jepsen::timeline::Timeline;
//!
//! let recorder = Recorder::new(true);
//! let call = recorder.invoke(1, 0, &"log".into(), Op::Delete, 2_000_000);
//! recorder.end(call, Ending::Done(Answer::Deleted), 5_000_000);
//! let page = Timeline::new("a delete", "the command that replays it").render(&recorder.history(), &[]);
//! assert!(page.contains("delete"));
//! ```

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::exercised::is_exercised;
use crate::history::{Ending, Event, History};
use crate::linear::{Explanation, explanations};
use crate::report::describe;
use crate::verdict::CheckResult;

/// The page, with a placeholder for the data.
const PAGE: &str = include_str!("page.html");

const PLACEHOLDER: &str = "{{data}}";

/// A period in a lane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Bar {
    /// The lane. Lanes are shown in the order in which they are first named.
    pub lane: String,
    /// Nanoseconds of the run.
    pub from_ns: u64,
    /// Nanoseconds of the run.
    pub to_ns: u64,
    /// Bars of one lane that may overlap are drawn in rows.
    pub row: u32,
    /// Bars with the same hue have the same colour; `None`: a plain background.
    pub hue: Option<u32>,
    /// The text shown when the pointer is on it.
    pub words: String,
}

/// An event in some lanes, or in all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mark {
    /// Nanoseconds of the run.
    pub at_ns: u64,
    /// When its effect ended, in nanoseconds of the run; `None`: at once.
    pub until_ns: Option<u64>,
    /// Whether it heals a fault instead of injecting one.
    pub mends: bool,
    /// Names of lanes; empty: all.
    pub lanes: Vec<String>,
    /// A description.
    pub words: String,
}

/// A value over time, behind the bars of a lane. All lines of a page have the same scale.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Line {
    /// The lane.
    pub lane: String,
    /// What the value is.
    pub words: String,
    /// The value from each time on, in nanoseconds of the run.
    pub points: Vec<(u64, u64)>,
}

/// What the page shows besides the calls of clients.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Timeline {
    /// The title, which names the run.
    pub title: String,
    /// The command that replays it.
    pub again: String,
    /// Periods.
    pub bars: Vec<Bar>,
    /// Faults and their healing.
    pub marks: Vec<Mark>,
    /// Values over time.
    pub lines: Vec<Line>,
    /// What each client does, by its number.
    pub clients: BTreeMap<u32, String>,
    /// Further notes on the run.
    pub notes: String,
    /// The time of a violation that concerns no call, in nanoseconds of the run.
    pub wrong_ns: Option<u64>,
}

/// One call on the page.
#[derive(Serialize)]
struct CallBar {
    id: u32,
    client: u32,
    stream: String,
    from_ns: u64,
    /// `None`: it never returned.
    to_ns: Option<u64>,
    ending: &'static str,
    writes: bool,
    words: String,
    /// When it took effect, by the order that explains all answers of its stream, or the most of them.
    point_ns: Option<u64>,
    /// Whether that order ends before it, and it cannot come next.
    stuck: bool,
}

#[derive(Serialize)]
struct Data<'a> {
    #[serde(flatten)]
    timeline: &'a Timeline,
    end_ns: u64,
    recovery_ns: Option<u64>,
    results: &'a [CheckResult],
    not_exercised: Vec<&'a str>,
    streams: BTreeSet<&'a str>,
    calls: Vec<CallBar>,
}

impl Timeline {
    /// A page without lanes of its own.
    #[must_use]
    pub fn new(title: impl Into<String>, again: impl Into<String>) -> Self {
        Self {
            title: title.into(),
            again: again.into(),
            ..Self::default()
        }
    }

    /// Renders the page. Calls that violate a property are marked, and a button leads to the first one.
    ///
    /// # Panics
    /// Never: all data has a JSON form.
    #[must_use]
    pub fn render(&self, history: &History, results: &[CheckResult]) -> String {
        let end_ns = |event: &Event| event.returned.unwrap_or(event.invoked).ns;
        let ends = self
            .bars
            .iter()
            .map(|bar| bar.to_ns)
            .chain(history.all_events().map(end_ns));
        let recovery = history.calm_from.and_then(|order| {
            let calls = history.all_events().filter(|event| event.invoked.order >= order);
            calls.map(|event| event.invoked.ns).min()
        });
        let properties = results.iter().map(|result| result.property.as_str());
        let data = Data {
            timeline: self,
            end_ns: ends.max().unwrap_or(1),
            recovery_ns: recovery,
            results,
            not_exercised: properties.filter(|property| !is_exercised(property, history)).collect(),
            streams: history.all_events().map(|event| &*event.stream).collect(),
            calls: calls(history),
        };
        let data = serde_json::to_string(&data).expect("strings, numbers and lists have a JSON form");
        // Within a script element, only an end tag could end it.
        PAGE.replacen(PLACEHOLDER, &data.replace('<', "\\u003c"), 1)
    }
}

/// All calls, with their positions in the order found for their stream.
fn calls(history: &History) -> Vec<CallBar> {
    let mut calls: Vec<CallBar> = history.events.iter().map(call).collect();
    // Calls to forked streams are numbered from 0, too. No order and no result refers to them.
    let first = u32::try_from(calls.len()).unwrap_or(u32::MAX);
    calls.extend(history.forks.iter().map(|event| CallBar {
        id: first.saturating_add(event.id),
        ..call(event)
    }));
    let places: BTreeMap<u32, usize> = calls.iter().enumerate().map(|(at, call)| (call.id, at)).collect();
    for Explanation { stream, order, stuck } in explanations(history) {
        let (mut point_ns, explained) = (0, order.len());
        for (number, id) in (1..).zip(&order) {
            let call = &mut calls[places[id]];
            point_ns = call.from_ns.max(point_ns);
            call.point_ns = Some(point_ns);
            call.words += &format!("\n    position {number} of {explained} in the linearization of {stream}");
        }
        for id in &stuck {
            let call = &mut calls[places[id]];
            call.stuck = true;
            call.words += &format!("\n    cannot follow the longest linearizable prefix ({explained} requests)");
        }
    }
    calls
}

fn call(event: &Event) -> CallBar {
    CallBar {
        id: event.id,
        client: event.client,
        stream: event.stream.to_string(),
        from_ns: event.invoked.ns,
        to_ns: event.returned.map(|at| at.ns),
        ending: match event.ending {
            Ending::Open => "open",
            Ending::Done(_) => "done",
            Ending::Refused(_) => "refused",
            Ending::Unknown(_) => "unknown",
        },
        writes: event.writes(),
        words: describe(event),
        point_ns: None,
        stuck: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::HistoryBuilder;

    fn data(page: &str) -> serde_json::Value {
        let (_, rest) = page
            .split_once(r#"<script id="data" type="application/json">"#)
            .expect("the data");
        let (data, _) = rest.split_once("</script>").expect("its end");
        serde_json::from_str(data).expect("JSON")
    }

    #[test]
    fn a_page_has_every_call_and_needs_no_other_file() {
        let mut run = HistoryBuilder::new();
        run.create();
        let page = Timeline::new("title", "again").render(&run.history(), &[]);
        let data = data(&page);
        assert_eq!(data["calls"].as_array().map(Vec::len), Some(run.history().events.len()));
        assert_eq!(data["streams"][0], *run.history().streams()[0]);
        for outside in ["src=", "href=", "http://", "https://", "@import", "url("] {
            let namespace = "http://www.w3.org/2000/svg";
            assert!(!page.replace(namespace, "").contains(outside), "{outside}");
        }
    }

    #[test]
    fn calls_have_positions_until_none_can_come_next() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).reads(&[1]).stored(2).reads(&[1]);
        let calls = data(&Timeline::new("title", "again").render(&run.history(), &[]))["calls"].clone();
        let shown: Vec<(bool, bool)> = calls
            .as_array()
            .expect("a list")
            .iter()
            .map(|call| (call["point_ns"].is_u64(), call["stuck"] == true))
            .collect();
        assert_eq!(shown, [[(true, false); 4].as_slice(), &[(false, true)]].concat());
        for call in calls.as_array().into_iter().flatten().take(4) {
            let point = call["point_ns"].as_u64().expect("a time");
            let within = call["from_ns"].as_u64() <= Some(point) && Some(point) <= call["to_ns"].as_u64();
            assert!(within, "{call}");
        }
    }

    #[test]
    fn the_order_of_a_log_does_not_apply_to_forks() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1);
        let mut history = run.history();
        history.forks = history.events.clone();
        let calls = calls(&history);
        let (log, forks) = calls.split_at(2);
        assert!(log.iter().all(|call| call.point_ns.is_some()));
        assert!(forks.iter().all(|call| call.point_ns.is_none() && call.id >= 2));
    }

    #[test]
    fn text_that_looks_like_markup_is_escaped() {
        let hostile = "</script><script>alert(1)</script>";
        let mut timeline = Timeline::new(hostile, "again");
        timeline.marks.push(Mark {
            at_ns: 1,
            until_ns: None,
            mends: false,
            lanes: Vec::new(),
            words: hostile.into(),
        });
        let page = timeline.render(&HistoryBuilder::new().history(), &[]);
        assert!(!page.contains("alert(1)</script>"));
        assert_eq!(data(&page)["title"], hostile);
        assert_eq!(data(&page)["marks"][0]["words"], hostile);
    }
}
