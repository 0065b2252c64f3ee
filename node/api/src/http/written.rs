//! The result of a successful write to a stream. It becomes a response, or a line of the response to `POST /v1/append`.

use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use node_model::stream::{LastAccepted, Outcome, StreamPosition};

use super::{
    errors::ApiError,
    headers::{PRODUCER_EPOCH, PRODUCER_SEQ, PRODUCER_TRANSIENT, TRUE},
    response::{self, Field},
    response_body::ResponseBody,
};

/// The result of a handler of writes.
pub(super) type WriteResult = Result<Written, ApiError>;

#[derive(Debug)]
pub(super) struct Written {
    pub(super) status: StatusCode,
    /// `None` after a deletion.
    pub(super) position: Option<StreamPosition>,
    pub(super) producer: Option<LastAccepted>,
    /// Whether it confirms `Producer-Transient`.
    pub(super) is_transient: bool,
    /// The headers with the settings of the stream, after a PUT.
    pub(super) settings: Option<Box<HeaderMap>>,
}

impl Written {
    pub(super) fn new(status: StatusCode, position: Option<StreamPosition>, producer: Option<LastAccepted>) -> Self {
        Self {
            status,
            position,
            producer,
            is_transient: false,
            settings: None,
        }
    }

    /// The result of a POST: 200 if a producer's append with a body was `stored`, 204 otherwise.
    pub(super) fn of_append(outcome: Outcome, stored: bool) -> WriteResult {
        let (status, position, producer) = match outcome {
            Outcome::Appended { position, producer } if stored && producer.is_some() => {
                (StatusCode::OK, position, producer)
            }
            Outcome::Appended { position, producer } => (StatusCode::NO_CONTENT, position, producer),
            Outcome::Duplicate { position, producer } => (StatusCode::NO_CONTENT, position, Some(producer)),
            Outcome::AlreadyClosed { position } | Outcome::Alive { position, .. } => {
                (StatusCode::NO_CONTENT, position, None)
            }
            other => return Err(response::unexpected_outcome("POST", &other)),
        };
        Ok(Self::new(status, Some(position), producer))
    }

    /// The result of a DELETE.
    pub(super) fn of_deletion(outcome: &Outcome) -> WriteResult {
        match outcome {
            Outcome::Deleted => Ok(Self::new(StatusCode::NO_CONTENT, None, None)),
            other => Err(response::unexpected_outcome("DELETE", other)),
        }
    }

    /// Passes each header to `put`.
    pub(super) fn visit_headers(&self, mut put: impl FnMut(&HeaderName, Field<'_>)) {
        if let Some(position) = &self.position {
            response::visit_position(position, &mut put);
        }
        if let Some(LastAccepted { epoch, seq }) = self.producer {
            put(&PRODUCER_EPOCH, Field::Number(epoch));
            put(&PRODUCER_SEQ, Field::Number(seq));
        }
        if self.is_transient {
            put(&PRODUCER_TRANSIENT, Field::Value(&TRUE));
        }
        for (name, value) in self.settings.iter().flat_map(|settings| settings.iter()) {
            put(name, Field::Value(value));
        }
    }

    pub(super) fn to_response(&self) -> Response<ResponseBody> {
        let mut response = response::empty(self.status);
        let headers = response.headers_mut();
        self.visit_headers(|name, field| drop(headers.insert(name, HeaderValue::from(field))));
        response
    }
}
