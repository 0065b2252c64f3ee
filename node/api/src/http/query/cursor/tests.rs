//! The offsets in cursors, and a fuzz test of their parser.

use net::rng::RngSource;
use rand::RngExt as _;

use super::*;

fn name(name: &str) -> StreamName {
    StreamName::from_parts("chat", name)
}

fn token() -> IncarnationToken {
    "7310482659104417".parse().expect("a token")
}

#[test]
fn the_offset_in_a_cursor_applies_only_to_its_stream() {
    let identity = Some(StreamIdentity::new(&name("a"), token()));
    let cursor = Cursor::new(12, identity, Offset(4096));
    // Nodes of all versions must compute this hash.
    assert_eq!(cursor.to_string(), "12000000000000000040962462087310482659104417");
    assert_eq!(cursor.offset_in(&name("a")), Some((Offset(4096), token())));
    assert_eq!(cursor.offset_in(&name("b")), None);
    assert_eq!(Cursor::new(12, None, Offset(1)).offset_in(&name("a")), None);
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
