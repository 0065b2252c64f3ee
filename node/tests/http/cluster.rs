//! A cluster of three nodes: each accepts every request, and answers alike.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use http::Response;
use net::rt;
use node::{
    Node,
    config::{Config, WriteRouting},
    server::Environment,
};

use crate::access::{WRITER, ask, ruled};
use crate::live::{Event, Events};
use crate::server::{Server, TEXT, assert_error, code, environment, header, producer, within};
use crate::three_nodes::{configs, end, start_all, three, three_in, until_status};

#[test]
fn every_node_reads_what_another_has_acknowledged() {
    within(async {
        let servers = three(|_| {}).await;
        let mut expected = String::new();
        // Enough names for every group.
        for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
            servers[0].create(name).await;
            expected.clear();
            for round in 0..6 {
                let body = format!("{round},");
                servers[round % 3].append(name, body.as_bytes()).await;
                expected += &body;
                assert_eq!(servers[(round + 1) % 3].read(name).await, expected, "{name}");
            }
        }
        end(servers).await;
    });
}

#[test]
fn a_redirect_names_the_leader() {
    within(async {
        let servers = three(|config| config.http.write_routing = WriteRouting::Redirect).await;
        let mut redirected = 0;
        for name in ["a", "b", "c", "d", "e", "f"] {
            for server in &servers {
                let answer = server.call("PUT", &format!("{name}?x=1"), &TEXT, b"").await;
                if answer.status() != 307 {
                    assert!([200, 201].contains(&answer.status().as_u16()), "{:?}", answer.body());
                    continue;
                }
                redirected += 1;
                assert_eq!(code(&answer), "not_leader");
                let location = header(answer.headers(), "location");
                let leader = servers
                    .iter()
                    .find(|other| location == format!("http://{}/v1/stream/{name}?x=1", other.node.address()));
                let answer = leader.expect(location).call("PUT", name, &TEXT, b"").await;
                assert!([200, 201].contains(&answer.status().as_u16()), "{:?}", answer.body());
            }
        }
        assert!(redirected >= 6, "two of three nodes do not lead: {redirected}");
        end(servers).await;
    });
}

#[test]
fn authenticated_writes_are_forwarded_instead_of_redirected() {
    within(async {
        let anonymous = "[anonymous]\non = \"all\"\nrights = [\"append\"]\n";
        let change = |config: &mut Config| {
            config.access.rules = Some("access.toml".to_owned());
            config.http.write_routing = WriteRouting::Redirect;
        };
        let servers = three_in(|| ruled(anonymous), change).await;
        let table: [(_, _, &[u8], _); 5] = [
            ("PUT", "/v1/stream/chat/a", b"one", 201),
            ("POST", "/chat/a", b"two", 204),
            ("PUT", "/chat/a/snapshot/3", b"blob", 204),
            ("PUT", "/chat/a/retention/3", b"", 204),
            ("DELETE", "/chat/a", b"", 204),
        ];
        let mut redirected = 0;
        for server in &servers {
            for (method, path, body, expected) in table {
                assert_eq!(
                    ask(server, WRITER, method, path, body).await.0,
                    expected,
                    "{method} {path}"
                );
            }
            redirected += u32::from(ask(server, "", "POST", "/chat/a", b"x").await.0 == 307);
        }
        assert!(redirected > 0, "anonymous writes are still redirected");
        end(servers).await;
    });
}

