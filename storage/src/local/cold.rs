//! Cold store in a folder: each object is a file.
//!
//! An object is written to `tmp/`, synced, and then linked to its name. The link fails if the name exists, also for concurrent
//! writers, and a crash leaves no incomplete object. The suffix of the files (`@1`) is the version of this layout. It can't be part
//! of a key, so that the object `a` and the folder of `a/b` have different names.
#![expect(clippy::disallowed_methods, reason = "the implementation that the lint points to")]

use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions},
    io::{self, Write},
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;

use crate::{
    cold::{ColdStore, ObjectInfo, check_key},
    disk::Fut,
    error::{ColdError, is_media_error, media_error},
    local::{
        folders::{create_durably, entries},
        read::{open_cached, read_cached, read_up_to},
    },
};

/// The suffix of an object's file name.
const SUFFIX: &str = "@1";

/// A [`ColdStore`] in a folder of this machine. Its calls block the thread that polls them. Only one process may use it, which the
/// lock of the data directory ensures.
#[derive(Debug)]
pub struct LocalColdStore {
    objects: PathBuf,
    tmp: PathBuf,
    next_tmp: AtomicU64,
    /// Folders whose names are durable, so that each is synced only once.
    durable: Mutex<BTreeSet<PathBuf>>,
}

impl LocalColdStore {
    /// Whether a folder was ever used as a store.
    #[must_use]
    pub fn exists(folder: &Path) -> bool {
        folder.is_dir()
    }

    /// Opens the store in a folder for reading, if there is one. Changes nothing.
    pub fn open_existing(root: impl Into<PathBuf>) -> Option<LocalColdStore> {
        let root = root.into();
        Self::exists(&root).then(|| LocalColdStore {
            objects: root.join("objects"),
            tmp: root.join("tmp"),
            next_tmp: AtomicU64::new(0),
            durable: Mutex::default(),
        })
    }

    /// Opens the store in a folder, which is created if it doesn't exist, and removes incomplete objects.
    ///
    /// # Errors
    /// Those of the file system, with the path.
    pub fn open(root: impl Into<PathBuf>) -> io::Result<LocalColdStore> {
        let root = root.into();
        let (objects, tmp) = (root.join("objects"), root.join("tmp"));
        for folder in [&objects, &tmp] {
            create_durably(folder).map_err(|error| at(folder, error))?;
        }
        for left in read_folder(&tmp)? {
            remove_file(&tmp.join(left))?;
        }
        Ok(LocalColdStore {
            objects,
            tmp,
            next_tmp: AtomicU64::new(0),
            durable: Mutex::default(),
        })
    }

    fn path(&self, key: &str) -> Result<PathBuf, ColdError> {
        check_key(key)?;
        Ok(self.objects.join(format!("{key}{SUFFIX}")))
    }

    /// Makes the names in a folder durable, and the names of the folder and those above it. Each of these is synced once, also if
    /// this call hasn't created it: a concurrent writer may not have synced it yet.
    fn sync_names(&self, folder: &Path) -> io::Result<()> {
        sync_folder(folder)?;
        let above = folder.ancestors().take_while(|above| *above != self.objects);
        for named in above {
            let durable = || self.durable.lock().unwrap_or_else(PoisonError::into_inner);
            if !durable().contains(named) {
                sync_folder(named.parent().unwrap_or(&self.objects))?;
                durable().insert(named.to_path_buf());
            }
        }
        Ok(())
    }
}

