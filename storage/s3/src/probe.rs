//! Probe of a store: whether it fulfils the contract of the trait `ColdStore`. It runs once, at the start of a node.

use std::{io, ops::Range, time::Duration};

use aws_sdk_s3::config::AsyncSleep;
use bytes::Bytes;
use futures_util::future::join_all;
use storage::{cold::ColdStore, disk::Fut, error::ColdError};

use super::{S3ColdStore, body::Pieces, error::cold_error, put::PutOutcome};

/// How many clients write one name at the same time, and how often. In the first round they still open their connections.
const WRITERS: usize = 8;
const ROUNDS: usize = 3;

/// Suffixes of the keys that are listed, and those of them that are deleted first: more than fit into a page.
const LISTED: [&str; 7] = ["/a/0", "/a/1", "/a/2", "/b/0", "/c/0", "/c/1", "/d"];
const DELETED: Range<usize> = 1..4;
const PAGE_KEYS: usize = 2;

/// Attempts of a throttled request, and the pause before the second one. Each further pause is twice as long: 12.7 s in all.
const THROTTLED_ATTEMPTS_MAX: u32 = 8;
const THROTTLED_PAUSE: Duration = Duration::from_millis(100);

impl S3ColdStore {
    /// Checks that the bucket exists, that the credentials may write, read, list and delete objects, and that concurrent puts of one
    /// name store only one object. It also checks paged listings. Throttled requests are retried.
    ///
    /// `name` must not have been used for a probe of this bucket; letters, digits, `_` and `-`. The probe writes the objects
    /// `probe-<name>-*` and deletes them. After a crash they remain, and can be deleted at any time.
    ///
    /// # Errors
    /// [`io::ErrorKind::Unsupported`] if an object may be overwritten: this store must not be used. Otherwise those of the store.
    pub async fn probe(&self, name: &str) -> Result<(), ColdError> {
        for round in 0..ROUNDS {
            let key = format!("probe-{name}-{round}");
            let result = self.probe_puts(&key).await;
            let deleted = self.retry_throttled(0, || self.delete(&key)).await;
            result.and(deleted)?;
        }
        let prefix = format!("probe-{name}-list");
        let keys = LISTED.map(|suffix| format!("{prefix}{suffix}"));
        let result = self.probe_listings(&prefix, &keys).await;
        result.and(self.delete_all(&keys).await)
    }

    /// Lists pages that begin before, at and after deleted keys, which a versioned bucket keeps as delete markers.
    async fn probe_listings(&self, prefix: &str, keys: &[String]) -> Result<(), ColdError> {
        let puts = keys
            .iter()
            .map(|key| self.retry_throttled(0, move || self.put_if_absent(key, vec![Bytes::from_static(b"listed")])));
        for put in join_all(puts).await {
            // A retry after a lost response finds its own object.
            if !matches!(put, Err(ColdError::Exists)) {
                put?;
            }
        }
        let deleted = &keys[DELETED];
        self.delete_all(deleted).await?;
        let mut starts = vec![None];
        starts.extend(keys.iter().map(|key| Some(key.as_str())));
        let mut pages = Vec::new();
        for &after in &starts {
            pages.push(self.retry_throttled(0, move || self.list(prefix, after, PAGE_KEYS)));
        }
        let pages = join_all(pages).await;
        for (after, page) in starts.into_iter().zip(pages) {
            let remaining = keys
                .iter()
                .filter(|key| Some(key.as_str()) > after && !deleted.contains(key));
            let expected: Vec<String> = remaining.take(PAGE_KEYS).cloned().collect();
            let defect = match page {
                Ok(page) if page == expected => continue,
                Ok(page) => format!(
                    "the page after {} is {page:?} instead of {expected:?}",
                    after.unwrap_or(prefix)
                ),
                Err(ColdError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => error.to_string(),
                Err(error) => return Err(error),
            };
            // Enabling versioning can cause this in a bucket that is in use, whose data must stay readable.
            let reason = format!("its paged listings are incorrect ({defect})");
            return Err(self.unfit(io::ErrorKind::InvalidInput, &reason));
        }
        Ok(())
    }

    async fn delete_all(&self, keys: &[String]) -> Result<(), ColdError> {
        let deletions = keys.iter().map(|key| self.retry_throttled(0, move || self.delete(key)));
        join_all(deletions).await.into_iter().collect()
    }

    /// Checks that multipart uploads don't overwrite objects either. `name` as for [`S3ColdStore::probe`], which comes first.
    ///
    /// # Errors
    /// The reason why multipart uploads can't be used. Then use the store [`S3ColdStore::without_multipart`].
    pub async fn probe_multipart(&self, name: &str) -> Result<(), ColdError> {
        let key = format!("probe-{name}-parts");
        let result = self.probe_uploads(&key).await;
        let deleted = self.delete(&key).await;
        result.and(deleted)
    }

    async fn probe_uploads(&self, key: &str) -> Result<(), ColdError> {
        let full = self.full_key(key)?;
        // Without this permission, parts of failed uploads would remain for ever.
        self.abort_upload(&full, &self.create_upload(&full).await?).await?;
        // The last part may have any size, so a single part may be small.
        let upload = async |text: &'static str| {
            let pieces = Pieces::new(vec![Bytes::from_static(text.as_bytes())]);
            self.put_multipart(&full, &pieces, pieces.len()).await
        };
        let first = upload("first").await?;
        let second = upload("too late").await?;
        let found = self.get_range(key, 0..1000).await?;
        match (first, second) {
            // The response to the first one may have been lost.
            (PutOutcome::Stored | PutOutcome::NoSuchUpload(_), PutOutcome::Exists) if found == "first" => Ok(()),
            (first, second) => {
                let text = format!(
                    "the object store does not enforce `If-None-Match: *` on multipart uploads: two uploads of the \
                     same key returned {first:?} and {second:?}"
                );
                Err(cold_error(io::ErrorKind::Unsupported, text))
            }
        }
    }

