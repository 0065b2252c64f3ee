//! Variants of a request that the API defines as equivalent. The client sees the response that it would have got without them.

use std::io::{Read, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use http::header::{self, HeaderValue};
use http::{Method, Request, Response};
use rand::{Rng, RngExt};

/// One of so many requests has each option.
const ONE_IN: u32 = 6;

/// Longer bodies stay as they are: they test limits, at which the server closes the connection at different times.
const BODY_MAX: usize = 100 << 10;

/// Headers that change nothing, or only the handling of the connection.
const HEADERS: [(&str, &str); 6] = [
    ("origin", "https://page.example"),
    ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
    ("x-forwarded-proto", "http"),
    ("x-forwarded-proto", "https"),
    ("accept", "*/*"),
    ("cookie", "theme=dark; holdfast=1"),
];

/// How a request is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Framing {
    /// On a pooled connection, with `Content-Length`.
    #[default]
    Plain,
    /// The same without the length.
    Chunked,
    /// On a connection of its own.
    Http2,
    /// The same, whose sending side the client closes after the request.
    HalfClosed,
}

/// The options that were added to a request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Variant {
    pub(super) framing: Framing,
    accepts_gzip: bool,
}

impl Variant {
    /// Adds random options to a request.
    pub(super) fn apply(request: &mut Request<Bytes>, rng: &mut impl Rng) -> Self {
        let mut chosen = || rng.random_ratio(1, ONE_IN);
        let has = |request: &Request<Bytes>, name| request.headers().contains_key(name);
        let mut headers = Vec::from_iter(HEADERS.into_iter().filter(|_| chosen()));
        if chosen() {
            let separator = if request.uri().query().is_some() { '&' } else { '?' };
            let uri = format!("{}{separator}_=%2F+1", request.uri());
            *request.uri_mut() = uri.parse().expect("a parameter can be added");
        }
        let has_body = (1..=BODY_MAX).contains(&request.body().len());
        if has_body && !has(request, header::CONTENT_ENCODING) && chosen() {
            *request.body_mut() = compress(request.body());
            headers.push(("content-encoding", "gzip"));
        }
        // A compressed response has a weak `ETag`, which conditions treat differently.
        let is_plain = [header::ACCEPT_ENCODING, header::IF_MATCH, header::IF_NONE_MATCH]
            .into_iter()
            .all(|name| !has(request, name));
        let accepts_gzip = request.method() == Method::GET && is_plain && chosen();
        headers.extend(accepts_gzip.then_some(("accept-encoding", "br, gzip;q=1.0, identity;q=0.5")));
        let framing = match (
            has_body && chosen(),
            request.body().len() <= BODY_MAX && chosen() && chosen(),
        ) {
            (_, true) => Framing::Http2,
            (true, false) => Framing::Chunked,
            (false, false) => Framing::Plain,
        };
        if has_body && framing != Framing::Http2 && chosen() {
            headers.push(("expect", "100-continue"));
        }
        for (name, value) in headers {
            request.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        Self { framing, accepts_gzip }
    }

    /// Undoes their effect on the response.
    ///
    /// # Errors
    /// If it is not valid gzip.
    pub(super) fn undo(self, response: &mut Response<Bytes>) -> std::io::Result<()> {
        if !self.accepts_gzip || response.headers_mut().remove(header::CONTENT_ENCODING).is_none() {
            return Ok(());
        }
        let mut body = Vec::new();
        GzDecoder::new(&response.body()[..]).read_to_end(&mut body)?;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_LENGTH, body.len().into());
        let strong = headers
            .get(header::ETAG)
            .and_then(|tag| tag.as_bytes().strip_prefix(b"W/"));
        if let Some(strong) = strong.and_then(|tag| HeaderValue::from_bytes(tag).ok()) {
            headers.insert(header::ETAG, strong);
        }
        *response.body_mut() = body.into();
        Ok(())
    }
}

pub(crate) fn compress(bytes: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let written = encoder.write_all(bytes).and_then(|()| encoder.finish());
    written.expect("writing to a vector succeeds").into()
}
