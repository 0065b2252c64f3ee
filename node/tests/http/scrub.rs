//! Damage leads to the same repair whichever code meets it, and stays in the status until it is gone.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use node::{
    Ending, Node, StartError,
    admin_api::{ClusterScrub, ScrubReport, ScrubState},
    config::{ColdBackend, Config},
    ids::GroupId,
    keys::Key,
    objects::key_of,
    server::{Environment, RestartReason},
    stream::{ObjectId, StreamName, group_of},
};
use node_testkit::time::until;
use storage::{cold::ColdStore, index::Batch};

use crate::{
    doubles::{FaultyStore, on},
    recovery::{DATA, corrupt_data, use_bucket},
    server::{Server, TEXT, environment, single_node, within},
    three_nodes::until_status,
};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Defect {
    Flip,
    Cut,
    BadSector,
    Head,
    Missing,
}

/// A single node whose streams `damaged` and `neighbour` share an object.
struct Fixture {
    server: Server,
    config: Config,
    environment: Environment,
    store: Arc<FaultyStore>,
    neighbour: String,
    key: String,
    intact: Bytes,
    /// Where the data of `damaged` begins in the object. It comes last.
    offset: usize,
}

impl Fixture {
    async fn new(change: impl FnOnce(&mut Config)) -> Self {
        let (store, mut config) = (Arc::<FaultyStore>::default(), single_node());
        config.cold.backend = ColdBackend::Local;
        (config.cold.hot_age, config.cold.every) = (Duration::from_secs(1), Duration::from_millis(200));
        config.cache.tail = 0;
        change(&mut config);
        let environment = on(&store);
        let server = Server::start(config.clone(), environment.clone()).await;
        until_status(&server, "/readyz/cluster", 200).await;
        let groups = server.node.groups();
        let group_of = |name: &str| group_of(&StreamName::flat(name).unwrap(), groups.count());
        let group = group_of("damaged");
        let mut names = (0..).map(|number| format!("neighbour-{number}"));
        let neighbour = names.find(|name| group_of(name) == group).unwrap();
        for name in [&neighbour[..], "damaged"] {
            server.create(name).await;
            server.append(name, b"old bytes").await;
        }
        let runs = async || groups.inventory(group).await.unwrap().runs;
        until("both are tiered", async || runs().await.len() == 2).await;
        let [first, last] = <[_; 2]>::try_from(runs().await).unwrap();
        assert!(first.location.object == last.location.object && first.incarnation < last.incarnation);
        let cluster = server.node.status().membership.cluster.unwrap().0;
        let key = key_of(cluster, group, last.location.object);
        let intact = store.get_range(&key, 0..u64::MAX).await.unwrap();
        let offset = last.location.offset as usize;
        Self {
            server,
            config,
            environment,
            store,
            neighbour,
            key,
            intact,
            offset,
        }
    }

    async fn damage(&self, defect: Defect) {
        match defect {
            Defect::Flip => flip(&self.store, &self.key, self.offset).await,
            Defect::Head => flip(&self.store, &self.key, 20).await,
            Defect::Cut => {
                self.store
                    .replace(&self.key, self.intact.slice(..self.offset + 1))
                    .await
            }
            Defect::BadSector => *self.store.bad_byte.lock().unwrap() = Some((self.key.clone(), self.offset as u64)),
            Defect::Missing => self.store.delete(&self.key).await.unwrap(),
        }
    }

    async fn restore(&self) {
        *self.store.bad_byte.lock().unwrap() = None;
        self.store.replace(&self.key, self.intact.clone()).await;
    }

    async fn restart(&mut self) {
        self.server.node.shutdown(Duration::ZERO).await;
        self.server = Server::start(self.config.clone(), self.environment.clone()).await;
    }
}

async fn flip(store: &FaultyStore, key: &str, at: usize) {
    let mut bytes = store.get_range(key, 0..u64::MAX).await.unwrap().to_vec();
    bytes[at] ^= 1;
    store.replace(key, bytes.into()).await;
}

