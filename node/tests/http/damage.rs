//! A flipped bit, a cut and a read error in each kind of file of an aged single node. The operator does what the manual
//! says, and each result is a repair or a report of what is lost: never silence, wrong bytes or a hang.
//!
//! Seeds choose the places. The files of RocksDB are damaged in `holdfast/tests/kill9/procedures/corruption.rs`.

mod directory;

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt;
use http::Request;
use http_body_util::Full;
use net::{
    rng::{RngSource, RngStream},
    rt,
    serve::Client,
};
use node::{
    Node,
    backup::restore::History,
    config::{ColdBackend, Config, GROUPS_DEFAULT},
    ids::GroupId,
    recovery::{self, Action, Examined, Report, Site},
    replication::LAST_BUCKET,
    stream::{Offset, StreamName, group_of},
};
use node_testkit::time::until;
use rand::RngExt;
use storage::error::media_error;

use self::directory::{Directory, Image};
use crate::{
    recovery::{DATA, corrupt_data, use_bucket, write},
    server::{Server, TEXT, positions, producer, single_node},
    three_nodes::until_status,
};

/// For each kind of file and of damage.
const SEEDS: u64 = 4;

/// The first byte of a stream, and its bytes.
type Content = (usize, Vec<u8>);

/// What a node has acknowledged.
struct Aged {
    streams: BTreeMap<String, Content>,
    /// Its directory after a crash, with an index that lacks the latest writes, and after a graceful stop.
    images: [Image; 2],
}

fn aged() -> Aged {
    run(Box::pin(age(config())))
}

/// Runs in virtual time, of which only a hang takes so much.
fn run<T>(test: impl Future<Output = T>) -> T {
    net_testkit::run(async {
        rt::timeout(Duration::from_secs(300), test)
            .await
            .expect("nothing hangs")
    })
}

fn config() -> Config {
    let mut config = single_node();
    config.http.max_body = 64 << 10;
    config.journal.segment = 128 << 10;
    config.raft.keep_entries = 2;
    config.raft.snapshot_entries = 20;
    config.cache.tail = 0;
    config.cold.backend = ColdBackend::Local;
    config.cold.cache = 0;
    config.cold.hot_stream = 12 << 10;
    config.cold.every = Duration::from_millis(200);
    config.cold.patience = Duration::from_millis(500);
    config
}

/// The latest writes are only in the journal.
fn config_with_backup() -> Config {
    let mut config = config();
    use_bucket(&mut config);
    config.cold.record_every = Duration::from_secs(1);
    config
}

/// Each append has its own producer, which is named after its end.
fn last_producer((first, bytes): &Content) -> String {
    (first + bytes.len()).to_string()
}

fn at(offset: usize) -> String {
    format!("{offset:020}")
}

