//! Changes of a subscription, its cursors and its wakes.

use serde_json::{Value, json};

use super::{
    admit_loopback, call, claim, describe, done, in_wake, link, offset, pools::write, receiver::Receiver, send, status,
    subscribe, webhooks::webhook,
};
use crate::server::{Server, with_config, with_server};

#[test]
fn a_new_url_gets_the_backlog_and_the_first_configuration_is_still_confirmed() {
    with_config(admit_loopback, async |server: &Server| {
        let (old, new) = (Receiver::start().await, Receiver::start().await);
        call(server, "PUT", "s", &webhook(&old)).await.expect(201);
        write(server, &["a"]).await;
        old.next().await.respond_with(429, "retry-after: 3600", "").await;
        super::until(server, "/cluster/subscriptions", |page| {
            page["subscriptions"][0]["status"] == "failed"
        })
        .await;
        let forbidden = call(
            server,
            "PATCH",
            "s",
            &json!({ "webhook": { "url": "https://10.0.0.1/" } }),
        )
        .await;
        assert_eq!(forbidden.outcome(), (400, "WEBHOOK_URL_REJECTED"));

        let changes = json!({ "webhook": { "url": new.url() }, "lease_ttl_ms": 60_000, "max_streams": 7 });
        call(server, "PATCH", "s", &changes).await.expect(204);
        assert_eq!(new.next().await.body["streams"][0]["acked_offset"], offset(0));
        let confirmed = call(server, "PUT", "s", &webhook(&old)).await.expect(200);
        assert_eq!(
            json!([
                confirmed["webhook"]["url"],
                confirmed["lease_ttl_ms"],
                confirmed["max_streams"]
            ]),
            json!([new.url(), 60_000, 7])
        );
        call(server, "PATCH", "s", &json!({ "max_streams": null }))
            .await
            .expect(204);
        assert_eq!(describe(server, "s").await.get("max_streams"), None);
    });
}

#[test]
fn a_cursor_moves_only_to_where_a_read_can_start() {
    with_server(async |server: &Server| {
        for path in ["chat/a", "logs/a"] {
            send(server, "", "PUT", &format!("/v1/stream/{path}"), b"[100,200,300]")
                .await
                .expect(201);
        }
        subscribe(server, "s", json!({ "pattern": "chat/*" })).await;
        send(server, "", "PUT", "/v1/snapshot/chat/a?offset=4", b"[1]").await;
        send(server, "", "PUT", "/v1/retention/chat/a?offset=4", b"")
            .await
            .expect(204);
        let seek = async |stream: &str, offset: &str| {
            call(server, "POST", "s/seek", &json!({ "stream": stream, "offset": offset })).await
        };
        for (stream, text, field) in [
            ("chat/a", "0", "offset"),
            ("chat/a", "6", "offset"),
            ("chat/a", "13", "offset"),
            ("chat/a", "8~4503599627370496", "offset"),
            ("chat/a", "later", "offset"),
            ("chat/missing", "0", "stream"),
            ("logs/a", "0", "stream"),
        ] {
            let error = seek(stream, text).await.expect(400);
            assert!(
                error["error"]["message"]
                    .as_str()
                    .is_some_and(|message| message.starts_with(field)),
                "{error}"
            );
        }
        assert_eq!(
            describe(server, "s").await["streams"],
            json!([link("chat/a", "glob", 12)])
        );

        assert_eq!(seek("chat/a", "-1").await.expect(200)["acked_offset"], offset(4));
        assert_eq!(
            claim(server, "s", "w").await.expect(200)["streams"][0]["acked_offset"],
            offset(4)
        );
        seek("chat/a", "now").await.expect(200);
        assert_eq!(status(server, "s").await["pending_streams"], 0);
    });
}

#[test]
fn an_ended_wake_fences_its_worker_and_is_no_failure() {
    with_server(async |server: &Server| {
        subscribe(server, "s", json!({ "pattern": "chat/*" })).await;
        write(server, &["a"]).await;
        let stuck = claim(server, "s", "stuck").await.expect(200);
        let wake = &status(server, "s").await["wakes"][0];
        assert_eq!(
            json!([wake["generation"], wake["worker"], wake["first_stream"]]),
            json!([1, "stuck", "chat/a"])
        );
        for (generation, expected) in [("2", 409), ("one", 400), ("1", 204), ("1", 409)] {
            call(server, "DELETE", &format!("s/wakes/{generation}"), &Value::Null)
                .await
                .expect(expected);
        }
        assert_eq!(
            in_wake(server, "s/ack", &stuck, done("chat/a", 5)).await.outcome(),
            (409, "FENCED")
        );
        claim(server, "s", "next").await.expect(200);
        assert_eq!(describe(server, "s").await["status"], "active");
    });
}
