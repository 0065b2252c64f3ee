//! Disk that loses power, for the tests of the journal.
//!
//! Everything runs on one thread with random numbers from one seed, so a failing case can be reproduced by its input.

pub(crate) mod driven;

use std::{
    collections::BTreeMap,
    future::pending,
    io,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use storage::disk::{Disk, File, Fut};

/// A disk that loses power. Clones share it.
#[derive(Clone)]
pub(crate) struct CrashDisk(Arc<Mutex<DiskState>>);

struct DiskState {
    random: u64,
    inodes: Vec<Inode>,
    /// The names as a process sees them, and as a power loss would leave them.
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    /// Changes of names since the last sync of the folder (the tests use one).
    name_ops: Vec<NameOp>,
    /// How many operations remain until the power loss.
    fuse: Option<u64>,
    /// How many syncs remain until one fails.
    syncs: Option<u64>,
    /// The number of operations so far.
    operations: u64,
    bytes_read: u64,
    /// The file and the byte that can't be read.
    unreadable: Option<(usize, u64)>,
    /// The file and the byte that the next read of it gets wrong.
    misread: Option<(usize, u64)>,
}

#[derive(Default, Clone)]
struct Inode {
    cached: Vec<u8>,
    durable: Vec<u8>,
    dirty: Vec<Dirty>,
}

#[derive(Clone)]
enum Dirty {
    Write(u64, Vec<u8>),
    Len(u64),
}

#[derive(Clone)]
enum NameOp {
    Link(String, usize),
    Unlink(String),
}

impl CrashDisk {
    pub(crate) fn new(seed: u64) -> CrashDisk {
        CrashDisk(Arc::new(Mutex::new(DiskState {
            random: seed | 1,
            inodes: Vec::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            name_ops: Vec::new(),
            fuse: None,
            syncs: None,
            operations: 0,
            bytes_read: 0,
            unreadable: None,
            misread: None,
        })))
    }

    pub(crate) fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.clone())
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().unwrap()
    }

    /// Cuts the power during the operation after the next `operations`. From then on no operation returns.
    pub(crate) fn cut_power_after(&self, operations: u64) {
        self.state().fuse = Some(operations);
    }

    /// The sync after the next `syncs` fails as on Linux, which marks the unsynced pages as clean.
    pub(crate) fn fail_sync(&self, syncs: u64) {
        self.state().syncs = Some(syncs);
    }

    /// Makes reads fail that include this byte of a file.
    pub(crate) fn lose_byte(&self, path: &str, offset: u64) {
        let mut state = self.state();
        state.unreadable = Some((state.names[path], offset));
    }

    /// Inverts this byte of a file in the next read that includes it, but not on the medium.
    pub(crate) fn misread_once(&self, path: &str, offset: u64) {
        let mut state = self.state();
        state.misread = Some((state.names[path], offset));
    }

    pub(crate) fn bytes_read(&self) -> u64 {
        self.state().bytes_read
    }

    pub(crate) fn operations(&self) -> u64 {
        self.state().operations
    }

    /// Cuts the power, and restores it.
    pub(crate) fn power_cut(&self) {
        let mut state = self.state();
        let state = &mut *state;
        // Some power losses lose almost everything, others almost nothing.
        let keep = [0, 10, 50, 90, 100][state.random(5) as usize];
        for inode in 0..state.inodes.len() {
            state.settle(inode, keep);
            let inode = &mut state.inodes[inode];
            inode.cached = inode.durable.clone();
        }
        for op in std::mem::take(&mut state.name_ops) {
            if state.random(100) < keep {
                match op {
                    NameOp::Link(name, inode) => drop(state.durable_names.insert(name, inode)),
                    NameOp::Unlink(name) => drop(state.durable_names.remove(&name)),
                }
            }
        }
        state.names = state.durable_names.clone();
        state.fuse = None;
        state.syncs = None;
    }

    /// The process crashes, but not the machine.
    pub(crate) fn restart(&self) {
        let mut state = self.state();
        state.fuse = None;
        state.syncs = None;
    }

    /// Changes bytes on the medium.
    pub(crate) fn with_bytes<T>(&self, path: &str, change: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let mut state = self.state();
        let inode = state.names[path];
        let inode = &mut state.inodes[inode];
        let result = change(&mut inode.cached);
        inode.durable = inode.cached.clone();
        inode.dirty.clear();
        result
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.state().names.keys().cloned().collect()
    }

    /// Removes a file, as if it was never written.
    pub(crate) fn lose(&self, path: &str) {
        let mut state = self.state();
        state.names.remove(path);
        state.durable_names.remove(path);
    }
}

