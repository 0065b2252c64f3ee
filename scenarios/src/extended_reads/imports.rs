//! `import-fidelity`: a stream that is created at an offset behaves as if the data before it had been trimmed.
//!
//! These streams have a bucket with a reserved name, and outlive faults. The single-client model checks forks and rejections.

use http::StatusCode;
use rand::RngExt;

use super::client::{Call, Client};
use super::violation::{CheckResult, IMPORT};

/// It is also a route of the server.
const BUCKET: &str = "metrics";

const START: &str = "Stream-Start-Offset";
const LOST: &str = "Stream-Snapshot-Lost";

/// How many streams are kept, so that they are tiered, moved and repaired.
const IMPORTS_MAX: usize = 4;

/// A stream whose creation was acknowledged.
pub(super) struct Import {
    stream: String,
    epoch: usize,
    is_json: bool,
    lacks_snapshot: bool,
    start: u64,
    tail: u64,
}

/// A State Protocol event that names its offset, without the line feed that ends it.
fn record(offset: u64) -> String {
    format!(r#"{{"key":"{offset:020}","headers":{{"operation":"insert"}}}}"#)
}

fn record_len() -> u64 {
    record(0).len() as u64 + 1
}

impl Import {
    fn content(&self, from: u64, to: u64) -> String {
        let records = (from..to).step_by(record_len() as usize).map(record);
        match self.is_json {
            true => format!("[{}]", records.collect::<Vec<_>>().join(",")),
            false => records.map(|record| record + "\n").collect(),
        }
    }

    fn write(&self, method: &'static str, body: String) -> Call {
        let content_type = if self.is_json { "application/json" } else { "text/plain" };
        Call::to(IMPORT, method, &self.stream).body(content_type, body)
    }
}

impl Client {
    /// Creates a stream, or sends a random request to one.
    pub(super) async fn import_any(&mut self, imports: &mut Vec<Import>) -> CheckResult {
        let epoch = self.epoch();
        imports.retain(|import| import.epoch == epoch);
        let at = self.rng.random_range(0..IMPORTS_MAX);
        let Some(import) = imports.get(at) else {
            imports.push(self.begin_import().await?);
            return Ok(());
        };
        let result = match self.rng.random_range(0..16) {
            0..13 => self.read_import(import).await,
            13..15 => self.list_import(import).await,
            _ => {
                let delete = Call::to(IMPORT, "DELETE", &imports.swap_remove(at).stream);
                self.call_any(delete).await.map(drop)
            }
        };
        self.stay_in(epoch).and(result)
    }

    pub(super) async fn import_conclusively(&mut self) -> CheckResult {
        let import = self.begin_import().await?;
        self.read_import(&import).await
    }

    async fn begin_import(&mut self) -> CheckResult<Import> {
        let number = self.observations().next_number();
        let start = self.one_of(&[1, 777, 1 << 32, 1 << 52]);
        let import = Import {
            stream: format!("{BUCKET}/import-{number}"),
            epoch: self.epoch(),
            is_json: self.rng.random_bool(0.5),
            lacks_snapshot: self.rng.random(),
            start,
            tail: start + self.one_of(&[0, 2, 5]) * record_len(),
        };
        let put = import
            .write("PUT", import.content(start, import.tail))
            .header(START, start.to_string())
            .header(LOST, import.lacks_snapshot.to_string());
        let reply = self.call_any(put).await?;
        reply.require(reply.status == StatusCode::CREATED)?;
        reply.require(reply.offset("Stream-Next-Offset")? == import.tail)?;
        Ok(import)
    }

    async fn read_import(&mut self, import: &Import) -> CheckResult {
        let stream = &import.stream;
        let at_start = format!("offset={}", import.start);
        let from = self.one_of(&["offset=-1", "tail=10000", &at_start]);
        let target = format!("{stream}?{from}&state_offsets=false&consistency=linearizable");
        let reply = self.call_any(Call::to(IMPORT, "GET", &target)).await?;
        if from == "offset=-1" && import.lacks_snapshot {
            return reply.require(reply.status == StatusCode::GONE);
        }
        reply.require(reply.status == StatusCode::OK)?;
        let earliest = reply.offset("Stream-Earliest-Offset")?;
        let (start, end) = (reply.offset("Stream-Offset")?, reply.offset("Stream-Next-Offset")?);
        // `http.max_read` may shorten a response: a page at its start, and any other at its end.
        let is_page = from.starts_with("tail");
        let is_placed = earliest == import.start
            && (start == import.start || (is_page && start > import.start))
            && (end == import.tail) == reply.header("Stream-Up-To-Date").is_some();
        if !is_placed {
            let expected = import.start..import.tail;
            return reply.fail(format!("{start}..{end} from {earliest}, expected {expected:?}"));
        }
        let len = end - start + u64::from(import.is_json);
        reply.require(reply.body.len() as u64 >= len && import.content(start, end).starts_with(&reply.body))
    }

    async fn list_import(&mut self, import: &Import) -> CheckResult {
        let name = &import.stream[BUCKET.len() + 1..];
        let target = format!("/{BUCKET}/streams?prefix={name}&limit=1&consistency=linearizable");
        let reply = self.call_any(Call::new(IMPORT, "GET", target)).await?;
        let entry = &reply.json()["streams"][0];
        reply.require(entry["earliest_offset"] == import.start && entry["tail_offset"] == import.tail)
    }
}
