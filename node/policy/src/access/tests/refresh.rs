//! Key rotation and rule reloads. Futures are polled by hand, so that each test fixes the order of events.

use std::{future::ready, pin::pin};

use futures_util::FutureExt as _;
use tokio::sync::oneshot;

use super::*;

type FetchError = Box<dyn std::error::Error>;

fn key(name: &str, id: &str) -> String {
    jwks(&[jwk(name, json!({ "kid": id }))])
}

async fn fetch(access: &Access, keys: String) {
    access
        .refresh_keys(ready(Ok::<_, FetchError>(keys)))
        .await
        .expect("usable keys");
}

fn run(test: impl AsyncFnOnce(&Access)) {
    let access = Access::closed(Some(JwtOptions::default()));
    net_testkit::run(test(&access));
}

#[test]
fn tokens_are_neither_accepted_nor_rejected_before_the_first_key_set() {
    run(async |access| {
        let token = sign(&ed25519(), None, json!({}));
        assert!(access.awaits_keys());
        assert_eq!(
            access.authenticate(Some(&token), NOW_MS).await,
            Err(Denied::KeysUnavailable)
        );
        assert_eq!(rejection(access, "static"), Some(Denied::UnknownToken));
        fetch(access, key("ed25519", "a")).await;
        assert!(!access.awaits_keys());
        assert!(access.authenticate(Some(&token), NOW_MS).await.is_ok());
    });
    assert!(!with_secret("", "").awaits_keys() && !Access::default().awaits_keys());
}

#[test]
fn a_request_waits_for_a_fetch_that_starts_after_it() {
    // A new key id, a reused one, and none.
    for (key_id, published) in [(Some("new"), "new"), (Some("old"), "old"), (None, "new")] {
        run(async |access| {
            fetch(access, key("rsa", "old")).await;
            let (respond, response) = oneshot::channel();
            let mut in_flight =
                pin!(access.refresh_keys(response.map(|keys| Ok::<_, FetchError>(keys.expect("a response")))));
            assert!((&mut in_flight).now_or_never().is_none());

            let token = sign(&ed25519(), key_id, json!({}));
            let mut request = pin!(access.authenticate(Some(&token), NOW_MS));
            assert!((&mut request).now_or_never().is_none());
            assert!(access.keys_wanted().now_or_never().is_some());

            respond.send(key("rsa", "old")).expect("the fetch waits");
            in_flight.await.expect("usable keys");
            assert!((&mut request).now_or_never().is_none(), "that fetch predates the key");

            fetch(access, key("ed25519", published)).await;
            assert!(request.await.is_ok());
        });
    }
}

#[test]
fn an_unknown_key_is_rejected_only_after_a_successful_fetch() {
    for (response, expected) in [
        (Ok(key("rsa", "a")), JwtError::UnknownKey.into()),
        (Err(FetchError::from("unreachable")), Denied::KeysUnavailable),
        (Ok("<html>".to_owned()), Denied::KeysUnavailable),
    ] {
        run(async |access| {
            fetch(access, key("rsa", "a")).await;
            let token = sign(&ed25519(), Some("b"), json!({}));
            let mut request = pin!(access.authenticate(Some(&token), NOW_MS));
            assert!((&mut request).now_or_never().is_none());
            let _ = access.refresh_keys(ready(response)).await;
            assert_eq!(request.now_or_never(), Some(Err(expected)));
            assert_eq!(rejection(access, &sign(RSA, Some("a"), json!({}))), None);
        });
    }
}

#[test]
fn a_request_does_not_wait_if_no_fetch_can_help() {
    run(async |access| {
        fetch(access, key("rsa", "a")).await;
        let expired = sign(&ed25519(), Some("b"), json!({ "exp": 1 }));
        let result = access.authenticate(Some(&expired), NOW_MS).now_or_never();
        assert_eq!(result, Some(Err(JwtError::Expired.into())));
        assert!(access.keys_wanted().now_or_never().is_none());

        let from_file = with_keys(&key("rsa", "a"));
        let unknown = sign(&ed25519(), Some("b"), json!({}));
        let result = from_file.authenticate(Some(&unknown), NOW_MS).now_or_never();
        assert_eq!(result, Some(Err(JwtError::UnknownKey.into())));
    });
}

#[test]
fn cached_tokens_follow_changes_of_rules_and_keys() {
    let access = with_keys(&key("ed25519", "a"));
    let token = sign(&ed25519(), Some("a"), json!({ "sub": "ann" }));
    assert_eq!(permissions(&access, &token).as_deref(), Ok(""));

    let mut changed = pin!(access.changed(access.version()));
    access.set_keys(&key("ed25519", "a")).expect("a key");
    assert!((&mut changed).now_or_never().is_none(), "the keys are the same");

    let rule = "[[jwt.rule]]\nwhen = 'authenticated'\non = ['=inbox/{sub}']\nrights = ['read']";
    access.set_rules(Rules::parse(rule).expect("valid rules"));
    assert!(changed.now_or_never().is_some());
    assert_eq!(permissions(&access, &token).as_deref(), Ok("read:=inbox/ann"));

    let changed = access.changed(access.version());
    access.set_keys(&key("rsa", "b")).expect("a key");
    assert!(changed.now_or_never().is_some());
    assert_eq!(rejection(&access, &token), Some(JwtError::UnknownKey.into()));
}
