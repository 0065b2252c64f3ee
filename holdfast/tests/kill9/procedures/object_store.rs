//! An S3 bucket: adding one, outages, backup, restore, and forced recovery.

use super::{
    cluster::{Cluster, Node},
    dataset::{Dataset, LostAppend, wait_until_tiered, write},
    gateway::Gateway,
    run,
};
use crate::process::{ensure, eventually, holdfast};

#[test]
fn a_cluster_gets_a_bucket_survives_its_outage_and_is_restored_and_recovered_with_it() {
    run(async {
        let s3 = Gateway::start("procedures-cluster").await;
        let mut cluster = Cluster::of_three().await;
        let mut dataset = Dataset::aged(&cluster).await;

        add_bucket(&mut cluster, &s3).await;
        dataset.extend(&cluster[2], "with-bucket").await;
        dataset.verify(&cluster).await;

        other_prefix(&mut cluster, &s3, &mut dataset).await;
        dataset.verify(&cluster).await;

        outage(&mut cluster, &s3, &mut dataset).await;
        dataset.verify(&cluster).await;

        restore(&mut cluster, &s3, &mut dataset).await;
        dataset.add(&cluster[3], "restored").await;
        dataset.verify(&cluster).await;

        forced_recovery(&mut cluster, &mut dataset).await;
        dataset.verify(&cluster).await;
    });
}

#[test]
fn a_deleted_stream_is_listed_and_extracted_from_the_backup() {
    run(async {
        let s3 = Gateway::start("procedures-undo").await;
        let mut cluster = Cluster::of(&[1]);
        s3.configure(&mut cluster[1]);
        cluster[1].set("cold.backup_retention", "1h").start_ready();
        let (node, url) = (&cluster[1], cluster[1].server.url());
        let back_up = async || holdfast(&["backup", "now", "--url", &url]).await;
        write(node, "PUT", "", &[], "").await;
        write(node, "PUT", "chat", &[], "hello").await;
        back_up().await.assert(0, &[]);
        node.offline("backup deletions").await.assert(0, &["no deletions"]);
        write(node, "DELETE", "chat", &[], "").await;
        back_up().await.assert(0, &[]);

        let deletion = node
            .offline("backup deletions shelf/ --json")
            .await
            .assert(0, &[])
            .json();
        assert_eq!([&deletion["stream"], &deletion["change"]], ["shelf/chat", "deleted"]);
        let extract = async |at: &str| {
            node.offline(&format!("backup extract shelf/chat --at {at} --url {url}"))
                .await
        };
        extract("2h").await.assert(1, &["restorable period"]);
        node.responds("/shelf/chat", 404, "").await;
        extract(deletion["last_intact"].as_str().unwrap()).await.assert(0, &[]);
        assert_eq!(node.get("/shelf/chat").await, Ok((200, "hello".to_owned())));

        write(node, "DELETE", "chat", &[], "").await;
        node.offline("backup deletions shelf")
            .await
            .assert(0, &["did you mean the prefix shelf/"]);
        node.offline("backup deletions shelf/")
            .await
            .assert(0, &["extract 'shelf/' --since"]);
        let undo = format!("backup extract shelf/ --since 1h --url {url}");
        node.offline(&format!("{undo} --dry-run"))
            .await
            .assert(0, &["would extract 1 stream"]);
        node.responds("/shelf/chat", 404, "").await;
        node.offline(&undo).await.assert(0, &["copied 1 stream"]);
        assert_eq!(node.get("/shelf/chat").await, Ok((200, "hello".to_owned())));
    });
}

async fn add_bucket(cluster: &mut Cluster, s3: &Gateway) {
    cluster[1].stop();
    s3.configure(&mut cluster[1]);
    let mistyped = cluster[1].set("s3.bucket", "bukcet").start_and_exit();
    mistyped.assert(2, &["bukcet"]);
    for id in 1..=3 {
        cluster[id].kill();
        s3.configure(&mut cluster[id]);
        cluster[id].start();
        cluster.settle(&[1, 2, 3]).await;
    }
    wait_until_tiered(&cluster[1]).await;
}

/// Mistakes: a new node and a member get another prefix.
async fn other_prefix(cluster: &mut Cluster, s3: &Gateway, dataset: &mut Dataset) {
    let new = cluster.add_joining(4, 1);
    s3.configure(new);
    new.set("s3.prefix", "staging").start();
    let reason = "node 4 is not admitted: it uses another object store";
    cluster[4].responds("/readyz/cluster", 503, reason).await;
    cluster[2].admin("status").await.assert(1, &[reason]);
    cluster[4].kill();

    cluster[3].kill();
    cluster[3].set("s3.prefix", "staging").start();
    let reason = "uses another object store than nodes 1, 2";
    cluster[3].responds("/readyz/serving", 503, reason).await;
    cluster[1]
        .admin("status")
        .await
        .assert(1, &[&format!("node 3 {reason}")]);
    dataset.extend(&cluster[1], "other-store").await;
    wait_for_backup(&cluster[1], "other-prefix").await;
    cluster[3].kill();
    s3.configure(&mut cluster[3]);
    cluster[3].start();
    cluster.settle(&[1, 2, 3]).await;
}

