//! `holdfast subscription work`: claims wakes, and runs a command for each stream with pending data.

use std::{
    cell::Cell,
    ffi::OsString,
    io::{self, Write},
    time::Duration,
};

use clap::Args;
use futures_util::{
    StreamExt,
    stream::{self, LocalBoxStream},
};
use net::rt::{self, Either};
use tokio::signal::unix::{SignalKind, signal};

use super::{
    lease::{Claim, Lease, WakeLink},
    pending::PendingData,
    process::{Input, Process},
    show,
    wake_stream::WakeStream,
};
use crate::cli::{IoStreams, client::Server, failure::Failure, retry::Retry, units};

/// With `--until-idle`: how often a lease that another worker holds is claimed. Its end causes no event if no work is left.
const HELD_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The code of the error that no later wake can avoid.
const CANNOT_START: &str = "command_not_started";

/// Requests to stop a worker. It never ends.
pub(in crate::cli) type StopRequests = LocalBoxStream<'static, ()>;

/// Installs handlers for SIGTERM and SIGINT.
pub(super) fn stop_signals() -> io::Result<StopRequests> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let signals = stream::select(
        stream::poll_fn(move |context| terminate.poll_recv(context)),
        stream::poll_fn(move |context| interrupt.poll_recv(context)),
    );
    Ok(signals.chain(stream::pending()).boxed_local())
}

#[derive(Args, Debug)]
pub(super) struct WorkArgs {
    /// Subscription id.
    id: String,
    /// Name under which this worker appears as the lease holder. Default: random.
    #[arg(long, value_name = "NAME")]
    worker: Option<String>,
    /// Exit when no work is pending, or with 1 after a wake that failed.
    #[arg(long)]
    until_idle: bool,
    /// Pause after a wake that failed: seconds, or 30s, 5m.
    #[arg(long, value_name = "DURATION", value_parser = units::seconds, default_value = "5s")]
    retry_delay: u64,
    /// Command and its arguments. It gets the data on standard input, and the stream's name in SUBSCRIPTION_STREAM.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

struct Worker<'a> {
    server: &'a Server,
    args: &'a WorkArgs,
    name: String,
    wake_stream: WakeStream<'a>,
    /// After the first request to stop, no further command is started.
    is_stopping: Cell<bool>,
}

pub(super) async fn work(
    server: &Server,
    args: WorkArgs,
    mut stop_requests: StopRequests,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    let Either::Left(subscription) = rt::race(show::fetch(server, &args.id, io), stop_requests.next()).await else {
        return Ok(());
    };
    let Some(wake_stream) = subscription?.wake_stream else {
        let message = "this is a webhook subscription: a worker needs one that was created with --wake-stream";
        return Err(Failure::refused("not_pull_wake", message));
    };
    let random_name = || format!("holdfast-{:016x}", rt::random_u64());
    let worker = Worker {
        server,
        args: &args,
        name: args.worker.clone().unwrap_or_else(random_name),
        wake_stream: WakeStream::new(server, &wake_stream)?,
        is_stopping: Cell::new(false),
    };
    worker.run(&mut stop_requests, io).await
}

impl<'a> Worker<'a> {
    async fn run(&self, stop_requests: &mut StopRequests, io: &mut IoStreams) -> Result<(), Failure> {
        let mut pause = Duration::ZERO;
        while !self.is_stopping.get() {
            let claiming = async {
                rt::sleep(pause).await;
                self.next_lease(io).await
            };
            let Either::Right(lease) = rt::race(stop_requests.next(), claiming).await else {
                break;
            };
            let Some(lease) = lease? else { break };
            pause = match self.handle(&lease, stop_requests, io).await {
                Ok(()) => Duration::ZERO,
                Err(failure) if self.args.until_idle || self.is_stopping.get() || failure.code() == CANNOT_START => {
                    return Err(failure);
                }
                Err(failure) => {
                    self.report(&failure, io);
                    Duration::from_secs(self.args.retry_delay)
                }
            };
        }
        Ok(())
    }