impl DiskState {
    /// A random number below `below`.
    fn random(&mut self, below: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 11) % below
    }

    /// Writes about `keep` percent of the unsynced data to the medium, in random pieces.
    fn settle(&mut self, inode: usize, keep: u64) {
        for dirty in std::mem::take(&mut self.inodes[inode].dirty) {
            match dirty {
                Dirty::Len(len) if self.random(100) < keep => self.inodes[inode].durable.resize(len as usize, 0),
                Dirty::Len(_) => {}
                Dirty::Write(offset, bytes) => {
                    let mut from = 0;
                    while from < bytes.len() {
                        let most = (bytes.len() - from) as u64;
                        let to = from + 1 + self.random(most) as usize;
                        if self.random(100) < keep {
                            put(&mut self.inodes[inode].durable, offset + from as u64, &bytes[from..to]);
                        }
                        from = to;
                    }
                }
            }
        }
    }

    /// Counts an operation. Returns whether the power fails during it.
    fn count_operation(&mut self) -> bool {
        self.operations += 1;
        match &mut self.fuse {
            Some(0) => true,
            Some(left) => {
                *left -= 1;
                *left == 0
            }
            None => false,
        }
    }
}

fn put(file: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    let end = offset as usize + bytes.len();
    if file.len() < end {
        file.resize(end, 0);
    }
    file[offset as usize..end].copy_from_slice(bytes);
}

/// Runs an operation under the lock. It never returns if the power fails.
fn operate<'a, T: Send + 'a>(
    state: &'a Mutex<DiskState>,
    operation: impl FnOnce(&mut DiskState) -> io::Result<T> + Send + 'a,
) -> Fut<'a, io::Result<T>> {
    Box::pin(async move {
        let result = {
            let mut state = state.lock().unwrap();
            let already_off = state.fuse == Some(0);
            let off = state.count_operation();
            let result = if already_off { None } else { Some(operation(&mut state)) };
            if off { None } else { result }
        };
        match result {
            Some(result) => result,
            None => pending().await,
        }
    })
}

impl Disk for CrashDisk {
    fn create(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let path = path.to_string();
        operate(&self.0, move |state| {
            if state.names.contains_key(&path) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            let inode = state.inodes.len();
            state.inodes.push(Inode::default());
            state.names.insert(path.clone(), inode);
            state.name_ops.push(NameOp::Link(path, inode));
            Ok(Arc::new(Open {
                disk: self.clone(),
                inode,
            }) as Arc<dyn File>)
        })
    }

    fn open(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let path = path.to_string();
        operate(&self.0, move |state| match state.names.get(&path) {
            Some(&inode) => Ok(Arc::new(Open {
                disk: self.clone(),
                inode,
            }) as Arc<dyn File>),
            None => Err(io::ErrorKind::NotFound.into()),
        })
    }

    fn list(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        let folder = folder.to_string();
        operate(&self.0, move |state| {
            let direct = |path: &String| {
                let name = if folder.is_empty() {
                    path
                } else {
                    path.strip_prefix(&folder)?.strip_prefix('/')?
                };
                (!name.contains('/')).then(|| name.to_string())
            };
            Ok(state.names.keys().filter_map(direct).collect())
        })
    }

