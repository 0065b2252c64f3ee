//! One incarnation of a stream on a server.

use bytes::Bytes;
use http::{Method, Request, Response, Uri, request::Builder};

use super::{
    CHANGED, PIECE_BYTES, SnapshotInfo, SourceStream, StreamInfo,
    foreign::ForeignReader,
    messages::ArrayDecoder,
    model::{number, with},
};
use crate::cli::{
    client::{header, next_offset},
    failure::Failure,
    remote::{LINEARIZABLE, Remote, found},
    target,
};

pub(super) struct ServerStream<'a> {
    pub(super) remote: &'a Remote,
    pub(super) url: Uri,
    /// As of [`SourceStream::open`].
    pub(super) info: StreamInfo,
    pub(super) etag: String,
    foreign: ForeignReader,
}

impl<'a> ServerStream<'a> {
    pub(super) fn new(remote: &'a Remote, url: Uri) -> Self {
        Self {
            remote,
            url,
            info: StreamInfo::default(),
            etag: String::new(),
            foreign: ForeignReader::default(),
        }
    }

    /// A request that fails for any other incarnation.
    pub(super) fn request(&self, method: Method, url: &Uri) -> Builder {
        with(
            Request::builder().method(method).uri(url),
            "stream-incarnation",
            self.info.incarnation.as_ref(),
        )
    }

    /// The URL of its `snapshot` or `retention`.
    pub(super) fn resource(&self, kind: &str, offset: u64) -> Result<Uri, Failure> {
        target::with_query(&target::resource(&self.url, kind)?, &[("offset", &offset.to_string())])
    }

    /// The first stored bytes of `start..end`; at least one, unless the range is empty.
    pub(super) async fn read_range(&self, start: u64, end: u64) -> Result<Bytes, Failure> {
        if start >= end {
            return Ok(Bytes::new());
        }
        // A cache may ignore the precondition, so the incarnation is also part of the URL.
        let before = format!("{end}~{}", self.info.incarnation.as_deref().unwrap_or_default());
        let (offset, max_bytes) = (start.to_string(), PIECE_BYTES.to_string());
        let query = [
            ("offset", offset.as_str()),
            ("before", before.as_str()),
            ("max_bytes", max_bytes.as_str()),
            ("state_offsets", "false"),
        ];
        let (head, mut stored) = self.get(&target::with_query(&self.url, &query)?).await?.into_parts();
        if self.info.is_json() {
            stored = ArrayDecoder::default().push(&stored)?;
        }
        if stored.is_empty() || number(&head.headers, "stream-next-offset") != Some(start + stored.len() as u64) {
            return Err(Failure::invalid_response(&format!(
                "the data at offset {start} does not have its stored length: if {} has http.state_offsets, upgrade it",
                self.remote.server.url
            )));
        }
        Ok(stored)
    }

    async fn get(&self, url: &Uri) -> Result<Response<Bytes>, Failure> {
        let url = target::with_query(url, &[LINEARIZABLE])?;
        let response = self.remote.call(|| self.request(Method::GET, &url)).await;
        response.map_err(|failure| match failure.status() {
            Some(404 | 410 | 412) => {
                let message = format!(
                    "the stream changed while it was read ({}); repeat the command",
                    failure.code()
                );
                Failure::refused(CHANGED, message)
            }
            _ => failure,
        })
    }
}

impl SourceStream for ServerStream<'_> {
    async fn open(&mut self) -> Result<Option<StreamInfo>, Failure> {
        let url = target::with_query(&self.url, &[LINEARIZABLE])?;
        let Some(response) = found(self.remote.call(|| Request::head(&url)).await)? else {
            return Ok(None);
        };
        next_offset(response.headers())?;
        self.info = StreamInfo::of(response.headers());
        self.etag = header(response.headers(), "etag").unwrap_or_default().to_owned();
        self.foreign = ForeignReader::default();
        if self.info.earliest_offset > 0 && self.info.snapshot_offset.is_none() {
            let url = target::with_query(&target::resource(&self.url, "bootstrap")?, &[LINEARIZABLE])?;
            self.info.snapshot_lost = found(self.remote.call(|| Request::head(&url)).await)?.is_none();
        }
        Ok(Some(self.info.clone()))
    }

    async fn read(&mut self, offset: u64) -> Result<Bytes, Failure> {
        match self.info.tail_offset {
            Some(tail) => self.read_range(offset, tail).await,
            None => self.foreign.read(self.remote, &self.url, offset).await,
        }
    }

    async fn snapshot(&mut self) -> Result<Option<(SnapshotInfo, Bytes)>, Failure> {
        let Some(offset) = self.info.snapshot_offset else {
            return Ok(None);
        };
        let (head, blob) = self.get(&self.resource("snapshot", offset)?).await?.into_parts();
        let content_type = StreamInfo::of(&head.headers).content_type;
        Ok(Some((SnapshotInfo { offset, content_type }, blob)))
    }
}
