//! One incarnation of a stream on a server.
//!
//! The copy route renews no TTL, and returns state, snapshot and first data of one moment, so that no trim can come
//! between them. A server without that route is read with the requests of any client.

use async_trait::async_trait;
use bytes::Bytes;
use http::{Method, Request, Response, Uri, request::Builder};
use node_dataplane::copy_api::{AppendInfo, CopyOrigin, Page, ProducerPage, Version};

use crate::{
    CHANGED, Failure, Notice, PIECE_BYTES, Remote, SnapshotInfo, SourceStream, StreamInfo,
    client::{
        headers::with,
        remote::{LINEARIZABLE, ResponseLimit, found},
        response::{header, next_offset},
        target,
    },
    foreign::ForeignReader,
    lineage,
    messages::ArrayDecoder,
    model::number,
    pieces::PIECE,
    text::counted,
    turn::{LARGE, Turn},
};

/// The size of a page after a trim has overtaken the reader, which fewer round trips make less likely.
const RETRY_PAGE_BYTES: usize = 16 << 20;

/// What is fetched together with the state.
enum Prefetch {
    Nothing,
    Everything,
    After(Box<StreamInfo>),
}

/// The data of the latest page.
#[derive(Default)]
struct Window {
    offset: u64,
    data: Bytes,
    appends: Vec<AppendInfo>,
}

/// A stream of a server.
pub struct ServerStream<'a> {
    pub(crate) remote: &'a Remote,
    pub(crate) url: Uri,
    /// As of [`SourceStream::open`].
    pub(crate) info: StreamInfo,
    pub(crate) etag: String,
    /// The stream that this one is a copy of.
    pub(crate) origin: Option<CopyOrigin>,
    /// Known only with the copy route.
    pub(crate) has_forks: bool,
    /// `None` without the copy route.
    version: Option<Version>,
    first_producers: ProducerPage,
    window: Window,
    snapshot: Option<(SnapshotInfo, Bytes)>,
    prefetch: Prefetch,
    page_bytes: usize,
    /// Only a source has one. From a destination, about as much is read as the source has provided.
    turn: Option<Turn>,
    foreign: ForeignReader,
}

impl<'a> ServerStream<'a> {
    /// A stream whose data may not be needed.
    pub(crate) fn new(remote: &'a Remote, url: Uri) -> Self {
        Self {
            remote,
            url,
            info: StreamInfo::default(),
            etag: String::new(),
            origin: None,
            has_forks: false,
            version: None,
            first_producers: ProducerPage::default(),
            window: Window::default(),
            snapshot: None,
            prefetch: Prefetch::Nothing,
            page_bytes: PIECE.get(),
            turn: None,
            foreign: ForeignReader::default(),
        }
    }

    /// A stream that is to be copied.
    pub(crate) fn source(remote: &'a Remote, url: Uri, turn: Turn) -> Self {
        Self {
            prefetch: Prefetch::Everything,
            turn: Some(turn),
            ..Self::new(remote, url)
        }
    }

    /// A request that fails for any other incarnation.
    pub(crate) fn request(&self, method: Method, url: &Uri) -> Builder {
        with(
            Request::builder().method(method).uri(url),
            "stream-incarnation",
            self.info.incarnation.as_ref(),
        )
    }

    /// The URL of its `snapshot` or `retention`.
    pub(crate) fn resource(&self, kind: &str, offset: u64) -> Result<Uri, Failure> {
        target::with_query(&target::resource(&self.url, kind)?, &[("offset", &offset.to_string())])
    }

    /// A second reader of the same incarnation.
    pub(crate) fn reader(&self) -> Self {
        Self {
            info: self.info.clone(),
            version: self.version,
            ..Self::new(self.remote, self.url.clone())
        }
    }

    /// The first stored bytes of `start..end`; at least one, unless the range is empty.
    pub(crate) async fn read_range(&mut self, start: u64, end: u64) -> Result<Bytes, Failure> {
        if start >= end {
            return Ok(Bytes::new());
        }
        if self.version.is_none() {
            return self.read_plain(start, end).await;
        }
        let skipped = self.load(start, end).await?;
        Ok(self.window.data.slice(skipped as usize..))
    }

    /// Makes the window include `start`, and returns how many of its bytes precede that.
    async fn load(&mut self, start: u64, end: u64) -> Result<u64, Failure> {
        let skipped = start.checked_sub(self.window.offset);
        if let Some(skipped) = skipped.filter(|skipped| *skipped < self.window.data.len() as u64) {
            return Ok(skipped);
        }
        self.window = Window::default();
        let [offset, before, max_bytes] = [start, end, self.page_bytes as u64].map(|number| number.to_string());
        let query = [("offset", &*offset), ("before", &*before), ("max_bytes", &*max_bytes)];
        let (page, data, _) = self.page(&query).await.map_err(as_change)?;
        if page.offset > start {
            self.page_bytes = RETRY_PAGE_BYTES;
            return Err(changed("offset_trimmed"));
        }
        if page.offset < start || data.is_empty() || data.len() as u64 > end - start {
            return Err(Failure::invalid_response(&format!(
                "the response is not the data at offset {start}"
            )));
        }
        self.window = Window {
            offset: start,
            data,
            appends: page.appends,
        };
        Ok(0)
    }

