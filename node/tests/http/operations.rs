//! Operations and join requests that are rejected because of the versions, settings or storage of nodes; updates of the roster.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use net::rt::Instant;
use node::{
    admin_api::AdminRequest,
    ids::{GroupId, NodeId},
    objects::MARK_PREFIX,
    stream::{Append, Command, LOG_FORMAT, Op, Outcome, StreamName},
};
use node_testkit::time::until;

use crate::{
    doubles::{FaultyStore, on},
    ports::free_port,
    recovery::use_bucket,
    server::{Server, code, environment, single_node, with_server, within},
    three_nodes::{configs, end, start_all, three, until_status},
};

const TRANSFER: AdminRequest = AdminRequest::Transfer {
    group: GroupId(0),
    node: NodeId(1),
};

#[test]
fn a_change_of_an_internal_stream_that_rejects_it_is_not_reported_as_done() {
    with_server(async |server| {
        assert_eq!(server.call("GET", "__ds/jwks.json", &[], b"").await.status(), 200);
        server.node.order(TRANSFER).await.unwrap();
        until("it is done", async || {
            server.node.is_settled(server.node.member_id()).await == Ok(true)
        })
        .await;
        for stream in [StreamName::roster(), StreamName::webhook_keys()] {
            let close = Append {
                content_type: None,
                close: true,
                producer: None,
                seq: None,
                if_match: None,
            };
            let command = Command::new(stream, Op::Append(close), Bytes::new());
            let outcome = server
                .node
                .write(command, Instant::now() + Duration::from_secs(20))
                .await;
            assert!(
                outcome
                    .as_ref()
                    .is_ok_and(|outcome| !matches!(outcome, Outcome::Refused(_))),
                "{outcome:?}"
            );
        }
        let error = server.node.order(TRANSFER).await.unwrap_err().to_string();
        assert!(
            error.contains("cannot update the cluster membership: unexpected outcome"),
            "{error}"
        );
        let response = server.call_at("POST", "/cluster/rotate-webhook-key", &[], b"").await;
        assert_eq!(code(&response), "no_leader", "{response:?}");
    });
}

#[test]
fn a_replacement_without_the_version_the_settings_or_the_object_store_of_the_cluster_is_rejected() {
    within(async {
        let (store, unreachable) = (Arc::new(FaultyStore::default()), Arc::new(FaultyStore::default()));
        unreachable.unreachable.set(MARK_PREFIX, 0);
        let configs = configs(|config| {
            use_bucket(config);
            config.http.request_deadline = Duration::from_secs(1);
        });
        let mut servers = start_all(&configs, &[(); 3].map(|()| on(&store))).await;
        until_status(&servers[2], "/readyz/cluster", 200).await;
        end(servers.split_off(2)).await;

        let mut without_backups = configs[2].clone();
        without_backups.cold.record_every = Duration::ZERO;
        let mut outdated = configs[2].clone();
        outdated.raft.log_format -= 1;
        let table = [
            (&outdated, &store, "its version or its `raft.log_format` allows"),
            (&without_backups, &store, "its `cold.record_every` is \"0s\""),
            (&configs[2], &unreachable, "cannot verify the object store of node 3"),
        ];
        for (config, store, expected) in table {
            let replacement = Server::start(config.clone(), on(store)).await;
            // Until the members have met it, there are other reasons.
            until(expected, async || {
                let result = servers[0].node.order(AdminRequest::Replace { node: NodeId(3) }).await;
                result.expect_err(expected).to_string().contains(expected)
            })
            .await;
            end(vec![replacement]).await;
        }

        without_backups.server.node_id = NodeId(4);
        let joining = Server::start(without_backups, on(&store)).await;
        until("a new node is told why it is not added", async || {
            let waiting_for = joining.node.status().membership.waiting_for;
            waiting_for
                .iter()
                .any(|reason| reason.contains("its `cold.record_every` is \"0s\""))
        })
        .await;
        servers.push(joining);
        end(servers).await;
    });
}

#[test]
fn a_node_records_its_new_address_in_the_roster() {
    within(async {
        let (mut config, node, name) = (single_node(), environment(), StreamName::roster());
        for is_first in [true, false] {
            config.server.listen = format!("127.0.0.1:{}", free_port());
            let server = Server::start(config.clone(), node.clone()).await;
            if is_first {
                // The first operation creates the roster.
                until("the order is accepted", async || {
                    server.node.order(TRANSFER).await.is_ok()
                })
                .await;
            }
            let groups = server.node.groups();
            let view = groups.view(node::stream::group_of(&name, groups.count()));
            until("the roster has the address", async || {
                let Some(row) = view.row(&name).unwrap() else {
                    return false;
                };
                let roster = view
                    .read(row.incarnation, row.earliest, row.tail)
                    .await
                    .unwrap_or_default();
                String::from_utf8_lossy(&roster.concat()).contains(&config.server.listen)
            })
            .await;
            end(vec![server]).await;
        }
    });
}

#[test]
fn the_log_format_rises_when_the_last_member_without_it_is_removed() {
    within(async {
        let mut servers = three(|config| config.raft.log_format -= u64::from(config.server.node_id == NodeId(3))).await;
        let format = |server: &Server| server.node.service().membership.log_format();
        assert_eq!(format(&servers[0]), LOG_FORMAT - 1);
        end(servers.split_off(2)).await;
        let (node, lost) = (NodeId(3), true);
        until("the order is accepted", async || {
            servers[0].node.order(AdminRequest::Remove { node, lost }).await.is_ok()
        })
        .await;
        until("both use the newest format", async || {
            servers.iter().all(|server| format(server) == LOG_FORMAT)
        })
        .await;
        end(servers).await;
    });
}
