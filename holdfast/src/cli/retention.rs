//! Retention flags of streams and buckets.

use clap::Args;
use http::{Request, Uri, request::Builder};
use node_transfer::client::headers::with;

use super::{
    IoStreams,
    client::Server,
    confirm,
    failure::Failure,
    manage::{self, Done},
    retry, units,
};

/// The retention of a new stream, or the policy of a new bucket.
#[derive(Args, Debug)]
pub(super) struct RetentionArgs {
    /// Trim appends that are older than this: 90s, 15min, 1h or 7d.
    #[arg(long, value_name = "DURATION", value_parser = units::positive_lifetime)]
    retention_age: Option<u64>,
    /// Trim the oldest appends of a stream beyond this size: bytes, or 64KiB, 100MiB, 10GB.
    #[arg(long, value_name = "SIZE", value_parser = units::positive_bytes)]
    retention_bytes: Option<u64>,
}

impl RetentionArgs {
    pub(super) fn add_to(&self, request: Builder) -> Builder {
        with_limits(request, self.retention_age, self.retention_bytes)
    }
}

/// A change of retention. A limit that is not named stays as it is.
#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
pub(super) struct RetentionChange {
    /// Trim appends that are older than this: 90s, 15min, 1h or 7d; none removes the limit.
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| or_none(text, units::positive_lifetime))]
    retention_age: Option<String>,
    /// Trim the oldest appends of a stream beyond this size: bytes, or 64KiB, 100MiB, 10GB; none removes the limit.
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| or_none(text, units::positive_bytes))]
    retention_bytes: Option<String>,
}

impl RetentionChange {
    /// Prints what the change would do to a stream, which it trims at once.
    pub(super) async fn preview(&self, server: &Server, target: &Uri, io: &mut IoStreams) -> Result<(), Failure> {
        let limits = [(&self.retention_age, "seconds"), (&self.retention_bytes, "bytes")];
        let limits = Vec::from_iter(limits.into_iter().filter_map(|(limit, unit)| {
            let limit = limit.as_deref().filter(|limit| *limit != "none")?;
            Some(format!("{limit} {unit}"))
        }));
        let action = match limits.is_empty() {
            true => format!("remove a retention limit of {target}"),
            false => format!("keep at most the last {} of {target}", limits.join(" and ")),
        };
        confirm::preview(server, action, Some(target), io).await
    }

    /// Changes the retention of the stream or bucket at `target`.
    pub(super) async fn send(&self, server: &Server, target: &Uri, io: &mut IoStreams) -> Result<(), Failure> {
        let (age, bytes) = (self.retention_age.as_deref(), self.retention_bytes.as_deref());
        let request = || with_limits(Request::patch(target), age, bytes);
        let before = manage::peek(server, Request::head(target)).await?;
        let after = retry::call(server, request, io).await;
        let after = after.map_err(|failure| match failure.status() {
            Some(405) => Failure::unsupported("changes of retention"),
            _ => failure.of_existing(),
        })?;
        let is_unchanged = before.is_ok_and(|before| {
            let is_same = |name: &&str| before.headers().get(*name) == after.headers().get(*name);
            ["stream-retention-age", "stream-retention-bytes"].iter().all(is_same)
        });
        let done = Done::new("updated").unchanged_if(is_unchanged, "already up to date");
        done.report(server, target, after.headers(), io)
    }
}

/// The header value for a limit or for `none`.
fn or_none(text: &str, parse: fn(&str) -> Result<u64, units::UnitError>) -> Result<String, units::UnitError> {
    if text.trim().eq_ignore_ascii_case("none") {
        return Ok("none".to_owned());
    }
    match parse(text) {
        Err(units::UnitError::Zero) => Err(units::UnitError::ZeroForNone),
        limit => limit.map(|limit| limit.to_string()),
    }
}

fn with_limits<T: ToString>(request: Builder, age: Option<T>, bytes: Option<T>) -> Builder {
    let request = with(request, "stream-retention-age", age);
    with(request, "stream-retention-bytes", bytes)
}
