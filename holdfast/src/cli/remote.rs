//! A server as the bulk commands use it: concurrent requests that are safe to repeat, and complete listings.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use http::{Request, Response, Uri, request::Builder};
use node::stream::StreamName;
use serde_json::Value;

use super::{
    IoStreams,
    client::{self, Server},
    failure::Failure,
    notices::Notices,
    retry::Retry,
    selection::Selection,
    target,
};

/// The server's default may be `local`, and a stale replica would omit data.
pub(super) const LINEARIZABLE: (&str, &str) = ("consistency", "linearizable");

/// How long a node may be silent before the next one is tried.
const NODE_TIMEOUT: Duration = Duration::from_secs(25);

pub(super) struct Remote {
    pub(super) server: Server,
    pub(super) notices: Notices,
}

impl Remote {
    pub(super) fn new(server: Server, io: &mut IoStreams) -> Self {
        let notices = Notices::share(io);
        Self { server, notices }
    }

    /// Sends an idempotent request, and repeats it after transient failures.
    pub(super) async fn send(&self, request: impl Fn() -> Builder, body: Bytes) -> Result<Response<Bytes>, Failure> {
        let mut retry = Retry::new(&self.server);
        let timeout = NODE_TIMEOUT + Duration::from_secs(body.len() as u64 >> 20);
        loop {
            match self.server.call_within(timeout, request(), body.clone()).await {
                Ok(response) => return Ok(response),
                Err(failure) => {
                    retry
                        .after(self.server.attribute(failure), &mut self.notices.streams())
                        .await?
                }
            }
        }
    }

    /// [`Self::send`] without a body.
    pub(super) async fn call(&self, request: impl Fn() -> Builder) -> Result<Response<Bytes>, Failure> {
        self.send(request, Bytes::new()).await
    }

    pub(super) fn stream_url(&self, name: &StreamName) -> Result<Uri, Failure> {
        target::named_stream(&self.server.url, &name.path())
    }
}

/// Turns the error for something that does not exist into `None`.
pub(super) fn found<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure) if matches!(failure.status(), Some(404 | 410)) => Ok(None),
        result => result.map(Some),
    }
}

/// A paginated response.
pub(super) struct Pages {
    url: Uri,
    after: Option<String>,
    has_more: bool,
    names: VecDeque<String>,
}

impl Pages {
    pub(super) fn new(url: Uri) -> Self {
        Self {
            url,
            after: None,
            has_more: true,
            names: VecDeque::new(),
        }
    }

    pub(super) async fn next(&mut self, remote: &Remote) -> Result<Option<Value>, Failure> {
        if !self.has_more {
            return Ok(None);
        }
        let mut query = vec![LINEARIZABLE];
        query.extend(self.after.as_deref().map(|after| ("after", after)));
        let url = target::with_query(&self.url, &query)?;
        let page: Value = client::parse(remote.call(|| Request::get(&url)).await?.body())?;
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
    pub(super) async fn next_name(
        &mut self,
        remote: &Remote,
        list: &str,
        key: &str,
    ) -> Result<Option<String>, Failure> {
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

pub(super) enum Listed {
    /// Precedes its streams.
    Bucket(String),
    Stream(StreamName),
}

/// Enumerates a selection, with one page in memory.
#[derive(Default)]
pub(super) struct Lister {
    given: VecDeque<Listed>,
    prefix: String,
    buckets: Option<Pages>,
    streams: Option<(String, Pages)>,
}

impl Lister {
    pub(super) fn new(remote: &Remote, selection: &Selection) -> Result<Self, Failure> {
        let mut lister = Self::default();
        match selection {
            Selection::All => {
                lister.buckets = Some(Pages::new(target::stream(&remote.server.url, "/cluster/buckets")?))
            }
            Selection::Prefix { bucket, prefix } => {
                lister.given.push_back(Listed::Bucket(bucket.clone()));
                lister.prefix.clone_from(prefix);
            }
            Selection::Names(names) => lister.given.extend(names.keys().cloned().map(Listed::Stream)),
        }
        Ok(lister)
    }

    pub(super) async fn next(&mut self, remote: &Remote) -> Result<Option<Listed>, Failure> {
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
            let url = target::existing_bucket(&remote.server.url, bucket, "/streams")?;
            let url = target::with_query(&url, &[("prefix", &self.prefix)])?;
            self.streams = Some((bucket.clone(), Pages::new(url)));
        }
        Ok(next)
    }

    /// The streams alone.
    pub(super) fn streams(self, remote: &Remote) -> impl futures_util::Stream<Item = Result<StreamName, Failure>> {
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
