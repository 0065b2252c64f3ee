//! Course of a run: start, fault phase, recovery phase, checks.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select, try_join, try_join3};
use http::{Method, Request};
use jepsen::history::Recorder;
use jepsen::transport::Transport;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::clients::{Clients, of_holdfast, of_the_protocol};
use super::cluster::{Cluster, NODES_KEEP_RUNNING};
use super::fault::{Fault, Faults};
use super::http::Http;
use super::nemesis::{Nemesis, OLD_DISK_IS_REFUSED, ZONE_LOSS_TOLERANCE};
use super::options::Options;
use super::outcome::{Outcome, described};
use super::placement::{MOVE_ACTIVITY, PLACEMENT_CONVERGENCE, Placement};
use super::receiver::Receiver;
use super::record::Record;

/// After all faults were healed, every node must serve again.
pub(super) const CLUSTER_RECOVERS: &str = "cluster-recovery";

/// How long clients continue after the faults. In this phase every call must be answered.
const RECOVERY: Duration = Duration::from_secs(8);

/// Clients of any server wait longer than its long-polls usually last.
const ANY_SERVER_ANSWERS_WITHIN: Duration = Duration::from_secs(20);

/// Starts a cluster, injects faults, and checks everything. Whether all properties hold.
///
/// # Errors
/// If the test can't run.
pub(super) async fn new_cluster(options: &Options, seed: u64, folder: &Path) -> io::Result<bool> {
    let (cluster, faults, left_out) = Cluster::new(options, folder).await?;
    let minutes = options.minutes.as_secs_f64() / 60.0;
    println!(
        "{} nodes, {minutes} minutes, faults {}, seed {seed}",
        options.nodes,
        Faults(faults.clone())
    );
    for (fault, why) in left_out {
        println!("skipping {fault}: {why}");
    }
    cluster.start_all().await?;
    let ready = cluster.becomes_ready().await;
    let ready = ready.map_err(|error| io::Error::other(format!("the cluster failed to start: {error}")))?;
    println!("cluster ready after {:.1} s", ready.as_secs_f64());
    let placement = Placement::new(&cluster);
    let checks_placement = faults.contains(&Fault::Zone) || faults.contains(&Fault::Move);
    if checks_placement {
        let placed = placement.converges().await;
        placed.map_err(|error| io::Error::other(format!("the cluster failed to place its replicas: {error}")))?;
    }

    let mut clients = Clients::new(cluster.transport.clone(), cluster.nodes.len(), of_holdfast(), seed);
    clients.pace(options.minutes);
    let receiver = Receiver::bind(&cluster.network, cluster.nodes.len()).await?;
    let subscribers = clients.subscribers(&receiver.url, options.minutes);
    let phases = async {
        inject(&cluster, &placement, &faults, options.minutes, seed).await?;
        cluster.start_all().await?;
        match cluster.becomes_ready().await {
            Ok(ready) => println!(
                "{:>7.1} s  all faults healed; cluster ready after {:.1} s",
                seconds(&cluster),
                ready.as_secs_f64()
            ),
            Err(error) => cluster
                .record
                .borrow_mut()
                .violated(CLUSTER_RECOVERS, error.to_string()),
        }
        if checks_placement {
            check_placement(&cluster, &placement, faults.contains(&Fault::Move)).await;
        }
        recover(&clients).await;
        Ok(())
    };
    let subscribed = async {
        match select(pin!(subscribers.run()), pin!(receiver.serve(&subscribers))).await {
            Either::Left(((), _)) => Ok(()),
            Either::Right((failure, _)) => failure.map(|never| match never {}),
        }
    };
    let watched = async {
        match select(pin!(try_join(clients.run(phases), subscribed)), pin!(cluster.watch())).await {
            Either::Left((history, _)) => history,
            Either::Right((never, _)) => match never {},
        }
    };
    let (mut history, ()) = watched.await?;

    let mut record = cluster.record.take();
    record.all_ended(cluster.now_ns());
    history.clocks = record.clocks();
    if !faults.is_empty() {
        history.faults = Some(record.marks.len() as u64);
    }
    let mut properties = vec![NODES_KEEP_RUNNING, CLUSTER_RECOVERS];
    properties.extend(faults.contains(&Fault::OldDisk).then_some(OLD_DISK_IS_REFUSED));
    properties.extend(faults.contains(&Fault::Zone).then_some(ZONE_LOSS_TOLERANCE));
    properties.extend(checks_placement.then_some(PLACEMENT_CONVERGENCE));
    properties.extend(faults.contains(&Fault::Move).then_some(MOVE_ACTIVITY));
    let program = options.program.display();
    let outcome = Outcome {
        history,
        subscriptions: Some(subscribers.history()),
        node_results: record.results(&properties),
        record,
        again: format!(
            "cargo run -p jepsen -- test --nodes {} --edges {} --minutes {minutes} --faults {} --seed {seed} --program {program}",
            options.nodes, options.edges, options.faults
        ),
        seed,
        clients: described(&clients),
    };
    // The nodes would only take time from the checks.
    drop(cluster);
    outcome.report(folder, options.report.as_deref())
}

