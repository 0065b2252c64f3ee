//! A revocation outlasts the loss of a quorum, and of all nodes.

use net::rt;
use scenarios::actor::request;
use scenarios::directed::{DirectedTest, TestCluster};
use sim::cluster::{Shape, access};
use sim::fault::{Fault, Target};

/// The token with the name "stranger". It may read [`STREAM`], which does not exist.
const REVOKED: &str = "of a stranger";
const STREAM: &str = "/v1/stream/no-such-bucket/a";

fn with_rules(shape: &mut Shape) {
    shape.config.access.rules = Some(access::rules());
}

async fn get(t: &TestCluster, node: usize, token: &str, path: &str) -> Option<u16> {
    let headers = [("authorization", &*format!("Bearer {token}"))];
    t.status(node, request(&format!("GET {path}"), &headers, "")).await
}

async fn revoke(t: &TestCluster) {
    assert_eq!(get(t, 0, REVOKED, STREAM).await, Some(404));
    let headers = [("authorization", &*format!("Bearer {}", access::OPERATOR))];
    let revocation = request("POST /cluster/revoke-token", &headers, r#"{"name":"stranger"}"#);
    t.succeed(0, revocation).await;
}

/// Runs `procedure` while the revoked token is tried on every node. Afterwards all must reject it.
async fn is_never_accepted_during(t: &TestCluster, procedure: impl Future<Output = ()>) {
    let attempts = (0..t.nodes()).map(|node| async move {
        loop {
            let status = get(t, node, REVOKED, STREAM).await;
            assert!(matches!(status, None | Some(401 | 503)), "n{}: {status:?}", node + 1);
            t.pass_ms(20).await;
        }
    });
    rt::race(procedure, futures_util::future::join_all(attempts)).await;
    t.heal().await;
    for node in 0..t.nodes() {
        assert_eq!(get(t, node, REVOKED, STREAM).await, Some(401));
    }
}

#[test]
fn a_node_without_a_quorum_rejects_revoked_tokens_and_accepts_the_others() {
    DirectedTest::seed(1).set(with_rules).run(|t| async move {
        revoke(&t).await;
        t.inject(Fault::PowerLoss(Target::Everyone));
        t.pass_ms(100).await;
        t.inject(Fault::Restart(t.at(2)));
        t.pass_ms(8000).await;
        assert_eq!(get(&t, 2, REVOKED, STREAM).await, Some(401));
        assert_eq!(get(&t, 2, access::OPERATOR, "/cluster/status").await, Some(200));
    });
}

#[test]
fn a_node_with_an_empty_disk_serves_no_local_read_before_it_knows_the_revocations() {
    DirectedTest::seed(4).set(with_rules).run(|t| async move {
        revoke(&t).await;
        t.inject(Fault::LoseDisk(t.at(2)));
        t.inject(Fault::Restart(t.at(2)));
        t.pass_ms(8000).await;
        assert_eq!(get(&t, 2, access::OPERATOR, "/cluster/status").await, Some(200));
        let status = get(&t, 2, REVOKED, &format!("{STREAM}?consistency=local")).await;
        assert!(matches!(status, None | Some(503)), "{status:?}");
    });
}

#[test]
fn a_revocation_survives_a_forced_recovery_and_reaches_new_nodes() {
    DirectedTest::seed(2).set(with_rules).run(|t| async move {
        revoke(&t).await;
        is_never_accepted_during(&t, async {
            t.carry_out("force-recovery n2").await;
            t.carry_out("grow to 3").await;
        })
        .await;
    });
}

#[test]
fn a_revocation_survives_a_restore() {
    let test = DirectedTest::seed(3).shaped(Shape::of(3, 2).with_cold());
    test.set(with_rules).run(|t| async move {
        revoke(&t).await;
        is_never_accepted_during(&t, t.lose_all_and_restore()).await;
    });
}
