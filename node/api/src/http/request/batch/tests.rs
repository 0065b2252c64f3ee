//! Tests of the parser of `POST /v1/append`.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::http::routes::{Route, route};

fn parse(body: impl AsRef<[u8]>) -> Result<Vec<Result<Item, ApiError>>, ApiError> {
    Batch::parse(body.as_ref())?.into_items(BatchOptions::default())
}

/// The URI of an item must lead the pipeline to the item's stream, and to no other route.
fn assert_routed(item: &Item) {
    let Ok(Route::Stream(path)) = route(item.uri.path()) else {
        panic!("{item:?}")
    };
    assert_eq!(stream_at(&path).unwrap(), item.stream);
    assert_eq!(item.uri.query(), None);
    assert!(item.headers.keys().all(is_item_header));
}

#[test]
fn a_body_of_another_shape_is_rejected_with_its_cause() {
    let items = |count| json!({ "items": vec![json!({"stream": "a"}); count] }).to_string();
    let headers = format!(r#"{{"headers":{{{}"z":""}}}}"#, r#""a":"","#.repeat(HEADERS_MAX));
    for (body, cause) in [
        ("", "EOF"),
        ("{}", "missing field `items`"),
        (&items(0), "1 to 1024 items"),
        (&items(ITEMS_MAX + 1), "more than 1024 items"),
        (&headers, "more than 24 headers"),
        (r#"{"items":[{}]}"#, "missing field `stream`"),
        (r#"{"items":[{"stream":"a","data":"x"}]}"#, "unknown field `data`"),
        (r#"{"items":[{"stream":"a","body":[1]}]}"#, "expected a string"),
        (r#"{"items":[{"stream":"a"}]}x"#, "trailing characters"),
        (r#"{"headers":{"cookie":""},"items":[{"stream":"a"}]}"#, "not allowed"),
    ] {
        let error = parse(body).unwrap_err().body();
        assert!(str::from_utf8(&error).unwrap().contains(cause), "{error:?}");
    }
    assert_eq!(
        parse(format!("\u{feff}{}\r\n", items(ITEMS_MAX))).unwrap().len(),
        ITEMS_MAX
    );
}

#[test]
fn an_invalid_value_fails_only_its_item() {
    let long = format!(r#""a","headers":{{"stream-x":"{}"}}"#, "x".repeat(VALUE_BYTES_MAX + 1));
    for (fields, code) in [
        (r#""a/../b""#, "bad_path"),
        (r#""__ds""#, "bad_path"),
        (r#""__ds/subscriptions/a""#, "bad_path"),
        (r#""\ud83d""#, "bad_batch"),
        (r#""a","method":"GET""#, "bad_batch"),
        (r#""a","body":"x\ud83d""#, "bad_batch"),
        (r#""a","base64":"!""#, "bad_batch"),
        (r#""a","body":"","base64":"""#, "bad_batch"),
        (r#""a","headers":{"authorization":"Bearer x"}"#, "bad_header"),
        (r#""a","headers":{"stream-seq":"1\r\nx: y"}"#, "bad_header"),
        (r#""a","headers":{"stream-seq":"1","Stream-Seq":"2"}"#, "bad_header"),
        (&long, "bad_header"),
    ] {
        let items = parse(format!(r#"{{"items":[{{"stream":{fields}}},{{"stream":"b"}}]}}"#)).unwrap();
        assert_eq!(items[0].as_ref().unwrap_err().code, code, "{fields}");
        assert!(items[1].is_ok());
    }
}

const VALID: &str = r#"{"headers":{"Content-Type":"a/b","stream-seq":"1","stream-ttl":"5"},"items":[
    {"stream":"a/é","method":"PUT","headers":{"stream-seq":" 2","stream-ttl":null},"body":"\ud83d\ude00\n"},
    {"stream":"b","base64":"AP8="}]}"#;

#[test]
fn an_item_overrides_the_defaults() {
    let items = parse(VALID).unwrap();
    let [Ok(first), Ok(second)] = &items[..] else {
        panic!("{items:?}")
    };
    assert_eq!(
        format!("{:?}", first.headers),
        r#"{"content-type": "a/b", "stream-seq": "2"}"#
    );
    assert_eq!(first.body, "😀\n");
    assert_eq!((second.headers.len(), &second.body[..]), (3, &[0, 255][..]));
}

proptest! {
    #[test]
    fn every_name_and_text_arrives_unchanged(name in r"([a%?#+ /.é]|\PC){1,12}", body in any::<String>()) {
        let items = parse(json!({"items": [{"stream": name, "body": body}]}).to_string()).unwrap();
        assert_eq!(items[0].is_ok(), StreamName::flat(&name).is_ok());
        if let Ok(item) = &items[0] {
            assert_routed(item);
            assert_eq!(item.body, body);
        }
    }

    #[test]
    fn a_mutated_body_is_rejected_or_yields_writes_to_streams(
        edits in prop::collection::vec((0..VALID.len() - 12, 0..4usize, prop::collection::vec(any::<u8>(), 0..3)), 1..4),
    ) {
        let mut body = VALID.as_bytes().to_vec();
        for (at, removed, inserted) in edits {
            body.splice(at..at + removed, inserted);
        }
        match parse(body) {
            Ok(items) => items.iter().flatten().for_each(assert_routed),
            Err(error) => assert_eq!(error.status, 400),
        }
    }
}
