//! Data directories of earlier versions: they must open, and every stream must answer as before.
//!
//! Each folder of `holdfast/golden/` has a data directory, and requests with the answers of the version that wrote it. Before a
//! format changes, add one with `cargo test -p holdfast --test binary -- --ignored`. Existing ones stay. Their other
//! subdirectories belong to `kill9/procedures/golden.rs`.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use net::{
    rt,
    serve::{Client, ClientOptions},
};
use node_testkit::server::positions;
use serde::{Deserialize, Serialize};

use crate::{Running, run, stderr_of};

/// The file with requests and answers, next to the data.
const ANSWERS: &str = "answers.json";

/// The headers that are compared.
const HEADERS: [&str; 7] = [
    "content-type",
    "etag",
    "producer-epoch",
    "producer-seq",
    "stream-closed",
    "stream-next-offset",
    "stream-snapshot-offset",
];

/// The headers that are compared if the version that wrote the directory sent them.
const NEWER_HEADERS: [&str; 6] = [
    "stream-close-reason",
    "stream-idle-timeout",
    "stream-incarnation",
    "stream-mode",
    "stream-retention-age",
    "stream-retention-bytes",
];

/// Method, path, headers and body of a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct TestRequest(String, String, BTreeMap<String, String>, String);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct TestResponse {
    status: u16,
    headers: BTreeMap<String, String>,
    body: String,
}

/// Requests with their answers.
#[derive(Serialize, Deserialize)]
struct Exchanges(Vec<(TestRequest, TestResponse)>);

fn golden() -> PathBuf {
    // The value at run time comes first: checkouts may share a target directory, and a new directory belongs in this
    // one.
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&package).join("golden")
}

fn request(line: &str) -> TestRequest {
    // METHOD PATH [HEADER:VALUE…] = BODY
    let (head, body) = line.split_once(" = ").unwrap_or((line, ""));
    let mut words = head.split_whitespace().map(str::to_owned);
    let (method, path) = words.next().zip(words.next()).expect("a method and a path");
    let headers = words.map(|word| {
        let (name, value) = word.split_once(':').expect("a header");
        (name.to_owned(), value.to_owned())
    });
    TestRequest(method, path, headers.collect(), body.to_owned())
}

async fn send(client: &Client, server: &Running, request: &TestRequest) -> TestResponse {
    let TestRequest(method, path, headers, body) = request;
    let mut request = Request::builder()
        .method(method.as_str())
        .uri(format!("http://{}{path}", server.server.authority));
    for (name, value) in headers {
        request = request.header(name, value);
    }
    let request = request.body(Full::new(Bytes::from(body.clone()))).expect("a request");
    let answer = client.call(request, Duration::from_secs(30)).await.expect("an answer");
    let header = |name: &str| Some((name.to_owned(), positions(answer.headers().get(name)?)));
    // The token in offsets is compared as `Stream-Incarnation`.
    let body = positions(answer.body());
    let refusal: Option<serde_json::Value> = answer
        .status()
        .is_client_error()
        .then(|| serde_json::from_str(&body).ok())
        .flatten();
    TestResponse {
        status: answer.status().as_u16(),
        headers: HEADERS.into_iter().chain(NEWER_HEADERS).filter_map(header).collect(),
        // The message of an error may change.
        body: refusal.map_or(body, |refusal| refusal["error"]["code"].to_string()),
    }
}

async fn write(client: &Client, server: &Running, line: &str) {
    let answer = send(client, server, &request(line)).await;
    assert!((200..300).contains(&answer.status), "{line}: {answer:?}");
}

