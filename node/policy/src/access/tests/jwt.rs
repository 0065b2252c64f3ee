//! Verification of JSON Web Tokens, and the permissions in their scopes.

use ring::hmac;

use super::*;

const CHECKED: &str = "jwt_issuer = 'https://issuer'\njwt_audience = 'streams'\n";

fn claims(more: Value) -> Value {
    with(
        &json!({ "iss": "https://issuer", "aud": ["x", "streams"], "sub": "ann" }),
        more,
    )
}

/// A token that is signed with any bytes as the secret.
fn hmac_token(header: Value, algorithm: hmac::Algorithm, secret: &[u8]) -> String {
    let message = [header, valid(json!({}))]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = hmac::sign(&hmac::Key::new(algorithm, secret), message.as_bytes());
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}

#[test]
fn scopes_come_from_the_configured_claims() {
    let prefix = "jwt_scope_prefix = 'hf:'";
    let nested = "jwt_scope_claims = ['https://a.example/x.roles', 'scope']";
    let table = [
        ("", json!({ "scope": "read append:=chat/a" }), "read append:=chat/a"),
        ("", json!({ "scope": ["read:chat/a b/", 7, null] }), "read:chat/a b/"),
        ("", json!({ "scp": "profile read:chat" }), "read:chat"),
        ("", json!({ "scp": ["profile", "read:chat"] }), "read:chat"),
        ("", json!({ "scope": "openid", "scp": "read:chat" }), "read:chat"),
        // A token with permissions in `scope` gains none from `scp`.
        ("", json!({ "scope": "read:chat", "scp": "delete" }), "read:chat"),
        ("", json!({ "scope": "openid profile email offline_access" }), ""),
        ("", json!({ "scope": "User.Read READ api://x/read write:chat" }), ""),
        (
            "",
            json!({ "scope": "operate:chat metrics:chat read: read:= read:/x" }),
            "",
        ),
        ("", json!({ "scope": { "read": true }, "permissions": ["read"] }), ""),
        (
            prefix,
            json!({ "scope": "delete hf:read:chat xhf:append hf:" }),
            "read:chat",
        ),
        ("jwt_scope_claims = []", json!({ "scope": "read" }), ""),
        (
            "jwt_scope_claims = ['roles']",
            json!({ "scope": "read", "roles": ["metrics"] }),
            "metrics",
        ),
        (
            nested,
            json!({ "https://a.example/x": { "roles": ["read:a"] } }),
            "read:a",
        ),
        (nested, json!({ "https://a.example/x": 1, "scope": "read:b" }), "read:b"),
    ];
    for (settings, claims, expected) in table {
        let token = sign(SECRET, None, claims.clone());
        let granted = permissions(&with_secret(settings, ""), &token);
        assert_eq!(granted.as_deref(), Ok(expected), "{settings} {claims}");
    }
}

#[test]
fn a_misspelled_scope_grants_nothing_more_and_is_explained() {
    let table = [
        ("", "read:chat/**", "write read:chat/*"),
        ("", "read:chat/room-", "write \"chat/room-*\""),
        ("", "read:*", "for all streams, write read;"),
        ("", "read:all", "for all streams, write read;"),
        ("", "read:chat,logs", "read:chat read:logs"),
        ("", "read,append", "one permission per scope"),
        ("jwt_scope_prefix = 'hf:'", "read:chat", "lacks the prefix \"hf:\""),
    ];
    let stream = StreamName::from_parts("chat", "a");
    for (settings, scope, expected) in table {
        let token = sign(SECRET, None, json!({ "scope": scope }));
        let grant = with_secret(settings, "").grant(Some(&token), NOW_MS).expect(scope);
        let missing = grant.check(Right::Read, Target::stream(&stream)).expect_err(scope);
        assert!(missing.to_string().contains(expected), "{missing}");
    }
}

