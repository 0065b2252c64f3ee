//! The kinds of requests, and what each may cost.

use std::time::Duration;

use sim::cluster::Work;

/// Somewhat more than the mean delay of a packet, and the longest sync, in nanoseconds.
const HOP_NS: u64 = 440_000;
const SYNC_NS: u64 = 250_000;

/// The headers of a request and its response; the envelope of a message between nodes; that of a journal record. In bytes.
const HTTP_BYTES: u64 = 700;
const MESSAGE_BYTES: u64 = 60;
const RECORD_BYTES: u64 = 280;

/// The JSON around the body of an item, and its line in the response. In bytes.
const ITEM_BYTES: u64 = 200;

/// The line of JSON before the data of a page of `/v1/copy`. In bytes.
const PAGE_HEAD_BYTES: usize = 900;

/// The steps of the engine for a request, for a message, and for an entry on one replica.
const REQUEST_STEPS: u64 = 12;
const MESSAGE_STEPS: u64 = 4;
const ENTRY_STEPS: u64 = 18;

/// The reads of the index for an entry other than an append, on one replica. A deletion needs the most: its sweep reads
/// the garbage row before and after a scan without the lock.
const ENTRY_INDEX_READS: u64 = 6;

/// The most messages that a node sends to another in a second regardless of groups: pings, announcements and polls.
const PEER_MESSAGES: u64 = 5;

/// The most reads of the index for an idle replica in a second.
const IDLE_INDEX_READS: u64 = 20;

/// The most steps of the periodic tasks of a node in a second.
const NODE_STEPS: u64 = 60;

/// The length of a small and of a large body, and how many small ones the stream `read` has.
pub(super) const SMALL: usize = 100;
pub(super) const LARGE: usize = 16 << 10;
pub(super) const RECORDS: usize = 8;

/// A kind of request.
pub(super) struct Kind {
    /// The method and the target. `#` stands for a number that counts the attempts.
    pub(super) line: &'static str,
    pub(super) headers: &'static [(&'static str, &'static str)],
    /// The bytes of its body.
    pub(super) body: usize,
    /// If it is an import: the appends among which its body is divided.
    pub(super) appends: usize,
    /// If it is a batch: the streams among which its body is divided.
    pub(super) items: &'static [&'static str],
    /// The bytes of stream data in its response.
    pub(super) data: usize,
    /// A request that precedes each attempt.
    pub(super) after: Option<&'static str>,
    /// The log entries that it commits.
    pub(super) entries: u64,
    /// Whether followers learn of its commit only with the next heartbeat or entry.
    pub(super) withholds_commit: bool,
    /// The read indexes that it needs.
    pub(super) barriers: u64,
    /// The queries that it makes of a replica, which may be on another node.
    pub(super) queries: u64,
    /// Its lookups and scanned rows, besides those of its entries.
    pub(super) index_reads: u64,
    /// Its stream, if it needs only the group of that.
    pub(super) stream: Option<&'static str>,
}

const NOTHING: Kind = Kind {
    line: "",
    headers: &[],
    body: 0,
    appends: 0,
    items: &[],
    data: 0,
    after: None,
    entries: 0,
    withholds_commit: false,
    barriers: 0,
    queries: 0,
    index_reads: 0,
    stream: None,
};
const APPEND: Kind = Kind {
    line: "POST /v1/stream/cost-write",
    body: SMALL,
    entries: 1,
    withholds_commit: true,
    stream: Some("cost-write"),
    ..NOTHING
};
const LOOKUP: Kind = Kind {
    barriers: 1,
    queries: 1,
    stream: Some("cost-read"),
    ..NOTHING
};
const READ: Kind = Kind {
    data: RECORDS * SMALL,
    queries: 2,
    ..LOOKUP
};

