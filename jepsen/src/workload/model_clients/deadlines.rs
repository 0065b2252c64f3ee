//! Deadline clients: each turn creates a stream, and sends requests just before and just after its documented deadline.
//!
//! A waiting client publishes the time that it waits for ([`RunState::next_deadline_ms`](crate::workload::RunState::next_deadline_ms)), so
//! that a nemesis can move the clocks there. The single-client model checks the responses.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;

use super::{ClientTask, read};
use crate::client::BEGINNING;
use crate::history::OwnCall;
use crate::history::extensions::{Limit, Operation};
use crate::history::{Action, Answer, Ending, NewStream, Policy, Producer, Source, Write};
use crate::single_client::{Kind, PREFIX, max_age_ms, max_idle_ms};

/// Lifetimes in seconds. From 960 s on, the time by which a stream may outlive its TTL is capped.
const LIFETIMES_S: [u32; 10] = [1, 1, 2, 7, 60, 959, 1_000, 3_600, 86_400, 31_536_000];

/// The default of `http.producer_idle`.
const PRODUCER_IDLE_MS: u64 = 7 * 86_400_000;

/// How often a waiting client reads the wall clock.
const POLL_MS: u64 = 5;

/// How long a client waits for a deadline. Without a clock jump, most never come.
const WAIT_MAX_NS: u64 = 2_500_000_000;

/// One stream and its deadline. Methods return `None` if the turn ends early.
struct Probe<'a> {
    task: &'a mut ClientTask,
    /// The name of the stream, without the number at the end.
    prefix: String,
    /// The duration of the last request.
    latency_ms: u64,
    /// Whether the last response had a token, so that its node supports PATCH.
    has_token: bool,
}

pub(in crate::workload) async fn run(mut task: ClientTask) {
    while task.next_turn().await {
        let lifetime_s = LIFETIMES_S[task.rng.random_range(0..LIFETIMES_S.len())];
        let kind = task.rng.random_range(0..14);
        let mut probe = Probe {
            // The checker treats each turn as another client, so an indeterminate request affects only its own turn.
            prefix: format!("{PREFIX}{}g{}-", task.client.id, task.turn),
            task: &mut task,
            latency_ms: 0,
            has_token: false,
        };
        match kind {
            0..6 => probe.ttl(lifetime_s).await,
            6..8 => probe.expires_at(lifetime_s).await,
            8..11 => probe.age_retention(lifetime_s).await,
            11..13 => probe.changed_retention(lifetime_s).await,
            _ => probe.idle_producer().await,
        };
    }
}