/// Streams that are tiered, hot, trimmed, forked and deleted, in a journal of several segments whose logs are purged.
async fn age(config: Config) -> Aged {
    let directory = Directory::of(&Image::default()).await;
    let server = Server::start(config, directory.environment()).await;
    until_status(&server, "/readyz/cluster", 200).await;
    let (mut streams, mut rng) = (
        BTreeMap::<String, Content>::new(),
        RngSource::from_seed(0).stream("data"),
    );
    let send = async |method, path: &str, headers: &[(&str, &str)]| {
        let response = server.call_at(method, &format!("/shelf{path}"), headers, b"").await;
        assert!(response.status().is_success(), "{method} {path}: {response:?}");
    };
    let mut append = async |streams: &mut BTreeMap<String, Content>, name: &str, len| {
        if !streams.contains_key(name) {
            send("PUT", &format!("/{name}"), &TEXT).await;
        }
        let body: Vec<u8> = (0..len).map(|_| rng.random()).collect();
        let content = streams.entry(name.to_owned()).or_default();
        content.1.extend(&body);
        let id = last_producer(content);
        let response = server
            .call_at("POST", &format!("/shelf/{name}"), &producer(&id, "0", "0"), &body)
            .await;
        assert_eq!(response.status(), 200);
    };
    send("PUT", "", &[]).await;
    for _ in 0..8 {
        for number in 0..30 {
            append(
                &mut streams,
                &format!("s{number}"),
                if number < 5 { 3000 } else { 1000 },
            )
            .await;
        }
    }
    for (fork, source) in [("fork", "s5"), ("orphan", "s6")] {
        let from = [
            ("stream-forked-from", &*format!("/shelf/{source}")),
            ("stream-fork-offset", &at(4000)),
        ];
        send("PUT", &format!("/{fork}"), &from).await;
        streams.insert(fork.to_owned(), (0, streams[source].1[..4000].to_vec()));
        append(&mut streams, fork, 500).await;
    }
    for deleted in ["s6", "s7"] {
        send("DELETE", &format!("/{deleted}"), &[]).await;
        streams.remove(deleted);
    }
    send("PUT", &format!("/s8/snapshot/{}", at(2000)), &TEXT).await;
    send("PUT", &format!("/s8/retention/{}", at(2000)), &[]).await;
    streams.insert("s8".to_owned(), (2000, streams["s8"].1[2000..].to_vec()));
    let is_purged = || server.node.groups().status().iter().all(|group| group.purged.is_some());
    until("the logs are purged", async || is_purged()).await;
    rt::sleep(Duration::from_secs(6)).await;

    let rows = directory.rows();
    for number in 9..20 {
        append(&mut streams, &format!("s{number}"), 300).await;
    }
    // The spare segment exists once the last one is half full.
    for number in (10..30).cycle() {
        let files = directory.files(&["journal"]).await;
        if files.values().any(|segment| segment[0] == 0) {
            break;
        }
        append(&mut streams, &format!("s{number}"), 1000).await;
    }
    // The seal of an idle journal proves that the last batch was synced.
    rt::sleep(Duration::from_millis(10)).await;
    let image = async |rows| Image {
        files: directory.files(&["", "journal"]).await,
        rows,
        ..Image::default()
    };
    let crashed = image(rows).await;
    server.node.shutdown(Duration::ZERO).await;
    let images = [crashed, image(directory.rows()).await];
    Aged { streams, images }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Damage {
    Flip,
    Cut,
    ReadError,
}

/// Damages each of the files that `select` returns, in every way. Returns what the recoveries have done.
fn damage_each(select: impl Fn(&Image, &mut RngStream) -> String) -> Vec<Action> {
    let (aged, mut actions) = (aged(), Vec::new());
    for damage in [Damage::Flip, Damage::Cut, Damage::ReadError] {
        for seed in 0..SEEDS {
            let mut rng = RngSource::from_seed(seed).stream(&format!("{damage:?}"));
            let mut image = aged.images[seed as usize % 2].clone();
            let path = select(&image, &mut rng);
            let place = match path.as_str() {
                "index" => damage_index(&mut image, damage, &mut rng),
                _ => damage_file(&mut image, &path, damage, &mut rng),
            };
            let case = format!("seed {seed}: {damage:?} at {place} of {path}");
            // It is shown if the test fails.
            println!("{case}");
            actions.extend(run(Box::pin(operate(&aged, &image, path.starts_with("cold/"), &case))));
        }
    }
    actions
}

fn damage_file(image: &mut Image, path: &str, damage: Damage, rng: &mut RngStream) -> usize {
    let bytes = image.files.get_mut(path).unwrap();
    // Most of a segment may be zeros.
    let used = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(bytes.len(), |last| last + 1);
    let place = rng.random_range(0..used);
    match damage {
        Damage::Flip => bytes[place] ^= 1 << rng.random_range(0..8),
        Damage::Cut => bytes.truncate(place),
        Damage::ReadError => image.bad_sector = Some((path.to_owned(), place as u64)),
    }
    place
}

/// A flipped bit fails the checksum of a block, and a cut table cannot be read at all.
fn damage_index(image: &mut Image, damage: Damage, rng: &mut RngStream) -> usize {
    let place = rng.random_range(0..image.rows.len() - 8);
    let block = image.rows[place].0.clone()..image.rows[place + 8].0.clone();
    let checksum: fn() -> io::Error = || io::ErrorKind::InvalidData.into();
    image.hole = Some(match damage {
        Damage::Flip => (block, checksum),
        Damage::Cut => (Bytes::new()..Bytes::from_static(&[0xff]), checksum),
        Damage::ReadError => (block, || media_error("Input/output error")),
    });
    place
}

/// Starts the node as often as it asks for that.
async fn start(directory: &Directory) -> Result<Node, String> {
    start_with(&config(), directory).await
}

async fn start_with(config: &Config, directory: &Directory) -> Result<Node, String> {
    loop {
        match Node::start(config.clone(), directory.environment()).await {
            Err(error) if error.restart_reason().is_some() => {}
            started => return started.map_err(|error| error.to_string()),
        }
    }
}

async fn recover(directory: &Directory, request: recovery::Request) -> Result<Report, recovery::RecoveryError> {
    recover_with(&config(), directory, request).await
}

async fn recover_with(
    config: &Config,
    directory: &Directory,
    request: recovery::Request,
) -> Result<Report, recovery::RecoveryError> {
    let (environment, index) = (directory.environment(), directory.index());
    let site = Site {
        disk: environment.disk,
        index: environment.index,
        open_index: Box::new(move || Ok(index())),
        other_files: Box::new(()),
        cold: environment.cold,
        encryption: None,
        rng: environment.rng,
        clock: environment.clock,
    };
    Box::pin(recovery::prepare(config, site, request, &mut ())).await
}

async fn call(node: &Node, method: &str, path: &str, body: &'static [u8]) -> Option<http::Response<Bytes>> {
    call_with(node, method, path, &TEXT, body).await
}

async fn call_with(
    node: &Node,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &'static [u8],
) -> Option<http::Response<Bytes>> {
    let request = Request::builder().method(method);
    let request = headers
        .iter()
        .fold(request, |request, (name, value)| request.header(*name, *value));
    let request = request.uri(format!("http://{}/shelf/{path}", node.address()));
    let request = request.body(Full::new(Bytes::from_static(body))).unwrap();
    Client::default().call(request, Duration::from_secs(20)).await.ok()
}

/// What is left of a stream. Wrong bytes fail the test.
#[derive(Debug, PartialEq)]
enum Found {
    Intact,
    /// It is shorter or missing.
    Reduced,
    Unreadable,
}

async fn find(node: &Node, name: &str, (first, bytes): &Content) -> Found {
    let read = async |offset| call(node, "GET", &format!("{name}?offset={}", at(offset)), b"").await;
    // All appends have a multiple of this length.
    for skipped in (0..=bytes.len()).step_by(100) {
        let Some(response) = read(first + skipped).await else {
            return Found::Unreadable;
        };
        match response.status().as_u16() {
            200 if skipped == 0 && response.body() == bytes => return Found::Intact,
            200 => assert!(bytes[skipped..].starts_with(response.body()), "{name} has wrong bytes"),
            410 => continue,
            500.. => return Found::Unreadable,
            _ => {}
        }
        break;
    }
    Found::Reduced
}

/// The streams that are not intact.
async fn affected<'a>(aged: &'a Aged, node: &Node) -> BTreeMap<&'a str, Found> {
    let mut affected = BTreeMap::new();
    for (name, content) in &aged.streams {
        affected.insert(name.as_str(), find(node, name, content).await);
    }
    affected.retain(|_, found| *found != Found::Intact);
    affected
}

