//! `holdfast subscription work`: claims wakes while it has room for more commands, until it is stopped.

use std::{
    cell::Cell,
    ffi::OsString,
    io::{self, Write},
    time::Duration,
};

use clap::Args;
use futures_util::{
    StreamExt, future,
    stream::{self, FuturesUnordered, LocalBoxStream},
};
use net::rt::{self, Either, Instant};
use node::stream::subscription::CONCURRENCY_MAX;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, Semaphore, watch},
};

use super::{
    lease::{Claim, Lease},
    show,
    wake_stream::WakeStream,
};
use crate::cli::{IoStreams, client::Server, failure::Failure, notices::Notices, retry::Retry, units};

/// With `--until-idle`: how often work that is not ready is claimed. Its end causes no event if no work is left.
const HELD_POLL_INTERVAL: Duration = Duration::from_millis(250);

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
    pub(super) id: String,
    /// Name under which this worker appears as the lease holder. Default: random.
    #[arg(long, value_name = "NAME")]
    worker: Option<String>,
    /// Run up to this many commands at once, each for another stream.
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = units::between(1, CONCURRENCY_MAX))]
    concurrency: u32,
    /// Exit when no work is pending, or with 1 after a wake that failed.
    #[arg(long)]
    pub(super) until_idle: bool,
    /// Delay before a stream whose command failed is tried again: seconds, or 30s, 5m. With --until-idle, the server decides.
    #[arg(long, value_name = "DURATION", value_parser = units::seconds, default_value = "5s")]
    pub(super) retry_delay: u64,
    /// Kill a command that runs longer than this, and count that as a failure: seconds, or 30s, 5m.
    #[arg(long, value_name = "DURATION", value_parser = time_limit)]
    pub(super) timeout: Option<Duration>,
    /// Park the stream at once if the command exits with this code.
    #[arg(long, value_name = "CODE", value_parser = units::between(1_u32, 255))]
    pub(super) park_on: Option<u32>,
    /// Give a command about this many bytes, and at least one message, so that streams with a backlog take turns.
    #[arg(long, value_name = "SIZE", value_parser = units::read_bytes)]
    pub(super) max_bytes: Option<u32>,
    /// Command and its arguments. It gets the data on standard input, and the stream's name in SUBSCRIPTION_STREAM.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

fn time_limit(text: &str) -> Result<Duration, String> {
    match units::seconds(text).map_err(|error| error.to_string())? {
        0 => Err("must be at least 1s".to_owned()),
        seconds => Ok(Duration::from_secs(seconds.min(u32::MAX.into()))),
    }
}

pub(super) struct Worker<'a> {
    pub(super) server: &'a Server,
    pub(super) args: &'a WorkArgs,
    pub(super) notices: Notices,
    name: String,
    wake_stream: WakeStream<'a>,
    /// One for each command that may run.
    pub(super) slots: Semaphore,
    /// The streams of its wakes that are not processed yet. The last of a wake counts until that has ended.
    load: Cell<usize>,
    load_has_fallen: Notify,
    /// No wake is claimed before this time.
    pub(super) paused_until: Cell<Instant>,
    /// The requests to stop so far.
    stop_requests: watch::Sender<u32>,
    /// After the first of them or a fatal failure, no further command is started.
    pub(super) is_stopping: Cell<bool>,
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
    let subscription = subscription?;
    let Some(wake_stream) = subscription.wake_stream else {
        let message = "this is a webhook subscription: a worker needs one that was created with --wake-stream";
        return Err(Failure::refused("not_pull_wake", message));
    };
    if args.concurrency > 1 && subscription.concurrency.is_none() && !server.json {
        let _ = writeln!(
            io.stderr,
            "holdfast: warning: the subscription has one wake at a time, so its slowest command delays all new work; run `holdfast \
             subscription update {} --concurrency {}`",
            args.id, args.concurrency
        );
    }
    let random_name = || format!("holdfast-{:016x}", rt::random_u64());
    let worker = Worker {
        server,
        args: &args,
        notices: Notices::share(io),
        name: args.worker.clone().unwrap_or_else(random_name),
        wake_stream: WakeStream::new(server, &wake_stream)?,
        slots: Semaphore::new(args.concurrency as usize),
        load: Cell::new(0),
        load_has_fallen: Notify::new(),
        paused_until: Cell::new(Instant::now()),
        stop_requests: watch::Sender::new(0),
        is_stopping: Cell::new(false),
    };
    rt::race(worker.run(), worker.count_stop_requests(stop_requests))
        .await
        .into_inner()
}

