//! Recovery from an exhausted quota.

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