/// Starts the node, and recovers it if it does not start or cannot repair itself.
async fn operate(aged: &Aged, image: &Image, is_cold: bool, case: &str) -> Option<Action> {
    let directory = Directory::of(image).await;
    match start(&directory).await {
        Err(error) => assert!(error.contains("`holdfast recover`"), "{case}: {error}"),
        Ok(node) => {
            let affected = affected(aged, &node).await;
            let is_noticed = node.fatal().now_or_never().is_some() || !node.cluster_health().await.is_healthy;
            node.shutdown(Duration::ZERO).await;
            assert!(
                affected.values().all(|it| *it == Found::Unreadable),
                "{case}: {affected:?}"
            );
            assert!(affected.is_empty() || is_noticed, "{case}: healthy with {affected:?}");
            // A damaged object is a matter of the running node.
            if affected.is_empty() || is_cold {
                return None;
            }
        }
    }

    // The tasks of a node may outlive its shutdown, unlike those of a process.
    rt::sleep(Duration::from_secs(5)).await;
    let before = directory.files(&["", "journal"]).await;
    let dry_run = recovery::Request {
        dry_run: true,
        ..recovery::Request::default()
    };
    let plan = recover(&directory, dry_run).await.expect(case);
    assert!(
        directory.files(&["", "journal"]).await == before,
        "{case}: a dry run writes"
    );
    let request = recovery::Request {
        accepted_losses: plan.lost_groups().into_iter().collect(),
        accepts_damage: true,
        ..recovery::Request::default()
    };
    let report = recover(&directory, request).await.expect(case);
    assert_eq!((report.action, &report.losses), (plan.action, &plan.losses), "{case}");
    if report.action == Action::Rebuild {
        let folder = report.kept_in.as_ref().unwrap();
        let kept = directory.files(&[&format!("{folder}/journal")]).await;
        for (path, bytes) in before.iter().filter(|(path, _)| path.starts_with("journal/")) {
            assert!(
                kept.get(&format!("{folder}/{path}")) == Some(bytes),
                "{case}: {path} is not kept"
            );
        }
    }

    let node = start(&directory)
        .await
        .unwrap_or_else(|error| panic!("{case}: {error}\n{report}"));
    until("the node serves", async || node.status().membership.bootstrapped).await;
    check_report(aged, &report, &affected(aged, &node).await, case);
    check_retries(aged, &node, case).await;
    for name in aged.streams.keys() {
        let status = call(&node, "POST", name, b"more")
            .await
            .map(|response| response.status().as_u16());
        assert!(
            matches!(status, Some(204 | 404)),
            "{case}: {name}: {status:?}\n{report}"
        );
    }
    if report.action == Action::Rebuild {
        let scrubbed = node.groups().scrub().await.unwrap();
        assert!(scrubbed.corrupt == 0 && !scrubbed.index_corrupt, "{case}: {scrubbed:?}");
    }
    node.shutdown(Duration::ZERO).await;
    Some(report.action)
}