/// Status, operations, restarts and appends need no object store. The status reports the failing backup.
async fn outage(cluster: &mut Cluster, s3: &Gateway, dataset: &mut Dataset) {
    cluster[1].operate("transfer --group 1 --to 2").await;
    s3.fail(500, "InternalError");
    cluster[3].kill();
    cluster[3].start_ready();
    cluster[1].responds("/cluster/nodes", 200, "the backup of").await;
    cluster[3].operate("transfer --group 1 --to 3").await;
    dataset.add(&cluster[3], "during-outage").await;
    cluster[3].responds("/shelf/aged-0", 503, "cold_unreachable").await;
    s3.heal();
}

/// Waits until every group is backed up with all that was written so far.
async fn wait_for_backup(node: &Node, label: &str) {
    // These streams are in every group.
    let markers: Vec<String> = (0..16).map(|number| format!("{label}-marker-{number}")).collect();
    for marker in &markers {
        write(node, "PUT", marker, &[], "").await;
    }
    eventually("the backup has all streams", async || {
        let verified = node.offline("backup verify --streams").await;
        let is_listed = |marker: &String| verified.stdout.contains(&format!("{marker}\n"));
        ensure(
            verified.code == Some(0) && markers.iter().all(is_listed),
            format!("{verified:?}"),
        )
    })
    .await;
}

async fn restore(cluster: &mut Cluster, s3: &Gateway, dataset: &mut Dataset) {
    write(&cluster[1], "PUT", "reused", &[], "").await;
    wait_for_backup(&cluster[1], "restore").await;
    // What follows is not backed up.
    s3.fail(500, "InternalError");
    let lost = LostAppend::write(&cluster[1], "reused").await;
    cluster.kill();
    s3.heal();
    for id in 1..=2 {
        cluster[id].lose_disk();
    }
    // Mistake: the data directory is not empty.
    cluster[3].offline("restore").await.assert(2, &[]);
    cluster[1].offline("restore").await.assert(2, &["--yes"]);
    cluster[1].offline("restore --yes").await.assert(0, &[]);

    // Mistake: a node of the lost cluster is started again.
    cluster[3].start_and_exit().assert(1, &["restored"]);
    cluster[3].lose_disk();

    cluster.start(&[1, 2, 3]).await;
    dataset.forget_etags();
    lost.check_etag_is_stale(cluster).await;
}

/// The survivor lacks writes that the backup has.
async fn forced_recovery(cluster: &mut Cluster, dataset: &mut Dataset) {
    cluster[3].kill();
    dataset.extend(&cluster[1], "only-in-backup").await;
    wait_for_backup(&cluster[1], "recover").await;
    cluster.kill();
    cluster[1].lose_disk();
    cluster[3].offline("recover --dry-run").await.assert(0, &["backup"]);
    cluster[3].offline("recover --lost 1,2").await.assert(0, &[]);
    // The bucket fences a former member that reaches no other node.
    cluster[2].start_and_exit().assert(1, &["restored"]);
    cluster[2].lose_disk();
    dataset.forget_etags();
    cluster.start_recovered(3).await;
    dataset.verify(cluster).await;

    cluster[1].start();
    cluster[2].start();
    cluster.settle(&[1, 2, 3]).await;
    wait_for_backup(&cluster[2], "recovered").await;
}

#[test]
fn a_single_node_moves_to_a_bucket_and_then_starts_whatever_the_bucket_responds() {
    run(async {
        let s3 = Gateway::start("procedures-single").await;
        let mut cluster = Cluster::of(&[1, 2]);
        cluster[1].start_ready();
        let mut dataset = Dataset::aged(&cluster).await;
        cluster[1].stop();
        cluster[1].set("cold.backend", "none").start_ready();
        cluster[1].stop();

        // The bucket has never worked for these nodes.
        s3.configure(&mut cluster[1]);
        s3.configure(&mut cluster[2]);
        s3.fail(403, "InvalidAccessKeyId");
        cluster[1].start_and_exit().assert(2, &["InvalidAccessKeyId"]);
        s3.fail(507, "XMinioStorageFull");
        cluster[2].start_and_exit().assert(2, &["XMinioStorageFull"]);
        s3.fail_next(12, 429, "TooManyRequests");
        cluster[2].start_ready();
        cluster[2].kill();

        cluster[1].start_ready();
        wait_until_tiered(&cluster[1]).await;
        for (status, code) in [
            (403, "QuotaExceeded"),
            (400, "ExpiredToken"),
            (403, "InvalidAccessKeyId"),
        ] {
            cluster[1].kill();
            s3.fail(status, code);
            cluster[1].start_ready();
            cluster[1].logs(code).await;
            dataset.add(&cluster[1], code).await;
        }
        // Tiering resumes without a restart.
        s3.heal();
        dataset.extend(&cluster[1], "resumed").await;
        dataset.verify(&cluster).await;
    });
}
