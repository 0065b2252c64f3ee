//! Intervals, and the binding of cursors to an incarnation.

use net::rng::RngSource;

use super::*;

struct FixedClock(u64);

impl Clock for FixedClock {
    fn now_ms(&self) -> u64 {
        self.0
    }
}

fn at(ms: u64) -> Cursors {
    Cursors::new(Arc::new(FixedClock(ms)), RngSource::from_seed(1).stream("live"))
}

fn plain(interval: u64) -> Option<Cursor> {
    Cursor::parse(&interval.to_string())
}

fn name(name: &str) -> StreamName {
    StreamName::from_parts("chat", name)
}

fn token() -> IncarnationToken {
    "7310482659104417".parse().expect("a token")
}

#[test]
fn a_cursor_is_the_number_of_the_interval() {
    let table = [
        (0, 0),
        (EPOCH_MS, 0),
        (EPOCH_MS + 19_999, 0),
        (EPOCH_MS + 20_000, 1),
        (EPOCH_MS + 86_400_000, 4320),
    ];
    for (ms, interval) in table {
        assert_eq!(at(ms).after(None), interval, "{ms}");
    }
}

#[test]
fn a_cursor_is_never_at_or_below_the_one_sent() {
    let cursors = at(EPOCH_MS + 100 * INTERVAL_MS);
    assert_eq!(cursors.after(plain(99)), 100);
    for sent in [100, 101, 1_000_000] {
        for _ in 0..100 {
            let next = cursors.after(plain(sent));
            assert!(next > sent && next <= sent + 180, "{sent}: {next}");
        }
    }
    assert_eq!(cursors.after(plain(u64::MAX)), u64::MAX);
}

#[test]
fn a_bound_cursor_applies_only_to_its_stream_and_offset() {
    let identity = Some(StreamIdentity::new(&name("a"), token()));
    let cursor = Cursor::new(12, identity, Offset(4096));
    // Nodes of all versions must compute this hash.
    assert_eq!(cursor.to_string(), "122462087310482659104417");
    assert_eq!(cursor.token_for(&name("a"), Offset(4096)), Some(token()));
    assert_eq!(cursor.token_for(&name("a"), Offset(4097)), None);
    assert_eq!(cursor.token_for(&name("b"), Offset(4096)), None);
    assert_eq!(
        Cursor::new(12, identity, Offset(0)).token_for(&name("a"), Offset(0)),
        None
    );
    assert_eq!(Cursor::new(12, None, Offset(1)).token_for(&name("a"), Offset(1)), None);
}

#[test]
fn cursors_round_trip_and_mutated_ones_parse_consistently() {
    let mut rng = RngSource::from_seed(1).stream("cursors");
    let characters: Vec<char> = "00112233445566778899+-~ e.٣é".chars().collect();
    let (mut accepted, mut rejected) = (0, 0);
    for _ in 0..20_000 {
        let token = rng
            .random_range(1_u64 << 52..1 << 53)
            .to_string()
            .parse()
            .expect("a token");
        let identity = rng.random_bool(0.8).then(|| StreamIdentity::new(&name("a"), token));
        let interval = rng.random::<u64>() >> rng.random_range(0..64);
        // With interval 0, a bound cursor has leading zeros, and could be a plain one.
        let cursor = Cursor::new(interval.max(1), identity, Offset(rng.random()));
        let text = cursor.to_string();
        assert_eq!(Cursor::parse(&text), Some(cursor));
        // A node of an earlier version must not add jitter to the token.
        assert_eq!(text.parse::<u64>().is_err(), identity.is_some(), "{text}");

        let mut mutated: Vec<char> = text.chars().collect();
        for _ in 0..rng.random_range(1..4) {
            let start = rng.random_range(0..=mutated.len());
            let end = mutated.len().min(start + rng.random_range(0..3));
            let inserted = (0..rng.random_range(0..3)).map(|_| characters[rng.random_range(0..characters.len())]);
            mutated.splice(start..end, inserted);
        }
        let mutated: String = mutated.into_iter().collect();
        match Cursor::parse(&mutated) {
            Some(parsed) => {
                let printed = parsed.to_string();
                let significant = mutated.strip_prefix('+').unwrap_or(&mutated).trim_start_matches('0');
                assert_eq!(printed.trim_start_matches('0'), significant);
                accepted += 1;
            }
            None => rejected += 1,
        }
    }
    assert!(
        accepted > 1000 && rejected > 1000,
        "{accepted} accepted, {rejected} rejected"
    );
}
