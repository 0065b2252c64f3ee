//! Cold store interface: immutable objects, for data that is rarely read.

use std::{io, ops::Range};

use bytes::Bytes;

use crate::{disk::Fut, error::ColdError};

/// The longest key, in bytes.
pub const KEY_LEN_MAX: usize = 512;

/// What a listing tells about an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectInfo {
    /// Its name.
    pub key: String,
    /// Its length in bytes, if the store lists lengths.
    pub len: Option<u64>,
    /// Whether it is in a storage class from which it must be restored before it can be read.
    pub is_archived: bool,
}

impl From<String> for ObjectInfo {
    /// An object of which only the name is known.
    fn from(key: String) -> Self {
        Self {
            key,
            len: None,
            is_archived: false,
        }
    }
}

/// A store of immutable objects. [`check_key`] defines the valid keys.
pub trait ColdStore: Send + Sync + 'static {
    /// Writes an object under an unused name. After success the object is durable. An incomplete object is never visible.
    ///
    /// # Errors
    /// [`ColdError::Exists`] if there is an object of this name. After any other error it is unknown whether the object was written.
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>>;

    /// Reads a range of an object. The result is shorter only at the end of the object, and empty beyond it.
    ///
    /// # Errors
    /// [`ColdError::NotFound`] if the object doesn't exist.
    fn get_range(&self, key: &str, range: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>>;

    /// Reads a whole range of an object, if that needs no waiting for a device or the network. `None` says nothing
    /// about the object.
    fn get_cached(&self, _key: &str, _range: Range<u64>) -> Option<Bytes> {
        None
    }

    /// Up to `limit` keys that begin with `prefix` (any text, not only whole folders) and are greater than `after`, sorted by bytes.
    ///
    /// # Errors
    /// Those of the store.
    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>>;

    /// As [`ColdStore::list`], with the length and storage class of each object. The default knows only the names.
    ///
    /// # Errors
    /// Those of the store.
    fn list_objects(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Fut<'_, Result<Vec<ObjectInfo>, ColdError>> {
        let keys = self.list(prefix, after, limit);
        Box::pin(async move { Ok(keys.await?.into_iter().map(ObjectInfo::from).collect()) })
    }

    /// As [`ColdStore::list`] without a prefix, but with the objects of other programs, whose names need not be valid
    /// keys. The caller can then skip ranges of them.
    ///
    /// # Errors
    /// Those of the store.
    fn list_unfiltered(&self, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        self.list("", after, limit)
    }

    /// Removes an object. A missing object isn't an error.
    ///
    /// # Errors
    /// Those of the store. It is then unknown whether the object still exists.
    fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>>;
}

/// Checks that every store accepts a key: 1 to [`KEY_LEN_MAX`] bytes, parts of 1 to 200 letters, digits and
/// `. _ = -` with `/` between them, no part beginning with a dot.
///
/// # Errors
/// [`io::ErrorKind::InvalidInput`] with the key and what is wrong with it.
pub fn check_key(key: &str) -> Result<(), ColdError> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"._=-".contains(&byte);
    let wrong = if key.len() > KEY_LEN_MAX {
        "it is too long"
    } else if key.split('/').any(str::is_empty) {
        "it has an empty path segment"
    } else if key.split('/').any(|part| part.starts_with('.')) {
        "a path segment starts with a dot"
    } else if key.split('/').any(|part| part.len() > 200) {
        "a path segment is too long"
    } else if !key.bytes().all(|byte| is_valid(byte) || byte == b'/') {
        "it contains an unsupported character"
    } else {
        return Ok(());
    };
    Err(ColdError::Io(io::Error::new(
        io::ErrorKind::InvalidInput,
        format!("invalid object key {key:?}: {wrong}"),
    )))
}
