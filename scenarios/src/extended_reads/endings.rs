//! `stream-ending`: a transient producer writes a stream with an idle timeout, and then closes it or vanishes.

use std::time::Duration;

use http::StatusCode;
use jepsen::client::sse::Block;
use jepsen::workload::RunState;
use rand::RngExt;
use serde_json::Value;
use sim::cluster::Exemption;

use super::client::{Call, Client, Reply};
use super::clocks::Clocks;
use super::ending_model::EndingModel;
use super::violation::{CheckError, CheckResult, ENDING};
use crate::finding::nanos;

/// How often the simulator's state is checked for an outage of all nodes.
const OUTAGE_POLL: Duration = Duration::from_millis(100);

/// How long one attempt of the final check waits for streams to close: longer than every idle timeout.
const PATIENCE: Duration = Duration::from_secs(8);

/// By how much the time of a group may be ahead of the clocks, if its streams are to close in that time.
const AHEAD_MS_MAX: u64 = 5000;

/// Every append has this length.
const RECORD: &str = "token\n";

/// A writer, between two of its requests.
pub(super) struct Responder {
    /// The key of its model.
    number: usize,
    acknowledged: u64,
    /// When the next append was first sent, while its outcome is unknown.
    pending_ns: Option<u64>,
}

fn reason_in_headers(reply: &Reply) -> Option<&str> {
    reply.header("Stream-Closed")?;
    Some(reply.header("Stream-Close-Reason").unwrap_or("complete"))
}

impl Client {
    /// Sends the next request of a writer, or reads a stream whose writer has finished.
    pub(super) async fn respond(&mut self, responder: &mut Option<Responder>) -> CheckResult {
        let numbers = self.ending_streams();
        let Some(writer) = responder.as_mut().filter(|writer| numbers.contains(&writer.number)) else {
            let timeout_s = self.one_of(&[1, 2, 3, 7, 7]);
            *responder = Some(self.begin_response(timeout_s).await?);
            return Ok(());
        };
        let number = writer.number;
        match self.rng.random_range(0..24) {
            0..2 => *responder = None,
            2 => self.close_response(number).await?,
            3..6 => self.append_token(writer, writer.acknowledged).await?,
            6..8 => {
                let seq = writer.acknowledged.saturating_sub(self.rng.random_range(1..8));
                self.append_token(writer, seq).await?;
            }
            8..16 => self.keep_alive(number).await?,
            _ => {
                let any = self.one_of(&numbers);
                self.read_ending(any).await?;
            }
        }
        Ok(())
    }

    /// On a healthy cluster, every stream must end although it is being read.
    pub(super) async fn check_all_end(&mut self) -> CheckResult {
        self.begin_response(1).await?;
        let until_ns = self.now_ns() + nanos(PATIENCE);
        while let Some(&number) = self.ending_streams().first() {
            // A group's time stands still until its leader's clock has caught up with it.
            let stamps_ms = Clocks::of(&self.cluster).stamps_ms(self.now_ns()..=self.now_ns());
            let is_ahead = stamps_ms.end() - stamps_ms.start() > AHEAD_MS_MAX;
            if self.cluster.exempt_if(is_ahead, Exemption::RequestNeedsClocks) {
                return Ok(());
            }
            if self.now_ns() > until_ns {
                return Err(CheckError::Interrupted(format!("still open: {:?}", self.model(number))));
            }
            if !self.read_ending(number).await? {
                self.pause(200..500).await;
            }
        }
        Ok(())
    }

    /// Tells the models when no node runs, until the run is stopped.
    pub(super) async fn watch_outages(&self, state: &RunState) {
        while !state.is_stopped() {
            if crate::actor::running(&self.cluster).next().is_none() {
                let (now_ns, spread_ns) = (self.now_ns(), Clocks::of(&self.cluster).spread_ns());
                let endings = &mut self.observations().endings;
                endings.values_mut().for_each(|model| model.outage(now_ns, spread_ns));
            }
            self.cluster.sleep(OUTAGE_POLL).await;
        }
    }

    /// The streams whose end no reader has seen yet. Those from before a rollback may be lost.
    fn ending_streams(&self) -> Vec<usize> {
        let endings = &mut self.observations().endings;
        endings.retain(|_, model| model.epoch == self.epoch());
        endings.keys().copied().collect()
    }

    fn model(&self, number: usize) -> EndingModel {
        self.observations().endings[&number].clone()
    }

    fn update<T>(&self, number: usize, change: impl FnOnce(&mut EndingModel) -> T) -> T {
        let endings = &mut self.observations().endings;
        change(endings.get_mut(&number).expect("only this client removes models"))
    }

    fn observe_ending(&self, number: usize, reply: &Reply, reason: Option<&str>) -> CheckResult {
        let now_ns = self.now_ns().saturating_add(Clocks::of(&self.cluster).spread_ns());
        let checked = self.update(number, |model| model.observe(reason, now_ns));
        checked.or_else(|because| reply.fail(because))
    }

