//! The access of one machine to the shared object store, which a fault can revoke.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use node::objects::named;
use storage::cold::{ColdStore, ObjectInfo};
use storage::disk::Fut;
use storage::error::ColdError;

use crate::thread_bound::ThreadBound;

/// The kinds of requests that the store rejects.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "a policy may deny any combination")]
pub(crate) struct Denied {
    pub(crate) puts: bool,
    pub(crate) gets: bool,
    pub(crate) lists: bool,
    pub(crate) deletes: bool,
}

/// What the store has done for a machine.
#[derive(Clone, Debug, Default)]
pub(crate) struct Requests {
    /// Uploads and deletions of backup files that have succeeded.
    pub(crate) backup_changes: u64,
    /// The same of objects with stream data.
    pub(crate) object_changes: u64,
    /// The uploads among these.
    pub(crate) object_uploads: u64,
    /// Listings that have succeeded.
    pub(crate) listings: u64,
    /// The objects that it was not allowed to delete, since it was last allowed to delete any.
    pub(crate) denied_deletions: BTreeSet<String>,
}

/// The credentials of a machine. Clones are the same credentials.
#[derive(Clone, Default)]
pub(crate) struct StoreAccess {
    denied: Arc<ThreadBound<Denied>>,
    requests: Arc<ThreadBound<Requests>>,
}

impl StoreAccess {
    pub(crate) fn revoke(&self, only_writes: bool) {
        self.deny(Denied {
            puts: true,
            gets: !only_writes,
            lists: !only_writes,
            deletes: true,
        });
    }

    pub(crate) fn deny(&self, denied: Denied) {
        *self.denied.borrow_mut() = denied;
    }

    pub(crate) fn restore(&self) {
        self.deny(Denied::default());
    }

    pub(crate) fn requests(&self) -> Requests {
        self.requests.borrow_mut().clone()
    }

    /// The store as it responds to these credentials.
    pub(super) fn guard(&self, store: Arc<dyn ColdStore>) -> Arc<dyn ColdStore> {
        Arc::new(Guarded(self.clone(), store))
    }

    fn call<'a, T: Send + 'a>(&self, is_denied: fn(Denied) -> bool, call: impl FnOnce() -> Call<'a, T>) -> Call<'a, T> {
        if !is_denied(self.denied()) {
            return call();
        }
        Box::pin(async { Err(ColdError::Io(std::io::ErrorKind::PermissionDenied.into())) })
    }

    /// Counts a request that succeeds. A retry that finds its own upload has succeeded too.
    fn counted<'a, T: Send + 'a>(
        &'a self,
        call: Call<'a, T>,
        count: impl FnOnce(&mut Requests) + Send + 'a,
    ) -> Call<'a, T> {
        Box::pin(async move {
            let result = call.await;
            if matches!(result, Ok(_) | Err(ColdError::Exists)) {
                count(&mut self.requests.borrow_mut());
            }
            result
        })
    }

    fn changed<'a>(&'a self, key: &str, is_upload: bool, call: Call<'a, ()>) -> Call<'a, ()> {
        let (is_object, is_backup) = (named(key).is_some(), key.contains("/record/"));
        self.counted(call, move |requests| {
            requests.object_changes += u64::from(is_object);
            requests.object_uploads += u64::from(is_object && is_upload);
            requests.backup_changes += u64::from(is_backup);
        })
    }

    fn listed<'a, T: Send + 'a>(&'a self, call: impl FnOnce() -> Call<'a, T>) -> Call<'a, T> {
        self.call(|it| it.lists, || self.counted(call(), |it| it.listings += 1))
    }

    pub(crate) fn denied(&self) -> Denied {
        *self.denied.borrow_mut()
    }
}

type Call<'a, T> = Fut<'a, Result<T, ColdError>>;

struct Guarded(StoreAccess, Arc<dyn ColdStore>);

impl ColdStore for Guarded {
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Call<'_, ()> {
        let put = || self.0.changed(key, true, self.1.put_if_absent(key, pieces));
        self.0.call(|it| it.puts, put)
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Call<'_, Bytes> {
        self.0.call(|it| it.gets, || self.1.get_range(key, range))
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Call<'_, Vec<String>> {
        self.0.listed(|| self.1.list(prefix, after, limit))
    }

    fn list_objects(&self, prefix: &str, after: Option<&str>, limit: usize) -> Call<'_, Vec<ObjectInfo>> {
        self.0.listed(|| self.1.list_objects(prefix, after, limit))
    }

    fn delete(&self, key: &str) -> Call<'_, ()> {
        let is_denied = self.0.denied.borrow_mut().deletes;
        if named(key).is_some() {
            let keys = &mut self.0.requests.borrow_mut().denied_deletions;
            match is_denied {
                true => drop(keys.insert(key.to_owned())),
                false => keys.clear(),
            }
        }
        self.0
            .call(|it| it.deletes, || self.0.changed(key, false, self.1.delete(key)))
    }
}
