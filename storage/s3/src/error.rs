//! Error messages for failed requests: what happened, and what to do.

use std::{error::Error, io};

use aws_credential_types::provider::error::CredentialsError;
use aws_sdk_s3::{
    config::http::HttpResponse,
    error::{ProvideErrorMetadata, SdkError},
};
use storage::error::ColdError;

/// Error codes of temporary credentials that are no longer valid.
const EXPIRED_CODES: [&str; 3] = ["ExpiredToken", "TokenRefreshRequired", "InvalidToken"];
/// The error code of a signature whose time is too far from the store's.
const CLOCK_SKEW_CODE: &str = "RequestTimeTooSkewed";

/// The cause of a failed request or probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// It can occur with a correct configuration: the store is unreachable, overloaded or full, the credentials have expired, or
    /// the clock has drifted.
    Outage,
    /// The store rejects the bucket, the region or the credentials, its certificate is not trusted, or the bucket's
    /// paged listings are incorrect. Either the configuration is wrong, or something has changed at the store, such as
    /// a revoked key.
    Rejected,
    /// The store violates the contract of a cold store, and could lose data.
    Unsafe,
}

impl FailureCause {
    /// Classifies an error of [`S3ColdStore::probe`](crate::S3ColdStore::probe).
    #[must_use]
    pub fn of(error: &ColdError) -> Self {
        use io::ErrorKind::{AlreadyExists, InvalidInput, NotFound, PermissionDenied, Unsupported};
        let ColdError::Io(error) = error else {
            // An object that the probe has just written is missing.
            return Self::Unsafe;
        };
        match error.kind() {
            Unsupported => Self::Unsafe,
            _ if error.get_ref().is_some_and(|inner| inner.is::<Expired>()) => Self::Outage,
            AlreadyExists | InvalidInput | NotFound | PermissionDenied => Self::Rejected,
            _ => Self::Outage,
        }
    }
}

/// The message of a permission error that is due to the time: the credentials or the signature have expired.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Expired(String);

/// An error response of the store.
#[derive(Debug)]
pub(super) struct ErrorResponse<'a> {
    /// The HTTP status.
    pub(super) status: u16,
    /// The S3 error code, as `NoSuchKey`; empty if the response has none.
    pub(super) code: &'a str,
    message: &'a str,
    request_id: &'a str,
    /// The region of the bucket, if the response has it.
    region: Option<&'a str>,
}

impl ErrorResponse<'_> {
    /// The original content, for a question to the store's operator.
    fn details(&self) -> String {
        let mut details = format!("status {}", self.status);
        for (separator, part) in [(" ", self.code), (", request ", self.request_id), (": ", self.message)] {
            if !part.is_empty() {
                details += separator;
                details += part;
            }
        }
        details
    }
}

/// The store's response, if there was one.
pub(super) fn error_response<E: ProvideErrorMetadata>(error: &SdkError<E, HttpResponse>) -> Option<ErrorResponse<'_>> {
    let response = error.raw_response()?;
    let header = |name: &str| response.headers().get(name);
    Some(ErrorResponse {
        status: response.status().as_u16(),
        code: error.code().unwrap_or_default(),
        message: error.message().unwrap_or_default(),
        request_id: header("x-amz-request-id").unwrap_or_default(),
        region: header("x-amz-bucket-region"),
    })
}

pub(super) fn cold_error(kind: io::ErrorKind, text: impl Into<String>) -> ColdError {
    ColdError::Io(io::Error::new(kind, text.into()))
}

/// The bucket of a store, for error messages.
#[derive(Debug, Clone)]
pub(super) struct BucketAddress {
    pub(super) bucket: String,
    /// The endpoint, or a description of AWS.
    pub(super) endpoint: String,
}

impl BucketAddress {
    /// The error of a request, as `PutObject`, for an object or a prefix.
    pub(super) fn error<E>(&self, error: &SdkError<E, HttpResponse>, request: &str, key: &str) -> ColdError
    where
        E: ProvideErrorMetadata + Error + 'static,
    {
        let (kind, text) = match error_response(error) {
            Some(response) if !response.code.is_empty() || response.status >= 300 => {
                let (kind, text) = self.describe(&response);
                (kind, format!("{text} ({})", response.details()))
            }
            _ => self.describe_no_response(error),
        };
        let text = format!("{request} of {key} in S3 bucket {}: {text}", self.bucket);
        match error.code() {
            Some(code) if code == CLOCK_SKEW_CODE || EXPIRED_CODES.contains(&code) => {
                ColdError::Io(io::Error::new(kind, Expired(text)))
            }
            Some("InvalidObjectState") => ColdError::Archived,
            _ => cold_error(kind, text),
        }
    }

