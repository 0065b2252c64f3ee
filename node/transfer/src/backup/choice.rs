//! Chooses the state in which each stream comes back, and reports what stays behind.

use std::collections::{BTreeMap, BTreeSet};

use node_coldstorage::backup::restore::{Deletion, DeletionKind, Extraction, History, Keep, Progress, Target};
use node_model::stream::{StreamName, copy::CopyStatus};
use node_model::timestamp;

use super::coverage::{Coverage, blind_spots, end_ms, existing, lag, owner, prefix_for, surroundings};
use super::{Chosen, Moment, Undo, UndoRequest, some_of, unreadable};
use crate::{Failure, Selection, Transfer};

impl Undo {
    pub(super) async fn choose(
        &mut self,
        request: &UndoRequest<'_>,
        progress: &mut dyn Progress,
    ) -> Result<(), Failure> {
        let what = match request.moment {
            Moment::DeletedSince(ms) | Moment::RemovedSince(ms) => {
                Box::pin(self.choose_deleted(request, ms, progress)).await?;
                format!("no deletion of such a stream since {}", timestamp::format(ms))
            }
            Moment::At(ms) => {
                Box::pin(self.choose_state(request, Some(ms), progress)).await?;
                format!(
                    "no such stream at {}; --since finds deleted ones",
                    timestamp::format(ms)
                )
            }
            Moment::Latest => {
                Box::pin(self.choose_state(request, None, progress)).await?;
                "no such stream now; to bring back deleted ones, add --since or --at".to_owned()
            }
        };
        let selection = &request.transfer.selection;
        let has_neighbours = !self.streams.is_empty();
        self.streams.retain(|chosen| selection.contains(&chosen.stream.name));
        self.buckets
            .retain(|name, _| selection.map_bucket(name, selection).is_some());
        if !self.streams.is_empty() {
            return Ok(());
        }
        let message = match prefix_for(selection) {
            Some((_, prefix)) if has_neighbours => format!("the backup has {what}; did you mean the prefix {prefix}?"),
            Some(_) => format!("the backup has {what}; a prefix ends in / or *"),
            None => format!("the backup has {what}"),
        };
        // An empty bucket is something to bring back, and an empty cluster is a state.
        let is_state = matches!(request.moment, Moment::At(_) | Moment::Latest) && *selection == Selection::All;
        if self.buckets.is_empty() && !is_state {
            return Err(Failure::refused("stream_not_found", message));
        }
        request.transfer.report.warn(&message);
        Ok(())
    }

    async fn choose_deleted(
        &mut self,
        request: &UndoRequest<'_>,
        since_ms: u64,
        progress: &mut dyn Progress,
    ) -> Result<(), Failure> {
        let Transfer {
            selection,
            report,
            clock,
            ..
        } = request.transfer;
        let Coverage {
            search,
            owner,
            is_current,
        } = Coverage::open(request, since_ms).await?;
        self.end_ms = end_ms(&search);
        self.is_for_owner = owner.is_some();
        let is_selected = surroundings(selection);
        let replay = search.replay(
            &mut self.history,
            request.config,
            request.scratch,
            &is_selected,
            Keep::Streams,
            progress,
        );
        replay.await.map_err(unreadable)?;
        for warning in blind_spots(&search, &self.history, Some(since_ms), clock.now_ms()) {
            report.warn(&warning);
        }
        // A stream that the user names is wanted however it ended.
        let takes_expired =
            matches!(request.moment, Moment::RemovedSince(_)) || matches!(selection, Selection::Names(_));
        let mut chosen = self.last_states(request.transfer, takes_expired);
        if !is_current {
            report.warn(&lag(&search));
        }
        if let Some(remote) = owner.filter(|_| !is_current) {
            // The deletion of what the backup has and the cluster lacks is not backed up yet.
            let existing = existing(remote, selection).await?;
            let mut missing = self
                .history
                .streams(&|name| selection.contains(name))
                .map_err(unreadable)?;
            missing.retain(|stream| !existing.has(stream));
            missing.retain(|stream| takes_expired || !stream.row.is_expired(clock.now_ms()));
            if let Some(missing) = some_of(&missing) {
                report.warn(&format!(
                    "the backup lacks the deletion of {missing}, and perhaps the last writes"
                ));
            }
            chosen.extend(
                missing
                    .into_iter()
                    .map(|stream| (stream.name.clone(), Chosen::new(stream))),
            );
        }
        let used: BTreeSet<&str> = chosen.keys().map(StreamName::bucket).collect();
        self.buckets = self.history.buckets().map_err(unreadable)?;
        self.buckets.retain(|name, _| used.contains(name.as_str()));
        self.buckets.extend(self.history.deleted_buckets.clone());
        self.streams = chosen.into_values().collect();
        Ok(())
    }

