//! Forced recoveries and restores that are rejected, or that cannot be completed at the next start.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt;
use net::{rng::RngSource, rt::TcpListener};
use net_testkit::TestClock;
use node::{
    backup::{
        BackupFiles, file_prefix,
        restore::{self, Progress, RestoreError, RestoringBootstrap, Scratch},
    },
    cluster::{ClusterMembership, GroupBootstrap, MembershipSettings, quarantine},
    config::{ColdBackend, Config, NodeRole},
    identity::{Restore, UniqueId},
    ids::GroupId,
    keys::{Key, KeyRange},
    objects::heartbeat_prefix,
    operations::RosterError,
    recovery::{self, Directory, RecoveryError, Report, Request, Site},
    server::{Environment, Node},
    stream::ObjectId,
};
use node_testkit::time::until;
use storage::{cold::ColdStore, disk::Disk, index::Batch, memory::MemoryDisk};

use crate::{
    doubles::{FOREIGN, FaultyIndex, FaultyStore, on},
    server::{Server, TEXT, environment, single_node, with_environment, within},
    three_nodes::{configs, end, start_all, until_all_ready, until_status},
};

pub(crate) const DATA: &[u8] = b"acknowledged data";

pub(crate) fn use_bucket(config: &mut Config) {
    config.cold.backend = ColdBackend::S3;
    config.cold.backup_retention = Some(Duration::ZERO);
    config.cold.record_every = Duration::from_millis(100);
    config.s3.bucket = Some("bucket".into());
}

/// Prepares the recovery of a node. It has an S3 bucket if its configuration says so.
async fn recover(
    config: &Config,
    own: &Environment,
    others: &[&Environment],
    losses: &[u32],
) -> Result<Report, RecoveryError> {
    let index = own.index.clone();
    let site = Site {
        disk: own.disk.clone(),
        index: index.clone(),
        open_index: Box::new(move || Ok(index.clone())),
        other_files: Box::new(()),
        cold: own.cold.clone().filter(|_| config.cold.backend == ColdBackend::S3),
        encryption: None,
        rng: RngSource::from_seed(1),
        clock: Arc::new(TestClock),
    };
    let directory = |other: &&Environment| Directory {
        name: "other".into(),
        disk: other.disk.clone(),
        index: other.index.clone(),
    };
    let request = Request {
        dry_run: false,
        others: others.iter().map(directory).collect(),
        accepted_losses: losses.iter().copied().map(GroupId).collect(),
        lost_nodes: (1..=9).map(node::ids::NodeId).collect(),
        accepts_damage: false,
    };
    Box::pin(recovery::prepare(config, site, request, &mut ())).await
}

async fn read(disk: &dyn Disk, path: &str) -> Bytes {
    let file = disk.open(path).await.unwrap();
    file.read_at(0, file.len().await.unwrap() as usize).await.unwrap()
}

/// Corrupts the first record with [`DATA`] in each segment.
pub(crate) async fn corrupt_data(disk: &dyn Disk) {
    for segment in disk.list("journal").await.unwrap() {
        let path = format!("journal/{segment}");
        let bytes = read(disk, &path).await;
        if let Some(at) = bytes.windows(DATA.len()).position(|part| part == DATA) {
            let file = disk.open(&path).await.unwrap();
            file.write_at(at as u64, vec![Bytes::from("corrupt")]).await.unwrap();
        }
    }
}

/// A directory with the identity of a node, and without its replicas.
async fn without_replicas(node: &Environment, disk: MemoryDisk) -> Environment {
    let (file, identity) = (
        disk.create("identity").await.unwrap(),
        read(&*node.disk, "identity").await,
    );
    file.write_at(0, vec![identity]).await.unwrap();
    Environment {
        disk: Arc::new(disk),
        ..environment()
    }
}

/// Creates the stream `a` with [`DATA`], as soon as its group has a leader.
pub(crate) async fn write(server: &Server) {
    let put = async || server.call("PUT", "a", &TEXT, &DATA.repeat(1000)).await;
    until("the stream is created", async || put().await.status().is_success()).await;
}

