//! Checkpoints: the position of a follower in all its streams, which is the id of an event.
//!
//! The text is unpadded base64url of a version byte and, per stream, the 7 bytes of its token and an unsigned LEB128 of
//! `next offset * 4 + progress`. It names no node, group or log index, so any node can resume from it.

use std::{collections::BTreeMap, str::FromStr};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use node_model::stream::{IncarnationToken, Offset};

const VERSION: u8 = 1;

/// The upper bound of `http.follow_streams`.
const STREAMS_MAX: usize = 1024;

const VARINT_BYTES_MAX: usize = 10;
const ENTRY_BYTES_MAX: usize = 7 + VARINT_BYTES_MAX;
const TEXT_BYTES_MAX: usize = Checkpoint::len_max(STREAMS_MAX);

/// What the last item of a stream reported. It is part of a checkpoint, so that a resumed response neither repeats nor omits it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// More data may be committed.
    Behind = 0,
    /// The follower reached the tail.
    UpToDate = 1,
    /// The follower reached the end of a closed stream.
    Closed = 2,
}

/// A parsed checkpoint: the next offset in each incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint(pub(super) BTreeMap<IncarnationToken, (Offset, Progress)>);

impl Checkpoint {
    /// The longest text for this many streams.
    #[must_use]
    pub const fn len_max(streams: usize) -> usize {
        (1 + streams * ENTRY_BYTES_MAX).div_ceil(3) * 4
    }
}

/// The text is not a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BadCheckpoint;

/// The text of a checkpoint with these positions.
pub(super) fn encode(positions: impl Iterator<Item = (IncarnationToken, Offset, Progress)>) -> String {
    let mut bytes = Vec::with_capacity(1 + positions.size_hint().1.unwrap_or(0) * ENTRY_BYTES_MAX);
    bytes.push(VERSION);
    for (token, next, progress) in positions {
        bytes.extend_from_slice(&token.to_bytes());
        let mut value = u128::from(next.0) << 2 | progress as u128;
        while value >= 0x80 {
            bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        bytes.push(value as u8);
    }
    BASE64.encode(bytes)
}

impl FromStr for Checkpoint {
    type Err = BadCheckpoint;

    fn from_str(text: &str) -> Result<Self, BadCheckpoint> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(BadCheckpoint);
        }
        let bytes = BASE64.decode(text).map_err(|_| BadCheckpoint)?;
        let mut rest = bytes.strip_prefix(&[VERSION]).ok_or(BadCheckpoint)?;
        let mut positions = BTreeMap::new();
        while !rest.is_empty() {
            let (token, position) = entry(&mut rest).ok_or(BadCheckpoint)?;
            if positions.len() == STREAMS_MAX || positions.insert(token, position).is_some() {
                return Err(BadCheckpoint);
            }
        }
        Ok(Self(positions))
    }
}

/// Consumes the entry of one stream.
fn entry(bytes: &mut &[u8]) -> Option<(IncarnationToken, (Offset, Progress))> {
    let (token, rest) = bytes.split_first_chunk()?;
    let last = rest.iter().take(VARINT_BYTES_MAX).position(|byte| *byte < 0x80)?;
    let (varint, rest) = rest.split_at(last + 1);
    if last > 0 && varint[last] == 0 {
        return None;
    }
    let digits = varint.iter().rev().map(|byte| u128::from(byte & 0x7f));
    let value = digits.fold(0, |value, digit| value << 7 | digit);
    let progress = *[Progress::Behind, Progress::UpToDate, Progress::Closed].get((value & 3) as usize)?;
    let next = Offset((value >> 2).try_into().ok()?);
    *bytes = rest;
    Some((IncarnationToken::from_bytes(*token)?, (next, progress)))
}

#[cfg(test)]
mod tests {
    use net::rng::{RngSource, RngStream};
    use rand::RngExt;

    use super::*;

    fn token(number: u64) -> IncarnationToken {
        ((1 << 52) + number % (1 << 52)).to_string().parse().expect("a token")
    }

    fn text(checkpoint: &Checkpoint) -> String {
        let positions = checkpoint.0.iter();
        encode(positions.map(|(token, (next, progress))| (*token, *next, *progress)))
    }

