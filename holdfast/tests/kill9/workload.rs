//! Writers, and the verification of what they wrote.
//!
//! Each record is a padded line `writer number`. Plain writers send each number once, whatever the outcome; producers retry until
//! it is acknowledged. Several of both share a stream.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use harness::TIMEOUT;
use http::Request;
use http_body_util::Full;
use net::{rt, serve::Client};

use super::process::{client, get};

/// The length of a record.
const LINE_BYTES: usize = 256;

/// An acknowledged append.
#[derive(Clone, Copy, Debug)]
struct Acknowledged {
    sent: Instant,
    answered: Instant,
}

/// A stream with its acknowledged appends.
struct Log {
    name: String,
    /// By writer and number.
    acknowledged: Mutex<BTreeMap<(usize, u64), Acknowledged>>,
}

/// Running writers.
pub(crate) struct Workload {
    authorities: Vec<String>,
    logs: Vec<Arc<Log>>,
    writers: Vec<rt::JoinHandle<()>>,
    stop: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
    unknown: Arc<AtomicU64>,
}

impl Workload {
    /// Creates the streams and starts writers: for each stream, two of each kind at every node.
    pub(crate) async fn start(authorities: &[String], streams: usize) -> Workload {
        Self::start_writers(authorities, streams, 4, Duration::ZERO).await
    }

    /// A load that takes little CPU: for each stream, one producer at every node, which pauses after each append.
    pub(crate) async fn light(authorities: &[String]) -> Workload {
        Self::start_writers(authorities, 3, 1, Duration::from_millis(400)).await
    }

    async fn start_writers(authorities: &[String], streams: usize, writers: usize, pause: Duration) -> Workload {
        let client = client();
        let mut load = Workload {
            authorities: authorities.to_vec(),
            logs: Vec::new(),
            writers: Vec::new(),
            stop: Arc::default(),
            count: Arc::default(),
            unknown: Arc::default(),
        };
        for at in 0..streams {
            let name = format!("log-{at}");
            create(&client, &authorities[at % authorities.len()], &name).await;
            load.logs.push(Arc::new(Log {
                name,
                acknowledged: Mutex::default(),
            }));
        }
        for (at, authority) in authorities.iter().enumerate() {
            for log in load.logs.clone() {
                for kind in 0..writers {
                    let writer = Writer {
                        id: at * 4 + kind,
                        producer: kind % 2 == 0,
                        pause,
                        uri: format!("http://{authority}/v1/stream/{}", log.name),
                        log: log.clone(),
                        client: super::process::client(),
                        stop: load.stop.clone(),
                        count: load.count.clone(),
                        unknown: load.unknown.clone(),
                    };
                    load.writers.push(rt::spawn("writer", writer.write()));
                }
            }
        }
        load
    }

    /// The number of acknowledged appends.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// The number of acknowledged appends that were first sent after this time.
    pub(crate) fn count_sent_after(&self, time: Instant) -> usize {
        let count = |log: &Arc<Log>| {
            let acknowledged = log.acknowledged.lock().unwrap();
            acknowledged.values().filter(|append| append.sent > time).count()
        };
        self.logs.iter().map(count).sum()
    }

