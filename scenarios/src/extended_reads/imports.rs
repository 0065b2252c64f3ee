//! `import-fidelity`: a stream that is created at an offset behaves as if the data before it had been trimmed.

use http::StatusCode;
use rand::RngExt;
use serde_json::Value;

use super::client::{Call, Client, Reply};
use super::violation::{CheckError, CheckResult, IMPORT};

/// It is also a route of the server.
const BUCKET: &str = "metrics";

const START: &str = "Stream-Start-Offset";
const LOST: &str = "Stream-Snapshot-Lost";

/// How many streams are kept, so that they are tiered, moved and repaired.
const IMPORTS_MAX: usize = 4;

/// The kinds of requests in [`Client::check_import_rejection`].
const REJECTIONS: u32 = 8;

/// A stream whose creation was acknowledged.
pub(super) struct Import {
    stream: String,
    epoch: usize,
    is_json: bool,
    has_lost_snapshot: bool,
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

fn expect(reply: &Reply, is_expected: bool) -> CheckResult {
    if is_expected { Ok(()) } else { Err(reply.unexpected()) }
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
            0..10 => self.read_import(import, &import.stream).await,
            10..13 => {
                let kind = self.rng.random_range(0..REJECTIONS);
                self.check_import_rejection(import, kind).await
            }
            13 => self.list_import(import).await,
            14 => self.fork_import(import).await,
            _ => self
                .call_any(Call::to(IMPORT, "DELETE", &imports.swap_remove(at).stream))
                .await
                .map(drop),
        };
        match result {
            Err(CheckError::Violation(found)) if self.epoch() != epoch => Err(CheckError::Interrupted(found.because)),
            result => result,
        }
    }

    pub(super) async fn import_conclusively(&mut self) -> CheckResult {
        let import = self.begin_import().await?;
        for kind in 0..REJECTIONS {
            self.check_import_rejection(&import, kind).await?;
        }
        self.read_import(&import, &import.stream).await
    }

    async fn begin_import(&mut self) -> CheckResult<Import> {
        let number = self.observations().next_number();
        let start = self.one_of(&[1, 777, 1 << 32, 1 << 52]);
        let import = Import {
            stream: format!("{BUCKET}/import-{number}"),
            epoch: self.epoch(),
            is_json: self.rng.random_bool(0.5),
            has_lost_snapshot: self.rng.random_bool(0.5),
            start,
            tail: start + self.one_of(&[0, 2, 5]) * record_len(),
        };
        let put = import
            .write("PUT", import.content(start, import.tail))
            .header(START, start.to_string())
            .header(LOST, import.has_lost_snapshot.to_string());
        let reply = self.call_any(put).await?;
        expect(&reply, reply.status == StatusCode::CREATED)?;
        expect(&reply, reply.offset("Stream-Next-Offset")? == import.tail)?;
        Ok(import)
    }

    async fn read_import(&mut self, import: &Import, stream: &str) -> CheckResult {
        let from = self
            .one_of(&["offset=-1", "tail=10000", &format!("offset={}", import.start)])
            .to_owned();
        let target = format!("{stream}?{from}&state_offsets=false&consistency=linearizable");
        let reply = self.call_any(Call::to(IMPORT, "GET", &target)).await?;
        expect(&reply, reply.status == StatusCode::OK)?;
        let earliest = reply.offset("Stream-Earliest-Offset")?;
        let (start, end) = (reply.offset("Stream-Offset")?, reply.offset("Stream-Next-Offset")?);
        // `http.max_read` may shorten a response: a page at its start, and any other at its end.
        let is_page = from.starts_with("tail");
        let is_placed = earliest == import.start
            && (start == import.start || (is_page && start > import.start))
            && (end == import.tail) == reply.header("Stream-Up-To-Date").is_some();
        if !is_placed {
            let expected = import.start..import.tail;
            return Err(reply
                .violation(format!("{start}..{end} from {earliest}, expected {expected:?}"))
                .into());
        }
        let len = end - start + u64::from(import.is_json);
        expect(
            &reply,
            reply.body.len() as u64 >= len && import.content(start, end).starts_with(&reply.body),
        )
    }

    async fn check_import_rejection(&mut self, import: &Import, kind: u32) -> CheckResult {
        let put = |start: String| import.write("PUT", String::new()).header(START, start);
        let (call, status) = match kind {
            0 => (put(import.start.to_string()), 200),
            1 => (put((import.start - 1).to_string()), 409),
            2 => (import.write("PUT", String::new()).header(LOST, "true"), 400),
            3 => (put(self.one_of(&["-1", "now", "4503599627370497"]).to_owned()), 400),
            4 => (
                put("1".to_owned()).header("Stream-Forked-From", "/v1/stream/other"),
                400,
            ),
            5 => (import.write("POST", record(0)).header(START, "1"), 400),
            6 => {
                let target = format!("/v1/bootstrap/{}?consistency=linearizable", import.stream);
                (
                    Call::new(IMPORT, "HEAD", target),
                    if import.has_lost_snapshot { 410 } else { 200 },
                )
            }
            _ => {
                let target = format!("{}?offset={}&consistency=linearizable", import.stream, import.start - 1);
                (Call::to(IMPORT, "GET", &target), 410)
            }
        };
        let reply = self.call_any(call).await?;
        expect(&reply, reply.status == status)
    }

    async fn list_import(&mut self, import: &Import) -> CheckResult {
        let name = &import.stream[BUCKET.len() + 1..];
        let target = format!("/{BUCKET}/streams?prefix={name}&limit=1&consistency=linearizable");
        let reply = self.call_any(Call::new(IMPORT, "GET", target)).await?;
        let page: Value = serde_json::from_str(&reply.body).unwrap_or_default();
        let entry = &page["streams"][0];
        expect(
            &reply,
            entry["earliest_offset"] == import.start && entry["tail_offset"] == import.tail,
        )
    }

    async fn fork_import(&mut self, import: &Import) -> CheckResult {
        let fork = format!("{BUCKET}/fork-{}", self.observations().next_number());
        let put = Call::to(IMPORT, "PUT", &fork)
            .header("Stream-Forked-From", format!("/v1/stream/{}", import.stream))
            .header("Stream-Closed", "true")
            .header("Stream-Close-Reason", "abandoned");
        let reply = self.call_any(put).await?;
        expect(
            &reply,
            reply.status.is_success() && reply.header("Stream-Close-Reason") == Some("abandoned"),
        )?;
        self.read_import(import, &fork).await?;
        self.call_any(Call::to(IMPORT, "DELETE", &fork)).await.map(drop)
    }
}
