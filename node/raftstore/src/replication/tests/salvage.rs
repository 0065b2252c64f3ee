//! Salvage of a stopped node: whatever is missing from its result is reported.

use super::data_loss::truncate_within;
use super::one_node::{maintain_until, single_node};
use super::*;
use crate::keys::{Key, KeyRange, number};

const GROUP: GroupId = GroupId(0);

/// An index in which every read that meets a range of keys fails.
struct CorruptRange(MemoryIndex, KeyRange);

impl Index for CorruptRange {
    fn write(&self, _: Batch) -> io::Result<()> {
        unreachable!("a salvage changes nothing")
    }
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        match self.1.contains(key) {
            true => Err(io::ErrorKind::InvalidData.into()),
            false => self.0.get(key),
        }
    }
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        let page = self.0.scan(from, to, limit)?;
        let last = page.last().filter(|_| page.len() == limit);
        let reached = last.map_or(to, |(key, _)| &key[..]);
        match *from < self.1.to[..] && self.1.from[..] <= *reached {
            true => Err(io::ErrorKind::InvalidData.into()),
            false => Ok(page),
        }
    }
    fn view(&self) -> io::Result<Box<dyn View>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn last(&self, _: &[u8], _: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn flush(&self) -> io::Result<()> {
        Ok(())
    }
    fn approximate_bytes(&self) -> u64 {
        0
    }
}

/// A copy of an index with the rows of [`GROUP`] in generation 1, as after a Raft snapshot or a restore.
fn in_later_generation(index: &dyn Index) -> MemoryIndex {
    let (old, new) = (KeyRange::generation(GROUP, 0), KeyRange::generation(GROUP, 1));
    let (copy, mut batch) = (MemoryIndex::new(), Batch::default());
    for (key, row) in index.scan(&[], &[0xff], usize::MAX).unwrap() {
        let moved = key.strip_prefix(&old.from[..]);
        let moved = moved.map(|rest| Bytes::from([&new.from[..], rest].concat()));
        batch.put(moved.unwrap_or(key), row);
    }
    batch.put(Key::Generation { group: GROUP }.encode(), number::encode(1));
    copy.write(batch).unwrap();
    copy
}

#[test]
fn corrupt_records_after_the_last_checkpoint_are_reported_and_prevent_a_forced_recovery() {
    run(async {
        let (node, groups) = single_node().await;
        for command in [create("a", b"intact"), create("b", b"lost"), create("c", b"later")] {
            must_store(&groups, GROUP, command).await;
        }
        let index = groups.view(GROUP).row(&name("b")).unwrap().unwrap().incarnation;
        let slot = groups.group(GROUP).machine.log.state().slot(index).unwrap();
        let header = slot.location.extent().from;
        // A copy, because a shutdown would write a checkpoint.
        let (disk, path) = (MemoryDisk::new(), format!("journal/{:016x}.seg", header.segment));
        let original = node.disk.open(&path).await.unwrap();
        let len = original.len().await.unwrap() as usize;
        let content = original.read_at(0, len).await.unwrap();
        let copy = disk.create(&path).await.unwrap();
        copy.write_at(0, vec![content]).await.unwrap();
        copy.write_at(header.offset, vec!["garbage".into()]).await.unwrap();
        node.stop(groups, false).await;

        let (identity, groups) = (node.settings.identity, node.settings.groups);
        let stopped = StoppedNode::open(Arc::new(disk.clone()), node.index.clone(), identity, groups).await;
        assert_fails(stopped, "no checkpoint follows");
        let directory = CorruptDirectory {
            disk: Arc::new(disk),
            index: IndexRemains::of(node.index.clone()),
            cold: None,
            identity,
            groups: Some(groups),
        };
        let Salvaged { views, losses, .. } = Box::pin(Salvaged::open(directory, &mut |_, _, _| {})).await.unwrap();
        assert!(views[0].row(&name("a")).unwrap().is_some());
        assert!(losses.iter().any(|loss| loss.what.contains("journal")), "{losses:?}");
    });
}