async fn scrub(server: &Server, query: &str) -> ScrubReport {
    let started = server
        .call_at("POST", &format!("/cluster/scrub{query}"), &[], b"")
        .await;
    assert_eq!(started.status(), 202);
    let state = async || {
        let response = server.call_at("GET", "/cluster/scrub", &[], b"").await;
        let mut scrub: ClusterScrub = serde_json::from_slice(response.body()).unwrap();
        scrub.nodes.remove(0).state
    };
    until("the scrub has ended", async || state().await != ScrubState::Running).await;
    match state().await {
        ScrubState::Finished(report) => report,
        other => panic!("{other:?}"),
    }
}

async fn problems(server: &Server) -> String {
    server.node.cluster_health().await.problems.join("\n")
}

async fn until_named(server: &Server) {
    let is_named = async || problems(server).await.contains("_default/damaged");
    until("the status names the stream", is_named).await;
}

async fn until_healthy(server: &Server) {
    until("the status is healthy", async || problems(server).await.is_empty()).await;
}

#[test]
fn a_scrub_names_exactly_the_streams_of_a_damaged_local_object_until_it_is_restored() {
    use Defect::{BadSector, Cut, Flip, Head, Missing};
    for defect in [Flip, Cut, BadSector, Head, Missing] {
        within(async {
            let node = Fixture::new(|_| {}).await;
            node.damage(defect).await;
            let report = scrub(&node.server, "").await;
            assert_eq!((report.found, report.corrupt), (1, 1), "{defect:?}");
            for text in [report.damage.concat(), problems(&node.server).await] {
                assert!(text.contains(&node.key), "{text}");
                // Reads do without the head of an object.
                assert_eq!(text.contains("_default/damaged"), !matches!(defect, Head), "{text}");
                assert_eq!(text.contains(&node.neighbour), matches!(defect, Missing), "{text}");
            }
            node.restore().await;
            let report = scrub(&node.server, "").await;
            assert_eq!((report.corrupt, report.damage), (0, Vec::new()), "{defect:?}");
            assert_eq!(problems(&node.server).await, "");
            node.server.node.shutdown(Duration::ZERO).await;
        });
    }
}

#[test]
fn a_failed_read_stays_in_the_status_across_restarts_until_its_stream_is_deleted() {
    for defect in [Defect::Flip, Defect::BadSector] {
        within(async {
            let mut node = Fixture::new(|config| config.journal.scrub_rate = 0).await;
            node.damage(defect).await;
            assert_eq!(node.server.call("GET", "damaged", &[], b"").await.status(), 500);
            assert!(problems(&node.server).await.contains(&node.key));
            assert_eq!(node.server.read(&node.neighbour).await, "old bytes");
            until_named(&node.server).await;
            node.restart().await;
            assert_eq!(node.server.node.groups().losses().objects, 1);
            until_named(&node.server).await;
            assert_eq!(node.server.call("DELETE", "damaged", &[], b"").await.status(), 204);
            until_healthy(&node.server).await;
            let is_listed = async || node.environment.disk.open("data.corrupt").await.is_ok();
            until("the list is removed", async || !is_listed().await).await;
            node.server.node.shutdown(Duration::ZERO).await;
        });
    }
}

#[test]
fn the_forks_of_a_damaged_stream_are_named_until_they_are_deleted() {
    within(async {
        let node = Fixture::new(|_| {}).await;
        let server = &node.server;
        for (fork, source) in [("child", "/v1/stream/damaged"), ("grandchild", "/v1/stream/child")] {
            let created = server.call("PUT", fork, &[("stream-forked-from", source)], b"").await;
            assert_eq!(created.status(), 201);
        }
        assert_eq!(server.call("DELETE", "damaged", &[], b"").await.status(), 204);
        node.damage(Defect::Flip).await;
        let damage = scrub(server, "").await.damage.concat();
        for fork in ["child", "grandchild"] {
            assert!(damage.contains(&format!("_default/{fork} (a fork)")), "{damage}");
            assert_eq!(server.call("DELETE", fork, &[], b"").await.status(), 204);
        }
        until_healthy(server).await;
        server.node.shutdown(Duration::ZERO).await;
    });
}