/// Waits until the backup of this generation has all entries that are applied now. Files of other writers do not count.
pub(crate) async fn until_backed_up(server: &Server, store: &FaultyStore, generation: u64) {
    let (groups, cluster) = (server.node.groups(), server.node.status().membership.cluster.unwrap().0);
    let applied: Vec<_> = groups
        .ids()
        .map(|group| groups.applied(group).map(|id| id.index))
        .collect();
    until("the backup is complete", async || {
        let mut keys = Vec::new();
        for key in store.list(&file_prefix(cluster), None, 1000).await.unwrap() {
            if store.get_range(&key, 0..16).await.is_ok_and(|bytes| bytes != FOREIGN) {
                keys.push(key);
            }
        }
        let files = BackupFiles::among(cluster, keys);
        let is_complete = |group: GroupId| {
            files.generation(group) == Some(generation) && files.chain(group).end() >= applied[group.index()]
        };
        groups.ids().all(is_complete)
    })
    .await;
}

/// Why a node exits after its start.
async fn exit_reason(server: &Server) -> String {
    let reason = server.node.fatal().await.to_string();
    server.node.shutdown(Duration::ZERO).await;
    reason
}

pub(crate) fn scratch() -> Scratch {
    let Environment { disk, index, clock, .. } = environment();
    Scratch { disk, index, clock }
}

#[test]
fn a_recovery_from_unsuitable_directories_is_rejected_and_changes_no_identity() {
    within(async {
        let (configs, index) = (configs(|_| {}), Arc::new(FaultyIndex::default()));
        let nodes = [
            environment(),
            Environment {
                index: index.clone(),
                ..environment()
            },
            environment(),
        ];
        let mut servers = start_all(&configs, &nodes).await;
        write(&servers[0]).await;
        for server in &servers {
            until_status(server, "/readyz/cluster", 200).await;
            until_status(server, "/v1/stream/a", 200).await;
        }
        let foreign = environment();
        servers.push(Server::start(single_node(), foreign.clone()).await);
        write(&servers[3]).await;
        end(servers).await;

        let ([one, two, three], config) = (&nodes, &configs[0]);
        let rejects =
            async |config: &Config, own: &Environment, others: &[&Environment], losses: &[u32], expected: &str| {
                let identity = read(&*own.disk, "identity").await;
                let error = recover(config, own, others, losses)
                    .await
                    .expect_err(expected)
                    .to_string();
                assert!(error.contains(expected), "{expected}: {error}");
                assert_eq!(read(&*own.disk, "identity").await, identity, "{expected}");
            };
        let (mut edge, mut occupied) = (config.clone(), config.clone());
        edge.server.role = NodeRole::Edge;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        occupied.server.listen = listener.local_addr().unwrap().to_string();
        let empty = &without_replicas(one, MemoryDisk::new()).await;
        let small = &without_replicas(one, MemoryDisk::of_size(DATA.len() as u64 * 1000)).await;
        let also_empty = &without_replicas(two, MemoryDisk::new()).await;
        rejects(config, one, &[], &[99], "invalid value for --accept-loss: 99").await;
        rejects(&edge, one, &[], &[], "an edge node cannot hold").await;
        rejects(&occupied, one, &[], &[], "cannot listen on").await;
        rejects(config, one, &[&foreign], &[], "it belongs to cluster").await;
        rejects(config, one, &[two, two], &[], "node 2 is given twice").await;
        rejects(config, empty, &[also_empty], &[0], "no copy of group").await;
        rejects(config, small, &[two], &[], "MiB of disk space").await;

        index.unreadable.set(KeyRange::blobs(GroupId(0), 0).from, 0);
        rejects(config, empty, &[two], &[], "failed to copy group 0: ").await;
        index.unreadable.clear();
        corrupt_data(&*two.disk).await;
        rejects(config, empty, &[two], &[], "failed to copy group").await;

        recover(&configs[2], three, &[], &[]).await.unwrap();
        rejects(config, one, &[three], &[], "only one of it and this node's directory").await;
    });
}