impl ColdStore for LocalColdStore {
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        let path = self.path(key);
        Box::pin(async move {
            let path = path?;
            let folder = path.parent().unwrap_or(&self.objects);
            fs::create_dir_all(folder).map_err(|error| at(folder, error))?;
            let tmp = self.tmp.join(self.next_tmp.fetch_add(1, Ordering::Relaxed).to_string());
            let stored = write_synced(&tmp, &pieces).and_then(|()| fs::hard_link(&tmp, &path));
            // After a crash here, the next start removes the file.
            let cleaned = remove_file(&tmp);
            let exists = stored
                .as_ref()
                .is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists);
            if !exists {
                stored.map_err(|error| at(&path, error))?;
                cleaned?;
            }
            // Also if the object exists: a concurrent writer may not have synced its name yet, and callers rely on `Exists`.
            self.sync_names(folder)?;
            if exists { Err(ColdError::Exists) } else { Ok(()) }
        })
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        let path = self.path(key);
        Box::pin(async move {
            let path = path?;
            let read = || {
                let file = File::open(&path)?;
                let end = range.end.min(file.metadata()?.len());
                let len = usize::try_from(end.saturating_sub(range.start)).map_err(io::Error::other)?;
                read_up_to(&file, range.start, len)
            };
            read().map_err(|error: io::Error| match is_missing(&error) {
                true => ColdError::NotFound,
                false => at(&path, error).into(),
            })
        })
    }

    fn get_cached(&self, key: &str, range: Range<u64>) -> Option<Bytes> {
        let file = open_cached(&self.path(key).ok()?)?;
        let len = usize::try_from(range.end.checked_sub(range.start)?).ok()?;
        read_cached(&file, range.start, len)
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
        Box::pin(async move {
            // The lowest `limit` keys so far, so that memory doesn't depend on the size of the store.
            let mut page: BTreeSet<String> = BTreeSet::new();
            let mut folders = vec![String::new()];
            while let Some(folder) = folders.pop() {
                for name in read_folder(&self.objects.join(&folder))? {
                    let path = format!("{folder}{name}");
                    let Some(key) = path.strip_suffix(SUFFIX) else {
                        let inside = format!("{path}/");
                        if inside.starts_with(&prefix) || prefix.starts_with(&inside) {
                            folders.push(inside);
                        }
                        continue;
                    };
                    if key.starts_with(&prefix) && after.as_deref().is_none_or(|after| key > after) {
                        page.insert(key.to_owned());
                        if page.len() > limit {
                            page.pop_last();
                        }
                    }
                }
            }
            Ok(page.into_iter().collect())
        })
    }

    fn list_objects(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Fut<'_, Result<Vec<ObjectInfo>, ColdError>> {
        let keys = self.list(prefix, after, limit);
        let info = |key: String| {
            // A file that was deleted meanwhile stays in the page: a short page would end the listing.
            let metadata = self.path(&key).ok().and_then(|path| fs::metadata(path).ok());
            ObjectInfo {
                len: metadata.map(|metadata| metadata.len()),
                ..key.into()
            }
        };
        Box::pin(async move { Ok(keys.await?.into_iter().map(info).collect()) })
    }

    fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>> {
        let path = self.path(key);
        Box::pin(async move {
            let path = path?;
            match remove_file(&path) {
                // The folder remains, because a concurrent writer may be about to use it.
                Ok(()) => Ok(sync_folder(path.parent().unwrap_or(&self.objects))?),
                Err(error) if is_missing(&error) => Ok(()),
                Err(error) => Err(error.into()),
            }
        })
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

fn write_synced(path: &Path, pieces: &[Bytes]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).open(path)?;
    for piece in pieces {
        file.write_all(piece)?;
    }
    file.sync_all()
}

fn remove_file(path: &Path) -> io::Result<()> {
    fs::remove_file(path).map_err(|error| at(path, error))
}

fn read_folder(folder: &Path) -> io::Result<Vec<String>> {
    let entries = entries(folder).map_err(|error| at(folder, error))?;
    // The names of this program are valid UTF-8.
    let names = entries
        .into_iter()
        .filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.collect())
}

fn sync_folder(folder: &Path) -> io::Result<()> {
    let synced = File::open(folder).and_then(|file| file.sync_all());
    synced.map_err(|error| at(folder, error))
}

/// Adds the path to an error. A bad sector stays recognisable, although the error loses its `errno`.
fn at(path: &Path, error: io::Error) -> io::Error {
    let message = format!("{}: {error}", path.display());
    match is_media_error(&error) {
        true => media_error(message),
        false => io::Error::new(error.kind(), message),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        cell::RefCell,
        sync::{Arc, Barrier},
    };

    use futures_util::FutureExt;

    use super::*;
    use crate::contract;

    fn put(cold: &LocalColdStore, key: &str, bytes: Vec<u8>) -> Result<(), ColdError> {
        cold.put_if_absent(key, vec![bytes.into()]).now_or_never().unwrap()
    }

    #[tokio::test]
    async fn the_local_cold_store_fulfils_the_contract() {
        let folders = RefCell::new(Vec::new());
        contract::cold::all(&|| {
            let folder = tempfile::tempdir().unwrap();
            let cold = LocalColdStore::open(folder.path().join("deep/cold")).unwrap();
            folders.borrow_mut().push(folder);
            Arc::new(cold)
        })
        .await;
    }

    #[test]
    fn one_of_several_concurrent_puts_succeeds() {
        let folder = tempfile::tempdir().unwrap();
        let cold = LocalColdStore::open(folder.path()).unwrap();
        for round in 0..20 {
            let start = Barrier::new(4);
            let winners: usize = std::thread::scope(|scope| {
                let racers: Vec<_> = (0..4)
                    .map(|racer: u8| {
                        let (cold, start) = (&cold, &start);
                        scope.spawn(move || {
                            start.wait();
                            put(cold, &format!("race/{round}"), vec![racer; 3000]).is_ok()
                        })
                    })
                    .collect();
                racers.into_iter().map(|racer| usize::from(racer.join().unwrap())).sum()
            });
            assert_eq!(winners, 1);
            let object = cold.get_range(&format!("race/{round}"), 0..5000).now_or_never();
            let object = object.unwrap().unwrap();
            assert!(
                object.len() == 3000 && object.iter().all(|byte| *byte == object[0]),
                "the object has the bytes of one writer"
            );
        }
    }

    #[test]
    fn reopening_keeps_objects_and_removes_incomplete_ones() {
        let folder = tempfile::tempdir().unwrap();
        let cold = LocalColdStore::open(folder.path()).unwrap();
        put(&cold, "a/b", b"stays".to_vec()).unwrap();
        drop(cold);
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .open(folder.path().join("tmp/7"))
            .unwrap();
        let cold = LocalColdStore::open(folder.path()).unwrap();
        assert_eq!(cold.get_range("a/b", 0..9).now_or_never().unwrap().unwrap(), "stays");
        assert_eq!(read_folder(&cold.tmp).unwrap(), Vec::<String>::new());
    }
}
