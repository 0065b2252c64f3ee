//! Checks of archives that need no cluster: an update names what it drops, and damage is never imported.

use std::collections::BTreeMap;

use node_transfer::archive::{Archive, ArchiveWriter, MemoryArchive, OnDamage};
use node_transfer::{Failure, Item, Report, Selection, Source, SourceStream, StreamInfo, Transfer};

use super::{DAMAGED, FIDELITY, ISOLATION, round::Round};
use crate::finding::Excuse;

/// By the name of a stream: its state, its data, and its other parts. Any other item is only a key, whose first line
/// is its name.
type Items = BTreeMap<String, Option<(StreamInfo, Vec<u8>, String)>>;

async fn items(mut archive: Archive) -> Result<Items, Failure> {
    let mut items = Items::new();
    while let Some(item) = archive.next().await? {
        match item {
            Item::Stream(name, mut stream) => {
                let info = stream.open().await?.unwrap_or_default();
                let data = stream.read(info.earliest_offset).await?;
                let appends = stream.appends(info.earliest_offset).await?;
                let rest = format!("{:?}", (appends, stream.producers("").await?, stream.snapshot().await?));
                items.insert(name.path(), Some((info, data.into(), rest)))
            }
            Item::Bucket(bucket) => items.insert(format!("bucket {}\n{bucket:?}", bucket.name), None),
            Item::Subscription(item) => items.insert(format!("subscription {}\n{item:?}", item.id()), None),
        };
    }
    Ok(items)
}

impl Round {
    /// Replaces an archive as `export --mirror` does, which must first name what it drops.
    pub(super) async fn replace_archive(&self, file: &MemoryArchive, writer: ArchiveWriter<'_>) -> Result<(), Failure> {
        let (previous, is_rejected) = (file.bytes(), writer.check_nothing_lost().is_err());
        let lost = writer
            .lost()?
            .filter(|_| is_rejected)
            .map(|it| it.names)
            .unwrap_or_default();
        writer.finish()?;
        if previous.is_empty() {
            return Ok(());
        }
        let (client, new) = (&self.client, items(Archive::from_bytes(file.bytes())?).await?);
        for (name, old) in items(Archive::from_bytes(previous)?).await? {
            let label = name.lines().next().unwrap_or_default();
            let (is_named, now) = (
                lost.iter().any(|it| it == label),
                new.get(&name).and_then(Option::as_ref),
            );
            let is_wrong = match (&old, now) {
                // Positions go with their streams, which are named instead.
                (None, _) if name.contains("Positions") => false,
                (None, _) => {
                    !is_named
                        && !new
                            .keys()
                            .any(|it| it.lines().next() == Some(label) && !it.contains("Positions"))
                }
                // What a retention has deleted does not count as lost.
                (Some((old, ..)), _) if old.retention != Default::default() => false,
                (Some((old, old_data, _)), Some((new, data, _)))
                    if new.earliest_offset == old.earliest_offset && data.starts_with(old_data) =>
                {
                    is_named && new.incarnation == old.incarnation && new.writer.is_some() == old.writer.is_some()
                }
                _ => !is_named,
            };
            if is_wrong {
                let because = format!("an export names {lost:?} as lost, and {name}: {old:?} became {now:?}");
                client.report(ISOLATION, because, client.context.now_ns(), Excuse::Never);
            }
        }
        Ok(())
    }

    /// Updates a copy of an archive with some of its streams, which drops its buckets and subscriptions.
    pub(super) async fn narrow_archive(&self, file: &MemoryArchive) -> Result<(), Failure> {
        let copy = MemoryArchive::default();
        for selection in ["*", &format!("{}/kept/", self.source)] {
            let transfer = Transfer::new(
                Selection::parse(selection)?,
                self.client.cluster.scratch().clock,
                self.client.clone(),
            );
            let writer = ArchiveWriter::in_memory(&copy, &transfer.report)?;
            transfer.run(Archive::from_bytes(file.bytes())?, &writer).await?;
            self.replace_archive(&copy, writer).await?;
        }
        Ok(())
    }

    /// Flips bits of an archive or truncates it. What is then read must be intact, and any loss must be reported.
    pub(super) async fn damage_archive(&self, file: &MemoryArchive, is_compressed: bool) -> Result<(), Failure> {
        let (client, mut bytes) = (&self.client, Vec::from(file.bytes()));
        let intact = items(Archive::from_bytes(file.bytes())?).await?;
        // All items depend on the manifest, whose header and content come first.
        let position = |len: usize| client.draw(0..client.one_of(&[len, len, len.min(580)]) as u64) as usize;
        let flips = client.one_of(&[0, 1, 1, 1, 2, 8]);
        for at in Vec::from_iter((0..flips).map(|_| position(bytes.len()))) {
            bytes[at] ^= 1 << client.draw(0..8);
        }
        if flips == 0 {
            bytes.truncate(position(bytes.len()));
        }
        for policy in [OnDamage::Reject, OnDamage::Salvage] {
            let (mut found, mut is_reported) = (Items::new(), true);
            if let Ok(archive) = Archive::in_memory(bytes.clone().into(), policy) {
                is_reported = archive.report_damage(&Report::new(client.clone())).is_err();
                found = items(archive).await?;
            }
            let may_lose = match policy {
                _ if !is_reported => 0,
                OnDamage::Salvage if flips == 1 && !is_compressed => 1,
                _ => intact.len(),
            };
            let is_intact = found.iter().all(|(name, item)| intact.get(name) == Some(item));
            if !is_intact || found.len() + may_lose < intact.len() {
                let because = format!("{policy:?} after {flips} flips: {intact:?} became {found:?}");
                return Err(Failure::refused(FIDELITY, because));
            }
        }
        client.context.count(DAMAGED);
        Ok(())
    }
}
