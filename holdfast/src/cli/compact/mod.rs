//! `holdfast stream compact`: folds State Protocol events into a snapshot.
//!
//! | file | holds |
//! |---|---|
//! | `event`, `state` | the messages of the protocol; the state that they produce |
//! | `plan` | whether to publish or trim |
//! | `requests`, `report` | HTTP; the output |
//!
//! It needs no lock. The state at an offset of one incarnation never changes, so the snapshots of all compactors agree. The
//! server keeps the newest, and trims only what that covers.

mod event;
mod plan;
mod report;
mod requests;
mod state;

use clap::Args;
use holdfast_hot_path::decode::{json_member, json_messages};
use node::stream::Offset;

use super::{
    IoStreams,
    client::Server,
    confirm::{DryRunArgs, preview},
    failure::Failure,
    target, units,
};
use plan::{Goal, Plan, plan};
use report::{Published, Report};
use requests::{Incarnation, is_conflict};
use state::State;

/// How often a compaction starts again after a conflict. A compactor that began later ends the series, because it covers the goal.
const RESTARTS_MAX: u32 = 8;

/// Arguments of `holdfast stream compact`.
#[derive(Args, Debug)]
pub(super) struct CompactArgs {
    /// Stream name below /v1/stream/ (such as chat/1), an absolute path, or a URL.
    pub(super) stream: String,
    /// Delete the events that the snapshot covers. All readers must then start at offset=snapshot.
    #[arg(long)]
    trim: bool,
    /// Publish only if this much was appended since the previous snapshot: bytes, or 64KiB, 100MiB, 10GB.
    #[arg(long, value_name = "SIZE", value_parser = units::positive_bytes)]
    min_bytes: Option<u64>,
    /// Discard the fields that the last write of an entity omits. Not for readers that merge updates, such as StreamDB.
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    plan: DryRunArgs,
}

pub(super) async fn compact(server: &Server, args: CompactArgs, io: &mut IoStreams) -> Result<(), Failure> {
    let url = target::stream(&server.url, &args.stream)?;
    let (stream, offsets) = Incarnation::open(server, &url, io).await?;
    let mut compaction = Compaction {
        stream,
        goal: Goal {
            end: offsets.tail,
            min_bytes: args.min_bytes.unwrap_or(1),
            trims: args.trim,
        },
        merges: !args.no_merge,
        report: Report {
            initial: offsets,
            offsets,
            published: None,
            has_trimmed: false,
        },
    };
    if args.plan.dry_run {
        let action = match plan(offsets, compaction.goal) {
            Plan::Nothing | Plan::Incomplete(_) => format!("leave {url} unchanged"),
            Plan::Trim(offset) => format!("trim {url} up to its snapshot at {offset}"),
            Plan::Publish(_) if args.trim => format!("replace the events of {url} with a snapshot"),
            Plan::Publish(_) => format!("publish a snapshot of {url}"),
        };
        return preview(server, action, None, io).await;
    }
    match compaction.run(io).await {
        Ok(()) => compaction
            .report
            .print(&url, compaction.stream.token(), server.json, io),
        Err(failure) => Err(compaction.report.explain(failure)),
    }
}

struct Compaction<'a> {
    stream: Incarnation<'a>,
    goal: Goal,
    merges: bool,
    report: Report,
}

impl Compaction<'_> {
    async fn run(&mut self, io: &mut IoStreams) -> Result<(), Failure> {
        for _ in 0..RESTARTS_MAX {
            match self.attempt(io).await {
                Err(conflict) if is_conflict(&conflict) => match self.stream.offsets(io).await {
                    Ok(offsets) => self.report.offsets = offsets,
                    Err(failure) if conflict.is_unknown() => return Err(failure.after_unknown_attempt()),
                    Err(failure) => return Err(failure),
                },
                result => return result,
            }
        }
        self.attempt(io).await
    }

    async fn attempt(&mut self, io: &mut IoStreams) -> Result<(), Failure> {
        match plan(self.report.offsets, self.goal) {
            Plan::Nothing => Ok(()),
            Plan::Incomplete(start) => {
                let earliest = self.report.offsets.earliest;
                let message = format!(
                    "the events from {start} to {earliest} were trimmed, and no snapshot covers them: publish the state at \
                     {earliest} as a snapshot, or [] to accept the loss"
                );
                Err(Failure::refused("incomplete_history", message))
            }
            Plan::Trim(offset) => {
                // A snapshot of another kind does not replace the events.
                self.load_snapshot(io).await?;
                self.trim(offset, io).await
            }
            Plan::Publish(start) => {
                self.publish(start, io).await?;
                if self.goal.trims {
                    return self.trim(self.goal.end, io).await;
                }
                self.report.offsets.earliest = self.stream.offsets(io).await?.earliest;
                Ok(())
            }
        }
    }

    async fn publish(&mut self, start: Offset, io: &mut IoStreams) -> Result<(), Failure> {
        let mut state = self.load_snapshot(io).await?;
        let (mut position, mut events) = (start, 0);
        while position < self.goal.end {
            let (page, next) = self.stream.page(position, self.goal.end, io).await?;
            events += apply_page(&mut state, &page)?;
            position = next;
        }
        let snapshot = state.to_snapshot();
        let published = Published {
            offset: position,
            events,
            entities: state.entity_count(),
            bytes: snapshot.len(),
        };
        self.stream.publish(position, snapshot.into(), io).await?;
        self.report.published = Some(published);
        self.report.offsets.snapshot = Some(position);
        Ok(())
    }

    async fn trim(&mut self, offset: Offset, io: &mut IoStreams) -> Result<(), Failure> {
        self.report.offsets.earliest = self.stream.trim(offset, io).await?;
        self.report.has_trimmed = true;
        Ok(())
    }

    /// The state in the present snapshot; empty if there is none.
    async fn load_snapshot(&self, io: &mut IoStreams) -> Result<State, Failure> {
        let mut state = State::new(self.merges);
        let Some(offset) = self.report.offsets.snapshot else {
            return Ok(state);
        };
        let foreign = |reason: &str| {
            let message = format!(
                "the snapshot at {offset} is not an array of State Protocol events ({reason}): compact only streams whose \
                 snapshots no other application publishes"
            );
            Failure::refused("foreign_snapshot", message)
        };
        let snapshot = self.stream.snapshot(offset, io).await?;
        let messages = json_messages(&snapshot).ok_or_else(|| foreign("it is not a JSON array"))?;
        for (index, message) in messages.into_iter().enumerate() {
            let applied = state.apply(message);
            applied.map_err(|reason| foreign(&format!("element {index}: {reason}")))?;
        }
        Ok(state)
    }
}

/// Applies an array of envelopes, and returns their number.
fn apply_page(state: &mut State, page: &[u8]) -> Result<u64, Failure> {
    let invalid = || Failure::invalid_response("the response is not an array of envelopes");
    let envelopes = json_messages(page).ok_or_else(invalid)?;
    for envelope in &envelopes {
        if let Err(reason) = state.apply(json_member(envelope, "value").ok_or_else(invalid)?) {
            let offset = json_member(envelope, "offset").ok_or_else(invalid)?;
            let offset: &str = serde_json::from_slice(offset).map_err(|_| invalid())?;
            let message = format!(
                "the message at offset {offset} is not a State Protocol event: {reason}; nothing was published"
            );
            return Err(Failure::refused("invalid_event", message));
        }
    }
    Ok(envelopes.len() as u64)
}
