//! The JWKS client: fetches the key set at `access.jwt_keys` at startup, periodically, and when a token names an unknown key.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response, StatusCode, Uri, header};
use net::rt;
use node::access::{Access, KeySetError};
use serde::Deserialize;

use crate::http_client::{self, Client, RequestError, headers, redirect};

/// Bounds on the refresh interval that `Cache-Control` asks for. The upper one is also the default.
const REFRESH_MIN: Duration = Duration::from_secs(5);
const REFRESH_MAX: Duration = Duration::from_secs(600);

/// The refresh interval of a key set that must not be cached.
const REFRESH_UNCACHEABLE: Duration = Duration::from_secs(60);

/// Bounds on the time between two fetches that unknown keys cause. Requests wait through it.
const COOLDOWN_MIN: Duration = Duration::from_secs(1);
const COOLDOWN_MAX: Duration = Duration::from_secs(4);

/// Bounds on the exponential backoff after a failure.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// Why a fetch yields no keys.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("invalid request: {0}")]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the issuer responded with {0}")]
    Status(StatusCode),
    #[error("the response is not UTF-8")]
    NotUtf8,
    #[error("the response is a web page: use the issuer's jwks_uri, or its /.well-known/openid-configuration")]
    WebPage,
    #[error("the discovery document has an invalid jwks_uri")]
    InvalidJwksUri,
    #[error(transparent)]
    KeySet(#[from] KeySetError),
}

/// When the next fetch begins: at `latest`, or from `earliest` on if a token names an unknown key.
#[derive(Debug, PartialEq, Eq)]
struct Schedule {
    earliest: Duration,
    latest: Duration,
}

impl Schedule {
    /// `futile` counts the consecutive fetches for unknown keys that changed nothing: forged tokens must not flood the issuer.
    fn after_success(freshness: Option<Duration>, futile: u32) -> Self {
        let latest = match freshness {
            None => REFRESH_MAX,
            Some(Duration::ZERO) => REFRESH_UNCACHEABLE,
            Some(freshness) => freshness.clamp(REFRESH_MIN, REFRESH_MAX),
        };
        let earliest = doubled(COOLDOWN_MIN, futile).min(COOLDOWN_MAX);
        Self { earliest, latest }
    }

    /// `failures` counts the consecutive failures before this one.
    fn after_failure(retry_after: Option<Duration>, failures: u32) -> Self {
        let backoff = doubled(BACKOFF_MIN, failures).min(BACKOFF_MAX);
        let requested = retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        Self {
            earliest: backoff.min(COOLDOWN_MAX).max(requested),
            latest: backoff.max(requested),
        }
    }
}

fn doubled(duration: Duration, times: u32) -> Duration {
    duration * (1 << times.min(16))
}

/// Keeps the keys of `access` current. After a failure the last valid key set stays in force.
pub(super) async fn keep_current(client: Client, url: Uri, access: Arc<Access>) {
    // Without credentials and query, which may be secret.
    let logged_url = format!("{}{}", http_client::origin(&url), url.path());
    let mut current = Bytes::new();
    let mut logged_error = None;
    let mut is_on_demand = false;
    let mut failures = 0_u32;
    let mut futile = 0_u32;
    loop {
        let mut response = Response::default();
        let fetching = async {
            response = fetch(&client, &url, is_on_demand).await?;
            key_set(&response).map(str::to_owned)
        };
        let schedule = match access.refresh_keys(fetching).await {
            Ok(()) => {
                if logged_error.take().is_some() {
                    tracing::info!(
                        event = "keys_fetched",
                        url = logged_url,
                        "the JWT key set is available again"
                    );
                } else {
                    tracing::debug!(event = "keys_fetched", url = logged_url, "fetched the JWT key set");
                }
                let is_futile = is_on_demand && current == response.body();
                futile = if is_futile { futile.saturating_add(1) } else { 0 };
                failures = 0;
                current = response.body().clone();
                Schedule::after_success(headers::freshness(response.headers()), futile)
            }
            Err(error) => {
                let error = error.to_string();
                if logged_error.as_ref() != Some(&error) {
                    let effect = match current.is_empty() {
                        true => "the node is not ready until it is loaded",
                        false => "the previous keys remain in use",
                    };
                    tracing::warn!(
                        event = "keys_unavailable",
                        url = logged_url,
                        error,
                        "cannot load the JWT key set (access.jwt_keys); {effect}"
                    );
                    logged_error = Some(error);
                }
                let schedule = Schedule::after_failure(headers::retry_after(response.headers()), failures);
                failures = failures.saturating_add(1);
                schedule
            }
        };
        rt::sleep(schedule.earliest).await;
        is_on_demand = rt::timeout(schedule.latest - schedule.earliest, access.keys_wanted())
            .await
            .is_ok();
    }
}

/// An OpenID Connect discovery document.
#[derive(Deserialize)]
struct Discovery {
    jwks_uri: String,
}

