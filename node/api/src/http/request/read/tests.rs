//! Tables of queries and what they mean.

use http::HeaderValue;
use net::rng::RngSource;
use rand::RngExt as _;

use super::*;

fn read(uri: &Uri, headers: &HeaderMap, state_offsets: bool) -> Result<ReadRequest, ApiError> {
    super::read(&StreamName::from_parts("chat", "a"), uri, headers, state_offsets)
}

#[test]
fn invalid_and_repeated_parameters_are_refused() {
    let at = |offset| Ok(ReadPosition::At(Offset(offset)));
    let table = [
        ("", Ok(ReadPosition::Start)),
        ("?", Ok(ReadPosition::Start)),
        ("?offset=-1", Ok(ReadPosition::Start)),
        ("?offset=now", Ok(ReadPosition::Now)),
        ("?offset=00000000000000000012", at(12)),
        ("?offset=0000000000000000_0000000000000007", Err("bad_offset")),
        ("?offset=%2D1", Ok(ReadPosition::Start)),
        ("?foo=bar&offset=-1&baz", Ok(ReadPosition::Start)),
        ("?foo=1&foo=2", Ok(ReadPosition::Start)),
        ("?offset=", Err("bad_offset")),
        ("?offset", Err("bad_offset")),
        ("?offset=0,1", Err("bad_offset")),
        ("?offset=0%201", Err("bad_offset")),
        ("?offset=0+1", Err("bad_offset")),
        ("?offset=12", at(12)),
        ("?offset=NOW", Err("bad_offset")),
        ("?offset=a&offset=b", Err("bad_query")),
        ("?offset=-1&offset=-1", Err("bad_query")),
        ("?offset=%ff", Err("bad_query")),
        ("?consistency=local", Ok(ReadPosition::Start)),
        ("?consistency=linearizable", Ok(ReadPosition::Start)),
        ("?consistency=eventual", Err("bad_query")),
        ("?live=sse", Err("missing_offset")),
        ("?live=long-poll", Err("missing_offset")),
        ("?live=sse&offset=-1", Ok(ReadPosition::Start)),
        ("?live=long-poll&offset=now&cursor=7", Ok(ReadPosition::Now)),
        ("?live=sse&live=sse&offset=-1", Err("bad_query")),
        ("?live=carrier-pigeon&offset=-1", Err("bad_live")),
    ];
    for (query, expected) in table {
        let uri: Uri = format!("/v1/stream/s{query}").parse().unwrap();
        let found = read(&uri, &HeaderMap::new(), false)
            .map(|read| read.read_from)
            .map_err(|error| error.code);
        assert_eq!(found, expected, "{query}");
    }
    let uri: Uri = "/v1/stream/s?consistency=local".parse().unwrap();
    assert!(read(&uri, &HeaderMap::new(), false).unwrap().local);
}

#[test]
fn an_event_source_resumes_after_its_last_event() {
    let at = |offset| Ok((ReadPosition::At(Offset(offset)), true));
    let table = [
        ("?offset=-1&live=sse", "00000000000000000012", at(12)),
        ("?offset=now&live=sse", "00000000000000000012", at(12)),
        ("?live=sse", "00000000000000000012", at(12)),
        ("?offset=-1&live=sse", "", Ok((ReadPosition::Start, false))),
        ("?live=sse", "", Err("missing_offset")),
        ("?offset=-1&live=sse", "-1", Err("bad_header")),
        ("?offset=-1&live=sse", "now", Err("bad_header")),
        ("?offset=-1&live=sse", "event-12", Err("bad_header")),
        ("?offset=-1&live=sse", "é", Err("bad_header")),
        ("?offset=x&live=sse", "00000000000000000012", Err("bad_offset")),
        // Other reads ignore it.
        (
            "?offset=-1&live=long-poll",
            "event-12",
            Ok((ReadPosition::Start, false)),
        ),
        ("?offset=-1", "00000000000000000012", Ok((ReadPosition::Start, false))),
    ];
    for (query, id, expected) in table {
        let uri: Uri = format!("/v1/stream/s{query}").parse().unwrap();
        let mut headers = HeaderMap::new();
        headers.insert(LAST_EVENT_ID, HeaderValue::from_bytes(id.as_bytes()).unwrap());
        let found = read(&uri, &headers, false)
            .map(|read| (read.read_from, read.live.is_some_and(|live| live.reconnects)))
            .map_err(|error| error.code);
        assert_eq!(found, expected, "{query} {id}");
    }
}

