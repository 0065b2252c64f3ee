//! Data moves to cold storage while processes are killed: to a folder of one node, and to a bucket of three.

use std::{fs, path::Path};

use harness::Server;

use super::{
    process::{builder, ensure, eventually, fetch, fetch_json, run},
    workload::Workload,
};

/// Data moves after half a second, in objects of 256 KiB. Without a tail cache, reads use the cold store.
const SOON: &str = "hot_age = \"500ms\"\nevery = \"200ms\"\nobject = \"256KiB\"\n\
                    sweep_every = \"2s\"\ngrace = \"5s\"\nrecord_every = \"2s\"\nbackup_retention = \"0s\"\n\
                    cache = \"1MiB\"\nblock = \"64KiB\"\n[cache]\ntail = \"0B\"\n";

/// The sum of a figure over all groups of a node.
async fn total(server: &Server, figure: &str) -> u64 {
    let stats = fetch_json(server, "/cluster/hot-cold-stats").await.unwrap();
    stats["total"][figure].as_u64().expect("a number")
}

/// Waits until all old data has moved, and returns the number of bytes in the cold store.
async fn moved(server: &Server) -> u64 {
    eventually("all data is tiered", async || {
        let (hot, cold) = (total(server, "hot_bytes").await, total(server, "cold_bytes").await);
        ensure(hot == 0 && cold > 0, format!("{hot} hot and {cold} cold bytes")).map(|()| cold)
    })
    .await
}

fn files(folder: &Path) -> usize {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let each = entries.map(|entry| entry.unwrap().path());
    each.map(|path| if path.is_dir() { files(&path) } else { 1 }).sum()
}

#[test]
fn data_moves_to_a_folder_while_a_process_is_killed() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let settings = format!("[cold]\nbackend = 'local'\n{SOON}");
        let mut server = builder(folder.path()).settings(&settings).node("single");
        let data = server.data_dir();
        server.start_ready().unwrap();
        let mut load = Workload::start(&[server.authority.clone()], 3).await;
        for death in 1..=4 {
            load.progress(300 + death * 177, "under load").await;
            server.kill();
            server.start_ready().unwrap();
        }
        load.progress(300, "after the last death").await;
        load.stop().await;
        let cold = moved(&server).await;
        let objects = files(&data.join("cold"));
        println!("{cold} bytes in {objects} files; {}", load.verify().await);
        assert!(objects > 1);
        server.kill();
        server.start_ready().unwrap();
        println!("after a restart: {}", load.verify().await);
    });
}

mod in_a_bucket {
    use std::collections::BTreeMap;

    use harness::{ports::free_authorities, start_all};
    use storage::cold::ColdStore as _;
    use storage_s3::S3ColdStore;

    use super::*;
    use crate::{
        moto::Moto,
        process::{authorities, cluster, group_metric, holdfast},
    };

    /// The settings for a bucket of moto, or of the store in the environment, with a prefix.
    fn section(moto: &Moto, prefix: &str) -> String {
        let options = moto.options(prefix);
        let (endpoint, prefix) = (options.endpoint.expect("it has one"), options.prefix);
        format!(
            "[s3]\nbucket = \"bucket\"\nprefix = {prefix:?}\nendpoint = {endpoint:?}\naddressing = \"path\"\n\
             access_key_id = \"key\"\nsecret_access_key = \"$KILL9_SECRET\"\n"
        )
    }

    #[test]
    fn only_a_node_that_has_used_its_bucket_starts_without_it() {
        run(async {
            let moto = Moto::shared();
            let folder = tempfile::tempdir().unwrap();
            let settings = format!("cold.backend = 's3'\n{}", section(&moto, "away"));
            let mut server = builder(folder.path()).settings(&settings).node("single");
            server.start_ready().unwrap();
            let mut load = Workload::start(std::slice::from_ref(&server.authority), 2).await;
            load.progress(100, "with the bucket").await;
            load.stop().await;
            server.kill();
            let [unused] = free_authorities();
            let away = format!("http://{unused}");
            server.settings.set("s3.endpoint", &away);
            server.start_ready().unwrap();
            println!("without its bucket: {}", load.verify().await);
            server.kill();

            server.settings.set("server.data_dir", folder.path().join("other"));
            let path = server.write_config().unwrap();
            let refused = holdfast(&["serve", "--config", &path]).await;
            refused.assert(2, &[&away]);
        });
    }