    /// The meaning of an error response, and what to do.
    fn describe(&self, response: &ErrorResponse<'_>) -> (io::ErrorKind, String) {
        use io::ErrorKind::{InvalidInput, NotFound, Other, PermissionDenied, ResourceBusy, StorageFull, Unsupported};
        let BucketAddress { bucket, endpoint } = self;
        let no_bucket = format!(
            "S3 bucket {bucket} does not exist at {endpoint}; create it, or correct the bucket name or the \
                 endpoint"
        );
        let unknown_key = format!("unknown access key id at {endpoint}; correct it, or create a new key");
        let nothing = format!("not found; check that {endpoint} is an S3 endpoint, without the bucket's name");
        let other_region = match response.region {
            Some(region) => format!("the bucket is in region {region}; configure that region"),
            None => {
                "the bucket is in another region or at another endpoint; correct the region or the endpoint".to_owned()
            }
        };
        let (kind, text) = match (response.status, response.code) {
            (_, "NoSuchBucket") => (NotFound, &*no_bucket),
            (_, "InvalidAccessKeyId") => (PermissionDenied, &*unknown_key),
            (_, "SignatureDoesNotMatch") => (
                PermissionDenied,
                "signature mismatch; check the secret access key, and that no proxy rewrites the host or path of \
                 requests",
            ),
            (_, CLOCK_SKEW_CODE) => (
                PermissionDenied,
                "the local clock differs from the object store's by more than 15 minutes; synchronize it with NTP",
            ),
            (_, code) if EXPIRED_CODES.contains(&code) => (
                PermissionDenied,
                "the session credentials are expired or invalid; renew them",
            ),
            (_, "PermanentRedirect" | "TemporaryRedirect" | "AuthorizationHeaderMalformed" | "InvalidRegion")
            | (301 | 307, _) => (InvalidInput, &*other_region),
            // These precede the rule for every other 403: Ceph reports an exceeded quota with that status.
            (_, "QuotaExceeded" | "XMinioStorageFull" | "XMinioAdminBucketQuotaExceeded" | "ServiceQuotaExceeded")
            | (507, _) => (
                StorageFull,
                "the object store is full or its quota is exceeded; free space or raise the quota",
            ),
            (_, "SlowDown" | "Throttling" | "RequestLimitExceeded" | "ServiceUnavailable") | (429 | 503, _) => {
                (ResourceBusy, "the object store is throttling requests")
            }
            (_, "AccessDenied" | "AllAccessDisabled") | (401 | 403, _) => (
                PermissionDenied,
                "access denied by the user or bucket policy; allow s3:ListBucket on the bucket, s3:PutObject, \
                 s3:GetObject, s3:DeleteObject and s3:AbortMultipartUpload on its objects, and access to the KMS \
                 key if one is used",
            ),
            (_, "NotImplemented") | (501, _) => (
                Unsupported,
                "the object store does not support this request; see docs/operations/cold.md for the requirements",
            ),
            (409, _) => (
                ResourceBusy,
                "conflict with a concurrent write or deletion of this object",
            ),
            (404, _) => (NotFound, &*nothing),
            (500.., _) => (Other, "internal error of the object store"),
            _ => (Other, "the object store rejected the request"),
        };
        (kind, text.to_owned())
    }

    /// Why there is no response, or none that can be parsed.
    fn describe_no_response<E: Error + 'static>(&self, error: &SdkError<E, HttpResponse>) -> (io::ErrorKind, String) {
        use io::ErrorKind::{InvalidInput, Other, PermissionDenied, TimedOut};
        let (endpoint, why) = (&self.endpoint, with_causes(error));
        match causes(error).find_map(|cause| cause.downcast_ref()) {
            Some(
                CredentialsError::ProviderError(_)
                | CredentialsError::ProviderTimedOut(_)
                | CredentialsError::NonRecoverable(_)
                | CredentialsError::SourceExpired(_),
            ) => {
                let text = format!("the credentials provider is unreachable or failed ({why})");
                return (Other, text);
            }
            Some(_) => {
                let text = format!(
                    "no credentials found; configure an access key, set AWS_ACCESS_KEY_ID and \
                     AWS_SECRET_ACCESS_KEY, or use a profile, a web identity or an instance role ({why})"
                );
                return (PermissionDenied, text);
            }
            None => {}
        }
        let is_timeout = match error {
            SdkError::TimeoutError(_) => true,
            SdkError::DispatchFailure(failure) => failure.is_timeout(),
            _ => false,
        };
        let kind = causes(error).find_map(|cause| cause.downcast_ref::<io::Error>());
        let kind = kind.map_or(Other, io::Error::kind);
        match error {
            _ if is_timeout => (
                TimedOut,
                format!(
                    "request to {endpoint} timed out; check that it is running and reachable from this host ({why})"
                ),
            ),
            _ if causes(error).any(is_certificate_error) => (
                PermissionDenied,
                format!(
                    "the TLS certificate of {endpoint} is not trusted; for a private certificate authority, set \
                     `s3.ca_file` ({why})"
                ),
            ),
            SdkError::DispatchFailure(_) => (
                kind,
                format!("{endpoint} is unreachable or closed the connection ({why})"),
            ),
            SdkError::ConstructionFailure(_) => (InvalidInput, format!("cannot build the request ({why})")),
            _ => (
                kind,
                format!("incomplete or invalid S3 response from {endpoint} ({why})"),
            ),
        }
    }
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// Whether TLS rejected the server's certificate. [`io::Error::source`] skips the error that it wraps, so this unwraps it.
fn is_certificate_error(error: &(dyn Error + 'static)) -> bool {
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(inner) => is_certificate_error(inner),
        None => matches!(
            error.downcast_ref(),
            Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented)
        ),
    }
}

/// The messages of an error and its causes. None of them contains a secret.
pub(super) fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut messages: Vec<String> = causes(error).map(ToString::to_string).collect();
    messages.dedup();
    messages.join(": ")
}