#[test]
fn a_node_without_a_majority_reports_it_and_serves_local_reads() {
    within(async {
        let servers = three(|config| {
            config.http.request_deadline = Duration::from_millis(1500);
            config.http.long_poll_timeout = Duration::from_millis(100);
        })
        .await;
        servers[0].create("s").await;
        servers[0].append("s", b"known").await;
        let published = servers[0]
            .call_at("PUT", "/_default/s/snapshot/5", &TEXT, b"blob")
            .await;
        assert_eq!(published.status(), 204);
        // Waits until the last node has applied it.
        assert_eq!(servers[2].read("s").await, "known");
        servers[0].node.shutdown(Duration::ZERO).await;
        servers[1].node.shutdown(Duration::ZERO).await;
        let alone = &servers[2];

        let read = alone.call("GET", "s", &[], b"").await;
        assert_error(&read, 503, "no_leader");
        assert!(read.headers().contains_key("retry-after"));
        let written = alone.call("POST", "s", &TEXT, b"lost").await;
        assert!(
            [(503, "no_leader"), (504, "outcome_unknown")].contains(&(written.status().as_u16(), &code(&written))),
            "{:?}",
            written.body()
        );
        let local = alone.call("GET", "s?consistency=local", &[], b"").await;
        assert_eq!((local.status().as_u16(), &local.body()[..]), (200, &b"known"[..]));
        for target in [
            "",
            "?offset=5",
            "?offset=now",
            "?offset=0&live=long-poll",
            "?offset=5&live=long-poll",
            "/snapshot/5",
            "/bootstrap",
        ] {
            let separator = if target.contains('?') { '&' } else { '?' };
            let target = format!("/_default/s{target}{separator}consistency=local");
            let stale = alone
                .call_at(
                    "GET",
                    &target,
                    &[("if-none-match", header(local.headers(), "etag"))],
                    b"",
                )
                .await;
            assert!(stale.status().is_success(), "{target}: {stale:?}");
            assert_eq!(header(stale.headers(), "stream-up-to-date"), "", "{target}");
            assert_eq!(header(stale.headers(), "cache-control"), "no-store", "{target}");
        }
        let mut events = Events::open(alone, "s?offset=5&live=sse&consistency=local").await;
        let first = events.next().await;
        assert!(
            matches!(&first, Event::Control(control) if control.get("upToDate").is_none()),
            "{first:?}"
        );
        // The node may know of a later commit that it has not applied, so the offset may exist.
        let beyond = "s?consistency=local&offset=00000000000000000006";
        let local = alone.call("GET", beyond, &[], b"").await;
        assert_error(&local, 503, "no_leader");
        assert_eq!(alone.call_at("GET", "/readyz/local", &[], b"").await.status(), 200);
        let ready = alone.call_at("GET", "/readyz/cluster", &[], b"").await;
        assert_eq!(ready.status(), 503, "{:?}", ready.body());
        alone.node.shutdown(Duration::ZERO).await;
    });
}

#[test]
fn a_shutdown_transfers_leadership_without_an_election() {
    within(async {
        // Elections are slow here, so that one would show.
        let servers = three(|config| {
            config.raft.election_min = Duration::from_secs(8);
            config.raft.election_max = Duration::from_secs(10);
            config.raft.lease = Duration::from_secs(1);
        })
        .await;
        for name in ["a", "b", "c", "d", "e", "f"] {
            servers[2].create(name).await;
        }
        // Stops the node that leads most groups.
        let led = |server: &Server| {
            let me = server.node.member_id();
            server
                .node
                .status()
                .groups
                .iter()
                .filter(|group| group.leader == Some(me))
                .count()
        };
        let index = (0..3).max_by_key(|index| led(&servers[*index])).expect("three");
        assert!(led(&servers[index]) > 0);
        let began = rt::Instant::now();
        servers[index].node.shutdown(Duration::from_secs(5)).await;
        let stays = &servers[(index + 1) % 3];
        for name in ["a", "b", "c", "d", "e", "f"] {
            stays.append(name, b"x").await;
        }
        assert!(began.elapsed() < Duration::from_secs(7), "{:?}", began.elapsed());
        for (other, server) in servers.into_iter().enumerate() {
            if other != index {
                server.node.shutdown(Duration::ZERO).await;
            }
        }
    });
}

/// Appends the sequence number as an idempotent producer.
async fn produce(server: &Server, stream: &str, epoch: u32, seq: u32) -> Response<Bytes> {
    let (epoch, seq) = (epoch.to_string(), seq.to_string());
    let headers = producer("p", &epoch, &seq);
    server.call("POST", stream, &headers, seq.as_bytes()).await
}

#[test]
fn appends_that_arrive_early_are_stored_in_order() {
    within(async {
        let servers = three(|_| {}).await;
        // Streams of several groups, so that each node leads some and forwards others.
        for (index, stream) in ["a", "b", "c", "d", "e", "f"].iter().enumerate() {
            servers[0].create(stream).await;
            let mut expected = String::new();
            // A new producer, then a new epoch of it.
            for epoch in 0..2 {
                let early = join_all(
                    (1..5)
                        .rev()
                        .map(|seq| produce(&servers[(index + seq as usize) % 3], stream, epoch, seq)),
                );
                let first = async {
                    rt::sleep(Duration::from_millis(60)).await;
                    produce(&servers[index % 3], stream, epoch, 0).await
                };
                let (mut answers, first) = join(early, first).await;
                answers.push(first);
                for answer in answers {
                    assert_eq!(answer.status(), 200, "{stream}, epoch {epoch}: {:?}", answer.body());
                }
                expected += "01234";
                assert_eq!(servers[index % 3].read(stream).await, expected);
            }
        }
        end(servers).await;
    });
}

