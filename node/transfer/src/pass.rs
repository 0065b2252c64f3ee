//! One pass of `stream copy` from a server to a server.
//!
//! It first only reads: the subscriptions, both listings, and for a mirror the streams that it may have to replace.
//! A mirror that is rejected or not approved has therefore changed nothing. Deletions come last, and only if
//! everything else has succeeded.

use futures_util::{StreamExt, TryStreamExt, stream};
use node_dataplane::copy_api::Version;
use node_model::stream::StreamName;

use crate::{
    Copied, Destination, Failure, Notice, Plan, Remote, Selection, ServerSource, Source, SourceStream,
    SubscriptionItem, Transfer,
    client::target,
    conflict,
    decision::{Action, Extension, Mode},
    lineage::{self, Side},
    server_destination::{ServerDestination, delete},
    server_stream::ServerStream,
    subscriptions::Scope,
    survey::{Survey, Surveyor},
    text::counted,
    transfer::is_general,
};

pub(crate) struct Pass<'a> {
    transfer: &'a Transfer,
    from: &'a Remote,
    to: &'a Remote,
    source: ServerSource<'a>,
    destination: ServerDestination<'a>,
    subscriptions: Vec<SubscriptionItem>,
    survey: Survey,
}

/// A stream that a mirror has compared.
#[derive(Default)]
struct Inspection {
    source: Side,
    existing: Side,
    /// `None` if that failed, which the transfer will report.
    action: Option<Action>,
}

impl<'a> Pass<'a> {
    pub(crate) async fn prepare(
        transfer: &'a Transfer,
        from: &'a Remote,
        to: &'a Remote,
        mode: Mode,
    ) -> Result<Self, Failure> {
        let overlaps = transfer.selection.overlaps(&transfer.renamed);
        let has_one_url = target::base(from.url()) == target::base(to.url());
        if overlaps && has_one_url {
            return Err(overlap());
        }
        let mut source = ServerSource::with_scope(from, transfer, Scope::of_copy(to, transfer).await?).await?;
        let mut subscriptions = Vec::new();
        while let Some(item) = source.subscriptions.next().await? {
            subscriptions.push(item);
        }
        let surveyor = Surveyor {
            transfer,
            from,
            to: Some(to),
            is_mirror: mode == Mode::Mirror,
        };
        let survey = surveyor.survey().await?;
        let clusters = from.capabilities().await?.zip(to.capabilities().await?);
        source.is_destination = has_one_url || clusters.is_some_and(|(from, to)| from.cluster == to.cluster);
        let pass = Self {
            transfer,
            from,
            to,
            source,
            destination: ServerDestination::new(to, transfer, mode),
            subscriptions,
            survey,
        };
        if overlaps && pass.is_one_cluster().await? {
            return Err(overlap());
        }
        Ok(pass)
    }

    async fn is_one_cluster(&self) -> Result<bool, Failure> {
        if let (Some(from), Some(to)) = (self.from.capabilities().await?, self.to.capabilities().await?) {
            return Ok(from.cluster == to.cluster);
        }
        // A proxy may hide the route that names the cluster, but no two clusters have the same incarnation of a stream.
        let Some(name) = self.survey.doubtful.first().or_else(|| self.survey.pending.first()) else {
            return Ok(false);
        };
        let token = async |remote: &Remote| match ServerStream::new(remote, remote.stream_url(&name)?).open().await {
            Err(failure) if is_general(&failure) => Err(failure),
            opened => Ok(opened.ok().flatten().and_then(|info| info.token())),
        };
        let existing = token(self.to).await?;
        Ok(existing.is_some() && existing == token(self.from).await?)
    }

