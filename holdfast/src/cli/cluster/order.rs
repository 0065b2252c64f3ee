//! Orders: shows their warnings, asks for confirmation on a terminal, and submits them.

use std::io::{BufRead, BufReader, Write as _};

use bytes::Bytes;
use clap::Args;
use http::{Request, Response};
use node::admin_api::{Accepted, AdminRequest, Checked, ClusterReport};

use super::{get, parse, print_json, repeat, show, url, wait::wait};
use crate::cli::{IoStreams, client::Server, failure::Failure};

/// Options of the orders that can reduce fault tolerance.
#[derive(Args, Debug)]
pub(super) struct Confirmation {
    /// Check the operation and print its warnings or errors, without starting it.
    #[arg(long)]
    dry_run: bool,
    /// Do not prompt for confirmation after a warning. There is no prompt without a terminal.
    #[arg(long, short = 'y')]
    yes: bool,
    #[command(flatten)]
    waiting: Waiting,
}

/// The option of all orders.
#[derive(Args, Debug, Clone, Copy)]
pub(super) struct Waiting {
    /// Wait for the operation to finish, and show its progress. Exits with 1 if it fails, or is paused or cancelled.
    #[arg(long)]
    wait: bool,
}

/// Checks an order, and submits it unless that is a dry run or the operator declines.
pub(super) async fn check_and_submit(
    server: &Server,
    order: &AdminRequest,
    confirmation: &Confirmation,
    is_interactive: bool,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    let response = match post(server, "operations/check", order).await {
        Ok(response) => response,
        // An earlier version cannot check.
        Err(failure) if failure.is_not_found() && !confirmation.dry_run => {
            return submit(server, order, confirmation.waiting, io).await;
        }
        Err(failure) => return Err(failure.of_new_route("--dry-run")),
    };
    let Checked { warnings } = parse(response.body())?;
    if !server.json {
        for warning in &warnings {
            writeln!(io.stderr, "warning: {warning}").map_err(Failure::local)?;
        }
    }
    if confirmation.dry_run {
        return match server.json {
            true => print_json(response.body(), io),
            false => io.print("dry run: the operation would be accepted"),
        };
    }
    let asks = is_interactive && !warnings.is_empty() && !confirmation.yes && !server.json;
    if asks && !confirm(io).map_err(Failure::local)? {
        return Err(Failure::refused("not_confirmed", "not confirmed; nothing was changed"));
    }
    submit(server, order, confirmation.waiting, io).await
}

pub(super) async fn submit(
    server: &Server,
    order: &AdminRequest,
    waiting: Waiting,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    // The other nodes must be known first: the operation may stop this one at once.
    let before: Option<ClusterReport> = match waiting.wait {
        true => Some(parse(&get(server, "nodes").await?)?),
        false => None,
    };
    let repeated = repeat::of_order(server, order).await?;
    let response = post(server, "operations", order).await?;
    if let Some(repeated) = repeated {
        io.warn(repeated);
    }
    let Accepted { operation: number, .. } = parse(response.body())?;
    if waiting.wait {
        let line = format!("operation {number} is running, and continues if this command is interrupted");
        show(server, line, &mut String::new(), io)?;
        return wait(server, number, before.as_ref(), io).await;
    }
    if server.json {
        return print_json(response.body(), io);
    }
    io.print(format_args!(
        "operation {number} is running in the background; follow it with: holdfast cluster operations --wait {number}"
    ))
}

async fn post(server: &Server, path: &str, order: &AdminRequest) -> Result<Response<Bytes>, Failure> {
    let request = Request::post(url(server, path)?).header("content-type", "application/json");
    let body = serde_json::to_string(order).expect("an order has only numbers and strings");
    server.call(request, body).await
}

fn confirm(io: &mut IoStreams) -> std::io::Result<bool> {
    write!(io.stderr, "Continue? [y/N] ")?;
    io.stderr.flush()?;
    let mut line = String::new();
    BufReader::new(&mut io.stdin).read_line(&mut line)?;
    Ok(["y", "yes"].contains(&line.trim().to_lowercase().as_str()))
}
