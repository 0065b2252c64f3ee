//! A write to a stream: PUT, POST or DELETE, as a request of its own or as an item of `POST /v1/append`.
//!
//! Both forms are parsed here. Authorization and the handlers see only the result, so they cannot treat the two
//! differently.

use http::{HeaderMap, Method, header};
use node_dataplane::service::Expected;
use node_model::stream::{
    Append, Condition, Create, Delete, ForkRequest, IncarnationToken, LifecycleOptions, Offset, SequenceHeaders,
    StreamName,
};
use node_policy::config;

use super::{
    forks, lifecycle,
    write_headers::{self, UntypedAppend},
};
use crate::http::{
    errors::{ApiError, ErrorCode},
    headers::{Headers, STREAM_IDLE_TIMEOUT, condition, if_match, if_match_offset, incarnation},
};

/// A write, without its body.
#[derive(Debug)]
pub(in crate::http) struct Write {
    pub(in crate::http) stream: StreamName,
    pub(in crate::http) action: WriteAction,
    pub(in crate::http) options: SharedOptions,
    /// Whether it has `Stream-Idle-Timeout`, valid or not.
    has_idle_timeout: bool,
    deferred: DeferredError,
}

/// The first error among the headers that are judged only after authorization, so that a client without the right gets
/// 401 or 403.
#[derive(Debug, Default)]
struct DeferredError(Option<Box<ApiError>>);

impl DeferredError {
    /// A default replaces an invalid value. Such a write is authorized, but never executed.
    fn or_default<T: Default>(&mut self, parsed: Result<T, ApiError>) -> T {
        parsed.unwrap_or_else(|error| {
            self.0.get_or_insert_with(|| Box::new(error));
            T::default()
        })
    }
}

/// The headers that apply to several actions.
#[derive(Debug, Default)]
pub(in crate::http) struct SharedOptions {
    /// `Stream-Incarnation`
    pub(in crate::http) incarnation: Option<IncarnationToken>,
    pub(in crate::http) if_none_match: Option<Condition>,
    /// The offset in `If-Match`, at which the stream must end.
    pub(in crate::http) if_tail: Option<(Offset, Option<IncarnationToken>)>,
    pub(in crate::http) lifecycle: LifecycleOptions,
}

/// What a write does. Large, rare variants are boxed, because the future of every append holds this.
#[derive(Debug)]
pub(in crate::http) enum WriteAction {
    /// PUT.
    Create(Box<Creation>),
    /// PUT with `Stream-Forked-From`.
    Fork(Box<ForkCreation>),
    /// POST.
    Append(UntypedAppend),
    /// POST with `Stream-Create: true`, and the PUT that it implies.
    AppendOrCreate(UntypedAppend, Box<Creation>),
    /// POST with `Stream-Keep-Alive: true`.
    KeepAlive,
    /// POST with `Stream-Claim: true`.
    Claim(Append),
    /// DELETE.
    Delete(Delete),
    /// DELETE with `Stream-Discard: true`.
    Discard,
}

/// A stream to create.
#[derive(Debug)]
pub(in crate::http) struct Creation {
    pub(in crate::http) create: Create,
    pub(in crate::http) sequence: SequenceHeaders,
    pub(in crate::http) json_mode: bool,
    /// `Stream-Start-Offset`
    pub(in crate::http) start: Option<Offset>,
}

/// A fork to create.
#[derive(Debug)]
pub(in crate::http) struct ForkCreation {
    pub(in crate::http) request: ForkRequest,
    pub(in crate::http) sequence: SequenceHeaders,
    pub(in crate::http) source: Expected,
    /// `Stream-Mode: json`
    pub(in crate::http) needs_json: bool,
}

impl Write {
    /// Parses the headers of a PUT, POST or DELETE. The result is boxed, because it is passed through several futures.
    ///
    /// # Errors
    /// 400 for an invalid header, or headers that exclude each other. [`Write::require_valid`] reports the remaining ones.
    pub(super) fn parse(
        method: &Method,
        stream: StreamName,
        headers: &impl Headers,
        http: &config::Http,
    ) -> Result<Box<Self>, ApiError> {
        let mut options = SharedOptions {
            if_none_match: condition(headers, &header::IF_NONE_MATCH)?,
            if_tail: if_match_offset(headers),
            ..SharedOptions::default()
        };
        let start = write_headers::start_offset(method, headers)?;
        let mut deferred = DeferredError::default();
        let action = match *method {
            Method::PUT => {
                let action = put(headers, start, http, &mut deferred)?;
                options.lifecycle = deferred.or_default(lifecycle::lifecycle(headers, true));
                action
            }
            Method::POST if write_headers::creates_missing(headers)? => {
                let append = write_headers::append(headers)?;
                options.lifecycle = deferred.or_default(lifecycle::lifecycle(headers, true));
                let creation = deferred.or_default(implied_creation(headers).map(Some));
                let creation = creation.map_or_else(|| implied_creation(&HeaderMap::new()), Ok)?;
                WriteAction::AppendOrCreate(append, creation)
            }
            Method::POST => {
                let action = post(headers, &mut deferred)?;
                options.lifecycle = deferred.or_default(lifecycle::lifecycle(headers, false));
                action
            }
            _ => {
                debug_assert_eq!(method, Method::DELETE, "the method is not that of a write");
                delete(headers, &mut deferred)?
            }
        };
        options.incarnation = deferred.or_default(incarnation(headers));
        Ok(Box::new(Self {
            stream,
            action,
            options,
            has_idle_timeout: headers.has(&STREAM_IDLE_TIMEOUT),
            deferred,
        }))
    }

