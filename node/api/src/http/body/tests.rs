//! Bodies in any pieces and at any pace, within their limits.

use std::{convert::Infallible, pin::Pin};

use futures_util::stream;
use http_body::Frame;
use http_body_util::{Empty, Full, StreamBody};
use net_testkit::run;
use node_policy::budget::ClientId;

use super::*;

const CLIENT: ClientId = ClientId::PEERS;

const LIMITS: Limits = Limits {
    remedy: "split it",
    max_bytes: 100,
    stall_timeout: Duration::from_millis(200),
    coding: Coding::Identity,
};

fn pieces(pieces: Vec<Bytes>) -> StreamBody<impl futures_util::Stream<Item = Result<Frame<Bytes>, Infallible>>> {
    StreamBody::new(stream::iter(pieces.into_iter().map(|piece| Ok(Frame::data(piece)))))
}

/// Sends this many bytes, each after a pause.
fn drip(pause: Duration, drops: u32) -> Pin<Box<impl Body<Data = Bytes, Error = Infallible>>> {
    let drops = stream::unfold(drops, move |left| async move {
        let left = left.checked_sub(1)?;
        rt::sleep(pause).await;
        Some((Ok(Frame::data(Bytes::from_static(b"x"))), left))
    });
    Box::pin(StreamBody::new(drops))
}

#[test]
fn a_body_in_any_pieces_is_joined() {
    let budget = Budget::new(1000);
    let table = [
        vec![],
        vec!["hello"],
        vec!["", "he", "", "llo", ""],
        vec!["h", "e", "l", "l", "o"],
    ];
    for cut in table {
        let expected: String = cut.concat();
        let body = pieces(cut.into_iter().map(Bytes::from).collect());
        let (bytes, held) = run(collect(body, LIMITS, budget.of(CLIENT))).unwrap();
        assert_eq!(bytes, expected);
        assert_eq!(budget.held(), expected.len());
        drop(held);
    }
    assert_eq!(budget.held(), 0, "what was held is given back");
}

#[test]
fn a_body_of_exactly_the_bound_passes_and_one_byte_more_is_413() {
    let budget = Budget::new(1000);
    let full = |len: usize| Full::new(Bytes::from(vec![b'x'; len]));
    let (bytes, _held) = run(collect(full(100), LIMITS, budget.of(CLIENT))).unwrap();
    assert_eq!(bytes.len(), 100);
    assert_eq!(
        run(collect(full(101), LIMITS, budget.of(CLIENT))).unwrap_err().status,
        413
    );
    // Without an announced length it is found out on the way.
    let many = pieces((0..200).map(|_| Bytes::from_static(b"x")).collect());
    assert_eq!(run(collect(many, LIMITS, budget.of(CLIENT))).unwrap_err().status, 413);
}

#[test]
fn bodies_share_the_budget_until_their_requests_end() {
    let budget = Budget::new(150);
    let full = || Full::new(Bytes::from(vec![b'x'; 100]));
    let (_, first) = run(collect(full(), LIMITS, budget.of(CLIENT))).unwrap();
    let error = run(collect(full(), LIMITS, budget.of(CLIENT))).unwrap_err();
    assert_eq!((error.status.as_u16(), error.code), (503, "backpressure"));
    drop(first);
    assert!(run(collect(full(), LIMITS, budget.of(CLIENT))).is_ok());
}

#[test]
fn only_a_stalled_body_times_out() {
    let budget = Budget::new(1000);
    let endless = StreamBody::new(stream::pending::<Result<Frame<Bytes>, Infallible>>());
    assert_eq!(
        run(collect(endless, LIMITS, budget.of(CLIENT))).unwrap_err().code,
        "body_timeout"
    );
    // Three times as long as any pause may be.
    let (bytes, held) = run(collect(drip(LIMITS.stall_timeout / 10, 30), LIMITS, budget.of(CLIENT))).unwrap();
    assert_eq!(bytes.len(), 30);
    drop(held);
    assert_eq!(budget.held(), 0);
}

#[test]
fn slow_bodies_cannot_take_the_whole_budget() {
    let budget = Budget::new(40);
    let slow = run(collect(drip(LIMITS.stall_timeout / 10, 30), LIMITS, budget.of(CLIENT)));
    assert_eq!(slow.unwrap_err().code, "backpressure");
    assert_eq!(budget.held(), 0);
}

#[test]
fn parts_of_a_slow_body_are_returned_before_the_stall_timeout() {
    let budget = Budget::new(1000);
    let (few, rest) = (drip(Duration::ZERO, 3), drip(LIMITS.stall_timeout * 3 / 4, 1));
    let chained = futures_util::StreamExt::chain(
        http_body_util::BodyStream::new(few),
        http_body_util::BodyStream::new(rest),
    );
    run(async {
        let mut body = pin!(StreamBody::new(chained));
        let mut intake = BodyReader::new(body.as_mut(), LIMITS);
        let began = Instant::now();
        let (part, _held) = intake.part(100, budget.of(CLIENT)).await.unwrap().expect("a part");
        assert_eq!(part.len(), 3);
        assert!(began.elapsed() < LIMITS.stall_timeout * 3 / 4, "{:?}", began.elapsed());
        let (part, _held) = intake
            .part(100, budget.of(CLIENT))
            .await
            .unwrap()
            .expect("another part");
        assert_eq!(part.len(), 1);
        assert!(intake.part(100, budget.of(CLIENT)).await.unwrap().is_none());
    });
}

#[test]
fn a_compressed_body_is_limited_by_its_decoded_length() {
    let budget = Budget::new(1 << 20);
    let limits = Limits {
        max_bytes: 100_000,
        coding: Coding::Gzip,
        ..LIMITS
    };
    for (len, expected) in [
        (0, Ok(0)),
        (100_000, Ok(100_000)),
        (100_001, Err(413)),
        (1 << 30, Err(413)),
    ] {
        let packed = coding::tests::gzip_zeros(len);
        let got = run(collect(Full::new(packed.into()), limits, budget.of(CLIENT)));
        let got = got.map(|(bytes, _)| bytes.len()).map_err(|error| error.status.as_u16());
        assert_eq!(got, expected, "{len}");
    }
    assert_eq!(budget.held(), 0);
}

#[test]
fn a_body_in_tiny_pieces_takes_no_more_memory_than_its_bytes() {
    let mut whole = Pieces::default();
    let long = Bytes::from(vec![b'l'; COPY_BELOW_BYTES]);
    for piece in ["a", "b", "c"].map(Bytes::from).into_iter().cycle().take(30_000) {
        whole.add(piece);
    }
    whole.add(long.clone());
    whole.add("d".into());
    assert_eq!((whole.rest.len(), whole.short.len()), (2, 1));
    let expected = ["abc".repeat(10_000).as_bytes(), &long, b"d"].concat();
    assert_eq!(whole.join(), expected);
}

#[test]
fn small_bodies_leave_the_read_buffer_and_large_ones_are_not_copied() {
    let budget = Budget::new(100_000);
    let limits = Limits {
        max_bytes: 100_000,
        ..LIMITS
    };
    for (len, copied) in [(100, true), (COPY_BELOW_BYTES, false)] {
        let sent = Bytes::from(vec![b'x'; len]);
        let (bytes, _held) = run(collect(Full::new(sent.clone()), limits, budget.of(CLIENT))).unwrap();
        assert_eq!(bytes.as_ptr() != sent.as_ptr(), copied, "{len} bytes");
    }
    let (none, _held) = run(collect(Empty::new(), limits, budget.of(CLIENT))).unwrap();
    assert!(none.is_empty());
}
