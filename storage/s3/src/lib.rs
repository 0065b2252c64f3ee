//! Cold store in a bucket of S3, or of a compatible store, by the official SDK.
//!
//! Objects are never overwritten, because each put is conditional by `If-None-Match: *`. A store that ignores the condition would
//! lose data silently, so [`S3ColdStore::probe`] refuses it.
//!
//! The SDK repeats a request whose response was lost. The repetition of a successful put finds its own object, and the caller gets
//! [`ColdError::Exists`]. Since no other client uses the same names, the caller can then read the object and compare it.
//!
//! Timer, clock and HTTP client are part of the SDK's configuration, which [`S3ColdStore::with_config`] takes: a simulation
//! replaces them.

mod body;
mod client;
mod error;
mod first_put_probe;
mod options;
mod probe;
mod put;
mod range;

use std::{fmt, io, ops::Range, pin::pin, time::Duration};

pub use aws_sdk_s3;
use aws_sdk_s3::{
    Client,
    config::{self, AsyncSleep, SharedAsyncSleep},
    error::ProvideErrorMetadata,
    primitives::ByteStream,
    types::ObjectStorageClass,
};
use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, select};
use storage::{
    cold::{ColdStore, KEY_LEN_MAX, ObjectInfo, check_key},
    disk::Fut,
    error::ColdError,
};

pub use self::error::FailureCause;
use self::error::{BucketAddress, cold_error, error_response, with_causes};
pub use self::first_put_probe::ProbedOnFirstPut;
pub use self::options::{Encryption, OptionsError, S3Options, Secret};
use self::range::RangeError;

/// The most keys in one response of S3.
const PAGE_KEYS_MAX: usize = 1000;
/// S3 accepts names of 1024 bytes.
const PREFIX_LEN_MAX: usize = 1024 - 1 - KEY_LEN_MAX;
/// Larger than any object. Stores use signed 64-bit offsets.
const OFFSET_MAX: u64 = i64::MAX as u64;

/// Which names a listing returns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listing {
    /// Valid keys, whose order is checked.
    Keys,
    /// All names. Their order is not checked, because stores with real directories list `a/b` before `a.txt`.
    Unfiltered,
}

/// A [`ColdStore`] in a bucket. It needs a tokio runtime, unless [`S3ColdStore::with_config`] got another client and timer.
pub struct S3ColdStore {
    client: Client,
    sleep: SharedAsyncSleep,
    address: BucketAddress,
    /// The prefix of every key: empty, or with a `/` at its end.
    prefix: String,
    encryption: Encryption,
    /// The size of a part in bytes. Objects of twice this size and more become multipart uploads.
    part: u64,
    body_timeout: Duration,
}

impl fmt::Debug for S3ColdStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3ColdStore")
            .field("address", &self.address)
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}

impl S3ColdStore {
    /// Creates a client for a bucket. [`S3ColdStore::probe`] checks whether the store responds.
    ///
    /// Credentials and region that the options leave open come from the SDK's standard chain, which reads the environment
    /// (`AWS_ACCESS_KEY_ID`, `AWS_PROFILE`, ...), the files in `~/.aws`, a web identity, and the metadata of the container or the
    /// machine. The chain isn't used if the options have an access key, and a region or an endpoint.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidInput`] if the options are invalid or there is no region; those of reading the CA file.
    pub async fn open(options: S3Options) -> Result<S3ColdStore, ColdError> {
        options.check().map_err(invalid)?;
        let config = client::default_config(&options).await?;
        S3ColdStore::with_config(options, config)
    }

