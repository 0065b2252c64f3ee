//! `GET /cluster/permissions`: what the token of a request permits.

use serde_json::{Value, json};

use crate::{
    access::{READER, ask, jwt, with_rules},
    server::{Server, header, with_server},
};

const PATH: &str = "/cluster/permissions";

async fn permissions(server: &Server, token: Option<&str>) -> Value {
    let authorization = token.map(|token| format!("Bearer {token}"));
    let headers = Vec::from_iter(authorization.as_deref().map(|value| ("authorization", value)));
    let response = server.call_at("GET", PATH, &headers, b"").await;
    assert_eq!(response.status(), 200);
    assert!(header(response.headers(), "cache-control").contains("no-store"));
    serde_json::from_slice(response.body()).expect("JSON")
}

#[test]
fn a_node_without_access_rules_permits_everything() {
    with_server(async |server: &Server| {
        let all = ["append", "create", "delete", "metrics", "operate", "read", "subscribe"];
        let expected = json!({ "access_control": false, "name": null, "expires_at": null, "permissions": all });
        assert_eq!(permissions(server, None).await, expected);
        assert_eq!(server.call_at("POST", PATH, &[], b"").await.status(), 405);
    });
}

#[test]
fn a_token_has_its_own_and_the_anonymous_permissions() {
    let anonymous = "[anonymous]\nrights = [\"read\"]\non = [\"open\"]\n";
    with_rules(anonymous, async |server: &Server| {
        let expected =
            json!({ "access_control": true, "name": null, "expires_at": null, "permissions": ["read:open"] });
        assert_eq!(permissions(server, None).await, expected);

        let reader = permissions(server, Some(READER)).await;
        assert_eq!(reader["name"], "reader");
        assert_eq!(reader["permissions"], json!(["read:chat", "read:open"]));

        let token = jwt("ann", "append:=inbox/ann create:users/ann/ metrics read:open");
        let ann = permissions(server, Some(&token)).await;
        assert_eq!(ann["name"], "ann");
        let expected = ["append:=inbox/ann", "create:users/ann/", "metrics", "read:open"];
        assert_eq!(ann["permissions"], json!(expected));
        let expiry = ann["expires_at"].as_str().expect("a time");
        assert!(expiry.starts_with("2100-01-01T"), "{expiry}");
    });
}

#[test]
fn a_missing_or_unknown_token_is_rejected() {
    with_rules("", async |server: &Server| {
        for token in ["", "unknown"] {
            let response = ask(server, token, "GET", PATH, b"").await;
            assert_eq!(response, (401, "unauthorized".to_owned()), "{token:?}");
        }
    });
}