impl<'a> Worker<'a> {
    /// Claims and handles wakes until it is to stop, and then waits for those that it has. Returns the first fatal failure.
    async fn run(&self) -> Result<(), Failure> {
        let mut wakes = FuturesUnordered::new();
        let claims = stream::repeat(()).then(|()| self.next_lease());
        let mut claims = Box::pin(claims.take_until(self.stop_requested(1)));
        let mut result = loop {
            let ended = async {
                match wakes.next().await {
                    Some(result) => result,
                    None => future::pending().await,
                }
            };
            match rt::race(ended, claims.next()).await {
                Either::Left(Ok(())) => {}
                Either::Right(Some(Ok(Some(lease)))) => {
                    self.load.set(self.load.get() + lease.pending().count().max(1));
                    wakes.push(self.handle(lease));
                }
                Either::Right(None | Some(Ok(None))) => break Ok(()),
                Either::Left(Err(failure)) | Either::Right(Some(Err(failure))) => break Err(failure),
            }
        };
        drop(claims);
        self.is_stopping.set(self.is_stopping.get() || result.is_err());
        while let Some(handled) = wakes.next().await {
            match handled {
                Err(failure) if result.is_err() => self.report(&failure),
                handled => result = result.and(handled),
            }
        }
        result
    }

    /// It never returns.
    async fn count_stop_requests(&self, mut requests: StopRequests) -> Result<(), Failure> {
        loop {
            requests.next().await;
            if !self.is_stopping.replace(true) && self.load.get() > 0 {
                let notice = "holdfast: stopping after the current commands; send a second signal to kill them";
                let _ = writeln!(self.notices.streams().stderr, "{notice}");
            }
            self.stop_requests.send_modify(|count| *count += 1);
        }
    }

    /// Waits until there have been so many requests to stop.
    pub(super) async fn stop_requested(&self, count: u32) {
        // The sender outlives this.
        let _ = self
            .stop_requests
            .subscribe()
            .wait_for(|requests| *requests >= count)
            .await;
    }

    /// So many streams are processed, or given up.
    pub(super) fn unload(&self, streams: usize) {
        self.load.set(self.load.get() - streams);
        self.load_has_fallen.notify_one();
    }

    /// Waits until a command can run, and then for a lease; `None` if `--until-idle` ends the worker.
    async fn next_lease(&self) -> Result<Option<Box<Lease<'a>>>, Failure> {
        let new_retry = || match self.args.until_idle {
            true => Retry::new(self.server),
            false => Retry::unlimited(self.server),
        };
        let mut io = self.notices.streams();
        let mut retry = new_retry();
        let claim_id = rt::random_u64();
        loop {
            while self.load.get() >= self.args.concurrency as usize {
                self.load_has_fallen.notified().await;
            }
            if self.paused_until.get() > Instant::now() {
                rt::sleep_until(self.paused_until.get()).await;
            }
            match self.claim_or_wait(claim_id).await {
                Ok(Claim::Granted(lease)) => return Ok(Some(lease)),
                Ok(Claim::Idle { parked }) if self.args.until_idle => {
                    if parked > 0 && !self.server.json {
                        let _ = writeln!(
                            io.stderr,
                            "holdfast: warning: parked streams still have pending data: {parked}"
                        );
                    }
                    return Ok(None);
                }
                Ok(_) => retry = new_retry(),
                Err(failure) => retry.after(failure, &mut io).await?,
            }
        }
    }

    /// Claims a wake. If that yields no lease, returns when the next claim is due.
    async fn claim_or_wait(&self, claim_id: u64) -> Result<Claim<'a>, Failure> {
        let id = &self.args.id;
        // A worker that is not idle probably finds more work, and need not look at the wake stream first.
        if self.args.until_idle || self.load.get() > 0 {
            match Lease::claim(self.server, id, &self.name, claim_id).await? {
                Claim::Later if self.args.until_idle => {
                    let _ = rt::timeout(HELD_POLL_INTERVAL, self.load_has_fallen.notified()).await;
                    return Ok(Claim::Later);
                }
                claim if self.args.until_idle || matches!(claim, Claim::Granted(_)) => return Ok(claim),
                _ => {}
            }
        }
        let position = self.wake_stream.tail().await?;
        let claim = Lease::claim(self.server, id, &self.name, claim_id).await?;
        if !matches!(claim, Claim::Granted(_)) {
            self.wake_stream.wait(id, position).await;
        }
        Ok(claim)
    }

    /// Reports a failure that the worker survives.
    pub(super) fn report(&self, failure: &Failure) {
        failure.print(self.server.json, &mut self.notices.streams().stderr);
    }
}
