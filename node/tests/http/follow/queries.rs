//! Queries as URL libraries write them, and queries that leave no room for an event id.

use serde_json::Value;

use super::client::{Follower, rejection};
use crate::{
    access::{WRITER, ask, jwt, with_rules},
    server::{Server, code, header, with_server},
};

#[test]
fn a_plus_is_a_space_in_an_encoded_path_and_never_silently_selects_nothing() {
    with_server(async |server: &Server| {
        for path in [
            "rooms/team%20chat",
            "rooms/c++",
            "rooms/c%20%20",
            "a%20b",
            "my%20bucket/a",
        ] {
            server.create(path).await;
        }
        let followed = [
            ("stream=rooms%2Fteam+chat", "rooms/team chat"),
            ("prefix=rooms%2Fteam+c", "rooms/team chat"),
            ("stream=rooms/c++", "rooms/c++"),
            ("stream=rooms%2Fc%2B%2B", "rooms/c++"),
            ("prefix=rooms/c+", "rooms/c++"),
        ];
        for (query, expected) in followed {
            let items = Follower::open(server, &format!("{query}&offset=-1"))
                .await
                .event()
                .await;
            assert_eq!(items.iter().map(|item| &item["stream"]).collect::<Vec<_>>(), [expected]);
        }
        for query in [
            "stream=a+b",
            "stream=rooms/team+chat",
            "prefix=rooms/team+",
            "prefix=my+bucket/",
        ] {
            let rejected = rejection(server, &format!("{query}&offset=-1")).await;
            assert_eq!(rejected, (400, "bad_query".to_owned()), "{query}");
        }
        let get = async |path: &str| server.call_at("GET", path, &[], b"").await;
        for path in [
            "/rooms/streams?prefix=team+c",
            "/rooms/streams?after=team+chat",
            "/cluster/buckets?prefix=my+b",
        ] {
            assert_eq!(code(&get(path).await), "bad_query", "{path}");
        }
        for (query, count) in [("prefix=c++", 1), ("prefix=none+", 0), ("after=c++", 1)] {
            let page: Value =
                serde_json::from_slice(get(&format!("/rooms/streams?{query}")).await.body()).expect("JSON");
            assert_eq!(page["stream_count"], count, "{query}");
        }
    });
}

#[test]
fn a_plus_reveals_no_stream_that_the_client_may_not_read() {
    with_rules("", async |server: &Server| {
        let token = jwt("ann", "read:rooms/a+b/");
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/rooms/a%20b/c", b"").await.0, 201);
        assert_eq!(
            ask(server, &token, "GET", "/rooms/streams?prefix=a+b/", b"").await.0,
            200
        );
    });
}

#[test]
fn since_accepts_every_rfc_3339_time() {
    with_server(async |server: &Server| {
        server.create("a").await;
        server.append("a", b"one").await;
        let precise = format!("2001-01-01T00:00:00.{}Z", "1".repeat(80));
        let times = [
            "0001-01-01T00:00:00Z",
            "1970-01-01T00:00:00+14:00",
            "1998-12-31t23:59:60z",
            "2001-01-01%2000:00:00-00:00",
            "2001-01-01+00%3A00%3A00Z",
            "2001-01-01+00%3A00%3A00%2B02%3A00",
            &precise,
        ];
        for time in times {
            assert_eq!(server.read(&format!("a?since={time}")).await, "one", "{time}");
        }
    });
}

#[test]
fn a_request_is_accepted_only_if_it_can_be_resumed() {
    with_server(async |server: &Server| {
        let query = |padding: usize| {
            let streams = (0..256).map(|number| format!("&stream=s/{number:03}"));
            format!(
                "offset=-1&padding={}{}",
                "x".repeat(padding),
                streams.collect::<String>()
            )
        };
        for number in 0..256 {
            server.create(&format!("s/{number:03}")).await;
        }
        assert_eq!(rejection(server, &query(24_000)).await, (400, "bad_query".to_owned()));
        let mut follower = Follower::open(server, &query(22_500)).await;
        follower.event().await;
        Follower::resume(server, &query(22_500), &follower.id)
            .await
            .event()
            .await;
    });
}

#[test]
fn a_response_names_the_request_headers_that_select_it_in_one_line() {
    with_server(async |server: &Server| {
        server.call("PUT", "a", &super::JSON, b"").await;
        let table = [
            ("/v1/stream/a", "accept-encoding, stream-incarnation"),
            ("/v1/stream/a?offset=-1&live=sse", "last-event-id, stream-incarnation"),
            ("/v1/follow?stream=a&offset=-1", "last-event-id"),
        ];
        for (path, expected) in table {
            assert_eq!(header(server.open_at(path).await.headers(), "vary"), expected);
        }
    });
}