#[test]
fn a_member_with_a_corrupt_entry_is_rebuilt_only_on_request() {
    within(async {
        let (configs, nodes) = (configs(|_| {}), [(); 3].map(|()| environment()));
        let servers = start_all(&configs, &nodes).await;
        write(&servers[0]).await;
        until_status(&servers[0], "/v1/stream/a", 200).await;
        end(servers).await;
        // Without an index, no entry is applied.
        let node = Environment {
            index: environment().index,
            ..nodes[0].clone()
        };
        corrupt_data(&*node.disk).await;
        let error = recover(&configs[0], &node, &[], &[]).await.unwrap_err();
        assert!(matches!(error, RecoveryError::DamagedMember { .. }), "{error}");
    });
}

#[test]
fn a_damaged_member_fences_its_cluster_only_on_request() {
    within(async {
        let (configs, nodes) = (configs(|_| {}), [(); 3].map(|()| environment()));
        let servers = start_all(&configs, &nodes).await;
        write(&servers[0]).await;
        for server in &servers {
            until_status(server, "/v1/stream/a", 200).await;
        }
        end(servers).await;
        let (config, node) = (&configs[0], &nodes[0]);

        let identity = read(&*node.disk, "identity").await;
        let file = node.disk.open("identity").await.unwrap();
        file.write_at(90, vec![vec![identity[90] ^ 1].into()]).await.unwrap();
        let report = recover(config, node, &[], &[]).await.unwrap();
        assert_eq!(report.action, recovery::Action::RepairFiles);
        assert_eq!(read(&*node.disk, "identity").await, identity);

        node.disk.open("starts").await.unwrap().set_len(10).await.unwrap();
        let error = recover(config, node, &[], &[]).await.unwrap_err().to_string();
        assert!(error.contains("holdfast cluster replace 1"), "{error}");
        assert_eq!(read(&*node.disk, "identity").await, identity);

        recover(config, node, &[&nodes[1]], &[]).await.unwrap();
        let server = Server::start(config.clone(), node.clone()).await;
        until_status(&server, "/v1/stream/a", 200).await;
        end(vec![server]).await;

        nodes[2].disk.remove("identity").await.unwrap();
        let error = recover(&configs[2], &nodes[2], &[], &[]).await.unwrap_err();
        assert!(matches!(error, RecoveryError::MemberWithoutIdentity), "{error}");
    });
}

#[test]
fn a_recovery_keeps_a_revocation_that_only_the_file_of_another_directory_has() {
    within(async {
        let (configs, nodes) = (configs(|_| {}), [(); 3].map(|()| environment()));
        let servers = start_all(&configs, &nodes).await;
        until_all_ready(&servers).await;
        let revoked = BTreeSet::from([node::access::Digest::of("leaked")]);
        servers[1]
            .node
            .service()
            .membership
            .write_revocations(&revoked)
            .await
            .unwrap();
        end(servers).await;
        recover(&configs[0], &nodes[0], &[&nodes[1]], &[]).await.unwrap();
        assert_eq!(
            node::cluster::revocations_in(nodes[0].disk.clone()).await.unwrap(),
            revoked
        );
    });
}

#[test]
fn a_recovery_keeps_a_record_that_only_the_survivor_has_intact() {
    within(async {
        let (configs, nodes) = (configs(|_| {}), [(); 3].map(|()| environment()));
        let mut servers = start_all(&configs, &nodes).await;
        write(&servers[0]).await;
        for server in &servers {
            until_status(server, "/readyz/cluster", 200).await;
            until_status(server, "/v1/stream/a", 200).await;
        }
        end(vec![servers.remove(0)]).await;
        until_status(&servers[0], "/v1/stream/a", 200).await;
        servers[0].append("a", b"later").await;
        let expected = servers[0].read("a").await;
        end(servers).await;

        let ([survivor, newer, _], config) = (&nodes, &configs[0]);
        corrupt_data(&*newer.disk).await;
        // A repeated recovery discards the survivor's replica before it imports the newer one.
        recover(config, survivor, &[], &[]).await.unwrap();
        recover(config, survivor, &[newer], &[]).await.unwrap();
        let server = Server::start(config.clone(), survivor.clone()).await;
        until_status(&server, "/v1/stream/a", 200).await;
        assert_eq!(server.read("a").await, expected);
        end(vec![server]).await;
    });
}