/// Leaves a joined chunk, a clipped one, a carved one and a narrowed reference in the index. This comes first, because
/// the erasure purges the log.
async fn join_and_erase(client: &Client, server: &Running, data: &Path) {
    write(client, server, "PUT /v1/stream/joined content-type:application/json").await;
    let mut joined = String::new();
    for number in 0..40 {
        write(
            client,
            server,
            &format!("POST /v1/stream/joined content-type:application/json = {number}"),
        )
        .await;
        joined += &format!("{number}\n");
    }
    let has_copy = |segment: fs::DirEntry| {
        String::from_utf8_lossy(&fs::read(segment.path()).unwrap_or_default()).contains(&joined)
    };
    let joining = async {
        while !fs::read_dir(data.join("journal"))
            .expect("a directory")
            .flatten()
            .any(has_copy)
        {
            rt::sleep(Duration::from_millis(100)).await;
        }
    };
    rt::timeout(Duration::from_secs(120), joining)
        .await
        .expect("the appends are joined");
    for line in [
        "PUT /attic",
        "PUT /attic/clipped content-type:text/plain = erased, kept",
        "PUT /attic/clipped/snapshot/00000000000000000008 content-type:text/plain = state",
        "PUT /attic/clipped/retention/00000000000000000008",
        "PUT /attic/carved content-type:text/plain = inherited, erased",
        "PUT /attic/heir stream-forked-from:/attic/carved stream-fork-offset:00000000000000000009",
        "DELETE /attic/carved",
    ] {
        write(client, server, line).await;
    }
    let erased = run(&["cluster", "erase", "--yes", "--url", &server.server.authority]);
    assert!(stderr_of(&erased).contains("deleted data remains"), "{erased:?}");
}

/// Leaves a discard in the log. It names an incarnation, and so cannot be one of [`WRITES`].
async fn discard(client: &Client, server: &Running) {
    let created = send(client, server, &request("PUT /v1/stream/retried = partial")).await;
    let token = &created.headers["stream-incarnation"];
    let line = format!("DELETE /v1/stream/retried stream-discard:true stream-incarnation:{token}");
    write(client, server, &line).await;
}

/// Leaves the restart of a TTL in the log, which only a restore or a forced recovery writes.
async fn recover(client: &Client, server: Running, data: &Path) -> Running {
    write(client, &server, WITH_TTL).await;
    assert_eq!(server.terminate(), Some(0));
    let config = data.with_extension("toml");
    let [directory, config] = [data, &config].map(|path| path.to_str().expect("UTF-8"));
    let recovered = run(&[
        "recover",
        "--listen",
        "127.0.0.1:0",
        "--data-dir",
        directory,
        "--config",
        config,
    ]);
    assert!(recovered.status.success(), "{}", stderr_of(&recovered));
    start(data)
}

/// A hundred years.
const WITH_TTL: &str = "PUT /v1/stream/renewed content-type:text/plain stream-ttl:3153600000 = in use";

