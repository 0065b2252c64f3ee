//! Contract of [`ColdStore`].

use std::{io, sync::Arc};

use bytes::Bytes;
use futures_util::future::join_all;

use crate::{
    cold::{ColdStore, KEY_LEN_MAX},
    error::ColdError,
};

/// Creates an empty store.
pub type Make<'a> = &'a dyn Fn() -> Arc<dyn ColdStore>;

/// Runs the whole contract.
pub async fn all(make: Make<'_>) {
    an_object_is_its_pieces_in_order(make).await;
    an_object_is_never_overwritten(make).await;
    one_of_several_concurrent_puts_succeeds(make).await;
    ranges_end_with_the_object(make).await;
    a_cached_range_is_whole_and_current_or_absent(make).await;
    lists_are_sorted_and_paged(make).await;
    listed_objects_have_their_lengths(make).await;
    a_repeated_delete_succeeds(make).await;
    a_name_may_be_the_prefix_of_another(make).await;
    invalid_keys_are_refused(make).await;
}

/// A read that does not wait may give up, but returns neither a deleted object nor fewer bytes than it was asked for.
pub async fn a_cached_range_is_whole_and_current_or_absent(make: Make<'_>) {
    let cold = make();
    cold.put_if_absent("a", vec![Bytes::from("one two")]).await.unwrap();
    assert!(cold.get_cached("a", 4..7).is_none_or(|bytes| bytes == "two"));
    assert_eq!(cold.get_cached("a", 4..8), None, "a range past the end");
    cold.delete("a").await.unwrap();
    assert_eq!(cold.get_cached("a", 4..7), None, "a deleted object");
}

/// The pieces are joined, also if there are none.
pub async fn an_object_is_its_pieces_in_order(make: Make<'_>) {
    let cold = make();
    assert!(matches!(cold.get_range("a", 0..10).await, Err(ColdError::NotFound)));
    let pieces = ["one ", "", "two"].map(Bytes::from);
    cold.put_if_absent("a", pieces.to_vec()).await.unwrap();
    assert_eq!(read(&*cold, "a").await, "one two");
    cold.put_if_absent("empty", vec![]).await.unwrap();
    assert_eq!(read(&*cold, "empty").await, "");
}

/// A second put of a name fails, and the first object remains.
pub async fn an_object_is_never_overwritten(make: Make<'_>) {
    let cold = make();
    put(&*cold, "x/y", "first").await.unwrap();
    for text in ["second", "first"] {
        let result = put(&*cold, "x/y", text).await;
        assert!(matches!(result, Err(ColdError::Exists)), "{result:?}");
    }
    assert_eq!(read(&*cold, "x/y").await, "first");
}

/// Exactly one of several concurrent puts of a name succeeds, and its object is stored.
pub async fn one_of_several_concurrent_puts_succeeds(make: Make<'_>) {
    let cold = make();
    let bodies: Vec<String> = (0..8).map(|writer| format!("of writer {writer}")).collect();
    let results = join_all(bodies.iter().map(|body| put(&*cold, "race", body))).await;
    let winners: Vec<usize> = (0..bodies.len()).filter(|writer| results[*writer].is_ok()).collect();
    assert_eq!(winners.len(), 1, "one winner: {results:?}");
    let losers = results.iter().filter(|result| matches!(result, Err(ColdError::Exists)));
    assert_eq!(losers.count(), bodies.len() - 1, "the others fail: {results:?}");
    assert_eq!(read(&*cold, "race").await, bodies[winners[0]]);
}

/// A range is shorter only at the end of the object.
pub async fn ranges_end_with_the_object(make: Make<'_>) {
    let cold = make();
    put(&*cold, "digits", "0123456789").await.unwrap();
    let cases = [
        (0..10, "0123456789"),
        (2..5, "234"),
        (9..10, "9"),
        (8..99, "89"),
        (10..20, ""),
        (4..4, ""),
        (3..u64::MAX, "3456789"),
        (u64::MAX - 1..u64::MAX, ""),
    ];
    for (range, expected) in cases {
        let found = cold.get_range("digits", range.clone()).await.unwrap();
        assert_eq!(found, expected, "{range:?}");
    }
    assert!(matches!(cold.get_range("other", 4..4).await, Err(ColdError::NotFound)));
}