    /// A page, its data, and the snapshot.
    async fn page(&mut self, query: &[(&str, &str)]) -> Result<(Page, Bytes, Bytes), Failure> {
        let url = target::with_query(&target::resource(&self.url, "copy")?, query)?;
        Page::decode(self.get(&url).await?.body()).map_err(|error| Failure::invalid_response(&error.to_string()))
    }

    async fn get(&mut self, url: &Uri) -> Result<Response<Bytes>, Failure> {
        if self.turn.as_ref().is_some_and(|turn| !turn.is_taken()) {
            let limited = || self.request(Method::GET, url).extension(ResponseLimit(LARGE.get()));
            match self.remote.call(limited).await {
                Err(failure) if failure.code() == ResponseLimit::EXCEEDED => {}
                result => return result,
            }
        }
        if let Some(turn) = &mut self.turn {
            turn.take().await;
        }
        self.remote.call(|| self.request(Method::GET, url)).await
    }

    /// Opens the stream on the copy route.
    async fn open_page(&mut self) -> Result<(), Failure> {
        let known = match &self.prefetch {
            Prefetch::Nothing => return self.open_at(0, 0, false).await,
            Prefetch::Everything => return self.open_at(0, self.page_bytes, true).await,
            Prefetch::After(known) => known.clone(),
        };
        self.prefetch = Prefetch::Everything;
        self.open_at(known.tail(), self.page_bytes, false).await?;
        if self.info.incarnation != known.incarnation {
            self.open_at(0, self.page_bytes, true).await
        } else if self.info.snapshot_offset > known.snapshot_offset {
            self.open_at(known.tail(), self.page_bytes, true).await
        } else {
            Ok(())
        }
    }

    async fn open_at(&mut self, offset: u64, max_bytes: usize, with_snapshot: bool) -> Result<(), Failure> {
        self.forget();
        let (offset, max_bytes) = (offset.to_string(), max_bytes.to_string());
        let mut query = vec![("offset", &*offset), ("max_bytes", &*max_bytes), ("producers", "")];
        query.extend(with_snapshot.then_some(("snapshot", "true")));
        let (page, data, blob) = self.page(&query).await?;
        self.info = StreamInfo::from(&page.stream);
        self.origin = lineage::origin(&page);
        self.snapshot = snapshot_of(&page).filter(|_| with_snapshot).map(|info| (info, blob));
        self.version = Some(page.stream.version);
        self.has_forks = page.stream.has_forks;
        self.etag = page.stream.etag;
        self.first_producers = page.producers;
        self.window = Window {
            offset: page.offset,
            data,
            appends: page.appends,
        };
        Ok(())
    }

    /// Discards the opened state, so that the next request accepts any incarnation.
    fn forget(&mut self) {
        (self.info, self.origin, self.version, self.snapshot) = Default::default();
        (self.first_producers, self.window, self.foreign, self.has_forks) = Default::default();
    }

    async fn open_plain(&mut self) -> Result<Option<StreamInfo>, Failure> {
        self.forget();
        let url = target::with_query(&self.url, &[LINEARIZABLE])?;
        let Some(response) = found(self.remote.call(|| Request::head(&url)).await)? else {
            return Ok(None);
        };
        next_offset(response.headers())?;
        self.info = StreamInfo::of(response.headers());
        self.etag = header(response.headers(), "etag").unwrap_or_default().to_owned();
        if self.info.earliest_offset > 0 && self.info.snapshot_offset.is_none() {
            let url = target::with_query(&target::resource(&self.url, "bootstrap")?, &[LINEARIZABLE])?;
            self.info.snapshot_lost = found(self.remote.call(|| Request::head(&url)).await)?.is_none();
        }
        Ok(Some(self.info.clone()))
    }

    async fn read_plain(&mut self, start: u64, end: u64) -> Result<Bytes, Failure> {
        // A cache may ignore the precondition, so the incarnation is also part of the URL.
        let before = format!("{end}~{}", self.info.incarnation.as_deref().unwrap_or_default());
        let (offset, max_bytes) = (start.to_string(), PIECE_BYTES.to_string());
        let query = [
            ("offset", offset.as_str()),
            ("before", before.as_str()),
            ("max_bytes", max_bytes.as_str()),
            ("state_offsets", "false"),
            LINEARIZABLE,
        ];
        let url = target::with_query(&self.url, &query)?;
        let (head, mut stored) = self.get(&url).await.map_err(as_change)?.into_parts();
        if self.info.is_json() {
            stored = ArrayDecoder::default().push(&stored)?;
        }
        if stored.is_empty() || number(&head.headers, "stream-next-offset") != Some(start + stored.len() as u64) {
            return Err(Failure::invalid_response(&format!(
                "the data at offset {start} does not have its stored length"
            )));
        }
        Ok(stored)
    }
}

