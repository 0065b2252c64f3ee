//! The encoder against naive models.

use node_model::stream::PrintedOffset;
use std::cell::Cell;

use node_model::timestamp;
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::{Value, json};

use super::*;

/// Encodes stored bytes that begin at `from`, fetched in pieces of `piece_bytes`, in steps of `step_bytes`. Returns the steps.
fn steps(stored: &[u8], from: u64, runs: &[TimedRun], (piece_bytes, step_bytes): (usize, usize)) -> Vec<Vec<u8>> {
    let times = |at: Offset| runs.iter().copied().filter(|run| run.end > at).take(2).collect();
    let (mut encoder, mut steps) = (Encoder::new(envelopes()), Vec::new());
    encoder.at = Offset(from);
    for piece in stored.chunks(piece_bytes) {
        encoder.piece = Bytes::copy_from_slice(piece);
        while !encoder.piece.is_empty() {
            let mut out = Vec::new();
            encoder.write(&times, &|_| Vec::new(), &mut out, step_bytes);
            steps.push(out);
        }
    }
    let mut out = Vec::new();
    encoder.finish(&mut out);
    steps.push(out);
    steps
}

fn envelopes() -> Form {
    Form {
        envelope: true,
        state_offsets: false,
        token: token(),
    }
}

fn token() -> IncarnationToken {
    "7310482659104417".parse().expect("a token")
}

#[test]
fn an_envelope_has_offsets_and_time_around_the_stored_text() {
    let run = |end, time_ms| TimedRun {
        end: Offset(end),
        time_ms,
    };
    let runs = [run(15, None), run(27, Some(1_782_864_000_114))];
    let encoded = steps(b"1.50\n{\"a\":\"b\\n\"}\n", 10, &runs, (100, 1000)).concat();
    let expected = concat!(
        r#"[{"offset":"00000000000000000010~7310482659104417","time":null,"value":1.50,"next":"00000000000000000015~7310482659104417"},"#,
        r#"{"offset":"00000000000000000015~7310482659104417","time":"2026-07-01T00:00:00.114Z","value":{"a":"b\n"},"#,
        r#""next":"00000000000000000027~7310482659104417"}]"#,
    );
    assert_eq!(String::from_utf8_lossy(&encoded), expected);
    assert_eq!(steps(b"", 10, &[], (1, 1)).concat(), b"[]");
}