impl Probe<'_> {
    async fn ttl(&mut self, ttl_s: u32) -> Option<()> {
        let ttl_ms = u64::from(ttl_s) * 1000;
        let options = NewStream {
            ttl_s: Some(ttl_s),
            ..self.options()
        };
        let mut used = self.send(Action::Create(options)).await?;
        if !self.task.one_in(3) {
            // At the last moment, or around the time from which a renewal is replicated.
            let idle_ms = match self.task.one_in(3) {
                true => ttl_ms.saturating_sub(self.margin_before(1)),
                false => self.task.rng.random_range(0..ttl_ms / 10),
            };
            self.wait_until(used.start + idle_ms).await?;
            let renewal = match self.task.one_in(3) {
                true => Action::Append(self.write()),
                false => read(BEGINNING.into()),
            };
            used = self.send(renewal).await?;
        }
        self.wait_until_before(used.start + ttl_ms, 1).await?;
        self.send(Action::Head).await?;
        self.wait_until_after(used.end + max_idle_ms(ttl_s)).await?;
        self.send_any().await
    }

    async fn expires_at(&mut self, lifetime_s: u32) -> Option<()> {
        let expires_ms = self.now_ms() + u64::from(lifetime_s) * 1000 + self.task.rng.random_range(0..1000);
        let options = NewStream {
            expires_ms: Some(expires_ms),
            ..self.options()
        };
        self.send(Action::Create(options)).await?;
        self.wait_until_before(expires_ms, 1).await?;
        self.send_any().await?;
        self.wait_until_after(expires_ms).await?;
        self.send_any().await
    }

    async fn age_retention(&mut self, age_s: u32) -> Option<()> {
        let age_ms = u64::from(age_s) * 1000;
        let options = NewStream {
            keeps: Policy {
                age_s: Some(age_s),
                bytes: None,
            },
            ..self.options()
        };
        let first = self.send(Action::Create(options)).await?;
        let mut last = first.clone();
        if self.task.one_in(2) {
            // Appends within an eighth of the age may be deleted together.
            let pause_ms = self.task.rng.random_range(0..age_ms / 5);
            self.wait_until(first.start + pause_ms).await?;
            let append = Action::Append(self.write());
            last = self.send(append).await?;
        }
        let appended = if self.task.one_in(2) { first.start } else { last.start };
        self.wait_until_before(appended + age_ms, 2).await?;
        self.append_and_read().await?;
        self.wait_until_after(first.end + max_age_ms(age_s)).await?;
        self.append_and_read().await
    }

    /// An age limit that is set later applies to each append from its own commit time.
    async fn changed_retention(&mut self, age_s: u32) -> Option<()> {
        let age_ms = u64::from(age_s) * 1000;
        let options = self.options();
        let first = self.send(Action::Create(options)).await?;
        // The response shows whether the next append gets a commit time.
        self.send(read(BEGINNING.into())).await?;
        let pause_ms = self.task.rng.random_range(0..age_ms / 5);
        self.wait_until(first.start + pause_ms).await?;
        let append = Action::Append(self.write());
        let last = self.send(append).await.filter(|_| self.has_token)?;
        let change = OwnCall::of_operation(Operation::SetRetention {
            age_s: Limit::Set(age_s),
            bytes: Limit::Keep,
        });
        self.send_to(0, change).await?;
        self.wait_until_before(last.start + age_ms, 2).await?;
        self.append_and_read().await?;
        self.wait_until_after(last.end + max_age_ms(age_s)).await?;
        self.append_and_read().await
    }

    /// Only a stream with 65,536 producers may evict an idle one, so a retry remains a duplicate.
    async fn idle_producer(&mut self) -> Option<()> {
        let options = self.options();
        self.send(Action::Create(options)).await?;
        let append = |write, id: &str| {
            let (id, epoch, seq) = (id.into(), 0, 0);
            let producer = Some(Producer { id, epoch, seq });
            Action::Append(Write { producer, ..write })
        };
        let (idle, new) = (append(self.write(), "idle"), append(self.write(), "new"));
        let used = self.send(idle.clone()).await?;
        self.wait_until_after(used.end + PRODUCER_IDLE_MS).await?;
        self.send(new).await?;
        self.send(idle).await.map(drop)
    }

    /// An append applies retention, and the read shows what is left.
    async fn append_and_read(&mut self) -> Option<()> {
        let append = Action::Append(self.write());
        self.send(append).await?;
        self.send(read(BEGINNING.into())).await.map(drop)
    }

    /// Sends any request whose response depends on whether the stream has expired.
    async fn send_any(&mut self) -> Option<()> {
        let (number, action) = match self.task.rng.random_range(0..8) {
            0 | 1 => (0, Action::Head),
            2 | 3 => (0, read(BEGINNING.into())),
            4 => (0, Action::Append(self.write())),
            5 => (0, Action::Delete),
            6 => {
                let blob = self.write().sent;
                (0, Action::Publish { at: 0, blob })
            }
            _ => {
                let (stream, offset, sub) = (self.name(0), None, 0);
                let fork = NewStream {
                    source: Some(Source { stream, offset, sub }),
                    ..self.options()
                };
                (1, Action::Create(fork))
            }
        };
        self.send_to(number, OwnCall::of(action)).await.map(drop)
    }

    async fn send(&mut self, action: Action) -> Option<Range<u64>> {
        self.send_to(0, OwnCall::of(action)).await
    }

    /// Sends a request. If it succeeds, returns the wall-clock times of its start and its end.
    async fn send_to(&mut self, number: u32, mut call: OwnCall) -> Option<Range<u64>> {
        call.options.is_extended = true;
        let name = self.name(number);
        let (began_ms, began_ns) = (self.now_ms(), self.now_ns());
        let (_, ending) = self.task.client.own(self.task.node, &name, &call).await;
        self.latency_ms = (self.now_ns() - began_ns).div_ceil(1_000_000);
        let Ending::Done(Answer::Own(reply)) = ending else {
            return None;
        };
        self.has_token = reply.details.token.is_some();
        (reply.status < 400).then(|| began_ms..self.now_ms())
    }

    /// Waits until this many requests can just end before a deadline.
    async fn wait_until_before(&mut self, deadline_ms: u64, requests: u64) -> Option<()> {
        let margin_ms = self.margin_before(requests);
        self.wait_until(deadline_ms.saturating_sub(margin_ms)).await
    }

    /// Waits until just after a deadline. The model allows 2 ms for the rounding of clock readings.
    async fn wait_until_after(&mut self, deadline_ms: u64) -> Option<()> {
        let margin_ms = 2 + (1 << self.task.rng.random_range(0..5));
        self.wait_until(deadline_ms + margin_ms).await
    }

    fn margin_before(&mut self, requests: u64) -> u64 {
        requests * self.latency_ms + (2 << self.task.rng.random_range(0..7))
    }

    /// Waits until the wall clock shows a time, and selects the node for the next request.
    async fn wait_until(&mut self, ms: u64) -> Option<()> {
        let (id, until_ns) = (self.task.client.id, self.now_ns() + WAIT_MAX_NS);
        self.task.state.deadlines().insert(id, ms);
        while self.now_ns() < until_ns && !self.task.state.is_stopped() {
            let left_ms = ms.saturating_sub(self.now_ms());
            if left_ms == 0 {
                break;
            }
            let pause = Duration::from_millis(left_ms.min(POLL_MS));
            self.task.client.transport.sleep(pause).await;
        }
        self.task.state.deadlines().remove(&id);
        self.task.node = self.task.random_node();
        (self.now_ms() >= ms && !self.task.state.is_stopped()).then_some(())
    }

    fn name(&self, number: u32) -> Arc<str> {
        format!("{}{number}", self.prefix).into()
    }

    fn now_ms(&self) -> u64 {
        self.task.client.transport.wall_clock_ms()
    }

    fn now_ns(&self) -> u64 {
        self.task.client.transport.now_ns()
    }

    fn options(&mut self) -> NewStream {
        NewStream {
            write: self.write(),
            ..NewStream::default()
        }
    }

    fn write(&mut self) -> Write {
        let (sent, stored) = Kind::Bytes.body(self.task.rng.as_mut(), 20);
        Write {
            content_type: "application/octet-stream".into(),
            sent,
            stored,
            ..Write::default()
        }
    }
}
