//! Checks of archives that need no cluster: an update names the data that it drops, and damage is never imported.

use std::collections::BTreeMap;

use node_transfer::archive::{Archive, ArchiveWriter, MemoryArchive, OnDamage};
use node_transfer::{Failure, Item, Report, Source, SourceStream, StreamInfo};

use super::{DAMAGED, FIDELITY, ISOLATION, round::Round};
use crate::finding::Excuse;

/// By the name of a stream: its state, its data, and its other parts. Any other item is only a key.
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
            Item::Bucket(bucket) => items.insert(format!("{bucket:?}"), None),
            Item::Subscription(item) => items.insert(format!("{item:?}"), None),
        };
    }
    Ok(items)
}

impl Round {
    /// Replaces an archive as `export --mirror` does, which must first name each stream whose data it drops.
    pub(super) async fn replace_archive(&self, file: &MemoryArchive, writer: ArchiveWriter<'_>) -> Result<(), Failure> {
        let (previous, (_, lost), is_rejected) = (file.bytes(), writer.lost()?, writer.check_nothing_lost().is_err());
        writer.finish()?;
        if previous.is_empty() {
            return Ok(());
        }
        let (client, new) = (&self.client, items(Archive::from_bytes(file.bytes())?).await?);
        for (name, old) in items(Archive::from_bytes(previous)?).await? {
            // What a retention has deleted does not count as lost.
            let Some((old, old_data, _)) = old.filter(|(old, ..)| old.retention == Default::default()) else {
                continue;
            };
            let new = new.get(&name).and_then(Option::as_ref);
            let is_kept = new.is_some_and(|(new, data, _)| {
                new.earliest_offset == old.earliest_offset && data.starts_with(&old_data)
            });
            if is_kept == (is_rejected && lost.iter().any(|it| it.path() == name)) {
                let because = format!("an export names {lost:?} as lost, and {name}: {old:?} became {new:?}");
                client.report(ISOLATION, because, client.context.now_ns(), Excuse::Never);
            }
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
