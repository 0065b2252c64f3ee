//! Requests and bytes that go to the object store and come from it; compressed objects and backups.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use net::rng::{RngSource, RngStream};
use net::rt;
use node::config::Config;
use node::objects::{Store, TrafficNow};
use node_testkit::time::until;
use rand::RngExt;

use crate::pages::fixture::{BINARY, Fixture, JSON, with_fixture};
use crate::recovery::use_bucket;

const OBJECTS: &str = "/group-";
const BACKUPS: &str = "/record/";

/// Generates the tokens of language model responses.
struct Tokens {
    rng: RngStream,
    vocabulary: Vec<String>,
}

impl Tokens {
    fn new() -> Self {
        const LETTERS: &[u8] = b"eeeeeettttaaaaooooiiinnnsssrrrhhhllddccumfpgwybvk";
        let mut rng = RngSource::from_seed(1).stream("tokens");
        // Frequent words are short.
        let word = |rank: u32| {
            let letters = (0..2 + rank.ilog2() / 3).map(|_| char::from(LETTERS[rng.random_range(0..LETTERS.len())]));
            letters.collect::<String>()
        };
        let vocabulary = (1..=5000).map(word).collect();
        Self { rng, vocabulary }
    }

    /// About 50 bytes, with a word drawn by Zipf's law.
    fn token(&mut self) -> String {
        let rank = (self.vocabulary.len() as f64).powf(self.rng.random()) as usize;
        format!(
            r#"{{"type":"text-delta","id":"txt-0","delta":" {}"}}"#,
            self.vocabulary[rank - 1]
        )
    }

    fn take(&mut self, count: usize) -> Vec<String> {
        (0..count).map(|_| self.token()).collect()
    }

    fn id(&mut self) -> String {
        format!("{:032x}", self.rng.random::<u128>())
    }
}

fn store(fixture: &Fixture) -> &Arc<Store> {
    fixture.server.node.service().cold.as_ref().expect("an object store")
}

fn traffic(fixture: &Fixture) -> TrafficNow {
    store(fixture).traffic().now()
}

/// The files in the object store whose keys contain `part`.
async fn files(fixture: &Fixture, part: &str) -> Vec<(String, Bytes)> {
    let (backend, mut files) = (fixture.backend(), Vec::new());
    for key in backend.list("", None, usize::MAX).await.unwrap() {
        if key.contains(part) {
            files.push((key.clone(), backend.get_range(&key, 0..u64::MAX).await.unwrap()));
        }
    }
    files
}

async fn stored_bytes(fixture: &Fixture, part: &str) -> f64 {
    files(fixture, part)
        .await
        .iter()
        .map(|(_, file)| file.len() as f64)
        .sum()
}

async fn until_backed_up(fixture: &Fixture) {
    let groups = fixture.server.node.groups();
    for group in groups.ids() {
        let applied = groups.applied(group).unwrap().index;
        until("the backup is complete", async || {
            store(fixture).recorded(group) > applied
        })
        .await;
    }
}

#[test]
fn interleaved_tokens_are_uploaded_in_a_fraction_of_their_size() {
    let backed_up = |config: &mut Config| {
        use_bucket(config);
        config.cold.record_every = Duration::from_secs(5);
    };
    with_fixture(backed_up, async |fixture| {
        let (mut tokens, mut writers, mut payload) = (Tokens::new(), Vec::new(), 0.0);
        until_backed_up(fixture).await;
        for _ in 0..24 {
            writers.push((fixture.create(&tokens.id(), JSON).await.path, tokens.id(), 0_u32));
        }
        for _ in 0..500 {
            fixture.advance_clock(tokens.rng.random_range(1..20));
            let mut appends = Vec::new();
            for (path, producer, sequence) in &mut writers {
                if tokens.rng.random() {
                    appends.push((tokens.token(), &*path, &*producer, sequence.to_string()));
                    *sequence += 1;
                }
            }
            // By token, so that the writers have no fixed order.
            appends.sort();
            let server = &fixture.server;
            let sent = appends.iter().map(|(token, path, producer, sequence)| async move {
                let headers = [
                    ("content-type", JSON),
                    ("producer-id", producer.as_str()),
                    ("producer-epoch", "0"),
                    ("producer-seq", sequence.as_str()),
                ];
                let response = server.call("POST", path, &headers, token.as_bytes()).await;
                assert!(response.status().is_success(), "{response:?}");
                token.len() as f64
            });
            payload += join_all(sent).await.into_iter().sum::<f64>();
        }
        until_backed_up(fixture).await;
        let log = stored_bytes(fixture, BACKUPS).await / payload;
        // The periodic backup of the whole state uploads hot tokens again. The loss of the files forces one.
        for (key, _) in files(fixture, BACKUPS).await {
            fixture.backend().delete(&key).await.unwrap();
        }
        fixture.restart(|_| {}).await;
        until_backed_up(fixture).await;
        let state = stored_bytes(fixture, BACKUPS).await / payload;
        fixture.tier().await;
        let tiering = stored_bytes(fixture, OBJECTS).await / payload;
        println!("bytes uploaded per payload byte: tiering {tiering:.3}, backup of log {log:.3}, of state {state:.3}");
        assert!(tiering <= 0.15 && log + state <= 0.6);
    });
}

