//! Archives as users handle them.

use std::{cell::RefCell, fs, io, os::unix::fs::symlink, path::Path, rc::Rc};

use node_transfer::{
    Console, Failure, Notice, Report,
    archive::{Archive, ArchiveWriter, MemoryArchive, OnDamage, is_stdout},
};
use proptest::{prelude::*, sample::select};
use tar::EntryType;

use super::{golden, gzip, header, items, members, pack, pack_with_checksums, piped, read, seeded};
use crate::client::everything;

fn open(path: &Path) -> Vec<String> {
    items(Archive::open(path, &mut io::empty(), OnDamage::Reject, &everything().report).unwrap())
}

fn fill(writer: ArchiveWriter<'_>) -> Result<(), Failure> {
    net_testkit::run(everything().run(Archive::from_bytes(golden(2).into())?, &writer))?;
    writer.check_nothing_lost()?;
    writer.finish()
}

/// Writes the items of the golden archive to a path.
fn export(path: &Path) -> Result<(), Failure> {
    fill(ArchiveWriter::create(path, None, &everything().report)?)
}

fn assert_complete(mut found: Vec<String>) {
    // Streams are written concurrently.
    let mut expected = read(&golden(2)).unwrap();
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
}

#[test]
fn compression_is_recognized_by_content() {
    let (plain, zstd) = (golden(2), |bytes: &[u8]| zstd::encode_all(bytes, 1).unwrap());
    let (head, rest) = plain.split_at(700);
    let skippable = |variant: u8| [&[variant][..], b"\x2a\x4d\x18\x04\0\0\0size"].concat();
    for parts in [
        vec![gzip(head), gzip(rest)],
        vec![gzip(&plain), vec![0; 999]],
        vec![skippable(0x50), zstd(head), zstd(rest)],
        vec![skippable(0x5f), zstd(&plain)],
    ] {
        assert_complete(read(&parts.concat()).unwrap());
    }
    for (bytes, cause) in [
        (&b"\xfd7zXZ\0"[..], "xz compression is not supported"),
        (b"", "is empty"),
        (b"BZh9", "bzip2"),
        (b"PK\x03\x04", "zip"),
        (&gzip(b"some text"), "not a Holdfast archive"),
        (&[0; 1024], "not a Holdfast archive"),
    ] {
        let error = read(bytes).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

/// A zstd frame with one uncompressed block. `header` is what follows the magic number (RFC 8878, 3.1.1.1).
fn raw_frame(header: &[u8], content: &[u8]) -> Vec<u8> {
    let last_raw_block = (u32::try_from(content.len()).unwrap() << 3) | 1;
    [
        &b"\x28\xb5\x2f\xfd"[..],
        header,
        &last_raw_block.to_le_bytes()[..3],
        content,
    ]
    .concat()
}

#[test]
fn a_frame_beyond_the_limits_of_the_decoder_is_not_called_corrupt() {
    let plain = golden(2);
    let (head, rest) = plain.split_at(2048);
    let window = |log: u8| vec![0, (log - 10) << 3];
    assert_complete(read(&raw_frame(&window(20), &plain)).unwrap());
    let with_dictionary = vec![1, 10 << 3, 7];
    for (header, remedy) in [
        (window(28), "--long=31"),
        (window(31), "--long=31"),
        (with_dictionary, "-D"),
    ] {
        let first = raw_frame(&header, &plain);
        let later = [raw_frame(&window(20), head), raw_frame(&header, rest)].concat();
        for bytes in [first, later] {
            for on_damage in [OnDamage::Reject, OnDamage::Salvage] {
                let error = piped(&bytes, on_damage).map(items).unwrap_err().to_string();
                assert!(error.contains("is not supported") && error.contains(remedy), "{error}");
                assert!(!error.contains("corrupt") && !error.contains("--salvage"), "{error}");
            }
        }
    }
}

#[test]
fn a_link_a_sparse_file_or_an_added_file_is_not_called_corrupt() {
    let before_all = |kind: EntryType, extensions: &[(&str, &[u8])]| {
        let mut tar = tar::Builder::new(Vec::new());
        tar.append_pax_extensions(extensions.iter().copied()).unwrap();
        tar.append(&header(kind, "00000099/data", 0), io::empty()).unwrap();
        [&tar.get_ref()[..], &golden(2)[..]].concat()
    };
    let with_readme = [members(&golden(2)), vec![("README".to_owned(), b"text".to_vec())]].concat();
    for (bytes, cause) in [
        (before_all(EntryType::Link, &[]), "unpack the archive"),
        (before_all(EntryType::GNUSparse, &[]), "unpack the archive"),
        (
            before_all(EntryType::Regular, &[("GNU.sparse.size", &b"4096"[..])]),
            "unpack the archive",
        ),
        (pack(&with_readme), "unexpected member README"),
    ] {
        let error = read(&bytes).unwrap_err();
        assert!(error.contains(cause) && !error.contains("corrupt"), "{error}");
        assert!(!(error.contains("unpack") && error.contains("--salvage")), "{error}");
    }
}

#[test]
fn a_failed_read_is_not_called_corrupt() {
    struct Failing;
    impl io::Read for Failing {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(rustix::io::Errno::CONNRESET.into())
        }
    }
    for bytes in [golden(2), gzip(&golden(2))] {
        let mut input = io::Read::chain(&bytes[..1024], Failing);
        let opened = Archive::open(Path::new("-"), &mut input, OnDamage::Reject, &everything().report);
        let error = opened.map(items).unwrap_err().to_string();
        assert!(
            error.contains("cannot read the archive") && !error.contains("corrupt"),
            "{error}"
        );
    }
}

#[test]
fn compression_is_chosen_by_name_and_survives_an_update() {
    let directory = tempfile::tempdir().unwrap();
    let renamed = directory.path().join("renamed");
    for (name, magic) in [
        ("a.tar", &b"holdfast"[..]),
        ("a.tar.xz", b"holdfast"),
        ("a.TGZ", b"\x1f\x8b"),
        ("a.tar.zst", b"\x28\xb5"),
    ] {
        export(&directory.path().join(name)).unwrap();
        fs::rename(directory.path().join(name), &renamed).unwrap();
        export(&renamed).unwrap();
        assert!(fs::read(&renamed).unwrap().starts_with(magic), "{name}");
        assert_complete(open(&renamed));
    }
    assert_eq!(
        fs::read_dir(directory.path()).unwrap().count(),
        1,
        "no partial file remains"
    );
}

#[test]
fn an_export_writes_the_file_behind_symbolic_links() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    fs::create_dir(path("disk")).unwrap();
    for (target, link) in [
        ("disk/latest", "link"),
        ("a.tar", "disk/latest"),
        ("loop", "loop"),
        ("/dev/stdout", "out"),
    ] {
        symlink(target, path(link)).unwrap();
    }
    // The link dangles at first.
    for _ in 0..2 {
        export(&path("link")).unwrap();
        assert!(path("link").is_symlink() && path("disk/latest").is_symlink() && path("disk/a.tar").is_file());
        assert_complete(open(&path("link")));
    }
    assert!(export(&path("loop")).is_err() && path("loop").is_symlink());
    assert!(is_stdout(&path("out")));

    let (transfer, before) = (everything(), fs::read(path("link")).unwrap());
    let unfinished = ArchiveWriter::create(&path("disk/a.tar"), None, &transfer.report).unwrap();
    assert!(
        export(&path("link"))
            .unwrap_err()
            .to_string()
            .contains("another export")
    );
    drop(unfinished);
    assert_eq!(fs::read(path("link")).unwrap(), before);
}