#[test]
fn max_bytes_is_a_whole_number_above_0() {
    let table = [
        ("1", Ok(1)),
        ("007", Ok(7)),
        ("18446744073709551615", Ok(u64::MAX)),
        ("99999999999999999999999", Ok(u64::MAX)),
        ("0", Err("bad_query")),
        ("000", Err("bad_query")),
        ("", Err("bad_query")),
        ("-1", Err("bad_query")),
        ("%2B1", Err("bad_query")),
        ("1k", Err("bad_query")),
        ("1&max_bytes=1", Err("bad_query")),
    ];
    for (given, expected) in table {
        let uri: Uri = format!("/v1/stream/s?max_bytes={given}").parse().unwrap();
        let found = read(&uri, &HeaderMap::new(), false).map_err(|error| error.code);
        assert_eq!(found.map(|read| read.max_bytes), expected.map(Some), "{given}");
    }
}

#[test]
fn an_invalid_cursor_is_ignored() {
    for (given, cursor) in [
        ("&cursor=7", Some(7)),
        ("&cursor=x", None),
        ("&cursor=", None),
        ("", None),
    ] {
        let uri: Uri = format!("/v1/stream/s?offset=-1&live=sse{given}").parse().unwrap();
        let found = read(&uri, &HeaderMap::new(), false).unwrap().cursor;
        assert_eq!(found.map(|cursor| cursor.interval), cursor, "{given}");
    }
}

