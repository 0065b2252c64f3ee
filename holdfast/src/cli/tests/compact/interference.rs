//! Fault injection: every kind of interference before every request of `compact --trim`.
//!
//! The invariant: a reader that starts at `offset=snapshot` gets the state of all events that were appended to the incarnation.

use std::{collections::BTreeMap, sync::Arc};

use node::config::Config;
use serde_json::Value;

use super::{Stream, delete, write};
use crate::cli::{
    client::{is_true, next_offset},
    tests::{
        Finished, TestServer,
        proxy::{Delivery, run_intercepted},
        with_configured_server,
    },
};

/// The requests of an undisturbed compaction.
const REQUESTS: [&str; 6] = [
    "HEAD /v1/stream/",
    "GET /v1/snapshot/",
    "GET /v1/stream/",
    "GET /v1/stream/",
    "PUT /v1/snapshot/",
    "PUT /v1/retention/",
];
const PUBLISH: usize = 4;
const TRIM: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interference {
    Append,
    /// A second compactor, with the same tail.
    Compact,
    /// A second compactor, with a later tail.
    AppendAndCompact,
    /// The new stream has the same offsets and a snapshot at the same place, so that only its incarnation distinguishes it.
    Recreate,
    Delete,
    Retention,
    Response(Delivery),
}

/// A stream, and the events of its incarnation.
struct Trial<'a> {
    stream: Stream<'a>,
    history: Vec<Value>,
}

impl<'a> Trial<'a> {
    /// A stream with a snapshot, and two pages of events after it.
    async fn create(server: &'a TestServer, name: &str, filler: &str) -> Self {
        let stream = Stream::create(server, name).await;
        let history = Vec::new();
        let mut trial = Self { stream, history };
        trial.append(&[write("kept", filler), write("deleted", filler)]).await;
        trial.stream.compact("--trim").await;
        let large = filler.repeat(40_000);
        let events = [
            write("a", large.as_str()),
            delete("deleted"),
            write("b", large),
            write("a", filler),
        ];
        trial.append(&events).await;
        trial
    }

    async fn append(&mut self, events: &[Value]) {
        self.stream.append(events).await;
        self.history.extend_from_slice(events);
    }

    async fn interfere(&mut self, interference: Interference) -> Delivery {
        use Interference::*;
        if matches!(interference, Append | AppendAndCompact) {
            self.append(&[write("late", 1), delete("b")]).await;
        }
        match interference {
            Append => {}
            Compact | AppendAndCompact => drop(self.stream.compact("--trim").await),
            Recreate => {
                self.stream.run("rm", "").await;
                *self = Self::create(self.stream.server, &self.stream.name, "y").await;
            }
            Delete => drop(self.stream.run("rm", "").await),
            Retention => {
                self.append(&[write("expired", 1)]).await;
                self.stream.expire().await;
            }
            Response(delivery) => return delivery,
        }
        Delivery::Whole
    }

    /// Compacts, with the interference before request `at`. `edit` changes the head of each request.
    async fn compact(&mut self, interference: Interference, at: usize, edit: fn(&mut String)) -> Finished {
        let line = format!("compact {} --trim", self.stream.name);
        let mut has_interfered = false;
        let finished = run_intercepted(self.stream.server, &line, async |number, head: &mut String| {
            assert!(number > at || head.starts_with(REQUESTS[number]), "{number}: {head}");
            edit(head);
            if number != at {
                return Delivery::Whole;
            }
            has_interfered = true;
            self.interfere(interference).await
        })
        .await;
        assert!(has_interfered, "{}", finished.err);
        finished
    }

    async fn preserves_state(&self) -> bool {
        let (mut events, mut offset) = (Vec::new(), "snapshot".to_owned());
        loop {
            let page = self.stream.read(&offset).await.unwrap();
            events.extend(serde_json::from_slice::<Vec<Value>>(page.body()).unwrap());
            offset = next_offset(page.headers()).unwrap();
            if is_true(page.headers(), "stream-up-to-date") {
                return materialize(&events) == materialize(&self.history);
            }
        }
    }
}

fn materialize(events: &[Value]) -> BTreeMap<&str, &Value> {
    let mut state = BTreeMap::new();
    for event in events {
        let key = event["key"].as_str().unwrap();
        match event.get("value") {
            Some(value) => state.insert(key, value),
            None => state.remove(key),
        };
    }
    state
}

fn with_small_pages(test: impl AsyncFnOnce(&mut TestServer)) {
    let configure = |config: &mut Config| config.http.max_read = 64 << 10;
    with_configured_server(Arc::default(), configure, test);
}