    async fn probe_puts(&self, key: &str) -> Result<(), ColdError> {
        let body = |writer| Bytes::from(format!("{key} of writer {writer}"));
        let bodies: Vec<Bytes> = (0..WRITERS).map(body).collect();
        let put =
            |writer, body: Bytes| self.retry_throttled(writer, move || self.put_if_absent(key, vec![body.clone()]));
        let puts = join_all((0..).zip(&bodies).map(|(writer, body)| put(writer, body.clone()))).await;
        let mut winners = Vec::new();
        for (put, body) in puts.into_iter().zip(&bodies) {
            match put {
                Ok(()) => winners.push(body),
                Err(ColdError::Exists) => {}
                Err(error) => return Err(error),
            }
        }
        let found = self.retry_throttled(0, || self.get_range(key, 0..1000)).await?;
        match winners[..] {
            [winner] if found == winner => {}
            // The response to the winner was lost, and its retry found its own object.
            [] if bodies.contains(&found) => {}
            [] => {
                let text = format!("the probe object {key} already exists; use another probe name");
                return Err(cold_error(io::ErrorKind::AlreadyExists, text));
            }
            _ => {
                let count = winners.len();
                return Err(self.overwrites(&format!(
                    "{count} of {WRITERS} concurrent writes of the same key succeeded"
                )));
            }
        }
        match put(0, Bytes::from_static(b"too late")).await {
            Err(ColdError::Exists) => {}
            Ok(()) => return Err(self.overwrites("an existing object was overwritten")),
            Err(error) => return Err(error),
        }
        let listed = self.retry_throttled(0, || self.list(key, None, 10)).await?;
        match listed.iter().any(|listed| listed == key) {
            true => Ok(()),
            false => Err(self.unfit(
                io::ErrorKind::Unsupported,
                "a newly written object is missing from its listing",
            )),
        }
    }

    /// Retries a request while the store throttles it. The SDK does not retry 429, which is how some stores respond to concurrent
    /// puts of one name. Each `writer` pauses an eighth longer than the previous one, so that their retries do not collide again.
    async fn retry_throttled<'a, T>(
        &self,
        writer: u32,
        request: impl Fn() -> Fut<'a, Result<T, ColdError>>,
    ) -> Result<T, ColdError> {
        let mut pause = THROTTLED_PAUSE + THROTTLED_PAUSE * writer / 8;
        for _ in 1..THROTTLED_ATTEMPTS_MAX {
            match request().await {
                Err(ColdError::Io(error)) if error.kind() == io::ErrorKind::ResourceBusy => {}
                result => return result,
            }
            self.sleep.sleep(pause).await;
            pause *= 2;
        }
        request().await
    }

    fn unfit(&self, kind: io::ErrorKind, reason: &str) -> ColdError {
        let endpoint = &self.address.endpoint;
        let text = format!(
            "the object store at {endpoint} must not be used: {reason}; see docs/operations/cold.md for the requirements"
        );
        cold_error(kind, text)
    }

    /// The error of a store where nodes would overwrite each other's objects.
    fn overwrites(&self, reason: &str) -> ColdError {
        let reason = format!("it does not enforce `If-None-Match: *` ({reason})");
        self.unfit(io::ErrorKind::Unsupported, &reason)
    }
}