#[test]
fn a_corrupt_backup_file_that_an_earlier_time_needs_is_in_the_status_until_it_is_restored() {
    within(async {
        let node = Fixture::new(|config| {
            use_bucket(config);
            config.cold.backup_retention = Some(Duration::from_secs(3600));
        })
        .await;
        let (server, store) = (&node.server, &node.store);
        assert_eq!(server.call_at("POST", "/cluster/backup", &[], b"").await.status(), 200);
        let mut files = store.list_objects("", None, 1000).await.unwrap();
        files.retain(|file| file.key.contains("/record/"));
        for is_corrupt in [true, false] {
            for file in &files {
                flip(store, &file.key, file.len.unwrap() as usize - 1).await;
            }
            assert_eq!(scrub(server, "?s3=true").await.corrupt > 0, is_corrupt);
            assert_eq!(problems(server).await.contains("is corrupt ("), is_corrupt);
        }
        server.node.shutdown(Duration::ZERO).await;
    });
}

#[test]
fn a_scrub_finds_that_the_open_segment_is_deleted_or_shortened() {
    for is_deleted in [true, false] {
        within(async {
            let node = Fixture::new(|config| config.journal.scrub_rate = 0).await;
            let (disk, path) = (&node.environment.disk, "journal/0000000000000001.seg");
            match is_deleted {
                true => disk.remove(path).await.unwrap(),
                false => disk.open(path).await.unwrap().set_len(200_000).await.unwrap(),
            }
            assert_eq!(scrub(&node.server, "").await.corrupt, 1);
            assert_ne!(problems(&node.server).await, "");
            node.server.node.shutdown(Duration::ZERO).await;
        });
    }
}

#[test]
fn the_background_scrubber_reads_a_local_object_store() {
    within(async {
        let node = Fixture::new(|_| {}).await;
        node.damage(Defect::Flip).await;
        until_named(&node.server).await;
        node.restore().await;
        until_healthy(&node.server).await;
        node.server.node.shutdown(Duration::ZERO).await;
    });
}

#[test]
fn a_scrub_of_the_s3_bucket_reports_corrupt_cold_data_and_replaces_corrupt_backup_files() {
    within(async {
        let node = Fixture::new(use_bucket).await;
        let (server, store) = (&node.server, &node.store);
        assert_eq!(server.call_at("POST", "/cluster/backup", &[], b"").await.status(), 200);
        for file in store.list_objects("", None, 1000).await.unwrap() {
            if file.key.contains("/record/") {
                flip(store, &file.key, file.len.unwrap() as usize - 1).await;
            }
        }
        let report = scrub(server, "?s3=true").await;
        assert!(report.found > 0 && report.repaired == report.found, "{report:?}");
        assert_eq!((report.corrupt, report.skipped_groups), (0, Some(Vec::new())));
        assert_eq!(scrub(server, "?s3=true").await.found, 0);

        node.damage(Defect::Flip).await;
        assert_eq!(scrub(server, "").await.corrupt, 0);
        assert_eq!(scrub(server, "?s3=true").await.corrupt, 1);
        until_named(server).await;
        let invalid = server.call_at("POST", "/cluster/scrub?s3=1", &[], b"").await;
        assert_eq!(invalid.status(), 400);
        server.node.shutdown(Duration::ZERO).await;
    });
}

