//! Events are parsed back as the HTML standard says.

use node_model::stream::is_json;
use proptest::prelude::*;

use super::*;

fn written(encoding: EventEncoding, pieces: &[&[u8]]) -> String {
    let pieces: Vec<Bytes> = pieces.iter().map(|piece| Bytes::copy_from_slice(piece)).collect();
    let mut out = Vec::new();
    encoding.write(&mut out, &pieces, true, Some(NEXT));
    let event = String::from_utf8(out).expect("events are UTF-8");
    event.strip_suffix(END).expect("an id").to_owned() + "\n"
}

const NEXT: PrintedOffset = PrintedOffset(Offset(7), None);

/// The last line and the end of an event whose next offset is 7.
const END: &str = "id: 00000000000000000007\n\n";

/// The events as a browser parses them: kind and data.
fn parse_events(text: &str) -> Vec<(String, String)> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (mut events, mut kind, mut data) = (Vec::new(), String::new(), None::<String>);
    for line in text.split('\n') {
        if line.is_empty() {
            if let Some(data) = data.take() {
                events.push((std::mem::take(&mut kind), data));
            }
            continue;
        }
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => kind = value.to_owned(),
            "data" => match &mut data {
                Some(data) => {
                    data.push('\n');
                    data.push_str(value);
                }
                none => *none = Some(value.to_owned()),
            },
            _ => {}
        }
    }
    events
}

#[test]
fn the_content_type_decides_the_encoding() {
    let table = [
        ("text/plain", EventEncoding::Text),
        ("TEXT/html; charset=utf-8", EventEncoding::Text),
        ("application/json", EventEncoding::Json),
        ("Application/JSON ; charset=utf-8", EventEncoding::Json),
        ("application/ndjson", EventEncoding::Base64),
        ("application/octet-stream", EventEncoding::Base64),
        ("tex", EventEncoding::Base64),
        ("é/è", EventEncoding::Base64),
    ];
    for (content_type, encoding) in table {
        let found = EventEncoding::for_type(content_type, is_json(content_type));
        assert_eq!(found, encoding, "{content_type}");
    }
    assert_eq!(
        EventEncoding::for_type("application/ld+json", true),
        EventEncoding::Json
    );
}

#[test]
fn each_line_of_text_is_a_line_of_data() {
    let table: [(&[&[u8]], &str); 9] = [
        (&[b"one"], "event: data\ndata:one\n\n"),
        (&[b"on", b"e"], "event: data\ndata:one\n\n"),
        (&[b"one\ntwo"], "event: data\ndata:one\ndata:two\n\n"),
        (
            &[b"one\r\ntwo\rthree\n"],
            "event: data\ndata:one\ndata:two\ndata:three\ndata:\n\n",
        ),
        (&[b"one\r", b"\ntwo"], "event: data\ndata:one\ndata:two\n\n"),
        (&[b"\r\r\n\n"], "event: data\ndata:\ndata:\ndata:\ndata:\n\n"),
        (&[b" one"], "event: data\ndata:  one\n\n"),
        (&[b"o", b" ne\n", b" x"], "event: data\ndata:o ne\ndata:  x\n\n"),
        (
            &[b"\n\nevent: control\ndata:{}\n\n"],
            "event: data\ndata:\ndata:\ndata:event: control\ndata:data:{}\ndata:\ndata:\n\n",
        ),
    ];
    for (pieces, expected) in table {
        assert_eq!(written(EventEncoding::Text, pieces), expected, "{pieces:?}");
    }
}

#[test]
fn json_is_one_array_however_it_is_cut() {
    assert_eq!(
        written(EventEncoding::Json, &[b"1\n{\"a\":2}\n"]),
        "event: data\ndata:[1,{\"a\":2}]\n\n"
    );
    let mut out = Vec::new();
    EventEncoding::Json.write(&mut out, &[Bytes::from_static(b"1\n{\"a")], true, None);
    EventEncoding::Json.write(&mut out, &[Bytes::from_static(b"\":2}\n")], false, Some(NEXT));
    assert_eq!(out, format!("event: data\ndata:[1,{{\"a\":2}}]\n{END}").as_bytes());
}

