//! Error messages for failed requests: what happened, and what to do.

use std::{error::Error, fmt, io};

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
    /// The store rejects the bucket, the region or the credentials, or its certificate is not trusted. Either the configuration
    /// is wrong, or something has changed at the store, such as a revoked key.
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
#[derive(Debug)]
struct Expired(String);

impl fmt::Display for Expired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for Expired {}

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
        let text = format!("{request} of {key} in the bucket {}: {text}", self.bucket);
        match error.code() {
            Some(code) if code == CLOCK_SKEW_CODE || EXPIRED_CODES.contains(&code) => {
                ColdError::Io(io::Error::new(kind, Expired(text)))
            }
            _ => cold_error(kind, text),
        }
    }

    /// The meaning of an error response, and what to do.
    fn describe(&self, response: &ErrorResponse<'_>) -> (io::ErrorKind, String) {
        use io::ErrorKind::{InvalidInput, NotFound, Other, PermissionDenied, ResourceBusy, StorageFull, Unsupported};
        let BucketAddress { bucket, endpoint } = self;
        let no_bucket =
            format!("there is no bucket {bucket} at {endpoint}: create it, or correct its name or the endpoint");
        let unknown_key = format!("{endpoint} does not know the access key id: correct it, or make a new key");
        let nothing = format!("nothing is there; is {endpoint} the endpoint of an S3 store?");
        let other_region = match response.region {
            Some(region) => format!("the bucket is in the region {region}: set this one"),
            None => "the bucket is in another region, or at another endpoint: correct them".to_owned(),
        };
        let (kind, text) = match (response.status, response.code) {
            (_, "NoSuchBucket") => (NotFound, &*no_bucket),
            (_, "InvalidAccessKeyId") => (PermissionDenied, &*unknown_key),
            (_, "SignatureDoesNotMatch") => (
                PermissionDenied,
                "the secret does not belong to the access key id: correct it; if it is right, a proxy changes the requests (the \
                 host or the path)",
            ),
            (_, CLOCK_SKEW_CODE) => (
                PermissionDenied,
                "the clock of this machine and the store's are more than 15 minutes apart: set it, and keep it with NTP",
            ),
            (_, code) if EXPIRED_CODES.contains(&code) => (
                PermissionDenied,
                "the session credentials have expired or are not valid: renew them where they come from",
            ),
            (_, "PermanentRedirect" | "TemporaryRedirect" | "AuthorizationHeaderMalformed" | "InvalidRegion")
            | (301 | 307, _) => (InvalidInput, &*other_region),
            // These three precede the rule for every other 403: Ceph reports an exceeded quota with that status.
            (_, "QuotaExceeded" | "XMinioStorageFull" | "XMinioAdminBucketQuotaExceeded" | "ServiceQuotaExceeded")
            | (507, _) => (StorageFull, "the store is full, or the quota is: make room"),
            (_, "SlowDown" | "Throttling" | "RequestLimitExceeded" | "ServiceUnavailable") | (429 | 503, _) => {
                (ResourceBusy, "the store asks to be asked less often")
            }
            (_, "InvalidObjectState") => (
                Other,
                "the object was moved to an archive: restore it, and remove the lifecycle rule that archives objects",
            ),
            (_, "AccessDenied" | "AllAccessDisabled") | (401 | 403, _) => (
                PermissionDenied,
                "the policy of the credentials or of the bucket forbids this: allow s3:ListBucket on the bucket, and s3:PutObject, \
                 s3:GetObject, s3:DeleteObject and s3:AbortMultipartUpload on its objects (and the KMS key, if there is one)",
            ),
            (_, "NotImplemented") | (501, _) => (
                Unsupported,
                "the store does not support this request: docs/cold.md lists the required ones",
            ),
            (409, _) => (
                ResourceBusy,
                "another client writes or deletes this object at the same time",
            ),
            (404, _) => (NotFound, &*nothing),
            (500.., _) => (Other, "the store failed"),
            _ => (Other, "the store refused"),
        };
        (kind, text.to_owned())
    }

    /// Why there is no response, or none that can be parsed.
    fn describe_no_response<E: Error + 'static>(&self, error: &SdkError<E, HttpResponse>) -> (io::ErrorKind, String) {
        use io::ErrorKind::{InvalidInput, Other, PermissionDenied, TimedOut};
        let (endpoint, why) = (&self.endpoint, with_causes(error));
        match causes(error).find_map(|cause| cause.downcast_ref()) {
            Some(CredentialsError::ProviderError(_) | CredentialsError::ProviderTimedOut(_)) => {
                let text = format!("the provider of the credentials does not answer, or fails ({why})");
                return (Other, text);
            }
            Some(_) => {
                let text = format!(
                    "no credentials: set an access key in the configuration, or give some by AWS_ACCESS_KEY_ID and \
                     AWS_SECRET_ACCESS_KEY, a profile, a web identity or the machine's role ({why})"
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
                format!("no answer from {endpoint} in time: is it up, and can it be reached from here? ({why})"),
            ),
            _ if why.contains("certificate") => (
                PermissionDenied,
                format!(
                    "the certificate of {endpoint} is not trusted: for a private certificate authority, set its file ({why})"
                ),
            ),
            SdkError::DispatchFailure(_) => (
                kind,
                format!("{endpoint} cannot be reached, or closes the connection ({why})"),
            ),
            SdkError::ConstructionFailure(_) => (InvalidInput, format!("the request cannot be made ({why})")),
            _ => (
                kind,
                format!("the response of {endpoint} is incomplete, or not that of an S3 store ({why})"),
            ),
        }
    }
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// The messages of an error and its causes. None of them contains a secret.
pub(super) fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut messages: Vec<String> = causes(error).map(ToString::to_string).collect();
    messages.dedup();
    messages.join(": ")
}