#[test]
fn a_chat_that_was_tiered_turn_by_turn_fetches_only_its_own_bytes_and_only_once() {
    with_fixture(
        |_| {},
        async |fixture| {
            let (mut tokens, mut chats) = (Tokens::new(), Vec::new());
            for _ in 0..12 {
                chats.push(fixture.create(&tokens.id(), JSON).await);
            }
            let turns = 80;
            for _ in 0..turns {
                for chat in &mut chats {
                    fixture.append(chat, &tokens.take(40)).await;
                }
                fixture.tier().await;
            }
            fixture.restart(|_| {}).await;
            let chat = &chats[5];
            for _ in 0..2 {
                assert!(fixture.get(chat, "offset=-1").await.body() == &chat.body(0, chat.tail()));
                assert_eq!(traffic(fixture).gets, turns);
            }
            let ratio = traffic(fixture).get_bytes as f64 / chat.tail() as f64;
            println!("bytes fetched per byte returned: {ratio:.3}");
            assert!(ratio <= 0.25);
        },
    );
}

#[test]
fn a_large_stream_is_prefetched_in_few_requests_and_only_for_a_sequential_reader() {
    with_fixture(
        |_| {},
        async |fixture| {
            let (mut stream, mebibyte) = (fixture.create("large", BINARY).await, ["x".repeat(1 << 20)]);
            for _ in 0..24 {
                fixture.append(&mut stream, &mebibyte).await;
            }
            // After each object, the age of the remaining data starts again.
            while rt::timeout(Duration::from_secs(1), fixture.tier()).await.is_err() {}
            // The first request fetches one block, and later ones four, or the rest of an object.
            for (page, end, requests) in [
                (24 << 20, 24 << 20, 7),
                (200_000, 24 << 20, 7),
                (100, 100, 1),
                (1 << 20, 1 << 20, 2),
            ] {
                fixture.restart(|_| {}).await;
                // The first audit reads the directories of the objects.
                rt::sleep(Duration::from_millis(500)).await;
                let before = traffic(fixture).gets;
                for from in (0..end).step_by(page) {
                    let response = fixture
                        .get(&stream, &format!("offset={from:020}&max_bytes={page}"))
                        .await;
                    assert!(response.body() == &stream.body(from, end.min(from + page as u64)));
                }
                rt::sleep(Duration::from_millis(100)).await;
                assert_eq!(traffic(fixture).gets - before, requests, "pages of {page} up to {end}");
            }
        },
    );
}

#[test]
fn a_corrupt_or_truncated_frame_is_not_served_until_the_object_is_restored() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut stream = fixture.create("log", JSON).await;
            fixture.append(&mut stream, &Tokens::new().take(500)).await;
            fixture.tier().await;
            fixture.restart(|_| {}).await;
            let (key, intact) = files(fixture, OBJECTS).await.remove(0);
            let mut flipped = intact.to_vec();
            flipped[intact.len() / 2] ^= 1;
            for object in [
                flipped.into(),
                intact.slice(..intact.len() - 1),
                intact.slice(..5),
                intact.clone(),
            ] {
                fixture.backend().delete(&key).await.unwrap();
                fixture
                    .backend()
                    .put_if_absent(&key, vec![object.clone()])
                    .await
                    .unwrap();
                let response = fixture.server.call("GET", &stream.path, &[], b"").await;
                match object == intact {
                    true => assert!(response.body() == &stream.body(0, stream.tail())),
                    false => assert!(response.status().is_server_error(), "{response:?}"),
                }
            }
        },
    );
}

#[test]
fn a_compressed_create_body_is_rewritten_after_a_trim_inside_a_frame() {
    let sweeping = |config: &mut Config| {
        config.cold.reference = 100_000;
        config.cold.sweep_every = Duration::from_millis(100);
        config.cold.grace = Duration::from_millis(100);
    };
    with_fixture(sweeping, async |fixture| {
        let (body, below) = (Tokens::new().take(20_000).concat(), 600_000);
        let headers = [("content-type", BINARY)];
        fixture.server.call("PUT", "chat/log", &headers, body.as_bytes()).await;
        let (original, _) = files(fixture, OBJECTS).await.remove(0);
        let mut stream = fixture.create("other", BINARY).await;
        stream.path = "chat/log".into();
        fixture.trim(&mut stream, below as u64).await;
        until("the object is collected", async || {
            files(fixture, &original).await.is_empty()
        })
        .await;
        fixture.restart(|_| {}).await;
        assert!(fixture.get(&stream, &format!("offset={below:020}")).await.body() == &body[below..]);
    });
}
