//! The stored webhook signing keys: their creation on first use, and rotation.

use futures_util::future::join_all;
use node::webhook::{Jwks, Rotation};

use crate::{
    expiry::with_clock,
    server::{Server, within},
    three_nodes::{end, three},
};

const MINUTE_MS: u64 = 60_000;

async fn published(server: &Server) -> Vec<String> {
    let response = server.call("GET", "__ds/jwks.json", &[], b"").await;
    assert_eq!(response.status(), 200, "{:?}", response.body());
    let jwks: Jwks = serde_json::from_slice(response.body()).expect("a key set");
    jwks.keys.into_iter().map(|key| key.kid).collect()
}

async fn rotate(server: &Server) -> Rotation {
    let response = server.call_at("POST", "/cluster/rotate-webhook-key", &[], b"").await;
    assert_eq!(response.status(), 200, "{:?}", response.body());
    serde_json::from_slice(response.body()).expect("a rotation")
}

#[test]
fn concurrent_nodes_agree_on_the_first_key_and_on_a_rotation() {
    within(async {
        let servers = three(|_| {}).await;
        let first = join_all(servers.iter().map(published)).await;
        let rotations = join_all(servers.iter().map(rotate)).await;
        let Rotation { kid, previous_kid, .. } = &rotations[0];
        assert_ne!(kid, previous_kid);
        for (node, server) in servers.iter().enumerate() {
            assert_eq!(first[node], [previous_kid.as_str()]);
            assert_eq!(rotations[node], rotations[0]);
            assert_eq!(published(server).await, [previous_kid.as_str(), kid]);
        }
        end(servers).await;
    });
}

#[test]
fn each_rotation_builds_on_the_stored_keys() {
    with_clock(async |server, clock| {
        let first = rotate(server).await;
        clock.advance(10 * MINUTE_MS - 1);
        assert_eq!(rotate(server).await, first);
        clock.advance(1);
        let second = rotate(server).await;
        assert_eq!(second.previous_kid, first.kid);
        assert_eq!(published(server).await, [&*first.previous_kid, &first.kid, &second.kid]);
        clock.advance(25 * MINUTE_MS);
        assert_eq!(published(server).await, [&*second.kid]);
        assert_eq!(rotate(server).await.previous_kid, second.kid);
    });
}