/// The requests that fill a new directory.
const WRITES: &[&str] = &[
    "PUT /v1/stream/text content-type:text/plain = hello ",
    "POST /v1/stream/text content-type:text/plain = world",
    "POST /cluster/reset-time",
    "PUT /v1/stream/closed content-type:application/octet-stream = the ",
    "POST /v1/stream/closed content-type:application/octet-stream stream-closed:true = end",
    "PUT /v1/stream/json content-type:application/json = [1,{\"a\":2}]",
    "POST /v1/stream/json content-type:application/json = [[3.10]]",
    "PUT /v1/stream/produced content-type:text/plain",
    "POST /v1/stream/produced content-type:text/plain producer-id:p producer-epoch:2 producer-seq:0 = once",
    "POST /v1/stream/produced content-type:text/plain producer-id:p producer-epoch:2 producer-seq:1 = twice",
    "PUT /v1/stream/gone content-type:text/plain = gone",
    "DELETE /v1/stream/gone",
    "PUT /v1/stream/branch content-type:text/plain stream-forked-from:/v1/stream/text = again",
    "PUT /v1/stream/trunk content-type:text/plain = shared",
    "PUT /v1/stream/twig stream-forked-from:/v1/stream/trunk",
    "POST /v1/stream/trunk content-type:text/plain = , private",
    "DELETE /v1/stream/trunk",
    "PUT /shelf",
    "PUT /shelf/log content-type:text/plain = on a shelf",
    "PUT /v1/stream/again content-type:text/plain = first life",
    "DELETE /v1/stream/again",
    "PUT /v1/stream/again content-type:text/plain = second life",
    "PUT /v1/stream/ends content-type:text/plain stream-expires-at:2999-01-01T00:00:00Z = for a while",
    "PUT /v1/stream/forgets content-type:text/plain stream-retention-bytes:1000000 = not yet",
    "POST /shelf/log content-type:text/plain = and more",
    "PUT /shelf/log/snapshot/00000000000000000010 content-type:text/plain = what was there",
    "PUT /v1/stream/begun content-type:text/plain producer-id:q producer-epoch:1 producer-seq:0 stream-seq:a = first, ",
    "POST /v1/stream/begun content-type:text/plain producer-id:q producer-epoch:1 producer-seq:1 stream-seq:b = then",
    "PUT /v1/stream/linked content-type:application/ld+json stream-mode:json = [1,2]",
    "POST /v1/stream/linked content-type:application/ld+json = [3]",
    "PUT /v1/stream/kept content-type:text/plain stream-retention-bytes:1000000 = kept",
    "PATCH /v1/stream/kept stream-retention-bytes:2000000",
    "PUT /drawer",
    "PATCH /drawer stream-retention-bytes:3000000",
    "PUT /drawer/log content-type:text/plain",
    "PUT /v1/stream/wakes content-type:application/json",
    "PUT /v1/stream/jobs/early content-type:text/plain = before, ",
    SUBSCRIBE,
    "POST /v1/stream/jobs/early content-type:text/plain = after",
    "PUT /v1/stream/jobs/late content-type:text/plain = after",
    POOL,
    r#"PATCH /v1/stream/__ds/subscriptions/pool content-type:application/json = {"concurrency":8}"#,
    r#"POST /v1/stream/__ds/subscriptions/pool/seek content-type:application/json = {"stream":"jobs/early","offset":"8"}"#,
    // A wake in flight. Its lease will have expired, which changes the status, so this subscription is not read back.
    concat!(
        "PUT /v1/stream/__ds/subscriptions/leased content-type:application/json = ",
        r#"{"type":"pull-wake","pattern":"jobs/*","wake_stream":"wakes","concurrency":2}"#,
    ),
    r#"POST /v1/stream/__ds/subscriptions/leased/seek content-type:application/json = {"stream":"jobs/late","offset":"-1"}"#,
    r#"POST /v1/stream/__ds/subscriptions/leased/claim content-type:application/json = {"worker":"w"}"#,
    "PUT /v1/stream/answer content-type:text/plain stream-idle-timeout:3600",
    TRANSIENT_APPEND,
    "POST /v1/stream/answer content-type:text/plain producer-id:t producer-epoch:0 producer-seq:1 = b",
    "POST /v1/stream/answer stream-keep-alive:true",
    "POST /v1/stream/answer stream-closed:true stream-close-reason:failed",
    ON_CLOSE,
    "POST /v1/stream/__ds/subscriptions/closes/pause",
    "PUT /v1/stream/imported content-type:text/plain stream-start-offset:00000000000000001000 = from here",
    r#"POST /v1/stream/__ds/subscriptions/leased/seek content-type:application/json = {"stream":"jobs/early","offset":"-1"}"#,
    r#"POST /v1/stream/__ds/subscriptions/leased/claim content-type:application/json = {"worker":"v","claim_id":"c"}"#,
    BRANCHES,
    "PUT /v1/stream/branches/a stream-forked-from:/v1/stream/text = own",
    "PUT /v1/stream/retried content-type:text/plain",
    "POST /v1/stream/retried stream-claim:true stream-seq:2",
    "PUT /v1/stream/copied content-type:application/json",
    IMPORT,
    MOVED,
    "PUT /v1/stream/moved/set content-type:text/plain stream-closed:true = done",
    concat!(
        "POST /v1/stream/__ds/subscriptions/moved/positions content-type:application/json = ",
        r#"{"streams":[{"path":"moved/suspended","action":"suspend"},{"path":"moved/released","action":"suspend"},"#,
        r#"{"path":"moved/cancelled","action":"suspend"}]}"#,
    ),
    "PUT /v1/stream/moved/suspended content-type:text/plain = parked",
    "PUT /v1/stream/moved/released content-type:text/plain = done, pending",
    concat!(
        "POST /v1/stream/__ds/subscriptions/moved/positions content-type:application/json = ",
        r#"{"fence_epoch":7,"streams":[{"path":"moved/cancelled","action":"cancel"},"#,
        r#"{"path":"moved/released","action":"release","acked_offset":"00000000000000000006"},"#,
        r#"{"path":"moved/set","action":"set","acked_offset":"00000000000000000004","close_acked":true}]}"#,
    ),
];

const MOVED: &str = concat!(
    "PUT /v1/stream/__ds/subscriptions/moved content-type:application/json = ",
    r#"{"type":"pull-wake","pattern":"moved/*","wake_stream":"wakes","wake_on_close":true,"start_paused":true}"#,
);

const IMPORT: &str = concat!(
    r#"POST /v1/copy/copied = {"source":{"cluster":1,"incarnation":2},"offset":0,"appends":[[2,1000],[4,2000]],"#,
    r#""producers":[{"id":"p","epoch":2,"seq":1,"next_offset":6,"closed":false}],"finish":{"stream_seq":"5"}}"#,
    "\n1\n2\n3\n",
);