#[test]
fn encoding_stops_before_a_message_whose_time_is_missing() {
    let mut encoder = Encoder::new(envelopes());
    encoder.piece = Bytes::from_static(b"1\n2\n");
    encoder.runs.push_back(TimedRun {
        end: Offset(2),
        time_ms: None,
    });
    let mut out = Vec::new();
    encoder.write(&|_| Vec::new(), &|_| Vec::new(), &mut out, STEP_BYTES.get());
    assert_eq!(encoder.piece, "2\n");
    assert!(out.ends_with(br#""value":1,"next":"00000000000000000002~7310482659104417"}"#));
}

#[test]
fn compact_envelopes_have_sizes_and_time_differences_for_any_pieces() {
    let stored = b"1.50\n\"a\"\n2\n[3]\n4\n{}\n";
    let runs = [
        (15, None),
        (21, Some(1000)),
        (25, None),
        (27, Some(1025)),
        (30, Some(1018)),
    ];
    let runs = runs.map(|(end, time_ms)| TimedRun {
        end: Offset(end),
        time_ms,
    });
    for piece_bytes in 1..=stored.len() {
        let (mut encoder, mut out) = (Encoder::compact(envelopes()), Vec::new());
        encoder.at = Offset(10);
        for piece in stored.chunks(piece_bytes) {
            encoder.piece = Bytes::copy_from_slice(piece);
            encoder.write(&|_| runs.to_vec(), &|_| Vec::new(), &mut out, usize::MAX);
        }
        encoder.finish(&mut out);
        let expected = r#"[1.50,"a",2,[3],4,{}],"sizes":[5,4,2,4,2,3],"times":[null,1000,0,null,25,-7]"#;
        assert_eq!(String::from_utf8_lossy(&out), expected);
    }
}

fn message() -> impl Strategy<Value = Value> {
    prop_oneof![
        (0..10_u8).prop_map(Value::from),
        "(\\PC|\n){0,200}".prop_map(Value::from),
        vec(any::<i32>(), 0..4).prop_map(|numbers| json!({ "numbers": numbers })),
    ]
}

/// A JSON value that keeps the order, the repetitions and the spelling of its names.
#[derive(Debug, Clone)]
enum Tree {
    Leaf(&'static str),
    Array(Vec<Tree>),
    Object(Vec<(&'static str, Tree)>),
}

impl Tree {
    fn any() -> impl Strategy<Value = Self> + Clone {
        let leaves = vec!["1", r#""""#, r#""\\""#, r#""},]\u00e9""#, r#""\"headers\":{""#];
        let name = prop_oneof![
            100 => select(vec!["headers", "headers", "operation", "control", "offset", "a:", r#"\"headers"#]),
            1 => select(vec![r"heade\u0072s", r"\u006fffset", r"\u0063ontrol"]),
        ];
        let leaf = select(leaves).prop_map(Self::Leaf).boxed();
        (0..3).fold(leaf.clone(), |inner, _| {
            let array = vec(inner.clone(), 0..3).prop_map(Self::Array);
            let object = vec((name.clone(), inner), 0..5).prop_map(Self::Object);
            prop_oneof![3 => leaf.clone(), 1 => array, 5 => object].boxed()
        })
    }

    fn text(&self) -> String {
        match self {
            Self::Leaf(text) => (*text).to_owned(),
            Self::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(Self::text)).join(",")),
            Self::Object(members) => {
                let members = members
                    .iter()
                    .map(|(name, value)| format!("\"{name}\":{}", value.text()));
                format!("{{{}}}", Vec::from_iter(members).join(","))
            }
        }
    }

    /// Sets the offset of an event to `@`.
    fn mark_offset(&mut self) {
        let is = |name: &str, wanted: &str| serde_json::from_str::<String>(&format!("\"{name}\"")).unwrap() == wanted;
        let Self::Object(members) = self else { return };
        for (_, value) in members.iter_mut().filter(|(name, _)| is(name, "headers")) {
            let Self::Object(headers) = value else { continue };
            let [operation, control, offset] =
                ["operation", "control", "offset"].map(|wanted| headers.iter().rposition(|(name, _)| is(name, wanted)));
            if operation
                .into_iter()
                .chain(control)
                .any(|at| headers[at].1.text().starts_with('"'))
            {
                match offset {
                    Some(at) => headers[at].1 = Self::Leaf("@"),
                    None => headers.push(("offset", Self::Leaf("@"))),
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn a_patched_offset_or_time_equals_a_formatted_one(
        mut number in 0..1_u64 << 47,
        steps in vec(prop_oneof![-2..3_i64, -5_000..20_000_i64], 1..40),
    ) {
        let (mut offsets, mut times) = (QuotedOffsets::new(token()), QuotedTimes::default());
        for step in steps {
            number = number.saturating_add_signed(step);
            let offset = format!("\"{}\"", PrintedOffset(Offset(number), Some(token())));
            prop_assert_eq!(offsets.of(Offset(number)), offset.as_bytes());
            let time = format!("\"{}\"", timestamp::format(number));
            prop_assert_eq!(times.of(number), time.as_bytes());
        }
    }

    #[test]
    fn state_offsets_change_exactly_the_bytes_that_the_model_does(
        appends in vec(vec(Tree::any(), 1..6), 0..10),
        envelope in any::<bool>(),
        (piece_bytes, step_bytes) in (1..1500_usize, 1..3000_usize),
    ) {
        let quoted = |at: usize| format!("\"{}\"", PrintedOffset(Offset(at as u64), Some(token())));
        let (mut stored, mut ends, mut expected) = (String::new(), Vec::new(), Vec::new());
        for messages in appends {
            let end = stored.len() + messages.iter().map(|message| message.text().len() + 1).sum::<usize>();
            ends.push(Offset(end as u64));
            for mut message in messages {
                let offset = quoted(stored.len());
                stored += &(message.text() + "\n");
                message.mark_offset();
                let (value, next) = (message.text().replace('@', &quoted(end)), quoted(stored.len()));
                let wrapped = format!(r#"{{"offset":{offset},"time":null,"value":{value},"next":{next}}}"#);
                expected.push(if envelope { wrapped } else { value });
            }
        }

        // Every other lookup fails, which stops the encoder.
        let is_known = Cell::new(false);
        let ends = |at| {
            let end = ends.iter().copied().find(|end| *end > at);
            Vec::from_iter(end.filter(|_| is_known.replace(!is_known.get())))
        };
        let times = |_| vec![TimedRun { end: Offset(u64::MAX), time_ms: None }];
        let (mut encoder, mut out) = (Encoder::new(Form { envelope, state_offsets: true, token: token() }), Vec::new());
        for piece in stored.as_bytes().chunks(piece_bytes) {
            encoder.piece = Bytes::copy_from_slice(piece);
            while !encoder.piece.is_empty() {
                let limit = out.len() + step_bytes;
                encoder.write(&times, &ends, &mut out, limit);
            }
        }
        encoder.finish(&mut out);
        prop_assert_eq!(String::from_utf8(out).expect("UTF-8"), format!("[{}]", expected.join(",")));
    }

    #[test]
    fn any_pieces_and_steps_give_the_same_array_within_the_bounds(
        appends in vec((vec(message(), 1..4), proptest::option::of(0..3_u64)), 0..12),
        (from, sizes) in (0..u64::MAX / 2, (1..300_usize, 1..300_usize)),
    ) {
        let (mut stored, mut runs, mut expected) = (Vec::new(), Vec::new(), Vec::new());
        let end = |stored: &[u8]| Offset(from + stored.len() as u64);
        for (messages, time_ms) in appends {
            for value in messages {
                let offset = PrintedOffset(end(&stored), Some(token())).to_string();
                stored.extend(format!("{value}\n").bytes());
                let next = PrintedOffset(end(&stored), Some(token())).to_string();
                let time = time_ms.map(timestamp::format);
                expected.push(json!({ "offset": offset, "next": next, "time": time, "value": value }));
            }
            runs.push(TimedRun { end: end(&stored), time_ms });
        }

        let steps = steps(&stored, from, &runs, sizes);
        prop_assert!(steps.iter().all(|step| (1..=sizes.1 + OVERHEAD_MAX).contains(&step.len())));
        let encoded = steps.concat();
        prop_assert!(!encoded.contains(&b'\n'));
        prop_assert!(encoded.len() <= envelopes().max_len(&[stored.into()]));
        prop_assert_eq!(serde_json::from_slice::<Vec<Value>>(&encoded).expect("JSON"), expected);
    }
}