/// Starts a node whose stream `damaged` is in a segment that no start replays.
async fn with_old_segment(environment: &Environment) -> (Server, Config) {
    let mut config = single_node();
    (config.journal.segment, config.http.max_body) = (1 << 20, 512 << 10);
    (config.cache.tail, config.journal.scrub_rate, config.raft.keep_bytes) = (0, 0, 0);
    let server = Server::start(config.clone(), environment.clone()).await;
    until_status(&server, "/readyz/cluster", 200).await;
    server.create("damaged").await;
    server.append("damaged", DATA).await;
    server.create("filler").await;
    for _ in 0..8 {
        server.append("filler", &vec![b'.'; 400 << 10]).await;
    }
    server.node.shutdown(Duration::ZERO).await;
    (Server::start(config.clone(), environment.clone()).await, config)
}

#[test]
fn a_corrupt_record_without_a_copy_stays_in_the_status_across_restarts_until_its_stream_is_deleted() {
    within(async {
        let environment = environment();
        let (server, config) = with_old_segment(&environment).await;
        corrupt_data(&*environment.disk).await;
        assert_eq!(server.call("GET", "damaged", &[], b"").await.status(), 500);
        until_named(&server).await;
        server.node.shutdown(Duration::ZERO).await;
        let server = Server::start(config, environment).await;
        assert_eq!(server.node.groups().integrity().corrupt, 1);
        until_named(&server).await;
        assert_eq!(server.call("DELETE", "damaged", &[], b"").await.status(), 204);
        until_healthy(&server).await;
        server.node.shutdown(Duration::ZERO).await;
    });
}

#[test]
fn a_missing_segment_is_damage_for_a_read_and_a_scrub() {
    within(async {
        let environment = environment();
        let (server, _) = with_old_segment(&environment).await;
        let first = environment
            .disk
            .list("journal")
            .await
            .unwrap()
            .into_iter()
            .min()
            .unwrap();
        environment.disk.remove(&format!("journal/{first}")).await.unwrap();
        assert_eq!(server.call("GET", "damaged", &[], b"").await.status(), 500);
        until_named(&server).await;
        let report = scrub(&server, "").await;
        assert_eq!((report.found, report.index_corrupt), (1, false), "{report:?}");
        server.node.shutdown(Duration::ZERO).await;
    });
}

/// Stops a node that has the stream `a`, and overwrites a row of its group with bytes that cannot be decoded.
async fn with_malformed_row(key: impl FnOnce(GroupId, &StreamName) -> Bytes) -> Environment {
    let (environment, name) = (environment(), StreamName::flat("a").unwrap());
    let server = Server::start(single_node(), environment.clone()).await;
    until_status(&server, "/readyz/cluster", 200).await;
    server.create("a").await;
    server.node.shutdown(Duration::ZERO).await;
    let mut batch = Batch::default();
    batch.put(key(group_of(&name, server.node.groups().count()), &name), Vec::new());
    environment.index.write(batch).unwrap();
    environment
}

#[test]
fn a_start_without_an_object_store_orders_a_rebuild_if_its_search_for_cold_data_meets_a_corrupt_row() {
    within(async {
        let (generation, object) = (0, ObjectId { term: 1, sequence: 1 });
        let key = |group, _: &StreamName| {
            Key::Object {
                group,
                generation,
                object,
            }
            .encode()
        };
        let error = Node::start(single_node(), with_malformed_row(key).await).await.err();
        assert!(matches!(error, Some(StartError::IndexCorrupt(_))), "{error:?}");
    });
}

#[test]
fn a_read_and_a_write_that_meet_a_corrupt_row_order_the_same_rebuild() {
    for (method, body) in [("GET", ""), ("POST", "x")] {
        within(async {
            let environment = with_malformed_row(|group, name| Key::stream(group, 0, name).encode()).await;
            let server = Server::start(single_node(), environment.clone()).await;
            assert!(
                server
                    .call(method, "a", &TEXT, body.as_bytes())
                    .await
                    .status()
                    .is_server_error()
            );
            let ending = server.node.fatal().await;
            assert!(
                matches!(ending, Ending::StartAgain(RestartReason::RebuildIndex)),
                "{method}: {ending}"
            );
            server.node.shutdown(Duration::from_secs(3600)).await;
            assert!(environment.disk.open("index.corrupt").await.is_ok());
        });
    }
}
