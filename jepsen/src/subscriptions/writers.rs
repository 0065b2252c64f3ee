//! Writers of the subscribed streams.

use super::api::TEXT;
use super::history::Outcome;
use super::names::{RECREATED, STABLE_STREAMS, is_missing, stable};
use super::subscribers::Subscribers;

const RECREATED_STREAMS: u64 = 2;
const BURST_STREAMS: u64 = 100;

/// The stream that shows that idle subscriptions still wake at the end of the run.
pub(super) const LAST: &str = "feeds/burst/last";

pub(super) fn recreated(number: u64) -> String {
    format!("{RECREATED}{number}")
}

impl Subscribers {
    pub(super) fn random_stable(&self) -> String {
        stable(self.random(0..STABLE_STREAMS))
    }

    pub(super) async fn write_stable(&self) {
        while self.next_turn(10..600).await {
            self.write(&self.random_stable()).await;
        }
    }

    pub(super) async fn write_recreated(&self) {
        while self.next_turn(20..800).await {
            let stream = recreated(self.random(0..RECREATED_STREAMS));
            if self.one_in(5) {
                self.delete_stream(&stream).await;
            }
            self.write(&stream).await;
        }
    }

    /// Writes a few records to a new stream, and never again: no later append can make up for a lost notification.
    pub(super) async fn write_bursts(&self) {
        for number in 0..BURST_STREAMS {
            if !self.next_turn(100..1500).await {
                return;
            }
            let stream = format!("feeds/burst/{number}");
            self.create_stream(&stream, TEXT).await;
            for _ in 0..self.random(1..4) {
                self.append(&stream).await;
                self.pause(0..60).await;
            }
        }
    }

    /// Appends a record, and creates the stream if that is necessary.
    pub(super) async fn write(&self, stream: &str) -> Outcome {
        match self.append(stream).await {
            Outcome::Rejected(code) if is_missing(&code) && self.create_stream(stream, TEXT).await => {
                self.append(stream).await
            }
            outcome => outcome,
        }
    }
}
