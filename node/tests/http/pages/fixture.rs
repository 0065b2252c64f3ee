//! A node whose clock the test sets, and a naive model of its streams.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::Response;
use net::{clock::Clock, rng::RngStream, rt};
use node::{
    config::{ColdBackend, Config},
    server::Environment,
    stream::{Append, Command, Create, Lifetime, Op, Outcome, Retention, StreamName, group_of},
};
use node_testkit::time::ManualClock;
use rand::RngExt as _;
use serde_json::{Value, json};

use crate::server::{Server, environment, header, single_node, within};

pub(crate) const JSON: &str = "application/json";
pub(crate) const BINARY: &str = "application/octet-stream";

/// 2026-07-01T00:00:00Z, at which the clock starts.
const START_MS: u64 = 1_782_864_000_000;

/// Data that is this old is tiered.
const HOT_AGE: Duration = Duration::from_secs(60);

/// The timestamp of a time on the test's clock, which counts milliseconds from its start.
pub(crate) fn timestamp(ms: u64) -> String {
    let (seconds, minutes, hours) = (ms / 1000 % 60, ms / 60_000 % 60, ms / 3_600_000);
    format!(
        "2026-07-{:02}T{:02}:{minutes:02}:{seconds:02}.{:03}Z",
        1 + hours / 24,
        hours % 24,
        ms % 1000
    )
}

/// A node with an object store.
pub(crate) struct Fixture {
    pub(crate) server: Server,
    clock: Arc<ManualClock>,
    config: Config,
    environment: Environment,
}

/// Runs a test against a node with this configuration.
pub(crate) fn with_fixture(change: impl FnOnce(&mut Config), test: impl AsyncFnOnce(&mut Fixture)) {
    with_new_fixture(change, async |fixture| {
        fixture.wait_for_times().await;
        test(fixture).await;
    });
}

/// Runs a test whose groups store no commit times until a request is sent: see [`Fixture::propose`].
pub(crate) fn with_untimed_fixture(test: impl AsyncFnOnce(&mut Fixture)) {
    // An idle group begins its history at a heartbeat.
    let slow = |config: &mut Config| {
        let raft = &mut config.raft;
        (raft.heartbeat, raft.election_min, raft.election_max) = [2, 8, 16].map(Duration::from_secs).into();
    };
    with_new_fixture(slow, test);
}

fn with_new_fixture(change: impl FnOnce(&mut Config), test: impl AsyncFnOnce(&mut Fixture)) {
    let mut config = single_node();
    config.cold.backend = ColdBackend::Local;
    config.cold.hot_age = HOT_AGE;
    config.cold.every = Duration::from_millis(50);
    change(&mut config);
    let clock = Arc::new(ManualClock::at(START_MS));
    let environment = Environment {
        clock: clock.clone(),
        ..environment()
    };
    within(async {
        let mut fixture = Fixture {
            server: Server::start(config.clone(), environment.clone()).await,
            clock,
            config,
            environment,
        };
        test(&mut fixture).await;
        fixture.server.node.shutdown(Duration::ZERO).await;
    });
}

/// What a stream must hold.
#[derive(Clone)]
pub(crate) struct Model {
    pub(crate) path: String,
    content_type: &'static str,
    /// The stored bytes, trimmed ones included.
    bytes: Vec<u8>,
    /// The start and commit time of each record that is not trimmed.
    pub(crate) records: Vec<(u64, Option<u64>)>,
}

impl Model {
    pub(crate) fn is_json(&self) -> bool {
        self.content_type == JSON
    }

    pub(crate) fn tail(&self) -> u64 {
        self.bytes.len() as u64
    }

    pub(crate) fn earliest(&self) -> u64 {
        self.boundary(0)
    }

    /// The start of a record, or the tail.
    pub(crate) fn boundary(&self, record: usize) -> u64 {
        self.records.get(record).map_or(self.tail(), |(start, _)| *start)
    }

    /// The start of the last `count` records before `end` that fit into `max_bytes`; at least one.
    pub(crate) fn page_start(&self, end: u64, count: usize, max_bytes: u64) -> u64 {
        let starts = self.records.iter().rev().map(|(start, _)| *start);
        let newest = starts.filter(|start| *start < end).take(count).enumerate();
        let fitting = newest.filter(|(at, start)| *at == 0 || end - start <= max_bytes);
        fitting.last().map_or(end, |(_, start)| start)
    }

    /// The start of the first record that was committed at this time or later, or the tail.
    pub(crate) fn start_since(&self, since_ms: u64) -> u64 {
        let first = self.records.iter().find(|(_, time_ms)| *time_ms >= Some(since_ms));
        first.map_or(self.tail(), |(start, _)| *start)
    }

    /// The body of a read of `start..end`.
    pub(crate) fn body(&self, start: u64, end: u64) -> Vec<u8> {
        let stored = &self.bytes[start as usize..end as usize];
        if !self.is_json() {
            return stored.to_vec();
        }
        let text = std::str::from_utf8(stored).expect("UTF-8");
        format!("[{}]", text.trim_end().replace('\n', ",")).into_bytes()
    }

