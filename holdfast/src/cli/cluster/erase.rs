//! `holdfast cluster erase`: requests an erasure, waits for it, and prints what remains.

use std::time::{Duration, UNIX_EPOCH};

use http::Request;
use net::rt;
use node::admin_api::{Erasure, ErasurePhase, NameList, RetainingFork};

use super::{POLL_INTERVAL, get, parse, print_json, printable, retry, show, url};
use crate::cli::{IoStreams, client::Server, failure::Failure};

/// Returns the report, whose `requested` is the erasure that the caller has asked for.
pub(super) async fn run(
    server: &Server,
    only_status: bool,
    wait: bool,
    io: &mut IoStreams,
) -> Result<Erasure, Failure> {
    let target = url(server, "erasure")?;
    let request = || {
        if only_status {
            Request::get(&target)
        } else {
            Request::post(&target)
        }
    };
    let mut body = retry::call(server, request, io).await?.into_body();
    let mut erasure: Erasure = parse(&body)?;
    // A periodic erasure begins without a request.
    let (number, mut shown) = (erasure.requested.max(erasure.number), String::new());
    // Number 0: there has never been one.
    while wait && number > 0 && !erasure.completes(number) {
        rt::sleep(POLL_INTERVAL).await;
        let line = match get(server, "erasure").await {
            Ok(response) => {
                (erasure, body) = (parse(&response)?, response);
                progress(&erasure)
            }
            Err(failure) if failure.is_unreachable() || failure.is_transient() => {
                Some(format!("holdfast: {failure}; retrying"))
            }
            Err(failure) => return Err(failure),
        };
        if let Some(line) = line {
            show(server, line, &mut shown, io)?;
        }
    }
    if server.json {
        print_json(&body, io)?;
    } else {
        report(&erasure).iter().try_for_each(|line| io.print(printable(line)))?;
    }
    // Another client may have requested the next erasure meanwhile, which is not this caller's concern.
    erasure.requested = number;
    Ok(erasure)
}

/// Fails if the erasure is complete, and has left something that will not go away by itself.
pub(super) fn check_remainders(erasure: &Erasure) -> Result<(), Failure> {
    if erasure.completes(erasure.requested.max(1)) && erasure.remains.needs_action() {
        let message = "deleted data remains; remove what the report lists, and erase again";
        return Err(Failure::refused("erasure_incomplete", message));
    }
    Ok(())
}

fn progress(erasure: &Erasure) -> Option<String> {
    let Some(phase) = erasure.phase else {
        let is_queued = erasure.requested > erasure.number;
        return is_queued.then(|| format!("erasure {}: waiting to begin", erasure.requested));
    };
    let activity = match phase {
        ErasurePhase::Deletions | ErasurePhase::References => "finishing deletions",
        ErasurePhase::Replicas => "purging logs",
        ErasurePhase::Objects | ErasurePhase::CatchUp => "rewriting objects",
        ErasurePhase::Garbage => "deleting obsolete objects and backup files",
        ErasurePhase::Disks => "rewriting journals and indexes",
        ErasurePhase::Unknown => "in progress",
    };
    let line = format!("erasure {}: {activity}", erasure.number);
    Some(
        erasure
            .waiting
            .iter()
            .fold(line, |line, reason| format!("{line}; {}", printable(reason))),
    )
}

fn report(erasure: &Erasure) -> Vec<String> {
    let time = |ms| humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms));
    let mut lines = vec![
        erasure
            .erased_before_ms
            .map_or("no erasure has completed".into(), |ms| {
                format!("erased the data that was deleted before {}", time(ms))
            }),
    ];
    lines.extend(progress(erasure));
    if !erasure.completes(1) {
        return lines;
    }
    let nodes: Vec<_> = erasure.confirmed.iter().map(ToString::to_string).collect();
    lines.push(format!("confirmed by nodes: {}", nodes.join(", ")));
    let remains = &erasure.remains;
    let mut left = listed(&remains.fork_sources, |name| {
        format!("data that forks use, in stream {name}")
    });
    left.extend(listed(&remains.forks, |RetainingFork { source, fork }| {
        format!("what fork {fork} inherits from {source}")
    }));
    left.extend(listed(&remains.subscriptions, |id| {
        format!("stream names, in subscription {id}")
    }));
    left.extend(listed(&remains.wake_streams, |name| {
        format!("stream names, in wake stream {name}")
    }));
    left.extend(
        remains
            .backup_until_ms
            .map(|ms| format!("backups, until about {}", time(ms))),
    );
    if remains.disabled_backup {
        left.push("the files of a disabled backup, below `record/` in the object store; delete them manually".into());
    }
    let directories = remains.directories.iter();
    left.extend(directories.map(|(node, name)| format!("directory `{name}` on node {node}; delete it manually")));
    left.extend(listed(&remains.unknown_files, |(node, path)| {
        format!("unknown file `{path}` in the data directory of node {node}")
    }));
    if remains.object_versions {
        left.push("noncurrent object versions and incomplete uploads, if the S3 bucket keeps them".into());
    }
    lines.extend(left.iter().map(|what| format!("remains: {what}")));
    lines
}

fn listed<T>(list: &NameList<T>, describe: impl Fn(&T) -> String) -> Vec<String> {
    let mut lines: Vec<_> = list.names.iter().map(describe).collect();
    if let Some(last) = lines.last_mut().filter(|_| list.count > list.names.len()) {
        *last += &format!(", and {} more", list.count - list.names.len());
    }
    lines
}
