//! Background work that stalls, and members that are unreachable: what the status says, and what leaders do.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use net::rt;
use node::{
    admin_api::{ClusterReport, Duty},
    config::Config,
};
use node_testkit::time::until;

use crate::{
    doubles::{FaultyStore, on},
    recovery::{use_bucket, write},
    server::{Server, environment, single_node, within},
    three_nodes::{configs, end, start_all, until_all_ready},
};

fn with_short_rounds(config: &mut Config) {
    use_bucket(config);
    config.cold.record_every = Duration::from_millis(500);
    config.cold.every = Duration::from_millis(500);
    config.cold.sweep_every = Duration::from_secs(2);
}

async fn report(server: &Server) -> ClusterReport {
    serde_json::from_slice(server.call_at("GET", "/cluster/nodes", &[], b"").await.body()).unwrap()
}

fn leads(server: &Server) -> usize {
    let groups = server.node.groups();
    groups
        .ids()
        .filter(|group| groups.leading_term(*group).is_some())
        .count()
}

#[test]
fn every_duty_of_an_idle_node_stays_on_time() {
    net_testkit::run(async {
        let mut config = single_node();
        with_short_rounds(&mut config);
        // Fewer wakeups in the minutes that follow.
        (config.cold.record_every, config.cold.every) = (Duration::from_secs(5), Duration::from_secs(5));
        config.cold.sweep_every = Duration::from_secs(20);
        let longest = Duty::ALL.map(|duty| duty.period(&config)).into_iter().max().unwrap();
        let server = Server::start(config, on(&Arc::default())).await;
        write(&server).await;
        rt::sleep(longest + Duration::from_secs(5)).await;
        let report = report(&server).await;
        assert_eq!(report.problems, [""; 0]);
        let reported: BTreeSet<String> = report.duties.iter().map(|it| it.duty.to_string()).collect();
        assert_eq!(reported, BTreeSet::from(Duty::ALL.map(|duty| duty.to_string())));
        end(vec![server]).await;
    });
}

#[test]
fn a_backup_whose_uploads_fail_is_overdue_until_it_resumes() {
    within(async {
        let (mut config, store) = (single_node(), Arc::<FaultyStore>::default());
        with_short_rounds(&mut config);
        let period = Duty::Backup.period(&config);
        let server = Server::start(config, on(&store)).await;
        store.unreachable.set("/record/", 0);
        write(&server).await;
        rt::sleep(period + Duration::from_secs(3)).await;
        let problems = report(&server).await.problems.concat();
        assert!(
            problems.contains("the backup of group") && problems.contains("is overdue"),
            "{problems}"
        );
        let metrics = server.text_at("/metrics").await;
        let is_overdue = |line: &str| line.starts_with("holdfast_duty_overdue{duty=\"backup\"") && line.ends_with(" 1");
        assert!(metrics.lines().any(is_overdue), "{metrics}");
        store.unreachable.clear();
        until("the backup resumes", async || report(&server).await.problems.is_empty()).await;
        end(vec![server]).await;
    });
}

/// Three nodes, of which the first `denied` cannot upload backup files, although their probes succeed.
async fn three_with_denied_backups(denied: usize) -> Vec<Server> {
    let (first, mut servers, mut stores) = (FaultyStore::default(), Vec::new(), Vec::new());
    for config in configs(with_short_rounds) {
        let store = Arc::new(first.share());
        servers.push(Server::start(config, on(&store)).await);
        stores.push(store);
    }
    until_all_ready(&servers).await;
    while servers.iter().any(|server| leads(server) == 0) {
        rt::sleep(Duration::from_secs(1)).await;
    }
    for store in &stores[..denied] {
        store.unreachable.set("/record/", 0);
    }
    // Every group gets work.
    for group in servers[0].node.groups().ids() {
        servers[0]
            .create(&node_testkit::cluster::stream_in(group, "work"))
            .await;
    }
    servers
}

#[test]
fn a_leader_whose_backup_stalls_hands_over_unless_the_fault_is_shared() {
    for (denied, hands_over) in [(1, true), (3, false)] {
        within(async move {
            let servers = three_with_denied_backups(denied).await;
            rt::sleep(Duration::from_secs(34)).await;
            assert_eq!(leads(&servers[0]) == 0, hands_over);
            let impaired = servers
                .iter()
                .filter(|it| it.node.service().fitness.verdict().is_impaired);
            assert_eq!(impaired.count(), usize::from(hands_over));
            let problems = report(&servers[1]).await.problems;
            assert_eq!(problems.is_empty(), hands_over, "{problems:?}");
            end(servers).await;
        });
    }
}

#[test]
fn the_status_says_why_a_member_is_unreachable() {
    within(async {
        let configs = configs(|_| {});
        let mut servers = start_all(&configs, &[(); 3].map(|()| environment())).await;
        until_all_ready(&servers).await;
        end(servers.split_off(2)).await;
        let until_reason = async |part: &str| {
            until(part, async || {
                let problems = report(&servers[0]).await.explained_problems();
                problems
                    .iter()
                    .any(|it| it.starts_with("node 3 is unreachable: ") && it.contains(part))
            })
            .await;
        };
        until_reason("refused").await;
        let mut of_another_cluster = configs[2].clone();
        of_another_cluster.cluster.as_mut().unwrap().name = "other".into();
        for (config, reason) in [
            (configs[2].clone(), "holdfast cluster replace 3"),
            (of_another_cluster, "`cluster.name` must be the same"),
        ] {
            let with_empty_disk = Server::start(config, environment()).await;
            until_reason(reason).await;
            end(vec![with_empty_disk]).await;
        }
        end(servers).await;
    });
}
