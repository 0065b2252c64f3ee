//! Client of a server, which translates between steps and HTTP.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderValue, Request, Response, request::Builder};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::{body::Frame, client::conn::http1};
use net::{conn::HyperIo, rt, serve::Client};
use node::stream::is_json;

use node_testkit::server::positions;

use crate::{
    answer::{Answer, CONTROL, Offsets},
    events,
    step::{Fork, Step, TokenRef},
};

/// Longer than a long-poll with the server's default timeout.
const TIMEOUT: Duration = Duration::from_secs(40);

pub(crate) struct Remote {
    client: Client,
    origin: String,
    /// Prefix of the streams of this sequence.
    prefix: String,
    streams: BTreeMap<usize, StreamInfo>,
    /// The ETag of the last answer to each method, path and query.
    tags: BTreeMap<String, String>,
}

/// What the server has returned for a stream.
#[derive(Default)]
struct StreamInfo {
    offsets: Offsets,
    /// The tags in answers to writes and HEAD.
    tags: Offsets,
    json: bool,
}

impl Remote {
    /// A client for a new sequence.
    pub(crate) fn new(client: Client, origin: &str, prefix: String) -> Self {
        Self {
            client,
            origin: origin.trim_end_matches('/').to_owned(),
            prefix,
            streams: BTreeMap::new(),
            tags: BTreeMap::new(),
        }
    }

    /// Sends a step and returns the normalised answer.
    pub(crate) async fn send(&mut self, step: &Step) -> Result<Answer, String> {
        let url = self.url(step);
        let request = self.headers(step, &url);
        let origin = self.origin.clone();
        let silent = |error: String| format!("{origin} did not answer {step}: {error}");
        let body = Bytes::copy_from_slice(step.body.as_bytes());
        if let Some(chunks) = step.chunks {
            let response = in_chunks(&origin, request, body, chunks).await.map_err(silent)?;
            return Ok(self.normalise(step, &url, &response));
        }
        let request = request.body(Full::new(body)).map_err(|e| e.to_string())?;
        if step.live != Some("sse") {
            let response = self.client.call(request, TIMEOUT).await;
            let response = response.map_err(|e| silent(e.to_string()))?;
            return Ok(self.normalise(step, &url, &response));
        }
        let response = self.client.open(request, TIMEOUT).await;
        let response = response.map_err(|e| silent(e.to_string()))?;
        let (head, pieces) = response.into_parts();
        let mut answer = self.normalise(step, &url, &Response::from_parts(head, Bytes::new()));
        if answer.ok() {
            let events = events::read_events(pieces).await.map_err(silent)?;
            let known = self.streams.entry(step.stream).or_default();
            let base64 = answer.header("stream-sse-data-encoding") == Some("base64");
            answer.body = events.body(base64, known.json).map_err(silent)?;
            for name in CONTROL {
                if let Some(value) = events.control.get(name) {
                    let value = match name {
                        "streamNextOffset" => known.offsets.name(&positions(value)),
                        "streamCursor" => "some".to_owned(),
                        _ => value.clone(),
                    };
                    answer.headers.insert(name, value);
                }
            }
        }
        Ok(answer)
    }

    fn url(&mut self, step: &Step) -> String {
        let path = format!("/v1/stream/{}-{}", self.prefix, step.stream);
        let mut query = Vec::new();
        match &step.offset {
            None => {}
            Some(TokenRef::Literal(text)) => query.push(format!("offset={}", text.replace(' ', "%20"))),
            Some(TokenRef::Answered(ago)) => {
                let offsets = &self.streams.entry(step.stream).or_default().offsets;
                query.push(format!("offset={}", offsets.answered(*ago)));
            }
        }
        query.extend(step.live.map(|live| format!("live={live}")));
        let query = query.join("&");
        let mark = if query.is_empty() { "" } else { "?" };
        format!("{}{path}{mark}{query}", self.origin)
    }

    fn headers(&mut self, step: &Step, url: &str) -> Builder {
        let mut request = Request::builder().method(step.method).uri(url);
        for (name, value) in &step.headers {
            request = request.header(*name, value);
        }
        if step.unless_same
            && let Some(tag) = self.tags.get(url)
        {
            request = request.header("if-none-match", tag);
        }
        if let Some(Fork { from, at }) = &step.fork {
            request = request.header("stream-forked-from", format!("/v1/stream/{}-{from}", self.prefix));
            let offsets = &self.streams.entry(*from).or_default().offsets;
            request = match at {
                None => request,
                Some(at) => request.header("stream-fork-offset", at.of(offsets)),
            };
        }
        match &step.if_match {
            None => request,
            Some(tag) => request.header("if-match", tag.of(&self.streams.entry(step.stream).or_default().tags)),
        }
    }

