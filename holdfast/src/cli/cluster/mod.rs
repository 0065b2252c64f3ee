//! `holdfast cluster …`: shows the nodes of a cluster, and submits operations.
//!
//! | file | holds |
//! |---|---|
//! | `init` | the files of a new secured cluster |
//! | `status` | nodes, groups and the verdict on their health |
//! | `placement` | moves in progress, balance, and the settings that `set` changes |
//! | `order` | warnings, confirmation and submission of operations |
//! | `wait` | the progress and the end of an operation |
//! | `repeat` | requests for a state that the cluster already has |
//! | `erase` | erasure of deleted data |
//! | `scrub` | verification of all stored data |

mod erase;
mod init;
mod order;
mod placement;
mod repeat;
mod scrub;
mod status;
mod wait;

use std::{
    io::{self, IsTerminal, Write as _},
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use clap::{Args, Subcommand};
use http::{Request, Uri};
use net::{
    clock::{Clock as _, SystemClock},
    rt,
};
use node::admin_api::{Accepted, AdminRequest, Operation, OperationList, OperationState, Rotation};
use node::ids::{GroupId, NodeId};
use serde_json::Value;

use super::{
    ConfirmArgs, IoStreams, ServerArgs, Variables,
    client::{Server, parse},
    failure::Failure,
    finish, retry,
    table::{printable, table},
    target, units,
};
use order::{Confirmation, Submission};
use placement::Setting;

/// How often an operation or a scrub is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `holdfast cluster`.
#[derive(Args, Debug)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Write the configuration, certificates and secrets of a secured cluster, and print how to start it. Sends no requests.
    Init(Box<init::InitArgs>),
    /// Renew the certificates and keys that init wrote, or add a name to them. Keeps the previous files. Sends no
    /// requests.
    Renew(init::renew::RenewArgs),
    /// Add a new cluster secret to the files that init wrote. After a rolling restart, --finish removes the old one.
    RotateSecret(init::rotate::RotateArgs),
    #[command(flatten)]
    Request(ClusterCommand),
}