#[test]
fn invalid_tokens_are_rejected_with_the_reason() {
    let access = configured(&format!("[access]\njwt_keys = 'keys'\n{CHECKED}"), "");
    access
        .set_keys(&jwks(&[jwk("ed25519", json!({ "kid": "a" }))]))
        .expect("a key");
    let token = |more| sign(&ed25519(), Some("a"), claims(more));
    let header = |header| sign_with_header(&ed25519(), header, claims(json!({})));
    let good = token(json!({}));
    let signature_at = good.rfind('.').expect("a signature");
    let changed = token(json!({ "scope": "delete" }));
    let forged = format!("{}{}", &changed[..changed.len() - 87], &good[signature_at..]);
    let not_time = |claim| JwtError::ClaimType {
        claim,
        expected: "a Unix time in seconds",
    };
    let not_string = JwtError::ClaimType {
        claim: "sub",
        expected: "a string",
    };
    let audience = || JwtError::Audience("aud".to_owned());
    let table = [
        (good[..good.len() - 9].to_owned(), JwtError::Malformed),
        ("a.b.c".to_owned(), JwtError::Malformed),
        (good[..=signature_at].to_owned(), JwtError::BadSignature),
        (forged, JwtError::BadSignature),
        (sign(&ed25519(), Some("b"), claims(json!({}))), JwtError::UnknownKey),
        (sign(RSA, Some("a"), claims(json!({}))), JwtError::KeyAlgorithm),
        (sign(SECRET, Some("a"), claims(json!({}))), JwtError::NoSecret),
        (header(json!({ "alg": "none" })), JwtError::Unsupported),
        (header(json!({ "kid": "a" })), JwtError::Unsupported),
        (
            header(json!({ "alg": "EdDSA", "crit": ["b64"] })),
            JwtError::Unsupported,
        ),
        (token(json!({ "exp": NOW - 60 })), JwtError::Expired),
        (token(json!({ "exp": -1 })), JwtError::Expired),
        (token(json!({ "exp": "never" })), not_time("exp")),
        (token(json!({ "exp": null })), not_time("exp")),
        (token(json!({ "nbf": "now" })), not_time("nbf")),
        (token(json!({ "nbf": NOW + 61 })), JwtError::NotYetValid),
        (token(json!({ "sub": 7 })), not_string),
        (token(json!({ "iss": "https://issuer/" })), JwtError::Issuer),
        (token(json!({ "iss": null })), JwtError::Issuer),
        (token(json!({ "aud": "other streams" })), audience()),
        (token(json!({ "aud": [] })), audience()),
        (token(json!({ "aud": null, "client_id": "streams" })), audience()),
    ];
    for (row, (token, expected)) in table.into_iter().enumerate() {
        assert_eq!(rejection(&access, &token), Some(expected.into()), "row {row}");
    }
    for accepted in [
        token(json!({ "exp": NOW - 59 })),
        token(json!({ "nbf": NOW + 60, "aud": "streams" })),
        header(json!({ "alg": "EdDSA", "kid": "", "typ": "at+jwt", "ver": 2 })),
    ] {
        assert_eq!(rejection(&access, &accepted), None);
    }
}

#[test]
fn a_cached_token_is_rejected_from_its_expiry_time_on() {
    let access = with_secret("", "");
    let token = sign(SECRET, None, json!({}));
    let expires = access.grant(Some(&token), NOW_MS).expect("valid").expires_ms;
    assert_eq!(expires, Some(NOW_MS + 160_000), "the leeway is included");
    assert!(access.grant(Some(&token), NOW_MS + 159_999).is_ok());
    assert_eq!(
        access.grant(Some(&token), NOW_MS + 160_000),
        Err(JwtError::Expired.into())
    );
}

#[test]
fn key_types_are_never_confused() {
    let both = with_secret("jwt_keys = 'keys'", "");
    both.set_keys(RSA_PUBLIC).expect("a key");
    let public_only = with_keys(RSA_PUBLIC);
    let public_key_as_secret = hmac_token(json!({ "alg": "HS256" }), hmac::HMAC_SHA256, RSA_PUBLIC.as_bytes());
    let secret_as_rsa = sign_with_header(SECRET, json!({ "alg": "RS256" }), json!({}));
    let embedded_key = json!({ "alg": "EdDSA", "jwk": jwk("ed25519", json!({})) });
    let table = [
        (&both, sign(RSA, None, json!({})), None),
        (&both, sign(SECRET, None, json!({})), None),
        (&both, public_key_as_secret.clone(), Some(JwtError::WrongSecret)),
        (&public_only, public_key_as_secret, Some(JwtError::NoSecret)),
        (&both, secret_as_rsa.clone(), Some(JwtError::BadSignature)),
        (&with_secret("", ""), secret_as_rsa, Some(JwtError::NoPublicKeys)),
        (
            &both,
            sign_with_header(&ed25519(), embedded_key, json!({})),
            Some(JwtError::UnknownKey),
        ),
    ];
    for (row, (access, token, expected)) in table.into_iter().enumerate() {
        assert_eq!(rejection(access, &token), expected.map(Denied::Jwt), "row {row}");
    }
}

