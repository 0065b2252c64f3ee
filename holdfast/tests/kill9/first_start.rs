//! Mistakes in the first configuration of a cluster: the commands name them, and their advice works.

use harness::Server;

use super::process::{cluster, ensure, eventually, holdfast, run};

async fn reports(servers: &[Server], cause: &str) {
    let url = servers.iter().map(Server::url).collect::<Vec<_>>().join(",");
    for command in [&["cluster", "status"][..], &["health"]] {
        eventually(cause, async || {
            let finished = holdfast(&[command, &["--url", url.as_str()]].concat()).await;
            ensure(
                finished.code == Some(1) && finished.stderr.contains(cause),
                format!("{finished:?}"),
            )
        })
        .await;
    }
}

#[test]
fn each_obstacle_is_reported_and_can_be_corrected_in_the_same_directory() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let mut servers = cluster(directory.path(), "");
        servers[0].start().unwrap();
        let routes = format!("cluster.routes = ['{}']", servers[0].authority);
        servers[1].settings.merge(&routes);
        servers[1].start().unwrap();
        reports(
            &servers[1..],
            &format!("node 1 reports: {} is unreachable", servers[2].authority),
        )
        .await;
        for (settings, cause) in [
            (
                "cluster.name = 'typo'\ncluster.groups = 8\nserver.node_id = 2",
                "`cluster.name` must be the same",
            ),
            ("cluster.name = 'node'", "`cluster.groups` must be the same"),
            ("cluster.groups = 4", "`server.node_id` must be unique"),
        ] {
            servers[2].settings.merge(settings);
            servers[2].start().unwrap();
            reports(&servers[..1], cause).await;
            servers[2].kill();
        }
        servers[2].settings.merge("server.node_id = 3");
        servers[2].start_ready().unwrap();
    });
}
