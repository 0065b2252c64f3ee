//! Real nodes in a simulation: they form a cluster, accept appends over HTTP, and survive faults.

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use net::serve::Client;
use sim::cluster::checks::convergence;
use sim::cluster::checks::watch::{observations, watch};
use sim::cluster::{Cluster, Shape};
use sim::engine::{Engine, Options};
use sim::fault::{Fault, Target};
use sim::net::NetOptions;
use sim::trace::{TraceBuffer, TraceWriter};

use crate::support::{millis, secs};

mod readers;

const TEXT: (&str, &str) = ("content-type", "text/plain");

async fn call(client: &Client, method: &str, uri: &str, headers: &[(&str, &str)], body: &str) -> Response<Bytes> {
    let mut request = Request::builder().method(method).uri(uri);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::new(Bytes::copy_from_slice(body.as_bytes())));
    // Longer than any response takes.
    let answer = client.call(request.expect("a valid request"), secs(60)).await;
    answer.expect("an answer")
}

/// The URL of a stream on each node.
fn urls(cluster: &Cluster, stream: &str) -> Vec<String> {
    let url = |at| format!("http://{}/v1/stream/{stream}", cluster.authority(at));
    (0..cluster.shape().nodes as usize).map(url).collect()
}

/// Waits for ten election timeouts at most.
async fn converge(cluster: &Cluster) {
    let mut waited = millis(0);
    while let Some(pending) = convergence::pending(cluster) {
        let is_in_time = waited < cluster.shape().config.raft.election_max * 10;
        assert!(is_in_time, "{pending}; exit reasons: {:?}", cluster.exit_reasons());
        cluster.sleep(millis(100)).await;
        waited += millis(100);
    }
}

/// Runs a test on a client's host, once the cluster has converged. Returns the trace and its hash.
fn run_on_cluster<F>(seed: u64, shape: Shape, test: impl FnOnce(Cluster) -> F) -> (String, u64)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (mut engine, trace) = (Engine::new(seed, Options::default()), TraceBuffer::default());
    engine.set_trace(Some(Box::new(TraceWriter::new(trace.clone()))));
    let control = engine.control();
    let cluster = Cluster::new(&control, shape, NetOptions::default());
    let ended = engine.run_until(async move {
        cluster.start();
        // A test may begin to watch the cluster before it has converged.
        let test = test(cluster.clone());
        converge(&cluster).await;
        let client = control.spawn_on(cluster.clients()[0], "client", test);
        client.await.expect("the client ends");
    });
    let text = trace.text();
    if let Err(halt) = ended {
        let lines: Vec<&str> = text.lines().collect();
        panic!("{halt}\n{}", lines[lines.len().saturating_sub(80)..].join("\n"));
    }
    (text, engine.hash())
}

/// Appends through one node and reads through another, with a fault and a restart in between.
fn append_survives(seed: u64, nodes: u32, fault: Fault) -> (String, u64) {
    run_on_cluster(seed, Shape::of(nodes, 2), |cluster| {
        let watcher = cluster.clone();
        drop(net::rt::spawn("watch", async move { watch(&watcher).await }));
        async move {
            let (client, urls) = (Client::default(), urls(&cluster, "events"));
            let (first, last) = (&urls[0], &urls[urls.len() - 1]);
            assert_eq!(call(&client, "PUT", first, &[TEXT], "").await.status(), 201);
            assert_eq!(call(&client, "POST", first, &[TEXT], "once ").await.status(), 204);
            cluster.inject(fault);
            cluster.inject(Fault::Restart(Target::Everyone));
            cluster.sleep(secs(8)).await;
            converge(&cluster).await;
            // Earlier connections may be broken.
            let client = Client::default();
            assert_eq!(call(&client, "POST", last, &[TEXT], "more").await.status(), 204);
            let read = call(&client, "GET", &format!("{first}?offset=-1"), &[TEXT], "").await;
            assert_eq!((read.status().as_u16(), &read.body()[..]), (200, &b"once more"[..]));
            assert_eq!(cluster.broken(), None);
            let (observations, confirmed) = observations(&cluster);
            assert!(observations > 50 && confirmed > 0, "{observations}, {confirmed}");
        }
    })
}

#[test]
fn one_node_serves_an_append_after_a_power_loss() {
    append_survives(1, 1, Fault::PowerLoss(Target::Everyone));
}

#[test]
fn three_nodes_survive_a_power_loss_of_all() {
    append_survives(2, 3, Fault::PowerLoss(Target::Everyone));
}

#[test]
fn three_nodes_survive_a_crash_of_the_leader() {
    append_survives(3, 3, Fault::Crash(Target::LeaderOf(0)));
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let run = || append_survives(4, 3, Fault::PowerLoss(Target::LeaderOf(1)));
    assert_eq!(run(), run());
}
