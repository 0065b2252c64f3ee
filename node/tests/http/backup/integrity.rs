//! Truncated and archived objects, and what a backup on request verifies.

use node::ids::GroupId;
use node::objects::Defect;
use node_testkit::cluster::stream_in;

use super::*;

const DEFECTS: [Defect; 3] = [Defect::Missing, Defect::Truncated, Defect::Archived];

async fn damage(store: &FaultyStore, (key, bytes): &(String, Bytes), defect: Defect) {
    match defect {
        Defect::Archived => store.set_archived(key, true),
        Defect::Missing => store.delete(key).await.unwrap(),
        Defect::Truncated => store.replace(key, bytes.slice(..bytes.len() - 1)).await,
    }
}

/// No audit follows the first one.
fn unaudited() -> Config {
    let mut config = single_node();
    audited(&mut config);
    config.cold.sweep_every = Duration::from_secs(3600);
    config
}

#[test]
fn unreadable_cold_data_is_named_and_fails_a_backup_on_request_also_after_a_restart() {
    within(async {
        let (store, mut config) = (Arc::<FaultyStore>::default(), single_node());
        let node = on(&store);
        audited(&mut config);
        let mut server = Server::start(config.clone(), node.clone()).await;
        write(&server).await;
        until("the data is tiered", async || server.node.groups().has_objects()).await;
        let object = objects(&store, "/group-").await.remove(0);
        for defect in DEFECTS {
            // The next process does not know the length with which the object was uploaded.
            end(vec![server]).await;
            damage(&store, &object, defect).await;
            server = Server::start(config.clone(), node.clone()).await;
            let finding = format!("{} {defect}", object.0);
            until_problem(&server, &finding).await;
            let (status, body) = request_backup(&server, &[]).await;
            assert!(status == 409 && body.contains(&finding), "{status} {body}");
            store.replace(&object.0, object.1.clone()).await;
            assert_eq!(request_backup(&server, &[]).await.0, 200);
            until_healthy(&server).await;
        }
        end(vec![server]).await;
    });
}

#[test]
fn the_compaction_of_an_archived_object_does_not_delay_the_audit() {
    within(async {
        let (store, mut config) = (Arc::<FaultyStore>::default(), single_node());
        audited(&mut config);
        config.cold.sweep_every = Duration::from_secs(2);
        config.cold.patience = Duration::from_secs(20);
        let server = Server::start(config.clone(), on(&store)).await;
        let [kept, deleted] = ["kept", "deleted"].map(|prefix| stream_in(GroupId(0), prefix));
        for (name, copies) in [(&kept, 1), (&deleted, 10)] {
            server.create(name).await;
            server.append(name, &DATA.repeat(copies)).await;
        }
        rt::sleep(Duration::from_secs(1)).await;
        let [(key, _)] = <[_; 1]>::try_from(objects(&store, "/group-").await).expect("the streams share an object");
        store.set_archived(&key, true);
        assert_eq!(server.call("DELETE", &deleted, &[], b"").await.status(), 204);
        let began = rt::Instant::now();
        until_problem(&server, &format!("{key} {}", Defect::Archived)).await;
        assert!(began.elapsed() < config.cold.sweep_every * 2, "{:?}", began.elapsed());
        end(vec![server]).await;
    });
}

#[test]
fn the_status_follows_the_findings_of_a_backup_on_request() {
    within(async {
        let store = Arc::<FaultyStore>::default();
        let server = Server::start(unaudited(), on(&store)).await;
        write(&server).await;
        until("the data is tiered", async || server.node.groups().has_objects()).await;
        rt::sleep(Duration::from_secs(1)).await;
        let (key, _) = objects(&store, "/group-").await.remove(0);
        for (is_archived, status) in [(true, 409), (false, 200)] {
            store.set_archived(&key, is_archived);
            assert_eq!(request_backup(&server, &[]).await.0, status);
            rt::sleep(Duration::from_secs(1)).await;
            let problems = server.node.cluster_health().await.problems;
            assert_eq!(problems.concat().contains(&key), is_archived, "{problems:?}");
        }
        end(vec![server]).await;
    });
}

#[test]
fn a_backup_on_request_replaces_a_broken_chain_before_any_audit() {
    within(async {
        for (defect, part) in DEFECTS.into_iter().flat_map(|defect| [(defect, "/s"), (defect, "/l")]) {
            let store = Arc::<FaultyStore>::default();
            let server = Server::start(unaudited(), on(&store)).await;
            until_status(&server, "/readyz/cluster", 200).await;
            assert_eq!(request_backup(&server, &[]).await.0, 200);
            write(&server).await;
            assert_eq!(request_backup(&server, &[]).await.0, 200);
            for file in objects(&store, part).await {
                damage(&store, &file, defect).await;
            }
            assert_eq!(request_backup(&server, &[]).await.0, 200);
            // Only what the request has written counts.
            store.unreachable.set("/record/", 0);
            end(vec![server]).await;
            store.unreachable.clear();
            assert_eq!(restored(&store).await, DATA.repeat(1000), "{part} {defect}");
        }
    });
}

#[test]
fn archived_files_of_the_restorable_period_are_named_and_superseded() {
    within(async {
        let (store, mut config) = (Arc::<FaultyStore>::default(), single_node());
        audited(&mut config);
        config.cold.backup_retention = Some(Duration::from_secs(3600));
        let server = Server::start(config, on(&store)).await;
        write(&server).await;
        assert_eq!(request_backup(&server, &[]).await.0, 200);
        for file in objects(&store, "/record/").await {
            damage(&store, &file, Defect::Archived).await;
        }
        until("the status is healthy, and names a file", async || {
            let health = server.node.cluster_health().await;
            health.is_healthy && health.warnings.concat().contains("archive storage class")
        })
        .await;
        assert_eq!(request_backup(&server, &[]).await.0, 200);
        end(vec![server]).await;
        assert_eq!(restored(&store).await, DATA.repeat(1000));
    });
}

#[test]
fn a_backup_on_request_says_what_it_waits_for() {
    within(async {
        let (server, store) = backed_up_node().await;
        store.unreachable.set("/record/", 0);
        server.append("a", DATA).await;
        let (status, body) = request_backup(&server, &[("prefer", "respond-async, wait=1")]).await;
        assert_eq!(status, 503);
        assert!(
            body.contains("node 1 waits for a retry") && body.contains("injected fault"),
            "{body}"
        );
        store.unreachable.clear();
        end(vec![server]).await;
    });
}
