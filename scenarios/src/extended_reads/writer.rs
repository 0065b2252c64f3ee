//! The writes that the readers must cope with. None is ever repeated, and each acknowledged append is an observation.

use http::StatusCode;
use rand::RngExt;

use super::client::{Call, Client, Reply};
use super::records::{self, CAPPED, FORKS, JSON, LEN_MIN, PERMANENT, Position, RECREATED, TRIMMED, is_json};
use super::violation::{CheckError, CheckResult, PAGES, RESUMPTION};

/// How many forks exist at a time.
const FORKS_MAX: usize = 2;

/// The body of a write with new records.
pub(super) struct Append {
    stream: String,
    body: String,
    /// Their stored length.
    len: u64,
    /// Whether the write closes the stream.
    pub(super) closes: bool,
}

impl Append {
    fn call(&self, method: &'static str) -> Call {
        Call::to(RESUMPTION, method, &self.stream)
            .header_if("Stream-Closed", self.closes.then_some("true"))
            .body(records::content_type(&self.stream), self.body.clone())
    }
}

impl Client {
    /// One random write.
    pub(super) async fn write(&mut self, has_long_records: bool) -> CheckResult {
        let forks = self.observations().existing(FORKS);
        let recreated = self.one_of(&RECREATED);
        let len_max = match has_long_records && self.rng.random_bool(0.05) {
            true => 10_000,
            false => 120,
        };
        match self.rng.random_range(0..100) {
            0..30 => self.append(recreated, LEN_MIN).await,
            30..36 => self.recreate(recreated).await,
            36..40 => self.fork(&forks).await,
            40..46 => {
                let stream = self.one_of(&[&forks[..], &[TRIMMED.to_owned()]].concat());
                self.trim(&stream).await
            }
            46..48 => {
                let limit = self.rng.random_range(200..2000_u32).to_string();
                let patch = Call::to(PAGES, "PATCH", CAPPED).header("Stream-Retention-Bytes", limit);
                self.call_any(patch).await.map(drop)
            }
            48..60 if !forks.is_empty() => {
                let fork = self.one_of(&forks);
                self.append(&fork, len_max).await
            }
            _ => {
                let stream = self.one_of(&PERMANENT);
                self.append(stream, len_max).await
            }
        }
    }

    /// Appends a short record, which must be acknowledged.
    pub(super) async fn append_conclusively(&mut self, stream: &str) -> CheckResult {
        let append = self.new_append(stream, LEN_MIN);
        let is_stored = self.send_append(&append, None).await?;
        let rejected = || CheckError::Interrupted(format!("an append to {stream} was rejected"));
        is_stored.then_some(()).ok_or_else(rejected)
    }

    /// A text append is one record, and a JSON append up to three.
    pub(super) fn new_append(&mut self, stream: &str, len_max: u64) -> Append {
        let count = if is_json(stream) { self.one_of(&[1, 1, 2, 3]) } else { 1 };
        let lens: Vec<u64> = (0..count).map(|_| self.rng.random_range(LEN_MIN..=len_max)).collect();
        let now_ns = self.now_ns();
        let new = |len: &u64| self.observations().new_record(stream, *len, now_ns);
        let contents: Vec<String> = lens.iter().map(new).collect();
        Append {
            stream: stream.to_owned(),
            body: match is_json(stream) {
                true => serde_json::Value::from(contents).to_string(),
                false => contents.concat() + "\n",
            },
            len: lens.iter().sum(),
            closes: false,
        }
    }

    /// Appends, sometimes on the condition that the stream has not been recreated.
    async fn append(&mut self, stream: &str, len_max: u64) -> CheckResult {
        let append = self.new_append(stream, len_max);
        let token = self.observations().token(stream, self.epoch()).map(str::to_owned);
        let token = token.filter(|_| self.rng.random_bool(0.2));
        self.send_append(&append, token).await.map(drop)
    }