/// In the order in which they are measured.
pub(super) const KINDS: &[Kind] = &[
    APPEND,
    Kind { body: LARGE, ..APPEND },
    Kind {
        headers: &[
            ("Producer-Id", "cost-#"),
            ("Producer-Epoch", "0"),
            ("Producer-Seq", "0"),
        ],
        index_reads: 7,
        ..APPEND
    },
    Kind {
        headers: &[("Stream-Seq", "#")],
        ..APPEND
    },
    Kind {
        line: "PATCH /v1/stream/cost-lease",
        stream: Some("cost-lease"),
        headers: &[("Stream-Retention-Bytes", "1000000")],
        body: 0,
        withholds_commit: false,
        barriers: 1,
        queries: 2,
        ..APPEND
    },
    Kind {
        line: "HEAD /v1/stream/cost-read",
        ..LOOKUP
    },
    Kind {
        line: "GET /v1/stream/cost-read?offset=now",
        ..LOOKUP
    },
    Kind {
        line: "GET /v1/stream/cost-read?offset=-1",
        ..READ
    },
    Kind {
        line: "GET /v1/stream/cost-read?offset=-1&consistency=local",
        barriers: 0,
        ..READ
    },
    Kind {
        line: "GET /v1/stream/cost-read?offset=-1&live=long-poll",
        ..READ
    },
    Kind {
        line: "GET /v1/stream/cost-read?tail=2",
        data: 2 * SMALL,
        queries: 5,
        index_reads: 10,
        ..READ
    },
    Kind {
        line: "GET /v1/stream/cost-read?since=2020-01-01T00:00:00Z",
        queries: 6,
        index_reads: 24,
        ..READ
    },
    Kind {
        line: "GET /v1/stream/cost-lease?offset=now",
        stream: Some("cost-lease"),
        ..LOOKUP
    },
    Kind {
        line: "PUT /v1/stream/cost-#",
        entries: 1,
        ..NOTHING
    },
    Kind {
        line: "DELETE /v1/stream/cost-#",
        after: Some("PUT /v1/stream/cost-#"),
        entries: 1,
        // On each of up to five replicas, an assertion checks that no chunk remains.
        index_reads: 5,
        ..NOTHING
    },
    Kind {
        line: "PUT /v1/stream/cost-#",
        headers: &[("Stream-Forked-From", "/v1/stream/cost-read")],
        entries: 4,
        barriers: 2,
        queries: 2,
        ..NOTHING
    },
    Kind {
        line: "PUT /v1/snapshot/cost-#?offset=0",
        after: Some("PUT /v1/stream/cost-#"),
        body: SMALL,
        entries: 3,
        barriers: 1,
        queries: 1,
        ..NOTHING
    },
    Kind {
        line: "PUT /cost-#",
        entries: 1,
        ..NOTHING
    },
    Kind {
        line: "GET /healthz",
        ..NOTHING
    },
    Kind {
        line: "GET /readyz/serving",
        ..NOTHING
    },
    Kind {
        line: "POST /v1/append",
        items: &["cost-write", "cost-other"],
        body: 2 * SMALL,
        entries: 2,
        stream: None,
        ..APPEND
    },
    Kind {
        line: "GET /v1/copy/cost-read?producers=",
        data: RECORDS * SMALL + PAGE_HEAD_BYTES,
        queries: 5,
        index_reads: 10,
        ..READ
    },
    Kind {
        line: "POST /v1/copy/cost-#",
        after: Some("PUT /v1/stream/cost-#"),
        body: RECORDS * SMALL,
        appends: RECORDS,
        entries: 1,
        barriers: 1,
        queries: 1,
        ..NOTHING
    },
];

/// How a request reaches its groups.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    /// The replicas of a group.
    pub(super) replicas: u64,
    /// Whether its node may not be the leader.
    pub(super) is_forwarded: bool,
    /// Whether its node may have no replica.
    pub(super) is_remote: bool,
    /// Whether followers have readers, as those of the roster do in a spread cluster. They are told of every commit at once.
    pub(super) has_readers: bool,
    /// Whether a leader confirms a read without its followers.
    pub(super) has_lease: bool,
}

