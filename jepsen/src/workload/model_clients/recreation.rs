//! Recreation of a stream with the same length and different data, followed by requests with the old ETags and offsets.
//!
//! Only the incarnation distinguishes the two streams, so this finds ETag comparisons and caches that ignore it.

use std::collections::VecDeque;
use std::sync::Arc;

use rand::{Rng, RngExt};

use super::{boundary, read};
use crate::client::BEGINNING;
use crate::history::{Action, NewStream, OwnCall, Write};
use crate::single_client::{Kind, Stream, has_json_suffix};

/// The longest stream that is recreated, in bytes. The new one is a single append, which must fit any limit on bodies.
const LEN_MAX: u64 = 16 * 1024;

/// Requests with old ETags or offsets after each recreation.
const PROBES: usize = 3;

/// A recreation in progress.
pub(super) struct Recreation {
    pub(super) name: Arc<str>,
    /// The ETag of a read of the old stream.
    etag: Option<String>,
    /// The remaining requests. An empty precondition stands for `etag`.
    requests: VecDeque<OwnCall>,
}

impl Recreation {
    /// Plans the recreation of a stream, unless it is too long or has a `+json` type.
    pub(super) fn of(name: &Arc<str>, old: &Stream, rng: &mut dyn Rng) -> Option<Self> {
        // A start offset of 1 gives a JSON stream a length that no message has.
        if old.tail > LEN_MAX || old.tail == 1 && old.kind() == Kind::Json || has_json_suffix(&old.content_type) {
            return None;
        }
        let twin = NewStream {
            write: Write {
                close: old.closed,
                ..write_of_length(old, old.tail, rng)
            },
            ..NewStream::default()
        };
        let steps = [read(BEGINNING.into()), Action::Delete, Action::Create(twin)];
        let mut requests: VecDeque<OwnCall> = steps.map(OwnCall::of).into();
        requests.extend((0..PROBES).map(|_| probe(old, rng)));
        Some(Self {
            name: name.clone(),
            etag: None,
            requests,
        })
    }

    /// Remembers the first ETag that the client receives.
    pub(super) fn observe(&mut self, etag: &str) {
        self.etag.get_or_insert_with(|| etag.to_owned());
    }

    /// The next request; `None` at the end.
    pub(super) fn next_request(&mut self) -> Option<OwnCall> {
        let mut request = self.requests.pop_front()?;
        request.if_match = request.if_match.and(self.etag.clone());
        request.if_none_match = request.if_none_match.and(self.etag.clone());
        Some(request)
    }
}

/// A request with the old ETag, or with an old offset.
fn probe(old: &Stream, rng: &mut dyn Rng) -> OwnCall {
    let if_match = |action| OwnCall {
        if_match: Some(String::new()),
        ..OwnCall::of(action)
    };
    let if_none_match = |action| OwnCall {
        if_none_match: Some(String::new()),
        ..OwnCall::of(action)
    };
    match rng.random_range(0..8) {
        0 => if_match(Action::Append(write_of_length(old, 8, rng))),
        1 => if_match(Action::Delete),
        2 => if_match(Action::Head),
        3 => if_none_match(Action::Delete),
        4 => if_none_match(Action::Head),
        5 => if_none_match(read(BEGINNING.into())),
        _ => OwnCall::of(read(format!("{:020}", boundary(rng, old)))),
    }
}

/// A write that stores exactly `len` random bytes in a stream of the same content type.
fn write_of_length(like: &Stream, len: u64, rng: &mut dyn Rng) -> Write {
    // Digits are valid in every content type. In JSON they form one number, which is stored with a line feed.
    let is_json = like.kind() == Kind::Json && len > 0;
    let sent: Vec<u8> = (u64::from(is_json)..len)
        .map(|_| rng.random_range(b'1'..=b'9'))
        .collect();
    let mut stored = sent.clone();
    stored.extend(is_json.then_some(b'\n'));
    Write {
        content_type: like.content_type.clone(),
        sent,
        stored,
        ..Write::default()
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::single_client::Span;

    #[test]
    fn the_new_stream_has_the_old_length_and_gets_the_old_etag() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut preconditions = Vec::new();
        for (kind, len) in Kind::ALL
            .into_iter()
            .flat_map(|kind| [(kind, 0), (kind, 2), (kind, 40)])
        {
            let mut old = Stream::new(1, &NewStream::default(), Span::default());
            old.content_type = kind.content_type(&mut rng);
            old.tail = len;
            let mut recreation = Recreation::of(&"own-1-0".into(), &old, &mut rng).unwrap();
            old.tail = 1;
            assert!(kind != Kind::Json || Recreation::of(&"own-1-0".into(), &old, &mut rng).is_none());
            recreation.observe("old");
            recreation.observe("new");
            let requests: Vec<OwnCall> = std::iter::from_fn(|| recreation.next_request()).collect();
            assert!(matches!(&requests[2].action, Action::Create(new) if new.write.stored.len() as u64 == len));
            preconditions.extend(
                requests
                    .into_iter()
                    .filter_map(|call| call.if_match.or(call.if_none_match)),
            );
        }
        preconditions.dedup();
        assert_eq!(preconditions, ["old"]);
    }
}
