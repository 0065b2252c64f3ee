//! Key set formats, the deviations of issuers, and restrictions on keys.

use super::*;

/// A member of a key in padded standard base64, after a zero byte.
fn signed_and_padded(key: &Value, member: &str) -> String {
    let text = key[member].as_str().expect(member);
    STANDARD.encode([vec![0], URL_SAFE_NO_PAD.decode(text).expect("base64")].concat())
}

#[test]
fn keys_load_in_every_format() {
    let rsa = |members| jwks(&[jwk("rsa", members)]);
    let [n, e] = ["n", "e"].map(|member| signed_and_padded(&jwk("rsa", json!({})), member));
    let [p256, p384, ed] = [TestKey::ecdsa("P-256"), TestKey::ecdsa("P-384"), TestKey::ed25519()];
    let [p256_private, p384_private, ed_private] = [&p256, &p384, &ed].map(TestKey::private);
    // PKCS #8 wraps the SEC 1 structure in 29 bytes.
    let sec1 = pem("EC PRIVATE KEY", &p256.pkcs8[29..]);
    let [x, y] = ["x", "y"].map(|member| signed_and_padded(&p256.jwk, member));
    let unusable = [
        json!({ "kty": "AKP" }),
        json!(7),
        jwk("p256", json!({ "crv": "P-521" })),
    ];
    let other_key = jwk("rsa", json!({ "kid": "1", "n": n.replacen('A', "B", 1) }));
    let table = [
        (RSA, RSA_PUBLIC.to_owned()),
        (RSA, include_str!("keys/rsa-public-pkcs1.pem").to_owned()),
        (RSA, RSA_CERTIFICATE.to_owned()),
        (RSA, format!("\u{feff}# comment\n{RSA_PUBLIC}").replace('\n', " \r\n")),
        (RSA, RSA_PUBLIC.replace('\n', "\\n")),
        (RSA, RSA_PUBLIC.replace('\n', " ")),
        (RSA, format!("{}{RSA_PUBLIC}", p256.public)),
        (&p256_private, p256.public.clone()),
        (&sec1, p256.public.clone()),
        (&p384_private, p384.public.clone()),
        (&p384_private, p384.jwk.to_string()),
        (&ed_private, ed.public.clone()),
        (&ed_private, with(&ed.jwk, json!({ "alg": "Ed25519" })).to_string()),
        (RSA, json!({ "1": RSA_CERTIFICATE }).to_string()),
        (RSA, jwk("rsa", json!({})).to_string()),
        (RSA, json!([jwk("rsa", json!({}))]).to_string()),
        (RSA, format!("\u{feff}{}", rsa(json!({ "kid": 1 })))),
        (RSA, rsa(json!({ "n": n, "e": e }))),
        (&p256_private, jwks(&[with(&p256.jwk, json!({ "x": x, "y": y }))])),
        (
            RSA,
            rsa(json!({ "kid": "", "alg": null, "use": "", "key_ops": [], "x5c": [], "d": null })),
        ),
        (
            RSA,
            rsa(json!({ "alg": "RS256", "use": "sig", "key_ops": ["sign", "verify"] })),
        ),
        (RSA, jwks(&[json!({ "kty": "RSA", "kid": "1", "x5c": [x5c()] })])),
        (RSA, jwks(&[&unusable[..], &[jwk("rsa", json!({}))]].concat())),
        (RSA, jwks(&[other_key, jwk("rsa", json!({ "kid": "1" }))])),
    ];
    for (private, keys) in table {
        let access = with_keys(&keys);
        for key_id in [Some("1"), None] {
            assert_eq!(rejection(&access, &sign(private, key_id, json!({}))), None, "{keys}");
        }
    }
}

#[test]
fn restrictions_of_a_key_are_honoured() {
    let table = [
        (json!({ "alg": "PS256" }), JwtError::KeyAlgorithm),
        (json!({ "alg": "RS512" }), JwtError::KeyAlgorithm),
        (json!({ "alg": "RSA-OAEP" }), JwtError::UnknownKey),
        (json!({ "alg": "HS256" }), JwtError::UnknownKey),
        (json!({ "use": "enc" }), JwtError::UnknownKey),
        (json!({ "key_ops": ["encrypt"] }), JwtError::UnknownKey),
        (json!({ "key_ops": "sign", "use": "sig" }), JwtError::UnknownKey),
    ];
    let token = sign(RSA, Some("a"), json!({}));
    for (members, expected) in table {
        let restricted = jwk("rsa", with(&members, json!({ "kid": "a" })));
        let access = with_keys(&jwks(&[restricted, jwk("p256", json!({ "kid": "b" }))]));
        assert_eq!(rejection(&access, &token), Some(expected.into()), "{members}");
    }
}

#[test]
fn an_incomplete_set_is_explained_and_replaces_nothing() {
    let table = [
        (String::new(), "expected a JWKS"),
        ("<html>".to_owned(), "expected a JWKS"),
        ("{\"keys\":[".to_owned(), "invalid JSON"),
        ("{}".to_owned(), "\"keys\" is missing"),
        (json!({ "jwks_uri": "https://a/keys" }).to_string(), "https://a/keys"),
        (RSA_PUBLIC[..200].to_owned(), "truncated"),
    ];
    let access = with_keys(RSA_PUBLIC);
    for (keys, expected) in table {
        let error = access.set_keys(&keys).expect_err(&keys).to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(rejection(&access, &sign(RSA, None, json!({}))), None);
}

#[test]
fn a_set_without_a_usable_key_revokes_the_previous_keys_and_is_explained() {
    let table = [
        (jwks(&[]), "is empty"),
        ("[]".to_owned(), "is empty"),
        (json!({ "keys": null }).to_string(), "is empty"),
        (jwks(&[json!({ "kty": "oct", "k": "c2VjcmV0" })]), "access.jwt_secret"),
        (jwks(&[jwk("p256", json!({ "crv": "secp256k1" }))]), "secp256k1"),
        (jwks(&[jwk("rsa", json!({ "use": "enc" }))]), "use \"enc\""),
        (jwks(&[jwk("rsa", json!({ "n": "!" }))]), "not base64"),
        (jwks(&[jwk("rsa", json!({ "e": "AA" }))]), "exponent is zero"),
        (RSA.to_owned(), "-pubout"),
        (include_str!("keys/rsa1024-public.pem").to_owned(), "1024 bits"),
    ];
    let token = sign(RSA, None, json!({}));
    let access = with_keys(RSA_PUBLIC);
    for (keys, expected) in table {
        let is_explained = || access.warnings().iter().any(|warning| warning.contains(expected));
        access.set_keys(RSA_PUBLIC).expect("a key");
        assert_eq!((rejection(&access, &token), is_explained()), (None, false));
        access.set_keys(&keys).expect(&keys);
        assert_eq!(rejection(&access, &token), Some(JwtError::UnknownKey.into()), "{keys}");
        assert!(is_explained() && !access.awaits_keys(), "{keys}");

        // A node starts with an empty set, but not with an unusable one.
        match Access::closed(Some(JwtOptions::default())).set_keys(&keys) {
            Ok(()) => assert_eq!(expected, "is empty"),
            Err(error) => assert!(error.to_string().contains(expected), "{error}"),
        }
    }
}

#[test]
fn an_encrypted_private_key_is_rejected() {
    let encrypted = SigningKey::from_pem(&pem("ENCRYPTED PRIVATE KEY", b"any"));
    assert!(matches!(encrypted, Err(SigningError::Encrypted)));
}
