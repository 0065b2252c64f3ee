//! Data moves to cold storage while processes are killed: to a folder of one node, and to a bucket of three.

use std::{fs, path::Path, time::Duration};

use net::rt;
use serde_json::Value;

use super::{
    ports::free_authorities,
    process::{Server, client, get, run},
    workload::Workload,
};

/// Data moves after half a second, in objects of 256 KiB. Without a tail cache, reads use the cold store.
const SOON: &str = "hot_age = \"500ms\"\nevery = \"200ms\"\nobject = \"256KiB\"\n\
                    sweep_every = \"500ms\"\ngrace = \"5s\"\nrecord_every = \"500ms\"\ncache = \"1MiB\"\nblock = \"64KiB\"\n[cache]\ntail = \"0B\"\n";

/// The sum of a figure over all groups of a node.
async fn total(server: &Server, figure: &str) -> u64 {
    let stats = get(
        &client(),
        &format!("http://{}/cluster/hot-cold-stats", server.authority),
    )
    .await;
    let stats: Value = serde_json::from_slice(stats.expect("an answer").body()).expect("JSON");
    stats["total"][figure].as_u64().expect("a number")
}

/// Waits until all old data has moved, and returns the number of bytes in the cold store.
async fn moved(server: &Server) -> u64 {
    for _ in 0..300 {
        let (hot, cold) = (total(server, "hot_bytes").await, total(server, "cold_bytes").await);
        if hot == 0 && cold > 0 {
            return cold;
        }
        rt::sleep(Duration::from_millis(100)).await;
    }
    panic!("the data does not move; the log:\n{}", server.log());
}

fn files(folder: &Path) -> usize {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let each = entries.map(|entry| entry.unwrap().path());
    each.map(|path| if path.is_dir() { files(&path) } else { 1 }).sum()
}

#[test]
fn data_moves_to_a_folder_while_a_process_is_killed() {
    run(Duration::from_secs(58), async {
        let folder = tempfile::tempdir().unwrap();
        let [authority] = free_authorities();
        let data = folder.path().join("data");
        let file = folder.path().join("node.toml");
        let config = format!(
            "version = 1\n[server]\nlisten = {authority:?}\ndata_dir = {data:?}\n[cold]\nbackend = \"local\"\n{SOON}"
        );
        fs::write(&file, config).unwrap();
        let mut server = Server::new(
            folder.path(),
            "single",
            &authority,
            &["serve", "--config", &file.display().to_string()],
        );
        server.start();
        server.ready("/readyz/cluster").await;
        let mut load = Workload::start(&[authority], 3).await;
        for death in 1..=4 {
            load.progress(300 + death * 177, "under load").await;
            server.kill();
            server.start();
            server.ready("/readyz/cluster").await;
        }
        load.progress(300, "after the last death").await;
        load.stop().await;
        let cold = moved(&server).await;
        let objects = files(&data.join("cold"));
        println!("{cold} bytes in {objects} files; {}", load.verify().await);
        assert!(objects > 1);
        server.kill();
        server.start();
        server.ready("/readyz/cluster").await;
        println!("after a restart: {}", load.verify().await);
    });
}

mod in_a_bucket {
    use storage::cold::ColdStore as _;
    use storage_s3::S3ColdStore;