    /// Must succeed between the authorization and the execution.
    ///
    /// # Errors
    /// 400 for an invalid header whose error [`Write::parse`] has deferred.
    pub(in crate::http) fn require_valid(&self) -> Result<(), ApiError> {
        self.deferred.0.as_deref().cloned().map_or(Ok(()), Err)
    }

    /// Must succeed before anything looks at the stream, whose state would otherwise hide the mistake.
    ///
    /// # Errors
    /// 400 if the headers require a body, or exclude one.
    pub(in crate::http) fn check_body(&self, has_body: bool) -> Result<(), ApiError> {
        let message = match &self.action {
            WriteAction::Append(append) | WriteAction::AppendOrCreate(append, _) => return append.check_body(has_body),
            WriteAction::KeepAlive if has_body => {
                "Stream-Keep-Alive cannot be combined with a body; every append restarts the idle timeout"
            }
            WriteAction::Claim(_) if has_body => {
                "Stream-Claim cannot be combined with a body; an append needs only Stream-Seq"
            }
            _ => return Ok(()),
        };
        Err(ErrorCode::BadHeader.with_message(message))
    }

    /// Whether it closes its stream, at once or through an idle timeout.
    pub(in crate::http) fn closes(&self) -> bool {
        let closes_now = match &self.action {
            WriteAction::Create(creation) => creation.create.closed,
            WriteAction::Fork(fork) => fork.request.closed,
            WriteAction::Append(append) | WriteAction::AppendOrCreate(append, _) => append.closes(),
            WriteAction::KeepAlive | WriteAction::Claim(_) | WriteAction::Delete(_) | WriteAction::Discard => false,
        };
        closes_now || self.has_idle_timeout
    }

    /// Whether it is a POST with producer headers.
    pub(in crate::http) fn is_producer_append(&self) -> bool {
        match &self.action {
            WriteAction::Append(append) | WriteAction::AppendOrCreate(append, _) => append.has_producer(),
            WriteAction::Claim(append) => append.producer.is_some(),
            _ => false,
        }
    }

    /// The condition of its action, if that can have one.
    pub(in crate::http) fn if_match(&mut self) -> Option<&mut Option<Condition>> {
        match &mut self.action {
            WriteAction::Create(creation) => Some(&mut creation.create.if_match),
            WriteAction::Fork(fork) => Some(&mut fork.request.if_match),
            WriteAction::Append(untyped) => Some(&mut untyped.append.if_match),
            WriteAction::Claim(append) => Some(&mut append.if_match),
            WriteAction::Delete(delete) => Some(&mut delete.if_match),
            WriteAction::AppendOrCreate(..) | WriteAction::KeepAlive | WriteAction::Discard => None,
        }
    }

    /// Whether it is a DELETE, whose body is ignored.
    pub(in crate::http) fn is_deletion(&self) -> bool {
        matches!(self.action, WriteAction::Delete(_) | WriteAction::Discard)
    }
}

fn put(
    headers: &impl Headers,
    start: Option<Offset>,
    http: &config::Http,
    deferred: &mut DeferredError,
) -> Result<WriteAction, ApiError> {
    if let Some(request) = forks::request(headers, http)? {
        return Ok(WriteAction::Fork(Box::new(ForkCreation {
            request,
            sequence: deferred.or_default(write_headers::sequence(headers)),
            source: deferred.or_default(forks::expected_source(headers)),
            needs_json: deferred.or_default(write_headers::asks_for_json(headers)),
        })));
    }
    let create = write_headers::create(headers)?;
    Ok(WriteAction::Create(Box::new(Creation {
        sequence: deferred.or_default(write_headers::sequence(headers)),
        json_mode: deferred.or_default(write_headers::json_mode(headers, &create.content_type)),
        create,
        start,
    })))
}

fn post(headers: &impl Headers, deferred: &mut DeferredError) -> Result<WriteAction, ApiError> {
    let append = write_headers::append(headers)?;
    let is_keep_alive = deferred.or_default(lifecycle::is_keep_alive(headers));
    let is_claim = deferred.or_default(lifecycle::is_claim(headers));
    Ok(if is_keep_alive {
        WriteAction::KeepAlive
    } else if is_claim {
        WriteAction::Claim(append.without_body())
    } else {
        WriteAction::Append(append)
    })
}

/// The stream of a POST with `Stream-Create: true`. It is open and has no producer, because the append is still to
/// come.
fn implied_creation(headers: &impl Headers) -> Result<Box<Creation>, ApiError> {
    let create = Create {
        closed: false,
        ..write_headers::create(headers)?
    };
    Ok(Box::new(Creation {
        json_mode: write_headers::json_mode(headers, &create.content_type)?,
        create,
        sequence: SequenceHeaders::default(),
        start: None,
    }))
}

fn delete(headers: &impl Headers, deferred: &mut DeferredError) -> Result<WriteAction, ApiError> {
    let if_match = if_match(headers)?;
    Ok(match deferred.or_default(lifecycle::is_discard(headers)) {
        true => WriteAction::Discard,
        false => WriteAction::Delete(Delete { if_match }),
    })
}
