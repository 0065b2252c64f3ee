//! `state-offsets`: every kind of read gives a State Protocol event the end of its append, if `http.state_offsets` is set.
//!
//! All messages have one length, and each says how many follow it in its append. The name of a fork has its cut. So the expected offset
//! follows from a response alone, whatever the outcome of a write was. Requests use every root of `http.stream_roots`.

use http::StatusCode;
use jepsen::client::sse::Block;
use rand::RngExt;
use serde_json::{Value, json};

use super::client::{Call, Client, Reply};
use super::records::parse_offset;
use super::violation::{CheckResult, STATE_OFFSETS};

const SOURCE: &str = "state/events";

/// The stored length of a message.
const LEN: u64 = 100;

/// The stream to read, and the offset at which it was forked.
struct Target {
    stream: String,
    cut: u64,
}

#[derive(Clone, Copy)]
enum Kind {
    Event,
    /// An event that was copied with its offset.
    Copied,
    /// No State Protocol event.
    Other,
}

/// A message that `rest` messages follow in its append.
fn message(kind: Kind, rest: u64) -> Value {
    let headers = match kind {
        Kind::Event => json!({ "operation": "insert" }),
        Kind::Copied => json!({ "control": "reset", "offset": "7" }),
        Kind::Other => json!({ "note": "operation" }),
    };
    let mut message = json!({ "headers": headers, "kind": kind as u64, "padding": "", "rest": rest });
    message["padding"] = "x".repeat(LEN as usize - 1 - message.to_string().len()).into();
    message
}

const KINDS: [Kind; 3] = [Kind::Event, Kind::Copied, Kind::Other];

impl Target {
    /// Checks the messages of a response that starts at `start`.
    fn check(&self, start: u64, messages: &[Value], has_offsets: bool) -> Result<(), String> {
        for (read, end) in messages.iter().zip((1..).map(|count| start + count * LEN)) {
            let read = read.get("value").unwrap_or(read);
            let kind = read["kind"].as_u64().and_then(|kind| KINDS.get(kind as usize));
            let (Some(&kind), Some(rest)) = (kind, read["rest"].as_u64()) else {
                return Err(format!("unexpected message {read}"));
            };
            let mut expected = message(kind, rest);
            if has_offsets && !matches!(kind, Kind::Other) {
                let limit = if end <= self.cut { self.cut } else { u64::MAX };
                let offset = read["headers"]["offset"].as_str().and_then(|it| it.split_once('~'));
                let token = offset.map_or("TOKEN", |(_, token)| token);
                expected["headers"]["offset"] = format!("{:020}~{token}", (end + rest * LEN).min(limit)).into();
            }
            if *read != expected {
                return Err(format!("the message that ends at {end} is {read}, expected {expected}"));
            }
        }
        Ok(())
    }
}

impl Client {
    /// Appends to the stream, sometimes forks it, and reads one of them.
    pub(super) async fn check_state_events(&mut self) -> CheckResult {
        let epoch = self.epoch();
        let result = self.append_and_read_events().await;
        self.stay_in(epoch).and(result)
    }

    async fn append_and_read_events(&mut self) -> CheckResult {
        let tail = self.append_events(SOURCE).await?;
        let mut from = tail.saturating_sub(LEN * self.one_of(&[1, 2, 5, 20, 200]));
        let mut target = Target {
            stream: SOURCE.to_owned(),
            cut: 0,
        };
        let forks = self.rng.random_bool(0.15);
        if forks {
            target = self.fork_events(from).await?;
            self.append_events(&target.stream).await?;
            from = from.saturating_sub(2 * LEN);
        }
        let (reply, start, messages) = self.read_events(&target.stream, from).await?;
        let has_offsets = self.cluster.shape().config.http.state_offsets;
        let checked = target.check(start, &messages, has_offsets);
        checked.map_err(|reason| reply.violation(reason))?;
        if forks {
            let path = self.path_below_a_root(&target.stream);
            self.call_any(Call::new(STATE_OFFSETS, "DELETE", path)).await?;
        }
        Ok(())
    }

    fn path_below_a_root(&mut self, stream: &str) -> String {
        let mut roots = self.cluster.shape().config.http.stream_roots.clone();
        roots.push("/v1/stream".to_owned());
        format!("{}/{stream}", self.one_of(&roots))
    }

