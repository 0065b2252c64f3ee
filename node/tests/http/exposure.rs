//! Whom a node without access rules serves, and a cluster that gets its rules one node at a time.

use node::{config::Config, server::Environment};
use node_testkit::{
    cluster::{TestCluster, admin},
    time::until,
};
use serde_json::{Value, json};

use crate::{
    access::{WRITER, ruled, with_rules},
    live::{Event, Events},
    server::{Server, TEXT, code, header, with_config, with_server, within},
};

const FOREIGN: [(&str, &str); 3] = [
    ("origin", "https://other.example"),
    ("host", "other.example:4437"),
    ("x-forwarded-for", "192.0.2.1"),
];

fn open(config: &mut Config) {
    config.access.required = Some(false);
}

fn protect(config: &mut Config, environment: &mut Environment) {
    config.access.rules = Some("access.toml".to_owned());
    environment.access = ruled("").access;
}

async fn status(server: &Server) -> Value {
    admin(server, "GET", "status", &Value::Null).await.1
}

#[test]
fn a_local_node_serves_no_route_to_others() {
    with_server(async |server| {
        server.create("chat/a").await;
        let requests = [
            ("GET", "/v1/stream/chat/a"),
            ("POST", "/v1/stream/chat/a"),
            ("DELETE", "/v1/stream/chat/a"),
            ("GET", "/chat/streams"),
            ("GET", "/v1/follow?prefix=chat/"),
            ("POST", "/v1/append"),
            ("GET", "/v1/copy/chat/a"),
            ("GET", "/cluster/status"),
            ("GET", "/metrics"),
        ];
        for (foreign, (method, path)) in FOREIGN.into_iter().flat_map(|it| requests.map(|request| (it, request))) {
            let body: &[u8] = if method == "POST" { b"x" } else { b"" };
            let response = server.call_at(method, path, &[foreign, TEXT[0]], body).await;
            assert_eq!(
                (response.status().as_u16(), &*code(&response)),
                (403, "local_only"),
                "{path} {foreign:?}"
            );
        }
        assert_eq!(server.read("chat/a").await, "");
    });
}

#[test]
fn a_local_node_allows_the_pages_of_its_machine_and_listed_ones() {
    let table = [
        ("*", "http://localhost:5173", 200, "*"),
        ("*", "https://app.example", 403, ""),
        ("https://app.example", "https://app.example", 200, "https://app.example"),
        ("https://app.example", "https://other.example", 403, ""),
    ];
    for (setting, origin, expected, allowed) in table {
        let change = |config: &mut Config| config.http.cors_origin = vec![setting.to_owned()];
        with_config(change, async |server| {
            server.create("a").await;
            let headers = [("origin", origin), ("authorization", "Bearer of another server")];
            for (method, expected) in [("GET", expected), ("OPTIONS", 204)] {
                let response = server.call(method, "a", &headers, b"").await;
                let found = header(response.headers(), "access-control-allow-origin");
                assert_eq!(
                    (response.status().as_u16(), found),
                    (expected, allowed),
                    "{method} {setting} {origin}"
                );
            }
        });
    }
}

#[test]
fn an_open_node_serves_everybody_but_takes_no_forwarded_order() {
    with_config(open, async |server| {
        server.create("a").await;
        for foreign in FOREIGN {
            assert_eq!(
                server.call("GET", "a", &[foreign], b"").await.status(),
                200,
                "{foreign:?}"
            );
        }
        let order = async |headers| server.call_at("POST", "/cluster/trigger-snapshot", headers, b"").await;
        assert_eq!(order(&[]).await.status(), 200);
        assert_eq!(code(&order(&FOREIGN[2..]).await), "operator_only");
    });
}

#[test]
fn the_status_names_the_mode_and_warns_only_of_an_open_node() {
    let mode = async |server: &Server| {
        let status = status(server).await;
        (
            status["access"].clone(),
            status["warnings"].to_string().contains("this node is open"),
        )
    };
    assert_eq!(with_server(mode), (json!("local"), false));
    assert_eq!(with_config(open, mode), (json!("open"), true));
    with_rules("", async |server| {
        assert_eq!(mode(server).await, (json!("protected"), false))
    });
}

#[test]
fn a_local_member_keeps_its_vote_but_serves_no_client_once_another_has_rules() {
    within(async {
        let mut cluster = TestCluster::start(3, |_| {}).await;
        cluster.node(1).create("chat/a").await;
        let authorization = format!("Bearer {WRITER}");
        let writer = [TEXT[0], ("authorization", &authorization)];
        let mut events = Events::open(cluster.node(3), "chat/a?offset=now&live=sse").await;
        assert!(matches!(events.next().await, Event::Control(_)));
        for number in 1..=3 {
            cluster.reinstall(number, protect);
            cluster.restart(number).await;
            let protected = cluster.node(number);
            assert_eq!(protected.call("POST", "chat/a", &writer, b"x").await.status(), 204);
            assert_eq!(protected.call("GET", "chat/a", &[], b"").await.status(), 401);
            for local in (number + 1..=3).map(|other| cluster.node(other)) {
                let is_serving = async || local.call_at("GET", "/readyz/serving", &[], b"").await.status() == 200;
                until("it has met a protected member", async || !is_serving().await).await;
                for path in [
                    "/v1/stream/chat/a?consistency=local",
                    "/chat/streams",
                    "/cluster/subscriptions",
                ] {
                    assert_eq!(
                        code(&local.call_at("GET", path, &[], b"").await),
                        "access_rules_missing",
                        "{path}"
                    );
                }
                assert_eq!(admin(local, "GET", "nodes", &Value::Null).await.0, 200);
                assert!(
                    status(local).await["warnings"]
                        .to_string()
                        .contains("has no access rules")
                );
            }
            if number == 1 {
                assert_eq!(events.next().await, Event::End);
            }
        }
        assert_eq!(cluster.node(3).call("GET", "chat/a", &writer, b"").await.body(), "xxx");
        cluster.end().await;
    });
}
