//! `holdfast stream ls` and `holdfast bucket list`.

use clap::Args;
use http::{Request, Uri};
use node_transfer::text::is_bidi_control;
use serde_json::Value;

use super::{IoStreams, client::Server, failure::Failure, retry, table::printable, target, units, wildcard};

/// Names per page of a list.
pub(super) const PAGE_MAX: usize = 1000;

/// The bucket of the streams whose names have no slash.
const DEFAULT_BUCKET: &str = "_default";

/// Which names a list has.
#[derive(Args, Debug, Default, Clone)]
pub(super) struct Listing {
    /// List only names that begin with this prefix, such as room- or room-*. The name of a stream does not include its bucket.
    #[arg(long)]
    prefix: Option<String>,
    /// List at most this many names.
    #[arg(long, value_name = "N", value_parser = units::number::<usize>)]
    limit: Option<usize>,
}

/// Arguments of `holdfast stream ls`.
#[derive(Args, Debug)]
pub(super) struct ListArgs {
    /// Bucket name, optionally followed by a prefix, such as chat, chat/room-1/ or chat/room-*. Default: _default, which has the
    /// streams without a slash in their names.
    bucket: Option<String>,
    /// List the streams of all buckets that the access token may read.
    #[arg(long, short = 'a', conflicts_with = "bucket")]
    all: bool,
    #[command(flatten)]
    listing: Listing,
}

pub(super) async fn streams(server: &Server, args: ListArgs, io: &mut IoStreams) -> Result<(), Failure> {
    let path = args.bucket.as_deref().map(|path| path.trim_start_matches('/'));
    let is_all = args.all || path.is_some_and(wildcard::is_everything);
    let (bucket, start) = match path {
        Some(path) if !is_all => path.split_once('/').unwrap_or((path, "")),
        _ => (DEFAULT_BUCKET, ""),
    };
    let listing = args.listing.below(start, io);
    if is_all {
        return all_streams(server, listing, io).await;
    }
    let print_entry = |entry: Value, io: &mut IoStreams| match name(&entry) {
        // Such a name is complete without its bucket.
        Some(name) if path.is_none() && !server.json && !name.contains('/') => print_stream_name(name, io),
        _ => print_full(server, bucket, entry, io),
    };
    let listed = streams_of(server, bucket, &listing, io, print_entry).await;
    if path.is_none() {
        return explain_default(server, listed, io).await;
    }
    let count = listed.map_err(|failure| match failure.status() {
        Some(403) => failure.with_hint("a token that is limited to a prefix can list only with that --prefix"),
        Some(404) if failure.code() == "bucket_not_found" && bucket.contains('*') => failure.with_message(format!(
            "bucket {bucket} not found: * is not a wildcard in a bucket name; for all buckets, use --all"
        )),
        Some(404) if failure.code() == "bucket_not_found" => {
            failure.with_message(format!("bucket {bucket} not found: see `holdfast bucket list`"))
        }
        _ => failure,
    })?;
    let repeated = listing
        .prefix
        .as_deref()
        .and_then(|prefix| prefix.strip_prefix(bucket)?.strip_prefix('/'));
    if let Some(rest) = repeated.filter(|_| count == 0) {
        io.warn(format_args!(
            "--prefix does not include the bucket: write `holdfast stream ls {bucket}/{rest}`"
        ));
    }
    Ok(())
}

/// Says that a list without a bucket is not a list of all streams.
async fn explain_default(server: &Server, listed: Result<usize, Failure>, io: &mut IoStreams) -> Result<(), Failure> {
    let remedy = "name a bucket, or add --all";
    match listed {
        Ok(_) => {}
        // It is created with its first stream.
        Err(failure) if failure.code() == "bucket_not_found" => {}
        Err(failure) if failure.status() == Some(403) => {
            return Err(failure.with_hint(&format!("without a bucket, only {DEFAULT_BUCKET} is listed: {remedy}")));
        }
        Err(failure) => return Err(failure),
    }
    let first_two = Listing {
        prefix: None,
        limit: Some(2),
    };
    let names = bucket_names(server, &first_two, io).await;
    if !names.is_ok_and(|names| names.iter().all(|name| name == DEFAULT_BUCKET)) {
        io.stdout.flush().map_err(Failure::local)?;
        io.warn(format_args!(
            "only the bucket {DEFAULT_BUCKET} is listed; for the streams of other buckets, {remedy}"
        ));
    }
    Ok(())
}

async fn all_streams(server: &Server, mut listing: Listing, io: &mut IoStreams) -> Result<(), Failure> {
    for bucket in bucket_names(server, &Listing::default(), io).await? {
        let print_with_bucket = |entry: Value, io: &mut IoStreams| print_full(server, &bucket, entry, io);
        let count = match streams_of(server, &bucket, &listing, io, print_with_bucket).await {
            Ok(count) => count,
            // It was deleted meanwhile.
            Err(failure) if failure.code() == "bucket_not_found" => 0,
            Err(failure) if failure.is_client_error() && failure.status() != Some(401) => {
                let bucket = printable(&bucket);
                let reason = match failure.status() {
                    Some(403) => format!("the token may read only a part of it; list that as {bucket}/PREFIX"),
                    _ => failure.to_string(),
                };
                io.warn(format_args!("the bucket {bucket} is not listed: {reason}"));
                0
            }
            Err(failure) => return Err(failure),
        };
        listing.limit = listing.limit.map(|limit| limit - count);
    }
    Ok(())
}