    async fn begin_response(&mut self, timeout_s: u64) -> CheckResult<Responder> {
        let number = self.observations().next_number();
        let mut model = EndingModel {
            stream: format!("answers/{number}"),
            epoch: self.epoch(),
            timeout_s,
            ..EndingModel::default()
        };
        model.written(self.now_ns());
        let call = Call::to(ENDING, "PUT", &model.stream).header("Stream-Idle-Timeout", model.timeout_s.to_string());
        let reply = self.call_any(call.body("text/plain", String::new())).await?;
        reply.require(reply.status == StatusCode::CREATED)?;
        self.observations().endings.insert(number, model);
        Ok(Responder {
            number,
            acknowledged: 0,
            pending_ns: None,
        })
    }

    /// Sends the next append, or repeats an earlier one, which must get its original offset even after a close.
    async fn append_token(&mut self, writer: &mut Responder, seq: u64) -> CheckResult {
        let number = writer.number;
        let sent_ns = (seq == writer.acknowledged).then(|| *writer.pending_ns.get_or_insert(self.now_ns()));
        let call = Call::to(ENDING, "POST", &self.model(number).stream)
            .producer("writer", seq)
            .header("Producer-Transient", "true");
        let reply = self.call_any(call.body("text/plain", RECORD.into())).await?;
        let is_stored = reply.status.is_success();
        reply.require(is_stored || sent_ns.is_some() && reply.code() == "stream_closed")?;
        let found = reply.offset("Stream-Next-Offset")?;
        let expected = (seq + u64::from(is_stored)) * RECORD.len() as u64;
        if found != expected {
            return reply.fail(format!("{} at offset {found} instead of {expected}", reply.status));
        }
        if let Some(sent_ns) = sent_ns {
            if is_stored {
                (writer.acknowledged, writer.pending_ns) = (seq + 1, None);
                self.update(number, |model| model.written(sent_ns));
            }
            self.observe_ending(number, &reply, reason_in_headers(&reply))?;
        }
        Ok(())
    }

    async fn keep_alive(&mut self, number: usize) -> CheckResult {
        let (call, sent_ns) = (Call::to(ENDING, "POST", &self.model(number).stream), self.now_ns());
        let reply = self.call_any(call.header("Stream-Keep-Alive", "true")).await?;
        let reason = reason_in_headers(&reply);
        match (reply.status, reason) {
            (StatusCode::NO_CONTENT, None) => self.update(number, |model| model.written(sent_ns)),
            (StatusCode::CONFLICT, Some(_)) => {}
            _ => return Err(reply.unexpected()),
        }
        self.observe_ending(number, &reply, reason)
    }

    async fn close_response(&mut self, number: usize) -> CheckResult {
        let reason = self.one_of(&["complete", "failed", "cancelled"]);
        let reason = self.update(number, |model| *model.requested.get_or_insert(reason));
        let call = Call::to(ENDING, "POST", &self.model(number).stream).header("Stream-Closed", "true");
        let reply = self.call_any(call.header("Stream-Close-Reason", reason)).await?;
        match (reply.status, reason_in_headers(&reply)) {
            (StatusCode::NO_CONTENT, reason @ Some(_)) => self.observe_ending(number, &reply, reason),
            _ => Err(reply.unexpected()),
        }
    }

    /// Reads the tail of a stream in any way. Returns whether it is closed, and then drops its model.
    async fn read_ending(&mut self, number: usize) -> CheckResult<bool> {
        let (stream, query) = (self.model(number).stream, "offset=now&consistency=linearizable");
        let (reply, reason) = match self.rng.random_range(0..5) {
            0 => self.first_event(format!("/v1/follow?stream={stream}&{query}")).await?,
            1 => {
                self.first_event(format!("/v1/stream/{stream}?live=sse&{query}"))
                    .await?
            }
            2 => {
                let target = format!("/answers/streams?prefix={number}&limit=1&consistency=linearizable");
                let reply = self.call_any(Call::new(ENDING, "GET", target)).await?;
                let entry = &reply.json()["streams"][0];
                let reason = entry["close_reason"].as_str().unwrap_or("complete");
                (reply, (entry["status"] != "open").then(|| reason.to_owned()))
            }
            _ => {
                let call = Call::to(ENDING, self.one_of(&["GET", "HEAD"]), &format!("{stream}?{query}"));
                let reply = self.call_any(call).await?;
                let reason = reason_in_headers(&reply).map(str::to_owned);
                (reply, reason)
            }
        };
        reply.require(reply.status == StatusCode::OK)?;
        self.observe_ending(number, &reply, reason.as_deref())?;
        if reason.is_some() {
            self.observations().endings.remove(&number);
        }
        Ok(reason.is_some())
    }

    /// The reason in the first control event, or in the first item of `/v1/follow`.
    async fn first_event(&mut self, target: String) -> CheckResult<(Reply, Option<String>)> {
        let parse = |block: Block| {
            let data: Value = serde_json::from_str(&block.data?).ok()?;
            let state = data.get(0).unwrap_or(&data);
            let reason = state["closeReason"].as_str().unwrap_or("complete");
            let reason = (state["streamClosed"] == true).then(|| reason.to_owned());
            state.is_object().then_some(reason)
        };
        let node = self.any_node();
        self.first_block(node, Call::new(ENDING, "GET", target), parse).await
    }
}
