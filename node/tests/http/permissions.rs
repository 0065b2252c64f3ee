//! Exact names and rule templates hold on every route.

use crate::{
    access::{WRITER, ask, jwt, with_rules},
    server::{Server, TEXT},
};

#[test]
fn an_exact_name_covers_no_other_stream() {
    with_rules("", async |server: &Server| {
        for name in ["ann", "anna", "ann/drafts"] {
            let path = format!("/v1/stream/inbox/{name}");
            assert_eq!(ask(server, WRITER, "PUT", &path, b"one").await.0, 201);
        }
        let ann = jwt("ann", "read:=inbox/ann append:=inbox/ann delete:=inbox/ann create:mine");
        let table = [
            ("GET", "/v1/stream/inbox/ann", 200),
            ("GET", "/inbox/ann", 200),
            ("GET", "/v1/stream/inbox/anna", 403),
            ("HEAD", "/inbox/anna", 403),
            ("GET", "/v1/stream/inbox/ann/drafts", 403),
            ("GET", "/inbox/anna/snapshot", 403),
            ("GET", "/inbox/anna/bootstrap", 403),
            ("PUT", "/inbox/anna/snapshot/00000000000000000003", 403),
            ("PUT", "/inbox/anna/retention/00000000000000000003", 403),
            ("GET", "/inbox/streams", 403),
            ("GET", "/inbox/streams?prefix=ann", 403),
            ("GET", "/inbox", 403),
            ("DELETE", "/inbox", 403),
            ("DELETE", "/inbox/anna", 403),
        ];
        for (method, path, expected) in table {
            assert_eq!(
                ask(server, &ann, method, path, b"").await.0,
                expected,
                "{method} {path}"
            );
        }
        let authorization = format!("Bearer {ann}");
        for (source, expected) in [("/v1/stream/inbox/anna", 403), ("/v1/stream/inbox/ann", 201)] {
            let headers = [
                ("authorization", authorization.as_str()),
                ("stream-forked-from", source),
            ];
            let forked = server.call("PUT", "mine/fork", &headers, b"").await;
            assert_eq!(forked.status(), expected, "{source}");
        }
    });
}

#[test]
fn a_template_confines_each_user() {
    let rule = "[[jwt.rule]]\nwhen = 'authenticated'\non = ['users/{sub}/']\nrights = ['read', 'create']\n";
    with_rules(rule, async |server: &Server| {
        let table = [
            ("auth0|1", "PUT", "/v1/stream/users/auth0%7C1/notes", 201),
            ("auth0|12", "PUT", "/v1/stream/users/auth0%7C12/notes", 201),
            ("auth0|1", "GET", "/v1/stream/users/auth0%7C12/notes", 403),
            ("auth0|1", "GET", "/users/streams?prefix=auth0%7C1/", 200),
            ("auth0|1", "GET", "/users/streams?prefix=auth0%7C1", 403),
            ("auth0%7C1", "GET", "/v1/stream/users/auth0%7C1/notes", 403),
            ("auth0%7C1", "PUT", "/v1/stream/users/auth0%257C1/notes", 201),
            ("*", "GET", "/v1/stream/users/auth0%7C1/notes", 403),
            ("", "GET", "/users/streams", 403),
            ("auth0|1/x", "PUT", "/v1/stream/users/auth0%7C1/x/y", 403),
        ];
        for (subject, method, path, expected) in table {
            let status = ask(server, &jwt(subject, "openid"), method, path, b"").await.0;
            assert_eq!(status, expected, "{subject} {method} {path}");
        }
    });
}

#[test]
fn the_quota_of_an_exact_name_counts_only_that_stream() {
    with_rules("[jwt]\nstreams = 1\n", async |server: &Server| {
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/inbox/anna", b"").await.0, 201);
        let ann = jwt("ann", "create:=inbox/ann");
        assert_eq!(ask(server, &ann, "PUT", "/v1/stream/inbox/ann", b"").await.0, 201);
    });
}

#[test]
fn aliases_retention_changes_and_implicit_creation_need_their_rights() {
    with_rules("", async |server: &Server| {
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/chat/a/b", b"one").await.0, 201);
        let (retention, create) = (("stream-retention-bytes", "1000000"), ("stream-create", "true"));
        let other = ("accept", "*/*");
        let table: [(_, _, _, &[&str]); 9] = [
            ("PUT", "/v1/snapshot/chat/a/b?offset=3", other, &["append"]),
            ("GET", "/v1/snapshot/chat/a/b?offset=3", other, &["read"]),
            ("GET", "/v1/bootstrap/chat/a/b", other, &["read"]),
            ("GET", "/v1/stream/chat/a/b?offset=snapshot", other, &["read"]),
            ("PUT", "/v1/retention/chat/a/b?offset=3", other, &["delete"]),
            ("PATCH", "/v1/stream/chat/a/b", retention, &["delete"]),
            ("PATCH", "/chat", retention, &["delete"]),
            ("POST", "/v1/stream/chat/a/b", create, &["append", "create"]),
            ("POST", "/v1/stream/chat/new", create, &["append", "create"]),
        ];
        for (method, target, header, required) in table {
            let status = async |rights: &[&str]| {
                let authorization = format!("Bearer {}", jwt("ann", &rights.join(" ")));
                let headers = [TEXT[0], header, ("authorization", &authorization)];
                let body: &[u8] = if method == "POST" { b"two" } else { b"" };
                server.call_at(method, target, &headers, body).await.status()
            };
            for missing in required {
                let mut others = vec!["read", "append", "create", "delete"];
                others.retain(|right| right != missing);
                assert_eq!(status(&others).await, 403, "{method} {target} without {missing}");
            }
            assert!(status(required).await.is_success(), "{method} {target}");
        }
    });
}

#[test]
fn close_requires_applies_to_every_way_of_closing_a_stream() {
    let (closed, idle) = (("stream-closed", "TRUE"), ("stream-idle-timeout", "60"));
    let (create, fork) = (("stream-create", "true"), ("stream-forked-from", "/v1/stream/chat/a"));
    let table: [(_, _, &[_], &[u8]); 8] = [
        ("PUT", "chat/c", &[closed], b""),
        ("PUT", "chat/d", &[idle], b""),
        ("PUT", "chat/e", &[fork, closed], b""),
        ("PUT", "chat/f", &[fork, idle], b""),
        ("POST", "chat/g", &[create, closed], b"x"),
        ("POST", "chat/h", &[create, idle], b"x"),
        ("POST", "chat/a", &[closed], b""),
        ("POST", "chat/b", &[closed], b"x"),
    ];
    let member = jwt("ann", "read append create");
    for policy in ["", "[policy]\nclose_requires = 'delete'\n"] {
        with_rules(policy, async |server: &Server| {
            for (method, path, status) in [("PUT", "a", 201), ("PUT", "b", 201), ("POST", "a", 204)] {
                assert_eq!(
                    ask(server, &member, method, &format!("/v1/stream/chat/{path}"), b"x")
                        .await
                        .0,
                    status
                );
            }
            for (method, path, headers, body) in table {
                let status = async |token: &str| {
                    let authorization = format!("Bearer {token}");
                    let headers = [headers, &[TEXT[0], ("authorization", authorization.as_str())]].concat();
                    server.call(method, path, &headers, body).await.status()
                };
                if policy.is_empty() {
                    assert!(status(&member).await.is_success(), "{path}");
                } else {
                    assert_eq!(status(&member).await, 403, "{path}");
                    assert!(status(WRITER).await.is_success(), "{path}");
                }
            }
        });
    }
}
