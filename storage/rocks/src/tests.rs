//! Writes to RocksDB that are deferred, stall or fail, and recovery from an exhausted quota.

use std::os::unix::fs::symlink;

use super::*;

#[test]
fn an_exhausted_quota_counts_as_a_full_disk() {
    for cause in ["No space left on device", "Disk quota exceeded", "Quota exceeded"] {
        let text = format!("IO error: While appending to file: 000009.sst: {cause}");
        assert!(is_disk_full(&classify(&ErrorKind::IOError, &text).0.into()), "{cause}");
    }
    let (kind, _) = classify(&ErrorKind::IOError, "IO error: Input/output error");
    assert!(!is_disk_full(&kind.into()));
}

#[test]
fn reopening_keeps_the_rows_that_could_not_be_flushed() {
    let folder = tempfile::tempdir().unwrap();
    let index = RocksIndex::open(folder.path(), &Options::default()).unwrap();
    let keys = |index: &RocksIndex| {
        let rows = index.scan(b"a", b"z", 10).unwrap();
        rows.into_iter().map(|(key, _)| key).collect::<Vec<_>>()
    };
    let write = |change: &dyn Fn(&mut Batch)| {
        let mut batch = Batch::default();
        change(&mut batch);
        index.write(batch).unwrap();
        // A scan hands the batch to RocksDB.
        keys(&index);
    };
    write(&|batch| ["a", "b", "c"].into_iter().for_each(|key| batch.put(key, "")));
    index.flush().unwrap();
    write(&|batch| batch.delete_range("b", "d"));
    write(&|batch| batch.put("c", ""));
    for number in 1..500 {
        // Fails for the table that exists. RocksDB removes the links when it is opened.
        drop(symlink("/dev/full", folder.path().join(format!("{number:06}.sst"))));
    }
    assert!(is_disk_full(&index.flush().unwrap_err()));
    write(&|batch| batch.put("d", ""));

    let view = index.view().unwrap();
    assert!(!index.reopen().unwrap(), "a view is in use");
    drop(view);
    assert!(index.reopen().unwrap());
    assert_eq!(keys(&index), ["a", "c", "d"]);
    index.flush().unwrap();
    drop(index);
    let index = RocksIndex::open(folder.path(), &Options::default()).unwrap();
    assert_eq!(keys(&index), ["a", "c", "d"]);
}

#[test]
fn changes_are_visible_while_they_are_written_to_rocksdb_and_kept_if_that_fails() {
    let folder = tempfile::tempdir().unwrap();
    let index = RocksIndex::open(folder.path(), &Options::default()).unwrap();
    let put = |rows: &[(&'static str, &'static str)]| {
        let mut batch = Batch::default();
        rows.iter().for_each(|(key, value)| batch.put(*key, *value));
        index.write(batch).unwrap();
    };
    put(&[("a", "old"), ("b", "old"), ("c", "old")]);
    // Stalls the write, and then fails it.
    let mut db = index.db.write().unwrap();
    let open = db.take();
    std::thread::scope(|scope| {
        let flush = scope.spawn(|| index.flush());
        while index.writes().in_flight.is_empty() {
            std::thread::yield_now();
        }
        let mut batch = Batch::default();
        batch.delete_range("c", "d");
        index.write(batch).unwrap();
        put(&[("b", "new")]);
        let values = [b"a", b"b", b"c"].map(|key| index.get(key).unwrap());
        assert_eq!(values, [Some("old".into()), Some("new".into()), None]);
        drop(db);
        assert!(flush.join().unwrap().is_err());
    });
    *index.db.write().unwrap() = open;
    let rows = index.scan(b"a", b"z", 10).unwrap();
    assert_eq!(rows, [("a".into(), "old".into()), ("b".into(), "new".into())]);
}

