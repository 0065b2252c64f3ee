//! The recipes of docs/operations/identity-providers.md, each with a token and a key set in the provider's format, and
//! the examples of docs/operations/security.md.

use super::*;

const PAGE: &str = include_str!("../../../../../docs/operations/identity-providers.md");

const USER: &str = "6f1d2c3b-0a4e-4b7f-9c58-2d7e8a9b0c1d";

/// The settings and the rules under a heading.
fn recipe(provider: &str) -> [&'static str; 2] {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(provider));
    let mut blocks = section.expect(provider).split("```toml").skip(1);
    [(); 2].map(|()| {
        blocks
            .next()
            .and_then(|block| block.split("```").next())
            .expect(provider)
    })
}

/// The permissions of a user on their own streams.
fn own(user: &str) -> String {
    ["read", "append", "create"]
        .map(|right| format!("{right}:users/{user}/"))
        .join(" ")
}

/// Checks the permissions of a token, and that the same token from another tenant or for another service is rejected.
fn check(provider: &str, keys: &str, private_key: &str, header: Value, claims: Value, expected: &str) {
    let [settings, rules] = recipe(provider);
    let access = configured(settings, rules);
    access.set_keys(keys).expect("a usable key");
    assert_eq!(access.warnings(), [""; 0]);
    let token = |more| sign_with_header(private_key, header.clone(), with(&claims, more));
    assert_eq!(
        permissions(&access, &token(json!({ "iat": NOW }))).as_deref(),
        Ok(expected)
    );
    let other_tenant = rejection(&access, &token(json!({ "iss": "https://other" })));
    assert_eq!(other_tenant, Some(JwtError::Issuer.into()));
    let other_service = rejection(&access, &token(json!({ "aud": "other", "client_id": "other" })));
    assert!(matches!(other_service, Some(Denied::Jwt(JwtError::Audience(_)))));
}

fn rsa_key(members: Value) -> Value {
    with(
        &jwk("rsa", json!({ "kid": "k1", "use": "sig", "alg": "RS256" })),
        members,
    )
}

fn rs256() -> Value {
    json!({ "alg": "RS256", "typ": "JWT", "kid": "k1" })
}

#[test]
fn auth0() {
    let keys = jwks(&[rsa_key(json!({ "x5t": "dGh1bWI", "x5c": [x5c()] }))]);
    let claims = json!({
        "iss": "https://example.eu.auth0.com/", "sub": "auth0|123", "azp": "client",
        "aud": ["https://streams.example.org", "https://example.eu.auth0.com/userinfo"],
        "scope": "openid profile delete:chat", "permissions": ["read:chat"],
    });
    check(
        "Auth0",
        &keys,
        RSA,
        rs256(),
        claims,
        &format!("{} read:chat", own("auth0|123")),
    );
}

#[test]
fn keycloak() {
    let signing = rsa_key(json!({ "x5c": [x5c()], "x5t": "YQ", "x5t#S256": "Yg" }));
    let keys = jwks(&[
        with(&signing, json!({ "kid": "k0", "use": "enc", "alg": "RSA-OAEP" })),
        signing,
    ]);
    let claims = json!({
        "iss": "https://sso.example.org/realms/main", "sub": USER, "aud": ["holdfast", "account"],
        "typ": "Bearer", "azp": "web", "acr": "1", "scope": "openid email profile", "preferred_username": "ann",
        "realm_access": { "roles": ["offline_access", "streams-operator"] },
        "resource_access": { "holdfast": { "roles": ["read:chat"] }, "account": { "roles": ["delete"] } },
    });
    check(
        "Keycloak",
        &keys,
        RSA,
        rs256(),
        claims,
        &format!("{} operate read:chat", own(USER)),
    );
}

#[test]
fn entra() {
    let issuer = "https://login.microsoftonline.com/TENANT_ID/v2.0";
    let key = json!({ "kid": "k1", "use": "sig", "x5t": "k1", "x5c": [x5c()], "issuer": issuer });
    let keys = jwks(&[jwk("rsa", key)]);
    let service = json!({
        "iss": issuer, "aud": "CLIENT_ID", "sub": "pairwise-id", "oid": USER, "tid": "TENANT_ID", "ver": "2.0",
        "nbf": NOW, "azp": "web", "roles": ["read:chat"],
    });
    let user = with(&service, json!({ "scp": "Files.Read Streams.Access" }));
    check(
        "Microsoft Entra",
        &keys,
        RSA,
        rs256(),
        user,
        &format!("{} read:chat", own(USER)),
    );
    check("Microsoft Entra", &keys, RSA, rs256(), service, "read:chat");
}

