//! Tests of the parser of `POST /v1/append`.

use std::collections::BTreeMap;

use node_membership::identity::UniqueId;
use node_model::stream::{Condition, Lifetime};
use node_policy::config::Config;
use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::http::request::{ApiRequest, WriteAction, item_headers::VALUE_BYTES_MAX};

fn parse_on(body: &[u8], is_member: bool, restore: Option<Restore>) -> Result<Vec<Result<Item, ApiError>>, ApiError> {
    let (body, http) = (Bytes::copy_from_slice(body), &Config::default().http);
    let rules = ItemRules {
        http,
        is_member,
        restore,
    };
    let items = Batch::parse(&body)?.items(&body, rules)?;
    Ok(items.into_iter().map(|item| item.map_err(|(_, error)| error)).collect())
}

fn parse(body: impl AsRef<[u8]>) -> Result<Vec<Result<Item, ApiError>>, ApiError> {
    parse_on(body.as_ref(), true, None)
}

/// The write of a single request.
fn single(method: &str, headers: &[(&str, &str)]) -> Result<Box<Write>, ApiError> {
    let mut request = http::Request::builder().method(method).uri("/v1/stream/a/b");
    for (name, value) in headers {
        request = request.header(*name, value.as_bytes());
    }
    let (head, ()) = request.body(()).unwrap().into_parts();
    match super::super::parse(&head, &Config::default())? {
        ApiRequest::Write(write) => Ok(write),
        other => panic!("{other:?}"),
    }
}

/// Every header of a write, with valid and invalid values.
const HEADERS: &[(&str, &[&str])] = &[
    ("Content-Type", &["text/plain", "application/x+json", "nonsense"]),
    ("If-Match", &["*", "\"1:0:2\"", "bare"]),
    ("If-None-Match", &["*", "W/\"1:0:2\"", "bare"]),
    ("Producer-Epoch", &["0", "-1"]),
    ("Producer-Id", &["p", "\"é\"", ""]),
    ("Producer-Retry-Age", &["3", "x"]),
    ("Producer-Seq", &["7"]),
    ("Producer-Transient", &["true", "FALSE", "1"]),
    ("Stream-Claim", &["true"]),
    ("Stream-Close-Reason", &["failed", "x"]),
    ("Stream-Closed", &["true", "no"]),
    ("Stream-Create", &["true"]),
    ("Stream-Discard", &["true"]),
    ("Stream-Expires-At", &["2030-01-01T00:00:00Z"]),
    ("Stream-Fork-Offset", &["5", "5~1234567890123456"]),
    ("Stream-Fork-Sub-Offset", &["1"]),
    ("Stream-Forked-From", &["/v1/stream/s", "elsewhere"]),
    ("Stream-Idle-Timeout", &["30", "0"]),
    ("Stream-Incarnation", &["1234567890123456", "1"]),
    ("Stream-Keep-Alive", &["true"]),
    ("Stream-Mode", &["json"]),
    ("Stream-Retention-Bytes", &["100"]),
    ("Stream-Seq", &["a"]),
    ("Stream-Snapshot-Lost", &["true"]),
    ("Stream-Start-Offset", &["9"]),
    ("Stream-TTL", &["60", "060"]),
];

/// A few of [`HEADERS`], often beside those of a producer.
fn headers() -> impl Strategy<Value = Vec<(&'static str, &'static str)>> {
    let some = prop::sample::subsequence(HEADERS, 0..4);
    (some, any::<bool>(), any::<[prop::sample::Index; 4]>()).prop_map(|(some, has_producer, choices)| {
        let producer = [("Producer-Id", "p"), ("Producer-Epoch", "0"), ("Producer-Seq", "1")];
        let mut headers: BTreeMap<_, _> = producer.into_iter().filter(|_| has_producer).collect();
        for ((name, values), choice) in some.into_iter().zip(choices) {
            headers.insert(name, *choice.get(values));
        }
        headers.into_iter().collect()
    })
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
    let WriteAction::Create(creation) = &first.write.action else {
        panic!("{first:?}")
    };
    assert_eq!(creation.create.content_type, "a/b");
    assert_eq!(creation.create.lifetime, Lifetime::Forever);
    assert_eq!(creation.sequence.seq.as_deref(), Some("2"));
    assert_eq!(first.body, "😀\n");
    let expected = single("POST", &[("content-type", "a/b"), ("stream-seq", "1")]).unwrap();
    assert_eq!(format!("{:?}", second.write.action), format!("{:?}", expected.action));
    assert_eq!(second.body, [0, 255][..]);
}