    /// Waits for this many more acknowledgements.
    pub(crate) async fn progress(&self, more: u64, why: &str) {
        let (from, began) = (self.count(), Instant::now());
        while self.count() < from + more {
            assert!(
                began.elapsed() < TIMEOUT,
                "{why}: only {} of {more} appends acknowledged",
                self.count() - from
            );
            rt::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops the writers after their current append.
    pub(crate) async fn stop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        for writer in self.writers.drain(..) {
            writer.await.expect("a writer does not panic");
        }
    }

    /// Checks every stream on every node against the acknowledged appends, and returns a summary.
    pub(crate) async fn verify(&self) -> String {
        self.verify_at(&self.authorities).await
    }

    /// The same on these nodes.
    pub(crate) async fn verify_at(&self, authorities: &[String]) -> String {
        let client = client();
        let mut stored = 0;
        for log in &self.logs {
            let mut first: Option<Bytes> = None;
            for authority in authorities {
                let content = read(&client, authority, &log.name).await;
                if let Some(first) = &first {
                    assert!(*first == content, "{} differs at {authority}", log.name);
                }
                stored += log.check(&content);
                first = Some(content);
            }
        }
        let stored = stored / authorities.len();
        let unknown = self.unknown.load(Ordering::SeqCst);
        assert!(self.count() > 0, "nothing was acknowledged, so nothing was tested");
        format!(
            "{} acknowledged, {unknown} without an answer, {stored} stored",
            self.count()
        )
    }
}

impl Log {
    /// Checks that acknowledged records are stored, once and in order. Returns the number of records.
    fn check(&self, content: &[u8]) -> usize {
        let name = &self.name;
        let acknowledged = self.acknowledged.lock().unwrap();
        let mut found = Vec::new();
        for line in content.split_inclusive(|byte| *byte == b'\n') {
            assert_eq!(
                line.len(),
                LINE_BYTES,
                "{name}: a torn record: {:?}",
                String::from_utf8_lossy(line)
            );
            let text = std::str::from_utf8(line).expect("only what was written");
            let mut words = text.split_whitespace();
            let mut number = || {
                words
                    .next()
                    .and_then(|word| word.parse::<u64>().ok())
                    .expect("only what was written")
            };
            let (writer, number) = (number() as usize, number());
            found.push((writer, number));
        }
        // The numbers of a writer must increase, but an append with an unknown outcome may be stored after later ones.
        let mut last = BTreeMap::<usize, u64>::new();
        for (writer, number) in &found {
            let before = last.get(writer).copied();
            last.insert(*writer, before.unwrap_or(0).max(*number));
            assert!(
                before < Some(*number) || !acknowledged.contains_key(&(*writer, *number)),
                "{name}: writer {writer}: {number} follows {before:?}"
            );
        }
        let there: std::collections::BTreeSet<_> = found.iter().copied().collect();
        assert_eq!(there.len(), found.len(), "{name}: a record is stored twice");
        let lost: Vec<_> = acknowledged.keys().filter(|key| !there.contains(key)).collect();
        assert!(
            lost.is_empty(),
            "{name}: acknowledged and lost: {} of {}: {lost:?}",
            lost.len(),
            acknowledged.len()
        );
        // An append that was acknowledged before another was sent precedes it.
        let mut earliest_answer_after: Option<(Instant, (usize, u64))> = None;
        for key in found.iter().rev() {
            let Some(append) = acknowledged.get(key) else { continue };
            if let Some((answered, later)) = earliest_answer_after {
                assert!(
                    answered >= append.sent,
                    "{name}: {later:?} was answered before {key:?} was sent, and stands after"
                );
            }
            if earliest_answer_after.is_none_or(|(answered, _)| append.answered < answered) {
                earliest_answer_after = Some((append.answered, *key));
            }
        }
        found.len()
    }
}

/// A writer of a stream at a node.
struct Writer {
    id: usize,
    producer: bool,
    /// After each attempt.
    pause: Duration,
    uri: String,
    log: Arc<Log>,
    client: Client,
    stop: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
    unknown: Arc<AtomicU64>,
}

impl Writer {
    async fn write(self) {
        let mut number = 0;
        // The time of the first attempt, which may be the one that was stored.
        let mut first_sent = None;
        while !self.stop.load(Ordering::SeqCst) {
            let sent = *first_sent.get_or_insert_with(Instant::now);
            let acknowledged = self.append(number).await;
            if acknowledged {
                let append = Acknowledged {
                    sent,
                    answered: Instant::now(),
                };
                self.log.acknowledged.lock().unwrap().insert((self.id, number), append);
                self.count.fetch_add(1, Ordering::SeqCst);
            } else {
                self.unknown.fetch_add(1, Ordering::SeqCst);
                rt::sleep(Duration::from_millis(20)).await;
            }
            if acknowledged || !self.producer {
                number += 1;
                first_sent = None;
            }
            if !self.pause.is_zero() {
                rt::sleep(self.pause).await;
            }
        }
    }

    /// Returns whether the append was acknowledged. An error of the client fails the test.
    async fn append(&self, number: u64) -> bool {
        let text = format!("{} {number}", self.id);
        let body = Bytes::from(format!("{text:<width$}\n", width = LINE_BYTES - 1));
        let mut request = Request::post(&self.uri).header("content-type", "text/plain");
        if self.producer {
            request = request.header("producer-id", format!("w{}", self.id));
            request = request
                .header("producer-epoch", "0")
                .header("producer-seq", number.to_string());
        }
        let request = request.body(Full::new(body)).expect("a valid request");
        match self.client.call(request, Duration::from_secs(5)).await {
            Err(_) => false,
            Ok(answer) if answer.status().is_success() => true,
            Ok(answer) if answer.status().is_server_error() => false,
            Ok(answer) => panic!("{} {number}: {} {:?}", self.uri, answer.status(), answer.body()),
        }
    }
}

/// Creates a stream, and retries until there is a leader.
async fn create(client: &Client, authority: &str, name: &str) {
    let began = Instant::now();
    loop {
        let put = Request::put(format!("http://{authority}/v1/stream/{name}")).header("content-type", "text/plain");
        let put = put.body(Full::new(Bytes::new())).expect("a valid request");
        let answer = client.call(put, Duration::from_secs(5)).await;
        if let Ok(answer) = &answer
            && answer.status().is_success()
        {
            return;
        }
        assert!(began.elapsed() < TIMEOUT, "creating {name} at {authority}: {answer:?}");
        rt::sleep(Duration::from_millis(50)).await;
    }
}

/// Reads the whole stream from this node.
async fn read(client: &Client, authority: &str, name: &str) -> Bytes {
    let mut content = Vec::new();
    let mut offset = "-1".to_owned();
    let began = Instant::now();
    loop {
        let answer = get(client, &format!("http://{authority}/v1/stream/{name}?offset={offset}")).await;
        match answer {
            Ok(answer) if answer.status() == 200 => {
                let header = |name| {
                    answer
                        .headers()
                        .get(name)
                        .map(|value| value.to_str().unwrap().to_owned())
                };
                content.extend_from_slice(answer.body());
                if header("stream-up-to-date").as_deref() == Some("true") {
                    return content.into();
                }
                offset = header("stream-next-offset").expect("every answer has it");
            }
            answer => {
                assert!(began.elapsed() < TIMEOUT, "reading {name} at {authority}: {answer:?}");
                rt::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}