    /// What a mirror deletes, replaces and trims.
    ///
    /// # Errors
    /// If it is evidently a mistake.
    pub(crate) async fn plan(&mut self) -> Result<Plan, Failure> {
        let Transfer {
            selection,
            renamed,
            report,
            ..
        } = self.transfer;
        let doubtful = std::mem::take(&mut self.survey.doubtful);
        let total = counted(doubtful.added, "stream");
        let (source, destination) = (&self.source, &self.destination);
        let inspections = stream::iter(doubtful).map(|name| async move {
            let new_name = selection.map(&name, renamed)?;
            let inspection = match inspect(source.stream(&name)?, destination, &new_name).await {
                Err(failure) if is_general(&failure) => return Err(failure),
                inspection => inspection.unwrap_or_default(),
            };
            Ok::<_, Failure>((name, new_name, inspection))
        });
        let mut inspections = inspections.buffer_unordered(self.transfer.jobs).enumerate();
        let (mut steps, mut replaced, mut trimmed) = (Vec::new(), Vec::new(), 0);
        while let Some((done, inspected)) = inspections.next().await {
            let (
                name,
                new_name,
                Inspection {
                    source,
                    existing,
                    action,
                },
            ) = inspected?;
            report
                .console
                .notice(Notice::Progress(&format_args!("compared {done} of {total}")));
            self.survey.direction.add(source, existing);
            self.survey.is_occupied |= existing.incarnation.is_some();
            match action {
                Some(Action::Extend(lacks)) if lacks == Extension::default() => {
                    self.survey.add_current(&name, source.incarnation);
                    continue;
                }
                Some(Action::Extend(lacks)) if lacks.trim || lacks.has_stricter_retention => {
                    steps.push(format!("trim {new_name}"));
                    trimmed += 1;
                }
                Some(Action::Replace(reason)) => {
                    steps.push(format!("replace {new_name}, which {reason}"));
                    replaced.push(new_name);
                }
                _ => {}
            }
            self.survey.pending.push(&name);
        }
        drop(inspections);
        self.check_direction()?;
        // A move back must also remove the originals whose copies have been deleted.
        let moves_back = self.transfer.allow_reverse && self.survey.direction.is_reversed();
        self.destination.moves_back = moves_back;
        if !moves_back {
            self.spare_own_streams().await?;
        }
        steps.extend(self.survey.surplus.iter().map(|(name, _)| format!("delete {name}")));
        let stream_steps = steps.len();
        for item in &self.subscriptions {
            match self.destination.replaces(item).await {
                Ok(true) => steps.push(format!("replace subscription {}, whose settings differ", item.id())),
                Err(failure) if is_general(&failure) => return Err(failure),
                // The transfer reports any other failure.
                _ => {}
            }
        }
        let subscriptions = match steps.len() - stream_steps {
            0 => String::new(),
            count => format!(", and replace {},", counted(count as u64, "subscription")),
        };
        steps.sort();
        let summary = format!(
            "delete {}, replace {} and trim {trimmed}{subscriptions} at {}, to match {}",
            counted(self.survey.surplus.len() as u64, "stream"),
            replaced.len(),
            self.to.origin(),
            self.from.origin()
        );
        self.destination.replaceable.extend(replaced);
        Ok(Plan { summary, steps })
    }

    /// Keeps the streams that the source lacks, unless all their data came from there. Clients may have moved already.
    async fn spare_own_streams(&mut self) -> Result<(), Failure> {
        let (to, source) = (self.to, self.from.capabilities().await?.map(|server| server.cluster));
        let is_from_source = |origin| lineage::is_unmodified_copy_from(origin, source);
        let checks = stream::iter(std::mem::take(&mut self.survey.surplus)).map(|(name, listed)| async move {
            let mut is_copy = is_from_source(listed.and_then(|version| version.origin));
            if !is_copy {
                // A listing does not show the origin of a copy without history.
                let mut stream = ServerStream::new(to, to.stream_url(&name)?);
                is_copy = stream.open().await?.is_some() && is_from_source(stream.origin);
            }
            Ok::<_, Failure>((name, listed, is_copy))
        });
        let (mut checks, mut kept) = (checks.buffered(self.transfer.jobs), Vec::new());
        while let Some((name, listed, is_copy)) = checks.try_next().await? {
            match is_copy {
                true => self.survey.surplus.push((name, listed)),
                false => kept.push(name),
            }
        }
        if let Some(first) = kept.first() {
            let count = counted(kept.len() as u64, "stream");
            let warning = format!("kept {count} with data that is not from the source, such as {first}");
            self.transfer.report.warn(&warning);
        }
        Ok(())
    }

