//! Handling of a request: received, checked, executed, answered, or hit by a fault.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use net::rt::{self, TcpListener, TcpStream};
use net::serve::{Limits, Protocol, Shutdown, serve_connection};
use rand::RngExt;
use storage::cold::ColdStore;
use storage::error::ColdError;

use super::body::ResponseBody;
use super::fault::RequestFault;
use super::request::{Operation, ParsedRequest};
use super::response::{self, S3Error};
use super::{PORT, SimulatedS3, State, listing, signature};
use crate::clock::EPOCH_MS;
use crate::events::word_of;
use crate::net::Net;

/// How long a request takes, in milliseconds.
const WORK_MS: std::ops::Range<u64> = 4..45;
/// How long a connection may be idle: short, so that clients meet connections that were just closed.
const IDLE: Duration = Duration::from_secs(5);
/// How often a page of a listing is shorter than requested, which S3 may do.
const SHORT_PAGE_CHANCE: f64 = 0.2;

/// What happens to a request, decided when it was received.
struct RequestPlan {
    fault: Option<RequestFault>,
    time: Duration,
    /// Whether it takes effect at the beginning of its time, not at the end.
    early: bool,
}

impl SimulatedS3 {
    /// Its address.
    pub(super) fn addr(&self) -> SocketAddr {
        Net::addr(self.0.host, PORT)
    }

    /// Serves until its host goes down.
    pub(super) async fn listen(self) {
        let addr = self.addr().to_string();
        let listener = TcpListener::bind(&addr).await.expect("the port is free on its host");
        while let Ok((stream, from)) = listener.accept().await {
            drop(rt::spawn("s3 connection", self.clone().handle_connection(stream, from)));
        }
    }

    async fn handle_connection(self, stream: TcpStream, from: SocketAddr) {
        let service = service_fn(|request| {
            let s3 = self.clone();
            async move {
                // A received request is completed even if the client gives up: an abandoned put may take effect at any
                // later time.
                let work = rt::spawn("s3 request", s3.receive(request, from));
                work.await.unwrap_or_else(|ended| Err(io::Error::other(ended)))
            }
        });
        let limits = Limits {
            head_patience: IDLE,
            ..Limits::default()
        };
        // The result is of no interest to the server.
        drop(serve_connection(stream, Protocol::Http1, service, &limits, &Shutdown::new()).await);
    }

