//! `create-on-append-idempotence`: producers append to a stream that does not exist, all at once and with `Stream-Create`.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use rand::RngExt;

use super::client::{Call, Client};
use super::violation::{CREATION, CheckError, CheckResult};

/// Concurrent senders. They have fewer producers, so some repeat each other, as after a timeout of the client.
const SENDERS: RangeInclusive<usize> = 2..=4;

const APPENDS: usize = 2;

/// How often an append is sent, each time to another node.
const ATTEMPTS: usize = 2;

/// How much later than the first one a sender may start, in microseconds.
const RACE_US: u64 = 5000;

fn line(producer: usize, seq: usize) -> String {
    format!("{producer}-{seq}\n")
}

/// Whether the stream has a prefix of each producer's appends, which includes the acknowledged ones, and nothing else.
fn is_stored_once(body: &str, producers: &[usize], acknowledged: &[usize]) -> bool {
    let mut stored = vec![0; producers.len()];
    for found in body.split_inclusive('\n') {
        let next = (0..stored.len()).find(|producer| found == line(*producer, stored[*producer]));
        let Some(producer) = next else {
            return false;
        };
        stored[producer] += 1;
    }
    let mut senders = producers.iter().zip(acknowledged);
    senders.all(|(producer, count)| stored[*producer] >= *count)
}

impl Client {
    pub(super) async fn race_to_create(&mut self) -> CheckResult {
        let (number, epoch) = (self.observations().next_number(), self.epoch());
        // Sometimes they race to create the bucket, too.
        let bucket = if self.rng.random_bool(0.3) { number } else { 0 };
        let stream = format!("inboxes-{bucket}/{number}");
        let count = self.rng.random_range(SENDERS);
        let producers: Vec<usize> = (0..count).map(|_| self.rng.random_range(0..count - 1)).collect();
        let senders = producers.iter().map(|&producer| {
            let delay = Duration::from_micros(self.rng.random_range(0..RACE_US));
            (producer, delay, [(); ATTEMPTS].map(|()| self.any_node()))
        });
        let senders: Vec<_> = senders.collect();
        let sent = senders
            .into_iter()
            .map(|(producer, delay, nodes)| self.produce(&stream, producer, delay, nodes));
        let (acknowledged, results): (Vec<usize>, Vec<CheckResult>) = join_all(sent).await.into_iter().unzip();
        let errors = results.into_iter().filter_map(Result::err);
        let gravest = errors.max_by_key(|error| matches!(error, CheckError::Violation(_)));
        if let Some(CheckError::Violation(failure)) = gravest {
            return Err(failure.into());
        }
        let reply = self.call_any(Call::to(CREATION, "GET", &stream)).await?;
        self.stay_in(epoch)?;
        let body = match reply.status {
            StatusCode::OK => reply.body.as_str(),
            StatusCode::NOT_FOUND => "",
            _ => return Err(reply.unexpected()),
        };
        if !is_stored_once(body, &producers, &acknowledged) {
            let reason =
                format!("the producers {producers:?} had {acknowledged:?} appends acknowledged, but got {body:?}");
            return reply.fail(reason);
        }
        gravest.map_or(Ok(()), Err)
    }

    /// Returns how many appends were acknowledged, and why the others were not.
    async fn produce(
        &self,
        stream: &str,
        producer: usize,
        delay: Duration,
        nodes: [usize; ATTEMPTS],
    ) -> (usize, CheckResult) {
        self.cluster.sleep(delay).await;
        let epoch = self.epoch();
        let (mut seq, mut attempt) = (0, 0);
        while seq < APPENDS && self.epoch() == epoch {
            let call = Call::to(CREATION, "POST", stream)
                .header("Stream-Create", "true")
                .producer(producer.to_string(), seq)
                .body("text/plain", line(producer, seq));
            match self.call(nodes[attempt], call).await {
                Ok(reply) if reply.status.is_success() => seq += 1,
                Ok(reply) => return (seq, Err(reply.unexpected())),
                Err(_) if attempt + 1 < ATTEMPTS => attempt += 1,
                Err(error) => return (seq, Err(error)),
            }
        }
        (seq, Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledged_appends_are_stored_once_and_in_order() {
        for (body, is_valid) in [
            ("0-0\n1-0\n0-1\n", true),
            ("1-0\n0-0\n0-1\n1-1\n", true),
            ("0-0\n0-1\n", false),
            ("0-0\n0-0\n1-0\n0-1\n", false),
            ("0-1\n1-0\n0-0\n", false),
        ] {
            assert_eq!(is_stored_once(body, &[0, 0, 1], &[2, 0, 1]), is_valid, "{body:?}");
        }
    }
}
