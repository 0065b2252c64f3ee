//! Encoding of a backup section: a list of records, which are log entries or pieces of a state.
//!
//! | version | head | contents |
//! |---|---|---|
//! | 1 | length and checksum of each record | the records |
//! | 2 | the [`Block`]s | an envelope with the record lengths, then the records; in blocks, each a zstd frame or raw |
//!
//! Version 2 has no checksum per record, because it would be a large part of a compressed entry.

use bytes::Bytes;
use net::rt::Quantum;
use node_model::stream::FrameLen;
use node_raftstore::objects::frame::{self, Encoder};
use node_raftstore::objects::{BadObject, Kind};
use serde::{Deserialize, Serialize};

const PLAIN: Kind = Kind {
    magic: b"HFRS",
    version: 1,
    name: "backup section",
};

const COMPRESSED: Kind = Kind { version: 2, ..PLAIN };

/// Uncompressed bytes of a block. Each frame spells out the names of its streams and producers once.
const BLOCK_BYTES: Quantum = Quantum::new(1024..=frame::CONTENT_BYTES_MAX);

/// An incompressible piece of this length becomes a block of its own, which avoids a copy.
const OWN_BLOCK_BYTES: Quantum = Quantum::new(512..=64 << 10);

/// More than the largest file and one record.
const SECTION_BYTES_MAX: u64 = 2 << 30;

/// A part of the contents. Its length and checksum are those of the uncompressed bytes.
#[derive(Debug, Serialize, Deserialize)]
struct Block {
    len: u32,
    crc32c: u32,
    frame_len: FrameLen,
}

/// Encodes records, each given in pieces, as version 2. CPU-bound.
pub(super) fn encode_compressed(records: Vec<Vec<Bytes>>, encoder: &mut Encoder) -> Vec<Bytes> {
    let lens: Vec<u32> = records.iter().map(|pieces| len_of(pieces) as u32).collect();
    let (mut blocks, mut data) = (Vec::new(), Vec::new());
    let mut add = |mut bytes: Bytes| {
        if !bytes.is_empty() {
            let (len, crc32c) = (bytes.len() as u32, crc32c::crc32c(&bytes));
            let frame_len = encoder.replace(&mut bytes);
            blocks.push(Block { len, crc32c, frame_len });
            data.push(bytes);
        }
    };
    let (block_bytes, mut open) = (BLOCK_BYTES.get(), Vec::new());
    let close = |open: &mut Vec<Bytes>| Bytes::from(std::mem::take(open).concat());
    let mut room = block_bytes;
    for mut piece in std::iter::once(COMPRESSED.seal(&lens)).chain(records.into_iter().flatten()) {
        if piece.len() >= OWN_BLOCK_BYTES.get() && frame::looks_random(&piece) {
            add(close(&mut open));
            add(piece);
            room = block_bytes;
            continue;
        }
        while piece.len() >= room {
            open.push(piece.split_to(room));
            add(close(&mut open));
            room = block_bytes;
        }
        room -= piece.len();
        open.push(piece);
    }
    add(close(&mut open));
    data.insert(0, COMPRESSED.seal(&blocks));
    data
}

/// The total length of pieces.
pub(super) fn len_of(pieces: &[Bytes]) -> u64 {
    pieces.iter().map(|piece| piece.len() as u64).sum()
}

/// The verified records of a section of either version.
///
/// # Errors
/// If it is not a section, or is corrupt or truncated.
pub(super) fn decode(section: &Bytes) -> Result<Vec<Bytes>, BadObject> {
    if PLAIN.is_version_of(section) {
        let (table, mut rest): (Vec<(u32, u32)>, Bytes) = PLAIN.unseal(section)?;
        let record = |(len, crc32c)| verified(take(&mut rest, len)?, crc32c);
        return table.into_iter().map(record).collect();
    }
    let (blocks, mut rest): (Vec<Block>, Bytes) = COMPRESSED.unseal(section)?;
    let total: u64 = blocks.iter().map(|block| u64::from(block.len)).sum();
    if total > SECTION_BYTES_MAX {
        return Err(BadObject::Damaged(format!("invalid section length {total}")));
    }
    let mut contents = Vec::with_capacity(total as usize);
    for block in blocks {
        let bytes = match block.frame_len {
            Some(frame_len) => frame::decompress(&take(&mut rest, frame_len.get())?, block.len as usize)?,
            None => take(&mut rest, block.len)?,
        };
        contents.extend_from_slice(&verified(bytes, block.crc32c)?);
    }
    let (lens, mut contents): (Vec<u32>, Bytes) = COMPRESSED.unseal(&contents.into())?;
    lens.into_iter().map(|len| take(&mut contents, len)).collect()
}

fn take(rest: &mut Bytes, len: u32) -> Result<Bytes, BadObject> {
    if rest.len() < len as usize {
        return Err(BadObject::Damaged("truncated".into()));
    }
    Ok(rest.split_to(len as usize))
}

fn verified(bytes: Bytes, crc32c: u32) -> Result<Bytes, BadObject> {
    if crc32c::crc32c(&bytes) != crc32c {
        return Err(BadObject::Damaged("frame checksum mismatch".into()));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use net::rng::RngSource;
    use rand::RngExt;

    use super::*;

    fn encoded(records: &[Bytes]) -> Vec<u8> {
        let pieces = |record: &Bytes| vec![record.slice(..record.len() / 9), record.slice(record.len() / 9..)];
        encode_compressed(records.iter().map(pieces).collect(), &mut Encoder::default()).concat()
    }

    #[test]
    fn records_may_span_blocks_and_be_incompressible() {
        let mut rng = RngSource::from_seed(1).stream("records");
        let noise: Bytes = (0..1_500_000).map(|_| rng.random::<u8>()).collect();
        let records = [
            "a".into(),
            "text".repeat(600_000).into(),
            Bytes::new(),
            noise,
            "z".into(),
        ];
        let section = encoded(&records);
        assert!(section.len() < 1_510_000);
        assert!(decode(&section.into()).unwrap() == records);
    }

    #[test]
    fn a_truncated_or_corrupt_section_never_yields_other_records() {
        let records: Vec<Bytes> = (0..50).map(|number| format!("entry {number}").into()).collect();
        let section = encoded(&records);
        assert!(section.len() < records.concat().len());
        for at in 0..section.len() {
            assert!(decode(&Bytes::copy_from_slice(&section[..at])).is_err());
            for bit in 0..8 {
                let mut flipped = section.clone();
                flipped[at] ^= 1 << bit;
                // A frame has unused bits.
                assert!(!decode(&flipped.into()).is_ok_and(|found| found != records));
            }
        }
        let huge = Block {
            len: u32::MAX,
            crc32c: 0,
            frame_len: None,
        };
        let error = decode(&COMPRESSED.seal(&vec![huge])).unwrap_err();
        assert!(error.to_string().contains("invalid section length"));
    }
}