/// A page continues after the last key of the previous one, with any prefix.
pub async fn lists_are_sorted_and_paged(make: Make<'_>) {
    let cold = make();
    assert!(list(&*cold, "", None, 10).await.is_empty());
    // `-` and `.` are before `/`, and letters after it, so keys aren't sorted folder by folder.
    let sorted = ["a", "a-b", "a.b", "a/1", "a/2/x", "a/2/y", "a0", "b/1"];
    for key in ["b/1", "a/2/y", "a", "a0", "a/1", "a.b", "a/2/x", "a-b"] {
        put(&*cold, key, key).await.unwrap();
    }
    for (prefix, after, limit, expected) in [
        ("", None, 100, &sorted[..]),
        ("a/", None, 100, &sorted[3..6]),
        ("a/2", None, 100, &sorted[4..6]),
        ("a/2/x", None, 100, &sorted[4..5]),
        // Before the prefix.
        ("b", Some("a/2"), 100, &sorted[7..]),
        ("a/", Some("b"), 100, &[]),
        ("c", None, 100, &[]),
        ("", None, 0, &[]),
        // Not a key.
        ("", Some("a1"), 100, &sorted[7..]),
    ] {
        assert_eq!(
            list(&*cold, prefix, after, limit).await,
            expected,
            "{prefix:?} after {after:?}"
        );
    }
    for limit in 1..4 {
        let mut found: Vec<String> = Vec::new();
        loop {
            let page = list(&*cold, "", found.last().map(String::as_str), limit).await;
            assert!(page.len() <= limit);
            if page.is_empty() {
                break;
            }
            found.extend(page);
        }
        assert_eq!(found, sorted, "in pages of {limit}");
    }
}

/// A deleted object is gone, its name can be reused, and other objects remain.
pub async fn a_repeated_delete_succeeds(make: Make<'_>) {
    let cold = make();
    put(&*cold, "a/1", "1").await.unwrap();
    put(&*cold, "a/2", "2").await.unwrap();
    for key in ["a/1", "a/1", "never/was"] {
        cold.delete(key).await.unwrap();
    }
    assert!(matches!(cold.get_range("a/1", 0..1).await, Err(ColdError::NotFound)));
    assert_eq!(list(&*cold, "", None, 10).await, ["a/2"]);
    assert_eq!(read(&*cold, "a/2").await, "2");
    put(&*cold, "a/1", "3").await.unwrap();
    assert_eq!(read(&*cold, "a/1").await, "3");
}

/// There are no folders: `a` and `a/b` are independent names.
pub async fn a_name_may_be_the_prefix_of_another(make: Make<'_>) {
    let cold = make();
    for (key, other) in [("a", "a/b"), ("c/d", "c")] {
        put(&*cold, key, key).await.unwrap();
        put(&*cold, other, other).await.unwrap();
        assert_eq!(read(&*cold, key).await, key);
        assert_eq!(read(&*cold, other).await, other);
    }
    cold.delete("a").await.unwrap();
    assert_eq!(read(&*cold, "a/b").await, "a/b");
}

/// Every store refuses the keys that some store can't accept.
pub async fn invalid_keys_are_refused(make: Make<'_>) {
    let cold = make();
    let long = "x/".repeat(KEY_LEN_MAX / 2) + "xx";
    let part = "x".repeat(201);
    let invalid = [
        "", "/", "/a", "a/", "a//b", ".", "..", "../a", "a/../b", "a/.b", "a b", "a\0", "ä", "a\\b", "a@1",
    ];
    for key in invalid.into_iter().chain([&*long, &*part]) {
        let refused = |error| matches!(error, ColdError::Io(error) if error.kind() == io::ErrorKind::InvalidInput);
        assert!(cold.put_if_absent(key, vec![]).await.is_err_and(refused), "put {key:?}");
        assert!(cold.get_range(key, 0..1).await.is_err_and(refused), "get {key:?}");
        assert!(cold.delete(key).await.is_err_and(refused), "delete {key:?}");
    }
    assert!(list(&*cold, "", None, 10).await.is_empty());
    cold.put_if_absent("Az09/_._=-", vec![]).await.unwrap();
}

/// Objects are listed as their keys are. A new one is not archived.
pub async fn listed_objects_have_their_lengths(make: Make<'_>) {
    let cold = make();
    for (key, text) in [("p/a", "1"), ("p/b", ""), ("p/c", "123"), ("p/d", "1"), ("q", "1")] {
        put(&*cold, key, text).await.unwrap();
    }
    let listed = cold.list_objects("p/", Some("p/a"), 2).await.unwrap();
    let listed: Vec<_> = listed.iter().map(|it| (&it.key[..], it.len, it.is_archived)).collect();
    assert_eq!(listed, [("p/b", Some(0), false), ("p/c", Some(3), false)]);
}

async fn put(cold: &dyn ColdStore, key: &str, text: &str) -> Result<(), ColdError> {
    cold.put_if_absent(key, vec![Bytes::copy_from_slice(text.as_bytes())])
        .await
}

/// The whole object.
async fn read(cold: &dyn ColdStore, key: &str) -> Bytes {
    cold.get_range(key, 0..100).await.unwrap()
}

async fn list(cold: &dyn ColdStore, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    cold.list(prefix, after, limit).await.unwrap()
}
