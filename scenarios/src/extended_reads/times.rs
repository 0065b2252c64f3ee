//! `since-completeness`: reads that start at a time. The observations check them at the end, when most commit times are known.

use rand::RngExt;

use super::client::{Call, Client};
use super::observations::Seek;
use super::records::{JSON, Time, is_json, true_time};
use super::violation::{CheckError, CheckResult, SINCE};

impl Client {
    /// Pages through any stream, and then seeks in it.
    pub(super) async fn read_pages_and_since(&mut self) -> CheckResult {
        let stream = self.any_stream();
        self.read_pages(&stream).await?;
        let since = self.time_near_a_record(&stream);
        self.seek(&stream, since).await
    }

    /// A new record must have a commit time, and `since` must find it.
    pub(super) async fn check_new_time(&mut self) -> CheckResult {
        // This request shows whether the cluster stores times.
        self.seek(JSON, true_time(self.now_ns())).await?;
        self.append_conclusively(JSON).await?;
        self.read_pages(JSON).await?;
        let node = self.any_node();
        let last = |client: &Self| {
            let observations = client.observations();
            let token = observations.token(JSON, client.epoch())?;
            let (offset, record) = observations.records(token).next_back()?;
            Some((token.to_owned(), offset, record.time.clone()))
        };
        if let Some((token, offset, Time::Unknown)) = last(self) {
            self.read_forward(node, JSON, offset, Some(token)).await?;
        }
        match last(self) {
            Some((.., Time::At(time))) => self.seek(JSON, time).await,
            last => Err(CheckError::Interrupted(format!("a new record has no time: {last:?}"))),
        }
    }

    /// The commit time of a known record, or a true time around its commit.
    fn time_near_a_record(&mut self, stream: &str) -> String {
        let records: Vec<_> = {
            let observations = self.observations();
            let token = observations.token(stream, self.epoch()).unwrap_or_default();
            let records = observations.records(token);
            records
                .map(|(_, record)| (record.time.clone(), record.sent_ns..=record.seen_ns))
                .collect()
        };
        if records.is_empty() {
            return true_time(self.now_ns());
        }
        match self.one_of(&records) {
            (Time::At(time), _) if self.rng.random_bool(0.6) => time,
            (_, period) if self.rng.random() => true_time(*period.start()),
            (_, period) => true_time(self.rng.random_range(period)),
        }
    }

    async fn seek(&mut self, stream: &str, since: String) -> CheckResult {
        let envelope = is_json(stream);
        let target = format!("{stream}?since={since}&max_bytes=300&envelope={envelope}");
        let reply = self.call_any(Call::to(SINCE, "GET", &target)).await?;
        if self.is_gone(&reply, stream, None, None)? {
            return Ok(());
        }
        let page = self.parse_page(&reply, stream, None, envelope)?;
        self.observations().seeks.push(Seek {
            since,
            earliest: page.earliest,
            start: page.start,
            has_record: page.end.next > page.start,
            source: page.source,
        });
        Ok(())
    }
}