/// How many parts a cost has.
pub(super) const PARTS: usize = 8;

/// The cost of a request, or its budget.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) latency_ns: u64,
    pub(super) work: Work,
}

impl Kind {
    pub(super) fn budget(&self, route: Route) -> Cost {
        let (followers, forwards) = (route.replicas - 1, u64::from(route.is_forwarded));
        let quorum_rounds = self.entries + self.barriers * u64::from(!route.has_lease);
        let calls = forwards * (self.entries + self.barriers) + u64::from(route.is_remote) * self.queries;
        // Each call and each round is a request and a response.
        let is_announced = !self.withholds_commit || route.has_readers;
        let commits = self.entries * u64::from(is_announced);
        // Each line of a batch is sent when its result is known.
        let items = self.items.len() as u64;
        let messages = 2 * (1 + calls + followers * (quorum_rounds + commits)) + items;
        let round_trips = 1 + calls + followers.min(1) * quorum_rounds;
        let syncs = route.replicas * self.entries;
        let (body, data) = (self.body as u64, self.data as u64);
        let copies = body * (1 + forwards + followers) + data * (1 + u64::from(route.is_remote));
        Cost {
            latency_ns: round_trips * 2 * HOP_NS + self.entries * SYNC_NS,
            work: Work {
                messages,
                network_bytes: copies + HTTP_BYTES + items * ITEM_BYTES + messages * MESSAGE_BYTES,
                syncs,
                written_bytes: route.replicas * body + syncs * RECORD_BYTES,
                read_bytes: 0,
                index_reads: self.index_reads + u64::from(!self.withholds_commit) * syncs * ENTRY_INDEX_READS,
                steps: REQUEST_STEPS * (1 + self.entries) + messages * MESSAGE_STEPS + syncs * ENTRY_STEPS,
            },
        }
    }
}

/// The budget of an idle cluster for so many heartbeat intervals, which last `time` together.
pub(super) fn idle_budget(nodes: u64, groups: u64, heartbeats: u64, time: Duration) -> Cost {
    let seconds = time.as_millis().div_ceil(1000) as u64;
    let messages = (nodes - 1) * (2 * (heartbeats + 1) * groups + nodes * seconds * PEER_MESSAGES);
    Cost {
        latency_ns: u64::MAX,
        work: Work {
            messages,
            network_bytes: messages * MESSAGE_BYTES,
            steps: (messages + 2 * (heartbeats + 1) * nodes * groups) * MESSAGE_STEPS + nodes * seconds * NODE_STEPS,
            index_reads: nodes * groups * seconds * IDLE_INDEX_READS,
            ..Work::default()
        },
    }
}

impl Cost {
    /// The work between two totals.
    pub(super) fn between(before: Work, after: Work, latency_ns: u64) -> Self {
        let work = Work {
            messages: after.messages - before.messages,
            network_bytes: after.network_bytes - before.network_bytes,
            syncs: after.syncs - before.syncs,
            written_bytes: after.written_bytes - before.written_bytes,
            read_bytes: after.read_bytes - before.read_bytes,
            index_reads: after.index_reads - before.index_reads,
            steps: after.steps - before.steps,
        };
        Self { latency_ns, work }
    }

    /// Its parts, each with its unit.
    pub(super) fn parts(&self) -> [(u64, &'static str); PARTS] {
        [
            (self.latency_ns / 1000, "microseconds"),
            (self.work.messages, "messages"),
            (self.work.network_bytes, "bytes on the network"),
            (self.work.syncs, "syncs"),
            (self.work.written_bytes, "bytes written to disks"),
            (self.work.read_bytes, "bytes read from disks"),
            (self.work.index_reads, "reads of indexes"),
            (self.work.steps, "steps of tasks"),
        ]
    }
}
