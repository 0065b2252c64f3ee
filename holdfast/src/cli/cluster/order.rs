//! Orders: shows their warnings, asks for confirmation on a terminal, and submits them.

use std::io::Write as _;

use bytes::Bytes;
use clap::Args;
use http::{Request, Response};
use node::admin_api::{Accepted, AdminRequest, Checked, ClusterReport};

use super::{get, parse, print_json, repeat, show, url, wait::wait};
use crate::cli::{IoStreams, client::Server, confirm::ask, failure::Failure};

/// Options of the orders that can reduce fault tolerance.
#[derive(Args, Debug)]
pub(super) struct Confirmation {
    /// Do not prompt for confirmation after a warning. There is no prompt without a terminal.
    #[arg(long, short = 'y')]
    yes: bool,
    #[command(flatten)]
    submission: Submission,
}

/// The options of all orders.
#[derive(Args, Debug, Clone, Copy)]
pub(super) struct Submission {
    /// Check the operation and print its warnings or errors, without starting it.
    #[arg(long)]
    dry_run: bool,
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
    let submission = confirmation.submission;
    if submission.dry_run {
        return submit(server, order, submission, io).await;
    }
    let checked = post(server, "operations/check", order).await?;
    let warnings = print_warnings(server, checked.body(), io)?;
    let asks = is_interactive && warnings > 0 && !confirmation.yes && !server.json;
    if asks {
        ask("Continue?", io)?;
    }
    submit(server, order, submission, io).await
}

/// Prints the warnings of a check, and returns their number.
fn print_warnings(server: &Server, checked: &[u8], io: &mut IoStreams) -> Result<usize, Failure> {
    let Checked { warnings } = parse(checked)?;
    if !server.json {
        for warning in &warnings {
            writeln!(io.stderr, "warning: {warning}").map_err(Failure::local)?;
        }
    }
    Ok(warnings.len())
}

async fn dry_run(server: &Server, order: &AdminRequest, io: &mut IoStreams) -> Result<(), Failure> {
    let response = post(server, "operations/check", order).await?;
    print_warnings(server, response.body(), io)?;
    match server.json {
        true => print_json(response.body(), io),
        false => io.print("dry run: the operation would be accepted"),
    }
}

/// Submits an order without a question, or only checks it in a dry run.
pub(super) async fn submit(
    server: &Server,
    order: &AdminRequest,
    submission: Submission,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    if submission.dry_run {
        return dry_run(server, order, io).await;
    }
    // The other nodes must be known first: the operation may stop this one at once.
    let before: Option<ClusterReport> = match submission.wait {
        true => Some(parse(&get(server, "nodes").await?)?),
        false => None,
    };
    let repeated = repeat::of_order(server, order).await?;
    let response = post(server, "operations", order).await?;
    if let Some(repeated) = repeated {
        io.warn(repeated);
    }
    let Accepted { operation: number, .. } = parse(response.body())?;
    if submission.wait {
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
    match server.call(request, body).await {
        Err(failure) => Err(repeat::with_open_operation(server, failure).await),
        accepted => accepted,
    }
}
