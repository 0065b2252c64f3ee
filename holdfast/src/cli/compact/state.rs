//! The state that a sequence of events produces, and the snapshot that reproduces it.
//!
//! The official readers disagree on a write to an existing entity: `MaterializedState` replaces the value, and StreamDB merges the
//! top-level fields. A snapshot serves both. If the last write lacks fields of earlier ones, it is preceded by a copy of itself
//! with the merged value.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::event::{EntityId, Event, InvalidEvent};
use holdfast_hot_path::decode::{JsonMember, json_members};

/// The entities that exist.
pub(super) struct State {
    entities: BTreeMap<EntityId, Entity>,
    /// Whether fields that later writes omit are kept.
    merges: bool,
    writes: u64,
}

struct Entity {
    /// Orders the last writes.
    sequence: u64,
    /// The last write.
    message: Box<[u8]>,
    /// The position of its value.
    value: Range<usize>,
    /// The fields of all writes, if the last lacks some.
    merged: Option<Fields>,
}

/// The members of an object by name, each with its position and its text.
#[derive(Default)]
struct Fields(BTreeMap<Vec<u8>, (usize, Box<[u8]>)>);

impl State {
    pub(super) fn new(merges: bool) -> Self {
        Self {
            entities: BTreeMap::new(),
            merges,
            writes: 0,
        }
    }

    pub(super) fn entity_count(&self) -> usize {
        self.entities.len()
    }

    pub(super) fn apply(&mut self, message: &[u8]) -> Result<(), InvalidEvent> {
        match Event::parse(message)? {
            Event::Write { entity, value } => {
                let previous = self.entities.remove(&entity).filter(|_| self.merges);
                let start = value.as_ptr().addr() - message.as_ptr().addr();
                let written = Entity {
                    sequence: self.writes,
                    message: message.into(),
                    value: start..start + value.len(),
                    merged: previous.and_then(|previous| previous.merge(value)),
                };
                self.entities.insert(entity, written);
                self.writes += 1;
            }
            Event::Delete { entity } => drop(self.entities.remove(&entity)),
            Event::Reset => self.entities.clear(),
            Event::Boundary => {}
        }
        Ok(())
    }

    /// A JSON array of events, in the order of the stream. It does not depend on where earlier snapshots were taken.
    pub(super) fn to_snapshot(&self) -> Vec<u8> {
        let mut entities: Vec<&Entity> = self.entities.values().collect();
        entities.sort_unstable_by_key(|entity| entity.sequence);
        // Growing by doubling would need several times the memory.
        let len: usize = entities.iter().map(|entity| entity.message.len() + 1).sum();
        let mut snapshot = Vec::with_capacity(len + 2);
        snapshot.push(b'[');
        for (index, entity) in entities.into_iter().enumerate() {
            if index > 0 {
                snapshot.push(b',');
            }
            if let Some(merged) = &entity.merged {
                snapshot.extend_from_slice(&entity.message[..entity.value.start]);
                snapshot.extend_from_slice(&merged.to_object());
                snapshot.extend_from_slice(&entity.message[entity.value.end..]);
                snapshot.push(b',');
            }
            snapshot.extend_from_slice(&entity.message);
        }
        snapshot.push(b']');
        snapshot
    }
}

impl Entity {
    /// The fields after a write of `value`. `None` if `value` has them all, or if either value is not an object.
    fn merge(self, value: &[u8]) -> Option<Fields> {
        let written = json_members(value)?;
        let names: BTreeSet<&[u8]> = written.iter().map(|member| &member.name[..]).collect();
        let written_count = names.len();
        let mut merged = match self.merged {
            Some(merged) => merged,
            None => {
                let previous = json_members(&self.message[self.value])?;
                if previous.iter().all(|member| names.contains(&member.name[..])) {
                    return None;
                }
                let mut merged = Fields::default();
                merged.assign(previous);
                merged
            }
        };
        merged.assign(written);
        (merged.0.len() > written_count).then_some(merged)
    }
}