    /// Normalises an answer.
    fn normalise(&mut self, step: &Step, url: &str, response: &Response<Bytes>) -> Answer {
        let status = response.status().as_u16();
        let headers = response.headers();
        if status == 201 {
            let known = self.new_stream(step, headers);
            self.streams.insert(step.stream, known);
        }
        // The refusal of a fork has the tail of its source.
        let subject = match &step.fork {
            Some(fork) if status == 400 => fork.from,
            _ => step.stream,
        };
        let known = self.streams.entry(subject).or_default();
        let mut answer = Answer {
            status,
            headers: BTreeMap::new(),
            body: response.body().to_vec(),
        };
        for name in Answer::kept_headers() {
            let values: Vec<&str> = headers.get_all(name).iter().map(readable).collect();
            if values.is_empty() {
                continue;
            }
            let value = values.join(", ");
            let value = match name {
                // Event streams return the requested offset.
                "stream-next-offset" if step.live == Some("sse") && answer.ok() => "some".to_owned(),
                "stream-next-offset" => known.offsets.name(&positions(&value)),
                "stream-cursor" => "some".to_owned(),
                "etag" => {
                    if answer.ok() && step.method != "GET" {
                        known.tags.name(&value);
                    }
                    self.tags.insert(url.to_owned(), value);
                    "some".to_owned()
                }
                "location" => value.replace(&self.origin, "").replace(&self.prefix, "S"),
                _ => value,
            };
            answer.headers.insert(name, value);
        }
        answer
    }

    /// The state of a new stream.
    fn new_stream(&self, step: &Step, headers: &HeaderMap) -> StreamInfo {
        let offsets = step.fork.as_ref().and_then(|Fork { from, at }| {
            let source = &self.streams.get(from)?.offsets;
            match at {
                None => Some(source.up_to(None)),
                Some(TokenRef::Answered(ago)) => Some(source.up_to(Some(source.answered(*ago)))),
                Some(TokenRef::Literal(_)) => None,
            }
        });
        StreamInfo {
            offsets: offsets.unwrap_or_default(),
            tags: Offsets::default(),
            json: headers.get("content-type").is_some_and(|of| is_json(readable(of))),
        }
    }
}

impl TokenRef {
    /// The text to send.
    fn of<'a>(&'a self, answered: &'a Offsets) -> &'a str {
        match self {
            Self::Literal(text) => text,
            Self::Answered(ago) => answered.answered(*ago),
        }
    }
}

/// Sends a body in chunks, without a content length.
async fn in_chunks(origin: &str, request: Builder, body: Bytes, chunks: usize) -> Result<Response<Bytes>, String> {
    let authority = origin.trim_start_matches("http://");
    let len = body.len().div_ceil(chunks).max(1);
    let pieces: Vec<Bytes> = body.chunks(len).map(Bytes::copy_from_slice).collect();
    let pieces = stream::iter(pieces.into_iter().map(|piece| Ok::<_, Infallible>(Frame::data(piece))));
    let mut request = request
        .header("host", authority)
        .body(StreamBody::new(pieces))
        .map_err(|e| e.to_string())?;
    let path = request.uri().path_and_query().cloned();
    *request.uri_mut() = path.map(Into::into).unwrap_or_default();
    let answer = async {
        let socket = rt::TcpStream::connect(authority).await.map_err(|e| e.to_string())?;
        let (mut sender, connection) = http1::handshake(HyperIo::new(socket))
            .await
            .map_err(|e| e.to_string())?;
        // The pending request gets the error.
        let driver = rt::spawn("chunked request", async move { drop(connection.await) });
        let answer = sender.send_request(request).await.map_err(|e| e.to_string())?;
        let (head, body) = answer.into_parts();
        let body = body.collect().await.map_err(|e| e.to_string())?.to_bytes();
        driver.abort();
        Ok(Response::from_parts(head, body))
    };
    let in_time = rt::timeout(TIMEOUT, answer).await;
    in_time.unwrap_or_else(|_| Err("no answer in time".to_owned()))
}

fn readable(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or("(unreadable)")
}
