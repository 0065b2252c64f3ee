//! Nothing waits for the listing or the deletion of old backup files.

use node::backup::{SectionContent, file_key};
use node::ids::GroupId;

use super::*;

/// More than a page.
const OLD_FILES: u64 = 1100;

/// Their nonces begin with these digits.
const OLD: &str = "/record/ffff";

/// Adds files of an earlier version, which any state supersedes.
async fn add_history(server: &Server, store: &FaultyStore) {
    let cluster = server.node.status().membership.cluster.unwrap().0;
    let section = (GroupId(0), SectionContent::Log { from: 0, to: 0 });
    let file = |number| (file_key(cluster, 0, (0xffff << 48) + number, [section]), "old".into());
    put(store, (0..OLD_FILES).map(file).collect()).await;
}

#[test]
fn a_start_a_request_and_a_stop_need_only_the_newest_files() {
    within(async {
        let (store, mut config) = (Arc::<FaultyStore>::default(), single_node());
        let node = on(&store);
        audited(&mut config);
        config.cold.record_every = Duration::from_secs(2);
        let server = Server::start(config.clone(), node.clone()).await;
        write(&server).await;
        assert_eq!(request_backup(&server, &[]).await.0, 200);
        store.unlistable.set(OLD, 0);
        add_history(&server, &store).await;
        end(vec![server]).await;
        let states = objects(&store, "/s").await.len();

        let server = Server::start(config, node).await;
        until_status(&server, "/readyz/cluster", 200).await;
        assert_eq!(request_backup(&server, &[]).await.0, 200);
        assert_eq!(objects(&store, "/s").await.len(), states, "the chains are continued");
        server.append("a", DATA).await;
        // A stop needs no listing of backup files at all.
        store.unlistable.set("/record/", 0);
        server.node.shutdown(Duration::from_secs(5)).await;
        store.unlistable.clear();
        assert_eq!(restored(&store).await, DATA.repeat(1001));
    });
}

#[test]
fn backups_continue_while_old_files_are_deleted_and_a_locked_one_is_named() {
    within(async {
        let (store, mut config) = (Arc::<FaultyStore>::default(), single_node());
        audited(&mut config);
        config.cold.grace = Duration::from_millis(100);
        let server = Server::start(config, on(&store)).await;
        write(&server).await;
        let locked = format!("{OLD}000000000000");
        store.undeletable.set(&locked, 0);
        add_history(&server, &store).await;
        let prefix = format!("{:032x}{OLD}", server.node.status().membership.cluster.unwrap().0);
        let left = async || store.list(&prefix, None, usize::MAX).await.unwrap().len() as u64;
        until("the deletion has begun", async || left().await < OLD_FILES).await;
        server.append("a", DATA).await;
        assert_eq!(request_backup(&server, &[]).await.0, 200);
        assert!(left().await > OLD_FILES / 2);
        until("only the locked file is left, and is named", async || {
            left().await == 1 && server.node.cluster_health().await.warnings.concat().contains(&locked)
        })
        .await;
        end(vec![server]).await;
    });
}