    /// Waits for a lease; `None` if `--until-idle` ends the worker.
    async fn next_lease(&self, io: &mut IoStreams) -> Result<Option<Box<Lease<'a>>>, Failure> {
        let new_retry = || match self.args.until_idle {
            true => Retry::new(self.server),
            false => Retry::unlimited(self.server),
        };
        let mut retry = new_retry();
        loop {
            match self.claim_or_wait().await {
                Ok(Claim::Granted(lease)) => return Ok(Some(lease)),
                Ok(Claim::NoPendingWork) if self.args.until_idle => return Ok(None),
                Ok(_) => retry = new_retry(),
                Err(failure) => retry.after(failure, io).await?,
            }
        }
    }

    /// Claims once. If that yields no lease, returns when the next claim is due.
    async fn claim_or_wait(&self) -> Result<Claim<'a>, Failure> {
        let id = &self.args.id;
        if self.args.until_idle {
            let claim = Lease::claim(self.server, id, &self.name).await?;
            if matches!(claim, Claim::HeldByAnother) {
                rt::sleep(HELD_POLL_INTERVAL).await;
            }
            return Ok(claim);
        }
        let position = self.wake_stream.tail().await?;
        let claim = Lease::claim(self.server, id, &self.name).await?;
        if !matches!(claim, Claim::Granted(_)) {
            self.wake_stream.wait(id, position).await;
        }
        Ok(claim)
    }

    /// Processes a wake while the lease lasts, and ends it.
    async fn handle(
        &self,
        lease: &Lease<'_>,
        stop_requests: &mut StopRequests,
        io: &mut IoStreams,
    ) -> Result<(), Failure> {
        let second_request = async {
            stop_requests.next().await;
            self.is_stopping.set(true);
            // `io` is in use by the wake.
            let notice = "holdfast: stopping after the current command; send a second signal to kill it";
            let _ = writeln!(io::stderr(), "{notice}");
            stop_requests.next().await;
            Failure::refused(
                "interrupted",
                "stopped by a second signal before the command was complete",
            )
        };
        let interruption = rt::race(lease.keep(), second_request);
        let result = match rt::race(self.process_wake(lease, io), interruption).await {
            Either::Left(result) => result,
            Either::Right(Either::Left(loss)) => return Err(loss.with_hint("the command was stopped")),
            Either::Right(Either::Right(failure)) => Err(failure),
        };
        let ending = lease.end(result.is_ok() && !self.is_stopping.get());
        match rt::race(ending, stop_requests.next()).await {
            Either::Left(ended) => result.and(ended),
            // The lease expires by itself.
            Either::Right(_) => {
                self.is_stopping.set(true);
                result
            }
        }
    }

    /// Processes each pending stream, also after one has failed. Returns the last failure, and reports the others.
    async fn process_wake(&self, lease: &Lease<'_>, io: &mut IoStreams) -> Result<(), Failure> {
        let mut last_failure = None;
        for link in lease.wake.streams.iter().filter(|link| link.has_pending) {
            if self.is_stopping.get() {
                break;
            }
            let Err(failure) = self.process_stream(lease, link, io).await else {
                continue;
            };
            if matches!(failure.code(), CANNOT_START | "FENCED") {
                return Err(failure);
            }
            if let Some(earlier) = last_failure.replace(failure.about(&link.path)) {
                self.report(&earlier, io);
            }
        }
        last_failure.map_or(Ok(()), Err)
    }

    async fn process_stream(&self, lease: &Lease<'_>, link: &WakeLink, io: &mut IoStreams) -> Result<(), Failure> {
        let mut data = PendingData::new(self.server, link)?;
        let mut chunk = data.first(io).await?;
        if chunk.is_some() {
            let process = self.start_command(lease, link, &data.start)?;
            let feed = async |input: &Input| {
                while let Some(bytes) = chunk.take() {
                    if input.write(bytes).await {
                        chunk = data.next(io).await?;
                    }
                }
                Ok::<_, Failure>(())
            };
            let status = process.run(feed).await?.map_err(Failure::local)?;
            if !status.success() {
                let message = format!("the command failed ({status}), so the data stays pending");
                return Err(Failure::refused("command_failed", message));
            }
        }
        lease.acknowledge(link).await
    }

    fn start_command(&self, lease: &Lease<'_>, link: &WakeLink, offset: &str) -> Result<Process, Failure> {
        let Some((program, arguments)) = self.args.command.split_first() else {
            return Err(Failure::misused("the command is missing"));
        };
        let generation = lease.wake.generation.to_string();
        // Other names that begin with HOLDFAST_ would be taken for settings.
        let variables = [
            ("HOLDFAST_URL", self.server.url.as_str()),
            ("SUBSCRIPTION_ID", &self.args.id),
            ("SUBSCRIPTION_GENERATION", &generation),
            ("SUBSCRIPTION_STREAM", &link.path),
            ("SUBSCRIPTION_OFFSET", offset),
            ("SUBSCRIPTION_NEXT_OFFSET", &link.tail_offset),
        ];
        Process::start(program, arguments, &variables)
            .map_err(|error| Failure::refused(CANNOT_START, format!("cannot run {}: {error}", program.display())))
    }

    /// Reports a failure that the worker survives.
    fn report(&self, failure: &Failure, io: &mut IoStreams) {
        failure.print(self.server.json, &mut io.stderr);
    }
}
