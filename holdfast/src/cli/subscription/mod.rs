//! `holdfast subscription …`: creates, inspects, changes and deletes subscriptions, and runs workers.
//!
//! | file | holds |
//! |---|---|
//! | `show`, `status`, `list` | one subscription with its cursors; its wakes and failing streams; the state of all |
//! | `change` | changes of a subscription, its cursors and its wakes |
//! | `work`, `wake` | the loop of a worker; the commands of one wake |
//! | `lease`, `wake_stream` | claims and acknowledgements; waiting for a wake |
//! | `pending`, `process` | the data of a wake; the command that gets it |

mod change;
mod lease;
mod list;
mod pending;
mod process;
mod show;
mod status;
mod wake;
mod wake_stream;
mod work;

use std::io;

use clap::{ArgGroup, Args, Subcommand};
use http::{HeaderMap, Request, header};
use serde_json::{Value, json};

use super::{
    IoStreams, ServerArgs, Variables,
    client::{Server, parse},
    confirm::{DryRunArgs, preview},
    failure::Failure,
    manage::{self, Done},
    retry,
    table::printable,
    target, units, wildcard,
};
use change::{Change, SettingArgs};
pub(super) use work::StopRequests;

/// Arguments of `holdfast subscription`.
#[derive(Args, Debug)]
pub(crate) struct SubscriptionArgs {
    #[command(subcommand)]
    command: SubscriptionCommand,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Subcommand, Debug)]
enum SubscriptionCommand {
    /// Create a subscription. Succeeds if it already exists with the same configuration.
    Create(CreateArgs),
    /// List subscriptions with their backlog, lease holder and last error.
    #[command(visible_alias = "ls")]
    List {
        /// List at most this many subscriptions.
        #[arg(long, value_name = "N", value_parser = units::number::<usize>)]
        limit: Option<usize>,
    },
    /// Print the configuration of a subscription, and the acknowledged offsets of its streams.
    Show {
        /// Subscription id.
        id: String,
        /// Print the page of streams that follows this page cursor or stream.
        #[arg(long, value_name = "CURSOR")]
        after: Option<String>,
    },
    /// Print the backlog of a subscription, its wakes in flight, and its parked and delayed streams.
    Status {
        /// Subscription id.
        id: String,
        /// Print the page of streams that follows this page cursor.
        #[arg(long, value_name = "CURSOR")]
        after: Option<String>,
    },
    /// Change the URL, lease, limits or description of a subscription. It keeps its acknowledged offsets, and whatever is not given.
    Update {
        /// Subscription id.
        id: String,
        /// Deliver wakes to this URL instead.
        #[arg(long, value_name = "URL")]
        webhook: Option<String>,
        #[command(flatten)]
        settings: SettingArgs,
    },
    /// Move the acknowledged offset of a stream, to replay data or to skip it.
    Seek {
        /// Subscription id.
        id: String,
        /// Stream name below /v1/stream/.
        stream: String,
        /// New offset: -1 for the beginning, now for the end, or an offset that the server returned.
        #[arg(long, allow_hyphen_values = true)]
        offset: String,
        #[command(flatten)]
        plan: DryRunArgs,
    },
    /// Discard all pending data of a stream: the same as seek --offset now.
    Skip {
        /// Subscription id.
        id: String,
        /// Stream name below /v1/stream/.
        stream: String,
        #[command(flatten)]
        plan: DryRunArgs,
    },
    /// Try parked and delayed streams again now, and end the backoff of the subscription.
    Retry {
        /// Subscription id.
        id: String,
        /// Stream names below /v1/stream/. Default: all that are parked or delayed.
        #[arg(value_name = "STREAM")]
        streams: Vec<String>,
    },
    /// Stop issuing wakes. Wakes in flight continue, and new data stays pending.
    Pause {
        /// Subscription id.
        id: String,
    },
    /// Issue wakes again after a pause.
    Resume {
        /// Subscription id.
        id: String,
    },
    /// End a wake, so that its worker can no longer acknowledge, and another gets its streams.
    EndWake {
        /// Subscription id.
        id: String,
        /// Generation of the wake, as status prints it.
        #[arg(value_parser = units::number::<u64>)]
        generation: u64,
    },
    /// Delete a subscription and its acknowledged offsets. Its workers can no longer acknowledge. Succeeds if it does not exist.
    #[command(visible_alias = "rm")]
    Delete {
        /// Subscription id.
        id: String,
        #[command(flatten)]
        plan: DryRunArgs,
    },
    /// Claim wakes, pipe the pending data of each stream to a command, and acknowledge it if the command succeeds.
    Work(work::WorkArgs),
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("source").required(true).multiple(true)))]
#[command(group(ArgGroup::new("delivery").required(true)))]
struct CreateArgs {
    /// Subscription id.
    id: String,
    /// Subscribe to the streams that match: * is one path segment, and ** any number. Quote it in a shell.
    #[arg(long, group = "source")]
    pattern: Option<String>,
    /// Subscribe to this stream, named as below /v1/stream/. May be repeated.
    #[arg(long = "stream", value_name = "STREAM", group = "source")]
    streams: Vec<String>,
    /// Deliver wakes to this URL as signed requests.
    #[arg(long, value_name = "URL", group = "delivery")]
    webhook: Option<String>,
    /// Deliver wakes as events in this JSON stream, for workers to claim. Create that stream first.
    #[arg(long, value_name = "STREAM", group = "delivery")]
    wake_stream: Option<String>,
    /// Where each stream starts: now, at its tail; or earliest, with its existing data.
    #[arg(long, value_parser = ["now", "earliest"])]
    start: String,
    /// Where a fork starts: with the data that it inherits, or at its fork offset. Default: fork_offset.
    #[arg(long, value_parser = ["earliest", "fork_offset"])]
    fork_start: Option<String>,
    /// Also issue a wake when a stream is closed.
    #[arg(long)]
    wake_on_close: bool,
    #[command(flatten)]
    settings: SettingArgs,
}