async fn streams_of(
    server: &Server,
    bucket: &str,
    listing: &Listing,
    io: &mut IoStreams,
    each: impl FnMut(Value, &mut IoStreams) -> Result<(), Failure>,
) -> Result<usize, Failure> {
    let target = target::existing_bucket(&server.url, bucket, "/streams")?;
    listing.visit(server, &target, "streams", io, each).await
}

pub(super) async fn buckets(server: &Server, listing: Listing, io: &mut IoStreams) -> Result<(), Failure> {
    let listing = listing.below("", io);
    let target = buckets_url(server)?;
    let listed = listing.visit(server, &target, "buckets", io, |entry, io| print(server, &entry, io));
    listed.await.map(drop)
}

async fn bucket_names(server: &Server, listing: &Listing, io: &mut IoStreams) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    let collect = |entry: Value, _: &mut IoStreams| {
        names.extend(name(&entry).map(str::to_owned));
        Ok(())
    };
    listing
        .visit(server, &buckets_url(server)?, "buckets", io, collect)
        .await?;
    Ok(names)
}

fn buckets_url(server: &Server) -> Result<Uri, Failure> {
    target::stream(&server.url, "/cluster/buckets")
}

fn name(entry: &Value) -> Option<&str> {
    let keys = ["stream_id", "name", "stream", "id", "bucket_id"];
    keys.iter().find_map(|key| entry[key].as_str()).or(entry.as_str())
}

/// Prints the name of an entry, or with `--json` its object.
fn print(server: &Server, entry: &Value, io: &mut IoStreams) -> Result<(), Failure> {
    match name(entry) {
        Some(name) if !server.json => io.print(name),
        _ => io.print(entry),
    }
}

/// As [`print()`], with the bucket.
fn print_full(server: &Server, bucket: &str, mut entry: Value, io: &mut IoStreams) -> Result<(), Failure> {
    if let Some(name) = name(&entry).filter(|_| !server.json) {
        return print_stream_name(&format!("{bucket}/{name}"), io);
    }
    if let Some(fields) = entry.as_object_mut() {
        fields.insert("bucket_id".to_owned(), bucket.into());
    }
    io.print(entry)
}

/// Scripts pass these names to other commands, which take a path, but no escape sequence. A shell's `read` drops the
/// spaces around a name, and so would make it that of another stream.
fn print_stream_name(name: &str, io: &mut IoStreams) -> Result<(), Failure> {
    match name.contains(is_bidi_control) || name.trim() != name {
        true => io.print(target::stream_path(name)),
        false => io.print(name),
    }
}

impl Listing {
    /// Puts `start` before the prefix, and removes trailing wildcards from both.
    fn below(self, start: &str, io: &mut IoStreams) -> Self {
        let own = self.prefix.as_deref().unwrap_or_default();
        let prefix = [start, own].map(|part| wildcard::prefix(part, io)).concat();
        Self {
            prefix: Some(prefix).filter(|prefix| !prefix.is_empty()),
            ..self
        }
    }

    /// Visits the entries in the array `key` of all pages at `target`, and returns their number.
    async fn visit(
        &self,
        server: &Server,
        target: &Uri,
        key: &str,
        io: &mut IoStreams,
        mut each: impl FnMut(Value, &mut IoStreams) -> Result<(), Failure>,
    ) -> Result<usize, Failure> {
        let invalid = || Failure::invalid_response("the response is not a list: the server may not support buckets");
        let limit = self.limit.unwrap_or(usize::MAX);
        let mut count = 0;
        let mut after = None::<String>;
        while count < limit {
            let page_len = (limit - count).min(PAGE_MAX).to_string();
            let mut query = vec![("limit", page_len.as_str())];
            query.extend(self.prefix.as_deref().map(|prefix| ("prefix", prefix)));
            query.extend(after.as_deref().map(|after| ("after", after)));
            let target = target::with_query(target, &query)?;
            let response = retry::call(server, || Request::get(&target), io).await;
            let response = response.map_err(Failure::of_buckets)?;
            let mut page: Value = serde_json::from_slice(response.body()).map_err(|_| invalid())?;
            let entries = std::mem::take(page.get_mut(key).and_then(Value::as_array_mut).ok_or_else(invalid)?);
            let is_empty = entries.is_empty();
            for entry in entries.into_iter().take(limit - count) {
                each(entry, io)?;
                count += 1;
            }
            match page.get("next_cursor").and_then(Value::as_str) {
                // A server that repeats its cursor would cause an endless loop.
                Some(next) if page["has_more"] != false && after.as_deref() != Some(next) && !is_empty => {
                    after = Some(next.to_owned());
                }
                _ => break,
            }
        }
        Ok(count)
    }
}