const BRANCHES: &str = concat!(
    "PUT /v1/stream/__ds/subscriptions/branches content-type:application/json = ",
    r#"{"type":"pull-wake","pattern":"branches/*","wake_stream":"wakes","fork_start":"fork_offset"}"#,
);

const TRANSIENT_APPEND: &str = concat!(
    "POST /v1/stream/answer content-type:text/plain ",
    "producer-id:t producer-epoch:0 producer-transient:true producer-seq:0 = a",
);

const ON_CLOSE: &str = concat!(
    "PUT /v1/stream/__ds/subscriptions/closes content-type:application/json = ",
    r#"{"type":"pull-wake","streams":["answer"],"wake_stream":"wakes","start":"earliest","wake_on_close":true}"#,
);

const SUBSCRIBE: &str = concat!(
    "PUT /v1/stream/__ds/subscriptions/workers content-type:application/json = ",
    r#"{"type":"pull-wake","pattern":"jobs/*","streams":["closed","missing"],"wake_stream":"wakes"}"#,
);

const POOL: &str = concat!(
    "PUT /v1/stream/__ds/subscriptions/pool content-type:application/json = ",
    r#"{"type":"pull-wake","pattern":"jobs/*","wake_stream":"wakes","concurrency":4,"max_streams":2}"#,
);

/// The requests that check it: reads, and writes that must be refused.
const READS: &[&str] = &[
    "GET /v1/stream/text?offset=-1",
    "GET /v1/stream/closed?offset=-1",
    "HEAD /v1/stream/closed",
    "GET /v1/stream/json?offset=-1",
    "GET /v1/stream/produced?offset=-1",
    "GET /v1/stream/gone?offset=-1",
    "GET /v1/stream/branch?offset=-1",
    "GET /v1/stream/again?offset=-1",
    "GET /shelf/log?offset=-1",
    "POST /v1/stream/produced content-type:text/plain producer-id:p producer-epoch:2 producer-seq:1 = twice",
    "POST /v1/stream/produced content-type:text/plain producer-id:p producer-epoch:1 producer-seq:7 = fenced",
    "POST /v1/stream/closed content-type:application/octet-stream = late",
    "DELETE /shelf",
    "HEAD /v1/stream/ends",
    "PUT /v1/stream/ends content-type:text/plain stream-expires-at:2999-01-02T00:00:00Z",
    "PUT /v1/stream/forgets content-type:text/plain stream-retention-bytes:1000001",
    "GET /shelf/log/snapshot/00000000000000000010",
    "HEAD /shelf/log",
    "PUT /v1/stream/begun content-type:text/plain producer-id:q producer-epoch:1 producer-seq:0 stream-seq:a = first, ",
    "POST /v1/stream/begun content-type:text/plain producer-id:q producer-epoch:1 producer-seq:0 = first, ",
    "POST /v1/stream/begun content-type:text/plain stream-seq:b = again",
    "GET /v1/stream/begun?offset=-1",
    "GET /v1/stream/json?envelope=true",
    "GET /v1/stream/json?since=2000-01-01T00:00:00Z",
    "GET /v1/stream/linked?envelope=true",
    "HEAD /v1/stream/kept",
    "PUT /v1/stream/kept content-type:text/plain stream-retention-bytes:1000000",
    "PUT /drawer/log content-type:text/plain stream-retention-bytes:3000000",
    "POST /v1/stream/kept content-type:text/plain stream-incarnation:4503599627370496 = of another",
    "GET /v1/stream/__ds/subscriptions/workers",
    SUBSCRIBE,
    POOL,
    ON_CLOSE,
    TRANSIENT_APPEND,
    BRANCHES,
    "GET /v1/stream/retried?offset=-1",
    "POST /v1/stream/retried content-type:text/plain stream-seq:1 = fenced",
    "GET /v1/stream/copied?envelope=true",
    "POST /v1/stream/copied content-type:application/json stream-seq:4 = 4",
    "POST /v1/stream/copied content-type:application/json producer-id:p producer-epoch:1 producer-seq:0 = 4",
    IMPORT,
    "GET /v1/stream/renewed?offset=-1",
    WITH_TTL,
    "GET /v1/stream/__ds/subscriptions/moved/positions",
    r#"POST /v1/stream/__ds/subscriptions/moved/positions content-type:application/json = {}"#,
    "GET /v1/stream/answer?offset=-1",
    "GET /v1/stream/joined?envelope=true",
    "GET /v1/stream/joined?tail=3",
    "GET /attic/clipped?offset=00000000000000000008",
    "GET /attic/carved?offset=-1",
    "GET /attic/heir?offset=-1",
    "GET /v1/stream/twig?offset=-1",
    "GET /v1/stream/imported?offset=00000000000000001000",
    "GET /v1/stream/imported?offset=00000000000000000999",
    concat!(
        "PUT /v1/stream/__ds/subscriptions/workers content-type:application/json = ",
        r#"{"type":"pull-wake","pattern":"jobs/**","wake_stream":"wakes"}"#,
    ),
];