    /// The envelopes of the messages in `start..end`.
    pub(crate) fn envelopes(&self, start: u64, end: u64) -> Value {
        let records = self.records.iter().enumerate();
        let records = records.filter(|(_, (offset, _))| (start..end).contains(offset));
        let envelopes = records.map(|(at, (offset, time_ms))| {
            let next = self.boundary(at + 1);
            let value: Value = serde_json::from_slice(&self.bytes[*offset as usize..next as usize]).expect("JSON");
            json!({
                "offset": format!("{offset:020}"),
                "next": format!("{next:020}"),
                "time": time_ms.map(timestamp),
                "value": value,
            })
        });
        envelopes.collect()
    }
}

/// The offset in a header.
pub(crate) fn offset(response: &Response<Bytes>, name: &str) -> u64 {
    let text = header(response.headers(), name);
    text.parse().unwrap_or_else(|_| panic!("{name}: {text:?}"))
}

impl Fixture {
    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now_ms() - START_MS
    }

    pub(crate) fn set_clock(&self, ms: u64) {
        self.clock.set(START_MS + ms);
    }

    pub(crate) fn advance_clock(&self, by_ms: u64) {
        self.set_clock(self.now_ms() + by_ms);
    }

    /// Proposes a command as an earlier release did: without options, and without starting the history of its group.
    pub(crate) async fn propose(&self, path: &str, op: Op, body: &[u8]) -> Outcome {
        let (groups, name) = (self.server.node.groups(), StreamName::flat(path).unwrap());
        let group = group_of(&name, groups.count());
        let command = Command::new(name, op, Bytes::copy_from_slice(body));
        loop {
            let deadline = rt::Instant::now() + Duration::from_secs(1);
            match groups.propose(group, command.clone(), deadline).await {
                Err(node::replication::ProposeError::NotLeader) => rt::sleep(Duration::from_millis(1)).await,
                outcome => return outcome.unwrap(),
            }
        }
    }

    /// As [`Fixture::create`], before the history has started.
    pub(crate) async fn create_untimed(&self, name: &str, content_type: &'static str) -> Model {
        let path = format!("chat/{name}");
        let create = Create {
            content_type: content_type.to_owned(),
            closed: false,
            if_match: None,
            lifetime: Lifetime::Forever,
            retention: Retention::default(),
            retention_default: Retention::default(),
            registry_index: 0,
        };
        self.propose(&path, Op::Create(create), b"").await;
        Model {
            path,
            content_type,
            bytes: Vec::new(),
            records: Vec::new(),
        }
    }

    /// As [`Fixture::append`], before the history has started.
    pub(crate) async fn append_untimed(&self, model: &mut Model, messages: &[&str]) {
        let start = model.bytes.len();
        for text in messages {
            model.records.push((model.tail(), None));
            model.bytes.extend(text.bytes().chain(model.is_json().then_some(b'\n')));
        }
        let append = Append {
            content_type: Some(model.content_type.to_owned()),
            close: false,
            producer: None,
            seq: None,
            if_match: None,
        };
        self.propose(&model.path, Op::Append(append), &model.bytes[start..])
            .await;
    }

    /// Waits until every group stores commit times.
    async fn wait_for_times(&self) {
        let groups = self.server.node.groups();
        while groups.ids().any(|group| groups.view(group).history().is_none()) {
            rt::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Restarts the node with its data, and with empty caches.
    pub(crate) async fn restart(&mut self, change: impl FnOnce(&mut Config)) {
        self.server.node.shutdown(Duration::ZERO).await;
        change(&mut self.config);
        self.server = Server::start(self.config.clone(), self.environment.clone()).await;
        self.wait_for_times().await;
    }

    /// Creates an empty stream in the bucket `chat`.
    pub(crate) async fn create(&self, name: &str, content_type: &'static str) -> Model {
        let path = format!("chat/{name}");
        let headers = [("content-type", content_type)];
        assert_eq!(self.server.call("PUT", &path, &headers, b"").await.status(), 201);
        Model {
            path,
            content_type,
            bytes: Vec::new(),
            records: Vec::new(),
        }
    }

    /// Appends the messages to a JSON stream at once, or their concatenation to any other.
    pub(crate) async fn append(&self, model: &mut Model, messages: &[impl AsRef<str>]) {
        let time_ms = Some(self.now_ms());
        let mut texts: Vec<String> = messages.iter().map(|message| message.as_ref().to_owned()).collect();
        let body = if model.is_json() {
            format!("[{}]", texts.join(","))
        } else {
            texts = vec![texts.concat()];
            texts.concat()
        };
        for text in texts {
            model.records.push((model.tail(), time_ms));
            model.bytes.extend(text.bytes().chain(model.is_json().then_some(b'\n')));
        }
        let headers = [("content-type", model.content_type)];
        let response = self.server.call("POST", &model.path, &headers, body.as_bytes()).await;
        assert_eq!(offset(&response, "stream-next-offset"), model.tail());
    }

    /// Forks a stream at an offset, which may be inside an append.
    pub(crate) async fn fork(&self, source: &Model, name: &str, at: u64) -> Model {
        let mut fork = source.clone();
        fork.path = format!("chat/{name}");
        fork.bytes.truncate(at as usize);
        fork.records.retain(|(start, _)| *start < at);
        let (from, at) = (format!("/v1/stream/{}", source.path), format!("{at:020}"));
        let headers = [("stream-forked-from", from.as_str()), ("stream-fork-offset", &at)];
        let response = self.server.call("PUT", &fork.path, &headers, b"").await;
        assert_eq!(response.status(), 201, "{:?}", response.body());
        fork
    }

    /// Trims a stream up to the start of a record.
    pub(crate) async fn trim(&self, model: &mut Model, below: u64) {
        for (resource, body) in [("snapshot", &b"state"[..]), ("retention", b"")] {
            let path = format!("/{}/{resource}/{below:020}", model.path);
            let response = self.server.call_at("PUT", &path, &[], body).await;
            assert_eq!(response.status(), 204, "{:?}", response.body());
        }
        model.records.retain(|(start, _)| *start >= below);
    }

    /// Lets an hour pass, and waits until all data is in the object store.
    pub(crate) async fn tier(&self) {
        self.advance_clock(60 * HOT_AGE.as_secs() * 1000);
        let groups = self.server.node.groups();
        while groups.ids().any(|group| groups.view(group).tier_sizes().hot_bytes > 0) {
            rt::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Reads a stream with this query; the response must be 200.
    pub(crate) async fn get(&self, model: &Model, query: &str) -> Response<Bytes> {
        let path = format!("{}?{query}", model.path);
        let response = self.server.call("GET", &path, &[], b"").await;
        assert_eq!(response.status(), 200, "{path}: {:?}", response.body());
        response
    }

    /// Checks that a query returns exactly the bytes `start..end`.
    pub(crate) async fn check(&self, model: &Model, query: &str, start: u64, end: u64) -> Response<Bytes> {
        let response = self.get(model, query).await;
        let names = ["stream-offset", "stream-next-offset", "stream-earliest-offset"];
        let offsets = names.map(|name| offset(&response, name));
        assert_eq!(offsets, [start, end, model.earliest()], "{}?{query}", model.path);
        assert!(response.body() == &model.body(start, end), "{}?{query}", model.path);
        response
    }

    /// The object store of the node.
    pub(crate) fn backend(&self) -> &dyn storage::cold::ColdStore {
        self.environment.cold.as_deref().expect("an object store")
    }

    /// The number of reads that the node has sent to the object store.
    pub(crate) async fn object_reads(&self) -> u64 {
        self.server.metric("holdfast_cold_gets_total").await
    }

    /// A stream with a history: a trimmed source, a fork of it, a trimmed fork of that fork, and a fork that inherits nothing of its
    /// direct source. Their data is in several objects and in the journal.
    pub(crate) async fn aged_streams(&self, content_type: &'static str, rng: &mut RngStream) -> Vec<Model> {
        let name = |name: &str| format!("{name}-{}", content_type.len());
        let mut source = self.create(&name("source"), content_type).await;
        self.grow(&mut source, rng).await;
        self.tier().await;
        self.grow(&mut source, rng).await;
        // In a stream of bytes, this is inside an append.
        let middle = |model: &Model| model.boundary(model.records.len() * 3 / 4) + u64::from(!model.is_json());
        let mut child = self.fork(&source, &name("child"), middle(&source)).await;
        self.grow(&mut child, rng).await;
        self.tier().await;
        self.grow(&mut child, rng).await;
        let mut grandchild = self.fork(&child, &name("grandchild"), middle(&child)).await;
        let mut early = self.fork(&child, &name("early"), child.boundary(5)).await;
        for model in [&mut source, &mut grandchild, &mut early] {
            self.grow(model, rng).await;
        }
        for (model, part) in [(&mut source, 2), (&mut grandchild, 8)] {
            let below = model.boundary(model.records.len() / part);
            self.trim(model, below).await;
        }
        vec![source, child, grandchild, early]
    }

    /// Appends records of very different sizes, one of which spans chunks. Some appends have the same time.
    async fn grow(&self, model: &mut Model, rng: &mut RngStream) {
        let long = rng.random_range(0..12);
        for append in 0..12 {
            let mut message = |len_max: usize| {
                format!(
                    "\"{}\"",
                    rng.random_range('a'..='z')
                        .to_string()
                        .repeat(rng.random_range(0..len_max))
                )
            };
            let mut messages: Vec<String> = [3, 3000, 30, 30]
                .into_iter()
                .take(1 + append % 4)
                .map(&mut message)
                .collect();
            if append == long {
                messages.insert(0, format!("\"{}\"", "x".repeat(270_000)));
            }
            self.advance_clock(rng.random_range(0..3));
            self.append(model, &messages).await;
        }
    }
}
