//! Complete listings, one page at a time.

use std::collections::VecDeque;

use http::{Request, Uri};
use node::stream::StreamName;
use serde_json::Value;

use super::{remote::LINEARIZABLE, response, target};
use crate::{Failure, Remote, Selection};

/// A paginated response.
pub struct Pages {
    url: Uri,
    after: Option<String>,
    has_more: bool,
    names: VecDeque<String>,
}

impl Pages {
    pub fn new(url: Uri) -> Self {
        Self {
            url,
            after: None,
            has_more: true,
            names: VecDeque::new(),
        }
    }

    pub async fn next(&mut self, remote: &Remote) -> Result<Option<Value>, Failure> {
        if !self.has_more {
            return Ok(None);
        }
        let mut query = vec![LINEARIZABLE];
        query.extend(self.after.as_deref().map(|after| ("after", after)));
        let url = target::with_query(&self.url, &query)?;
        let page: Value = response::parse(remote.call(|| Request::get(&url)).await?.body())?;
        if page["unavailable_groups"].get(0).is_some() {
            return Err(Failure::refused(
                "no_leader",
                "the listing is incomplete: a Raft group has no leader",
            ));
        }
        let next = page["next_cursor"].as_str().map(str::to_owned);
        self.has_more = page["has_more"] == true;
        if self.has_more && (next.is_none() || next == self.after) {
            return Err(Failure::invalid_response(
                "the listing is incomplete: its cursor does not advance",
            ));
        }
        self.after = next;
        Ok(Some(page))
    }

    /// The field `key` of the next entry of the arrays `list`.
    pub async fn next_name(&mut self, remote: &Remote, list: &str, key: &str) -> Result<Option<String>, Failure> {
        let invalid = || Failure::invalid_response("the response is not a listing");
        while self.names.is_empty()
            && let Some(page) = self.next(remote).await.map_err(Failure::of_buckets)?
        {
            for entry in page[list].as_array().ok_or_else(invalid)? {
                self.names
                    .push_back(entry[key].as_str().ok_or_else(invalid)?.to_owned());
            }
        }
        Ok(self.names.pop_front())
    }
}

pub enum Listed {
    /// Precedes its streams.
    Bucket(String),
    Stream(StreamName),
}

/// Enumerates a selection, with one page in memory.
#[derive(Default)]
pub struct Lister {
    given: VecDeque<Listed>,
    prefix: String,
    buckets: Option<Pages>,
    streams: Option<(String, Pages)>,
}

impl Lister {
    pub fn new(remote: &Remote, selection: &Selection) -> Result<Self, Failure> {
        let mut lister = Self::default();
        match selection {
            Selection::All => lister.buckets = Some(Pages::new(target::stream(remote.url(), "/cluster/buckets")?)),
            Selection::Prefix { bucket, prefix } => {
                lister.given.push_back(Listed::Bucket(bucket.clone()));
                lister.prefix.clone_from(prefix);
            }
            Selection::Names(names) => lister.given.extend(names.keys().cloned().map(Listed::Stream)),
        }
        Ok(lister)
    }

    pub async fn next(&mut self, remote: &Remote) -> Result<Option<Listed>, Failure> {
        if let Some((bucket, pages)) = &mut self.streams {
            match pages.next_name(remote, "streams", "stream_id").await {
                Ok(Some(name)) => return Ok(Some(Listed::Stream(StreamName::from_parts(bucket, &name)))),
                Err(failure) if failure.code() != "bucket_not_found" => {
                    return Err(failure.about(&format!("cannot list the bucket {bucket:?}")));
                }
                _ => self.streams = None,
            }
        }
        let next = match &mut self.buckets {
            Some(pages) => pages
                .next_name(remote, "buckets", "bucket_id")
                .await?
                .map(Listed::Bucket),
            None => self.given.pop_front(),
        };
        if let Some(Listed::Bucket(bucket)) = &next {
            let url = target::existing_bucket(remote.url(), bucket, "/streams")?;
            let url = target::with_query(&url, &[("prefix", &self.prefix)])?;
            self.streams = Some((bucket.clone(), Pages::new(url)));
        }
        Ok(next)
    }

    /// The streams alone.
    pub fn streams(self, remote: &Remote) -> impl futures_util::Stream<Item = Result<StreamName, Failure>> {
        futures_util::stream::try_unfold(self, move |mut lister| async move {
            while let Some(listed) = lister.next(remote).await? {
                if let Listed::Stream(name) = listed {
                    return Ok(Some((name, lister)));
                }
            }
            Ok::<_, Failure>(None)
        })
    }
}