impl CreateArgs {
    fn body(&self) -> Value {
        let mut body = self.settings.body(self.webhook.as_deref());
        body["type"] = json!(if self.webhook.is_some() { "webhook" } else { "pull-wake" });
        body["pattern"] = json!(self.pattern);
        body["streams"] = json!(self.streams);
        body["wake_stream"] = json!(self.wake_stream);
        body["start"] = json!(self.start);
        body["fork_start"] = json!(self.fork_start);
        body["wake_on_close"] = json!(self.wake_on_close.then_some(true));
        if let Some(fields) = body.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        body
    }

    async fn send(&self, server: &Server, io: &mut IoStreams) -> Result<(), Failure> {
        let target = target::subscription(&server.url, &self.id, "")?;
        let request = || Request::put(&target).header(header::CONTENT_TYPE, "application/json");
        let response = retry::call_with_body(server, request, self.body().to_string().into(), io).await?;
        let created: Value = parse(response.body())?;
        for warning in created["warnings"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
        {
            io.warn(printable(warning));
        }
        for warning in self.streams.iter().filter_map(|name| wildcard::literal_name(name)) {
            io.warn(format_args!("{warning}; for all streams that match, use --pattern"));
        }
        Done::of_put(response.status()).report(server, &target, &HeaderMap::new(), io)
    }
}

async fn delete(server: &Server, id: &str, plan: DryRunArgs, io: &mut IoStreams) -> Result<(), Failure> {
    let target = target::subscription(&server.url, id, "")?;
    let before = manage::peek(server, Request::get(&target)).await?;
    if plan.dry_run {
        let action = match before {
            Ok(_) => format!("delete {target} with its acknowledged offsets"),
            Err(failure) if failure.is_not_found() => format!("delete nothing: {target} does not exist"),
            Err(failure) => return Err(failure),
        };
        return preview(server, action, None, io).await;
    }
    let response = retry::call(server, || Request::delete(&target), io).await?;
    let done = Done::new("deleted").unchanged_if(before.is_err_and(|failure| failure.is_not_found()), "not found");
    done.report(server, &target, response.headers(), io)
}

impl SubscriptionArgs {
    /// Runs the command and returns the exit code.
    pub(crate) async fn run(self, variables: Variables, io: IoStreams) -> u8 {
        self.run_with(work::stop_signals, variables, io).await
    }

    /// The same, given the source of the requests that stop a worker.
    pub(super) async fn run_with(
        self,
        stop_requests: impl FnOnce() -> io::Result<StopRequests>,
        variables: Variables,
        io: IoStreams,
    ) -> u8 {
        let execute = async |server: Server, io: &mut IoStreams| match self.command {
            SubscriptionCommand::Create(args) => args.send(&server, io).await,
            SubscriptionCommand::List { limit } => list::run(&server, limit, io).await,
            SubscriptionCommand::Show { id, after } => show::run(&server, &id, after.as_deref(), io).await,
            SubscriptionCommand::Status { id, after } => status::run(&server, &id, after.as_deref(), io).await,
            SubscriptionCommand::Update { id, webhook, settings } => {
                Change::of(&server, &id, io)
                    .update(&settings.body(webhook.as_deref()))
                    .await
            }
            SubscriptionCommand::Seek {
                id,
                stream,
                offset,
                plan,
            } => Change::of(&server, &id, io).seek(&stream, &offset, plan).await,
            SubscriptionCommand::Skip { id, stream, plan } => {
                Change::of(&server, &id, io).seek(&stream, "now", plan).await
            }
            SubscriptionCommand::Retry { id, streams } => Change::of(&server, &id, io).retry(&streams).await,
            SubscriptionCommand::Pause { id } => Change::of(&server, &id, io).pause(true).await,
            SubscriptionCommand::Resume { id } => Change::of(&server, &id, io).pause(false).await,
            SubscriptionCommand::EndWake { id, generation } => Change::of(&server, &id, io).end_wake(generation).await,
            SubscriptionCommand::Delete { id, plan } => delete(&server, &id, plan, io).await,
            SubscriptionCommand::Work(args) => {
                work::work(&server, args, stop_requests().map_err(Failure::local)?, io).await
            }
        };
        self.server.run(variables, io, execute).await
    }
}
