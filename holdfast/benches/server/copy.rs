//! `holdfast stream copy` against plain appends, and the memory of the transfer commands at two amounts of data.
//! The last pass of a move against its first.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::Server;
use http::Request;
use serde_json::json;

use crate::load::{self, Load};
use crate::{processes, quartiles, report};

/// Of 50 bytes each: an array has about 1 MB.
const MESSAGES_PER_ARRAY: usize = 20_000;

const ROUNDS: usize = 5;

pub(crate) async fn copy(arrays: usize) {
    let folder = tempfile::tempdir().expect("a directory");
    let servers = ["old", "new"].map(|name| processes::start(folder.path(), name, 1, "").remove(0));
    let (old, new) = (servers[0].url(), servers[1].url());
    let mut ratios = Vec::new();
    for round in 0..ROUNDS {
        let stream = format!("round-{round}");
        let appending = append(&old, &stream, arrays).await;
        let (copying, _) = run(&["stream", "copy", &stream, "--from", &old, "--url", &new]).await;
        ratios.push(copying.div_duration_f64(appending));
    }
    report_ratio("copy", "time relative to appending arrays", quartiles(ratios));

    let mut peaks = Vec::new();
    for (stream, arrays) in [("small", arrays), ("large", 10 * arrays)] {
        append(&old, stream, arrays).await;
        let (file, imported) = (
            folder.path().join(stream).display().to_string(),
            format!("imported/{stream}"),
        );
        peaks.push([
            run(&["stream", "copy", stream, "--from", &old, "--url", &new]).await.1,
            run(&["export", &file, stream, "--url", &old]).await.1,
            run(&["import", &file, stream, "--as", &imported, "--url", &new])
                .await
                .1,
        ]);
    }
    for (at, command) in ["copy", "export", "import"].into_iter().enumerate() {
        let (small, large) = (peaks[0][at], peaks[1][at]);
        let ratio = large as f64 / small as f64;
        let sentence =
            format!("{command}: peak of {small} KiB, and {large} KiB for ten times the data · ratio {ratio:.2}");
        report(
            "copy",
            &sentence,
            json!({ "command": command, "peak_kib": [small, large], "ratio": ratio }),
        );
    }
}

/// Each round moves a bucket of short streams, appends to one in a hundred, and moves it again.
pub(crate) async fn last_pass(streams: usize) {
    let folder = tempfile::tempdir().expect("a directory");
    let servers = ["old", "new"].map(|name| processes::start(folder.path(), name, 1, "").remove(0));
    let (old, new) = (servers[0].url(), servers[1].url());
    let mut ratios = Vec::new();
    for round in 0..ROUNDS {
        let prefix = format!("round-{round}/");
        let pass = [
            "stream", "copy", &prefix, "--mirror", "--yes", "--from", &old, "--url", &new,
        ];
        write_each(&servers[0], "PUT", prefix.clone(), streams, 1).await;
        let (first, _) = run(&pass).await;
        write_each(&servers[0], "POST", prefix.clone(), streams, 100).await;
        let (last, _) = run(&pass).await;
        ratios.push(last.div_duration_f64(first));
    }
    report_ratio("last-pass", "time relative to the first pass", quartiles(ratios));
}

/// Writes 1 KiB to one in `step` of the numbered streams.
async fn write_each(server: &Server, method: &'static str, prefix: String, streams: usize, step: usize) {
    let request = move |authority: &str, at: usize| {
        let url = format!("http://{authority}/v1/stream/{prefix}{}", at * step);
        Request::builder().method(method).uri(url)
    };
    let authorities = std::slice::from_ref(&server.authority);
    Load::default().each(authorities, streams.div_ceil(step), request).await;
}

async fn append(server: &str, stream: &str, arrays: usize) -> Duration {
    let messages = (0..MESSAGES_PER_ARRAY).map(|number| json!({ "type": "token", "text": format!("{number:024}") }));
    let array = Bytes::from(serde_json::Value::from_iter(messages).to_string());
    let (client, began) = (load::connection(), Instant::now());
    for number in 0..arrays {
        let request = Request::builder()
            .method(if number == 0 { "PUT" } else { "POST" })
            .uri(format!("{server}/v1/stream/{stream}"));
        load::send_json(&client, request, array.clone())
            .await
            .expect("the append succeeds");
    }
    began.elapsed()
}

/// Runs a command, and returns its duration and its peak memory in KiB.
async fn run(arguments: &[&str]) -> (Duration, u64) {
    let (began, mut peak) = (Instant::now(), 0);
    let mut command = Command::new(processes::program());
    let mut child = command
        .args(arguments)
        .arg("--json")
        .stdout(Stdio::null())
        .spawn()
        .expect("it starts");
    while child.try_wait().expect("its status").is_none() {
        peak = peak.max(processes::memory_kib_of(&child.id().to_string()).1);
        net::rt::sleep(Duration::from_millis(2)).await;
    }
    assert!(child.wait().expect("its status").success(), "{arguments:?}");
    (began.elapsed(), peak)
}

fn report_ratio(name: &str, what: &str, [low, ratio, high]: [f64; 3]) {
    let sentence = format!("{what}: {ratio:.3} (quartiles {low:.3} and {high:.3})");
    report(name, &sentence, json!({ "ratio": ratio, "quartiles": [low, high] }));
}