    #[test]
    fn three_processes_that_lost_all_their_disks_come_back_from_the_bucket_and_nothing_comes_back_beside_a_living_cluster()
     {
        run(async {
            let moto = Moto::shared();
            let folder = tempfile::tempdir().unwrap();
            let s3 = section(&moto, "lost");
            let mut servers = cluster(folder.path(), &format!("[cold]\nbackend = \"s3\"\n{SOON}{s3}"));
            start_all(&mut servers).unwrap();
            let authorities = authorities(&servers);
            let mut load = Workload::start(&authorities, 4).await;
            load.progress(1500, "three nodes").await;
            let first = servers[0].write_config().unwrap();
            // Writers would keep the object store so busy that every request of the restore waits for seconds.
            load.stop().await;
            // Without a complete backup, the restore would be rejected for that reason.
            wait_for_backup(&servers).await;
            let other = folder.path().join("beside").display().to_string();
            let beside = holdfast(&["restore", "--yes", "--config", &first, "--data-dir", &other]).await;
            beside.assert(2, &["is still running"]);
            for server in &servers {
                moved(server).await;
            }
            wait_for_backup(&servers).await;
            check_audit(&moto, &servers[0], &first).await;
            wait_for_backup(&servers).await;
            let before = load.verify().await;
            servers.iter_mut().for_each(Server::kill);
            for server in &servers {
                fs::remove_dir_all(server.data_dir()).unwrap();
            }

            // A supervisor restarts the nodes.
            servers.iter_mut().for_each(|server| server.start().unwrap());
            until_page_has(&servers[1], "/readyz/cluster", "holds a backup of cluster").await;
            servers.iter_mut().for_each(Server::kill);

            let verified = holdfast(&["backup", "verify", "--config", &first, "--streams", "--json"]).await;
            verified.assert(0, &[]);
            let verified = verified.json();
            assert_eq!(verified["problems"], serde_json::json!([]));
            assert!(verified["checked"]["streams"].as_u64() >= Some(4), "{verified}");
            for stream in verified["streams"].as_array().expect("streams") {
                assert!(stream["as_of_ms"].as_u64() > Some(1_700_000_000_000), "{stream}");
            }
            check_missing_object(&moto, &first).await;
            let restored = holdfast(&["restore", "--yes", "--config", &first]).await;
            restored.assert(0, &[]);
            println!("{}", restored.stdout);
            start_all(&mut servers).unwrap();
            let after = load.verify().await;
            assert_eq!(after, before);
            for (at, authority) in authorities.iter().enumerate() {
                let url = format!("http://{authority}/v1/stream/after-{at}");
                let created = holdfast(&["stream", "create", &url]).await;
                created.assert(0, &[]);
            }
            println!("{after}");

            // Again, with a single node that restores by itself.
            wait_for_backup(&servers).await;
            servers.iter_mut().for_each(Server::kill);
            let alone = &mut servers[0];
            alone.settings.unset("cluster.routes");
            alone.settings.set("server.data_dir", folder.path().join("alone"));
            alone.settings.set("cold.existing_backup", "restore");
            alone.start_ready().unwrap();
            assert_eq!(load.verify_at(&authorities[..1]).await, before);
        });
    }

    /// Waits until every group is backed up with all that was written so far.
    async fn wait_for_backup(servers: &[Server]) {
        let highest = async |metric| {
            let mut highest = BTreeMap::new();
            for server in servers {
                for (group, value) in group_metric(server, metric).await {
                    let entry = highest.entry(group).or_insert(value);
                    *entry = value.max(*entry);
                }
            }
            highest
        };
        let applied = highest("holdfast_raft_applied_entries").await;
        assert_eq!(applied.len(), 4);
        eventually("the backup has all entries", async || {
            let recorded = highest("holdfast_cold_recorded_entries").await;
            let is_complete = applied
                .iter()
                .all(|(group, entries)| recorded.get(group) >= Some(entries));
            ensure(is_complete, format!("{recorded:?} of {applied:?}"))
        })
        .await;
        eventually("every group reports the age of its backup", async || {
            let (_, report) = fetch(&servers[0], "/cluster/nodes").await.unwrap();
            ensure(report.matches("backup_age_ms").count() == applied.len(), report)
        })
        .await;
    }

