//! Finished AI responses: interleaved streams of tokens that are closed, and replayed later.

use std::time::Duration;

use futures_util::future::join_all;
use harness::Server;
use net::rt;
use serde_json::json;

use crate::answer::Reader;
use crate::cpu_timer::CpuTimer;
use crate::load::stream_name;
use crate::subscriber::TOKEN_BYTES;
use crate::tokens::{self, Writer};
use crate::{processes, report};

/// Per response.
pub(crate) const TOKENS: u64 = 1000;

/// The length of a replayed response.
pub(crate) const ARRAY_BYTES: usize = TOKENS as usize * (TOKEN_BYTES + 1) + 1;

/// A node joins the appends of a closed stream within this time.
pub(crate) const JOIN_DELAY: Duration = Duration::from_secs(60);

const TOKENS_PER_SECOND: f64 = 5000.0;

/// Streams so many responses at once, and closes them.
pub(crate) async fn write(servers: &[Server], responses: usize) {
    // Readers reconnect after each part, before a server ends their responses.
    const PARTS: u64 = 10;
    let writers = tokens::create_writers(servers, responses).await;
    let span = Duration::from_secs_f64((responses as u64 * TOKENS / PARTS) as f64 / TOKENS_PER_SECOND);
    for _ in 0..PARTS {
        tokens::run(servers, &writers, TOKENS / PARTS, span).await;
    }
    join_all(writers.iter().map(Writer::close)).await;
}

/// The CPU time of a token including the background work, and the cost of a replay. A baseline runs at the same time.
pub(crate) async fn cost(name: &str, responses: usize) {
    let folder = tempfile::tempdir().expect("a directory");
    let mut builds = vec![("this build", processes::start(folder.path(), "data", 1, ""))];
    builds.extend(processes::start_baseline(folder.path(), 1, "").map(|servers| ("baseline", servers)));
    let tokens = responses as f64 * TOKENS as f64;
    let writes = builds.iter().map(async |(_, servers)| {
        let timer = CpuTimer::start(servers);
        write(servers, responses).await;
        rt::sleep(JOIN_DELAY).await;
        timer.elapsed_us() as f64 / tokens
    });
    for ((label, servers), write_us) in builds.iter().zip(join_all(writes).await) {
        let mut reader = Reader::connect(&servers[0].authority).await;
        let (timer, reads_before) = (CpuTimer::start(servers), file_reads(&servers[0]));
        for response in 0..responses {
            assert_eq!(reader.read(&stream_name(response)).await, ARRAY_BYTES);
        }
        let replay_ns = timer.elapsed_us() as f64 * 1e3 / tokens;
        let reads = (file_reads(&servers[0]) - reads_before) as f64 / responses as f64;
        report(
            name,
            &format!(
                "{label}: {write_us:.1} µs of CPU per streamed token · {replay_ns:.0} ns per replayed token · \
                 {reads:.1} file reads per response"
            ),
            json!({ "build": label, "write_us": write_us, "replay_ns": replay_ns, "file_reads": reads }),
        );
    }
}

/// The calls of `read` and `pread` so far. Sockets use `recv`, which is not counted.
fn file_reads(server: &Server) -> u64 {
    let pid = server.pid().expect("the server is running");
    let counters = std::fs::read_to_string(format!("/proc/{pid}/io")).expect("the kernel has I/O accounting");
    let count = counters
        .lines()
        .find_map(|line| line.strip_prefix("syscr: ")?.parse().ok());
    count.expect("a count of reads")
}
