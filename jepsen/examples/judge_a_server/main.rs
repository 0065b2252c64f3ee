//! Checks any server of durable streams over HTTP: some clients use it for a while, then every property of what they saw is checked.
//!
//! ```text
//! cargo run --package jepsen --example judge_a_server -- http://127.0.0.1:4437
//! cargo run --package jepsen --example judge_a_server -- --seconds 60 --history seen.jsonl http://n1:4437 http://n2:4437
//! ```
//!
//! With `--bare-events` a missing space behind `data:` in events is ignored, see [`Client::bare_events`].
//!
//! The server must be empty: the streams are called `log-0`, `closing-0`, `ephemeral-0` and so on. Several addresses are nodes of one
//! server; inject any faults meanwhile. A call may remain without an answer, but every answer must be correct.

#![expect(clippy::disallowed_methods, reason = "it uses real time and files")]

#[path = "../../src/runner/http.rs"]
mod http;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use jepsen::checker::PROPERTIES;
use jepsen::client::Client;
use jepsen::history::Recorder;
use jepsen::report::{RunInfo, to_text};
use jepsen::transport::Transport;
use jepsen::verdict::check;
use jepsen::workload::{
    self, RunState, appenders, closers, fenced_producers, heads, pipelined_producers, producers, readers, recreators,
    sequenced, tailers,
};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

/// The command line.
struct Options {
    seconds: u64,
    bare_events: bool,
    history: Option<String>,
    nodes: Vec<String>,
}

impl Options {
    fn parse(mut words: impl Iterator<Item = String>) -> Option<Self> {
        let mut options = Self {
            seconds: 10,
            bare_events: false,
            history: None,
            nodes: Vec::new(),
        };
        while let Some(word) = words.next() {
            match &word[..] {
                "--seconds" => options.seconds = words.next()?.parse().ok()?,
                "--bare-events" => options.bare_events = true,
                "--history" => options.history = Some(words.next()?),
                _ if word.starts_with("http://") => options.nodes.push(word),
                _ => return None,
            }
        }
        (!options.nodes.is_empty()).then_some(options)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Some(options) = Options::parse(std::env::args().skip(1)) else {
        eprintln!("usage: judge_a_server [--seconds 10] [--bare-events] [--history FILE] http://HOST:PORT …");
        return ExitCode::from(2);
    };
    // Offsets are opaque: those of another server may be no numbers of bytes.
    let recorder = Recorder::new(false);
    let state = RunState::new(options.nodes.len(), 3);
    let transport: Arc<dyn Transport> = Arc::new(http::Http::to(options.nodes));
    let client = |id| {
        let mut client = Client::new(id, Arc::clone(&transport), recorder.clone(), Duration::from_secs(5));
        client.numbers_anew = true;
        client.bare_events = options.bare_events;
        client
    };

    let mut first_and_last = client(0);
    if !workload::create_streams(&mut first_and_last, &state).await {
        eprintln!("cannot create a stream; check that the server is running at the given URL");
        return ExitCode::from(2);
    }
    let workloads = [
        appenders(3),
        producers(2),
        fenced_producers(2),
        readers(3),
        tailers(3),
        heads(2),
        closers(3),
        sequenced(1),
        recreators(3),
        pipelined_producers(2),
    ];
    let each = workloads
        .iter()
        .flat_map(|workload| (0..workload.clients).map(move |_| workload));
    let clients = (1..).zip(each).map(|(id, workload)| {
        let rng = ChaCha8Rng::seed_from_u64(id.into());
        workload.run(client(id), state.clone(), Box::new(rng))
    });
    let phases = async {
        transport.sleep(Duration::from_secs(options.seconds)).await;
        // From here on no fault may be present: every call must be answered, and in time.
        recorder.begin_recovery();
        transport.sleep(Duration::from_secs(5)).await;
        state.stop();
    };
    join(phases, join_all(clients)).await;
    workload::final_reads(&mut first_and_last, &state).await;

    let history = recorder.history();
    if let Some(path) = options.history
        && let Err(error) = std::fs::write(&path, history.to_json_lines())
    {
        eprintln!("{path}: {error}");
        return ExitCode::from(2);
    }
    let results = check(&PROPERTIES, &history);
    print!("{}", to_text(&history, &results, &RunInfo::default()));
    if results.iter().all(|result| result.verdict.passes()) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
