//! `one-answer-per-response`: attempts write one response as the client libraries do, while users stop and fork it.
//!
//! An attempt creates the stream, claims it with its rank, and discards the output of an earlier attempt. Its first append
//! and its close carry its rank, so that a later claim fences them.

use futures_util::future::join_all;
use rand::RngExt;
use sim::actor::Violation;

use super::attempt_model::{Attempt, Fact};
use super::client::{Call, Client, Reply};
use super::violation::{CheckError, CheckResult, ONE_ANSWER};

/// How often an attempt starts over with a new incarnation.
const ROUNDS: u32 = 3;

#[derive(Clone, Copy)]
enum Part {
    Attempt(Attempt),
    Stop,
    Fork,
}

/// One of the concurrent clients of a response.
struct Participant<'a> {
    client: Client,
    stream: &'a str,
    /// Each with the token of its incarnation.
    facts: Vec<(String, Fact)>,
}

impl Client {
    pub(super) async fn race_attempts(&mut self) -> CheckResult {
        let (stream, epoch) = (&format!("attempts/{}", self.observations().next_number()), self.epoch());
        let ids = 0..self.rng.random_range(2..=3);
        let ranks = ids.map(|id| (id, self.rng.random_range(1..=3)));
        let attempts = Vec::from_iter(ranks.map(|(id, rank)| Attempt { id, rank }));
        let users = [Part::Stop, Part::Fork]
            .into_iter()
            .filter(|_| self.rng.random_bool(0.4));
        let parts = Vec::from_iter(attempts.iter().copied().map(Part::Attempt).chain(users));
        let running = parts.into_iter().enumerate().map(|(number, part)| {
            let (client, facts) = (self.companion(&format!("{stream}: {number}")), Vec::new());
            Participant { client, stream, facts }.play(part)
        });
        let (facts, mut results): (Vec<_>, Vec<_>) = join_all(running).await.into_iter().unzip();
        results.push(self.check_answer(stream, &attempts, &facts.concat()).await);
        self.stay_in(epoch)?;
        // An interruption of one participant must not hide a violation.
        results.sort_by_key(|result| !matches!(result, Err(CheckError::Violation(_))));
        results.into_iter().collect()
    }

    async fn check_answer(&mut self, stream: &str, attempts: &[Attempt], facts: &[(String, Fact)]) -> CheckResult {
        for (token, fact) in facts {
            let mut others = facts.iter().filter(|(other, _)| other == token);
            if let Some(rule) = others.find_map(|(_, other)| fact.contradiction(*other)) {
                return Err(Violation::new(ONE_ANSWER, format!("{stream}: {rule}: {facts:?}")).into());
            }
        }
        let read = self.call_any(Call::to(ONE_ANSWER, "GET", stream)).await?;
        let is_complete = read.header("Stream-Closed").is_some() && read.header("Stream-Close-Reason").is_none();
        let mut answers = attempts.iter().map(|attempt| attempt.pieces().concat());
        let is_of_one = answers.any(|answer| answer == read.body || !is_complete && answer.starts_with(&read.body));
        let is_lost =
            |(token, fact): &(String, Fact)| fact.is_final() && read.header("Stream-Incarnation") != Some(token);
        match (is_of_one || read.status == 404) && !facts.iter().any(is_lost) {
            true => Ok(()),
            false => read.fail(format!("{} after {facts:?}", read.describe())),
        }
    }
}

