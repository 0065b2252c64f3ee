//! Complete listings, one page at a time.

use std::collections::VecDeque;

use bytes::Bytes;
use http::{Request, Uri};
use net::rt::Quantum;
use node_dataplane::copy_api::Version;
use serde::Deserialize;

use super::{remote::LINEARIZABLE, response, target};
use crate::{Failure, Remote};

/// Streams in a page.
pub(crate) const PAGE: Quantum = Quantum::new(1..=1000);

/// A paginated response.
struct Pages {
    url: Uri,
    after: Option<String>,
    has_more: bool,
}

impl Pages {
    fn new(url: Uri) -> Self {
        Self {
            url,
            after: None,
            has_more: true,
        }
    }

    /// `None` after the last page.
    async fn fetch(&self, remote: &Remote) -> Result<Option<Bytes>, Failure> {
        if !self.has_more {
            return Ok(None);
        }
        let mut query = vec![LINEARIZABLE];
        query.extend(self.after.as_deref().map(|after| ("after", after)));
        let url = target::with_query(&self.url, &query)?;
        Ok(Some(remote.call(|| Request::get(&url)).await?.into_body()))
    }

    fn advance(&mut self, next: Option<String>, has_more: bool) -> Result<(), Failure> {
        self.has_more = has_more;
        if self.has_more && (next.is_none() || next == self.after) {
            return Err(Failure::invalid_response(
                "the listing is incomplete: its cursor does not advance",
            ));
        }
        self.after = next;
        Ok(())
    }
}

/// A stream in a listing.
#[derive(Debug, Deserialize)]
pub struct Entry {
    /// Its name within the bucket.
    pub stream_id: String,
    #[serde(default)]
    pub(crate) earliest_offset: u64,
    /// Only on request.
    pub(crate) version: Option<Version>,
}

/// Typed, because the last pass of a move spends most of its time on these pages.
#[derive(Deserialize)]
struct StreamPage {
    streams: VecDeque<Entry>,
    next_cursor: Option<String>,
    #[serde(default)]
    has_more: bool,
}

/// The streams of a bucket that have a prefix, by name. A bucket that does not exist has none.
pub struct StreamPages {
    bucket: String,
    pages: Pages,
}

impl StreamPages {
    /// Sends no request yet.
    pub fn new(remote: &Remote, bucket: &str, prefix: &str) -> Result<Self, Failure> {
        let url = target::existing_bucket(remote.url(), bucket, "/streams")?;
        let url = target::with_query(&url, &[("prefix", prefix), ("limit", &PAGE.get().to_string())])?;
        Ok(Self {
            bucket: bucket.to_owned(),
            pages: Pages::new(url),
        })
    }

    /// Asks for the version of each stream.
    pub(crate) fn with_versions(mut self) -> Result<Self, Failure> {
        self.pages.url = target::with_query(&self.pages.url, &[("versions", "true")])?;
        Ok(self)
    }

    /// `None` after the last page.
    pub async fn next(&mut self, remote: &Remote) -> Result<Option<VecDeque<Entry>>, Failure> {
        let page: StreamPage = match self.pages.fetch(remote).await {
            Ok(Some(body)) => response::parse(&body)?,
            Err(failure) if failure.code() != "bucket_not_found" => {
                return Err(failure
                    .of_buckets()
                    .about(&format!("cannot list the bucket {:?}", self.bucket)));
            }
            _ => return Ok(None),
        };
        self.pages.advance(page.next_cursor, page.has_more)?;
        Ok(Some(page.streams))
    }
}

/// The names of the buckets that the access token may read.
pub(crate) async fn buckets(remote: &Remote) -> Result<Vec<String>, Failure> {
    #[derive(Deserialize)]
    struct Page {
        buckets: Vec<Bucket>,
        next_cursor: Option<String>,
        #[serde(default)]
        has_more: bool,
    }
    #[derive(Deserialize)]
    struct Bucket {
        bucket_id: String,
    }
    let mut pages = Pages::new(target::stream(remote.url(), "/cluster/buckets")?);
    let mut names = Vec::new();
    while let Some(body) = pages.fetch(remote).await.map_err(Failure::of_buckets)? {
        let page: Page = response::parse(&body)?;
        pages.advance(page.next_cursor, page.has_more)?;
        names.extend(page.buckets.into_iter().map(|bucket| bucket.bucket_id));
    }
    Ok(names)
}