    async fn receive(self, request: Request<Incoming>, from: SocketAddr) -> io::Result<Response<ResponseBody>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        let number = {
            let mut state = self.state();
            state.requests += 1;
            state.requests
        };
        let checked = signature::check(&head, &body, self.now_ms()).and_then(|()| ParsedRequest::read(&head, body));
        let mut answer = match checked {
            Ok(request) => self.answer(request, from).await?,
            Err(refusal) => refusal.answer(),
        };
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(self.now_ms());
        let headers = answer.headers_mut();
        headers.insert("date", response::value(&httpdate::fmt_http_date(now)));
        headers.insert("x-amz-request-id", response::value(&format!("{number:016X}")));
        Ok(answer)
    }

    async fn answer(&self, request: ParsedRequest, from: SocketAddr) -> io::Result<Response<ResponseBody>> {
        let ParsedRequest { what, name } = request;
        let RequestPlan { fault, time, early } = self.plan(&what, &name);
        let refused = match fault {
            Some(RequestFault::InternalErrorBefore) => Some(S3Error::InternalError),
            Some(RequestFault::SlowDown) => Some(S3Error::SlowDown),
            Some(RequestFault::Expired) => Some(S3Error::ExpiredToken),
            Some(RequestFault::Conflict) => Some(S3Error::ConditionalRequestConflict),
            Some(RequestFault::Unavailable) => Some(S3Error::ServiceUnavailable),
            _ => None,
        };
        if let Some(refusal) = refused {
            rt::sleep(time).await;
            return Ok(refusal.answer());
        }
        if fault == Some(RequestFault::ResetBefore) {
            rt::sleep(time).await;
            return Err(self.reset(from));
        }
        let stale = fault == Some(RequestFault::Lags);
        let answer = if early {
            let answer = self.effect(what, stale).await;
            rt::sleep(time).await;
            answer
        } else {
            rt::sleep(time).await;
            self.effect(what, stale).await
        };
        let answer = answer.unwrap_or_else(S3Error::answer);
        match fault {
            Some(RequestFault::InternalErrorAfter) => Ok(S3Error::InternalError.answer()),
            Some(RequestFault::ResetAfter) => Err(self.reset(from)),
            Some(RequestFault::Truncated) => Ok(answer.map(|body| {
                let bytes = self.state().rng.random_range(0..body.len().max(1));
                body.truncated_to(bytes)
            })),
            Some(RequestFault::Corrupted) => Ok(answer.map(|body| body.map(|bytes| self.flip_bit(bytes)))),
            _ => Ok(answer),
        }
    }

    /// Executes the operation, and returns the response of a healthy server.
    async fn effect(&self, what: Operation, stale: bool) -> Result<Response<ResponseBody>, S3Error> {
        let cold = &self.0.cold;
        match what {
            Operation::Put { key, body } => {
                self.store(&key, body).await?;
                Ok(response::done(200))
            }
            Operation::Begin { key } => {
                let upload = self.state().uploads.begin(key.clone());
                Ok(response::begun(&key, upload))
            }
            Operation::Part { upload, number, body } => {
                let tag = self.state().uploads.take(upload, number, body)?;
                Ok(response::took(&tag))
            }
            Operation::Complete { key, upload, parts } => {
                let whole = self.state().uploads.whole(upload, &key, &parts)?;
                self.store(&key, whole).await?;
                self.state().uploads.end(upload)?;
                Ok(response::completed(&key))
            }
            Operation::Abort { upload } => {
                self.state().uploads.end(upload)?;
                Ok(response::done(204))
            }
            Operation::Get { key, range } => {
                if cold.objects().info(&key).is_some_and(|info| info.is_archived) {
                    return Err(S3Error::InvalidObjectState);
                }
                let found = cold.objects().get_range(&key, 0..u64::MAX).await;
                let object = found.map_err(|_| S3Error::NoSuchKey)?;
                let total = object.len() as u64;
                match range {
                    None => Ok(response::whole(object)),
                    Some(range) if range.start >= total => Err(S3Error::InvalidRange),
                    Some(range) => {
                        let end = range.end.min(total);
                        let bytes = object.slice(range.start as usize..end as usize);
                        Ok(response::part(bytes, range.start, total))
                    }
                }
            }
            Operation::List(listing) => {
                let mut keys = cold.objects().keys();
                let state = &mut *self.state();
                if stale {
                    let lag_ns = state.faults.list_lag_max.as_nanos() as u64;
                    let ago = state.rng.random_range(0..=lag_ns);
                    keys = state.recent.as_of(self.0.control.now_ns().saturating_sub(ago), keys);
                }
                let mut page = listing::page(&listing, keys);
                let mut most = listing.keys_max;
                if most > 0 && page.len() > 1 && state.rng.random_bool(SHORT_PAGE_CHANCE) {
                    most = state.rng.random_range(1..=most.min(page.len()));
                }
                // A page without a key could not say where the next one begins.
                let more = page.len() > most && most > 0;
                page.truncate(most);
                // A stale listing has objects that no longer exist.
                let info = |key: String| cold.objects().info(&key).unwrap_or_else(|| key.into());
                let page: Vec<_> = page.into_iter().map(info).collect();
                Ok(response::page(&listing, &page, more))
            }
            Operation::Delete { key } => {
                if cold.objects().keys().contains(&key) {
                    self.changed(&key, false);
                }
                match cold.objects().delete(&key).await {
                    Ok(()) => Ok(response::done(204)),
                    Err(_) => Err(S3Error::InvalidArgument("an invalid key")),
                }
            }
        }
    }

    async fn store(&self, key: &str, object: Bytes) -> Result<(), S3Error> {
        let cold = &self.0.cold;
        match cold.objects().put_if_absent(key, vec![object]).await {
            Ok(()) => {
                cold.count_put(key);
                self.changed(key, true);
                Ok(())
            }
            Err(ColdError::Exists) => Err(S3Error::PreconditionFailed),
            Err(_) => Err(S3Error::InvalidArgument("an invalid key")),
        }
    }

    fn plan(&self, what: &Operation, name: &str) -> RequestPlan {
        let state = &mut *self.state();
        let State {
            rng,
            faults,
            next,
            outage,
            ..
        } = state;
        let next = if next.front().is_some_and(|fault| fault.applies_to(what)) {
            next.pop_front()
        } else {
            None
        };
        let out = outage.map(|_| RequestFault::Unavailable);
        let fault = next.or(out).or_else(|| faults.sample(what, rng));
        if let Some(fault) = fault {
            *state.occurrences.entry(fault).or_default() += 1;
            let words = fault.words();
            let word = word_of([name, words].map(str::as_bytes));
            self.0.events.record(word, format_args!("{name} {words}"));
        }
        RequestPlan {
            fault,
            time: Duration::from_millis(rng.random_range(WORK_MS)) + faults.slow_first_byte,
            early: rng.random_bool(0.5),
        }
    }

    fn reset(&self, from: SocketAddr) -> io::Error {
        self.0.net.reset_between(from, self.addr());
        io::ErrorKind::ConnectionReset.into()
    }

    fn flip_bit(&self, bytes: Bytes) -> Bytes {
        if bytes.is_empty() {
            return bytes;
        }
        let mut bytes = bytes.to_vec();
        let rng = &mut self.state().rng;
        let at = rng.random_range(0..bytes.len());
        bytes[at] ^= 1 << rng.random_range(0..8);
        self.0.cold.count_flip();
        bytes.into()
    }

    fn changed(&self, key: &str, created: bool) {
        let now_ns = self.0.control.now_ns();
        self.state().recent.changed(now_ns, key, created);
    }

    /// The server's clock, which is right.
    fn now_ms(&self) -> u64 {
        EPOCH_MS + self.0.control.now_ns() / 1_000_000
    }
}
