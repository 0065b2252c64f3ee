//! Options of the S3 cold store.

use std::{fmt, path::PathBuf, time::Duration};

/// The bucket, credentials and timeouts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Options {
    /// The bucket, which must exist.
    pub bucket: String,
    /// The prefix of all object names, as `team/holdfast`; a `/` at either end makes no difference. Empty: the whole bucket. Other
    /// objects in the bucket are ignored.
    pub prefix: String,
    /// The region, as `eu-central-1`. `None`: that of the standard chain. If there is none but an endpoint, `us-east-1`, which most
    /// other stores ignore.
    pub region: Option<String>,
    /// The address of a store other than AWS: `https://host:port` or `http://host:port`, optionally with a path.
    pub endpoint: Option<String>,
    /// Whether the bucket is part of the path (`host/bucket/key`) instead of the host name (`bucket.host/key`). Most other stores
    /// than AWS need it. Default: no.
    pub path_style: bool,
    /// The id of the access key. `None`: that of the standard chain (see [`super::S3ColdStore::open`]).
    pub access_key_id: Option<String>,
    /// The secret of the access key, if there is an id.
    pub secret_access_key: Option<Secret>,
    /// The session token of a temporary access key. Default: none.
    pub session_token: Option<Secret>,
    /// A file of PEM certificates, which are then the only trusted ones. `None`: the certificates of the system.
    pub ca_file: Option<PathBuf>,
    /// The server-side encryption. Default: that of the bucket.
    pub encryption: Encryption,
    /// The size of a part in bytes. Objects of twice this size and more are sent as multipart uploads. S3 accepts no parts below
    /// 5 MiB. Default: 8 MiB.
    pub part: u64,
    /// Timeout for the name lookup, the connection and the TLS handshake together. Default: 15 s.
    pub connect_timeout: Duration,
    /// Timeout of one attempt, from the request to the head of the response, and for a body without progress. Default: 30 s.
    pub attempt_timeout: Duration,
    /// Timeout of a request with all its attempts, and another one for the body of its response. Default: 120 s.
    pub operation_timeout: Duration,
    /// The most attempts of a request, including the first one. It is repeated after a timeout, a broken connection, a 5xx or 503
    /// SlowDown, with exponential backoff. Default: 3.
    pub attempts: u32,
}

impl S3Options {
    /// The whole bucket, with the defaults for everything else.
    pub fn new(bucket: impl Into<String>) -> S3Options {
        S3Options {
            bucket: bucket.into(),
            prefix: String::new(),
            region: None,
            endpoint: None,
            path_style: false,
            access_key_id: None,
            secret_access_key: None,
            session_token: None,
            ca_file: None,
            encryption: Encryption::BucketDefault,
            part: 8 << 20,
            connect_timeout: Duration::from_secs(15),
            attempt_timeout: Duration::from_secs(30),
            operation_timeout: Duration::from_secs(120),
            attempts: 3,
        }
    }

    /// Checks the options.
    ///
    /// # Errors
    /// The first problem found.
    pub fn check(&self) -> Result<(), OptionsError> {
        let endpoint = self.endpoint.as_deref().unwrap_or("https://");
        let timeouts = [self.connect_timeout, self.attempt_timeout, self.operation_timeout];
        Err(if self.bucket.is_empty() || self.bucket.contains('/') {
            OptionsError::BucketName(self.bucket.clone())
        } else if !endpoint.starts_with("http://") && !endpoint.starts_with("https://") {
            OptionsError::Endpoint(endpoint.to_owned())
        } else if endpoint.contains('?') {
            OptionsError::EndpointWithQuery
        } else if self.access_key_id.is_some() != self.secret_access_key.is_some() {
            OptionsError::IncompleteAccessKey
        } else if self.session_token.is_some() && self.access_key_id.is_none() {
            OptionsError::TokenWithoutAccessKey
        } else if self.attempts == 0 {
            OptionsError::ZeroAttempts
        } else if timeouts.iter().any(Duration::is_zero) {
            OptionsError::ZeroTimeout
        } else {
            return Ok(());
        })
    }

    /// Whether the connection uses TLS.
    pub(super) fn is_https(&self) -> bool {
        let endpoint = self.endpoint.as_deref();
        endpoint.is_none_or(|endpoint| endpoint.starts_with("https://"))
    }
}

/// Why [`S3Options`] are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    /// The bucket name is empty or contains a slash.
    #[error("invalid S3 bucket name {0:?}: it must not be empty or contain `/`")]
    BucketName(String),
    /// The endpoint has no HTTP scheme.
    #[error("invalid S3 endpoint {0:?}: it must begin with http:// or https://")]
    Endpoint(String),
    /// The endpoint has a query, which fails every request. It is not shown, because it may be a signature.
    #[error("invalid S3 endpoint: it takes no query; remove the `?` and what follows")]
    EndpointWithQuery,
    /// Only one of the access key id and the secret is set.
    #[error("set both the access key id and the secret access key, or neither to use the default credential chain")]
    IncompleteAccessKey,
    /// A session token is set without an access key.
    #[error("a session token requires an access key; set one, or remove the token")]
    TokenWithoutAccessKey,
    /// The number of attempts is zero.
    #[error("the number of attempts per S3 request must be at least 1")]
    ZeroAttempts,
    /// A timeout is zero.
    #[error("S3 timeouts must be greater than zero")]
    ZeroTimeout,
}

/// The server-side encryption of new objects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Encryption {
    /// The setting of the bucket.
    #[default]
    BucketDefault,
    /// SSE-S3: with keys of the store (`AES256`).
    Aes256,
    /// SSE-KMS: with the key of this id or ARN. The credentials need `kms:GenerateDataKey` and `kms:Decrypt` for it.
    Kms(String),
}

/// A secret text, which `Debug` hides.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl From<String> for Secret {
    fn from(text: String) -> Secret {
        Secret(text)
    }
}

impl Secret {
    /// The text itself.
    pub(super) fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_not_shown() {
        let mut options = S3Options::new("bucket");
        options.access_key_id = Some("id".to_owned());
        options.secret_access_key = Some("hush".to_owned().into());
        options.session_token = Some("hush".to_owned().into());
        let shown = format!("{options:?}");
        assert!(shown.contains("***") && !shown.contains("hush"), "{shown}");
    }

    #[test]
    fn invalid_options_are_errors_that_name_the_problem() {
        type Spoil = fn(&mut S3Options);
        let cases: [(Spoil, &str); 8] = [
            (|o| o.bucket = String::new(), "invalid S3 bucket name"),
            (|o| o.endpoint = Some("host:9000".to_owned()), "must begin with http"),
            (|o| o.endpoint = Some("http://host/?a=b".to_owned()), "takes no query"),
            (|o| o.access_key_id = Some("id".to_owned()), "set both"),
            (|o| o.secret_access_key = Some("s".to_owned().into()), "set both"),
            (
                |o| o.session_token = Some("t".to_owned().into()),
                "requires an access key",
            ),
            (|o| o.attempts = 0, "at least 1"),
            (|o| o.attempt_timeout = Duration::ZERO, "zero"),
        ];
        assert_eq!(S3Options::new("bucket").check(), Ok(()));
        for (spoil, words) in cases {
            let mut options = S3Options::new("bucket");
            spoil(&mut options);
            let error = options.check().unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}
