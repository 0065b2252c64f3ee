//! Implementation of the trait [`Disk`] for the simulated disk: operations that take time and may fail.

use std::{io, sync::Arc};

use bytes::Bytes;
use net::rt;
use rand::RngExt;
use storage::disk::{Disk, File, FileIdentity, Fut};

use super::{
    Shared, State,
    store::{Change, Store, folder_of},
};

/// The disk as one incarnation of the node uses it.
#[derive(Clone)]
pub(super) struct Mounted {
    pub(super) shared: Arc<Shared>,
    pub(super) incarnation: u64,
}

/// An open file.
pub(super) struct FileHandle {
    mounted: Mounted,
    pub(super) inode: u64,
    pub(super) path: String,
}

#[derive(Clone, Copy)]
pub(super) enum OperationKind {
    Read(usize),
    Write(usize),
    Name,
    Sync,
}

impl Mounted {
    /// Reads or changes the disk, unless this incarnation has ended or the disk is gone.
    fn now<T>(&self, act: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.shared.lock();
        if state.incarnation != self.incarnation {
            return Err(io::Error::new(
                io::ErrorKind::NotConnected,
                "this handle is of an earlier incarnation",
            ));
        }
        if state.faults.gone {
            return Err(io::Error::other("the disk is gone"));
        }
        act(&mut state)
    }

    /// Waits while the disk is frozen.
    async fn wait_thawed(&self) -> io::Result<()> {
        loop {
            let thawed = self.shared.thawed.notified();
            let mut thawed = std::pin::pin!(thawed);
            // Registered before the check, so that a thaw between the two is not missed.
            thawed.as_mut().enable();
            if !self.now(|state| Ok(state.frozen))? {
                return Ok(());
            }
            thawed.await;
        }
    }

    /// Begins an operation: waits while the disk is frozen, does its first part, and takes its time.
    async fn begin<T>(&self, kind: OperationKind, act: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        self.wait_thawed().await?;
        let (result, time, hangs) = self.now(|state| {
            let time = state.sample_duration(kind);
            Ok((act(state), time, state.hangs()))
        })?;
        if hangs {
            self.shared.thawed.notify_waiters();
        }
        if !time.is_zero() {
            rt::sleep(time).await;
        }
        if hangs {
            self.wait_thawed().await?;
        }
        result
    }

    /// An operation that takes effect at once, at the beginning or the end of its time: after a crash, its caller can't
    /// know whether it did.
    async fn perform<T>(&self, kind: OperationKind, act: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut act = Some(act);
        let early = self
            .begin(kind, |state| {
                let early = if state.rng.random() { act.take() } else { None };
                early.map(|act| act(state)).transpose()
            })
            .await?;
        match (early, act) {
            (Some(done), _) => self.now(|_| Ok(done)),
            (None, Some(act)) => self.now(act),
            (None, None) => unreachable!("an act that was taken has been done"),
        }
    }

    /// An operation on the names of files.
    fn on_names<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Store) -> io::Result<T> + Send + 'static,
    ) -> Fut<'_, io::Result<T>> {
        Box::pin(self.perform(OperationKind::Name, |state| act(&mut state.store)))
    }

    /// Creates or opens a file.
    fn open_with(
        &self,
        path: &str,
        open: fn(&mut Store, &str) -> io::Result<u64>,
    ) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let (mounted, path) = (self.clone(), path.to_owned());
        Box::pin(async move {
            check_path(&path)?;
            let open = |state: &mut State| open(&mut state.store, &path);
            let inode = mounted.perform(OperationKind::Name, open).await?;
            let file: Arc<dyn File> = Arc::new(FileHandle { mounted, inode, path });
            Ok(file)
        })
    }
}

impl Disk for Mounted {
    fn create(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        self.open_with(path, Store::create)
    }

    fn open(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        self.open_with(path, Store::open)
    }

    fn list(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        let folder = folder.to_owned();
        self.on_names(move |store| {
            let inside = store.names.keys().filter(|path| folder_of(path) == folder);
            let name = |path: &String| path[folder.len()..].trim_start_matches('/').to_owned();
            Ok(inside.map(name).collect())
        })
    }

    fn entries(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        let folder = folder.to_owned();
        self.on_names(move |store| Ok(storage::disk::entries_among(store.names.keys(), &folder)))
    }

    fn rename(&self, from: &str, to: &str) -> Fut<'_, io::Result<()>> {
        let (from, to) = (from.to_owned(), to.to_owned());
        Box::pin(async move {
            check_path(&from).and(check_path(&to))?;
            self.on_names(move |store| store.rename(&from, &to)).await
        })
    }

    fn remove(&self, path: &str) -> Fut<'_, io::Result<()>> {
        let path = path.to_owned();
        Box::pin(async move {
            check_path(&path)?;
            self.on_names(move |store| store.remove(&path)).await
        })
    }

    fn sync_dir(&self, folder: &str) -> Fut<'_, io::Result<()>> {
        let folder = folder.to_owned();
        Box::pin(async move {
            // What happens during the sync is not covered by it.
            let upto = self.begin(OperationKind::Sync, |state| Ok(state.store.next)).await?;
            self.now(|state| state.sync_dir(&folder, upto))
        })
    }

    fn space(&self) -> Fut<'_, io::Result<Option<storage::disk::Space>>> {
        // The operating system knows it without the device.
        Box::pin(async { self.now(|state| Ok(Some(state.store.space()))) })
    }
}