#[async_trait(?Send)]
impl SourceStream for ServerStream<'_> {
    fn resume(&mut self, known: &StreamInfo) {
        self.prefetch = Prefetch::After(Box::new(known.clone()));
    }

    fn skip_data(&mut self) {
        self.prefetch = Prefetch::Nothing;
    }

    async fn open(&mut self) -> Result<Option<StreamInfo>, Failure> {
        let remote = self.remote;
        let has_route = target::resource(&self.url, "copy").is_ok();
        let Some(server) = remote.capabilities().await?.filter(|_| has_route) else {
            return self.open_plain().await;
        };
        // Another path may lie below `http.stream_roots`, and then does not show the name of its stream.
        let is_named = self.url.path().contains("/v1/stream/");
        match self.open_page().await {
            Err(failure) if failure.status() == Some(410) => Ok(None),
            Err(failure) if is_named && matches!(failure.code(), "stream_not_found" | "bucket_not_found") => Ok(None),
            Err(failure) if !is_named && matches!(failure.status(), Some(403 | 404)) => self.open_plain().await,
            Err(failure) => Err(failure),
            Ok(()) => {
                self.info.cluster = Some(server.cluster);
                Ok(Some(self.info.clone()))
            }
        }
    }

    async fn read(&mut self, offset: u64) -> Result<Bytes, Failure> {
        match self.info.tail_offset {
            Some(tail) => self.read_range(offset, tail).await,
            None => self.foreign.read(self.remote, &self.url, offset).await,
        }
    }

    async fn snapshot(&mut self) -> Result<Option<(SnapshotInfo, Bytes)>, Failure> {
        let Some(offset) = self.info.snapshot_offset.filter(|_| self.snapshot.is_none()) else {
            return Ok(self.snapshot.take());
        };
        if self.version.is_some() {
            let (page, _, blob) = self
                .page(&[("max_bytes", "0"), ("snapshot", "true")])
                .await
                .map_err(as_change)?;
            let info = snapshot_of(&page).filter(|info| info.offset == offset);
            return Ok(Some((info.ok_or_else(|| changed("snapshot_not_found"))?, blob)));
        }
        let url = target::with_query(&self.resource("snapshot", offset)?, &[LINEARIZABLE])?;
        let (head, blob) = self.get(&url).await.map_err(as_change)?.into_parts();
        let content_type = StreamInfo::of(&head.headers).content_type;
        Ok(Some((SnapshotInfo { offset, content_type }, blob)))
    }

    async fn appends(&mut self, offset: u64) -> Result<Vec<AppendInfo>, Failure> {
        if offset >= self.info.tail() {
            return Ok(Vec::new());
        }
        let mut skipped = self.load(offset, self.info.tail()).await?;
        let rest = self.window.appends.iter().filter_map(|append| {
            let len = append.len.saturating_sub(skipped);
            skipped -= append.len - len;
            (len > 0).then_some(AppendInfo { len, ..*append })
        });
        Ok(rest.collect())
    }

    async fn producers(&mut self, after: &str) -> Result<ProducerPage, Failure> {
        if after.is_empty() {
            return Ok(self.first_producers.clone());
        }
        let (page, ..) = self
            .page(&[("max_bytes", "0"), ("producers", after)])
            .await
            .map_err(as_change)?;
        let (listed, mut page) = (page.producers.producers.len(), page.producers);
        if page.next.as_deref() == Some(after) {
            return Err(Failure::invalid_response(
                "the cursor of the producers does not advance",
            ));
        }
        // With such a producer, the copy would acknowledge as a duplicate an append that it does not have.
        page.producers
            .retain(|producer| producer.is_within(self.info.tail(), self.info.closed));
        if page.producers.len() < listed {
            let count = counted((listed - page.producers.len()) as u64, "producer");
            let warning = format!(
                "{}: omitted {count} that wrote during the copy; repeat the command",
                self.url.path()
            );
            self.remote.console.notice(Notice::Warning(&warning));
        }
        Ok(page)
    }

    fn version(&self) -> Option<&Version> {
        self.version.as_ref()
    }
}

fn snapshot_of(page: &Page) -> Option<SnapshotInfo> {
    let snapshot = page.stream.snapshot.as_ref()?;
    Some(SnapshotInfo {
        offset: snapshot.offset,
        content_type: snapshot.content_type.clone(),
    })
}

fn changed(code: &str) -> Failure {
    Failure::refused(
        CHANGED,
        format!("the stream changed while it was read ({code}); repeat the command"),
    )
}

/// Recognizes the errors for a stream that was trimmed, deleted or recreated after it was opened.
fn as_change(failure: Failure) -> Failure {
    match failure.status() {
        Some(404 | 410 | 412) => changed(failure.code()),
        _ => failure,
    }
}