#[test]
fn everything_else_is_base64() {
    // RFC 4648, 10.
    let table = [
        ("f", "Zg=="),
        ("fo", "Zm8="),
        ("foo", "Zm9v"),
        ("foob", "Zm9vYg=="),
        ("fooba", "Zm9vYmE="),
        ("foobar", "Zm9vYmFy"),
    ];
    for (bytes, expected) in table {
        assert_eq!(
            written(EventEncoding::Base64, &[bytes.as_bytes()]),
            format!("event: data\ndata:{expected}\n\n")
        );
        let single: Vec<&[u8]> = bytes.as_bytes().chunks(1).collect();
        assert_eq!(
            written(EventEncoding::Base64, &single),
            format!("event: data\ndata:{expected}\n\n")
        );
    }
    assert_eq!(
        written(EventEncoding::Base64, &[&[0xff, 0xfe, 0xfd]]),
        "event: data\ndata://79\n\n"
    );
}

#[test]
fn invalid_utf_8_is_replaced_and_characters_may_be_cut() {
    let table: [(&[&[u8]], &str); 4] = [
        (&[b"a\xe2", b"\x82", b"\xac\nb"], "data:a€\ndata:b"),
        (&[b"caf\xe9\nx"], "data:caf\u{fffd}\ndata:x"),
        (&[b"\x82", b"\xacx"], "data:\u{fffd}\u{fffd}x"),
        (&[b"a\xe2"], "data:a\u{fffd}"),
    ];
    for (pieces, expected) in table {
        assert_eq!(
            written(EventEncoding::Text, pieces),
            format!("event: data\n{expected}\n\n")
        );
    }
}

#[test]
fn incomplete_characters_and_line_ends_wait() {
    let table: [(&[u8], usize); 9] = [
        (b"", 0),
        (b"abc", 0),
        (b"abc\r", 1),
        ("a€".as_bytes(), 0),
        (&"a€".as_bytes()[..3], 2),
        (&"a€".as_bytes()[..2], 1),
        (&"😀".as_bytes()[..3], 3),
        (&[0x80, 0x80, 0x80, 0x80, 0x80], 0),
        (&[b'a', 0xff], 0),
    ];
    for (bytes, waits) in table {
        assert_eq!(unfinished(bytes.iter().rev().copied()), waits, "{bytes:?}");
    }
    let pieces = |pieces: &[&'static [u8]]| pieces.iter().map(|piece| Bytes::from_static(piece)).collect::<Vec<_>>();
    let mut cut = pieces(&[b"a", b"b\xe2", b"\x82"]);
    assert_eq!(EventEncoding::Text.leave_unfinished(&mut cut), 2);
    assert_eq!(cut, pieces(&[b"a", b"b"]));
    let mut all = pieces(&[b"\r"]);
    assert_eq!(EventEncoding::Text.leave_unfinished(&mut all), 1);
    assert!(all.is_empty());
    assert_eq!(EventEncoding::Base64.leave_unfinished(&mut pieces(&[b"a\r"])), 0);
}

proptest! {
    #[test]
    fn any_text_is_one_event_and_its_lines_come_back(text in "([a-z :\r\n]|data:|event:|€){0,40}", cut in 0usize..40) {
        let cut = (0..=cut.min(text.len())).rev().find(|at| text.is_char_boundary(*at)).unwrap();
        let events = parse_events(&written(EventEncoding::Text, &[&text.as_bytes()[..cut], &text.as_bytes()[cut..]]));
        let lines = text.replace("\r\n", "\n").replace('\r', "\n");
        prop_assert_eq!(events, vec![("data".to_owned(), lines)]);
    }
}
