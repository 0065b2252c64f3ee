//! Jumps of all clocks to the next time that a deadline client waits for, which is just before or just after a deadline of its stream.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::BoxFuture;
use jepsen::workload::RunState;
use rand::Rng;
use sim::cluster::Cluster;
use sim::fault::{Fault, Target};

use super::{Injection, Nemesis, log_uniform, millis, sample};
use crate::transport::wall_clock_ms;

/// How often the deadlines are polled.
const POLL: Duration = Duration::from_millis(20);

/// A deadline that is nearer than this is reached without a jump.
const NEAR_MS: u64 = 40;

/// Moves all clocks forward to the earliest deadline, so that no client's is skipped.
#[derive(Clone, Debug)]
pub struct DeadlineJumps {
    /// Added before the first jump.
    delay: Duration,
    pause_ms: Range<u64>,
}

impl DeadlineJumps {
    /// The first jump comes after `delay_ms`, and there is a pause before each.
    #[must_use]
    pub fn new(delay_ms: u64, pause_ms: Range<u64>) -> Self {
        let delay = millis(delay_ms);
        Self { delay, pause_ms }
    }
}

fn jump(by_ms: u64) -> Fault {
    let (target, by_ms) = (Target::Everyone, by_ms as i64);
    Fault::ClockJump { target, by_ms }
}

impl Nemesis for DeadlineJumps {
    fn next(&mut self, rng: &mut dyn Rng) -> Option<Injection> {
        Some(Injection {
            after: std::mem::take(&mut self.delay) + sample(rng, &self.pause_ms),
            fault: jump(log_uniform(rng, NEAR_MS, 86_400_000)),
        })
    }

    fn aim<'a>(&'a self, _: Fault, cluster: &'a Cluster, clients: &'a RunState) -> BoxFuture<'a, Fault> {
        Box::pin(async move {
            loop {
                if let Some(deadline_ms) = clients.next_deadline_ms()
                    && let Some(now_ms) = wall_clock_ms(cluster)
                    && deadline_ms > now_ms + NEAR_MS
                {
                    return jump(deadline_ms - now_ms);
                }
                cluster.sleep(POLL).await;
            }
        })
    }

    fn describe(&self) -> String {
        let pause_ms = &self.pause_ms;
        format!("clock-jump everyone to the next deadline of a client; every {pause_ms:?} ms")
    }
}
