//! The S3 bucket of the configuration, opened as the cold store.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use net::rt;
use node::{
    cluster::IDENTITY,
    config::{S3, S3Addressing, S3Encryption},
    replication::LAST_BUCKET,
};
use storage::{cold::ColdStore, disk::Disk};
use storage_s3::{Encryption, FailureCause, S3ColdStore, S3Options};

use crate::{
    Failure,
    settings::{resolved, variable},
};

/// How long a probe of the store may take when the node can start without it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// What a data directory tells about the configured S3 bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PriorUse {
    /// The directory is new.
    Never,
    /// The directory was used, but [`LAST_BUCKET`] is missing or names another bucket: the configuration has changed, or an
    /// earlier version wrote the directory.
    Unknown,
    /// The node has run with this bucket.
    Confirmed,
}

/// Whether a node starts although the probe has failed.
///
/// A problem of the store must not keep down the nodes that restart meanwhile. A mistake in a new configuration must stop the
/// first node, before a rolling restart spreads it.
fn starts_despite(cause: FailureCause, prior_use: PriorUse) -> bool {
    match cause {
        FailureCause::Outage => prior_use != PriorUse::Never,
        FailureCause::Rejected => prior_use == PriorUse::Confirmed,
        FailureCause::Unsafe => false,
    }
}

/// The S3 bucket of a starting node.
pub(crate) struct NodeBucket {
    pub(crate) store: Arc<dyn ColdStore>,
    /// The new content of [`LAST_BUCKET`], if the probe has succeeded and the file differs.
    unrecorded: Option<String>,
}

impl NodeBucket {
    /// Opens and probes the bucket of the node with this data directory, which is only read.
    pub(crate) async fn open(s3: &S3, disk: &dyn Disk) -> Result<Self, Failure> {
        let description = describe(&options(s3)?);
        let files = disk.list("").await.map_err(Failure::refused)?;
        let prior_use = if !files.iter().any(|name| name == IDENTITY) {
            PriorUse::Never
        } else if is_recorded(disk, &description).await.unwrap_or(false) {
            PriorUse::Confirmed
        } else {
            PriorUse::Unknown
        };
        let (store, probed) = open_and_probe(s3, prior_use).await?;
        let unrecorded = (probed && prior_use != PriorUse::Confirmed).then_some(description);
        Ok(Self { store, unrecorded })
    }

    /// Records the use of the bucket. Call it after the node has started: a failed startup changes nothing on disk.
    pub(crate) async fn record_use(self, disk: &dyn Disk) {
        if let Some(description) = self.unrecorded
            && let Err(error) = record(disk, description).await
        {
            tracing::warn!(%error, "failed to write the file `{LAST_BUCKET}`; will retry at the next start");
        }
    }
}

/// The content of [`LAST_BUCKET`]. It leaves out the credentials, which are rotated.
fn describe(options: &S3Options) -> String {
    let endpoint = options.endpoint.as_deref().unwrap_or_default();
    let region = options.region.as_deref().unwrap_or_default();
    let S3Options { bucket, prefix, .. } = options;
    format!("holdfast s3-bucket 1\nendpoint {endpoint}\nregion {region}\nbucket {bucket}\nprefix {prefix}\n")
}

async fn is_recorded(disk: &dyn Disk, description: &str) -> io::Result<bool> {
    let file = disk.open(LAST_BUCKET).await?;
    Ok(file.read_at(0, description.len()).await? == description)
}

/// Not atomic: a torn file matches no bucket, and is written again after the next successful probe.
async fn record(disk: &dyn Disk, description: String) -> io::Result<()> {
    match disk.remove(LAST_BUCKET).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = disk.create(LAST_BUCKET).await?;
    file.write_at(0, vec![Bytes::from(description)]).await?;
    file.sync().await?;
    disk.sync_dir("").await
}

/// Opens the bucket after a successful probe that conditional puts don't overwrite objects.
pub(crate) async fn open(s3: &S3) -> Result<Arc<dyn ColdStore>, Failure> {
    Ok(open_and_probe(s3, PriorUse::Never).await?.0)
}

/// Returns the store, and whether the probe has succeeded. If it has not, the store repeats it before the first put.
async fn open_and_probe(s3: &S3, prior_use: PriorUse) -> Result<(Arc<dyn ColdStore>, bool), Failure> {
    let cold = client(s3).await?;
    let name = format!("{:016x}", rt::random_u64());
    let probed = if starts_despite(FailureCause::Outage, prior_use) {
        rt::timeout(PROBE_TIMEOUT, cold.probe(&name)).await
    } else {
        Ok(cold.probe(&name).await)
    };
    let reason = match probed {
        Ok(Ok(())) => return Ok((with_multipart(cold, &name).await, true)),
        Ok(Err(error)) if starts_despite(FailureCause::of(&error), prior_use) => error.to_string(),
        Ok(Err(error)) => return Err(Failure::refused(error)),
        Err(rt::Elapsed) => format!("the probe timed out after {PROBE_TIMEOUT:?}"),
    };
    tracing::warn!(
        event = "s3_probe_failed",
        reason,
        "the S3 bucket is unavailable: tiering and backups pause until a probe succeeds, and reads of cold data may fail"
    );
    Ok((Arc::new(cold.without_multipart().probed_on_first_put(name)), false))
}