#[test]
fn a_start_reports_an_interrupted_recovery_before_it_judges_the_index() {
    within(async {
        let (config, node) = (single_node(), environment());
        let server = Server::start(config.clone(), node.clone()).await;
        write(&server).await;
        end(vec![server]).await;
        let membership = ClusterMembership::open(node.disk.clone(), MembershipSettings::of(&config))
            .await
            .unwrap();
        let restore = Restore {
            count: 1,
            origin: UniqueId(1),
        };
        let importing = Some(BTreeSet::new());
        membership.recover(restore, 0, &[], importing).await.unwrap();
        // The start of the groups would find this row, and order a rebuild.
        let key = Key::Object {
            group: GroupId(0),
            generation: 0,
            object: ObjectId { term: 1, sequence: 1 },
        };
        let mut batch = Batch::default();
        batch.put(key.encode(), Vec::new());
        node.index.write(batch).unwrap();

        let error = Node::start(config, node.clone())
            .await
            .err()
            .expect("it does not start");
        assert!(
            error.to_string().contains("`holdfast recover` was interrupted"),
            "{error}"
        );
        assert!(!quarantine::is_index_marked(node.disk).await.unwrap());
    });
}

#[test]
fn a_backup_is_used_only_if_it_is_complete_and_of_the_same_generation() {
    within(async {
        let (store, mut config) = (Arc::new(FaultyStore::default()), single_node());
        use_bucket(&mut config);
        let [lost, restored, incomplete] = [(); 3].map(|()| on(&store));
        let restore = async |node: &Environment| {
            Box::pin(restore::prepare(
                &config,
                node.disk.clone(),
                store.clone(),
                restore::Request::new(restore::Target::default(), 0, scratch),
                &mut (),
            ))
            .await
        };
        let server = Server::start(config.clone(), lost.clone()).await;
        write(&server).await;
        let prefix = file_prefix(server.node.status().membership.cluster.unwrap().0);
        until_backed_up(&server, &store, 0).await;
        end(vec![server]).await;

        let error = restore(&lost).await.expect_err("it is in use").to_string();
        assert!(error.contains("this data directory belongs to cluster"), "{error}");
        restore(&restored).await.unwrap();
        let server = Server::start(config.clone(), restored).await;
        assert_eq!(server.read("a").await, DATA.repeat(1000));
        let service = server.node.service();
        let bootstrap = RestoringBootstrap {
            groups: service.groups.clone(),
            membership: service.membership.clone(),
            existing_backup: config.cold.existing_backup,
            store: service.cold.clone(),
            entropy: lost.entropy.clone(),
            filled: Some(BTreeMap::new()).into(),
        };
        let error = bootstrap.initialise(GroupId(0), BTreeMap::new()).await.unwrap_err();
        assert!(error.to_string().contains("group 0 already has members"), "{error}");
        until_backed_up(&server, &store, 1).await;
        end(vec![server]).await;

        let error = recover(&config, &lost, &[], &[]).await.expect_err("it is superseded");
        assert!(
            matches!(error, RecoveryError::Superseded { own: 0, later: 1 }),
            "{error}"
        );
        recover(&single_node(), &lost, &[], &[]).await.unwrap();
        let server = Server::start(config.clone(), lost.clone()).await;
        let is_settled = server.node.is_settled(server.node.member_id()).await;
        assert_eq!(is_settled, Err(RosterError::Recovering));
        let reason = exit_reason(&server).await;
        assert!(reason.contains("has not taken over the S3 bucket"), "{reason}");

        restore(&incomplete).await.unwrap();
        for key in store.list(&prefix, None, 1000).await.unwrap() {
            store.delete(&key).await.unwrap();
        }
        let reason = exit_reason(&Server::start(config.clone(), incomplete).await).await;
        assert!(reason.contains("not completed its first backup"), "{reason}");
    });
}