#[test]
fn a_truncated_journal_is_reported_and_prevents_a_forced_recovery() {
    for is_truncated in [false, true] {
        run(async move {
            let (node, groups) = single_node().await;
            for command in [create("a", b"first"), append("a", b"second")] {
                must_store(&groups, GROUP, command).await;
            }
            node.stop(groups, false).await;
            if is_truncated {
                truncate_within(&node.disk, "second").await;
            }

            let (disk, identity, groups) = (
                Arc::new(node.disk.clone()),
                node.settings.identity,
                node.settings.groups,
            );
            let refusal = StoppedNode::open(disk.clone(), node.index.clone(), identity, groups)
                .await
                .err();
            assert_eq!(
                refusal.map(|it| it.to_string().contains("truncated")),
                is_truncated.then_some(true)
            );

            // Without its position, the group is replayed from its log.
            let position = KeyRange {
                from: Key::Applied { group: GROUP }.encode(),
                to: Key::Applied { group: GroupId(1) }.encode(),
            };
            let directory = CorruptDirectory {
                disk,
                index: IndexRemains::of(Arc::new(CorruptRange(in_later_generation(&*node.index), position))),
                cold: None,
                identity,
                groups: Some(groups),
            };
            let losses = Box::pin(Salvaged::open(directory, &mut |_, _, _| {}))
                .await
                .unwrap()
                .losses;
            assert_eq!(losses.len(), usize::from(is_truncated), "{losses:?}");
        });
    }
}

#[test]
fn a_truncation_is_found_behind_a_hole_in_the_index() {
    run(async {
        let (node, groups) = single_node().await;
        for command in [create("a", b"first"), append("a", b"second")] {
            must_store(&groups, GROUP, command).await;
        }
        node.stop(groups, false).await;

        let rows = in_later_generation(&*node.index);
        let chunks = KeyRange::all_chunks(GROUP, 1);
        let (key, row) = rows.scan(&chunks.from, &chunks.to, 2).unwrap().remove(1);
        let last = crate::keys::Chunk::decode(&row).unwrap().location.in_journal().unwrap();
        // The positions, the generation and the first chunk are unreadable.
        let first = rows.scan(&chunks.from, &key, 1).unwrap().remove(0).0;
        let hole = KeyRange {
            from: Bytes::new(),
            to: [&first[..], &[0]].concat().into(),
        };
        let index: Arc<dyn Index> = Arc::new(CorruptRange(rows, hole));
        for (kept, is_intact) in [(5, false), (6, true)] {
            let end = storage::journal::Position {
                offset: last.offset + kept,
                ..last
            };
            let checked = crate::replication::truncation::check_readable(&index, 1, end).await;
            assert_eq!(checked.is_ok(), is_intact, "{checked:?}");
        }
    });
}

#[test]
fn an_unreadable_row_beside_the_streams_is_replaced_or_reported() {
    run(async {
        let (node, groups) = single_node().await;
        must_store(&groups, GROUP, create("a", b"")).await;
        for _ in 0..40 {
            must_store(&groups, GROUP, append("a", b"x")).await;
        }
        maintain_until(&groups, "the log is purged", || groups.status()[0].purged.is_some()).await;
        node.stop(groups, false).await;

        let generation = KeyRange {
            from: Key::Generation { group: GROUP }.encode(),
            to: Key::Generation { group: GroupId(1) }.encode(),
        };
        for (corrupt, expected) in [
            (generation, None),
            (KeyRange::buckets(GROUP, 1), Some("buckets")),
            (KeyRange::subscription_rows(GROUP, 1), Some("subscriptions")),
        ] {
            let directory = CorruptDirectory {
                disk: Arc::new(node.disk.clone()),
                index: IndexRemains::of(Arc::new(CorruptRange(in_later_generation(&*node.index), corrupt))),
                cold: None,
                identity: node.settings.identity,
                groups: None,
            };
            let Salvaged { views, losses, .. } = Box::pin(Salvaged::open(directory, &mut |_, _, _| {})).await.unwrap();
            let row = views[0].row(&name("a")).unwrap();
            assert_eq!(row.map(|row| row.tail), Some(Offset(40)), "{losses:?}");
            match expected {
                Some(text) => assert!(losses.iter().any(|loss| loss.what.contains(text)), "{losses:?}"),
                None => assert!(losses.is_empty(), "{losses:?}"),
            }
        }
    });
}