    async fn until_page_has(server: &Server, path: &str, text: &str) {
        eventually(text, async || {
            let (_, page) = fetch(server, path).await?;
            ensure(page.contains(text), page)
        })
        .await;
    }

    /// Deletes the backup, which must be rewritten, and for a moment the cold data, which the status must report.
    async fn check_audit(moto: &Moto, server: &Server, config: &str) {
        let bucket = S3ColdStore::open(moto.options("lost")).await.unwrap();
        let mut copies = Vec::new();
        for key in bucket.list_unfiltered(None, 10_000).await.unwrap() {
            // The garbage collector may have deleted it.
            if key.contains("/group-")
                && let Ok(bytes) = bucket.get_range(&key, 0..1 << 30).await
            {
                bucket.delete(&key).await.unwrap();
                copies.push((key, bytes));
            } else if key.contains("/record/") {
                bucket.delete(&key).await.unwrap();
            }
        }
        until_page_has(server, "/cluster/nodes", "is missing from the object store").await;
        for (key, bytes) in copies {
            bucket.put_if_absent(&key, vec![bytes]).await.unwrap();
        }
        eventually("the backup is rewritten", async || {
            let verified = holdfast(&["backup", "verify", "--config", config]).await;
            ensure(verified.stdout.contains("The backup is complete"), verified.stdout)
        })
        .await;
    }

    /// Removes an object for a moment: `backup verify` must name it.
    async fn check_missing_object(moto: &Moto, config: &str) {
        let bucket = S3ColdStore::open(moto.options("lost")).await.expect("the bucket");
        let names = bucket.list_unfiltered(None, 10_000).await.expect("the names");
        let key = names.iter().find(|key| key.contains("/group-")).expect("an object");
        let whole = bucket.get_range(key, 0..1 << 30).await.expect("the object");
        bucket.delete(key).await.expect("it goes");
        let missed = holdfast(&["backup", "verify", "--config", config]).await;
        missed.assert(1, &[key]);
        bucket.put_if_absent(key, vec![whole]).await.expect("it is back");
    }

    #[test]
    fn three_processes_share_a_bucket_and_lose_nothing_while_they_are_killed() {
        run(async {
            let moto = Moto::separate();
            let folder = tempfile::tempdir().unwrap();
            let s3 = section(&moto, "three");
            let mut servers = cluster(folder.path(), &format!("[cold]\nbackend = \"s3\"\n{SOON}{s3}"));
            start_all(&mut servers).unwrap();
            let authorities = authorities(&servers);
            let mut load = Workload::start(&authorities, 4).await;
            for server in &mut servers {
                load.progress(400, "three nodes").await;
                server.kill();
                load.progress(300, "two of three").await;
                server.start_ready().unwrap();
            }
            servers.iter_mut().for_each(Server::kill);
            start_all(&mut servers).unwrap();
            load.progress(300, "after all died at once").await;
            load.stop().await;
            for server in &servers {
                let cold = moved(server).await;
                println!(
                    "{}: {cold} bytes in {} objects",
                    server.authority,
                    total(server, "objects").await
                );
            }
            println!("{}", load.verify().await);
        });
    }

    #[test]
    fn a_missing_bucket_is_refused_at_start() {
        run(async {
            let moto = Moto::shared();
            let folder = tempfile::tempdir().unwrap();
            for (bucket, secret, word) in [
                ("no-such-bucket", "$KILL9_SECRET", "no-such-bucket"),
                ("bucket", "$KILL9_NOT_SET", "KILL9_NOT_SET"),
            ] {
                let settings = format!("cold.backend = 's3'\n{}", section(&moto, "missing"));
                let mut server = builder(folder.path()).settings(&settings).node(bucket);
                server
                    .settings
                    .set("s3.bucket", bucket)
                    .set("s3.secret_access_key", secret);
                server.start().unwrap();
                let status = server.wait_exit().unwrap();
                assert_eq!(status.code(), Some(2), "{}", server.log_tail());
                assert!(server.log_tail().contains(word), "{}", server.log_tail());
            }
        });
    }
}
