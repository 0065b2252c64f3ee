//! Metrics of HTTP: answers by method and status, refusals by error code, and how long clients waited for the first byte.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use http::{Method, StatusCode, Uri};
use net::rt::Mutex;
use node_controlplane::admin::exposition::{self, Metric, Samples, metric_table};
use node_policy::budget;

use super::{
    body::Budget,
    routes::{BATCH_PATH, FOLLOW_PATH},
};

const METRICS: &[Metric<Counts>] = metric_table! {
    Counter "holdfast_http_requests_total" "HTTP requests, by method and response status." |counts| counts.requests();
    Counter "holdfast_http_appends_total" "Appends that have stored data." |counts| read(&counts.appends);
    Histogram "holdfast_http_first_byte_seconds" "Time from receiving the request headers to sending the response headers." |counts| counts.times();
    Counter "holdfast_http_rejections_total" "Requests rejected because of a limit or a server-side failure, by error code."
        |counts| counts.rejections();
    Gauge "holdfast_http_held_bytes" "Bytes of request bodies held in memory." |counts| counts.budget.held();
    Gauge "holdfast_http_read_memory_bytes" "Bytes that count against http.max_read_memory." |counts| counts.read_memory.held();
    Counter "holdfast_http_preemptions_total" "Requests that gave way to others because a budget was exhausted."
        |counts| counts.budget.revocations() + counts.read_memory.revocations() + counts.readers.revocations();
};

/// Methods with a label of their own.
const METHODS: [&str; 8] = ["GET", "HEAD", "PUT", "POST", "PATCH", "DELETE", "OPTIONS", "other"];

/// Statuses from 100 to 599, each with its own count; the server makes no others.
const STATUSES: usize = 500;

/// Upper bounds of the histogram's buckets, in microseconds; longer times are in one more.
const BOUNDS_US: [u64; 14] = [
    250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 10_000_000,
];

/// Counts of one node.
pub(super) struct Counts {
    answers: Box<[AtomicU64]>,
    /// Apart from the answers to POST, which also reads streams and serves workers.
    appends: AtomicU64,
    writes: Times,
    reads: Times,
    /// Apart from the others: a live read waits because it was asked to.
    live_reads: Times,
    /// By error code, of which there are some dozens.
    rejections: Mutex<BTreeMap<&'static str, u64>>,
    budget: Arc<Budget>,
    read_memory: Arc<budget::Budget>,
    readers: Arc<budget::Budget>,
}

#[derive(Default)]
struct Times {
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

impl Counts {
    /// Counts nothing yet. `budget` knows how many bytes of bodies are held.
    pub(super) fn new(budget: Arc<Budget>, read_memory: Arc<budget::Budget>, readers: Arc<budget::Budget>) -> Self {
        Self {
            answers: (0..METHODS.len() * STATUSES).map(|_| AtomicU64::new(0)).collect(),
            appends: AtomicU64::new(0),
            writes: Times::default(),
            reads: Times::default(),
            live_reads: Times::default(),
            rejections: Mutex::default(),
            budget,
            read_memory,
            readers,
        }
    }

    /// Counts an answer whose head was ready this long after the request's head; its body may still be on its way.
    pub(super) fn answered(&self, method: &Method, uri: &Uri, status: StatusCode, after: Duration) {
        // Its items are counted instead. Its own status would hide their errors.
        if status == StatusCode::OK && uri.path() == BATCH_PATH {
            return;
        }
        let is_live = |query: &str| {
            query
                .split('&')
                .any(|pair| pair.starts_with("live=") && pair != "live=false")
        };
        let times = match *method {
            _ if uri.path() == FOLLOW_PATH => &self.live_reads,
            Method::PUT | Method::POST | Method::PATCH | Method::DELETE => &self.writes,
            _ if uri.query().is_some_and(is_live) => &self.live_reads,
            _ => &self.reads,
        };
        self.count(method, status, times, after);
    }

    /// Counts the result of an item of `POST /v1/append`.
    pub(super) fn item_finished(&self, method: &Method, status: StatusCode, after: Duration) {
        self.count(method, status, &self.writes, after);
    }

    /// Counts an append that has stored data.
    pub(super) fn appended(&self) {
        self.appends.fetch_add(1, Ordering::Relaxed);
    }