    /// Creates a client with another configuration of the SDK: `config` has the HTTP client, the timer (`sleep_impl`), the clock
    /// (`time_source`) and, if the options have none, credentials and region. Of the options only the CA file is ignored.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidInput`] if the options are invalid, or `config` has no timer or region.
    pub fn with_config(options: S3Options, config: config::Builder) -> Result<S3ColdStore, ColdError> {
        options.check().map_err(invalid)?;
        let mut prefix = options.prefix.trim_matches('/').to_owned();
        if !prefix.is_empty() {
            check_key(&prefix)?;
            if prefix.len() > PREFIX_LEN_MAX {
                return Err(invalid(format!("the prefix is longer than {PREFIX_LEN_MAX} bytes")));
            }
            prefix.push('/');
        }
        let client = client::build(&options, config)?;
        let sleep = client.config().sleep_impl();
        let sleep = sleep.ok_or_else(|| invalid("the SDK configuration has no timer (sleep_impl)"))?;
        let region = client.config().region().map_or("", |region| region.as_ref());
        let address = BucketAddress {
            endpoint: options.endpoint.unwrap_or_else(|| format!("AWS ({region})")),
            bucket: options.bucket,
        };
        Ok(S3ColdStore {
            client,
            sleep,
            address,
            prefix,
            encryption: options.encryption,
            part: options.part.max(1),
            body_timeout: options.operation_timeout,
        })
    }

    /// The same store without multipart uploads.
    #[must_use]
    pub fn without_multipart(self) -> S3ColdStore {
        S3ColdStore { part: u64::MAX, ..self }
    }

    fn full_key(&self, key: &str) -> Result<String, ColdError> {
        check_key(key)?;
        Ok(format!("{}{key}", self.prefix))
    }

    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, ColdError> {
        let full = self.full_key(key)?;
        let range = range.start..range.end.min(OFFSET_MAX);
        // An empty range requests one byte, to find out whether the object exists: the response to HEAD has no error code.
        let requested = if range.is_empty() { 0..1 } else { range.clone() };
        let request = self
            .client
            .get_object()
            .bucket(&self.address.bucket)
            .key(&full)
            .range(format!("bytes={}-{}", requested.start, requested.end - 1));
        let response = match request.send().await {
            Ok(response) => response,
            Err(error) => {
                return match error_response(&error) {
                    Some(response) if response.status == 416 => Ok(Bytes::new()),
                    // Any other 404 means a wrong bucket, or a server that isn't an S3 store.
                    Some(response) if response.code == "NoSuchKey" => Err(ColdError::NotFound),
                    _ => Err(self.address.error(&error, "GetObject", &full)),
                };
            }
        };
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let bad = |error: RangeError| {
            let BucketAddress { bucket, endpoint } = &self.address;
            cold_error(
                error.kind(),
                format!("GetObject of {full} in S3 bucket {bucket} at {endpoint}: {error}"),
            )
        };
        let length =
            range::body_length(response.content_range(), response.content_length(), &requested).map_err(bad)?;
        let body = pin!(read_body(response.body, length));
        match select(body, self.sleep.sleep(self.body_timeout)).await {
            Either::Left((body, _)) => body.map_err(bad),
            Either::Right(_) => Err(bad(RangeError::TimedOut {
                length,
                timeout: self.body_timeout,
            })),
        }
    }