/// A producer that repeats a lost append must not be told that it is a duplicate.
async fn check_retries(aged: &Aged, node: &Node, case: &str) {
    for (name, content) in &aged.streams {
        let head = call(node, "HEAD", name, b"").await.unwrap();
        let tail = head.headers().get("stream-next-offset");
        if tail.is_some_and(|tail| positions(tail) != at(content.0 + content.1.len())) {
            let id = last_producer(content);
            let repeated = call_with(node, "POST", name, &producer(&id, "0", "0"), b"again").await;
            assert_eq!(repeated.unwrap().status(), 200, "{case}: {name}");
        }
    }
}

/// A stream is named if it is affected, unless its name is lost too. No intact stream is said to have lost bytes.
fn check_report(aged: &Aged, report: &Report, affected: &BTreeMap<&str, Found>, case: &str) {
    for name in aged.streams.keys() {
        let stream = StreamName::from_parts("shelf", name);
        let group: GroupId = group_of(&stream, GROUPS_DEFAULT);
        let mut named = report.losses.iter().filter(|loss| loss.stream == Some(stream.path()));
        if !affected.contains_key(name.as_str()) {
            assert!(
                !named.any(|loss| loss.what.starts_with("bytes")),
                "{case}: {name} is intact\n{report}"
            );
            continue;
        }
        let mut unnamed = report.losses.iter().filter(|loss| loss.stream.is_none());
        let is_covered = unnamed.any(|loss| loss.group.is_none_or(|it| it == group));
        let is_reported = named.next().is_some() || is_covered || report.lost_groups().contains(&group);
        assert!(is_reported, "{case}: {name} is not reported: {affected:?}\n{report}");
    }
}

