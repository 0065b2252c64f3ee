//! Archives. This file packs and reads them; it uses the `tar` crate, which shares no framing code with the product.
//!
//! | file | tests |
//! |---|---|
//! | `handling` | compressed, piped, repacked, unpacked and linked archives |
//! | `damage` | corrupt, truncated, invalid and oversized ones |
//! | `updates` | what an update would drop |
//! | `versions` | those of every release, imported and updated |

#![expect(clippy::disallowed_methods, reason = "archives are files")]

mod damage;
mod handling;
mod updates;
mod versions;

use std::{
    fs::File,
    io::{Read, Write},
    path::Path,
};

use futures_util::FutureExt;
use node_transfer::{
    Failure, Item, Source, SourceStream,
    archive::{Archive, OnDamage},
};
use ring::digest::{SHA256, digest};

use crate::client::everything;

/// Paths and contents.
type Members = Vec<(String, Vec<u8>)>;

/// The same cluster as exported by release 0.4.0 (version 1) and by 0.5.0 (version 2). Never regenerate them.
fn golden(version: u32) -> Vec<u8> {
    let file = File::open(format!("tests/transfer/golden/version-{version}.tar.gz")).unwrap();
    read_all(flate2::read::GzDecoder::new(file))
}

fn read_all(mut input: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes).unwrap();
    bytes
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn members(archive: &[u8]) -> Members {
    let mut archive = tar::Archive::new(archive);
    let entries = archive.entries().unwrap().map(Result::unwrap);
    entries
        .map(|entry| (entry.path().unwrap().display().to_string(), read_all(entry)))
        .collect()
}

/// A header whose path is not normalized.
fn header(kind: tar::EntryType, path: &str, len: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_entry_type(kind);
    header.set_size(len);
    header.set_cksum();
    header
}

fn pack(members: &Members) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (path, content) in members {
        tar.append(
            &header(tar::EntryType::Regular, path, content.len() as u64),
            &content[..],
        )
        .unwrap();
    }
    tar.into_inner().unwrap()
}

/// Packs edited members with a new `SHA256SUMS`.
fn pack_with_checksums(mut members: Members) -> Vec<u8> {
    members.retain(|(path, _)| path != "SHA256SUMS");
    let mut list = Vec::new();
    for (path, content) in &members {
        for byte in digest(&SHA256, content).as_ref() {
            write!(list, "{byte:02x}").unwrap();
        }
        writeln!(list, "  {path}").unwrap();
    }
    members.push(("SHA256SUMS".into(), list));
    pack(&members)
}

fn piped(mut bytes: &[u8], on_damage: OnDamage) -> Result<Archive, Failure> {
    Archive::open(Path::new("-"), &mut bytes, on_damage, &everything().report)
}

fn ready<T>(future: impl Future<Output = Result<T, Failure>>) -> T {
    future.now_or_never().expect("an archive never waits").unwrap()
}

/// All that an archive provides, item by item. Nothing may fail once it is open.
fn items(mut archive: Archive) -> Vec<String> {
    let describe = |item: Item<_>| match item {
        Item::Bucket(bucket) => format!("{bucket:?}"),
        Item::Subscription(item) => format!("{item:?}"),
        Item::Stream(name, stream) => format!("{} {}", name.path(), describe_stream(stream)),
    };
    std::iter::from_fn(|| ready(archive.next())).map(describe).collect()
}

fn describe_stream(mut stream: impl SourceStream) -> String {
    let info = ready(stream.open()).unwrap();
    let (data, appends) = (
        ready(stream.read(info.earliest_offset)),
        ready(stream.appends(info.earliest_offset)),
    );
    assert_eq!(Some(info.earliest_offset + data.len() as u64), info.tail_offset);
    format!(
        "{data:?} {appends:?} {:?} {:?} {info:?}",
        ready(stream.producers("")),
        ready(stream.snapshot())
    )
}

/// The items of an intact archive, which are the same whether it is read in place or from a pipe.
fn read(bytes: &[u8]) -> Result<Vec<String>, String> {
    let in_place = Archive::from_bytes(bytes.to_vec().into()).map(items);
    assert_eq!(
        in_place.as_ref().ok(),
        piped(bytes, OnDamage::Reject).map(items).as_ref().ok()
    );
    in_place.map_err(|failure| failure.to_string())
}

fn seeded(cases: u32) -> proptest::test_runner::Config {
    proptest::test_runner::Config {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..proptest::test_runner::Config::with_cases(cases)
    }
}