#[test]
fn a_recovery_warns_if_the_survivor_would_shorten_the_restorable_period() {
    within(async {
        let (node, mut config) = (environment(), single_node());
        use_bucket(&mut config);
        config.cold.backup_retention = Some(Duration::from_secs(3600));
        let server = Server::start(config.clone(), node.clone()).await;
        write(&server).await;
        assert_eq!(server.call_at("POST", "/cluster/backup", &[], b"").await.status(), 200);
        end(vec![server]).await;
        for (seconds, is_warned) in [(None, false), (Some(3600), false), (Some(60), true), (Some(0), true)] {
            config.cold.backup_retention = seconds.map(Duration::from_secs);
            let report = recover(&config, &node, &[], &[]).await.unwrap().to_string();
            let warning = "shortens the restorable period from 1h";
            assert_eq!(report.contains(warning), is_warned, "{report}");
        }
    });
}

#[test]
fn a_backup_file_whose_key_is_taken_is_written_again() {
    let store = Arc::new(FaultyStore::default());
    store.takes_backup_key.store(true, Ordering::SeqCst);
    with_environment(on(&store), use_bucket, async |server| {
        write(server).await;
        until_backed_up(server, &store, 0).await;
        assert!(!store.takes_backup_key.load(Ordering::SeqCst));
    });
}

#[test]
fn a_backup_is_verified_in_an_empty_directory() {
    let (store, mut config) = (Arc::new(FaultyStore::default()), single_node());
    use_bucket(&mut config);
    with_environment(on(&store), use_bucket, async |server| {
        write(server).await;
        until_backed_up(server, &store, 0).await;
    });
    let verified = within(Box::pin(restore::verify(
        &config,
        scratch(),
        store,
        restore::Target::default(),
        true,
        &mut (),
    )))
    .unwrap();
    assert!(
        verified.problems.is_empty() && verified.checked.streams > 0,
        "{verified:?}"
    );
}

#[test]
fn a_cluster_sends_heartbeats_and_a_restore_waits_for_three_intervals_without_one() {
    /// Puts a heartbeat as soon as the restore waits for one.
    struct Running {
        store: Arc<dyn ColdStore>,
        heartbeat: String,
        wait_seconds: u64,
    }
    impl Progress for Running {
        fn step(&mut self, what: &str, _: u64, of: u64) {
            if !what.contains("heartbeats") {
                return;
            }
            self.wait_seconds = of;
            self.store
                .put_if_absent(&self.heartbeat, Vec::new())
                .now_or_never()
                .unwrap()
                .unwrap();
        }
    }
    within(async {
        let (node, mut config) = (environment(), single_node());
        use_bucket(&mut config);
        config.cold.record_every = Duration::from_millis(350);
        let store = node.cold.clone().unwrap();
        let server = Server::start(config.clone(), node).await;
        write(&server).await;
        let prefix = heartbeat_prefix(server.node.status().membership.cluster.unwrap().0);
        let mut seen = BTreeSet::new();
        until("there were two heartbeats", async || {
            seen.extend(store.list(&prefix, None, 10).await.unwrap());
            seen.len() >= 2
        })
        .await;
        end(vec![server]).await;

        // It sorts before the others, as that of a restored cluster may.
        let mut running = Running {
            store: store.clone(),
            heartbeat: format!("{prefix}0"),
            wait_seconds: 0,
        };
        let restoring = restore::prepare(
            &config,
            environment().disk,
            store,
            restore::Request::new(restore::Target::default(), 0, scratch),
            &mut running,
        );
        let error = Box::pin(restoring).await.expect_err("the cluster runs");
        assert!(matches!(error, RestoreError::StillRunning { .. }), "{error}");
        assert_eq!(running.wait_seconds, 1);
    });
}