impl File for FileHandle {
    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            let len = pieces.iter().map(Bytes::len).sum();
            // A part takes effect at the beginning and the rest at the end, so readers see, and a crash leaves, a
            // partial write.
            let (write, late_offset, late, failed) = self
                .mounted
                .begin(OperationKind::Write(len), |state| {
                    state.remap(self.inode, &(offset..offset + len as u64))?;
                    let failed = state.sample(state.faults.fail_write_chance);
                    if failed {
                        let line = format_args!("disk write to {} at {offset} fails", self.path);
                        state.events.record(offset, line);
                    }
                    let cut = if failed || state.rng.random() {
                        state.rng.random_range(0..=len)
                    } else {
                        0
                    };
                    let (early, late) = split_at(pieces, cut);
                    let write = state.store.place();
                    state.write(self, write, offset, early)?;
                    Ok((write, offset + cut as u64, late, failed))
                })
                .await?;
            if failed {
                return Err(io::Error::other("the disk could not write"));
            }
            self.mounted.now(|state| state.write(self, write, late_offset, late))
        })
    }

    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>> {
        Box::pin(async move {
            let range = offset..offset.saturating_add(len as u64);
            let read = |state: &mut State| state.read(self.inode, &self.path, range);
            self.mounted.perform(OperationKind::Read(len), read).await
        })
    }

    fn read_cached(&self, offset: u64, len: usize) -> Option<Bytes> {
        let read = self.mounted.now(|state| {
            // Most reads miss, because the path through the device has far more cases.
            if state.frozen || !state.rng.random_ratio(1, 4) {
                return Ok(None);
            }
            let range = offset..offset.saturating_add(len as u64);
            state.read(self.inode, &self.path, range).map(Some)
        });
        read.ok().flatten().filter(|bytes| bytes.len() == len)
    }

    fn sync(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            // What is written during the sync is not covered by it.
            let next = |state: &mut State| Ok(state.store.next);
            let upto = self.mounted.begin(OperationKind::Sync, next).await?;
            self.mounted.now(|state| state.sync(self.inode, &self.path, upto))
        })
    }

    fn identity(&self) -> Fut<'_, io::Result<Option<FileIdentity>>> {
        let identity = self.mounted.now(|state| {
            let (stored, mount) = (
                format!("{} {}", self.inode, state.store.unpacked),
                format!("{:x}", state.mount),
            );
            let mount = Some(mount);
            Ok(Some(FileIdentity { stored, mount }))
        });
        Box::pin(std::future::ready(identity))
    }

    fn len(&self) -> Fut<'_, io::Result<u64>> {
        Box::pin(async move {
            let len = |state: &mut State| state.store.inode(self.inode).map(|file| file.cached.len());
            self.mounted.perform(OperationKind::Read(0), len).await
        })
    }

    fn set_len(&self, len: u64) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            self.mounted
                .perform(OperationKind::Write(0), |state| {
                    // Some file systems reserve space here; others fail later, at the write.
                    if !state.store.has_room(self.inode, len)? && state.rng.random() {
                        state
                            .events
                            .record(len, format_args!("disk full, {} stays short of {len} bytes", self.path));
                        return Err(io::Error::new(io::ErrorKind::StorageFull, "no space left on the disk"));
                    }
                    state.store.change_file(self.inode, Change::SetLen(len))
                })
                .await
        })
    }
}

impl Drop for FileHandle {
    fn drop(&mut self) {
        let mut state = self.mounted.shared.lock();
        if state.incarnation != self.mounted.incarnation {
            return;
        }
        if let Ok(inode) = state.store.inode(self.inode) {
            inode.open = inode.open.saturating_sub(1);
            if inode.open == 0 {
                state.store.remove_unreferenced();
            }
        }
    }
}

/// Splits pieces after so many bytes.
fn split_at(pieces: Vec<Bytes>, mut at: usize) -> (Vec<Bytes>, Vec<Bytes>) {
    let (mut before, mut after) = (Vec::new(), Vec::new());
    for mut piece in pieces {
        let head = piece.split_to(at.min(piece.len()));
        at -= head.len();
        if !head.is_empty() {
            before.push(head);
        }
        if !piece.is_empty() {
            after.push(piece);
        }
    }
    (before, after)
}

fn check_path(path: &str) -> io::Result<()> {
    if path.split('/').any(|part| matches!(part, "" | "." | "..")) {
        let message = format!("{path:?} is no path of a file");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    Ok(())
}