/// The segments that have records, or those that have none.
fn segments(image: &Image, are_begun: bool) -> Vec<String> {
    let is_selected =
        |(path, bytes): &(&String, &Vec<u8>)| path.starts_with("journal/") && (bytes[0] != 0) == are_begun;
    image
        .files
        .iter()
        .filter(is_selected)
        .map(|(path, _)| path.clone())
        .collect()
}

fn any(paths: &[String], rng: &mut RngStream) -> String {
    paths[rng.random_range(0..paths.len())].clone()
}

#[test]
fn an_intact_directory_needs_no_recovery() {
    let aged = aged();
    for image in &aged.images {
        assert_eq!(run(Box::pin(operate(&aged, image, false, "intact"))), None);
    }
}

#[test]
fn damage_to_the_last_segment() {
    let actions = damage_each(|image, _| segments(image, true).pop().unwrap());
    assert!(actions.contains(&Action::Rebuild), "{actions:?}");
}

#[test]
fn damage_to_an_earlier_segment() {
    let actions = damage_each(|image, rng| any(segments(image, true).split_last().unwrap().1, rng));
    assert!(actions.contains(&Action::Rebuild), "{actions:?}");
}

#[test]
fn damage_to_the_spare_segment_needs_no_recovery() {
    assert_eq!(damage_each(|image, rng| any(&segments(image, false), rng)), []);
}

#[test]
fn damage_to_the_index() {
    assert!(damage_each(|_, _| "index".to_owned()).contains(&Action::Rebuild));
}

/// The image without an index, and with each kind of damage to it.
fn damaged_indexes(image: &Image) -> Vec<Image> {
    let damaged = [Damage::Flip, Damage::Cut, Damage::ReadError].map(|damage| {
        let mut image = image.clone();
        damage_index(
            &mut image,
            damage,
            &mut RngSource::from_seed(0).stream(&format!("{damage:?}")),
        );
        image
    });
    let missing = Image {
        rows: Vec::new(),
        ..image.clone()
    };
    [missing].into_iter().chain(damaged).collect()
}

#[test]
fn a_missing_index_is_reported_and_the_journal_is_kept() {
    let aged = aged();
    for image in &aged.images {
        let image = &damaged_indexes(image)[0];
        let action = run(Box::pin(operate(&aged, image, false, "no index")));
        assert_eq!(action, Some(Action::Rebuild));
    }
}

#[test]
fn with_a_backup_a_damaged_index_costs_nothing() {
    let config = config_with_backup();
    let aged = run(Box::pin(age(config.clone())));
    for (case, image) in damaged_indexes(&aged.images[0]).iter().enumerate() {
        run(Box::pin(async {
            let directory = Directory::of(image).await;
            let report = recover_with(&config, &directory, recovery::Request::default()).await;
            let report = report.unwrap_or_else(|error| panic!("case {case}: {error}"));
            assert!(case > 0 || report.action == Action::RebuildIndex, "{report}");
            let node = start_with(&config, &directory).await.unwrap();
            until("the node serves", async || node.status().membership.bootstrapped).await;
            assert_eq!(affected(&aged, &node).await, BTreeMap::new(), "case {case}: {report}");
            node.shutdown(Duration::ZERO).await;
        }));
    }
}

