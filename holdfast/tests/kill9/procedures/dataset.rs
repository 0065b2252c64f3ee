//! Aged data: streams that are tiered, trimmed, forked and deleted, and the check that every node serves all of them.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use serde::{Deserialize, Serialize};

use super::cluster::{Cluster, Node, groups};
use crate::process::{client, ensure, eventually};

/// The size of an append.
const APPEND_BYTES: usize = 2048;

/// Plain streams, enough for every group.
const PLAIN_STREAMS: usize = 8;

/// Messages of a JSON stream.
const MESSAGES: usize = 3;

/// The expected response to a GET.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Read {
    path: String,
    status: u16,
    /// Length and checksum of the body, if the status is 200.
    body: Option<(usize, u32)>,
    /// As first observed.
    etag: Option<String>,
    /// `Stream-Incarnation`, as first observed. The oldest golden datasets have none.
    #[serde(default)]
    token: Option<String>,
}

/// A JSON stream whose commit times must never change.
#[derive(Serialize, Deserialize)]
struct TimedStream {
    name: String,
    /// The time of each message, as first observed.
    times: Option<Vec<Option<String>>>,
}

/// What a cluster must serve. Bodies are computed from what was written, never taken from a node.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Dataset {
    reads: Vec<Read>,
    #[serde(default)]
    timed: Vec<TimedStream>,
    /// Tokens from before a restore or a forced recovery.
    #[serde(default)]
    stale_tokens: BTreeSet<String>,
}

/// Text that names its stream and its position in every line of 32 bytes, so that a test can find it in a journal.
pub(super) fn content(name: &str, length: usize) -> String {
    let lines = (0..length / 32).map(|line| format!("{name:.<25}{line:06}\n"));
    lines.collect()
}

