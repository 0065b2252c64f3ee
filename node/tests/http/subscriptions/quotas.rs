//! Quotas on subscriptions, on their links, and on the bytes of wake events.

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{WAKE_STREAM, call_as, pull_wake, send};
use crate::{
    access::{jwt, with_rules},
    server::Server,
};

#[test]
fn a_tenant_has_its_own_quota_of_subscriptions_and_links() {
    with_rules("[jwt]\nsubscriptions = 2\nlinks = 3\n", async |server: &Server| {
        let [ann, bob] = ["ann", "bob"].map(|name| jwt(name, &format!("subscribe:__ds/{name}-* read append")));
        let config = pull_wake(json!({ "streams": ["a"] }));
        let ids = ["ann-1", "ann-2", "ann-3", "ann-4"];
        let replies = join_all(ids.map(|id| call_as(server, &ann, "PUT", id, &config))).await;
        let created: Vec<&str> = ids
            .into_iter()
            .zip(&replies)
            .filter(|(_, reply)| reply.status == 201)
            .map(|(id, _)| id)
            .collect();
        assert_eq!(created.len(), 2, "{replies:?}");
        for full in replies.iter().filter(|reply| reply.status != 201) {
            assert_eq!(
                (full.outcome(), &full.body["error"]["quota"]),
                ((429, "quota_exceeded"), &json!("subscriptions"))
            );
        }
        call_as(server, &ann, "PUT", created[0], &config).await.expect(200);
        call_as(server, &bob, "PUT", "bob-1", &config).await.expect(201);

        let route = format!("{}/streams", created[0]);
        for (streams, status) in [
            (json!(["b", "c"]), 429),
            (json!(["a", "b", "b"]), 204),
            (json!(["b"]), 204),
            (json!(["c"]), 429),
        ] {
            call_as(server, &ann, "POST", &route, &json!({ "streams": streams }))
                .await
                .expect(status);
        }
        call_as(server, &ann, "DELETE", created[1], &Value::Null)
            .await
            .expect(204);
        call_as(server, &ann, "PUT", "ann-5", &config).await.expect(201);
    });
}

#[test]
fn wake_events_count_against_the_storage_quota_of_the_creator_and_of_the_bucket() {
    for rules in [
        "[jwt]\nstored = \"10B\"\n",
        "[[bucket]]\nname = \"wake\"\nstored = \"10B\"\n",
    ] {
        with_rules(rules, async |server: &Server| {
            let creator = jwt("ann", "subscribe read append:wake create:wake");
            send(
                server,
                &creator,
                "PUT",
                &format!("/v1/stream/{WAKE_STREAM}"),
                b"[1000000000]",
            )
            .await
            .expect(201);
            call_as(server, &creator, "PUT", "s", &pull_wake(json!({ "pattern": "chat/*" })))
                .await
                .expect(201);
            send(server, &jwt("bob", "create append"), "PUT", "/v1/stream/chat/a", b"1")
                .await
                .expect(201);
            node_testkit::time::until("the error", async || {
                let status = call_as(server, &creator, "GET", "s/status", &Value::Null)
                    .await
                    .expect(200);
                status["last_error"] == "the storage quota of the wake stream is full"
            })
            .await;
        });
    }
}
