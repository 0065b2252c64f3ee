//! Measures how long appends wait when a leader is killed: `KILLS=20 cargo test -p holdfast --test kill9 -- failover
//! --nocapture`.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use harness::{Server, start_all};
use http::Request;
use http_body_util::Full;
use net::rt;

use super::process::{client, cluster, ensure, eventually, group_metric, run};

/// Concurrent streams, enough for every group.
const STREAMS: usize = 16;

/// The state that the test shares with its writers.
#[derive(Default)]
struct Progress {
    /// The number of streams that exist and get appends.
    writing: AtomicUsize,
    is_killed: AtomicBool,
}

/// Appends to a new stream until an append that was sent after the kill is acknowledged. Returns the longest time between two
/// acknowledgements after the kill.
async fn longest_gap(uri: String, progress: Arc<Progress>) -> Duration {
    let client = client();
    let call = async |method: &str| {
        let request = Request::builder().method(method).uri(&uri);
        let request = request.header("content-type", "text/plain");
        let request = request
            .body(Full::new(Bytes::from_static(b"x")))
            .expect("a valid request");
        let answer = client.call(request, Duration::from_secs(30)).await;
        answer.is_ok_and(|answer| answer.status().is_success())
    };
    while !call("PUT").await {}
    progress.writing.fetch_add(1, Ordering::SeqCst);
    let (mut longest, mut last) = (Duration::ZERO, Instant::now());
    loop {
        let is_last = progress.is_killed.load(Ordering::SeqCst);
        if call("POST").await {
            if progress.is_killed.load(Ordering::SeqCst) {
                longest = longest.max(last.elapsed());
            }
            if is_last {
                return longest;
            }
            last = Instant::now();
        }
        rt::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until leadership is balanced: each node leads one or two of the four groups.
async fn wait_for_balance(servers: &[Server]) {
    eventually("leadership is balanced", async || {
        for server in servers {
            let led: u64 = group_metric(server, "holdfast_raft_leads").await.values().sum();
            ensure((1..=2).contains(&led), format!("{} leads {led} groups", server.name))?;
        }
        Ok(())
    })
    .await;
}

#[test]
fn appends_continue_when_a_leader_is_killed() {
    let kills: u64 = std::env::var("KILLS").map_or(2, |kills| kills.parse().expect("KILLS is a number"));
    run(async move {
        let folder = tempfile::tempdir().unwrap();
        let mut servers = cluster(folder.path(), "");
        start_all(&mut servers).unwrap();
        let mut gaps = Vec::new();
        for kill in 0..kills {
            wait_for_balance(&servers).await;
            let victim = kill as usize % 3;
            let progress = Arc::new(Progress::default());
            let at = servers[(victim + 1) % 3].authority.clone();
            let appending: Vec<_> = (0..STREAMS)
                .map(|stream| format!("http://{at}/v1/stream/kill-{kill}-{stream}"))
                .map(|uri| rt::spawn("appends", longest_gap(uri, progress.clone())))
                .collect();
            eventually("all streams get appends", async || {
                let writing = progress.writing.load(Ordering::SeqCst);
                ensure(writing == STREAMS, writing)
            })
            .await;
            servers[victim].kill();
            progress.is_killed.store(true, Ordering::SeqCst);
            let mut waited = Vec::new();
            for gap in appending {
                waited.push(gap.await.expect("nothing panics"));
            }
            // Groups with other leaders are not affected.
            waited.retain(|gap| *gap > Duration::from_millis(300));
            println!(
                "node {} killed: {} of {STREAMS} streams waited, {waited:.2?}",
                victim + 1,
                waited.len()
            );
            gaps.extend(waited);
            servers[victim].start_ready().unwrap();
        }
        gaps.sort_unstable();
        assert!(!gaps.is_empty(), "no node that was killed led anything");
        println!(
            "{kills} kills: median {:.2?}, longest {:.2?}",
            gaps[gaps.len() / 2],
            gaps[gaps.len() - 1]
        );
    });
}
