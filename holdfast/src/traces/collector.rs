//! Delivery of batches of spans, with the retries and the throttling of the OTLP/HTTP specification.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use net::rt::{self, Instant};
use opentelemetry_http::{HttpClient, HttpError};
use tokio::{runtime::Handle, sync::Mutex};

use crate::http_client::{Client, RequestError, headers::retry_after};

/// How often a batch is sent before it is dropped.
const ATTEMPTS_MAX: u32 = 5;

/// The delay after a batch's first failure. It doubles with each further one.
const FIRST_DELAY: Duration = Duration::from_millis(250);

/// The longest `Retry-After` that is honoured.
const DELAY_MAX: Duration = Duration::from_secs(600);

/// Why a batch was not delivered.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("the collector responded with {0}")]
    Status(StatusCode),
    #[error(transparent)]
    Request(RequestError),
}

/// The transport of the exporter. While it waits, the exporter's bounded queue fills and then drops new spans.
pub(super) struct Collector {
    /// The exporter calls from a thread of its own.
    runtime: Handle,
    sender: Arc<Mutex<Sender>>,
}

struct Sender {
    client: Client,
    /// No request is sent before this, whichever batch it carries.
    not_before: Instant,
    /// Whether the last attempt failed: an outage is logged once.
    is_failing: bool,
}

impl Collector {
    pub(super) fn new(client: Client) -> Self {
        let sender = Sender {
            client,
            not_before: Instant::now(),
            is_failing: false,
        };
        Self {
            runtime: Handle::current(),
            sender: Arc::new(Mutex::new(sender)),
        }
    }
}

impl std::fmt::Debug for Collector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Collector").finish_non_exhaustive()
    }
}

#[async_trait::async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let sender = self.sender.clone();
        let delivery = async move { sender.lock().await.deliver(request).await };
        Ok(self.runtime.spawn(delivery).await??)
    }
}

impl Sender {
    async fn deliver(&mut self, request: Request<Bytes>) -> Result<Response<Bytes>, ExportError> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            rt::sleep_until(self.not_before).await;
            let (error, delay) = match self.client.send(request.clone()).await {
                Ok(response) if response.status().is_success() => {
                    self.is_failing = false;
                    return Ok(response);
                }
                Ok(response) => (
                    ExportError::Status(response.status()),
                    retry_delay(Some(&response), attempt),
                ),
                Err(error) => (ExportError::Request(error), retry_delay(None, attempt)),
            };
            if !std::mem::replace(&mut self.is_failing, true) {
                tracing::warn!(
                    event = "traces_lost",
                    error = error.to_string(),
                    "cannot export traces to traces.endpoint; spans may be dropped"
                );
            }
            self.not_before = Instant::now() + delay.unwrap_or_default();
            if delay.is_none() || attempt == ATTEMPTS_MAX {
                return Err(error);
            }
        }
    }
}

/// The delay after a failed attempt, or `None` if the batch must not be sent again.
fn retry_delay(response: Option<&Response<Bytes>>, attempt: u32) -> Option<Duration> {
    let requested = match response {
        None => None,
        Some(response) if matches!(response.status().as_u16(), 429 | 502..=504) => retry_after(response.headers()),
        Some(_) => return None,
    };
    let backoff = FIRST_DELAY * (1 << (attempt - 1));
    Some(requested.unwrap_or_default().clamp(backoff, DELAY_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http_client::{
        Proxies,
        mock::{MockServer, response},
    };

    #[test]
    fn the_status_and_retry_after_determine_the_delay() {
        let table = [
            // status, Retry-After, attempt, delay in ms
            (400, "5", 1, None),
            (401, "", 1, None),
            (500, "", 1, None),
            (502, "", 1, Some(250)),
            (504, "", 3, Some(1000)),
            (429, "45", 1, Some(45_000)),
            (503, "0", 2, Some(500)),
            (503, "86400", 1, Some(600_000)),
        ];
        for (status, retry_after, attempt, expected) in table {
            let response = Response::builder().status(status).header("retry-after", retry_after);
            let delay = retry_delay(Some(&response.body(Bytes::new()).unwrap()), attempt);
            assert_eq!(delay, expected.map(Duration::from_millis), "{status} {retry_after}");
        }
        assert_eq!(retry_delay(None, 1), Some(FIRST_DELAY));
    }

    #[test]
    fn a_throttled_batch_is_sent_again_and_a_rejected_one_is_not() {
        let test = async {
            let statuses = ["503 Unavailable", "200 OK", "400 Bad Request"];
            let server = MockServer::start(None, statuses.map(|status| response(status, "")).into()).await;
            let collector = Collector::new(Client::new(Proxies::from_variables(|_| None)));
            let batch = Request::post(format!("http://{}/v1/traces", server.address));
            let batch = batch.body(Bytes::from_static(b"spans")).unwrap();
            assert!(collector.send_bytes(batch.clone()).await.is_ok());
            assert_eq!(server.requests().len(), 2);
            let error = collector.send_bytes(batch).await.unwrap_err();
            assert!(error.to_string().contains("400"), "{error}");
            assert_eq!(server.requests().len(), 3);
        };
        rt::block_on(test).unwrap();
    }
}