    fn entries(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        let folder = folder.to_string();
        operate(&self.0, move |state| {
            Ok(storage::disk::entries_among(state.names.keys(), &folder))
        })
    }

    fn rename(&self, from: &str, to: &str) -> Fut<'_, io::Result<()>> {
        let (from, to) = (from.to_string(), to.to_string());
        operate(&self.0, move |state| {
            let inode = state.names.remove(&from).ok_or(io::ErrorKind::NotFound)?;
            state.names.insert(to.clone(), inode);
            // In this order, so that the file has a name if only the first change is durable.
            state.name_ops.push(NameOp::Link(to, inode));
            state.name_ops.push(NameOp::Unlink(from));
            Ok(())
        })
    }

    fn remove(&self, path: &str) -> Fut<'_, io::Result<()>> {
        let path = path.to_string();
        operate(&self.0, move |state| {
            state.names.remove(&path).ok_or(io::ErrorKind::NotFound)?;
            state.name_ops.push(NameOp::Unlink(path));
            Ok(())
        })
    }

    fn sync_dir(&self, _folder: &str) -> Fut<'_, io::Result<()>> {
        operate(&self.0, move |state| {
            if state.fuse != Some(0) {
                state.durable_names = state.names.clone();
                state.name_ops.clear();
            }
            Ok(())
        })
    }
}

struct Open {
    disk: CrashDisk,
    inode: usize,
}

impl File for Open {
    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>> {
        operate(&self.disk.0, move |state| {
            let bytes = pieces.concat();
            let inode = &mut state.inodes[self.inode];
            put(&mut inode.cached, offset, &bytes);
            inode.dirty.push(Dirty::Write(offset, bytes));
            Ok(())
        })
    }

    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>> {
        operate(&self.disk.0, move |state| {
            let is_read = |(inode, byte)| inode == self.inode && (offset..offset + len as u64).contains(&byte);
            if state.unreadable.is_some_and(is_read) {
                return Err(io::Error::other("a bad sector"));
            }
            let cached = &state.inodes[self.inode].cached;
            let from = cached.len().min(offset as usize);
            let mut bytes = cached[from..cached.len().min(from + len)].to_vec();
            if let Some((_, byte)) = state.misread.take_if(|at| is_read(*at)) {
                bytes[(byte - offset) as usize] ^= 0xff;
            }
            state.bytes_read += bytes.len() as u64;
            Ok(bytes.into())
        })
    }

    fn sync(&self) -> Fut<'_, io::Result<()>> {
        operate(&self.disk.0, move |state| {
            if state.fuse == Some(0) {
                // The power fails during the sync.
                let keep = state.random(101);
                state.settle(self.inode, keep);
                return Ok(());
            }
            match &mut state.syncs {
                Some(0) => {
                    let keep = state.random(101);
                    state.settle(self.inode, keep);
                    // The failure is temporary or permanent.
                    if state.random(2) == 0 {
                        state.syncs = None;
                    }
                    return Err(io::Error::other("the medium is failing"));
                }
                Some(left) => *left -= 1,
                None => {}
            }
            let inode = &mut state.inodes[self.inode];
            for dirty in std::mem::take(&mut inode.dirty) {
                match dirty {
                    Dirty::Write(offset, bytes) => put(&mut inode.durable, offset, &bytes),
                    Dirty::Len(len) => inode.durable.resize(len as usize, 0),
                }
            }
            Ok(())
        })
    }

    fn len(&self) -> Fut<'_, io::Result<u64>> {
        operate(&self.disk.0, move |state| {
            Ok(state.inodes[self.inode].cached.len() as u64)
        })
    }

    fn set_len(&self, len: u64) -> Fut<'_, io::Result<()>> {
        operate(&self.disk.0, move |state| {
            let inode = &mut state.inodes[self.inode];
            inode.cached.resize(len as usize, 0);
            inode.dirty.push(Dirty::Len(len));
            Ok(())
        })
    }
}
