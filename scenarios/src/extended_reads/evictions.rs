//! `producer-eviction`: more producers append to a stream than a small [`producer_limit`] lets it remember.

use std::time::Duration;

use http::StatusCode;
use node::replication::producer_limit;
use node::stream::PRODUCERS_MAX;
use rand::RngExt;

use super::client::{Call, Client, Reply};
use super::violation::{CheckResult, EVICTION};
use crate::finding::nanos;

/// The longest `http.producer_idle` that a round waits for.
const IDLE_MAX: Duration = Duration::from_secs(2);

/// Clocks count whole milliseconds, and may tick in steps.
const MARGIN_MS: u64 = 20;

/// A producer, and its last append.
#[derive(Clone, Copy, Default)]
struct Producer {
    id: usize,
    seq: u64,
    sent_ns: u64,
    acked_ns: u64,
}

/// A stream with one kind of producers. The round ends at the first unknown outcome.
struct Round<'a> {
    client: &'a mut Client,
    stream: String,
    is_transient: bool,
    limit: usize,
    /// From the least recently active on. The stream must remember the last `limit`.
    producers: Vec<Producer>,
    /// Each append has one byte.
    tail: u64,
    /// A rejection may hide an eviction with an unknown outcome, which can take effect at any later time.
    rejections: usize,
}

impl Client {
    /// Does nothing unless this run can reach the limit, and outwait the idle time.
    pub(super) async fn exceed_producer_limit(&mut self, is_transient: bool) -> CheckResult {
        let idle = self.cluster.shape().config.http.producer_idle;
        if producer_limit().0 == PRODUCERS_MAX || idle > IDLE_MAX || !self.cluster.has_right_clocks() {
            return Ok(());
        }
        let (number, epoch) = (self.observations().next_number(), self.epoch());
        let mut round = Round {
            client: self,
            stream: format!("evictions/{number}"),
            is_transient,
            limit: producer_limit().0 as usize,
            producers: Vec::new(),
            tail: 0,
            rejections: 0,
        };
        let checked = round.run().await;
        self.stay_in(epoch)?;
        // The clocks of the leaders decide the order of eviction, and the age of a retry.
        if self.cluster.has_right_clocks() {
            checked
        } else {
            Ok(())
        }
    }
}

impl Round<'_> {
    async fn run(&mut self) -> CheckResult {
        let create = Call::to(EVICTION, "PUT", &self.stream).body("text/plain", String::new());
        self.client.call_any(create).await?;
        let count = self.limit * (1 + usize::from(self.is_transient)) + self.client.rng.random_range(2..12);
        while self.producers.len() < count {
            self.add_producer().await?;
            let oldest = self.producers.len().saturating_sub(self.limit);
            let any = self.client.rng.random_range(oldest..self.producers.len());
            let at = self.client.one_of(&[oldest, any]);
            if self.client.rng.random_bool(0.2) {
                self.retry(at).await?;
            } else if self.client.rng.random_bool(0.2) {
                // Of two producers with the same time, the one with the lower id is evicted first.
                self.client.pause(MARGIN_MS..MARGIN_MS + 1).await;
                let mut producer = self.producers[at];
                (producer.seq, producer.sent_ns) = (producer.seq + 1, self.client.now_ns());
                let reply = self.client.call_any(self.append(producer)).await?;
                if !reply.status.is_success() {
                    return self.forgotten(at, &reply);
                }
                self.producers.remove(at);
                self.record(producer, &reply)?;
            }
        }
        let oldest = count - self.limit;
        self.retry(oldest).await?;
        if self.is_transient {
            self.retry(0).await?;
            self.retry(oldest - 1).await?;
        } else {
            let mut evicted = self.producers[oldest - 1];
            evicted.seq += 1;
            let reply = self.client.call_any(self.append(evicted)).await?;
            reply.require(reply.code() == "producer_forgotten")?;
        }
        let head = Call::to(EVICTION, "HEAD", &format!("{}?consistency=linearizable", self.stream));
        let head = self.client.call_any(head).await?;
        match head.offset("Stream-Next-Offset")? {
            tail if tail == self.tail => Ok(()),
            tail => head.fail(format!("{} appends were accepted, but {tail} are stored", self.tail)),
        }
    }

    /// Repeats the first append of a new producer until the least recently active one is idle.
    async fn add_producer(&mut self) -> CheckResult {
        let (id, mut producer) = (self.producers.len(), Producer::default());
        producer.id = id;
        let evicted = id.checked_sub(self.limit).filter(|_| !self.is_transient);
        let evicted = evicted.map(|at| self.producers[at]);
        loop {
            producer.sent_ns = self.client.now_ns();
            let reply = self.client.call_any(self.append(producer)).await?;
            match evicted {
                Some(evicted) if reply.code() == "too_many_producers" => {
                    if producer.sent_ns > evicted.acked_ns + self.idle_ns() + MARGIN_MS * 1_000_000 {
                        return reply.interrupt(format!("producer {} is idle, but was not evicted", evicted.id));
                    }
                    self.rejections += 1;
                    self.client.pause(300..900).await;
                }
                Some(evicted) if !self.may_be_idle(evicted) => {
                    return reply.fail(format!("{}, but producer {} is not idle", reply.describe(), evicted.id));
                }
                _ => return self.record(producer, &reply),
            }
        }
    }

    /// Repeats the last append of a producer, which must not be stored again.
    async fn retry(&mut self, at: usize) -> CheckResult {
        let producer = self.producers[at];
        let age_s = (self.client.now_ns() - producer.sent_ns).div_ceil(1_000_000_000);
        let age = self.is_transient.then(|| age_s.to_string());
        let retry = self.append(producer).header_if("Producer-Retry-Age", age);
        let reply = self.client.call_any(retry).await?;
        let may_be_forgotten = at + self.limit < self.producers.len();
        if reply.status == StatusCode::NO_CONTENT || may_be_forgotten && reply.code() == "producer_forgotten" {
            return Ok(());
        }
        self.forgotten(at, &reply)
    }

    /// The stream does not know a producer that it should remember. Only a late eviction can explain that.
    fn forgotten(&self, at: usize, reply: &Reply) -> CheckResult {
        let is_next = self.rejections > 0 && at + self.limit < self.producers.len() + self.rejections;
        if is_next && self.may_be_idle(self.producers[at]) {
            return reply.interrupt("the producer was evicted too early");
        }
        reply.fail(format!("the producer is forgotten: {}", reply.describe()))
    }

    /// The server may have repeated the append, so it may be reported as a duplicate.
    fn record(&mut self, mut producer: Producer, reply: &Reply) -> CheckResult {
        producer.acked_ns = self.client.now_ns();
        self.producers.push(producer);
        self.tail += 1;
        reply.require(reply.status.is_success())
    }

    fn append(&self, producer: Producer) -> Call {
        let call = Call::to(EVICTION, "POST", &self.stream).body("text/plain", "x".into());
        let call = call.header_if("Producer-Transient", self.is_transient.then_some("true"));
        call.producer(format!("{:04}", producer.id), producer.seq)
    }

    fn may_be_idle(&self, producer: Producer) -> bool {
        self.client.now_ns() + MARGIN_MS * 1_000_000 >= producer.sent_ns + self.idle_ns()
    }

    fn idle_ns(&self) -> u64 {
        nanos(self.client.cluster.shape().config.http.producer_idle)
    }
}