#[test]
fn an_append_without_its_predecessor_is_refused_after_two_seconds() {
    within(async {
        let servers = three(|_| {}).await;
        for stream in ["new", "known", "closed"] {
            servers[0].create(stream).await;
        }
        assert_eq!(produce(&servers[1], "known", 0, 0).await.status(), 200);
        let closed = servers[0]
            .call("POST", "closed", &[("stream-closed", "true")], b"")
            .await;
        assert_eq!(closed.status(), 204);

        let began = rt::Instant::now();
        let timed = async |stream, epoch, seq| (produce(&servers[2], stream, epoch, seq).await, began.elapsed());
        let early = [
            ("new", 0, 3),
            ("known", 0, 3),
            ("known", 1, 3),
            ("closed", 0, 3),
            ("missing", 0, 3),
        ];
        let answers = join_all(early.map(|(stream, epoch, seq)| timed(stream, epoch, seq))).await;
        let refusals: Vec<_> = answers
            .iter()
            .map(|(answer, _)| {
                (
                    answer.status().as_u16(),
                    header(answer.headers(), "producer-expected-seq"),
                )
            })
            .collect();
        assert_eq!(refusals, [(409, "0"), (409, "1"), (400, ""), (409, ""), (404, "")]);
        let waited = |at: usize| answers[at].1 >= Duration::from_millis(1900);
        assert!(waited(0) && waited(1) && waited(2), "{answers:?}");
        assert!(
            !waited(3) && !waited(4),
            "what no predecessor would help is refused at once: {answers:?}"
        );
        end(servers).await;
    });
}

#[test]
fn a_node_without_a_majority_answers_within_seconds_and_recovers() {
    within(async {
        let configs = configs(|_| {});
        let environments = [environment(), environment(), environment()];
        let start = |index: usize| Server::start(configs[index].clone(), environments[index].clone());
        let servers = [start(0).await, start(1).await, start(2).await];
        for server in &servers {
            until_status(server, "/readyz/cluster", 200).await;
            until_status(server, "/readyz/serving", 200).await;
        }
        let [first, second, alone] = servers;
        alone.create("s").await;
        alone.append("s", b"known").await;
        join(
            first.node.shutdown(Duration::ZERO),
            second.node.shutdown(Duration::ZERO),
        )
        .await;

        let all = [
            ("GET", "/v1/stream/s"),
            ("HEAD", "/v1/stream/s"),
            ("GET", "/v1/stream/s?offset=now&live=long-poll"),
            ("POST", "/v1/stream/s"),
            ("PUT", "/v1/stream/new"),
            ("DELETE", "/v1/stream/other"),
            ("GET", "/_default/streams"),
            ("GET", "/_default"),
            ("PUT", "/bucket"),
        ];
        let ask = async |limit: Duration| {
            let asked = all.map(async |(method, path)| {
                let began = rt::Instant::now();
                let body: &[u8] = if path.contains("stream/") && ["POST", "PUT"].contains(&method) {
                    b"x"
                } else {
                    b""
                };
                let answer = alone.call_at(method, path, &TEXT, body).await;
                let what = format!("{method} {path} after {:?}: {answer:?}", began.elapsed());
                assert!(began.elapsed() < limit, "{what}");
                (answer, what)
            });
            join_all(asked).await
        };
        // The outcome of what was proposed before the node noticed is unknown.
        for (answer, what) in ask(Duration::from_secs(5)).await {
            assert!([503, 504].contains(&answer.status().as_u16()), "{what}");
        }
        until_status(&alone, "/readyz/serving", 503).await;
        assert_eq!(alone.call_at("GET", "/readyz/local", &[], b"").await.status(), 200);
        for (answer, what) in ask(Duration::from_secs(2)).await {
            assert_eq!(answer.status(), 503, "{what}");
            assert!(answer.headers().contains_key("retry-after"), "{what}");
        }

        let first = start(0).await;
        until_status(&alone, "/readyz/serving", 200).await;
        assert_eq!(&alone.read("s").await[..5], b"known");
        end(vec![first, alone]).await;
    });
}

#[test]
fn a_node_that_starts_without_a_quorum_reports_that_writes_are_unavailable() {
    within(async {
        let configs = configs(|_| {});
        let survivor = environment();
        let servers = start_all(&configs, &[survivor.clone(), environment(), environment()]).await;
        for server in &servers {
            until_status(server, "/readyz/serving", 200).await;
        }
        end(servers).await;
        // As after a crash before the first flush of the index.
        let crashed = Environment {
            index: environment().index,
            ..survivor
        };
        let alone = Node::start(configs[0].clone(), crashed).await.unwrap();
        let health = alone.cluster_health().await;
        assert!(
            health.problems[0].starts_with("writes are unavailable: no quorum"),
            "{health:?}"
        );
        assert!(
            health.warnings[0].contains("has not read the cluster membership"),
            "{health:?}"
        );
        alone.shutdown(Duration::ZERO).await;
    });
}