#[test]
fn a_damaged_index_with_a_truncated_segment_or_a_pending_recovery_is_rebuilt_only_with_consent() {
    let config = config_with_backup();
    let intact = run(Box::pin(age(config.clone()))).images[0].clone();
    let mut truncated = intact.clone();
    let last = truncated
        .files
        .get_mut(&segments(&intact, true).pop().unwrap())
        .unwrap();
    assert_eq!(last.pop(), Some(0), "no record is lost");
    let pending = run(Box::pin(async {
        let (directory, request) = (Directory::of(&intact).await, recovery::Request::default());
        recover_with(&config, &directory, request).await.unwrap();
        let files = directory.files(&["", "journal"]).await;
        Image {
            files,
            ..intact.clone()
        }
    }));
    for image in [truncated, pending]
        .iter()
        .flat_map(|image| damaged_indexes(image).into_iter().step_by(2))
    {
        run(Box::pin(async {
            let directory = Directory::of(&image).await;
            let refused = recover_with(&config, &directory, recovery::Request::default()).await;
            assert!(
                matches!(refused, Err(recovery::RecoveryError::Unconfirmed(_))),
                "{refused:?}"
            );
            let request = recovery::Request {
                accepts_damage: true,
                ..recovery::Request::default()
            };
            let report = recover_with(&config, &directory, request).await.unwrap();
            assert!(
                report.action == Action::Rebuild && !report.losses.is_empty(),
                "{report}"
            );
            let node = start_with(&config, &directory).await.unwrap();
            node.shutdown(Duration::ZERO).await;
        }));
    }
}

#[test]
fn a_node_that_has_used_a_bucket_is_not_repaired_without_it() {
    let mut intact = run(Box::pin(age(config_with_backup()))).images[1].clone();
    intact.files.insert(LAST_BUCKET.to_owned(), b"bucket".to_vec());
    let (mut without_identity, mut truncated) = (intact.clone(), intact.clone());
    without_identity.files.remove("identity");
    let last = segments(&intact, true).pop().unwrap();
    truncated.files.get_mut(&last).unwrap().truncate(1000);
    for image in [without_identity, truncated] {
        run(Box::pin(async {
            let directory = Directory::of(&image).await;
            let request = recovery::Request {
                accepts_damage: true,
                ..recovery::Request::default()
            };
            let error = recover(&directory, request).await.unwrap_err();
            assert!(matches!(error, recovery::RecoveryError::BucketNotConfigured), "{error}");
            assert!(directory.files(&["", "journal"]).await == image.files);
        }));
    }
}

#[test]
fn a_directory_that_a_recovery_has_replaced_can_be_salvaged_with_the_bucket() {
    let config = config_with_backup();
    let aged = run(Box::pin(age(config.clone())));
    run(Box::pin(async {
        let (mut kept, directory) = (aged.images[1].clone(), Directory::of(&aged.images[1]).await);
        kept.files.remove("identity");
        let request = recovery::Request::default();
        recover_with(&config, &directory, request).await.unwrap();
        let environment = Directory::of(&kept).await.environment();
        let examined = Examined {
            config: &config,
            disk: environment.disk,
            index: environment.index,
            other_files: &(),
            cold: directory.environment().cold,
        };
        let history = History::of_views(examined.salvage(&mut ()).await.unwrap().0.views);
        assert_eq!(history.streams(&|_| true).unwrap().len(), aged.streams.len());
    }));
}

#[test]
fn damage_to_an_object() {
    damage_each(|image, rng| {
        let objects = image.files.keys().filter(|path| path.contains("/group-"));
        any(&Vec::from_iter(objects.cloned()), rng)
    });
}

#[test]
fn damage_to_the_small_files_costs_no_stream() {
    let actions = damage_each(|_, _| "starts".to_owned());
    assert!(
        actions.iter().all(|action| *action == Action::RepairFiles),
        "{actions:?}"
    );
    let actions = damage_each(|_, _| "identity".to_owned());
    assert!(
        actions.contains(&Action::RepairFiles) && !actions.contains(&Action::Rebuild),
        "{actions:?}"
    );
}

#[test]
fn a_rebuild_loses_nothing_without_consent() {
    let mut image = aged().images[1].clone();
    let last = segments(&image, true).pop().unwrap();
    image.files.get_mut(&last).unwrap().truncate(1000);
    run(Box::pin(async {
        let directory = Directory::of(&image).await;
        let error = recover(&directory, recovery::Request::default())
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("Lost: shelf/") && error.contains("--yes"), "{error}");
        assert!(directory.files(&["", "journal"]).await == image.files);
    }));
}