    use super::*;
    use crate::{moto::Moto, process::holdfast, three::cluster_with};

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
        run(Duration::from_secs(58), async {
            let moto = Moto::shared();
            let folder = tempfile::tempdir().unwrap();
            let [authority, unused] = free_authorities();
            let there = moto.options("").endpoint.expect("it has one");
            let file = folder.path().join("node.toml");
            let write = |data: &str, endpoint: &str| {
                let data = folder.path().join(data);
                let s3 = section(&moto, "away").replace(&there, endpoint);
                let server = format!("listen = {authority:?}\ndata_dir = {data:?}");
                let config = format!("version = 1\n[server]\n{server}\n[cold]\nbackend = \"s3\"\n{s3}");
                fs::write(&file, config).unwrap();
            };
            write("data", &there);
            let path = file.display().to_string();
            let mut server = Server::new(folder.path(), "single", &authority, &["serve", "--config", &path]);
            server.start();
            server.ready("/readyz/cluster").await;
            let mut load = Workload::start(std::slice::from_ref(&authority), 2).await;
            load.progress(100, "with the bucket").await;
            load.stop().await;
            server.kill();
            let away = format!("http://{unused}");
            write("data", &away);
            server.start();
            server.ready("/readyz/cluster").await;
            println!("without its bucket: {}", load.verify().await);
            server.kill();

            write("other", &away);
            let refused = holdfast(&["serve", "--config", &path]).await;
            refused.assert(2, &[&away]);
        });
    }

    #[test]
    fn three_processes_that_lost_all_their_disks_come_back_from_the_bucket_and_nothing_comes_back_beside_a_living_cluster()
     {
        run(Duration::from_secs(300), async {
            let moto = Moto::shared();
            let folder = tempfile::tempdir().unwrap();
            let s3 = section(&moto, "lost");
            let mut servers = cluster_with(folder.path(), &format!("[cold]\nbackend = \"s3\"\n{SOON}{s3}"));
            servers.iter_mut().for_each(Server::start);
            for server in &mut servers {
                server.ready("/readyz/cluster").await;
            }
            let authorities: Vec<String> = servers.iter().map(|server| server.authority.clone()).collect();
            let mut load = Workload::start(&authorities, 4).await;
            load.progress(1500, "three nodes").await;
            let first = folder.path().join("node1.toml").display().to_string();
            let other = folder.path().join("beside").display().to_string();
            let beside = holdfast(&["restore", "--config", &first, "--data-dir", &other]).await;
            beside.assert(2, &["still runs"]);
            load.stop().await;
            for server in &servers {
                moved(server).await;
            }
            // Longer than a backup takes.
            rt::sleep(Duration::from_secs(3)).await;
            let before = load.verify().await;
            servers.iter_mut().for_each(Server::kill);
            for id in 1..=3 {
                fs::remove_dir_all(folder.path().join(format!("data{id}"))).unwrap();
            }

            let verified = holdfast(&["backup", "verify", "--config", &first, "--streams", "--json"]).await;
            verified.assert(0, &[]);
            let verified = verified.json();
            assert_eq!(verified["problems"], serde_json::json!([]));
            assert!(verified["checked"]["streams"].as_u64() >= Some(4), "{verified}");
            for stream in verified["streams"].as_array().expect("streams") {
                assert!(stream["as_of_ms"].as_u64() > Some(1_700_000_000_000), "{stream}");
            }
            check_missing_object(&moto, &first).await;
            let restored = holdfast(&["restore", "--config", &first]).await;
            restored.assert(0, &[]);
            println!("{}", restored.stdout);
            servers.iter_mut().for_each(Server::start);
            for server in &mut servers {
                server.ready("/readyz/cluster").await;
            }
            let after = load.verify().await;
            assert_eq!(after, before);
            for (at, authority) in authorities.iter().enumerate() {
                let url = format!("http://{authority}/v1/stream/after-{at}");
                let created = holdfast(&["stream", "create", &url]).await;
                created.assert(0, &[]);
            }
            println!("{after}");

            // Again, with a single node.
            rt::sleep(Duration::from_secs(3)).await;
            servers.iter_mut().for_each(Server::kill);
            let all = fs::read_to_string(folder.path().join("node1.toml")).unwrap();
            let (routes, data) = (format!("{:?}", &authorities[1..]), folder.path().join("alone"));
            let alone = all
                .replace(&routes, "[]")
                .replace(&format!("{:?}", folder.path().join("data1")), &format!("{data:?}"));
            let file = folder.path().join("alone.toml");
            fs::write(&file, alone).unwrap();
            let file = file.display().to_string();
            let restored = holdfast(&["restore", "--config", &file]).await;
            restored.assert(0, &[]);
            let mut alone = Server::new(folder.path(), "alone", &authorities[0], &["serve", "--config", &file]);
            alone.start();
            alone.ready("/readyz/cluster").await;
            assert_eq!(load.verify_at(&authorities[..1]).await, before);
        });
    }

    /// Removes an object for a moment: `backup verify` must name it.
    async fn check_missing_object(moto: &Moto, config: &str) {
        let bucket = S3ColdStore::open(moto.options("lost")).await.expect("the bucket");
        let names = bucket.list("", None, 1000).await.expect("the names");
        let key = names.iter().find(|key| key.contains("/group-")).expect("an object");
        let whole = bucket.get_range(key, 0..1 << 30).await.expect("the object");
        bucket.delete(key).await.expect("it goes");
        let missed = holdfast(&["backup", "verify", "--config", config]).await;
        missed.assert(1, &[key]);
        bucket.put_if_absent(key, vec![whole]).await.expect("it is back");
    }

    #[test]
    fn three_processes_share_a_bucket_and_lose_nothing_while_they_are_killed() {
        run(Duration::from_secs(300), async {
            let moto = Moto::shared();
            let folder = tempfile::tempdir().unwrap();
            let s3 = section(&moto, "three");
            let mut servers = cluster_with(folder.path(), &format!("[cold]\nbackend = \"s3\"\n{SOON}{s3}"));
            for server in &mut servers {
                server.start();
            }
            for server in &mut servers {
                server.ready("/readyz/cluster").await;
            }
            let authorities: Vec<String> = servers.iter().map(|server| server.authority.clone()).collect();
            let mut load = Workload::start(&authorities, 4).await;
            for server in &mut servers {
                load.progress(400, "three nodes").await;
                server.kill();
                load.progress(300, "two of three").await;
                server.start();
                server.ready("/readyz/cluster").await;
            }
            servers.iter_mut().for_each(Server::kill);
            servers.iter_mut().for_each(Server::start);
            for server in &mut servers {
                server.ready("/readyz/cluster").await;
            }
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
        run(Duration::from_secs(50), async {
            let moto = Moto::shared();
            let folder = tempfile::tempdir().unwrap();
            let [authority] = free_authorities();
            let (data, file) = (folder.path().join("data"), folder.path().join("node.toml"));
            for (bucket, secret, word) in [
                ("no-such-bucket", "$KILL9_SECRET", "no-such-bucket"),
                ("bucket", "$KILL9_NOT_SET", "KILL9_NOT_SET"),
            ] {
                let config = format!(
                    "version = 1\n[server]\nlisten = {authority:?}\ndata_dir = {data:?}\n[cold]\nbackend = \"s3\"\n\
                     [s3]\nbucket = {bucket:?}\nendpoint = {:?}\naddressing = \"path\"\naccess_key_id = \"key\"\n\
                     secret_access_key = {secret:?}\n",
                    moto.options("").endpoint.expect("it has one")
                );
                fs::write(&file, config).unwrap();
                let arguments = ["serve", "--config", &file.display().to_string()];
                let mut server = Server::new(folder.path(), bucket, &authority, &arguments);
                server.start();
                let status = server.end().await;
                assert_eq!(status.code(), Some(2), "{}", server.log());
                assert!(server.log().contains(word), "{}", server.log());
            }
        });
    }
}