/// Sends a request once. A relative `path` is in the bucket `shelf`: only streams in buckets can be trimmed.
pub(super) async fn send(
    node: &Node,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<Response<Bytes>, String> {
    let bucket = if path.starts_with('/') { "" } else { "/shelf/" };
    let uri = format!("http://{}{bucket}{path}", node.authority());
    let mut request = Request::builder().method(method).uri(uri.trim_end_matches('/'));
    let has_no_type = headers.iter().all(|(name, _)| *name != "content-type");
    let default = has_no_type.then_some(&("content-type", "text/plain"));
    for (name, value) in default.into_iter().chain(headers) {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::new(Bytes::from(body.to_owned()))).unwrap();
    let response = client().call(request, Duration::from_secs(20)).await;
    response.map_err(|error| format!("{method} {uri}: {error}"))
}

/// Repeats an idempotent write until it is acknowledged.
pub(super) async fn write(node: &Node, method: &str, path: &str, headers: &[(&str, &str)], body: &str) {
    eventually(&format!("{method} {path} succeeds"), async || {
        let response = send(node, method, path, headers, body).await?;
        let was_deleted = method == "DELETE" && matches!(response.status().as_u16(), 404 | 410);
        ensure(response.status().is_success() || was_deleted, format!("{response:?}"))
    })
    .await;
}

/// Appends as a producer, so that a retry is stored once.
async fn append(node: &Node, name: &str, sequence: usize, body: &str) {
    let sequence = sequence.to_string();
    let headers = [
        ("producer-id", "p"),
        ("producer-epoch", "0"),
        ("producer-seq", &sequence),
    ];
    write(node, "POST", name, &headers, body).await;
}

/// Creates a stream with this many appends, and returns its content.
async fn fill(node: &Node, name: &str, appends: usize) -> String {
    let text = content(name, appends * APPEND_BYTES);
    write(node, "PUT", name, &[], "").await;
    for sequence in 0..appends {
        append(node, name, sequence, &text[sequence * APPEND_BYTES..][..APPEND_BYTES]).await;
    }
    text
}

fn header(response: &Response<Bytes>, name: &str) -> Option<String> {
    Some(response.headers().get(name)?.to_str().unwrap().to_owned())
}

fn etag(response: &Response<Bytes>) -> Option<String> {
    header(response, "etag")
}

fn token(response: &Response<Bytes>) -> Option<String> {
    header(response, "stream-incarnation")
}

fn offset(bytes: usize) -> String {
    format!("{bytes:020}")
}

impl Dataset {
    /// Writes streams of every kind, and waits until every started node has purged the beginning of every log.
    pub(super) async fn aged(cluster: &Cluster) -> Self {
        let mut dataset = Self::default();
        dataset.extend(cluster.started().next().unwrap(), "aged").await;
        for node in cluster.started() {
            eventually("every log is purged", async || {
                let status = node.json("/cluster/status").await?;
                ensure(groups(&status).all(|group| group["purged"].is_object()), &status)
            })
            .await;
        }
        dataset.verify(cluster).await;
        dataset
    }

    /// Writes streams of every kind, with names that begin with `label`. With an object store, waits until data is tiered.
    pub(super) async fn extend(&mut self, node: &Node, label: &str) {
        eventually("the bucket exists", async || {
            let response = send(node, "PUT", "", &[], "").await?;
            ensure(matches!(response.status().as_u16(), 201 | 409), format!("{response:?}"))
        })
        .await;
        let name = |kind: &str| format!("{label}-{kind}");
        for stream in 0..PLAIN_STREAMS {
            let name = name(&stream.to_string());
            self.expect(&name, &fill(node, &name, 3).await);
        }
        let large = content(&name("large"), 20 << 10);
        write(node, "PUT", &name("large"), &[], "").await;
        append(node, &name("large"), 0, &large).await;
        self.expect(&name("large"), &large);
        let trimmed = fill(node, &name("trimmed"), 4).await;
        let source = fill(node, &name("source"), 3).await;
        fill(node, &name("deleted"), 3).await;
        fill(node, &name("recreated"), 3).await;
        self.timed.push(TimedStream::write(node, name("timed")).await);
        if node.has_object_store() {
            wait_until_tiered(node).await;
        }

        let cut = offset(APPEND_BYTES);
        let snapshot = format!("{}/snapshot/{cut}", name("trimmed"));
        write(node, "PUT", &snapshot, &[], "the state").await;
        write(node, "PUT", &format!("{}/retention/{cut}", name("trimmed")), &[], "").await;
        self.expect(&snapshot, "the state");
        self.expect(&format!("{}?offset={cut}", name("trimmed")), &trimmed[APPEND_BYTES..]);
        self.expect_status(&format!("{}?offset={}", name("trimmed"), offset(32)), 410);

        // The fork keeps the bytes of its deleted source.
        let from = format!("/shelf/{}", name("source"));
        let fork_offset = offset(2 * APPEND_BYTES);
        let headers = [("stream-forked-from", &*from), ("stream-fork-offset", &*fork_offset)];
        write(node, "PUT", &name("fork"), &headers, "").await;
        append(node, &name("fork"), 0, "its own").await;
        write(node, "DELETE", &name("source"), &[], "").await;
        self.expect(&name("fork"), &format!("{}its own", &source[..2 * APPEND_BYTES]));
        self.expect_status(&name("source"), 410);

        write(node, "DELETE", &name("deleted"), &[], "").await;
        self.expect_status(&name("deleted"), 404);
        write(node, "DELETE", &name("recreated"), &[], "").await;
        self.add(node, &name("recreated")).await;
    }

    /// Creates one small stream, which stays in the journal.
    pub(super) async fn add(&mut self, node: &Node, name: &str) {
        self.add_sized(node, name, 64).await;
    }

    /// Creates one stream of this length.
    pub(super) async fn add_sized(&mut self, node: &Node, name: &str, length: usize) {
        let text = content(name, length);
        write(node, "PUT", name, &[], &text).await;
        self.expect(name, &text);
    }

    fn expect(&mut self, path: &str, body: &str) {
        self.reads.push(Read {
            path: path.to_owned(),
            status: 200,
            body: Some((body.len(), crc32c::crc32c(body.as_bytes()))),
            etag: None,
            token: None,
        });
    }

    fn expect_status(&mut self, path: &str, status: u16) {
        self.reads.push(Read {
            path: path.to_owned(),
            status,
            body: None,
            etag: None,
            token: None,
        });
    }

    /// Checks that every started node serves every byte, with the same `ETag`, incarnation token and commit times as before.
    pub(super) async fn verify(&mut self, cluster: &Cluster) {
        for node in cluster.started() {
            self.verify_at(node).await;
        }
    }

    /// The same for one node. An unavailable node is asked again; a wrong response fails the test at once.
    async fn verify_at(&mut self, node: &Node) {
        for expected in &mut self.reads {
            let response = read(node, &expected.path, &[]).await;
            let (status, body) = (response.status().as_u16(), response.body());
            let observed = Read {
                path: expected.path.clone(),
                status,
                body: (status == 200).then(|| (body.len(), crc32c::crc32c(body))),
                etag: etag(&response),
                token: token(&response),
            };
            expected.token = expected.token.take().or_else(|| observed.token.clone());
            expected.etag = expected.etag.take().or_else(|| observed.etag.clone());
            assert_eq!(observed, *expected, "at {}", node.authority());
            let is_stale = observed.token.is_some_and(|token| self.stale_tokens.contains(&token));
            assert!(!is_stale, "{expected:?} has kept its token at {}", node.authority());
        }
        for stream in &mut self.timed {
            stream.verify_at(node).await;
        }
    }

    /// After a restore or a forced recovery: accepts new tags and requires new tokens, on which all nodes must agree again.
    pub(super) fn forget_etags(&mut self) {
        for read in &mut self.reads {
            read.etag = None;
            self.stale_tokens.extend(read.token.take());
        }
    }
}

impl TimedStream {
    async fn write(node: &Node, name: String) -> Self {
        let json = ("content-type", "application/json");
        write(node, "PUT", &name, &[json], "").await;
        for sequence in 0..MESSAGES {
            let sequence = sequence.to_string();
            let producer = [("producer-id", "p"), ("producer-epoch", "0")];
            let headers = [&producer[..], &[json, ("producer-seq", &sequence)]].concat();
            write(
                node,
                "POST",
                &name,
                &headers,
                &format!("\"{sequence:.<APPEND_BYTES$}\""),
            )
            .await;
        }
        Self { name, times: None }
    }

    async fn verify_at(&mut self, node: &Node) {
        let response = read(node, &format!("{}?envelope=true", self.name), &[]).await;
        let messages: Vec<serde_json::Value> = serde_json::from_slice(response.body()).unwrap();
        assert_eq!(messages.len(), MESSAGES, "{response:?}");
        let time = |message: &serde_json::Value| message["time"].as_str().map(str::to_owned);
        let times: Vec<_> = messages.iter().map(time).collect();
        assert!(times.iter().all(Option::is_some), "{times:?}");
        let expected = self.times.get_or_insert_with(|| times.clone());
        assert_eq!(times, *expected, "{} at {}", self.name, node.authority());
    }
}

/// An append that was acknowledged and read, and that a restore or a forced recovery then loses.
pub(super) struct LostAppend {
    stream: String,
    etag: String,
    token: String,
}

impl LostAppend {
    /// Appends to an empty stream that will survive.
    pub(super) async fn write(node: &Node, stream: &str) -> Self {
        append(node, stream, 0, "lost").await;
        let response = read(node, stream, &[]).await;
        assert_eq!(response.body(), "lost");
        Self {
            stream: stream.to_owned(),
            etag: etag(&response).expect("an ETag"),
            token: token(&response).expect("a token"),
        }
    }

    /// Writes other bytes at the same offsets, and checks that no node confirms a cached copy of the lost ones, or accepts their token.
    pub(super) async fn check_etag_is_stale(&self, cluster: &Cluster) {
        append(cluster.started().next().unwrap(), &self.stream, 0, "anew").await;
        for node in cluster.started() {
            let response = read(node, &self.stream, &[("if-none-match", &self.etag)]).await;
            assert_eq!(response.status(), 200, "{} at {}", self.etag, node.authority());
            assert_eq!(response.body(), "anew");
            let current = etag(&response).expect("an ETag");
            let revalidated = read(node, &self.stream, &[("if-none-match", &current)]).await;
            assert_eq!(revalidated.status(), 304);

            // The leader's state machine checks the token of a write. This one is a duplicate, so it stores nothing.
            for (token, status) in [(&self.token, 412), (&token(&response).expect("a token"), 204)] {
                let producer = [("producer-id", "p"), ("producer-epoch", "0"), ("producer-seq", "0")];
                let headers = [&producer[..], &[("stream-incarnation", token)]].concat();
                let response = respond(node, "POST", &self.stream, &headers, "anew").await;
                assert_eq!(response.status(), status, "{token} at {}", node.authority());
            }
        }
    }
}

/// Repeats a GET while the node is unavailable.
async fn read(node: &Node, path: &str, headers: &[(&str, &str)]) -> Response<Bytes> {
    respond(node, "GET", path, headers, "").await
}

/// Repeats an idempotent request while the node is unavailable.
async fn respond(node: &Node, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Response<Bytes> {
    eventually(&format!("{} serves {path}", node.authority()), async || {
        let response = send(node, method, path, headers, body).await?;
        ensure(!response.status().is_server_error(), format!("{response:?}")).map(|()| response)
    })
    .await
}

/// Waits until most bytes are in the object store.
pub(super) async fn wait_until_tiered(node: &Node) {
    eventually("data is tiered", async || {
        let stats = node.json("/cluster/hot-cold-stats").await?;
        let bytes = |kind: &str| stats["total"][kind].as_u64().unwrap();
        ensure(bytes("cold_bytes") > 2 * bytes("hot_bytes"), &stats)
    })
    .await;
}