    /// Returns whether the records were stored.
    async fn send_append(&mut self, append: &Append, token: Option<String>) -> CheckResult<bool> {
        let call = append.call("POST").header_if("Stream-Incarnation", token.clone());
        let reply = self.call_any(call).await?;
        let stream = &append.stream;
        match (reply.status, token) {
            (StatusCode::NO_CONTENT, token) => {
                let stored_by = reply.header("Stream-Incarnation");
                if token.is_some() && stored_by.is_some() && token.as_deref() != stored_by {
                    return reply.fail("another incarnation stored the append");
                }
                self.acknowledge(append, &reply).map(|()| true)
            }
            (StatusCode::PRECONDITION_FAILED, Some(token)) => {
                self.observations().see_end(&reply.about_incarnation(stream, &token))?;
                Ok(false)
            }
            (StatusCode::NOT_FOUND, _) if !stream.starts_with(FORKS) => {
                let node = self.any_node();
                self.create(node, append).await
            }
            _ if reply.is_missing() => Ok(false),
            _ => Err(reply.unexpected()),
        }
    }

    /// Creates a stream with its first records. Returns whether they were stored.
    pub(super) async fn create(&self, node: usize, append: &Append) -> CheckResult<bool> {
        self.observations().stream(&append.stream);
        let limit = (append.stream == CAPPED).then_some("1000");
        let call = append.call("PUT").header_if("Stream-Retention-Bytes", limit);
        let reply = self.call(node, call).await?;
        match reply.status {
            StatusCode::CREATED => self.acknowledge(append, &reply).map(|()| true),
            StatusCode::OK | StatusCode::CONFLICT => Ok(false),
            _ => Err(reply.unexpected()),
        }
    }

    fn acknowledge(&self, append: &Append, reply: &Reply) -> CheckResult {
        let start = reply.offset("Stream-Next-Offset")?.checked_sub(append.len);
        let start = start.ok_or_else(|| reply.violation("the stream is shorter than the append"))?;
        let messages = Position::at(start).consume(&append.stream, &append.body, false);
        let messages = messages.expect("the body was made of records");
        let source = reply.about(&append.stream)?;
        Ok(self.observations().see_messages(&source, &messages)?)
    }

    pub(super) async fn delete(&mut self, stream: &str) -> CheckResult {
        self.observations().stream(stream).may_be_deleted = true;
        let reply = self.call_any(Call::to(RESUMPTION, "DELETE", stream)).await?;
        reply.require(reply.status.is_success() || reply.is_missing())?;
        self.observations().stream(stream).was_deleted = true;
        Ok(())
    }

    pub(super) async fn recreate(&mut self, stream: &str) -> CheckResult {
        self.delete(stream).await?;
        let (node, append) = (self.any_node(), self.new_append(stream, LEN_MIN));
        self.create(node, &append).await.map(drop)
    }

    /// Forks a permanent stream or a fork at its tail, and deletes the oldest fork.
    async fn fork(&mut self, forks: &[String]) -> CheckResult {
        let source = self.one_of(&[forks, &[JSON, TRIMMED, CAPPED].map(str::to_owned)].concat());
        let format = if is_json(&source) { "json" } else { "text" };
        let fork = format!("{FORKS}{:04}-{format}", self.observations().next_number());
        self.observations().stream(&fork);
        let call = Call::to(PAGES, "PUT", &fork).header("Stream-Forked-From", format!("/v1/stream/{source}"));
        self.call_any(call).await?;
        for old in forks.iter().rev().skip(FORKS_MAX - 1) {
            self.delete(old).await?;
        }
        Ok(())
    }

    /// Trims up to one of the last records, which in a fork may be inherited.
    async fn trim(&mut self, stream: &str) -> CheckResult {
        let back = self.rng.random_range(0..20);
        let offset = {
            let observations = self.observations();
            let token = observations.token(stream, self.epoch()).unwrap_or_default();
            observations.records(token).nth_back(back).map(|(offset, _)| offset)
        };
        let Some(offset) = offset else {
            return Ok(());
        };
        let put = |route| Call::new(PAGES, "PUT", format!("/v1/{route}/{stream}?offset={offset}"));
        self.call_any(put("snapshot").body("text/plain", "state".into()))
            .await?;
        self.call_any(put("retention")).await.map(drop)
    }
}