/// The store, with multipart uploads if a probe shows that they don't overwrite objects either.
async fn with_multipart(cold: S3ColdStore, name: &str) -> Arc<dyn ColdStore> {
    let reason = match rt::timeout(PROBE_TIMEOUT, cold.probe_multipart(name)).await {
        Ok(Ok(())) => return Arc::new(cold),
        Ok(Err(error)) => error.to_string(),
        Err(rt::Elapsed) => format!("the probe timed out after {PROBE_TIMEOUT:?}"),
    };
    tracing::info!(
        reason,
        "multipart uploads are disabled; large objects are uploaded in a single request"
    );
    Arc::new(cold.without_multipart())
}

/// Opens the bucket for reads: without a probe, which would write.
pub(crate) async fn open_read_only(s3: &S3) -> Result<Arc<dyn ColdStore>, Failure> {
    Ok(Arc::new(client(s3).await?))
}

async fn client(s3: &S3) -> Result<S3ColdStore, Failure> {
    S3ColdStore::open(options(s3)?).await.map_err(Failure::refused)
}

/// Validates the settings and `s3.ca_file`. Sends no request.
pub(crate) async fn check(s3: &S3) -> Result<(), Failure> {
    // With placeholders, the SDK does not look for a region or credentials, which may need the network.
    let options = options(s3)?;
    let offline = S3Options {
        region: options.region.clone().or_else(|| Some("us-east-1".to_owned())),
        access_key_id: Some("unused".to_owned()),
        secret_access_key: Some("unused".to_owned().into()),
        ..options
    };
    S3ColdStore::open(offline).await.map(drop).map_err(Failure::refused)
}

/// The settings of the bucket, with the variables they name resolved. Sends no request.
fn options(s3: &S3) -> Result<S3Options, Failure> {
    let text = |key: &str, text: &Option<String>| text.as_deref().map(|text| resolved(key, text)).transpose();
    let access_key_id = text("s3.access_key_id", &s3.access_key_id)?;
    let session_token = text("s3.session_token", &s3.session_token)?;
    // The token in the environment belongs to the access key there.
    let is_from_environment = access_key_id.is_some() && access_key_id == variable("AWS_ACCESS_KEY_ID");
    let session_token = session_token.or_else(|| variable("AWS_SESSION_TOKEN").filter(|_| is_from_environment));
    let options = S3Options {
        prefix: text("s3.prefix", &s3.prefix)?.unwrap_or_default(),
        region: text("s3.region", &s3.region)?,
        endpoint: text("s3.endpoint", &s3.endpoint)?,
        path_style: s3.addressing == S3Addressing::Path,
        access_key_id,
        secret_access_key: text("s3.secret_access_key", &s3.secret_access_key)?.map(Into::into),
        session_token: session_token.map(Into::into),
        ca_file: text("s3.ca_file", &s3.ca_file)?.map(PathBuf::from),
        encryption: match s3.encryption {
            S3Encryption::Bucket => Encryption::BucketDefault,
            S3Encryption::Aes256 => Encryption::Aes256,
            S3Encryption::Kms => Encryption::Kms(text("s3.kms_key", &s3.kms_key)?.unwrap_or_default()),
        },
        part: s3.part,
        connect_timeout: s3.connect_timeout,
        attempt_timeout: s3.attempt_timeout,
        operation_timeout: s3.operation_timeout,
        attempts: u32::try_from(s3.attempts).unwrap_or(u32::MAX),
        ..S3Options::new(text("s3.bucket", &s3.bucket)?.unwrap_or_default())
    };
    options.check().map_err(Failure::refused)?;
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_probe_stops_a_node_unless_its_configuration_is_plausible() {
        let prior_uses = [PriorUse::Never, PriorUse::Unknown, PriorUse::Confirmed];
        for (cause, starts) in [
            (FailureCause::Outage, [false, true, true]),
            (FailureCause::Rejected, [false, false, true]),
            (FailureCause::Unsafe, [false, false, false]),
        ] {
            assert_eq!(
                prior_uses.map(|prior_use| starts_despite(cause, prior_use)),
                starts,
                "{cause:?}"
            );
        }
    }
}