#[test]
fn an_archive_passes_through_a_fifo() {
    let directory = tempfile::tempdir().unwrap();
    let fifo = directory.path().join("fifo");
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&fifo)
            .status()
            .unwrap()
            .success()
    );
    std::thread::scope(|threads| {
        threads.spawn(|| export(&fifo).unwrap());
        assert_complete(open(&fifo));
    });
}

#[test]
fn verification_shows_its_progress_with_a_total() {
    struct Lines(RefCell<Vec<String>>);
    impl Console for Lines {
        fn notice(&self, notice: Notice<'_>) {
            if let Notice::Progress(progress) = notice {
                self.0.borrow_mut().push(progress.to_string());
            }
        }
    }
    let (lines, bytes) = (Rc::new(Lines(RefCell::default())), golden(2));
    Archive::open(
        Path::new("-"),
        &mut &bytes[..],
        OnDamage::Reject,
        &Report::new(lines.clone()),
    )
    .unwrap();
    assert!(
        lines
            .0
            .take()
            .contains(&format!("verifying member 2 of {}", members(&bytes).len()))
    );
}

#[test]
fn a_closed_pipe_fails_the_export() {
    struct Closed;
    impl io::Write for Closed {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let failure = ArchiveWriter::to_pipe(Box::new(Closed), None, &everything().report)
        .and_then(fill)
        .unwrap_err();
    assert!(!failure.is_closed_pipe(), "{failure}");
}

#[test]
fn an_unpacked_archive_is_read_and_verified() {
    let directory = tempfile::tempdir().unwrap();
    let top = directory.path().join("top");
    tar::Archive::new(&golden(2)[..]).unpack(&top).unwrap();
    fs::write(top.join(".DS_Store"), "icons").unwrap();
    assert_complete(open(&top));
    assert_complete(open(directory.path()));
    fs::remove_dir_all(top.join("00000003")).unwrap();
    let error = Archive::open(&top, &mut io::empty(), OnDamage::Reject, &everything().report)
        .map(items)
        .unwrap_err()
        .to_string();
    assert!(error.contains("00000003/") && error.contains("is missing"), "{error}");
}

#[test]
fn a_member_that_is_added_again_replaces_the_earlier_one() {
    let mut edited = members(&golden(2));
    edited.iter_mut().find(|(_, content)| content == b"hello").unwrap().1 = b"jello".into();
    let (original, edited) = (golden(2), pack_with_checksums(edited));
    let appended = [&original[..original.len() - 1024], &edited[..]].concat();
    assert!(read(&appended).unwrap().concat().contains("jello"));
}

#[test]
fn an_archive_in_memory_is_deterministic() {
    let files = [MemoryArchive::default(), MemoryArchive::default()];
    for file in [&files[0], &files[1], &files[1]] {
        fill(ArchiveWriter::in_memory(file, &everything().report).unwrap()).unwrap();
    }
    assert_eq!(files[0].bytes(), files[1].bytes());
    assert_complete(read(&files[0].bytes()).unwrap());
}

proptest! {
    #![proptest_config(seeded(60))]

    #[test]
    fn repacking_changes_nothing(
        (version, shuffled) in (1..=2_u32).prop_flat_map(|v| (Just(v), Just(members(&golden(v))).prop_shuffle())),
        top in select(vec!["", "./", "/srv/2027/", "BZh/"]),
        format in select(vec![EntryType::Regular, EntryType::XHeader, EntryType::GNULongName]),
    ) {
        let mut tar = tar::Builder::new(Vec::new());
        tar.append(&header(EntryType::Directory, top, 0), io::empty())?;
        tar.append(&header(EntryType::XGlobalHeader, "pax_global_header", 6), &b"6 a=b\n"[..])?;
        for (path, content) in shuffled {
            tar.append(&header(EntryType::Regular, &format!("{top}._data"), 4), &b"fork"[..])?;
            let (long, len) = (format!("{}{path}", "long/".repeat(30)), content.len() as u64);
            let mut entry = header(EntryType::Regular, &format!("{top}{path}"), len);
            match format {
                EntryType::GNULongName => tar.append_data(&mut entry, long, &content[..])?,
                EntryType::XHeader => {
                    tar.append_pax_extensions([("path", long.as_bytes()), ("size", len.to_string().as_bytes())])?;
                    tar.append(&header(EntryType::Regular, "overridden", 0), &content[..])?;
                }
                _ => tar.append(&entry, &content[..])?,
            }
        }
        prop_assert_eq!(read(&tar.into_inner()?), Ok(read(&golden(version)).unwrap()));
    }
}
