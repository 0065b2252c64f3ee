//! A request that exceeds a limit is rolled back. The tests of the state machine cover the larger limits.

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{call, describe, link, pull_wake, subscribe};
use crate::server::{Server, with_server};

#[test]
fn a_stream_has_at_most_64_explicit_links() {
    with_server(async |server: &Server| {
        let ids: Vec<String> = (0..64).map(|number| format!("s{number}")).collect();
        let config = pull_wake(json!({ "streams": ["popular"] }));
        for reply in join_all(ids.iter().map(|id| call(server, "PUT", id, &config))).await {
            reply.expect(201);
        }
        let both = json!({ "streams": ["b", "popular"] });
        let rejected = call(server, "PUT", "late", &pull_wake(both.clone())).await;
        assert_eq!(rejected.outcome(), (409, "SUBSCRIPTION_LIMIT"));
        call(server, "GET", "late", &Value::Null).await.expect(404);

        subscribe(server, "late", json!({ "streams": ["a"] })).await;
        let rejected = call(server, "POST", "late/streams", &both).await;
        assert_eq!(rejected.outcome(), (409, "SUBSCRIPTION_LIMIT"));
        assert_eq!(
            describe(server, "late").await["streams"],
            json!([link("a", "explicit", 0)])
        );
    });
}