fn seconds(cluster: &Cluster) -> f64 {
    cluster.now_ns() as f64 / 1e9
}

/// The fault phase. All faults are healed at its end.
async fn inject(
    cluster: &Cluster,
    placement: &Placement<'_>,
    faults: &[Fault],
    lasts: Duration,
    seed: u64,
) -> io::Result<()> {
    let until_ns = cluster.now_ns() + u64::try_from(lasts.as_nanos()).unwrap_or(u64::MAX);
    if faults.is_empty() {
        cluster.transport.sleep(lasts).await;
        return Ok(());
    }
    let nemesis = Nemesis::new(cluster, placement, faults.to_vec(), until_ns);
    let rng = |stream| {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // The clients have the streams from 1 on.
        rng.set_stream(u64::MAX - stream);
        rng
    };
    let moves = async {
        if faults.contains(&Fault::Move) {
            placement.keep_moving(until_ns, rng(2)).await;
        }
        Ok(())
    };
    try_join3(nemesis.run(rng(0)), nemesis.run(rng(1)), moves).await?;
    Ok(())
}

/// Waits for the last moves and repairs, and records violations.
async fn check_placement(cluster: &Cluster, placement: &Placement<'_>, expects_moves: bool) {
    let converged = placement.converges().await;
    let moves = placement.completed_moves();
    let mut record = cluster.record.borrow_mut();
    match converged {
        Ok(took) => println!(
            "{:>7.1} s  placement converged after {:.1} s; {moves} moves completed",
            seconds(cluster),
            took.as_secs_f64()
        ),
        Err(error) => record.violated(PLACEMENT_CONVERGENCE, error.to_string()),
    }
    if expects_moves && moves == 0 {
        record.violated(MOVE_ACTIVITY, "no move was completed".into());
    }
}

async fn recover(clients: &Clients) {
    clients.recorder.begin_recovery();
    clients.transport.sleep(RECOVERY).await;
    clients.state.stop();
}

/// Tests a running cluster without faults. Whether all properties hold.
///
/// # Errors
/// If the test can't run.
pub(super) async fn running_cluster(options: &Options, seed: u64, folder: &Path) -> io::Result<bool> {
    let mut http = Http::to(options.url.clone());
    // Another run with the same seed needs other names.
    let prefix = format!("jepsen-{:x}-", http.epoch_ms().unwrap_or_default());
    http.prefix.clone_from(&prefix);
    let transport: Arc<dyn Transport> = Arc::new(http);
    let minutes = options.minutes.as_secs_f64() / 60.0;
    println!(
        "{}, {minutes} minutes, seed {seed}, streams {prefix}*",
        options.url.join(" ")
    );

    let mut clients = Clients::new(Arc::clone(&transport), options.url.len(), of_the_protocol(), seed);
    // Offsets are opaque: those of another server may be no numbers of bytes.
    clients.recorder = Recorder::new(false);
    clients.numbers_anew = true;
    clients.deadline = ANY_SERVER_ANSWERS_WITHIN;
    clients.pace(options.minutes);
    let phases = async {
        transport.sleep(options.minutes).await;
        recover(&clients).await;
        Ok(())
    };
    let history = clients.run(phases).await?;
    let streams = history.streams();
    let outcome = Outcome {
        history,
        subscriptions: None,
        record: Record::default(),
        node_results: Vec::new(),
        again: format!(
            "cargo run -p jepsen -- test --url {} --minutes {minutes} --seed {seed}",
            options.url.join(" --url ")
        ),
        seed,
        clients: described(&clients),
    };
    let holds = outcome.report(folder, options.report.as_deref())?;
    if holds {
        for stream in streams {
            let delete = Request::builder()
                .method(Method::DELETE)
                .uri(format!("/v1/stream/{stream}"));
            let delete = delete.body(bytes::Bytes::new()).map_err(io::Error::other)?;
            // Most exist, and a server that just passed can delete them.
            let _ = transport.call(0, delete, ANY_SERVER_ANSWERS_WITHIN).await;
        }
    } else {
        println!("  streams {prefix}* were not deleted");
    }
    Ok(holds)
}