impl Participant<'_> {
    async fn play(mut self, part: Part) -> (Vec<(String, Fact)>, CheckResult) {
        self.client.pause(0..200).await;
        let result = match part {
            Part::Attempt(attempt) => self.attempt(attempt).await,
            Part::Stop => self.stop().await,
            Part::Fork => self.fork().await,
        };
        (self.facts, result)
    }

    async fn attempt(&mut self, attempt: Attempt) -> CheckResult {
        let rank = |suffix: &str| format!("f{}{suffix}", attempt.rank);
        for _ in 0..ROUNDS {
            let created = self.send(self.call("PUT").header("Content-Type", "text/plain")).await?;
            if !created.status.is_success() {
                break;
            }
            let token = &created.about(self.stream)?.token;
            let post = self.call("POST").header("Stream-Incarnation", token);
            let post = post.header("Producer-Transient", "true");
            let write = |producer: &str, seq: usize| post.clone().producer(format!("{producer}-{}", attempt.id), seq);
            let close = write("close", 0).header("Stream-Closed", "true");
            let close = close.header("Stream-Seq", rank("-"));
            let claim = write("claim", 0).header("Stream-Claim", "true");
            let claimed = self.send(claim.header("Stream-Seq", rank(""))).await?;
            let tail = match claimed.status.as_u16() {
                409 => break,
                404 | 412 => continue,
                _ => claimed.offset("Stream-Next-Offset")?,
            };
            self.facts.push((token.clone(), Fact::Claimed(attempt, tail)));
            if tail > 0 {
                let discard = self.call("DELETE").header("Stream-Incarnation", token);
                let discard = discard.header("Stream-Discard", "true");
                if self.record(discard, token, Fact::Discarded).await?.code() == "stream_has_forks" {
                    let close = close.header("Stream-Close-Reason", "failed");
                    self.record(close, token, Fact::Closed(attempt)).await?;
                }
                continue;
            }
            for (seq, piece) in attempt.pieces().into_iter().enumerate() {
                let append = write("data", seq).header_if("Stream-Seq", (seq == 0).then(|| rank("+")));
                let append = append.body("text/plain", piece);
                let appended = self.record(append, token, Fact::Appended(attempt)).await?;
                // An attempt that crashes leaves its stream open.
                if !appended.status.is_success() || self.client.rng.random_bool(0.3) {
                    return Ok(());
                }
            }
            return self.record(close, token, Fact::Closed(attempt)).await.map(drop);
        }
        Ok(())
    }

    /// Closes the stream, or else creates it closed.
    async fn stop(&mut self) -> CheckResult {
        for method in ["POST", "PUT", "POST"] {
            let call = self.call(method).header("Stream-Closed", "true");
            let reply = self.send(call.header("Stream-Close-Reason", "cancelled")).await?;
            if reply.status.is_success() {
                self.facts.push((reply.about(self.stream)?.token, Fact::Stopped));
                break;
            }
        }
        Ok(())
    }

    async fn fork(&mut self) -> CheckResult {
        let head = self.send(self.call("HEAD")).await?;
        if head.status.is_success()
            && let tail @ 1.. = head.offset("Stream-Next-Offset")?
        {
            let token = head.about(self.stream)?.token;
            let fork = Call::to(ONE_ANSWER, "PUT", &format!("{}-fork", self.stream))
                .header("Stream-Forked-From", format!("/v1/stream/{}", self.stream))
                .header("Stream-Fork-Offset", format!("{tail}~{token}"));
            self.record(fork, &token, Fact::Forked).await?;
        }
        Ok(())
    }

    fn call(&self, method: &'static str) -> Call {
        Call::to(ONE_ANSWER, method, self.stream)
    }

    /// Sends a request, and records a fact if it succeeds.
    async fn record(&mut self, call: Call, token: &str, fact: Fact) -> CheckResult<Reply> {
        let reply = self.send(call).await?;
        self.facts
            .extend(reply.status.is_success().then(|| (token.to_owned(), fact)));
        Ok(reply)
    }

    /// Every request of the protocol may be repeated. It succeeds, or loses against another participant.
    async fn send(&mut self, call: Call) -> CheckResult<Reply> {
        self.client.pause(0..40).await;
        let reply = match self.client.call_any(call.clone()).await {
            Err(CheckError::Interrupted(_)) => self.client.call_any(call).await?,
            result => result?,
        };
        reply.require(matches!(reply.status.as_u16(), 200 | 201 | 204 | 404 | 409 | 412))?;
        Ok(reply)
    }
}