    fn count(&self, method: &Method, status: StatusCode, times: &Times, after: Duration) {
        let last = METHODS.len() - 1;
        let method_at = METHODS.iter().position(|name| name == &method.as_str()).unwrap_or(last);
        let status_at = usize::from(status.as_u16()).saturating_sub(100).min(STATUSES - 1);
        self.answers[method_at * STATUSES + status_at].fetch_add(1, Ordering::Relaxed);
        let us = u64::try_from(after.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < us);
        times.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        times.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    /// Counts a refusal that other clients could have met, too: limits, backpressure, no leader, a full disk. Mistakes in the
    /// request itself do not count.
    pub(super) fn rejected(&self, status: StatusCode, code: &'static str) {
        let is_counted = status.is_server_error()
            || matches!(
                status,
                StatusCode::REQUEST_TIMEOUT | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::TOO_MANY_REQUESTS
            );
        if is_counted {
            let mut rejections = self.rejections.acquire();
            *rejections.entry(code).or_default() += 1;
        }
    }

    /// Adds the metrics of HTTP to a page.
    pub(super) fn write(&self, page: &mut String) {
        exposition::write(page, METRICS, self);
    }

    fn requests(&self) -> Samples {
        let counts = self.answers.iter().map(read).enumerate();
        Samples::labelled(counts.filter(|(_, count)| *count > 0).map(|(at, count)| {
            let (method, status) = (METHODS[at / STATUSES].to_owned(), at % STATUSES + 100);
            (vec![("method", method), ("status", status.to_string())], count)
        }))
    }

    fn times(&self) -> Samples {
        let classes = [
            ("write", &self.writes),
            ("read", &self.reads),
            ("live", &self.live_reads),
        ];
        Samples::concat(classes.map(|(class, times)| {
            let counts: Vec<u64> = times.buckets.iter().map(read).collect();
            let sum = Duration::from_micros(read(&times.sum_us));
            Samples::histogram(vec![("errand", class.to_owned())], &BOUNDS_US, &counts, sum)
        }))
    }

    fn rejections(&self) -> Samples {
        let rejections = self.rejections.acquire();
        let sample = |(code, count): (&&'static str, &u64)| (vec![("reason", (*code).to_owned())], *count);
        Samples::labelled(rejections.iter().map(sample))
    }
}

fn read(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_documented() {
        exposition::assert_documented(METRICS, include_str!("../../../../docs/reference/metrics.md"));
    }

    #[test]
    fn answers_are_counted_by_method_status_and_class() {
        let empty = budget::Budget::new(0, Duration::ZERO);
        let counts = Counts::new(Budget::new(0), empty.clone(), empty);
        let answered = |method: Method, target, status: u16, us| {
            let status = StatusCode::from_u16(status).expect("a status");
            counts.answered(&method, &Uri::from_static(target), status, Duration::from_micros(us));
        };
        answered(Method::POST, "/a", 204, 250);
        answered(Method::POST, "/a", 204, 251);
        answered(Method::PATCH, "/a", 204, 0);
        answered(Method::GET, "/v1/follow?stream=a", 400, 100);
        answered(Method::GET, "/a?offset=-1", 200, 20_000_000);
        answered(Method::GET, "/a?offset=-1&live=sse", 200, 100);
        answered(Method::from_bytes(b"BREW").expect("a method"), "/a", 405, 1);
        counts.rejected(StatusCode::SERVICE_UNAVAILABLE, "no_leader");
        counts.rejected(StatusCode::INSUFFICIENT_STORAGE, "disk_full");
        counts.rejected(StatusCode::INSUFFICIENT_STORAGE, "disk_full");
        counts.rejected(StatusCode::NOT_FOUND, "stream_not_found");
        let mut page = String::new();
        counts.write(&mut page);
        for line in [
            "holdfast_http_requests_total{method=\"POST\",status=\"204\"} 2",
            "holdfast_http_requests_total{method=\"GET\",status=\"200\"} 2",
            "holdfast_http_requests_total{method=\"PATCH\",status=\"204\"} 1",
            "holdfast_http_requests_total{method=\"other\",status=\"405\"} 1",
            "holdfast_http_first_byte_seconds_bucket{errand=\"write\",le=\"0.00025\"} 2",
            "holdfast_http_first_byte_seconds_bucket{errand=\"write\",le=\"0.0005\"} 3",
            "holdfast_http_first_byte_seconds_bucket{errand=\"read\",le=\"10\"} 1",
            "holdfast_http_first_byte_seconds_bucket{errand=\"read\",le=\"+Inf\"} 2",
            "holdfast_http_first_byte_seconds_count{errand=\"live\"} 2",
            "holdfast_http_first_byte_seconds_sum{errand=\"write\"} 0.000501",
            "holdfast_http_rejections_total{reason=\"no_leader\"} 1",
            "holdfast_http_rejections_total{reason=\"disk_full\"} 2",
        ] {
            assert!(page.lines().any(|found| found == line), "{line} is not in\n{page}");
        }
        assert!(
            !page.contains("stream_not_found"),
            "a mistake of the client is no rejection"
        );
    }
}
