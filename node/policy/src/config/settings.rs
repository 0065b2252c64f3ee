//! All settings: one table with the name, type, default, format, bounds, class and documentation of each.
//!
//! The file, the variables, the checks, `holdfast config check` and `docs/reference/configuration.md` follow from it. A line
//! `max_body: u64 = 32 * MIB, Size(KIB..=512 * MIB), Rolling;` defines the field `config.http.max_body` and the setting `http.max_body`,
//! which is written as `"32MiB"`. A default that needs a reason has it in its documentation.

use std::time::Duration;

use node_model::ids::NodeId;
use node_model::stream::{LOG_FORMAT, LOG_FORMAT_MIN};

use super::{
    BACKUP_RETENTION_MAX, BODY_MAX, Config, VERSION, VOTERS_DEFAULT,
    choices::{
        CacheScope, ClientCaExempt, ColdBackend, ExistingBackup, LogOutput, NodeRole, OnSnapshot, PlainConnections,
        ReadConsistency, S3Addressing, S3Encryption, WriteRouting,
    },
    format::{Boolean, List, Number, OneOf, Optional, Secret, Size, Text, Time},
    setting::{Class, Field, Section, Setting},
    unit::{GIB, KIB, MIB, TIB, days, hours, mins, ms, secs},
};

const NODE_ID_MAX: u64 = NodeId::MAX.0;