#[test]
fn okta() {
    let claims = json!({
        "ver": 1, "jti": "AT.x", "iss": "https://example.okta.com/oauth2/default", "aud": "api://default",
        "sub": "ann@example.org", "uid": "00u1abc", "cid": "0oa1abc", "scp": ["openid", "delete", "streams:read:chat"],
    });
    let header = json!({ "kid": "k1", "alg": "RS256" });
    let keys = jwks(&[rsa_key(json!({}))]);
    check(
        "Okta",
        &keys,
        RSA,
        header,
        claims,
        &format!("{} read:chat", own("00u1abc")),
    );
}

#[test]
fn cognito() {
    let claims = json!({
        "iss": "https://cognito-idp.eu-west-1.amazonaws.com/POOL_ID", "sub": USER, "client_id": "APP_CLIENT_ID",
        "token_use": "access", "version": 2, "username": "ann", "cognito:groups": ["moderators"],
        "scope": "aws.cognito.signin.user.admin openid streams/read:logs",
    });
    let header = json!({ "kid": "a/b+c=", "alg": "RS256" });
    let keys = jwks(&[
        rsa_key(json!({ "kid": "id-tokens=" })),
        rsa_key(json!({ "kid": "a/b+c=" })),
    ]);
    let expected = format!("{} read:chat delete:chat read:logs", own(USER));
    check("Amazon Cognito", &keys, RSA, header, claims, &expected);
}

#[test]
fn supabase() {
    let key = json!({ "kid": "k1", "alg": "ES256", "use": "sig", "key_ops": ["verify"], "ext": true });
    let pair = TestKey::ecdsa("P-256");
    let keys = jwks(&[with(&pair.jwk, key)]);
    let claims = json!({
        "iss": "https://PROJECT.supabase.co/auth/v1", "aud": "authenticated", "sub": USER, "role": "authenticated",
        "aal": "aal1", "amr": [{ "method": "password", "timestamp": NOW }], "is_anonymous": false, "phone": "",
        "app_metadata": { "provider": "email", "plan": "team" }, "user_metadata": {},
    });
    let header = json!({ "alg": "ES256", "kid": "k1", "typ": "JWT" });
    let expected = format!("{} read:chat", own(USER));
    check("Supabase", &keys, &pair.private(), header, claims.clone(), &expected);

    let [settings, rules] = recipe("Supabase");
    let keys_line = settings.lines().find(|line| line.starts_with("jwt_keys"));
    let legacy = configured(
        &settings.replace(keys_line.expect("jwt_keys"), "jwt_secret = '$S'"),
        rules,
    );
    assert_eq!(permissions(&legacy, &sign(SECRET, Some("k1"), claims)), Ok(expected));
    let anon_key = sign(
        SECRET,
        None,
        json!({ "iss": "supabase", "ref": "PROJECT", "role": "anon" }),
    );
    assert_eq!(rejection(&legacy, &anon_key), Some(JwtError::Issuer.into()));
}

#[test]
fn firebase() {
    let claims = json!({
        "iss": "https://securetoken.google.com/PROJECT_ID", "aud": "PROJECT_ID", "sub": "Xy12Ab", "user_id": "Xy12Ab",
        "auth_time": NOW, "moderator": true, "firebase": { "identities": {}, "sign_in_provider": "password" },
    });
    let keys = json!({ "k0": RSA_CERTIFICATE, "k1": RSA_CERTIFICATE }).to_string();
    check(
        "Firebase",
        &keys,
        RSA,
        rs256(),
        claims,
        &format!("{} read:chat delete:chat", own("Xy12Ab")),
    );
}

#[test]
fn the_examples_of_the_security_page_load_without_warnings() {
    let blocks = include_str!("../../../../../docs/operations/security.md")
        .split("```toml")
        .skip(1);
    let blocks: Vec<&str> = blocks.filter_map(|block| block.split("```").next()).collect();
    assert!(blocks.len() > 5);
    for block in blocks {
        let sections = ["[access]", "[http]", "[subscriptions]", "[tls]"];
        let access = if sections.iter().any(|section| block.contains(section)) {
            configured(&block.replace("version = 1", ""), "")
        } else {
            with_secret("jwt_issuer = 'a'\njwt_audience = 'b'", block)
        };
        assert_eq!(access.warnings(), [""; 0], "{block}");
    }
}
