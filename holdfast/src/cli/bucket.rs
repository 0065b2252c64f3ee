//! `holdfast bucket …`: lists, creates, updates and deletes buckets.

use clap::{Args, Subcommand};
use http::Request;
use node::config::roots::BUCKET_QUERY;

use super::{
    IoStreams, ServerArgs, Variables,
    client::Server,
    confirm::{DryRunArgs, preview},
    failure::Failure,
    listing::{self, Listing},
    manage,
    retention::{RetentionArgs, RetentionChange},
    target,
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
                let target = target::bucket(&server.url, &bucket, BUCKET_QUERY)?;
                manage::create(&server, &target, || retention.add_to(Request::put(&target)), io).await
            }
            Self::Update { bucket, retention } => {
                let target = target::bucket(&server.url, &bucket, BUCKET_QUERY)?;
                retention.send(&server, &target, io).await
            }
            Self::Delete { bucket, plan } => {
                let target = target::bucket(&server.url, &bucket, BUCKET_QUERY)?;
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
