//! The plan, `--dry-run` and the question of every command that deletes or replaces data.

use std::io::{BufRead, BufReader, Read};

use clap::Args;
use http::{HeaderMap, Uri};
use node_transfer::{Plan, text::counted};
use serde_json::json;

use super::{
    IoStreams,
    client::{Server, header},
    failure::Failure,
    manage,
    table::printable,
};

/// How many steps of a plan are printed without `--dry-run`, so that its summary stays on the screen.
const STEPS_SHOWN: usize = 20;

#[derive(Args, Debug, Default, Clone, Copy)]
pub(crate) struct ConfirmArgs {
    /// Print the plan, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Confirm the plan. Without a terminal, a command that would ask fails unless it has this flag.
    #[arg(long, short = 'y')]
    pub(crate) yes: bool,
}

impl ConfirmArgs {
    /// Prints the plan on standard error, and returns whether to carry it out.
    ///
    /// # Errors
    /// `not_confirmed`, unless `--yes` or a person at a terminal agrees.
    pub(crate) fn approve(self, plan: &Plan, io: &mut IoStreams) -> Result<bool, Failure> {
        let shown = if self.dry_run { usize::MAX } else { STEPS_SHOWN };
        let verb = if self.dry_run { "would" } else { "about to" };
        let mut text = format!("{verb} {}\n", printable(&plan.summary));
        for step in plan.steps.iter().take(shown) {
            text += &format!("  {}\n", printable(step));
        }
        if plan.steps.len() > shown {
            text += &format!("  and {} more, which --dry-run lists\n", plan.steps.len() - shown);
        }
        // A closed standard error must not end the command as if it had succeeded.
        let _ = io.stderr.write_all(text.as_bytes());
        self.consent(io)
    }

    /// As [`Self::approve`]. With `json`, a script gets no plan among the JSON on standard error.
    pub(super) fn approve_as(self, json: bool, plan: &Plan, io: &mut IoStreams) -> Result<bool, Failure> {
        if !json || self.dry_run || io.is_interactive && !self.yes {
            return self.approve(plan, io);
        }
        self.consent(io)
            .map_err(|failure| failure.about(&printable(&plan.summary)))
    }

    fn consent(self, io: &mut IoStreams) -> Result<bool, Failure> {
        match (self.dry_run || self.yes, io.is_interactive) {
            (true, _) => {}
            (false, true) => ask("Continue?", io)?,
            (false, false) => {
                let message = "nothing was changed: without a terminal, add --yes";
                return Err(Failure::refused("not_confirmed", message));
            }
        }
        Ok(!self.dry_run)
    }
}

// A command that names the one thing that it deletes does not ask: a script may run it many times from a terminal.
#[derive(Args, Debug, Clone, Copy)]
pub(super) struct DryRunArgs {
    /// Print the plan, and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// Prints the plan of a dry run that has one step. `action` ends with `stream`, if there is one.
pub(super) async fn preview(
    server: &Server,
    mut action: String,
    stream: Option<&Uri>,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    if let Some(stream) = stream {
        match manage::head(server, stream, io).await {
            Ok(head) => action += &extent(head.headers()).unwrap_or_default(),
            // The access token may permit the change, but no read.
            Err(failure) if failure.status() == Some(403) => {}
            Err(failure) => return Err(failure.of_existing()),
        }
    }
    if server.json {
        return io.print(json!({ "ended": "dry_run", "plan": action }));
    }
    writeln!(io.stderr, "would {}", printable(&action)).map_err(Failure::local)
}

/// The size of a stream, as the end of a sentence. Only the offsets of Holdfast count bytes.
fn extent(headers: &HeaderMap) -> Option<String> {
    let offset = |name| node::stream::byte_offset(header(headers, name)?);
    header(headers, "stream-incarnation")?;
    let len = offset("stream-next-offset")?.checked_sub(offset("stream-earliest-offset").unwrap_or(0))?;
    Some(format!(", which has {}", counted(len, "byte")))
}

/// Reads the answer to a question from standard input, and fails unless it is yes.
pub(super) fn ask(question: &str, io: &mut IoStreams) -> Result<(), Failure> {
    write!(io.stderr, "{question} [y/N] ").map_err(Failure::local)?;
    let mut answer = String::new();
    BufReader::new(&mut io.stdin)
        .take(64)
        .read_line(&mut answer)
        .map_err(Failure::local)?;
    if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        return Ok(());
    }
    if answer.is_empty() {
        writeln!(io.stderr).map_err(Failure::local)?;
    }
    Err(Failure::refused(
        "not_confirmed",
        "nothing was changed: answer y, or add --yes",
    ))
}