#[test]
fn a_scan_writes_only_changes_that_concern_it() {
    let folder = tempfile::tempdir().unwrap();
    let index = RocksIndex::open(folder.path(), &Options::default()).unwrap();
    for (from, to, is_written) in [("a", "c", false), ("d", "z", false), ("c", "d", true)] {
        let mut batch = Batch::default();
        batch.put("c", "");
        index.write(batch).unwrap();
        let rows = index.scan(from.as_bytes(), to.as_bytes(), 10).unwrap();
        assert_eq!(
            (rows.len(), index.writes().recent.is_empty()),
            (is_written.into(), is_written)
        );
    }
    let mut removed = Recent::default();
    removed.add(storage::index::Change::DeleteRange("c".into(), "e".into()));
    let ranges = [("a", "c"), ("a", "d"), ("d", "dd"), ("d", "z"), ("e", "z")];
    let touched = ranges.map(|(from, to)| removed.touches(from.as_bytes(), to.as_bytes()));
    assert_eq!(touched, [false, true, true, true, false]);
}

#[test]
fn only_a_failed_read_counts_as_a_media_error() {
    for cause in ["Input/output error", "I/O error"] {
        assert!(is_failed_read(&format!(
            "IO error: While pread offset 0 len 9: 000009.sst: {cause}"
        )));
        assert!(!is_failed_read(&format!(
            "IO error: While appending to file: 000009.sst: {cause}"
        )));
    }
    assert!(!is_failed_read(
        "IO error: While open a file for random read: 000009.sst: Too many open files"
    ));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test with real files")]
fn an_interrupted_replacement_leaves_one_whole_index() {
    // The renames that were done, and the row that is read afterwards.
    let renames = [
        ("index.new", "index.ready"),
        ("index", "kept"),
        ("index.ready", "index"),
    ];
    for (done, expected) in [(0, "old"), (1, "old"), (2, "new"), (3, "new")] {
        let root = tempfile::tempdir().unwrap();
        let open = || RocksIndex::open_deferred(&root.path().join("index"), &Options::default()).unwrap();
        let put = |index: &dyn Index, row: &'static str| {
            let mut batch = Batch::default();
            batch.put("key", row);
            index.write(batch).and_then(|()| index.flush()).unwrap();
        };
        put(&open(), "old");
        put(
            &RocksIndex::open(&root.path().join("index.new"), &Options::default()).unwrap(),
            "new",
        );
        for (from, to) in &renames[..done] {
            storage::local::move_folder(&root.path().join(from), &root.path().join(to)).unwrap();
        }
        assert_eq!(open().get(b"key").unwrap().unwrap(), expected, "after {done} renames");
        assert_eq!(open().begin_replacement().unwrap().get(b"key").unwrap(), None);
        assert!(!root.path().join("index.new").try_exists().unwrap());
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test with real files")]
fn the_intact_tables_are_readable_without_the_manifest() {
    let root = tempfile::tempdir().unwrap();
    let (folder, scratch) = (root.path().join("index"), root.path().join("scratch"));
    let index = RocksIndex::open(&folder, &Options::default()).unwrap();
    for key in ["first", "second"] {
        let mut batch = Batch::default();
        batch.put(key, "row");
        index.write(batch).and_then(|()| index.flush()).unwrap();
    }
    drop(index);
    std::fs::remove_file(folder.join("CURRENT")).unwrap();
    let files = std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let oldest = tables.min().unwrap();
    let mut content = std::fs::read(&oldest).unwrap();
    content[3] ^= 1;
    std::fs::write(&oldest, &content).unwrap();

    let tables = link_intact_tables(&folder, &scratch).unwrap();
    assert_eq!(tables, Tables { intact: 1, corrupt: 1 });
    let intact = RocksIndex::open_read_only(&scratch, &Options::default()).unwrap();
    assert_eq!(intact.scan(b"a", b"z", 9).unwrap(), [("second".into(), "row".into())]);
    assert_eq!(std::fs::read(&oldest).unwrap(), content);
}