    /// The last deleted incarnation of each name.
    fn last_states(&self, transfer: &Transfer, takes_expired: bool) -> BTreeMap<StreamName, Chosen> {
        let mut last = BTreeMap::<&StreamName, &Deletion>::new();
        let (mut trimmed, mut expired, mut earlier, mut rolled_back) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for deletion @ Deletion { stream, kind, .. } in &self.history.deletions {
            let previous = last.get(&stream.name).copied().map(|previous| &previous.stream);
            let is_copy = previous.is_some_and(|previous| stream.is_copy_of(previous));
            // An undo publishes the snapshot last, after the copy counts as complete.
            let lacks_snapshot = stream.row.snapshot.is_none() && previous.is_some_and(|it| it.row.snapshot.is_some());
            let is_partial = match stream.row.copy_status() {
                Some(CopyStatus::Partial) => true,
                Some(CopyStatus::Complete | CopyStatus::Abandoned) => lacks_snapshot,
                Some(CopyStatus::Modified) | None => false,
            };
            let is_blank = deletion.bytes == 0 && stream.row.snapshot.is_none() && stream.row.closed.is_none();
            // What an interrupted undo or a client has left under the name was deleted to make room.
            let is_stub = previous.is_some() && (is_blank || (is_copy && is_partial));
            match kind {
                DeletionKind::Trimmed => trimmed.push(stream),
                // Its last state may have the very writes that the rollback has discarded.
                _ if deletion.is_rolled_back => rolled_back.push(stream),
                DeletionKind::Expired if !takes_expired => expired.push(stream),
                _ if is_stub => {}
                DeletionKind::Deleted | DeletionKind::Expired => {
                    earlier.extend(previous.filter(|_| !is_copy));
                    last.insert(&stream.name, deletion);
                }
            }
        }
        const BY_TIME: &str = "use --at with a time from `holdfast backup deletions`, and --as";
        for (mut streams, what, remedy) in [
            (expired, "the expired data", "add --expired"),
            (trimmed, "the trimmed data", BY_TIME),
            (earlier, "the earlier incarnations", BY_TIME),
            (rolled_back, "the rolled-back deletions", BY_TIME),
        ] {
            streams.retain(|stream| transfer.selection.contains(&stream.name));
            if let Some(streams) = some_of(streams) {
                transfer
                    .report
                    .warn(&format!("this omits {what} of {streams}: {remedy}"));
            }
        }
        let chosen = |deletion: &Deletion| Chosen {
            removed_ms: Some(deletion.at_ms),
            is_erased: self.history.is_erased(deletion),
            ..Chosen::new(deletion.stream.clone())
        };
        last.into_iter()
            .map(|(name, deletion)| (name.clone(), chosen(deletion)))
            .collect()
    }