/// A small journal keeps the files small.
const CONFIG: &str = "version = 1\n[http]\nmax_body = \"16KiB\"\n[journal]\nsegment = \"128KiB\"\n";

/// Starts a node with a data directory and a matching configuration.
fn start(data: &Path) -> Running {
    let config = data.with_extension("toml");
    fs::write(&config, CONFIG).expect("a file");
    Running::start(data, &["--config", config.to_str().expect("UTF-8")])
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for entry in fs::read_dir(from).expect("a folder") {
        let entry = entry.expect("a name");
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy(&from, &to);
        } else if !from.ends_with("location") {
            // With that file, the node would notice the copy, and change its incarnations.
            fs::copy(&from, &to).expect("a copy");
        }
    }
}

#[test]
fn directories_of_earlier_versions_answer_as_before() {
    let mut kept = 0;
    for entry in fs::read_dir(golden()).expect("the golden directories") {
        let golden = entry.expect("a name").path();
        let folder = tempfile::tempdir().expect("a folder");
        let data = folder.path().join("data");
        copy(&golden.join("data"), &data);
        let text = fs::read(golden.join(ANSWERS)).expect("the answers");
        let Exchanges(exchanges) = serde_json::from_slice(&text).expect("JSON");
        rt::block_on(async {
            let client = Client::new(ClientOptions::default());
            // Once as stored, and once after this version has used it.
            for _ in 0..2 {
                let server = start(&data);
                for (request, answered) in &exchanges {
                    let mut now = send(&client, &server, request).await;
                    let is_compared = |name: &String| HEADERS.contains(&&**name) || answered.headers.contains_key(name);
                    now.headers.retain(|name, _| is_compared(name));
                    assert_eq!(now, *answered, "{}: {request:?}", golden.display());
                }
                assert_eq!(server.terminate(), Some(0));
            }
            let server = start(&data);
            let append = request("POST /v1/stream/text content-type:text/plain = !");
            assert_eq!(send(&client, &server, &append).await.status, 204);
        })
        .expect("a runtime");
        kept += 1;
    }
    assert!(kept > 0);
}

#[test]
#[ignore = "writes holdfast/golden/data-VERSION-NUMBER, for those who change a format"]
fn a_directory_of_this_version_is_kept() {
    // Existing directories are never overwritten.
    let mut names = (1..).map(|number| golden().join(format!("data-{}-{number}", env!("CARGO_PKG_VERSION"))));
    let golden = names.find(|golden| !golden.exists()).expect("numbers do not end");
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let exchanges = rt::block_on(async {
        let (client, server) = (Client::new(ClientOptions::default()), start(&data));
        join_and_erase(&client, &server, &data).await;
        let server = recover(&client, server, &data).await;
        discard(&client, &server).await;
        for line in WRITES {
            write(&client, &server, line).await;
        }
        // Killed, so that some data is in the index and some only in the journal.
        drop(server);
        let (mut exchanges, server) = (Vec::new(), start(&data));
        for line in READS {
            let request = request(line);
            let answered = send(&client, &server, &request).await;
            exchanges.push((request, answered));
        }
        exchanges
    });
    let exchanges = serde_json::to_string_pretty(&Exchanges(exchanges.expect("a runtime"))).expect("JSON");
    copy(&data, &golden.join("data"));
    for entry in fs::read_dir(golden.join("data/index")).expect("a folder") {
        let path = entry.expect("a name").path();
        // Logs of RocksDB.
        if path
            .file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with("LOG"))
        {
            fs::remove_file(path).expect("it is there");
        }
    }
    fs::write(golden.join(ANSWERS), exchanges + "\n").expect("a file");
    println!("{}", golden.display());
}