/// Defines a struct with defaults for each section, and the table `SETTINGS`.
macro_rules! settings {
    ($(
        $(#[doc = $about:literal])+
        $section:ident: $Section:ident {$(
            $(#[doc = $doc:literal])+
            $field:ident: $type:ty = $default:expr, $format:expr, $class:ident;
        )+}
    )+) => {
        $(
            $(#[doc = $about])+
            #[derive(Debug, Clone, PartialEq, Eq)]
            pub struct $Section {
                $($(#[doc = $doc])+ pub $field: $type,)+
            }

            impl Default for $Section {
                fn default() -> Self {
                    Self { $($field: $default,)+ }
                }
            }
        )+

        /// All settings, in the order in which they are printed.
        pub(super) const SETTINGS: &[Setting] = &[
            Setting {
                key: "version",
                class: Class::Local,
                #[cfg(test)]
                doc: &[],
                field: &Field {
                    get: |config| Some(&config.version),
                    get_mut: |config| &mut config.version,
                    format: Number(VERSION..=VERSION),
                },
            },
            $($(Setting {
                key: concat!(stringify!($section), ".", stringify!($field)),
                class: Class::$class,
                #[cfg(test)]
                doc: &[$($doc),+],
                field: &Field {
                    get: |config: &Config| Some(&Section::<$Section>::get(&config.$section)?.$field),
                    get_mut: |config: &mut Config| &mut Section::<$Section>::get_mut(&mut config.$section).$field,
                    format: $format,
                },
            },)+)+
        ];

        /// The sections with their documentation.
        #[cfg(test)]
        pub(super) const SECTIONS: &[(&str, &[&str])] = &[$((stringify!($section), &[$($about),+])),+];
    };
}

settings! {
    /// Identity, addresses and data directory of this node.
    server: Server {
        /// Node number, unique in the cluster. The number of a removed node can be reused with an empty data directory.
        node_id: NodeId = NodeId(1), Number(1..=NODE_ID_MAX), Local;
        /// Address and port for clients, peers and operators. Unless it is a loopback address, it requires access rules or
        /// `access.required = false`.
        listen: String = "127.0.0.1:4437".to_owned(), Text, Local;
        /// Host and port advertised to peers. Required with `cluster.routes`, unless peers can connect to `server.listen` as it is.
        advertise: Option<String> = None, Optional(Text), Local;
        /// Additional address and port to listen on, for example on a private network for peers and operators. If it is set and
        /// there are no access rules, admin requests are accepted only on this address.
        second_listen: Option<String> = None, Optional(Text), Local;
        /// Data directory.
        data_dir: String = "./data".to_owned(), Text, Local;
        /// Failure domain of this node, such as an availability zone or a rack: up to 64 letters, digits, dots, dashes and
        /// underscores. The voters of a group are placed in different zones. A node without a zone counts as a zone of its own.
        zone: Option<String> = None, Optional(Text), Local;
        /// "storage" holds voting replicas of some groups. "edge" holds none, and serves requests from the replicas of other
        /// nodes. "learner" holds a non-voting replica of every group.
        role: NodeRole = NodeRole::Storage,
            OneOf(&[("storage", NodeRole::Storage), ("edge", NodeRole::Edge), ("learner", NodeRole::Learner)]), Local;
        /// Graceful shutdown timeout, for transferring leadership, completing requests and a last backup. The default
        /// is below the 30 s after which many supervisors kill a process.
        drain: Duration = secs(10), Time(Duration::ZERO..=mins(10)), Local;
    }

    /// Cluster membership. Without this section, the node runs standalone.
    cluster: Cluster {
        /// Name of the cluster: up to 64 letters, digits, dots, dashes and underscores. Peers with a
        /// different name are rejected. Required.
        name: String = String::new(), Text, Same;
        /// Number of the bootstrap node. It creates the cluster only if all nodes agree on this value, and none knows of an
        /// existing cluster. Required.
        bootstrap_node_id: NodeId = NodeId(0), Number(1..=NODE_ID_MAX), Rolling;
        /// Seed addresses (host and port). They may include the node itself, so one list serves all nodes. The bootstrap node must list
        /// all other initial nodes, and waits for each of them. Every other node must list at least one other node. A single-node
        /// cluster without other routes rejects join requests.
        routes: Vec<String> = Vec::new(), List, Local;
        /// DNS name that resolves to all nodes. Before a bootstrap, each address must respond on the advertised port;
        /// an existing cluster is joined instead.
        headless_service_host: Option<String> = None, Optional(Text), Local;
        /// Number of Raft groups over which streams are sharded, 4 by default. It cannot be changed after bootstrap. Groups
        /// spread data and load over nodes and cores: a cluster can use at most `cluster.voters` storage nodes per group, and
        /// balances well with at least one group per node. More groups use more CPU per append.
        groups: Option<u32> = None, Optional(Number(1..=1024)), Same;
        /// Replication factor of a new cluster: 3, 5, 7 or 9 voters for each group. To change it in a running cluster, use
        /// `holdfast cluster set voters=N`.
        voters: u64 = VOTERS_DEFAULT as u64, Number(3..=9), Rolling;
        /// How long a node may be unreachable before its replicas are rebuilt on other nodes. Choose more than a reboot takes.
        /// 0s disables self-repair.
        repair_after: Duration = mins(10), Time(Duration::ZERO..=days(90)), Rolling;
        /// PEM file with the CA certificates that sign node certificates. Use a CA that signs no other certificates. Peers then
        /// use mutual TLS, and each presents its `tls.certificate`.
        ca: Option<String> = None, Optional(Text), Local;
        /// Alternative to `cluster.ca`: a secret of at least 32 characters, such as "$CLUSTER_SECRET". It
        /// encrypts and authenticates peer connections without certificates. A cluster with access control needs one of the two.
        secret: Option<String> = None, Optional(Secret), Same;
        /// A second secret that peers may use during a rotation.
        previous_secret: Option<String> = None, Optional(Secret), Local;
        /// Whether peers may connect without TLS: "refuse", or "accept" during a migration.
        plain: PlainConnections = PlainConnections::Refuse,
            OneOf(&[("refuse", PlainConnections::Refuse), ("accept", PlainConnections::Accept)]), Rolling;
    }

    /// TLS for clients. The files are reloaded when they change.
    tls: Tls {
        /// PEM file with the certificate of this node and its intermediate certificates. Clients then connect with `https://`.
        certificate: Option<String> = None, Optional(Text), Local;
        /// PEM file with the private key of `tls.certificate`.
        key: Option<String> = None, Optional(Text), Local;
        /// PEM file with the CA certificates that sign client certificates. Clients must then present one.
        client_ca: Option<String> = None, Optional(Text), Local;
        /// Endpoints that require no client certificate: "none", "probes" (`/healthz` and `/readyz/*`), or "admin" (also metrics
        /// and admin requests, subject to the access rules).
        client_ca_exempt: ClientCaExempt = ClientCaExempt::Probes,
            OneOf(&[("none", ClientCaExempt::None), ("probes", ClientCaExempt::Probes), ("admin", ClientCaExempt::Admin)]), Local;
        /// Whether clients may also connect without TLS: "refuse", or "accept" during a migration.
        plain: PlainConnections = PlainConnections::Refuse,
            OneOf(&[("refuse", PlainConnections::Refuse), ("accept", PlainConnections::Accept)]), Local;
    }

    /// Access control. A node is protected if `access.rules`, `access.jwt_keys` or `access.jwt_secret` is set.
    access: Access {
        /// TOML file with tokens and limits, the same on every node. `holdfast token create` adds tokens to it. It is reloaded
        /// when it changes.
        rules: Option<String> = None, Optional(Text), Local;
        /// With false, a node without rules is open: it serves every client, also data that was protected. By default such a
        /// node serves only its own machine, and with true it does not start.
        required: Option<bool> = None, Optional(Boolean), Rolling;
        /// Public keys that verify JSON Web Tokens: a file or an `https://` URL with a JWKS or PEM public keys. A URL is
        /// fetched again periodically, and when a token has an unknown key.
        jwt_keys: Option<String> = None, Optional(Text), Local;
        /// Expected value of the claim `iss`. Required with `access.jwt_keys` or `access.jwt_secret`.
        jwt_issuer: Option<String> = None, Optional(Text), Rolling;
        /// Expected value of the audience claim. Required with `access.jwt_keys` or `access.jwt_secret`.
        jwt_audience: Option<String> = None, Optional(Text), Rolling;
        /// Tolerated clock skew between the issuer and this node.
        jwt_leeway: Duration = mins(1), Time(Duration::ZERO..=mins(10)), Local;
        /// Shared secret of at least 32 bytes that verifies JSON Web Tokens signed with HS256, HS384 or HS512, such as
        /// "$JWT_SECRET".
        jwt_secret: Option<String> = None, Optional(Secret), Rolling;
        /// A second secret that is accepted during a rotation.
        jwt_previous_secret: Option<String> = None, Optional(Secret), Rolling;
        /// Claim that holds the audience. Amazon Cognito access tokens need "client_id".
        jwt_audience_claim: String = "aud".to_owned(), Text, Rolling;
        /// Claims that hold permissions, as a string or a list. A dot selects a nested claim. The first claim that holds a
        /// permission is used; an empty list disables scopes.
        jwt_scope_claims: Vec<String> = vec!["scope".to_owned(), "scp".to_owned()], List, Rolling;
        /// Prefix that marks a scope as a Holdfast permission, such as "holdfast:". Scopes without it are ignored.
        jwt_scope_prefix: Option<String> = None, Optional(Text), Rolling;
    }

    /// Limits and behaviour of the HTTP interface.
    http: Http {
        /// How long a long-poll waits for new data. The default is below the 60 s after which many proxies close idle
        /// connections.
        long_poll_timeout: Duration = secs(20), Time(ms(100)..=mins(5)), Local;
        /// Approximate duration of one SSE response. The client then reconnects, which lets caches serve the request.
        sse_lifetime: Duration = mins(1), Time(secs(1)..=hours(1)), Local;
        /// Interval of SSE keep-alive comments, which prevent proxies from closing idle connections.
        sse_heartbeat: Duration = secs(15), Time(ms(100)..=mins(5)), Local;
        /// Maximum number of concurrent long-polls and SSE responses. At the limit, a new one ends a stalled response, or one of
        /// a client that holds more; otherwise it is rejected with 503 `backpressure`.
        max_waiters: u64 = 100_000, Number(1..=10_000_000), Local;
        /// Maximum number of streams in one `/v1/follow` response. The default keeps an event id below 6 KiB, which proxies
        /// accept as a request header. Closed streams count, except under a prefix that is followed with `POST`.
        follow_streams: u64 = 256, Number(1..=1024), Rolling;
        /// Whether cursors also carry the next offset, so that a read can resume with `cursor` instead of `offset`, as
        /// with early versions of Ursula. It adds 42 digits to each cursor.
        offset_in_cursors: bool = false, Boolean, Rolling;
        /// Whether reads add `headers.offset`, the end of its append, to each State Protocol event, as the reference server does.
        /// Electric Agents requires it. The stored data does not change.
        state_offsets: bool = false, Boolean, Rolling;
        /// Further URL prefixes that serve the same streams and subscriptions as `/v1/stream`, such as "/v1/streams", "/db" or "/".
        stream_roots: Vec<String> = Vec::new(), List, Rolling;
        /// Whether `/{path}` is the stream `/v1/stream/{path}`, even with one segment, as in `PUT /my-stream`. A
        /// request for a bucket then needs `?resource=bucket`.
        streams_at_root: bool = false, Boolean, Rolling;
        /// Maximum body size of an append. Every replica holds the body in memory until it is on disk, and receives it in one
        /// message, so large bodies delay small ones.
        max_body: u64 = 32 * MIB, Size(KIB..=BODY_MAX), Rolling;
        /// Maximum total size of request bodies in memory. At the limit, a new write ends a stalled upload, or one of a client that
        /// holds more; otherwise it is rejected with 503 `backpressure`. Must be at least twice `http.max_body`, because parsing a
        /// JSON body needs twice its size.
        max_inflight: u64 = 256 * MIB, Size(MIB..=64 * GIB), Local;
        /// Maximum memory for unsent responses, listings, and the closed streams that `/v1/follow` tracks. At the limit, a read ends
        /// a stalled response, or one of a client that holds more. Otherwise it waits or gets 503 `backpressure`, and an SSE response
        /// is disconnected.
        max_read_memory: u64 = 512 * MIB, Size(8 * MIB..=64 * GIB), Local;
        /// Maximum nesting depth of a JSON body. Most parsers accept the default without configuration.
        json_max_depth: u64 = 128, Number(1..=100_000), Rolling;
        /// Maximum number of messages in one JSON body.
        json_max_messages: u64 = 100_000, Number(1..=100_000_000), Rolling;
        /// Maximum size of a message in a JSON stream, without insignificant whitespace.
        json_max_message: u64 = 32 * MIB, Size(1..=GIB), Rolling;
        /// Maximum size of a stream snapshot. It is written in parts, so this limits disk space rather than memory.
        max_snapshot: u64 = 128 * MIB, Size(KIB..=GIB), Rolling;
        /// Size of the parts in which a snapshot is written to the log, capped at `http.max_body`. An upload buffers two parts.
        /// Smaller parts have more overhead, but delay other appends in the group less.
        snapshot_part: u64 = MIB, Size(KIB..=16 * MIB), Local;
        /// Whether publishing a snapshot trims the stream up to it. Readers that continue from a trimmed offset get 410 and must
        /// restart from the snapshot, which not every client supports. `PUT /{bucket}/{stream}/retention/{offset}` trims a single
        /// stream.
        on_snapshot: OnSnapshot = OnSnapshot::Keep, OneOf(&[("keep", OnSnapshot::Keep), ("trim", OnSnapshot::Trim)]), Rolling;
        /// Maximum size of one catch-up response; the client continues from `Stream-Next-Offset`. Responses are streamed, so this
        /// limits the duration of a request rather than memory.
        max_read: u64 = 64 * MIB, Size(64 * KIB..=64 * GIB), Local;
        /// Maximum number of client connections. At the limit, a new connection closes an idle one, or one of a client that holds
        /// more. Otherwise it serves one probe, metrics or admin request, and other requests are rejected with 503 `backpressure`.
        /// The node raises its open file limit up to the hard limit, and lowers this setting if that is insufficient.
        max_connections: u64 = 10_000, Number(1..=1_000_000), Local;
        /// Maximum number of concurrent requests on one HTTP/2 connection, including live reads. The client queues additional
        /// requests.
        h2_max_streams: u64 = 1024, Number(1..=100_000), Local;
        /// HTTP/2 flow-control window of a request. The connection window is four times as large. An upload transfers at most one
        /// window per round trip. Buffered request data is limited to `http.max_inflight` across all connections.
        h2_window: u64 = 4 * MIB, Size(64 * KIB..=256 * MIB), Local;
        /// Timeout for the first bytes on a new connection.
        header_timeout: Duration = secs(10), Time(ms(100)..=mins(5)), Local;
        /// Keep-alive timeout, from the end of a response to the end of the next request's headers. The default exceeds the 60 s
        /// for which most clients and proxies keep idle connections, so that they close them first.
        idle_timeout: Duration = secs(75), Time(secs(1)..=hours(1)), Local;
        /// Timeout for stalled transfers. A stalled request body is rejected with 408, and a client that stops reading a response
        /// is disconnected.
        stall_timeout: Duration = secs(30), Time(ms(100)..=mins(10)), Local;
        /// Deadline for requests other than long-polls, from the last byte of the request to the first byte of the response. A
        /// request that exceeds it fails with 503, or with 504 if it is a write whose outcome is unknown. The default spans
        /// several elections, so that clients rarely notice one.
        request_deadline: Duration = secs(30), Time(ms(100)..=mins(10)), Local;
        /// Whether a follower forwards a write to the leader, or redirects the client with 307. Requests with an `Authorization`
        /// header are always forwarded, because browsers drop it on a cross-origin redirect.
        write_routing: WriteRouting = WriteRouting::Forward,
            OneOf(&[("forward", WriteRouting::Forward), ("redirect", WriteRouting::Redirect)]), Local;
        /// Default consistency of reads. "linearizable" returns everything acknowledged before the read began; "local" returns
        /// what this node has applied, which may be stale, and needs no quorum.
        read_consistency: ReadConsistency = ReadConsistency::Linearizable,
            OneOf(&[("linearizable", ReadConsistency::Linearizable), ("local", ReadConsistency::Local)]), Local;
        /// How long a producer must be idle before a stream with 65,536 producers may evict it for a new one. An append that is
        /// retried after that may be stored twice.
        producer_idle: Duration = days(7), Time(secs(1)..=days(365)), Rolling;
        /// Which caches may store reads. With "private", only the client's own does, and it revalidates each use. With "public",
        /// any cache may serve a read for a minute, also of a deleted stream. Responses to requests with a token are always private.
        cache: CacheScope = CacheScope::Private, OneOf(&[("public", CacheScope::Public), ("private", CacheScope::Private)]), Local;
        /// Allowed CORS origins: "*" for all, or a list such as "https://example.org", compared literally. An empty list disables
        /// cross-origin access. On a local node, "*" stands for the pages of its own machine.
        cors_origin: Vec<String> = vec!["*".to_owned()], List, Local;
    }

    /// Webhook and pull-wake subscriptions. Any node may deliver a webhook.
    subscriptions: Subscriptions {
        /// Loopback or private networks to which webhooks may be sent, in CIDR notation, such as "10.1.0.0/16". By default only
        /// public addresses are allowed. A URL with `http://` works only in these networks. Link-local and cloud metadata addresses
        /// are never allowed.
        webhook_networks: Vec<String> = Vec::new(), List, Rolling;
        /// URL at which webhook receivers reach the cluster, such as "https://streams.example.org". It is the base of
        /// `callback_url` and `jwks_url`. Default: the `Host` and `X-Forwarded-Proto` of the request that created the subscription;
        /// if that is the advertised address of a node that is now unreachable, the address of the delivering node.
        public_url: Option<String> = None, Optional(Text), Rolling;
        /// Maximum number of webhook requests in flight from this node. The node lowers it if its open file limit is insufficient.
        max_deliveries: u64 = 4096, Number(2..=1_000_000), Local;
        /// Maximum number of these requests to one host and port. Subscriptions that already have a wake in flight share half of
        /// each limit, so that a pool of slow handlers does not delay other subscriptions.
        max_deliveries_per_host: u64 = 2048, Number(2..=1_000_000), Local;
    }

    /// Removal of deleted data from disks and objects.
    erasure: Erasure {
        /// How often `holdfast cluster erase` runs automatically. 0s disables it.
        every: Duration = Duration::ZERO, Time(Duration::ZERO..=days(365)), Rolling;
    }

    /// Elections, replication and log compaction.
    raft: Raft {
        /// Heartbeat interval of an idle leader. A shorter interval allows faster failover, but its overhead grows with the
        /// number of groups.
        heartbeat: Duration = ms(500), Time(ms(10)..=secs(10)), Rolling;
        /// Minimum election timeout. A node also rejects vote requests for this long after it has heard from the leader. A
        /// crashed leader is replaced after about this time. Must be at least twice `raft.heartbeat`, to tolerate a lost
        /// heartbeat.
        election_min: Duration = secs(1), Time(ms(20)..=mins(1)), Rolling;
        /// Maximum election timeout. After the last message from the leader, a follower waits this long, plus a random timeout
        /// between `raft.election_min` and this value. An unreachable leader is replaced after about twice this time.
        election_max: Duration = ms(1500), Time(ms(30)..=mins(2)), Rolling;
        /// Leader lease: how long a leader serves reads after a quorum has confirmed its leadership. Must be at most half of
        /// `raft.election_min`, because clocks drift and a process may pause between request and response. A leader shortens it to
        /// half of the shortest `raft.election_min` of any member. 0s confirms every read with a quorum.
        lease: Duration = ms(500), Time(Duration::ZERO..=mins(1)), Rolling;
        /// Timeout of a request to a peer. For log entries and Raft snapshots, it is measured from the last progress
        /// of the connection.
        rpc_deadline: Duration = secs(2), Time(ms(10)..=mins(1)), Rolling;
        /// Maximum number of log entries in one message to a peer. With fewer than 16, a new leader needs up to 16 round trips
        /// before it can write.
        batch_entries: u64 = 256, Number(1..=10_000), Rolling;
        /// Maximum number of unacknowledged AppendEntries messages from one group to one peer. Higher values improve throughput
        /// on high-latency links; lower values produce larger batches.
        appends_in_flight: u64 = 4, Number(1..=64), Rolling;
        /// Number of log entries between Raft snapshots. The default keeps the log small and restarts short, at little cost.
        snapshot_entries: u64 = 50_000, Number(10..=10_000_000), Rolling;
        /// Log entries retained behind a Raft snapshot, so that a slightly lagging follower needs no snapshot. At most
        /// `raft.snapshot_entries`.
        keep_entries: u64 = 10_000, Number(0..=10_000_000), Rolling;
        /// Maximum size of deleted or tiered data, over all groups, that `raft.keep_entries` may retain in the journal, plus up
        /// to one segment. Less is retained while free space is low. Startup replays at least this much of the journal.
        keep_bytes: u64 = 16 * MIB, Size(0..=TIB), Rolling;
        /// Maximum journal size, over all groups, retained beyond `raft.keep_entries` for slow followers and for the backup. A
        /// follower that falls further behind gets a Raft snapshot. Choose a size that the disk can spare temporarily.
        hold_bytes: u64 = GIB, Size(0..=TIB), Rolling;
        /// Chunk size of Raft snapshot transfers. The sender and the receiver each buffer a chunk.
        snapshot_chunk: u64 = MIB, Size(4 * KIB..=16 * MIB), Rolling;
        /// Newest log format that this node reads. A format is written as soon as every member reads it, after which older
        /// binaries cannot rejoin. To keep a downgrade possible, start the new binary with the format of the old one, and remove
        /// the setting to finalize the upgrade.
        log_format: u64 = LOG_FORMAT as u64, Number(LOG_FORMAT_MIN as u64..=LOG_FORMAT as u64), Rolling;
    }

    /// The write-ahead log, which also stores stream data.
    journal: Journal {
        /// Size of a segment file. It is preallocated, and space is freed by whole segments. At least `http.max_body` plus 64KiB,
        /// because a record never spans segments.
        segment: u64 = 64 * MIB, Size(64 * KIB..=GIB), Local;
        /// Maximum bytes queued for the disk; further writers wait. At least `http.max_body` plus 64KiB.
        queue: u64 = 64 * MIB, Size(64 * KIB..=4 * GIB), Local;
        /// Free space below which appends get 507; reads, deletes and trims continue. It is capped at an eighth of the disk size.
        /// 0B disables it. The default leaves space for some segments and the index.
        reserve: u64 = 256 * MIB, Size(0..=TIB), Local;
        /// Bytes per second that the background scrubber reads from the index, the journal and a local object store. 0B disables it;
        /// `holdfast cluster scrub` still works.
        scrub_rate: u64 = 4 * MIB, Size(0..=TIB), Local;
        /// Idle time after which the short appends of a stream are rewritten contiguously, for faster reads and less
        /// disk space.
        join_after: Duration = secs(10), Time(ms(10)..=hours(1)), Local;
        /// Minimum number of consecutive short appends that are rewritten together.
        join_min: u64 = 16, Number(2..=1024), Local;
    }

    /// The RocksDB index of stream metadata and data locations.
    index: Index {
        /// How often the index is synced to disk. A restart replays the journal from the last sync.
        flush_interval: Duration = secs(5), Time(ms(100)..=mins(10)), Local;
        /// Size of the block cache.
        block_cache: u64 = 64 * MIB, Size(MIB..=256 * GIB), Local;
        /// Size of the memtable.
        write_buffer: u64 = 16 * MIB, Size(MIB..=4 * GIB), Local;
    }

    /// In-memory caches.
    cache: Cache {
        /// Size of the cache for the newest data of streams, shared by all readers at the tail.
        tail: u64 = 64 * MIB, Size(0..=256 * GIB), Local;
        /// Number of streams whose metadata is cached, about 400 bytes each. Other metadata is read from the index.
        streams: u64 = 20_000, Number(16..=100_000_000), Local;
        /// Size of each disk read for a reader. A slow reader holds at most two of them in memory. Up to 16 catch-up readers that keep up
        /// get four times this size, up to 1MiB, and hold at most three of those.
        read_piece: u64 = 256 * KIB, Size(4 * KIB..=16 * MIB), Local;
    }

    /// Tiering of cold data to an object store.
    cold: Cold {
        /// "none" keeps everything in the journal, "local" tiers to a directory in `server.data_dir`, "s3" to an S3 bucket.
        /// Without `[cluster]` the default is "local", which a cluster cannot use.
        backend: ColdBackend = ColdBackend::None,
            OneOf(&[("none", ColdBackend::None), ("local", ColdBackend::Local), ("s3", ColdBackend::S3)]), SameStore;
        /// Age at which data is tiered. If less than `cold.object` is due, tiering is deferred by half this age, or by twelve
        /// times `cold.every` if that is longer.
        hot_age: Duration = hours(1), Time(ms(100)..=days(90)), Rolling;
        /// Size of a stream's hot data above which it is tiered regardless of age.
        hot_stream: u64 = 64 * MIB, Size(KIB..=64 * GIB), Rolling;
        /// Size of a group's hot data above which the oldest data is tiered. The journal size is approximately this value times
        /// the number of replicas on the node.
        hot_group: u64 = GIB, Size(64 * KIB..=64 * TIB), Rolling;
        /// Size of a group's hot data above which appends are rejected with 503 until tiering catches up. Must be greater than
        /// `cold.hot_group`.
        hot_max: u64 = 8 * GIB, Size(64 * KIB..=64 * TIB), Rolling;
        /// How often a leader checks for data to tier.
        every: Duration = secs(5), Time(ms(50)..=hours(1)), Local;
        /// Target size of an object. An object holds data of many streams.
        object: u64 = 8 * MIB, Size(4 * KIB..=512 * MIB), Local;
        /// Appends and snapshot parts of at least this size are uploaded directly to the object store, and the log holds only a
        /// reference. 0B disables it.
        reference: u64 = 4 * MIB, Size(0..=512 * MIB), Local;
        /// How often a leader audits the object store and garbage-collects unreferenced objects.
        sweep_every: Duration = mins(10), Time(ms(100)..=days(7)), Local;
        /// How long an unreferenced object is kept for reads in flight and for lagging nodes. With "local", it is shortened to
        /// seconds while less than 30% of the disk is free.
        grace: Duration = hours(1), Time(ms(100)..=days(90)), Rolling;
        /// How often a leader backs up its group, with `cold.backend = "s3"`. A lost cluster can be restored to its last backup.
        /// 0s disables backups; nodes must agree only on that.
        record_every: Duration = secs(30), Time(Duration::ZERO..=hours(24)), SameSwitch;
        /// How long earlier times stay restorable. 0s keeps only the latest backup. The period is stored with the
        /// backup, and shrinks only if every node sets a shorter one. Default: the stored period, or else seven
        /// days.
        backup_retention: Option<Duration> = None, Optional(Time(Duration::ZERO..=BACKUP_RETENTION_MAX)), Rolling;
        /// What an empty bootstrap node does if the S3 bucket holds a backup of its cluster.
        existing_backup: ExistingBackup = ExistingBackup::Wait, OneOf(&[
            ("wait", ExistingBackup::Wait), ("restore", ExistingBackup::Restore), ("ignore", ExistingBackup::Ignore),
        ]), Local;
        /// Size of the memory cache for objects.
        cache: u64 = 64 * MIB, Size(0..=256 * GIB), Local;
        /// Size of the disk cache for objects, in the directory `cold-cache`. A restart empties it. 0B disables it.
        disk_cache: u64 = 0, Size(0..=64 * TIB), Local;
        /// Amount of a stream's adjacent data that a request fetches without read-ahead.
        block: u64 = MIB, Size(4 * KIB..=64 * MIB), Local;
        /// Number of blocks to prefetch for a sequential reader. Each request fetches half of them.
        read_ahead: u64 = 8, Number(0..=64), Local;
        /// How long a read of an object is retried.
        patience: Duration = secs(20), Time(ms(100)..=mins(10)), Local;
        /// Time after which a slow read is hedged with a second request.
        hedge_after: Duration = secs(1), Time(ms(10)..=mins(10)), Local;
    }

    /// The S3 bucket for `cold.backend = "s3"`. A string that begins with `$` refers to an environment variable; the node does
    /// not start if that variable is not set.
    s3: S3 {
        /// Name of an existing S3 bucket. Required with `cold.backend = "s3"`.
        bucket: Option<String> = None, Optional(Text), SameStore;
        /// Prefix of all object names. Clusters with different names can share an S3 bucket without one.
        prefix: Option<String> = None, Optional(Text), SameStore;
        /// Region, such as "eu-central-1". Default: that of the AWS environment.
        region: Option<String> = None, Optional(Text), Local;
        /// URL of an S3-compatible object store, such as "https://s3.example.org:9000".
        endpoint: Option<String> = None, Optional(Text), Local;
        /// Addressing style: "host" for virtual-hosted (bucket.host/key), or "path" (host/bucket/key), which most object stores
        /// other than AWS require.
        addressing: S3Addressing = S3Addressing::Host, OneOf(&[("host", S3Addressing::Host), ("path", S3Addressing::Path)]), Local;
        /// Access key id. Default: the default AWS credential chain (environment, profile, instance role).
        access_key_id: Option<String> = None, Optional(Text), Local;
        /// Secret access key, such as "$S3_SECRET".
        secret_access_key: Option<String> = None, Optional(Secret), Local;
        /// Session token of a temporary access key, such as "$S3_SESSION_TOKEN". It is read once, at startup: if credentials are
        /// rotated, use the default credential chain instead.
        session_token: Option<String> = None, Optional(Secret), Local;
        /// PEM file of certificates to trust instead of the system's.
        ca_file: Option<String> = None, Optional(Text), Local;
        /// Server-side encryption: "bucket" (the S3 bucket's default), "aes256" (SSE-S3), or "kms" (SSE-KMS, with `s3.kms_key`).
        encryption: S3Encryption = S3Encryption::Bucket,
            OneOf(&[("bucket", S3Encryption::Bucket), ("aes256", S3Encryption::Aes256), ("kms", S3Encryption::Kms)]), Local;
        /// Id or ARN of the key for "kms".
        kms_key: Option<String> = None, Optional(Text), Local;
        /// Part size of multipart uploads, which are used for objects of at least twice this size if a probe at startup shows
        /// that the store supports them correctly.
        part: u64 = 16 * MIB, Size(5 * MIB..=5 * GIB), Local;
        /// Timeout for the name lookup, the connection and the TLS handshake together.
        connect_timeout: Duration = secs(15), Time(ms(10)..=mins(10)), Local;
        /// Timeout of one attempt, until its response begins.
        attempt_timeout: Duration = secs(30), Time(ms(10)..=mins(10)), Local;
        /// Timeout of a request, including retries.
        operation_timeout: Duration = mins(2), Time(ms(10)..=hours(1)), Local;
        /// Maximum number of attempts of a request.
        attempts: u64 = 3, Number(1..=100), Local;
    }

    /// Request traces for an OpenTelemetry collector. A trace continues the client's `traceparent`, and has spans up to the sync
    /// of the journal.
    traces: Traces {
        /// URL of a collector that accepts OTLP over HTTP, such as "http://localhost:4318". Without it, tracing is off.
        endpoint: Option<String> = None, Optional(Text), Local;
        /// One in this many requests is sampled, unless the client has made the sampling decision.
        one_in: u64 = 1, Number(1..=1_000_000_000), Local;
    }

    /// Logging. The log is written to standard error.
    log: Log {
        /// Log level: "error", "warn", "info", "debug", "trace", or directives such as "info,node::replication=debug".
        filter: String = "info".to_owned(), Text, Local;
        /// Log format: "text", or "json" for one object per line.
        format: LogOutput = LogOutput::Text, OneOf(&[("text", LogOutput::Text), ("json", LogOutput::Json)]), Local;
    }
}