/// Fetches `url`, or the key set that it points to if it is a discovery document.
async fn fetch(client: &Client, url: &Uri, bypass_caches: bool) -> Result<Response<Bytes>, FetchError> {
    let response = get(client, url, bypass_caches).await?;
    let discovery = key_set(&response).ok().and_then(|text| serde_json::from_str(text).ok());
    let Some(Discovery { jwks_uri }) = discovery else {
        return Ok(response);
    };
    let url = redirect::resolve(url, &jwks_uri).ok_or(FetchError::InvalidJwksUri)?;
    get(client, &url, bypass_caches).await
}

async fn get(client: &Client, url: &Uri, bypass_caches: bool) -> Result<Response<Bytes>, FetchError> {
    let accept = "application/json, application/jwk-set+json, */*;q=0.1";
    let mut request = Request::get(url).header(header::ACCEPT, accept);
    if bypass_caches {
        request = request.header(header::CACHE_CONTROL, "no-cache");
    }
    Ok(client.send(request.body(Bytes::new())?).await?)
}

/// The text of a successful response, whatever its content type.
fn key_set(response: &Response<Bytes>) -> Result<&str, FetchError> {
    if !response.status().is_success() {
        return Err(FetchError::Status(response.status()));
    }
    let text = str::from_utf8(response.body()).map_err(|_| FetchError::NotUtf8)?;
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.starts_with('<') {
        return Err(FetchError::WebPage);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use node::access::{JwtOptions, SigningKey};
    use serde_json::json;

    use super::*;
    use crate::http_client::{
        Proxies,
        mock::{MockServer, response},
    };

    /// A response with a new public key, and a token that it verifies.
    fn key_and_token() -> (Vec<u8>, String) {
        let pair = rcgen::KeyPair::generate().unwrap();
        let key = SigningKey::from_pem(&pair.serialize_pem()).unwrap();
        let token = key.sign(
            None,
            &json!({ "sub": "ann", "exp": 4_000_000_000_u64, "scope": "read" }),
        );
        (
            response("200 OK", format!("\u{feff}{}", pair.public_key_pem())),
            token.unwrap(),
        )
    }

    #[test]
    fn keys_are_discovered_rotated_and_kept_through_failures() {
        let (old_key, old_token) = key_and_token();
        let (new_key, new_token) = key_and_token();
        let test = async {
            let keys = MockServer::start(None, vec![old_key, new_key, response("200 OK", "<html>")]).await;
            let discovery = json!({ "issuer": "test", "jwks_uri": format!("http://{}/keys", keys.address) });
            let responses = vec![response("503 Starting", ""), response("200 OK", discovery.to_string())];
            let issuer = MockServer::start(None, responses).await;
            let access = Arc::new(Access::closed(Some(JwtOptions::default())));
            let client = Client::new(Proxies::from_variables(|_| None));
            let url = format!("http://{}/.well-known/openid-configuration", issuer.address);
            let version = access.version();
            drop(rt::spawn(
                "keys",
                keep_current(client, url.parse().unwrap(), access.clone()),
            ));
            access.changed(version).await;
            assert!(access.grant(Some(&old_token), 0).is_ok());

            assert!(
                access.authenticate(Some(&new_token), 0).await.is_ok(),
                "it waits for the new key"
            );
            assert!(keys.requests()[1].contains("cache-control: no-cache"));

            assert!(access.authenticate(Some(&old_token), 0).await.is_err());
            assert!(keys.requests().len() >= 3, "the web page was fetched");
            assert!(
                access.grant(Some(&new_token), 0).is_ok(),
                "the last valid key set stays"
            );
        };
        rt::block_on(async { rt::timeout(Duration::from_secs(60), test).await })
            .unwrap()
            .unwrap();
    }

    fn schedule(earliest_ms: u64, latest_ms: u64) -> Schedule {
        Schedule {
            earliest: Duration::from_millis(earliest_ms),
            latest: Duration::from_millis(latest_ms),
        }
    }

    #[test]
    fn cache_control_sets_the_refresh_interval_within_bounds() {
        let table = [
            // freshness in seconds, futile fetches
            (None, 0, schedule(1000, 600_000)),
            (Some(86_400), 1, schedule(2000, 600_000)),
            (Some(15), 0, schedule(1000, 15_000)),
            (Some(1), u32::MAX, schedule(4000, 5000)),
            (Some(0), 0, schedule(1000, 60_000)),
        ];
        for (freshness, futile, expected) in table {
            assert_eq!(
                Schedule::after_success(freshness.map(Duration::from_secs), futile),
                expected
            );
        }
    }

    #[test]
    fn retries_begin_quickly_and_honour_retry_after() {
        let table = [
            // Retry-After in seconds, earlier failures
            (None, 0, schedule(250, 250)),
            (None, 2, schedule(1000, 1000)),
            (None, u32::MAX, schedule(4000, 10_000)),
            (Some(0), 0, schedule(250, 250)),
            (Some(30), 0, schedule(30_000, 30_000)),
            (Some(u64::MAX), 9, schedule(300_000, 300_000)),
        ];
        for (retry_after, failures, expected) in table {
            assert_eq!(
                Schedule::after_failure(retry_after.map(Duration::from_secs), failures),
                expected
            );
        }
    }
}