    async fn choose_state(
        &mut self,
        request: &UndoRequest<'_>,
        at_ms: Option<u64>,
        progress: &mut dyn Progress,
    ) -> Result<(), Failure> {
        let Transfer {
            selection,
            renamed,
            report,
            ..
        } = request.transfer;
        // The latest backup is not completed: it is wanted for the deletion that it lacks.
        let later = match at_ms {
            Some(at_ms) => Some(Coverage::open(request, at_ms).await),
            None => None,
        };
        let (scratch, target) = (
            (request.scratch)().map_err(unreadable)?,
            Target {
                cluster: request.cluster,
                at_ms,
            },
        );
        let state = Box::pin(Extraction::open(
            request.config,
            scratch,
            request.cold.clone(),
            target,
            progress,
        ));
        let state = state.await.map_err(unreadable)?;
        self.history = History::of(&state);
        state.found.warnings.iter().for_each(|warning| report.warn(warning));
        for lost in state.lost.iter().filter(|lost| selection.contains(&lost.fork)) {
            report.warn(&format!(
                "the backup lacks data that the fork {} inherits; choose a later time",
                lost.fork
            ));
        }
        let streams = self.history.streams(&surroundings(selection)).map_err(unreadable)?;
        self.streams = streams.into_iter().map(Chosen::new).collect();
        self.buckets = self.history.buckets().map_err(unreadable)?;
        if let Some((at_ms, later)) = at_ms.zip(later) {
            // Damage to the later backup is a reason to extract an earlier time.
            if let Err(failure) = Box::pin(self.follow(request, at_ms, later, progress)).await {
                report.warn(&format!(
                    "cannot tell which jobs were finished and which data was erased after that time: {failure}"
                ));
            }
        } else if !self.streams.is_empty() {
            report.warn("this is the latest backup; for the streams whose deletion it has, add --since or --at");
        }
        let owner = owner(request.destination, state.found.cluster.0).await?;
        self.is_for_owner = owner.is_some();
        if let Some(remote) = owner.filter(|_| selection != renamed) {
            let existing = existing(remote, selection).await?;
            for chosen in &mut self.streams {
                let survivor = self.history.survivor(&chosen.stream).map_err(unreadable)?;
                chosen.is_duplicate = survivor.is_some() && existing.has_name(&chosen.stream.name);
            }
        }
        Ok(())
    }

    /// Replays what followed the chosen state, for the jobs that were finished and the data that was erased since.
    async fn follow(
        &mut self,
        request: &UndoRequest<'_>,
        at_ms: u64,
        later: Result<Coverage<'_>, Failure>,
        progress: &mut dyn Progress,
    ) -> Result<(), Failure> {
        let Transfer { selection, report, .. } = request.transfer;
        let Coverage { search, is_current, .. } = later?;
        self.end_ms = end_ms(&search);
        if !is_current {
            report.warn(&lag(&search));
        }
        let is_selected = |name: &StreamName| selection.contains(name);
        let replay = search.replay(
            &mut self.history,
            request.config,
            request.scratch,
            &is_selected,
            Keep::Cursors,
            progress,
        );
        replay.await.map_err(unreadable)?;
        let history = &self.history;
        let mut first = BTreeMap::new();
        for deletion in history.deletions.iter().filter(|deletion| deletion.at_ms > at_ms) {
            first
                .entry((&deletion.stream.name, deletion.stream.row.incarnation))
                .or_insert(deletion);
        }
        for Chosen { stream, is_erased, .. } in &mut self.streams {
            let deletion = first.get(&(&stream.name, stream.row.incarnation));
            let later = match deletion {
                Some(deletion) => Some(deletion.stream.row.clone()),
                None => history.survivor(stream).map_err(unreadable)?,
            };
            // Retention removes data without a listed deletion, so any later erasure may have covered it.
            let has_lost_data = later.is_none_or(|later| later.earliest > stream.row.earliest);
            *is_erased = deletion.is_some_and(|deletion| history.is_erased(deletion))
                || (has_lost_data && history.erased_ms() > Some(at_ms));
        }
        Ok(())
    }
}
