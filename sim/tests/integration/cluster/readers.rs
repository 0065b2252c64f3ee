//! Readers at followers: they get appends as soon as those at the leader, and cost no log entries.

use futures_util::future::join_all;
use net::rt::{self, Instant};

use super::*;

const NODES: usize = 3;

fn shape() -> Shape {
    let mut shape = Shape::of(NODES as u32, 1);
    // Timeouts so long that no heartbeat happens to deliver the commit index.
    shape.config.raft.heartbeat = secs(10);
    shape.config.raft.election_min = secs(30);
    shape.config.raft.election_max = secs(60);
    shape.config.http.request_deadline = secs(30);
    shape.config.http.long_poll_timeout = secs(40);
    shape
}

/// A follower learns what is committed with the next message of its leader. That must be sent at once, not with the
/// next heartbeat.
#[test]
fn a_follower_delivers_an_append_to_readers_before_the_next_heartbeat() {
    run_on_cluster(1, shape(), |cluster| async move {
        let (client, streams) = (Client::default(), urls(&cluster, "events"));
        assert_eq!(call(&client, "PUT", &streams[0], &[TEXT], "").await.status(), 201);
        let mut next = "0".to_owned();
        for round in 0..5 {
            let waiting = streams.iter().map(|stream| {
                let (client, uri) = (client.clone(), format!("{stream}?offset=now&live=long-poll"));
                rt::spawn("reader", async move {
                    let answer = call(&client, "GET", &uri, &[], "").await;
                    (answer, Instant::now())
                })
            });
            let waiting: Vec<_> = waiting.collect();
            // Until the last of them waits, and no message of the leader is in flight.
            rt::sleep(secs(3)).await;
            let appended = call(&client, "POST", &streams[round % NODES], &[TEXT], "news").await;
            assert_eq!(appended.status(), 204);
            let appended = Instant::now();
            for (at, reader) in waiting.into_iter().enumerate() {
                let (answer, received) = reader.await.expect("it ends");
                assert!(
                    answer.status() == 200 && answer.body() == "news",
                    "node {at}: {answer:?}"
                );
                let after = received.saturating_duration_since(appended);
                assert!(after < millis(100), "node {at} delivered it {after:?} later");
                let offset = answer.headers()["stream-next-offset"].to_str().expect("text");
                assert!(offset >= next.as_str(), "{offset} after {next}");
                next = offset.to_owned();
            }
        }
    });
}

/// The length of the logs, which all nodes have applied.
async fn log_len(cluster: &Cluster) -> u64 {
    let last = |at| cluster.node(at).expect("it runs").status().groups[0].last_log;
    let ends = (0..NODES).filter_map(last).map(|entry| entry.index);
    ends.max().expect("a log")
}

#[test]
fn a_thousand_reads_of_a_stream_with_a_ttl_cost_few_log_entries() {
    let mut shape = shape();
    shape.config.raft.heartbeat = millis(250);
    run_on_cluster(2, shape, |cluster| async move {
        let (client, streams) = (Client::default(), urls(&cluster, "kept"));
        // The TTL is renewed in the log when its last renewal is older than a sixteenth of it.
        let headers = [TEXT, ("stream-ttl", "160")];
        assert_eq!(call(&client, "PUT", &streams[0], &headers, "x").await.status(), 201);
        let read = async |at: usize| {
            let answer = call(&client, "GET", &format!("{}?offset=-1", streams[at]), &[], "").await;
            assert_eq!((answer.status().as_u16(), &answer.body()[..]), (200, &b"x"[..]));
        };
        for (timing, at_most) in [("one after the other", 4), ("all at once", NODES as u64)] {
            rt::sleep(secs(11)).await;
            let (before, began) = (log_len(&cluster).await, Instant::now());
            if at_most == 4 {
                for number in 0..1_000 {
                    read(number % NODES).await;
                }
            } else {
                join_all((0..1_000).map(|number| read(number % NODES))).await;
            }
            let (entries, took) = (log_len(&cluster).await - before, began.elapsed());
            assert!((1..=at_most).contains(&entries), "{timing}: {entries} in {took:?}");
        }
    });
}