#[test]
fn a_recovery_takes_damaged_stream_data_from_the_backup_and_keeps_later_writes() {
    for is_cut in [false, true] {
        run(Box::pin(async {
            let (directory, mut config) = (Directory::of(&Image::default()).await, single_node());
            use_bucket(&mut config);
            config.cold.record_every = Duration::from_secs(600);
            (config.journal.segment, config.http.max_body) = (1 << 20, 512 << 10);
            let server = Server::start(config.clone(), directory.environment()).await;
            until_status(&server, "/readyz/cluster", 200).await;
            write(&server).await;
            assert_eq!(server.call_at("POST", "/cluster/backup", &[], b"").await.status(), 200);
            let later = Vec::from_iter((0..12).map(|number| format!("later-{number}")));
            for name in &later {
                server.create(name).await;
                server.append(name, &vec![b'.'; 100 << 10]).await;
            }
            server.node.shutdown(Duration::ZERO).await;
            rt::sleep(Duration::from_secs(5)).await;

            let disk = directory.environment().disk;
            corrupt_data(&*disk).await;
            if is_cut {
                // Only zeros are lost, but the journal must be rebuilt.
                let last = disk.open("journal/0000000000000002.seg").await.unwrap();
                last.set_len(900 << 10).await.unwrap();
            }
            let report = recover_with(&config, &directory, recovery::Request::default())
                .await
                .unwrap();
            assert_eq!(report.action == Action::Rebuild, is_cut, "{report}");
            assert!(report.losses.is_empty() && report.corrupt_records == 0, "{report}");
            let server = Server::start(config, directory.environment()).await;
            until_status(&server, "/v1/stream/a", 200).await;
            assert!(server.read("a").await == DATA.repeat(1000));
            for name in &later {
                assert_eq!(server.read(name).await.len(), 100 << 10);
            }
            server.node.shutdown(Duration::ZERO).await;
        }));
    }
}

#[test]
fn a_salvage_needs_no_small_file_and_gives_up_a_bad_sector() {
    let aged = aged();
    let image = &aged.images[1];
    let object = image.files.keys().find(|path| path.contains("/group-")).unwrap();
    let has = |bytes: &[u8], part: &[u8]| memchr::memmem::find(bytes, part).is_some();
    let is_only_copy = |part: &[u8]| {
        aged.streams.values().any(|(_, data)| has(data, part))
            && image.files.values().filter(|file| has(file, part)).count() == 1
    };
    let live_part = |path: &String| {
        Some((
            path.clone(),
            image.files[path].chunks(256).position(is_only_copy)? * 256,
        ))
    };
    let in_journal = segments(image, true).iter().find_map(live_part).unwrap();
    for (path, position) in [live_part(object).unwrap(), in_journal] {
        let mut image = image.clone();
        image.files.remove("identity");
        image.files.get_mut("starts").unwrap().truncate(10);
        image.bad_sector = Some((path.clone(), position as u64));
        run(Box::pin(async {
            let (directory, began) = (Directory::of(&image).await, rt::Instant::now());
            let environment = directory.environment();
            let examined = Examined {
                config: &config(),
                disk: environment.disk,
                index: environment.index,
                other_files: &(),
                cold: Some(Arc::clone(&directory.cold) as _),
            };
            let history = History::of_views(examined.salvage(&mut ()).await.unwrap().0.views);
            let (streams, mut unreadable) = (history.streams(&|_| true).unwrap(), 0);
            for stream in &streams {
                let mut offset = stream.row.earliest;
                while let Ok(bytes) = history.read(stream, offset).await
                    && !bytes.is_empty()
                {
                    offset = Offset(offset.0 + bytes.len() as u64);
                }
                unreadable += usize::from(offset < stream.row.tail);
            }
            assert_eq!(streams.len(), aged.streams.len());
            assert!((1..8).contains(&unreadable), "{path}: {unreadable} streams are lost");
            // Those of the diagnosis, and its second try.
            assert!(
                directory.failed_reads() <= 8 + 16 + 8,
                "{path}: {} reads",
                directory.failed_reads()
            );
            assert!(
                began.elapsed() < Duration::from_secs(3),
                "a read has waited in virtual time, besides the second try"
            );
        }));
    }
}