impl Fields {
    /// A field that exists keeps its position.
    fn assign(&mut self, members: Vec<JsonMember<'_>>) {
        for member in members {
            let next = self.0.len();
            let (_, text) = self.0.entry(member.name).or_insert((next, Box::default()));
            *text = member.text.into();
        }
    }

    fn to_object(&self) -> Vec<u8> {
        let mut members: Vec<&[u8]> = vec![&[]; self.0.len()];
        for (position, text) in self.0.values() {
            members[*position] = text;
        }
        [&b"{"[..], &members.join(&b','), b"}"].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_hot_path::decode::json_messages;

    /// Expands `OPERATION TYPE KEY VALUE`, or the name of a control event.
    fn message(short: &str) -> String {
        match short.split(' ').collect::<Vec<_>>()[..] {
            [operation, kind, key, value] => {
                format!(r#"{{"type":"{kind}","key":"{key}","value":{value},"headers":{{"operation":"{operation}"}}}}"#)
            }
            _ => format!(r#"{{"headers":{{"control":"{short}"}}}}"#),
        }
    }

    fn fold(merges: bool, snapshot: &str, events: &[&str]) -> String {
        let mut state = State::new(merges);
        for message in json_messages(snapshot.as_bytes()).unwrap() {
            state.apply(message).unwrap();
        }
        for event in events {
            state.apply(message(event).as_bytes()).unwrap();
        }
        String::from_utf8(state.to_snapshot()).unwrap()
    }

    fn array(events: &[&str]) -> String {
        let messages: Vec<String> = events.iter().map(|event| message(event)).collect();
        format!("[{}]", messages.join(","))
    }

    #[test]
    fn a_snapshot_has_the_last_writes_wherever_the_previous_one_was_taken() {
        let exact = r#"insert t a {"z":12345678901234567890123,"a":1.10,"\u00e9":"\ud800"}"#;
        #[rustfmt::skip]
        let table: [(&[&str], &[&str]); 13] = [
            (&[], &[]),
            (&[exact], &[exact]),
            (&["insert t a 1", "insert t b 2", "update t a 3"], &["insert t b 2", "update t a 3"]),
            (&["insert t a 1", "upsert u a 2", "delete t a null", "delete t b null"], &["upsert u a 2"]),
            (&["insert ab c 1", "insert a bc 2"], &["insert ab c 1", "insert a bc 2"]),
            (&["insert t é 1", r"update t \u00e9 2"], &[r"update t \u00e9 2"]),
            (&[r"insert t \ud800 1", r"insert t \ud801 2", r"delete t \uD800 null"], &[r"insert t \ud801 2"]),
            (&["insert t a 1", "reset", "insert t b 2"], &["insert t b 2"]),
            (&["insert t a 1", "snapshot-start", "insert t b 2", "snapshot-end"], &["insert t a 1", "insert t b 2"]),
            // Partial writes.
            (
                &[r#"insert t a {"z":1.0,"y":2}"#, r#"update t a {"x":3}"#, r#"upsert t a {"y":4,"y":5,"y":6}"#],
                &[r#"upsert t a {"z":1.0,"y":6,"x":3}"#, r#"upsert t a {"y":4,"y":5,"y":6}"#],
            ),
            (&[r#"insert t a {"x":1}"#, "update t a {}", r#"update t a {"x":2}"#], &[r#"update t a {"x":2}"#]),
            (&[r#"insert t a {"x":1}"#, "delete t a null", "insert t a {}"], &["insert t a {}"]),
            (&[r#"insert t a {"x":1}"#, "update t a null", "update t a {}"], &["update t a {}"]),
        ];
        for (events, expected) in table {
            for split in 0..=events.len() {
                let previous = fold(true, "[]", &events[..split]);
                let snapshot = fold(true, &previous, &events[split..]);
                assert_eq!(snapshot, array(expected), "{events:?}, split at {split}");
            }
        }
    }

    #[test]
    fn without_merging_only_the_last_write_remains() {
        let events = [r#"insert t a {"x":1}"#, r#"update t a {"y":2}"#];
        assert_eq!(fold(false, "[]", &events), array(&events[1..]));
        assert_eq!(fold(false, &fold(true, "[]", &events), &[]), array(&events[1..]));
    }
}
