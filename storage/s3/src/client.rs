//! Configuration of the SDK's client: options, TLS and credentials.

use std::{io, path::Path, time::Duration};

use aws_config::Region;
use aws_sdk_s3::{
    Client,
    config::{
        self, BehaviorVersion, Credentials, RequestChecksumCalculation, ResponseChecksumValidation, SharedHttpClient,
        StalledStreamProtectionConfig,
        retry::{RetryConfig, RetryPartition},
        timeout::TimeoutConfig,
    },
};
use aws_smithy_async::rt::sleep::TokioSleep;
use aws_smithy_http_client::{
    Builder,
    tls::{self, TlsContext, TrustStore, rustls_provider::CryptoMode},
};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

use super::options::S3Options;

/// The region that most other stores than AWS accept.
const REGION_ANY: &str = "us-east-1";

/// The first pause between two attempts. With the SDK's 50 ms, all of them would fall into one brief outage.
const BACKOFF: Duration = Duration::from_secs(1);

/// The configuration for production: sockets, TLS and timer, and credentials and region from the standard chain where the options
/// leave them open.
pub(super) async fn default_config(options: &S3Options) -> io::Result<config::Builder> {
    let roots = match &options.ca_file {
        Some(file) => read_trust_store(file)?,
        None if options.is_https() => TrustStore::default(),
        // A machine without certificates can use a store without TLS.
        None => TrustStore::empty(),
    };
    let is_complete = options.access_key_id.is_some() && (options.region.is_some() || options.endpoint.is_some());
    let config = if is_complete {
        config::Builder::new()
    } else {
        let mut chain =
            aws_config::defaults(BehaviorVersion::latest()).http_client(http_client(TrustStore::default())?);
        if let Some(region) = &options.region {
            chain = chain.region(Region::new(region.clone()));
        }
        config::Builder::from(&chain.load().await)
    };
    Ok(config.http_client(http_client(roots)?).sleep_impl(TokioSleep::new()))
}

/// Creates the client. The options take precedence over `config`.
pub(super) fn build(options: &S3Options, mut config: config::Builder) -> io::Result<Client> {
    if let (Some(id), Some(secret)) = (&options.access_key_id, &options.secret_access_key) {
        let token = options.session_token.as_ref().map(|token| token.reveal().to_owned());
        config = config.credentials_provider(Credentials::new(id, secret.reveal(), token, None, "options"));
    }
    if let Some(region) = &options.region {
        config = config.region(Region::new(region.clone()));
    }
    if let Some(endpoint) = &options.endpoint {
        config = config.endpoint_url(base_url(endpoint));
    }
    if config.clone().build().region().is_none() {
        if options.endpoint.is_none() {
            let error = "the S3 region is not set; set `s3.region` or AWS_REGION";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, error));
        }
        config = config.region(Region::new(REGION_ANY));
    }
    let config = config
        .behavior_version(BehaviorVersion::latest())
        .force_path_style(options.path_style)
        .retry_config(
            RetryConfig::standard()
                .with_max_attempts(options.attempts)
                .with_initial_backoff(BACKOFF),
        )
        // Otherwise all clients of the process would share one retry budget.
        .retry_partition(RetryPartition::custom("holdfast").build())
        .timeout_config(
            TimeoutConfig::builder()
                .connect_timeout(options.connect_timeout)
                .operation_attempt_timeout(options.attempt_timeout)
                .operation_timeout(options.operation_timeout)
                .build(),
        )
        .stalled_stream_protection(
            StalledStreamProtectionConfig::enabled()
                // The timeout of an attempt covers uploads.
                .upload_enabled(false)
                .grace_period(options.attempt_timeout)
                .build(),
        )
        // Puts have a checksum of their own (see `body`), and callers verify what they read.
        .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
        .response_checksum_validation(ResponseChecksumValidation::WhenRequired);
    Ok(Client::from_conf(config.build()))
}

/// The endpoint with one final slash. Without it, the SDK joins the name of the bucket to the last segment of a path.
fn base_url(endpoint: &str) -> String {
    let without_fragment = endpoint.split('#').next().unwrap_or_default();
    format!("{}/", without_fragment.trim_end().trim_end_matches('/'))
}

fn http_client(roots: TrustStore) -> io::Result<SharedHttpClient> {
    let tls = TlsContext::builder()
        .with_trust_store(roots)
        .build()
        .map_err(io::Error::other)?;
    Ok(Builder::new()
        .tls_provider(tls::Provider::Rustls(CryptoMode::Ring))
        .tls_context(tls)
        .build_https())
}

/// Reads the certificates of a file, which are the only trusted ones. They are checked here, because the SDK panics if one is
/// invalid.
#[expect(clippy::disallowed_methods, reason = "read once at the start, in production only")]
fn read_trust_store(file: &Path) -> io::Result<TrustStore> {
    let at = |kind, what: String| {
        io::Error::new(
            kind,
            format!("cannot load CA certificates from {}: {what}", file.display()),
        )
    };
    let pem = std::fs::read(file).map_err(|error| at(error.kind(), error.to_string()))?;
    // Editors may save the file with a byte order mark, which would hide its first certificate.
    let pem = String::from_utf8_lossy(&pem).replace('\u{feff}', "\n").into_bytes();
    let bad = |what: String| at(io::ErrorKind::InvalidData, what);
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        let certificate = certificate.map_err(|error| bad(error.to_string()))?;
        roots.add(certificate).map_err(|error| bad(error.to_string()))?;
    }
    if roots.is_empty() {
        return Err(bad("the file contains no PEM certificate".to_owned()));
    }
    Ok(TrustStore::empty().with_pem_certificate(pem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test writes an invalid file")]
    fn an_invalid_ca_file_is_an_error_with_its_path() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("ca.pem");
        let refused = || read_trust_store(&file).unwrap_err().to_string();
        assert!(refused().contains("ca.pem"), "a missing one");
        std::fs::write(&file, "no PEM").unwrap();
        assert!(refused().contains("no PEM certificate"));
        std::fs::write(&file, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n").unwrap();
        assert!(refused().contains("ca.pem"), "one that is no certificate");
    }

    #[test]
    fn a_missing_region_is_an_error_that_names_the_setting() {
        let error = build(&S3Options::new("bucket"), config::Builder::new()).unwrap_err();
        assert!(error.to_string().contains("AWS_REGION"), "{error}");
    }
}
