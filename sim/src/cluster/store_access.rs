//! The access of one machine to the shared object store, which a fault can revoke.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use storage::{cold::ColdStore, disk::Fut, error::ColdError};

use crate::thread_bound::ThreadBound;

/// What the credentials of a machine permit, in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Permission {
    Nothing,
    Read,
    #[default]
    Write,
}

/// The credentials of a machine. Clones are the same credentials.
#[derive(Clone, Default)]
pub(crate) struct StoreAccess(Arc<ThreadBound<Permission>>);

impl StoreAccess {
    pub(crate) fn revoke(&self, only_writes: bool) {
        *self.0.borrow_mut() = if only_writes {
            Permission::Read
        } else {
            Permission::Nothing
        };
    }

    pub(super) fn restore(&self) {
        *self.0.borrow_mut() = Permission::Write;
    }

    /// The store as it responds to these credentials.
    pub(super) fn guard(&self, store: Arc<dyn ColdStore>) -> Arc<dyn ColdStore> {
        Arc::new(Guarded(self.clone(), store))
    }

    fn call<'a, T: Send + 'a>(&self, needed: Permission, call: impl FnOnce() -> Call<'a, T>) -> Call<'a, T> {
        let granted = *self.0.borrow_mut();
        if granted >= needed {
            return call();
        }
        Box::pin(async { Err(ColdError::Io(std::io::ErrorKind::PermissionDenied.into())) })
    }
}

type Call<'a, T> = Fut<'a, Result<T, ColdError>>;

struct Guarded(StoreAccess, Arc<dyn ColdStore>);

impl ColdStore for Guarded {
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Call<'_, ()> {
        self.0.call(Permission::Write, || self.1.put_if_absent(key, pieces))
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Call<'_, Bytes> {
        self.0.call(Permission::Read, || self.1.get_range(key, range))
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Call<'_, Vec<String>> {
        self.0.call(Permission::Read, || self.1.list(prefix, after, limit))
    }

    fn delete(&self, key: &str) -> Call<'_, ()> {
        self.0.call(Permission::Write, || self.1.delete(key))
    }
}