/// Runs one trial per request from `first` on, and passes its result to `check`.
fn before_each_request(interference: Interference, first: usize, check: impl AsyncFn(&Trial<'_>, usize, Finished)) {
    with_small_pages(async |server| {
        for at in first..REQUESTS.len() {
            let mut trial = Trial::create(server, &format!("{at}"), "x").await;
            let finished = trial.compact(interference, at, |_| {}).await;
            check(&trial, at, finished).await;
        }
    });
}

#[test]
fn appends_and_lost_responses_do_not_disturb_a_compaction() {
    let responses = [Delivery::Lost, Delivery::Truncated].map(Interference::Response);
    for interference in responses.into_iter().chain([Interference::Append]) {
        before_each_request(interference, 1, async |trial, at, finished| {
            let context = format!("{interference:?} at {at}: {}", finished.err);
            assert!(
                finished.code == 0 && finished.err.contains("published a snapshot"),
                "{context}"
            );
            assert!(trial.preserves_state().await, "{context}");
            let info = trial.stream.info().await;
            assert_eq!(info["earliest_offset"], info["snapshot_offset"], "{context}");
            let has_later_events = interference == Interference::Append;
            assert_eq!(
                info["snapshot_offset"] != info["next_offset"],
                has_later_events,
                "{context}"
            );
        });
    }
}

#[test]
fn a_compaction_yields_to_a_second_one() {
    for interference in [Interference::Compact, Interference::AppendAndCompact] {
        before_each_request(interference, 1, async |trial, at, finished| {
            let context = format!("{interference:?} at {at}: {}", finished.err);
            // Publishing the same snapshot again succeeds.
            let has_published = at == TRIM || (at == PUBLISH && interference == Interference::Compact);
            let expected = if has_published { "compacted " } else { "unchanged " };
            assert!(finished.code == 0 && finished.err.starts_with(expected), "{context}");
            assert!(trial.preserves_state().await, "{context}");
            let info = trial.stream.info().await;
            assert_eq!(info["earliest_offset"], info["next_offset"], "{context}");
        });
    }
}

#[test]
fn a_recreated_stream_is_left_unchanged() {
    before_each_request(Interference::Recreate, 1, async |trial, at, finished| {
        let context = format!("at {at}: {}", finished.err);
        assert!(trial.preserves_state().await, "{context}");
        assert!(
            finished.code == 1 && finished.err.contains("incarnation_mismatch"),
            "{context}"
        );
        assert_eq!(finished.err.contains("published a snapshot"), at == TRIM, "{context}");
    });
}

#[test]
fn a_deleted_stream_stays_deleted() {
    before_each_request(Interference::Delete, 0, async |trial, at, finished| {
        let context = format!("at {at}: {}", finished.err);
        assert!(
            finished.code == 1 && finished.err.contains("stream_not_found"),
            "{context}"
        );
        assert!(trial.stream.read("-1").await.unwrap_err().is_not_found(), "{context}");
    });
}

#[test]
fn no_snapshot_conceals_events_that_retention_has_deleted() {
    before_each_request(Interference::Retention, 0, async |trial, at, finished| {
        let context = format!("at {at}: {}", finished.err);
        assert_eq!(trial.stream.info().await["snapshot_offset"], Value::Null, "{context}");
        assert!(
            finished.code == 1 && finished.err.contains("no snapshot covers them"),
            "{context}"
        );
    });
}

#[test]
fn a_rejection_after_a_lost_response_has_an_unknown_outcome() {
    with_small_pages(async |server| {
        let mut trial = Trial::create(server, "a", "x").await;
        let finished = run_intercepted(
            server,
            "compact a --trim",
            async |number, _: &mut String| match number {
                PUBLISH => Delivery::Lost,
                TRIM => trial.interfere(Interference::Recreate).await,
                _ => Delivery::Whole,
            },
        )
        .await;
        assert_eq!(finished.code, 3, "{}", finished.err);
        assert!(trial.preserves_state().await);
    });
}

/// The seeded bug: a compactor that writes without the precondition.
#[test]
fn the_invariant_detects_a_missing_precondition() {
    with_small_pages(async |server| {
        let mut trial = Trial::create(server, "a", "x").await;
        let remove_precondition = |head: &mut String| *head = head.replace("stream-incarnation:", "ignored:");
        let finished = trial
            .compact(Interference::Recreate, PUBLISH, remove_precondition)
            .await;
        assert_eq!(finished.code, 0, "{}", finished.err);
        assert!(!trial.preserves_state().await);
    });
}