    async fn objects(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        listing: Listing,
    ) -> Result<Vec<ObjectInfo>, ColdError> {
        let prefix = format!("{}{prefix}", self.prefix);
        let mut last = after.map(|after| format!("{}{after}", self.prefix));
        let mut keys = Vec::new();
        let mut continuation = None;
        while keys.len() < limit {
            let page = (limit - keys.len()).min(PAGE_KEYS_MAX);
            let request = self
                .client
                .list_objects_v2()
                .bucket(&self.address.bucket)
                .set_prefix((!prefix.is_empty()).then(|| prefix.clone()))
                .set_start_after(last.clone().filter(|_| continuation.is_none()))
                .set_continuation_token(continuation.take())
                .max_keys(page as i32);
            let response = request.send().await;
            let response = response.map_err(|error| self.address.error(&error, "ListObjectsV2", &prefix))?;
            for object in response.contents() {
                let Some(full) = object.key() else { continue };
                let is_sorted = listing == Listing::Unfiltered || last.as_deref().is_none_or(|last| full > last);
                let is_next = full.starts_with(&prefix) && is_sorted;
                let Some(key) = full.strip_prefix(&self.prefix).filter(|_| is_next) else {
                    let text = format!(
                        "ListObjectsV2 of {prefix} in S3 bucket {}: {full} follows {last:?}; the object store must \
                         list keys in lexicographic order",
                        self.address.bucket
                    );
                    return Err(cold_error(io::ErrorKind::InvalidData, text));
                };
                // Other objects, for example the folder markers of consoles, aren't part of this store.
                if listing == Listing::Unfiltered || check_key(key).is_ok() {
                    keys.push(ObjectInfo {
                        key: key.to_owned(),
                        len: object.size().and_then(|size| size.try_into().ok()),
                        // `GLACIER_IR` can be read at once. A restored copy of these two expires.
                        is_archived: matches!(
                            object.storage_class(),
                            Some(ObjectStorageClass::Glacier | ObjectStorageClass::DeepArchive)
                        ),
                    });
                }
                last = Some(full.to_owned());
            }
            continuation = response.next_continuation_token().map(str::to_owned);
            if continuation.is_none() {
                break;
            }
        }
        // A store may ignore `max-keys`.
        keys.truncate(limit);
        Ok(keys)
    }

    async fn remove(&self, key: &str) -> Result<(), ColdError> {
        let full = self.full_key(key)?;
        let request = self.client.delete_object().bucket(&self.address.bucket).key(&full);
        match request.send().await {
            // Not all stores return 204 for a missing object, as S3 does.
            Err(error) if error.code() != Some("NoSuchKey") => Err(self.address.error(&error, "DeleteObject", &full)),
            _ => Ok(()),
        }
    }
}

impl ColdStore for S3ColdStore {
    /// A put that conflicts with another one of the same name is retried a few times. The SDK retries one whose response was lost,
    /// so [`ColdError::Exists`] may refer to the object that this call has written.
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        let key = key.to_owned();
        Box::pin(async move { self.put(&key, pieces).await })
    }

    /// An incomplete body is an error. There is no retry, because the SDK retries only until the head of the response.
    fn get_range(&self, key: &str, range: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        let key = key.to_owned();
        Box::pin(async move { self.get(&key, range).await })
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
        Box::pin(async move {
            self.objects(&prefix, after.as_deref(), limit, Listing::Keys)
                .await
                .map(keys_of)
        })
    }

    fn list_objects(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Fut<'_, Result<Vec<ObjectInfo>, ColdError>> {
        let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
        Box::pin(async move { self.objects(&prefix, after.as_deref(), limit, Listing::Keys).await })
    }

    fn list_unfiltered(&self, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        let after = after.map(str::to_owned);
        Box::pin(async move {
            self.objects("", after.as_deref(), limit, Listing::Unfiltered)
                .await
                .map(keys_of)
        })
    }

    fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>> {
        let key = key.to_owned();
        Box::pin(async move { self.remove(&key).await })
    }
}

fn keys_of(objects: Vec<ObjectInfo>) -> Vec<String> {
    objects.into_iter().map(|object| object.key).collect()
}

/// Reads a body of exactly `length` bytes, or returns why it has another length.
async fn read_body(mut body: ByteStream, length: usize) -> Result<Bytes, RangeError> {
    let mut bytes = BytesMut::with_capacity(length);
    loop {
        let received = bytes.len();
        match body.try_next().await {
            Ok(Some(chunk)) if chunk.len() <= length - received => bytes.extend_from_slice(&chunk),
            Ok(Some(_)) => return Err(RangeError::Overlong { length }),
            Ok(None) if received == length => return Ok(bytes.freeze()),
            Ok(None) => return Err(RangeError::Truncated { received, length }),
            Err(error) => {
                let cause = with_causes(&error);
                return Err(RangeError::Interrupted {
                    received,
                    length,
                    cause,
                });
            }
        }
    }
}

fn invalid(what: impl fmt::Display) -> ColdError {
    cold_error(io::ErrorKind::InvalidInput, what.to_string())
}
