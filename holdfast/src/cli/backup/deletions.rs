//! `holdfast backup deletions`.

use clap::Args;
use net::clock::{Clock as _, SystemClock};
use node::backup::restore::{Deletion, DeletionKind, Deletions, History, Keep};
use node::timestamp;
use node_transfer::backup::{blind_spots, lag, prefix_for, surroundings, unreadable};
use node_transfer::{Failure, Selection, text::counted};
use serde_json::json;

use super::{Replay, SELECTION_HELP, numbered};
use crate::cli::{
    IoStreams, finish, past_time_ms,
    table::{printable, table},
};

/// Deletions that follow each other within this time are summarized as one.
const BURST_GAP_MS: u64 = 5000;

/// How many of the latest bursts are summarized.
const BURSTS_SHOWN: usize = 5;

/// Arguments of `holdfast backup deletions`.
#[derive(Args)]
pub(crate) struct DeletionsArgs {
    #[arg(value_name = "NAME-OR-PREFIX", default_value = "*", help = SELECTION_HELP)]
    selection: String,
    /// Search from this RFC 3339 timestamp, or this long ago. Default: the whole restorable period.
    #[arg(long, value_name = "TIME", value_parser = past_time_ms)]
    since: Option<u64>,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

impl DeletionsArgs {
    pub(crate) async fn run(self, mut replay: Replay, mut io: IoStreams) -> u8 {
        let result = self.list(&mut replay, &mut io).await;
        finish(result, self.json, &mut io)
    }

    async fn list(&self, replay: &mut Replay, io: &mut IoStreams) -> Result<(), Failure> {
        let (selection, config) = (Selection::parse(&self.selection)?, &replay.config);
        let (since_ms, now_ms) = (self.since.unwrap_or(0), SystemClock.now_ms());
        let search = Deletions::open(config, replay.cold.clone(), replay.cluster, since_ms, now_ms).await;
        let search = search.map_err(unreadable)?;
        let (mut history, is_selected) = (History::default(), surroundings(&selection));
        let (scratch, progress) = (numbered(&*replay.scratch), &mut *replay.progress);
        let replayed = search
            .replay(&mut history, config, scratch, &is_selected, Keep::Nothing, progress)
            .await;
        history.shutdown().await;
        replayed.map_err(unreadable)?;

        for warning in blind_spots(&search, &history, self.since, now_ms) {
            io.warn(warning);
        }
        let (selected, below): (Vec<&Deletion>, Vec<&Deletion>) = history
            .deletions
            .iter()
            .partition(|deletion| selection.contains(&deletion.stream.name));
        if let Some((_, prefix)) = prefix_for(&selection).filter(|_| !below.is_empty()) {
            let (count, prefix) = (counted(below.len() as u64, "deletion"), printable(&prefix));
            io.warn(format_args!(
                "this selects one stream; did you mean the prefix {prefix}, which has {count}?"
            ));
        }
        if selected.is_empty() && !self.json {
            let (selection, since) = (printable(&self.selection), timestamp::format(search.since_ms));
            return io.print(format_args!(
                "found no deletions of {selection} since {since}; {}",
                lag(&search)
            ));
        }
        io.warn(lag(&search));
        self.print(&history, &selected, io)
    }

    fn print(&self, history: &History, deletions: &[&Deletion], io: &mut IoStreams) -> Result<(), Failure> {
        let mut rows = vec![["LAST INTACT", "CHANGE", "BYTES", "STREAM"].map(String::from).to_vec()];
        for deletion in deletions {
            let (intact, change) = (last_intact(deletion), deletion.kind.as_str());
            let (bytes, stream) = (deletion.bytes, deletion.stream.name.path());
            if self.json {
                let mut line = json!({ "last_intact": intact, "change": change, "bytes": bytes, "stream": stream });
                line["erased"] = history.is_erased(deletion).into();
                line["rolled_back"] = deletion.is_rolled_back.into();
                io.print(line)?;
            } else {
                rows.push(vec![intact, change.into(), bytes.to_string(), printable(&stream)]);
            }
        }
        if self.json {
            return Ok(());
        }
        table(rows).into_iter().try_for_each(|line| io.print(line))?;
        // The summary goes to standard error, and must follow the table.
        io.stdout.flush().map_err(Failure::local)?;
        self.summarize(history, deletions, io)
    }

    /// A bulk deletion has a time for each stream. Says which one undoes all of it.
    fn summarize(&self, history: &History, deletions: &[&Deletion], io: &mut IoStreams) -> Result<(), Failure> {
        let mut deleted = deletions.to_vec();
        deleted.retain(|deletion| deletion.kind == DeletionKind::Deleted && !deletion.is_rolled_back);
        let rolled_back = deletions.iter().filter(|deletion| deletion.is_rolled_back).count();
        if rolled_back > 0 {
            let count = counted(rolled_back as u64, "deletion");
            writeln!(io.stderr, "a restore to an earlier time has undone {count}").map_err(Failure::local)?;
        }
        let bursts: Vec<_> = deleted
            .chunk_by(|a, b| a.at_ms.abs_diff(b.at_ms) <= BURST_GAP_MS)
            .collect();
        let selection = printable(&self.selection).replace('\'', r"'\''");
        for burst in &bursts[bursts.len().saturating_sub(BURSTS_SHOWN)..] {
            let (count, since) = (counted(burst.len() as u64, "stream"), last_intact(burst[0]));
            let erased = match burst.iter().filter(|deletion| history.is_erased(deletion)).count() {
                0 => String::new(),
                erased => format!(", {erased} erased since"),
            };
            let command = format!("holdfast backup extract '{selection}' --since {since}");
            writeln!(
                io.stderr,
                "{count} deleted{erased}; to undo that and all later ones: {command}"
            )
            .map_err(Failure::local)?;
        }
        Ok(())
    }
}

fn last_intact(deletion: &Deletion) -> String {
    timestamp::format(deletion.at_ms.saturating_sub(1))
}