fn parse(query: &str, headers: &[(&'static str, &[u8])]) -> Result<ReadRequest, ApiError> {
    let uri: Uri = format!("/v1/stream/s?{query}").parse().expect("a URI");
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        map.append(*name, HeaderValue::from_bytes(value).expect("a header value"));
    }
    read(&uri, &map, false)
}

#[test]
fn tail_and_since_apply_only_at_the_start() {
    let table = [
        ("", true),
        ("&offset=-1", true),
        ("&live=sse", true),
        ("&live=long-poll&offset=-1", true),
        ("&offset=0", false),
        ("&offset=now", false),
        ("&offset=snapshot", false),
    ];
    let both = "tail=5&since=1970-01-01T01:00:02+01:00";
    for (query, applies) in table {
        let window = parse(&format!("{both}{query}"), &[]).expect(query).window;
        let expected = if applies { (Some(5), Some(2000)) } else { (None, None) };
        assert_eq!((window.tail, window.since_ms), expected, "{query}");
    }
    let resumed = parse(&format!("{both}&live=sse"), &[("last-event-id", b"7")]).expect("a request");
    assert_eq!((resumed.window.tail, resumed.window.since_ms), (None, None));
}

#[test]
fn an_invalid_parameter_is_named_in_the_error() {
    let table = [
        ("tail=0", "bad_query", "tail"),
        ("tail=100001", "bad_query", "tail"),
        ("tail=99999999999999999999999", "bad_query", "tail"),
        ("tail=-1", "bad_query", "tail"),
        ("tail=+1", "bad_query", "tail"),
        ("tail", "bad_query", "tail"),
        ("tail=1&tail=1", "bad_query", "tail"),
        ("tail=x&offset=5", "bad_query", "tail"),
        ("since=yesterday", "bad_query", "since"),
        ("since=2026-12-01", "bad_query", "since"),
        ("envelope=1", "bad_query", "envelope"),
        ("before=x", "bad_offset", "before"),
        ("before=-1", "bad_offset", "before"),
        ("before=5~1", "bad_offset", "before"),
        ("before=5&offset=6", "bad_query", "before"),
        ("before=5&offset=-1&live=sse", "bad_query", "before"),
        ("before=now&tail=1&live=long-poll", "bad_query", "before"),
        ("offset=now~7310482659104417", "bad_offset", "offset"),
        ("offset=snapshot&live=sse", "bad_live", "offset=snapshot"),
    ];
    for (query, code, name) in table {
        let error = parse(query, &[]).expect_err(query);
        let body: serde_json::Value = serde_json::from_slice(&error.body()).expect("JSON");
        let message = body["error"]["message"].as_str().expect("a message");
        assert!(error.code == code && message.contains(name), "{query}: {body}");
    }
    for query in ["tail=100000", "before=5&offset=5", "before=now", "envelope=false"] {
        parse(query, &[]).expect(query);
    }
}

#[test]
fn every_token_of_a_request_is_kept_for_the_check() {
    let tokens = |query: &str, headers: &[(&'static str, &[u8])]| {
        let expected = parse(query, headers).expect("a request").expected;
        let of_offsets = expected.offsets.into_iter().flatten().map(|(_, token)| token);
        let mut all: Vec<_> = of_offsets.chain(expected.token).map(|it| it.to_string()).collect();
        all.sort();
        all
    };
    let (one, other) = ("7310482659104417", "7310482659104418");
    let (query, id) = (format!("offset=5~{one}"), format!("9~{other}"));
    assert_eq!(
        tokens(&query, &[("stream-incarnation", other.as_bytes())]),
        [one, other]
    );
    assert_eq!(tokens(&format!("{query}&before={id}"), &[]), [one, other]);
    let resumed = tokens(&format!("{query}&live=sse"), &[("last-event-id", id.as_bytes())]);
    assert_eq!(resumed, [other], "the id replaces the offset");
    let invalid = parse("", &[("stream-incarnation", b"5")]);
    assert_eq!(invalid.expect_err("an error").code, "bad_header");
}

#[test]
fn a_mutated_event_id_is_rejected_or_means_what_it_says() {
    let mut rng = RngSource::from_seed(1).stream("event ids");
    let alphabet = b"00112233445566778899~~+-_ n\t\xc3\xff";
    let (mut accepted, mut rejected) = (0, 0);
    for _ in 0..10_000 {
        let offset = Offset(rng.random::<u64>() >> rng.random_range(0..64));
        let mut id = format!("{offset}~{}", rng.random_range(1_u64 << 52..1 << 53)).into_bytes();
        for _ in 0..rng.random_range(0..3) {
            let start = rng.random_range(0..=id.len());
            let end = id.len().min(start + [0, 1, 1, 17][rng.random_range(0..4)]);
            let inserted = (0..rng.random_range(0..2)).map(|_| alphabet[rng.random_range(0..alphabet.len())]);
            id.splice(start..end, inserted);
        }
        let text = String::from_utf8_lossy(&id);
        match parse("offset=now&live=sse", &[("last-event-id", &id)]) {
            Ok(request) => {
                let (digits, token) = text
                    .split_once('~')
                    .map_or((&*text, None), |(digits, token)| (digits, Some(token)));
                assert!(digits.bytes().all(|byte| byte.is_ascii_digit()), "{text}");
                let offset = Offset(digits.parse().unwrap_or(u64::MAX));
                assert_eq!(request.read_from, ReadPosition::At(offset), "{text}");
                assert_eq!(
                    request.expected.offsets[0]
                        .map(|(_, token)| token.to_string())
                        .as_deref(),
                    token
                );
                accepted += 1;
            }
            Err(error) => {
                assert_eq!(error.code, "bad_header", "{text}");
                rejected += 1;
            }
        }
    }
    assert!(
        accepted > 1000 && rejected > 1000,
        "{accepted} accepted, {rejected} rejected"
    );
}