#[test]
fn tags_are_those_of_the_last_restore_which_only_a_member_knows() {
    let body = br#"{"headers":{"If-None-Match":"\"5:0:3@2-000000ab\""},"items":[
        {"stream":"a"},{"stream":"a"},{"stream":"a","headers":{"if-none-match":"\"5:0:3\""}},
        {"stream":"a","headers":{"if-none-match":"*"}}]}"#;
    let restore = Restore {
        count: 2,
        origin: UniqueId(0xab),
    };
    let items = parse_on(body, true, Some(restore)).unwrap();
    let conditions: Vec<_> = items
        .into_iter()
        .map(|item| item.unwrap().write.options.if_none_match)
        .collect();
    let expected = ["\"5:0:3\"", "\"5:0:3\"", "\"stale\"", "*"].map(|text| Condition::parse(text).ok());
    assert_eq!(conditions, expected);
    let items = parse_on(body, false, None).unwrap();
    let codes: Vec<_> = items
        .iter()
        .map(|item| item.as_ref().err().map(|error| error.code))
        .collect();
    assert_eq!(codes, [Some("no_leader"), Some("no_leader"), Some("no_leader"), None]);
}

proptest! {
    #[test]
    fn an_item_is_the_same_write_as_its_single_request(
        method in prop::sample::select(&["PUT", "POST", "DELETE"][..]),
        headers in headers(),
        defaults in 0..4usize,
    ) {
        let object = |headers: &[_]| json!(headers.iter().copied().collect::<BTreeMap<&str, &str>>());
        let (outer, inner) = headers.split_at(defaults.min(headers.len()));
        let item = json!({"stream": "a/b", "method": method, "headers": object(inner)});
        let mut items = parse(json!({"headers": object(outer), "items": [item]}).to_string()).unwrap();
        let write = items.remove(0).map(|item| item.write);
        assert_eq!(format!("{write:?}"), format!("{:?}", single(method, &headers)));
    }

    #[test]
    fn every_name_and_text_arrives_unchanged(name in r"([a%?#+ /.é]|\PC){1,12}", body in any::<String>()) {
        let items = parse(json!({"items": [{"stream": name, "body": body}]}).to_string()).unwrap();
        assert_eq!(items[0].is_ok(), StreamName::flat(&name).is_ok());
        if let Ok(item) = &items[0] {
            assert_eq!(Ok(&item.write.stream), StreamName::flat(&name).as_ref());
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
            Ok(items) => assert!(items.iter().flatten().all(|item| !item.write.stream.is_reserved())),
            Err(error) => assert_eq!(error.status, 400),
        }
    }
}

#[test]
fn an_invalid_option_is_reported_only_after_the_authorization() {
    let table = [
        ("POST", "stream-idle-timeout", "1"),
        ("POST", "stream-claim", "true"),
        ("PUT", "producer-id", "p"),
        ("PUT", "stream-mode", "xml"),
        ("DELETE", "stream-discard", "true"),
        ("DELETE", "stream-incarnation", "?"),
    ];
    for (method, name, value) in table {
        let write = single(method, &[(name, value)]).unwrap();
        assert_eq!(write.require_valid().unwrap_err().status, 400, "{name}");
        assert_eq!(write.closes(), name == "stream-idle-timeout");
    }
}