    fn check_direction(&self) -> Result<(), Failure> {
        let Survey {
            direction,
            surplus,
            is_occupied,
            ..
        } = &self.survey;
        if self.survey.total() == 0 && !surplus.is_empty() {
            return Err(conflict(
                "the source has no streams, so --mirror would delete all: check --from and --url",
            ));
        }
        if *is_occupied && direction.is_reversed() && !self.transfer.allow_reverse {
            let message = format!(
                "this is the reverse of an earlier copy: the source has {} from the destination; nothing changed. \
                 Swap source and destination, or add --allow-reverse to move back",
                counted(direction.backward, "stream")
            );
            return Err(Failure::refused("mirror_reversed", message));
        }
        Ok(())
    }

    pub(crate) async fn run(self) -> Result<(), Failure> {
        let Self {
            transfer,
            from,
            to,
            mut source,
            destination,
            subscriptions,
            mut survey,
        } = self;
        debug_assert_eq!(survey.doubtful.added, 0, "a mirror runs only after its plan");
        destination.protect(source.protection().await?).await?;
        for item in subscriptions {
            transfer.subscription(item, &destination).await?;
        }
        for (name, incarnation) in survey.current.by_ref().zip(&survey.incarnations) {
            destination.skip(&transfer.selection.map(&name, &transfer.renamed)?, *incarnation);
        }
        let surplus = std::mem::take(&mut survey.surplus);
        source.survey = Some(survey);
        transfer.items(source, &destination).await?;
        let surplus = stream::iter(surplus).map(Ok);
        surplus
            .try_for_each_concurrent(transfer.jobs, |(name, listed)| prune(transfer, from, to, name, listed))
            .await
    }
}

async fn inspect(
    mut source: ServerStream<'_>,
    destination: &ServerDestination<'_>,
    name: &StreamName,
) -> Result<Inspection, Failure> {
    let Some(mut opened) = destination.open(name, &mut source).await? else {
        return Ok(Inspection::default());
    };
    let action = match destination.decide(&mut opened, &mut source).await {
        Err(failure) if is_general(&failure) => return Err(failure),
        action => action.ok(),
    };
    let side = |stream: &ServerStream<'_>| Side {
        cluster: stream.info.cluster,
        incarnation: stream.info.token(),
        origin: stream.origin,
    };
    Ok(Inspection {
        source: side(&source),
        existing: side(&opened.stream),
        action,
    })
}

/// Deletes a stream of the plan, unless either side has created one with its name since.
async fn prune(
    transfer: &Transfer,
    from: &Remote,
    to: &Remote,
    name: StreamName,
    listed: Option<Version>,
) -> Result<(), Failure> {
    debug_assert!(
        transfer.renamed.contains(&name) && !matches!(transfer.renamed, Selection::Names(_)),
        "{name} was not listed"
    );
    if !transfer.dry_run {
        let mut original = ServerStream::new(
            from,
            from.stream_url(&transfer.renamed.map(&name, &transfer.selection)?)?,
        );
        let mut stream = ServerStream::new(to, to.stream_url(&name)?);
        if original.open().await?.is_some() || stream.open().await?.is_none() {
            return Ok(());
        }
        if listed.is_some_and(|listed| Some(listed.incarnation) != stream.info.token()) {
            return Err(conflict(format!(
                "{name} was created again after the plan was made: repeat the command"
            )));
        }
        delete(&stream).await?;
        transfer
            .report
            .warn(&format!("deleted {name}, which the source does not have"));
    }
    transfer.report.add(Copied::Deleted);
    Ok(())
}

fn overlap() -> Failure {
    Failure::misused(
        "source and destination are the same cluster, and their names overlap: give another new name, or another \
         cluster in --from",
    )
}
