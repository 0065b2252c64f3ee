//! HTTP client for the requests that a node sends to other services: key sets and traces.
//!
//! | file | holds |
//! |---|---|
//! | `proxy` | the choice of a proxy |
//! | `redirect`, `verifier` | redirects and certificate verification, shared with the commands |

mod error;
#[cfg(test)]
pub(crate) mod mock;
mod proxy;
pub(crate) mod redirect;
#[cfg(test)]
mod tests;
pub(crate) mod verifier;

use std::time::Duration;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, Uri, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper_util::client::proxy::matcher::Intercept;
use net::rt::{self, Mutex};
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;

use error::BoxError;
pub(crate) use error::{RequestError, root_cause, tls_error};
pub(crate) use node_transfer::client::headers;
pub(crate) use node_transfer::client::target::{origin, parse_url};
pub(crate) use proxy::Proxies;

/// The `User-Agent` of all requests.
const USER_AGENT: HeaderValue = HeaderValue::from_static(concat!("holdfast/", env!("CARGO_PKG_VERSION")));

/// How long a request may take. Each redirect has its own time, since it needs another name lookup and connection.
const TIMEOUT: Duration = Duration::from_secs(15);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The largest response body, after decompression.
const BODY_BYTES_MAX: usize = 1 << 20;

/// The request headers that follow a redirect to another origin. Any other may hold a credential.
const PUBLIC_HEADERS: [header::HeaderName; 4] = [
    header::ACCEPT,
    header::CACHE_CONTROL,
    header::CONTENT_ENCODING,
    header::CONTENT_TYPE,
];

/// What all clients share. Their callers follow redirects, because the library would let one leave TLS.
pub(crate) fn builder(tls: ClientConfig) -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .user_agent(USER_AGENT)
        .connect_timeout(CONNECT_TIMEOUT)
}

/// Sends requests with small responses, each on a new connection.
pub(crate) struct Client {
    proxies: Proxies,
    /// Loaded on first use and after a failure, so that a change of the trust store needs no restart.
    tls: Mutex<Option<ClientConfig>>,
}

impl Client {
    pub(crate) fn new(proxies: Proxies) -> Self {
        Self {
            proxies,
            tls: Mutex::default(),
        }
    }

    /// Sends a request and follows redirects. Returns the last response, whatever its status.
    ///
    /// # Errors
    /// If there is no complete response. The message contains no credentials.
    pub(crate) async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, RequestError> {
        if let Some(credentials) = basic_credentials(request.uri()) {
            request
                .headers_mut()
                .entry(header::AUTHORIZATION)
                .or_insert(credentials);
        }
        for _ in 0..=redirect::REDIRECTS_MAX {
            let sent = rt::timeout(TIMEOUT, self.send_once(request.clone())).await;
            let response = sent.map_err(|_| RequestError::Timeout(TIMEOUT))??;
            let Some(next) = redirect::target(request.uri(), request.method(), response.status(), response.headers())
            else {
                return Ok(response);
            };
            if !redirect::keeps_credentials(request.uri(), &next) {
                let public = request
                    .headers()
                    .iter()
                    .filter(|(name, _)| PUBLIC_HEADERS.contains(name));
                let public: HeaderMap = public.map(|(name, value)| (name.clone(), value.clone())).collect();
                *request.headers_mut() = public;
            }
            *request.uri_mut() = next;
        }
        Err(RequestError::TooManyRedirects)
    }

    async fn send_once(&self, request: Request<Bytes>) -> Result<Response<Bytes>, RequestError> {
        let url = request.uri().clone();
        let proxy = self.proxies.of(&url);
        let uses_tls = redirect::is_https(&url) || proxy.as_ref().is_some_and(|proxy| redirect::is_https(proxy.uri()));
        let tls = self.tls(uses_tls).await?;
        exchange(request, proxy.as_ref(), tls).await.map_err(|error| {
            *self.tls.acquire() = None;
            RequestError::Transport {
                server: origin(&url),
                proxy: proxy.as_ref().map(|proxy| origin(proxy.uri())),
                error,
            }
        })
    }

    async fn tls(&self, is_used: bool) -> Result<ClientConfig, RequestError> {
        if !is_used {
            return Ok(verifier::trusting(Some(Vec::new()))?.with_no_client_auth());
        }
        let loaded = self.tls.acquire().clone();
        if let Some(config) = loaded {
            return Ok(config);
        }
        let loading = rt::blocking(|| verifier::trusting(Some(verifier::system_certificates()?)));
        let builder = loading.await.map_err(|error| RequestError::TrustTask(error.into()))??;
        let config = builder.with_no_client_auth();
        *self.tls.acquire() = Some(config.clone());
        Ok(config)
    }
}

async fn exchange(
    request: Request<Bytes>,
    proxy: Option<&Intercept>,
    tls: ClientConfig,
) -> Result<Response<Bytes>, BoxError> {
    let mut client = builder(tls)
        .http1_title_case_headers()
        .http1_allow_spaces_after_header_name_in_responses(true)
        .http1_allow_obsolete_multiline_headers_in_responses(true)
        .http1_ignore_invalid_headers_in_responses(true);
    if let Some(intercept) = proxy {
        let proxy = reqwest::Proxy::all(intercept.uri().to_string())?;
        let credentials = intercept.basic_auth().cloned();
        client = client.proxy(credentials.into_iter().fold(proxy, reqwest::Proxy::custom_http_auth));
    }
    let response = client.build()?.execute(request.try_into()?).await?;
    let (head, body) = Response::from(response).into_parts();
    match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(format!("the response exceeds {} MiB", BODY_BYTES_MAX >> 20).into())
        }
        Err(error) => Err(error),
    }
}

/// `Authorization` for a URL with `user:password@`.
fn basic_credentials(url: &Uri) -> Option<HeaderValue> {
    let (credentials, _) = url.authority()?.as_str().rsplit_once('@')?;
    let mut decoded: Vec<u8> = percent_decode_str(credentials).collect();
    if !credentials.contains(':') {
        decoded.push(b':');
    }
    let mut value = HeaderValue::try_from(format!("Basic {}", BASE64_STANDARD.encode(decoded))).ok()?;
    value.set_sensitive(true);
    Some(value)
}
