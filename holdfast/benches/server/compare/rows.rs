//! The rows of the comparison.

use super::jetstream::Layout::{StreamEach, Subjects};
use super::jetstream::SyncInterval;
use super::system::System::{self, Electric, JetStream, Redis};
use super::system::Topology::{self, OneNode, ThreeNodes};
use super::waiting::LiveMode;
use super::workload::Workload::{self, Appends, CatchUp, FanOut, Jobs, Replay, Responses, Tokens, Waiting};

/// One workload, and the systems that Holdfast is compared with.
pub(super) struct Row {
    pub(super) name: &'static str,
    /// Plain text without markup characters.
    pub(super) title: &'static str,
    pub(super) topology: Topology,
    pub(super) workload: Workload,
    pub(super) peers: &'static [System],
}

const fn row(
    name: &'static str,
    title: &'static str,
    topology: Topology,
    workload: Workload,
    peers: &'static [System],
) -> Row {
    Row {
        name,
        title,
        topology,
        workload,
        peers,
    }
}

const REPLICATED: &[System] = &[
    JetStream(SyncInterval::Always, StreamEach),
    JetStream(SyncInterval::Always, Subjects),
    JetStream(SyncInterval::Default, StreamEach),
    JetStream(SyncInterval::Default, Subjects),
];

/// `sync_interval` has no effect on reads.
const REPLAYING: &[System] = &[Electric, Redis, JetStream(SyncInterval::Default, StreamEach)];

/// The rows of `docs/reference/performance.md`.
#[rustfmt::skip]
static PUBLISHED: [Row; 12] = [
    row("one", "CPU per append, one node", OneNode, Appends { connections: 32 }, &[Electric, Redis]),
    row("three", "CPU per append, three nodes", ThreeNodes { groups: 4 }, Appends { connections: 32 }, REPLICATED),
    row("responses", "CPU per replayed token, closed responses", OneNode, Responses, REPLAYING),
    row("replay", "CPU per replayed message, one stream", OneNode, Replay { streams: 1 }, REPLAYING),
    row("replay-interleaved", "CPU per replayed message, 100 streams", OneNode, Replay { streams: 100 }, REPLAYING),
    row("catch-up", "CPU per GiB of a catch-up read", OneNode, CatchUp { mib: 256 }, &[Electric]),
    row("tokens", "CPU per streamed token", OneNode, Tokens, &[Electric]),
    row("fan-out", "CPU per SSE event, 1,000 readers", OneNode, FanOut, &[Electric]),
    row("jobs", "CPU per empty job", OneNode, Jobs, &[Redis]),
    row("idle-follow", "Memory per idle reader of the client packages", OneNode, Waiting(LiveMode::Follow), &[]),
    row("idle-sse", "Memory per idle SSE reader", OneNode, Waiting(LiveMode::Sse), &[Electric]),
    row("long-poll", "Memory per waiting long-poll", OneNode, Waiting(LiveMode::LongPoll), &[Electric]),
];

/// Rows that run only if they are named.
#[rustfmt::skip]
static OPTIONAL: [Row; 6] = [
    row("three-4", "CPU per append, three nodes, 4 groups", ThreeNodes { groups: 4 }, Appends { connections: 32 }, &[Electric]),
    row("three-16", "CPU per append, three nodes, 16 groups", ThreeNodes { groups: 16 }, Appends { connections: 32 }, &[Electric]),
    row("three-64", "CPU per append, three nodes, 64 groups", ThreeNodes { groups: 64 }, Appends { connections: 32 }, &[Electric]),
    row("serial-one", "CPU per append, one connection, one node", OneNode, Appends { connections: 1 }, &[Electric]),
    row("serial-three", "CPU per append, one connection, three nodes", ThreeNodes { groups: 4 }, Appends { connections: 1 }, &[Electric]),
    // Below `cold.hot_stream`, so that all data is read from the journal.
    row("catch-up-hot", "CPU per GiB of a catch-up read of hot data", OneNode, CatchUp { mib: 48 }, &[Electric]),
];

/// The rows with these names, which are separated by commas. By default the published rows.
pub(super) fn select(names: Option<&str>) -> Vec<&'static Row> {
    let all = || PUBLISHED.iter().chain(&OPTIONAL);
    let find = |name: &str| {
        all().find(|row| row.name == name).unwrap_or_else(|| {
            let known: Vec<_> = all().map(|row| row.name).collect();
            panic!("unknown row {name:?} in ROWS; choose from {}", known.join(","))
        })
    };
    match names {
        Some(names) => names.split(',').map(find).collect(),
        None => PUBLISHED.iter().collect(),
    }
}
