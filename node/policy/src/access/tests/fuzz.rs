//! Seeded mutations of valid input: no parser panics, and no altered token is accepted.

use proptest::{prelude::*, sample::Index, test_runner::RngSeed};

use super::*;

/// Each replaces a few bytes by a few others.
type Edits = Vec<(Index, usize, Vec<u8>)>;

fn edits() -> impl Strategy<Value = Edits> {
    let byte = prop_oneof![any::<u8>(), prop::sample::select(&b"-=.\"{}[]\\\n Aa0"[..])];
    prop::collection::vec((any::<Index>(), 0..4_usize, prop::collection::vec(byte, 0..4)), 1..4)
}

fn mutate(original: &[u8], edits: &Edits) -> Vec<u8> {
    let mut bytes = original.to_vec();
    for (index, removed, inserted) in edits {
        let start = index.index(bytes.len());
        let end = bytes.len().min(start + removed);
        bytes.splice(start..end, inserted.iter().copied());
    }
    bytes
}

fn mutate_text(original: &str, edits: &Edits) -> String {
    String::from_utf8_lossy(&mutate(original.as_bytes(), edits)).into_owned()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn an_altered_token_is_rejected(edits in edits()) {
        let token = sign(SECRET, Some("a"), json!({ "sub": "ann", "scope": "read:=inbox/ann" }));
        let altered = mutate_text(&token, &edits);
        prop_assert_eq!(rejection(&with_secret("", ""), &altered).is_none(), altered == token);
    }

    #[test]
    fn altered_keys_either_load_or_leave_the_previous_ones(edits in edits()) {
        let certificate = mutate(&STANDARD.decode(x5c()).expect("base64"), &edits);
        let key_set = jwks(&[jwk("ed25519", json!({ "kid": "a", "key_ops": ["verify"] }))]);
        let access = with_keys(RSA_PUBLIC);
        for keys in [pem("CERTIFICATE", &certificate), mutate_text(RSA_PUBLIC, &edits), mutate_text(&key_set, &edits)] {
            let version = access.version();
            prop_assert!(access.set_keys(&keys).is_ok() || access.version() == version);
        }
        let private = pem("EC PRIVATE KEY", &mutate(&TestKey::ed25519().pkcs8, &edits));
        if let Ok(key) = SigningKey::from_pem(&private) {
            prop_assert!(key.sign(None, &Value::Null).is_ok());
        }
    }

    #[test]
    fn revoking_from_an_altered_rule_file_removes_one_token_or_fails(edits in edits()) {
        let entry = |name| NewToken { name, token: name, rights: &[Right::Read], on: &[], expires_ms: None }.to_toml();
        let file = mutate_text(&["a", "b", "c"].map(entry).concat(), &edits);
        if let (Ok(edited), Ok(before)) = (without_token(&file, "b"), Rules::parse(&file)) {
            let after = Rules::parse(&edited).expect("valid rules");
            let mut expected = before.tokens();
            expected.retain(|(name, _)| *name != "b");
            prop_assert_eq!(after.tokens(), expected);
        }
    }
}
