//! `holdfast subscription status`: the backlog of a subscription, its wakes in flight, and its failing streams.

use node::admin_api::SubscriptionReport;
use serde::Deserialize;
use serde_json::Value;

use super::show::{get, print_next_page, print_properties};
use crate::cli::{
    IoStreams,
    client::{Server, parse},
    failure::Failure,
    table::{printable, table},
};

/// How many of the oldest pending streams are printed after the deferred ones.
const OLDEST_MAX: usize = 10;

#[derive(Deserialize)]
struct Details {
    last_ending: Option<String>,
    wakes: Vec<Wake>,
    oldest_streams: Vec<Pending>,
    deferred_streams: Vec<Pending>,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct Wake {
    generation: u64,
    worker: Option<String>,
    streams: u64,
    first_stream: Option<String>,
}

#[derive(Deserialize)]
struct Pending {
    path: String,
    acked_offset: String,
    pending_bytes: u64,
    age_ms: Option<u64>,
    failed_attempts: u64,
    #[serde(default)]
    interruptions: u64,
    last_error: Option<String>,
    next_attempt_at_ms: Option<u64>,
    parked: bool,
}

pub(super) async fn run(server: &Server, id: &str, after: Option<&str>, io: &mut IoStreams) -> Result<(), Failure> {
    let body = get(server, id, "/status", after, io).await?;
    if server.json {
        return io.print(parse::<Value>(&body)?);
    }
    let (report, details): (SubscriptionReport, Details) = (parse(&body)?, parse(&body)?);
    let properties = [
        ("status", Some(report.status.to_string())),
        ("last error", report.last_error),
        ("last wake", details.last_ending),
        ("pending streams", Some(report.pending_streams.to_string())),
        ("pending bytes", Some(report.pending_bytes.to_string())),
        ("backlog age", report.backlog_age_ms.map(age)),
        ("parked streams", Some(report.parked_streams.to_string())),
        (
            "wakes in flight",
            Some(format!("{} of {}", report.wakes_in_flight, report.concurrency)),
        ),
    ];
    print_properties(properties, io)?;
    let wake = |wake: &Wake| {
        let (holder, first) = (optional(wake.worker.as_deref()), optional(wake.first_stream.as_deref()));
        vec![wake.generation.to_string(), holder, wake.streams.to_string(), first]
    };
    print_table(
        &["GENERATION", "HOLDER", "STREAMS", "FIRST STREAM"],
        details.wakes.iter().map(wake).collect(),
        io,
    )?;
    let oldest = details
        .oldest_streams
        .iter()
        .filter(|stream| after.is_none() && stream.state() == "pending");
    let streams = details.deferred_streams.iter().chain(oldest.take(OLDEST_MAX));
    let headings = [
        "STREAM",
        "STATE",
        "ACKNOWLEDGED",
        "BYTES",
        "AGE",
        "ATTEMPTS",
        "INTERRUPTIONS",
        "LAST ERROR",
    ];
    print_table(&headings, streams.map(Pending::cells).collect(), io)?;
    print_next_page(details.next_cursor, io)
}

impl Pending {
    fn state(&self) -> &'static str {
        match self.next_attempt_at_ms {
            _ if self.parked => "parked",
            Some(_) => "delayed",
            None => "pending",
        }
    }

    fn cells(&self) -> Vec<String> {
        vec![
            printable(&self.path),
            self.state().to_owned(),
            self.acked_offset.clone(),
            self.pending_bytes.to_string(),
            optional(self.age_ms.map(age).as_deref()),
            self.failed_attempts.to_string(),
            self.interruptions.to_string(),
            optional(self.last_error.as_deref()),
        ]
    }
}

fn print_table(headings: &[&str], mut rows: Vec<Vec<String>>, io: &mut IoStreams) -> Result<(), Failure> {
    if rows.is_empty() {
        return Ok(());
    }
    rows.insert(0, headings.iter().map(|heading| (*heading).to_owned()).collect());
    io.print(format_args!("\n{}", table(rows).join("\n")))
}

pub(super) fn optional(text: Option<&str>) -> String {
    printable(text.unwrap_or("-"))
}

/// In whole units, such as `45s` or `3h`.
pub(super) fn age(ms: u64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7200 => format!("{}m", seconds / 60),
        seconds @ ..172_800 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    }
}