#[test]
fn a_secret_verifies_every_hmac_algorithm() {
    let options = JwtOptions {
        secret: Secret::new(&format!("\u{feff}{SECRET}\r\n")).ok(),
        ..JwtOptions::default()
    };
    assert!(!format!("{options:?}").contains("0123"));
    let access = Access::closed(Some(options));
    for (name, algorithm) in [
        ("HS256", hmac::HMAC_SHA256),
        ("HS384", hmac::HMAC_SHA384),
        ("HS512", hmac::HMAC_SHA512),
    ] {
        let token = hmac_token(json!({ "alg": name }), algorithm, SECRET.as_bytes());
        assert_eq!(rejection(&access, &token), None, "{name}");
    }
}

#[test]
fn unsafe_secrets_are_rejected() {
    let table = [
        (SECRET[1..].to_owned(), "31 bytes"),
        (RSA_PUBLIC.to_owned(), "not an HMAC secret"),
        (jwks(&[jwk("rsa", json!({}))]), "not an HMAC secret"),
        (
            "https://issuer.example/.well-known/jwks.json".to_owned(),
            "not an HMAC secret",
        ),
    ];
    for (secret, expected) in table {
        let error = Secret::new(&secret).expect_err(expected).to_string();
        assert!(error.contains(expected) && !error.contains(&secret), "{error}");
    }
}

#[test]
fn unsafe_settings_cause_warnings() {
    let rule = "[[jwt.rule]]\nwhen = 'authenticated'\non = 'all'\nrights = ['read']";
    let keys = |location: &str| format!("jwt_keys = '{location}'\n{CHECKED}");
    let table: [(String, &str, &[&str]); 5] = [
        ("rules = 'a'".to_owned(), "", &[]),
        ("rules = 'a'".to_owned(), rule, &["no effect"]),
        (keys("https://issuer/keys"), "", &[]),
        (keys("http://127.0.0.1:1/keys"), "", &[]),
        (keys("http://[::1]:1/keys"), "", &[]),
    ];
    for (settings, rules, expected) in table {
        let warnings = configured(&format!("[access]\n{settings}"), rules).warnings();
        assert_eq!(warnings.len(), expected.len(), "{settings}: {warnings:?}");
        assert!(
            warnings
                .iter()
                .zip(expected)
                .all(|(warning, word)| warning.contains(word)),
            "{warnings:?}"
        );
    }
}

#[test]
fn a_write_with_anonymous_permissions_counts_against_the_anonymous_quota() {
    let rules = "[anonymous]\non = ['public']\nrights = ['append']\nstreams = 1\n[jwt]\nstreams = 2";
    let access = with_secret("", rules);
    let token = sign(SECRET, None, json!({ "scope": "append:own" }));
    let grant = access.grant(Some(&token), NOW_MS).expect("valid");
    for (bucket, expected) in [("public", 1), ("own", 2)] {
        let quotas = access.write_quotas(&grant, Right::Append, &StreamName::from_parts(bucket, "a"));
        let limits: Vec<_> = quotas.iter().map(|quota| quota.streams).collect();
        assert_eq!(limits, [Some(expected)], "{bucket}");
    }
}

/// RFC 7515, A.2.
#[test]
fn the_example_of_the_standard_is_verified() {
    let modulus = "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMs\
                   D1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdV\
                   MTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ";
    let rsa = json!({ "kty": "RSA", "n": modulus, "e": "AQAB" });
    let rsa_token = "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.\
                     cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZ\
                     cAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-e\
                     OkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";
    let grant = with_keys(&jwks(&[rsa])).grant(Some(rsa_token), 1_300_819_379_000);
    assert_eq!(grant.expect("valid").account, Account::Subject(String::new()));
}
