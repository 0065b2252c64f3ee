//! `holdfast bucket …`: lists, creates, updates and deletes buckets.

use clap::{Args, Subcommand};
use http::{Request, StatusCode, Uri};
use node::config::roots::BUCKET_QUERY;

use super::{
    IoStreams, ServerArgs, Variables,
    client::Server,
    confirm::{DryRunArgs, preview},
    failure::Failure,
    kind,
    listing::{self, Listing},
    manage::{self, Done},
    retention::{RetentionArgs, RetentionChange},
    retry, target,
};

/// Arguments of `holdfast bucket`.
#[derive(Args, Debug)]
pub(crate) struct BucketArgs {
    #[command(subcommand)]
    command: BucketCommand,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Subcommand, Debug)]
enum BucketCommand {
    /// List the buckets that the access token may read.
    #[command(visible_alias = "ls")]
    List(Listing),
    /// Create a bucket. Its retention policy is the default for its streams. Fails if it already exists.
    Create {
        /// Bucket name: 4 to 64 characters from a-z, 0-9, _ and -.
        bucket: String,
        #[command(flatten)]
        retention: RetentionArgs,
    },
    /// Change the retention policy for streams that are created from now on.
    Update {
        /// Bucket name.
        bucket: String,
        #[command(flatten)]
        retention: RetentionChange,
    },
    /// Delete an empty bucket.
    #[command(visible_alias = "rm")]
    Delete {
        /// Bucket name.
        bucket: String,
        #[command(flatten)]
        plan: DryRunArgs,
    },
}

impl BucketArgs {
    /// Runs the command and returns the exit code.
    pub(crate) async fn run(self, variables: Variables, io: IoStreams) -> u8 {
        self.server
            .run(variables, io, async |server, io| self.command.execute(server, io).await)
            .await
    }
}

impl BucketCommand {
    async fn execute(self, server: Server, io: &mut IoStreams) -> Result<(), Failure> {
        let result = match self {
            Self::List(names) => listing::buckets(&server, names, io).await,
            Self::Create { bucket, retention } => {
                let target = locate(&server, &bucket).await?;
                create(&server, &target, &retention, io).await
            }
            Self::Update { bucket, retention } => {
                let target = locate(&server, &bucket).await?;
                retention.send(&server, &target, io).await
            }
            Self::Delete { bucket, plan } => {
                let target = locate(&server, &bucket).await?;
                if plan.dry_run {
                    let action = format!("delete the bucket {bucket} at {}, if it is empty", server.url);
                    return preview(&server, action, None, io).await;
                }
                manage::delete(&server, &target, io).await
            }
        };
        result.map_err(Failure::of_buckets)
    }
}

/// The URL of a bucket, unless a stream is there.
async fn locate(server: &Server, bucket: &str) -> Result<Uri, Failure> {
    let url = target::bucket(&server.url, bucket, BUCKET_QUERY)?;
    kind::require_no_stream(server, &url).await?;
    Ok(url)
}

async fn create(server: &Server, url: &Uri, retention: &RetentionArgs, io: &mut IoStreams) -> Result<(), Failure> {
    let response = retry::call(server, || retention.add_to(Request::put(url)), io).await?;
    if !kind::is_stream(response.headers()) {
        return Done::of_put(response.status()).report(server, url, response.headers(), io);
    }
    // Only the response shows that the server has no buckets here, so the empty stream is deleted again.
    if response.status() == StatusCode::CREATED {
        let deleted = retry::call(server, || Request::delete(url), io).await;
        deleted.map_err(|failure| failure.after("the server created a stream instead of a bucket"))?;
    }
    Err(kind::not_a_bucket(url))
}