    /// Returns the tail.
    async fn append_events(&mut self, stream: &str) -> CheckResult<u64> {
        let count = self.one_of(&[1, 1, 2, 4]);
        let messages: Value = (0..count)
            .rev()
            .map(|rest| message(self.one_of(&KINDS), rest))
            .collect();
        let path = self.path_below_a_root(stream);
        let call =
            |method| Call::new(STATE_OFFSETS, method, path.clone()).body("application/json", messages.to_string());
        let mut reply = self.call_any(call("POST")).await?;
        if reply.status == StatusCode::NOT_FOUND && stream == SOURCE {
            reply = self.call_any(call("PUT")).await?;
        }
        reply.require(reply.status.is_success())?;
        Ok(reply.offset("Stream-Next-Offset")?)
    }

    /// Forks after the message that starts at `offset`, which may be inside an append.
    async fn fork_events(&mut self, offset: u64) -> CheckResult<Target> {
        let cut = offset + LEN;
        let stream = format!("state/fork-{}-at-{cut}", self.observations().next_number());
        let call = Call::new(STATE_OFFSETS, "PUT", self.path_below_a_root(&stream))
            .header("Stream-Forked-From", self.path_below_a_root(SOURCE))
            .header("Stream-Fork-Offset", offset.to_string())
            .header("Stream-Fork-Sub-Offset", "1");
        let reply = self.call_any(call).await?;
        reply.require(reply.status.is_success())?;
        Ok(Target { stream, cut })
    }

    /// One response or event of a random kind of read: its start, and its messages.
    async fn read_events(&mut self, stream: &str, from: u64) -> CheckResult<(Reply, u64, Vec<Value>)> {
        let (node, path) = (self.any_node(), self.path_below_a_root(stream));
        let envelope = self.rng.random_bool(0.3);
        let query = match self.rng.random_range(0..7) {
            0 => format!("offset={from}&live=false"),
            1 => format!("offset={from}&max_bytes={}", self.rng.random_range(1..3 * LEN)),
            2 => format!("offset={from}&live=long-poll"),
            3 => format!("tail=3&before={}", from + LEN),
            4 => {
                let target = format!("{path}?offset={from}&live=sse&envelope={envelope}");
                let call = Call::new(STATE_OFFSETS, "GET", target);
                return self.read_state_event(node, call, from).await;
            }
            5 => {
                let body = json!({ "streams": { stream: from.to_string() } }).to_string();
                let call = Call::new(STATE_OFFSETS, "POST", format!("/v1/follow?envelope={envelope}"));
                let call = call.body("application/json", body);
                return self.read_state_event(node, call, from).await;
            }
            _ => "offset=-1&max_bytes=5000".to_owned(),
        };
        let call = Call::new(STATE_OFFSETS, "GET", format!("{path}?{query}&envelope={envelope}"));
        let reply = self.call(node, call).await?;
        match (reply.status, serde_json::from_str(&reply.body)) {
            (StatusCode::OK, Ok(messages)) => {
                let start = reply.offset("Stream-Offset")?;
                Ok((reply, start, messages))
            }
            _ => Err(reply.unexpected()),
        }
    }

    /// The first event with messages, of a stream or of `/v1/follow`.
    async fn read_state_event(&self, node: usize, call: Call, from: u64) -> CheckResult<(Reply, u64, Vec<Value>)> {
        let data = |block: Block| block.data.filter(|_| block.event == "data");
        let (head, data) = self.first_block(node, call, data).await?;
        let values: Vec<Value> = serde_json::from_str(&data).map_err(|error| head.violation(error))?;
        let first = values.first();
        let item = first.and_then(|item| Some((parse_offset(item["offset"].as_str()?)?, item["data"].as_array()?)));
        let (start, messages) = item.unwrap_or((from, &values));
        Ok((head, start, messages.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_has_the_end_of_its_append_or_the_cut_of_a_fork() {
        let accepts = |cut, offset: u64| {
            let mut read = message(Kind::Event, 2);
            read["headers"]["offset"] = format!("{offset:020}~7").into();
            let stream = String::new();
            Target { stream, cut }.check(LEN, &[read], true).is_ok()
        };
        assert!(accepts(0, 4 * LEN) && accepts(3 * LEN, 3 * LEN));
        assert!(!accepts(0, 2 * LEN) && !accepts(3 * LEN, 4 * LEN));
    }
}