    fn random(rng: &mut RngStream) -> Checkpoint {
        let count = rng.random_range(0..5);
        let entry = |_| {
            let next = Offset(rng.random::<u64>() >> rng.random_range(0..64));
            let progress = [Progress::Behind, Progress::UpToDate, Progress::Closed][rng.random_range(0..3)];
            (token(rng.random()), (next, progress))
        };
        Checkpoint((0..count).map(entry).collect())
    }

    /// Clients persist ids.
    #[test]
    fn the_format_is_stable() {
        let positions = [(token(1), (Offset(4096), Progress::UpToDate))];
        assert_eq!(text(&Checkpoint(positions.into())), "ARAAAAAAAAGBgAE");
        assert_eq!(text(&Checkpoint(BTreeMap::new())), "AQ");
    }

    #[test]
    fn the_number_of_streams_is_limited() {
        let of = |count: usize, next| {
            let entry = |number| (token(number), (Offset(next), Progress::Closed));
            Checkpoint((0..count as u64).map(entry).collect())
        };
        let largest = of(STREAMS_MAX, u64::MAX);
        assert_eq!(text(&largest).parse(), Ok(largest));
        assert_eq!(text(&of(STREAMS_MAX + 1, 0)).parse::<Checkpoint>(), Err(BadCheckpoint));
        assert!(text(&of(256, u64::MAX)).len() < 6 * 1024);
    }

    #[test]
    fn malformed_ids_are_rejected() {
        let valid = token(1).to_bytes();
        let table: [&[&[u8]]; 9] = [
            &[],
            &[&[2]],
            &[&[VERSION], &valid],
            &[&[VERSION], &valid, &[0x80]],
            &[&[VERSION], &valid, &[0x80, 0]],
            &[&[VERSION], &valid, &[3]],
            &[&[VERSION], &valid, &[0x80; 9], &[8]],
            &[&[VERSION], &[0; 7], &[0]],
            &[&[VERSION], &valid, &[0], &valid, &[4]],
        ];
        for parts in table {
            let parsed = BASE64.encode(parts.concat()).parse::<Checkpoint>();
            assert_eq!(parsed, Err(BadCheckpoint), "{parts:?}");
        }
        let too_long = "A".repeat(TEXT_BYTES_MAX + 1);
        for text in ["AQ==", "AR", "AQ ", "€", "00000000000000004096", &too_long] {
            assert_eq!(text.parse::<Checkpoint>(), Err(BadCheckpoint), "{text}");
        }
    }

    #[test]
    fn fuzzed_ids_are_rejected_or_parsed_without_loss() {
        let mut rng = RngSource::from_seed(1).stream("checkpoints");
        let (mut accepted, mut rejected) = (0, 0);
        for _ in 0..10_000 {
            let checkpoint = random(&mut rng);
            let valid = text(&checkpoint);
            assert_eq!(valid.parse(), Ok(checkpoint));

            let mutates_text = rng.random();
            let mut bytes = match mutates_text {
                true => valid.into_bytes(),
                false => BASE64.decode(valid).expect("base64"),
            };
            let at = rng.random_range(0..bytes.len());
            match rng.random_range(0..4) {
                0 => bytes[at] = rng.random(),
                1 => bytes.insert(at, rng.random()),
                2 => bytes.truncate(at),
                _ => bytes.extend_from_within(at..),
            }
            let mutated = match mutates_text {
                true => String::from_utf8_lossy(&bytes).into_owned(),
                false => BASE64.encode(bytes),
            };
            match mutated.parse::<Checkpoint>() {
                Ok(parsed) => {
                    // Only the order of the entries may differ.
                    let sorted = |text: &str| {
                        let mut bytes = BASE64.decode(text).expect("base64");
                        bytes.sort_unstable();
                        bytes
                    };
                    assert_eq!(sorted(&text(&parsed)), sorted(&mutated), "{mutated}");
                    accepted += 1;
                }
                Err(BadCheckpoint) => rejected += 1,
            }
        }
        assert!(
            accepted > 500 && rejected > 500,
            "{accepted} accepted, {rejected} rejected"
        );
    }
}