#[derive(Subcommand, Debug)]
enum ClusterCommand {
    /// Show nodes, groups, placement and fault tolerance. Exits with 0 only if all nodes are reachable, caught up and healthy.
    Status,
    /// Verify indexes, journals, cold data and the backup, and repair what has a copy. Exits with 1 if damage remains
    /// or a part was not verified.
    Scrub {
        /// Verify only the data directories, and read nothing from the S3 bucket.
        #[arg(long)]
        skip_s3: bool,
        /// Wait for the result, which is the default of this command.
        #[arg(long = "wait")]
        _wait: bool,
    },
    /// Remove deleted, trimmed and expired data from all disks and objects, and list what remains. Exits with 1
    /// if that needs action. Waits for every node; the erasure continues if the command is interrupted.
    Erase {
        /// Show the latest erasure instead of starting one.
        #[arg(long, conflicts_with = "dry_run")]
        status: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
        /// Wait for the erasure to complete, which is the default without --status.
        #[arg(long)]
        wait: bool,
    },
    /// Replace a node's lost data directory with its new, empty one, and rebuild it from its peers.
    Replace {
        /// The node's `server.node_id`.
        #[arg(value_parser = units::number::<NodeId>)]
        node: NodeId,
        #[command(flatten)]
        submission: Submission,
    },
    /// Move leadership and votes away from a node, and its replicas if other nodes can take them. It keeps serving requests.
    Drain {
        /// The node's `server.node_id`.
        #[arg(value_parser = units::number::<NodeId>)]
        node: NodeId,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Make a drained node eligible as a voter and leader again.
    Activate {
        /// The node's `server.node_id`.
        #[arg(value_parser = units::number::<NodeId>)]
        node: NodeId,
        #[command(flatten)]
        submission: Submission,
    },
    /// Move a node's replicas away, and remove it from the cluster permanently. Its data directory cannot rejoin.
    Remove {
        /// The node's `server.node_id`.
        #[arg(value_parser = units::number::<NodeId>)]
        node: NodeId,
        /// The node is permanently lost: do not wait for it.
        #[arg(long)]
        lost: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Transfer a group's leadership to a node, and make that node its preferred leader.
    Transfer {
        /// The Raft group.
        #[arg(long, value_parser = units::number::<GroupId>)]
        group: GroupId,
        /// The new leader's `server.node_id`.
        #[arg(long, value_name = "NODE", value_parser = units::number::<NodeId>)]
        to: NodeId,
        #[command(flatten)]
        submission: Submission,
    },
    /// Move one replica of a group to another node.
    Move {
        /// The Raft group.
        #[arg(long, value_parser = units::number::<GroupId>)]
        group: GroupId,
        /// The `server.node_id` of the node that gives up its replica.
        #[arg(long, value_name = "NODE", value_parser = units::number::<NodeId>)]
        from: NodeId,
        /// The `server.node_id` of the node that receives it.
        #[arg(long, value_name = "NODE", value_parser = units::number::<NodeId>)]
        to: NodeId,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Change the replication factor, and add or remove replicas to reach it.
    Set {
        /// The number of voters of each group: 3, 5, 7 or 9, as in voters=5.
        #[arg(value_name = "voters=N")]
        setting: Setting,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Perform a rolling restart: each node restarts when the previous one has caught up.
    Restart {
        /// The nodes to restart. Default: all nodes.
        #[arg(value_parser = units::number::<NodeId>, value_delimiter = ',')]
        nodes: Vec<NodeId>,
        /// The expected version after the restart. The operation pauses if a node reports a different version.
        #[arg(long, value_name = "VERSION")]
        to: Option<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Publish a new key for webhook signatures. It signs after 10 minutes, and the old key is withdrawn 15 minutes later.
    /// Until it signs, a repeated command changes nothing.
    RotateWebhookKey {
        /// Wait until the new key signs.
        #[arg(long)]
        wait: bool,
    },
    /// Set the time of each group back that a wrong clock has advanced, so that its streams expire again. Correct the clocks first.
    ResetTime {
        /// Wait for the result, which is the default of this command.
        #[arg(long = "wait")]
        _wait: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// List operations, or wait for, pause, resume or cancel one.
    Operations {
        #[command(flatten)]
        control: Control,
    },
}

#[derive(Args, Debug)]
#[group(multiple = false)]
struct Control {
    /// Wait for this operation to finish, and show its progress. Exits with 1 if it fails, or is paused or cancelled.
    #[arg(long, value_name = "N", value_parser = units::number::<u64>)]
    wait: Option<u64>,
    /// Pause this operation after its current step.
    #[arg(long, value_name = "N", value_parser = units::number::<u64>)]
    pause: Option<u64>,
    /// Resume this paused operation.
    #[arg(long, value_name = "N", value_parser = units::number::<u64>)]
    resume: Option<u64>,
    /// Cancel this operation, and restore the previous membership.
    #[arg(long, value_name = "N", value_parser = units::number::<u64>)]
    cancel: Option<u64>,
}

impl ClusterArgs {
    /// Runs the command and returns the exit code, as [`StreamArgs::run`](super::StreamArgs::run).
    pub(crate) async fn run(self, variables: Variables, io: IoStreams) -> u8 {
        let is_interactive = io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal();
        self.run_with(is_interactive, variables, io).await
    }

    /// The same, given whether a person can be asked for confirmation.
    pub(super) async fn run_with(self, is_interactive: bool, variables: Variables, mut io: IoStreams) -> u8 {
        let json = self.server.json;
        let result = match (self.command, Server::new(&self.server, variables)) {
            (Command::Init(args), _) => init::run(&args, json, &mut io.stdout).await,
            (Command::RotateSecret(args), server) => init::rotate::run(&args, server, json, &mut io).await,
            (Command::Renew(args), _) => init::renew::run(&args, json, &mut io.stdout),
            (Command::Request(command), Ok(server)) => execute(&server, command, is_interactive, &mut io).await,
            (Command::Request(_), Err(failure)) => Err(failure),
        };
        finish(result, json, &mut io)
    }
}

async fn execute(
    server: &Server,
    command: ClusterCommand,
    is_interactive: bool,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    let (order, confirmation) = match command {
        ClusterCommand::Status => return status::run(server, io).await,
        ClusterCommand::Erase { status, wait, confirm } => {
            let plan = node_transfer::Plan {
                summary: format!("erase all deleted, trimmed and expired data at {}", server.url),
                steps: Vec::new(),
            };
            if !status && !confirm.approve_as(server.json, &plan, io)? {
                return Ok(());
            }
            let erasure = erase::run(server, status, wait || !status, io).await?;
            return erase::check_remainders(&erasure);
        }
        ClusterCommand::Scrub { skip_s3, .. } => return scrub::run(server, skip_s3, io).await,
        ClusterCommand::RotateWebhookKey { wait } => return rotate_webhook_key(server, wait, io).await,
        ClusterCommand::ResetTime { confirm, .. } => return reset_time(server, confirm, io).await,
        ClusterCommand::Operations { control } => return control_operation(server, &control, io).await,
        ClusterCommand::Replace { node, submission } => {
            return order::submit(server, &AdminRequest::Replace { node }, submission, io).await;
        }
        ClusterCommand::Activate { node, submission } => {
            return order::submit(server, &AdminRequest::Activate { node }, submission, io).await;
        }
        ClusterCommand::Transfer { group, to, submission } => {
            return order::submit(server, &AdminRequest::Transfer { group, node: to }, submission, io).await;
        }
        ClusterCommand::Drain { node, confirmation } => (AdminRequest::Drain { node }, confirmation),
        ClusterCommand::Remove {
            node,
            lost,
            confirmation,
        } => (AdminRequest::Remove { node, lost }, confirmation),
        ClusterCommand::Move {
            group,
            from,
            to,
            confirmation,
        } => (AdminRequest::Move { group, from, to }, confirmation),
        ClusterCommand::Set {
            setting: Setting::Voters(voters),
            confirmation,
        } => (AdminRequest::Set { voters }, confirmation),
        ClusterCommand::Restart {
            nodes,
            to,
            confirmation,
        } => (AdminRequest::Restart { nodes, version: to }, confirmation),
    };
    order::check_and_submit(server, &order, &confirmation, is_interactive, io).await
}

fn url(server: &Server, path: &str) -> Result<Uri, Failure> {
    target::stream(&server.url, &format!("/cluster/{path}"))
}

async fn get(server: &Server, path: &str) -> Result<Bytes, Failure> {
    Ok(server.call(Request::get(url(server, path)?), "").await?.into_body())
}

/// Prints a response in one line, including the fields that this version does not know.
fn print_json(body: &[u8], io: &mut IoStreams) -> Result<(), Failure> {
    io.print(parse::<Value>(body)?)
}

/// A number of bytes, for people.
fn size(bytes: u64) -> String {
    let mut units = [("TiB", 1_u64 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20)].into_iter();
    let (name, unit) = units.find(|(_, unit)| bytes >= *unit).unwrap_or(("KiB", 1 << 10));
    format!("{:.1} {name}", bytes as f64 / unit as f64)
}

async fn reset_time(server: &Server, confirm: ConfirmArgs, io: &mut IoStreams) -> Result<(), Failure> {
    let plan = node_transfer::Plan {
        summary: format!(
            "set the time of the groups at {} back to that of its clocks",
            server.url
        ),
        steps: vec!["if the clocks are behind, streams expire early once they are corrected".into()],
    };
    if !confirm.approve_as(server.json, &plan, io)? {
        return Ok(());
    }
    let target = url(server, "reset-time")?;
    let response = retry::call(server, || Request::post(&target), io).await;
    let body = response
        .map_err(|failure| failure.of_new_route("reset-time"))?
        .into_body();
    match server.json {
        true => print_json(&body, io),
        false => io.print(parse::<node::admin_api::Acknowledged>(&body)?.status),
    }
}

async fn rotate_webhook_key(server: &Server, wait: bool, io: &mut IoStreams) -> Result<(), Failure> {
    let target = url(server, "rotate-webhook-key")?;
    let published = repeat::published_keys(server).await?;
    let body = retry::call(server, || Request::post(&target), io).await?.into_body();
    let rotation: Rotation = parse(&body)?;
    if published.contains(&rotation.kid) {
        io.warn("this rotation was already in progress; nothing changed");
    }
    let time = |ms| humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms));
    if wait {
        let line = format!("waiting until {}", time(rotation.signs_from_ms));
        show(server, line, &mut String::new(), io)?;
        rt::sleep(Duration::from_millis(
            rotation.signs_from_ms.saturating_sub(SystemClock.now_ms()),
        ))
        .await;
    }
    if server.json {
        return print_json(&body, io);
    }
    io.print(format_args!(
        "key {} is published, and signs from {}\nkey {} is withdrawn at {}",
        rotation.kid,
        time(rotation.signs_from_ms),
        rotation.previous_kid,
        time(rotation.previous_withdrawn_ms)
    ))
}

fn describe_operation(number: u64, operation: &Operation) -> String {
    let mut text = format!("operation {number}   {}", operation.action);
    for node in operation.node.iter().chain(operation.nodes.iter().flatten()) {
        text += &format!(" {node}");
    }
    if let (Some(group), Some(from), Some(to)) = (operation.group, operation.from, operation.to) {
        text += &format!(" group {group} from {from} to {to}");
    }
    if let Some(voters) = operation.voters {
        text += &format!(" voters={voters}");
    }
    text += &format!("   {}", operation.state);
    if let Some(note) = &operation.note {
        text += &format!(": {note}");
    }
    text
}

async fn control_operation(server: &Server, control: &Control, io: &mut IoStreams) -> Result<(), Failure> {
    let change = match *control {
        Control { wait: Some(number), .. } => return wait::wait(server, number, None, io).await,
        Control {
            pause: Some(number), ..
        } => Some((number, "pause", "paused", OperationState::Paused)),
        Control {
            resume: Some(number), ..
        } => Some((number, "resume", "resumed", OperationState::Running)),
        Control {
            cancel: Some(number), ..
        } => Some((number, "cancel", "cancelled", OperationState::Cancelled)),
        _ => None,
    };
    if let Some((number, action, done, state)) = change {
        let is_repeated = repeat::has_state(server, number, state).await?;
        let request = Request::post(url(server, &format!("operations/{number}/{action}"))?);
        let body = server.call(request, "").await?.into_body();
        if is_repeated {
            let state = if state == OperationState::Running {
                "running"
            } else {
                done
            };
            io.warn(format_args!("operation {number} was already {state}; nothing changed"));
        }
        if server.json {
            return print_json(&body, io);
        }
        let Accepted { operation, .. } = parse(&body)?;
        return io.print(format_args!("operation {operation} is {done}"));
    }
    let body = get(server, "operations").await?;
    if server.json {
        return print_json(&body, io);
    }
    let operations: OperationList = parse(&body)?;
    let mut lines = operations
        .iter()
        .map(|(number, operation)| describe_operation(*number, operation));
    lines.try_for_each(|line| io.print(line))
}

/// Prints a line of progress unless it is the one that was `shown` last.
fn show(server: &Server, line: String, shown: &mut String, io: &mut IoStreams) -> Result<(), Failure> {
    if line != *shown && !server.json {
        writeln!(io.stderr, "{line}").map_err(Failure::local)?;
        *shown = line;
    }
    Ok(())
}
