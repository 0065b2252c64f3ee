//! One wake of a worker: runs a command for each stream with pending data, and reports the results.

use std::{collections::BTreeSet, io::Write, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use net::rt::{self, Either, Instant};
use node::stream::subscription::DELAY_MS_MAX;

use super::{
    lease::{Ack, Failed, Lease, WakeLink},
    pending::{PendingData, is_gone},
    process::{Input, Process},
    work::Worker,
};
use crate::cli::failure::Failure;

/// The code of the error that no later wake can avoid.
const CANNOT_START: &str = "command_not_started";

// The codes of the errors that count towards parking a stream.
const FAILED: &str = "command_failed";
const TIMED_OUT: &str = "command_timed_out";
const GAVE_UP: &str = "command_gave_up";

/// What has become of the streams of a wake so far.
#[derive(Default)]
struct Results<'a> {
    /// How many of them count towards the worker's load.
    load: usize,
    /// The only one, once it is processed. The request that ends the wake acknowledges it.
    last: Option<Ack<'a>>,
    /// Those that were processed, or have failed.
    concluded: BTreeSet<&'a str>,
    failed: Vec<Failed<'a>>,
}

impl Worker<'_> {
    /// Handles a wake. Returns a failure that ends the worker, and reports others.
    pub(super) async fn handle(&self, lease: Box<Lease<'_>>) -> Result<(), Failure> {
        let mut results = Results {
            load: lease.pending().count().max(1),
            ..Results::default()
        };
        let (result, is_delayed) = self.process_and_end(&lease, &mut results).await;
        self.unload(results.load);
        match result {
            Err(failure) if !(self.args.until_idle || self.is_stopping.get() || failure.code() == CANNOT_START) => {
                self.report(&failure);
                if !is_delayed {
                    self.paused_until
                        .set(Instant::now() + Duration::from_millis(self.retry_delay_ms()));
                }
                Ok(())
            }
            result => result,
        }
    }

    /// Processes a wake while the lease lasts, and ends it. Also returns whether the server delays the failed streams.
    async fn process_and_end<'l>(
        &self,
        lease: &'l Lease<'_>,
        results: &mut Results<'l>,
    ) -> (Result<(), Failure>, bool) {
        let interruption = rt::race(lease.keep(), self.stop_requested(2));
        let result = match rt::race(self.process_streams(lease, results), interruption).await {
            Either::Left(result) => result,
            Either::Right(Either::Left(loss)) => return (Err(loss.with_hint("the command was stopped")), false),
            Either::Right(Either::Right(())) => Err(Failure::refused(
                "interrupted",
                "stopped by a second signal before the command was complete",
            )),
        };
        for link in lease.pending().filter(|link| link.attempt.is_some()) {
            if !results.concluded.contains(link.path.as_str()) {
                results.failed.push(Failed {
                    stream: &link.path,
                    error: "the worker did not process the stream".to_owned(),
                    delay_ms: Some(0),
                    park: false,
                    interrupted: true,
                });
            }
        }
        let next_request = if result.as_ref().is_err_and(|failure| failure.code() == "interrupted") {
            3
        } else {
            2
        };
        match rt::race(
            lease.end(results.last.as_ref(), &results.failed),
            self.stop_requested(next_request),
        )
        .await
        {
            Either::Left(Ok(is_delayed)) => (result, is_delayed),
            Either::Left(Err(failure)) => (result.and(Err(failure)), false),
            // The lease expires by itself.
            Either::Right(()) => (result, false),
        }
    }

    /// Processes each pending stream, also after one has failed. Returns the last failure, and reports the others.
    async fn process_streams<'l>(&self, lease: &'l Lease<'_>, results: &mut Results<'l>) -> Result<(), Failure> {
        let count = lease.pending().count();
        let process = |link| async move {
            // The semaphore is never closed.
            let _slot = self.slots.acquire().await;
            let result = match self.process_stream(lease, link).await {
                Ok(Some(ack)) if count > 1 => lease.acknowledge(&ack).await.map(|()| Some(ack)),
                result => result,
            };
            (link, result)
        };
        let mut streams: FuturesUnordered<_> = lease.pending().map(process).collect();
        let mut last_failure = None;
        while let Some((link, result)) = streams.next().await {
            if results.load > 1 {
                results.load -= 1;
                self.unload(1);
            }
            match result {
                Ok(None) => {}
                Ok(Some(ack)) => {
                    results.concluded.insert(&link.path);
                    results.last = (count == 1).then_some(ack);
                }
                Err(failure) if matches!(failure.code(), CANNOT_START | "FENCED") => return Err(failure),
                Err(failure) => {
                    results.concluded.insert(&link.path);
                    let park = link.attempt.is_some() && failure.code() == GAVE_UP;
                    let delay_ms = (!self.args.until_idle && !park).then(|| self.retry_delay_ms());
                    results.failed.push(Failed {
                        stream: &link.path,
                        error: failure.to_string(),
                        delay_ms,
                        park,
                        interrupted: link.attempt.is_some() && !matches!(failure.code(), FAILED | TIMED_OUT | GAVE_UP),
                    });
                    if let Some(earlier) = last_failure.replace(failure.about(&link.path)) {
                        self.report(&earlier);
                    }
                }
            }
        }
        last_failure.map_or(Ok(()), Err)
    }

    /// Returns what is to be acknowledged.
    async fn process_stream<'l>(&self, lease: &Lease<'_>, link: &'l WakeLink) -> Result<Option<Ack<'l>>, Failure> {
        if self.is_stopping.get() {
            return Ok(None);
        }
        match self.run_command(lease, link).await {
            Err(failure) if is_gone(&failure) => {
                let _ = writeln!(
                    self.notices.streams().stderr,
                    "holdfast: {}: skipping data that was deleted with its stream",
                    link.path
                );
                Ok(None)
            }
            result => result.map(|offset| {
                Some(Ack {
                    stream: &link.path,
                    offset,
                })
            }),
        }
    }

    /// Returns the offset up to which the stream is processed.
    async fn run_command(&self, lease: &Lease<'_>, link: &WakeLink) -> Result<String, Failure> {
        let io = &mut self.notices.streams();
        let mut data = PendingData::new(self.server, link, self.args.max_bytes)?;
        let mut chunk = data.first(io).await?;
        if chunk.is_none() && !link.closed {
            return Ok(data.end);
        }
        let process = self.start_command(lease, link, &data)?;
        let feed = async |input: &Input| {
            while let Some(bytes) = chunk.take() {
                if input.write(bytes).await {
                    chunk = data.next(io).await?;
                }
            }
            Ok::<_, Failure>(())
        };
        let running = process.run(feed);
        let exited = match self.args.timeout {
            Some(limit) => rt::timeout(limit, running).await,
            None => Ok(running.await),
        };
        let exited = exited
            .map_err(|rt::Elapsed| Failure::refused(TIMED_OUT, "the command exceeded --timeout, and was killed"))?;
        let status = exited?.map_err(Failure::local)?;
        let code = match status.code() {
            Some(0) => return Ok(data.end),
            Some(code) if self.args.park_on == Some(code.unsigned_abs()) => GAVE_UP,
            _ => FAILED,
        };
        Err(Failure::refused(
            code,
            format!("the command failed ({status}), so the data stays pending"),
        ))
    }

    fn start_command(&self, lease: &Lease<'_>, link: &WakeLink, data: &PendingData<'_>) -> Result<Process, Failure> {
        let Some((program, arguments)) = self.args.command.split_first() else {
            return Err(Failure::misused("the command is missing"));
        };
        let generation = lease.wake.generation.to_string();
        let attempt = link.attempt.map(|attempt| attempt.to_string()).unwrap_or_default();
        let is_closed = (link.closed && data.end == link.tail_offset).to_string();
        // Other names that begin with HOLDFAST_ would be taken for settings.
        let variables = [
            ("HOLDFAST_URL", self.server.current_url()),
            ("SUBSCRIPTION_ID", &self.args.id),
            ("SUBSCRIPTION_GENERATION", &generation),
            ("SUBSCRIPTION_STREAM", &link.path),
            ("SUBSCRIPTION_OFFSET", &data.start),
            ("SUBSCRIPTION_NEXT_OFFSET", &data.end),
            ("SUBSCRIPTION_ATTEMPT", &attempt),
            ("SUBSCRIPTION_CLOSED", &is_closed),
        ];
        Process::start(program, arguments, &variables)
            .map_err(|error| Failure::refused(CANNOT_START, format!("cannot run {}: {error}", program.display())))
    }

    fn retry_delay_ms(&self) -> u64 {
        self.args.retry_delay.saturating_mul(1000).min(DELAY_MS_MAX)
    }
}
