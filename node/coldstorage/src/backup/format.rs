//! Format of backup files: the states of groups, in parts, and their logs.
//!
//! A file holds sections of many groups, so that a quiet group costs no upload of its own. Its name says what is in it,
//! so that a list of names is enough to know what can be restored. Two writers write the same, because it was committed;
//! the [nonce](super::nonce) keeps their names apart.
//!
//! ```text
//! CLUSTER/record/NONCE/SECTION/SECTION…
//!     s3.1f.STATE.0        group 3, the state after the entry 0x1f, part 0; the last part ends in `.last`
//!     l3.20.2c             group 3, the entries 0x20 to 0x2c of its log
//! ```
//!
//! It begins with an envelope, whose [`Head`] says where the sections are. Each [`section`] holds frames:
//! pieces of the state as a follower receives them, or entries of the log.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use node_model::ids::GroupId;
use node_raftstore::objects::{ColdReadError, Kind, Packed, Store, frame::Encoder};
use serde::{Deserialize, Serialize};
use storage::cold::KEY_LEN_MAX;

use super::section;

/// A file of sections.
pub(super) const BACKUP: Kind = Kind {
    magic: b"HFRC",
    version: 2,
    name: "backup",
};

/// The longest name of a section, with its slash: the last part of a state, with all numbers at their longest.
const SECTION_NAME_MAX: usize = 58;

/// The head of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The number of the cluster.
    pub cluster: u128,
    /// The sections, in order.
    pub sections: Vec<Section>,
}

/// A part of a state, or a piece of a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Section {
    /// The group.
    pub group: GroupId,
    /// What is in it.
    pub holds: SectionContent,
    /// The highest term of an entry in it, or of the last entry of the state.
    pub term: u64,
    /// Whatever was acknowledged before this time is in this section or in one before; in Unix milliseconds, by the
    /// clock of the group. 0 if more of it was still to come at the upload: then an earlier section says the time.
    pub at_ms: u64,
    /// Its length in bytes.
    pub len: u64,
}

/// The contents of a section.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SectionContent {
    /// A part of a state.
    State {
        /// Which state.
        state: StateName,
        /// The number of the part, from 0 on.
        part: u32,
        /// Whether it is the last one.
        is_last: bool,
    },
    /// Entries of the log.
    Log {
        /// The first entry.
        from: u64,
        /// The last entry.
        to: u64,
    },
}

/// The name of a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StateName {
    /// The last entry in it.
    pub index: u64,
    /// A random number: parts from two writers don't fit together.
    pub nonce: u64,
}

impl Head {
    /// The length of the file.
    pub(super) fn file_len(&self) -> u64 {
        BACKUP.seal(self).len() as u64 + self.sections.iter().map(|section| section.len).sum::<u64>()
    }

    /// Finds a section in the file.
    #[must_use]
    pub fn find(&self, group: GroupId, holds: SectionContent) -> Option<(std::ops::Range<u64>, &Section)> {
        let mut at = BACKUP.seal(self).len() as u64;
        self.sections.iter().find_map(|section| {
            let range = at..at + section.len;
            at = range.end;
            (section.group == group && section.holds == holds).then_some((range, section))
        })
    }
}

/// The common prefix of a cluster's backup files.
#[must_use]
pub fn file_prefix(cluster: u128) -> String {
    format!("{cluster:032x}/record/")
}

/// The name of a file with these sections, written by this generation of the cluster.
#[must_use]
pub fn file_key(
    cluster: u128,
    generation: u64,
    nonce: u64,
    sections: impl IntoIterator<Item = (GroupId, SectionContent)>,
) -> String {
    let mut key = format!("{}{nonce:016x}", file_prefix(cluster));
    if generation > 0 {
        key.push_str(&format!("-{generation:x}"));
    }
    for (group, holds) in sections {
        key.push('/');
        key.push_str(&section_name(group, holds));
    }
    key
}

/// The generation and the sections of the file with this name; none if it is not a backup file of this cluster.
pub(super) fn sections_in(cluster: u128, key: &str) -> Option<(u64, Vec<(GroupId, SectionContent)>)> {
    let mut parts = key.strip_prefix(&file_prefix(cluster))?.split('/');
    let first = parts.next()?;
    let (nonce, generation) = first.split_once('-').unwrap_or((first, "0"));
    let nonce = u64::from_str_radix(nonce, 16).ok()?;
    let generation = u64::from_str_radix(generation, 16).ok()?;
    let sections: Vec<_> = parts.map(parse_section_name).collect::<Option<_>>()?;
    // Each name has one spelling.
    let is_ours = !sections.is_empty() && file_key(cluster, generation, nonce, sections.iter().copied()) == key;
    is_ours.then_some((generation, sections))
}

/// The nonce in the name of a backup file.
pub(super) fn nonce_in(key: &str) -> Option<u64> {
    u64::from_str_radix(key.split_once("/record/")?.1.get(..16)?, 16).ok()
}

fn section_name(group: GroupId, holds: SectionContent) -> String {
    let group = group.0;
    match holds {
        SectionContent::State { state, part, is_last } => {
            let last = if is_last { ".last" } else { "" };
            format!("s{group:x}.{:x}.{:016x}.{part:x}{last}", state.index, state.nonce)
        }
        SectionContent::Log { from, to } => format!("l{group:x}.{from:x}.{to:x}"),
    }
}

fn parse_section_name(name: &str) -> Option<(GroupId, SectionContent)> {
    let (kind, rest) = name.split_at_checked(1)?;
    let (rest, is_last) = match rest.strip_suffix(".last") {
        Some(rest) => (rest, true),
        None => (rest, false),
    };
    let numbers: Vec<u64> = rest
        .split('.')
        .map(|digits| u64::from_str_radix(digits, 16).ok())
        .collect::<Option<_>>()?;
    match (kind, numbers[..].as_ref()) {
        ("s", &[group, index, nonce, part]) => {
            let state = StateName { index, nonce };
            let part = part.try_into().ok()?;
            Some((
                GroupId(group.try_into().ok()?),
                SectionContent::State { state, part, is_last },
            ))
        }
        ("l", &[group, from, to]) if from <= to && !is_last => {
            Some((GroupId(group.try_into().ok()?), SectionContent::Log { from, to }))
        }
        _ => None,
    }
}

/// A file that is being filled.
#[derive(Debug, Default)]
pub(super) struct FileBuilder {
    open: Vec<OpenSection>,
    bytes: u64,
}

/// A section that is being filled.
#[derive(Debug)]
struct OpenSection {
    section: Section,
    frames: Vec<Vec<Bytes>>,
}

impl FileBuilder {
    /// Begins a section.
    pub(super) fn begin(&mut self, group: GroupId, holds: SectionContent, term: u64, at_ms: u64) {
        self.open.push(OpenSection {
            section: Section {
                group,
                holds,
                term,
                at_ms,
                len: 0,
            },
            frames: Vec::new(),
        });
    }

    /// Adds a frame to the last section.
    pub(super) fn add(&mut self, pieces: Vec<Bytes>) {
        let Some(open) = self.open.last_mut() else { return };
        self.bytes += section::len_of(&pieces);
        open.frames.push(pieces);
    }

    /// The last section, whose end is only known at its end.
    pub(super) fn last(&mut self) -> Option<&mut Section> {
        self.open.last_mut().map(|open| &mut open.section)
    }

    /// Its uncompressed length in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether its name has room for one more section.
    pub(super) fn takes_another(&self) -> bool {
        let sections = self.open.iter().map(|open| (open.section.group, open.section.holds));
        file_key(0, u64::MAX, 0, sections).len() + SECTION_NAME_MAX <= KEY_LEN_MAX
    }

    /// The file and its head; none if it is empty. CPU-bound.
    pub(super) fn packed(mut self, cluster: u128) -> Option<(Packed, Head)> {
        self.open.retain(|open| !open.frames.is_empty());
        if self.open.is_empty() {
            return None;
        }
        let (mut sections, mut data) = (Vec::new(), Vec::new());
        let mut encoder = Encoder::default();
        for open in self.open {
            let encoded = section::encode_compressed(open.frames, &mut encoder);
            sections.push(Section {
                len: section::len_of(&encoded),
                ..open.section
            });
            data.extend(encoded);
        }
        let head = Head { cluster, sections };
        let packed = Packed {
            head: BACKUP.seal(&head),
            data,
        };
        Some((packed, head))
    }
}

/// The head of a backup file.
///
/// # Errors
/// When it cannot be read; see [`ColdReadError`].
pub async fn backup_head(store: &Store, key: &Arc<str>) -> Result<Head, ColdReadError> {
    store.head(BACKUP, key).await
}

/// The frames of a section in this range of a file. They are not cached.
///
/// # Errors
/// When they cannot be read; see [`ColdReadError`].
pub async fn backup_frames(store: &Store, key: &Arc<str>, section: Range<u64>) -> Result<Vec<Bytes>, ColdReadError> {
    store.decoded(key, section, section::decode).await
}

#[cfg(test)]
mod tests {
    use super::section::decode as frames;
    use super::*;
    use node_raftstore::objects::BadObject;

    const STATE: StateName = StateName {
        index: 300,
        nonce: 0xabcd,
    };

    fn file() -> FileBuilder {
        let mut file = FileBuilder::default();
        let state = SectionContent::State {
            state: STATE,
            part: 1,
            is_last: true,
        };
        file.begin(GroupId(3), state, 5, 300);
        file.add(vec![Bytes::from("ab"), Bytes::from("c")]);
        file.add(vec![Bytes::from("d")]);
        file.begin(GroupId(9), SectionContent::Log { from: 7, to: 7 }, 6, 301);
        file.add(vec![Bytes::from("ef")]);
        if let Some(section) = file.last() {
            section.holds = SectionContent::Log { from: 7, to: 8 };
        }
        file
    }

    fn named(file: FileBuilder, cluster: u128, generation: u64, nonce: u64) -> (String, Packed, Vec<Section>) {
        let (packed, head) = file.packed(cluster).expect("it holds something");
        assert_eq!(head.file_len(), packed.pieces().concat().len() as u64);
        let sections = head.sections.iter().map(|section| (section.group, section.holds));
        let key = file_key(cluster, generation, nonce, sections);
        assert_eq!(nonce_in(&key), Some(nonce));
        (key, packed, head.sections)
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn a_backup_keeps_its_name_and_its_format() {
        let (key, packed, _) = named(file(), 0x0102, 0, 0x77);
        let sections = "s3.12c.000000000000abcd.1.last/l9.7.8";
        assert_eq!(
            key,
            format!("00000000000000000000000000000102/record/0000000000000077/{sections}")
        );
        let (restored, ..) = named(file(), 0x0102, 0x1a, 0x77);
        assert_eq!(
            restored,
            format!("00000000000000000000000000000102/record/0000000000000077-1a/{sections}")
        );
        assert_eq!(hex(&packed.pieces().concat()), GOLDEN.replace(' ', ""));
    }

    const GOLDEN: &str = "48465243 02 00000018 183d7bc0 8202020300ac02cdd702010105ac02290901070806ad0226 \
        4846525302000000080586e1e7011483b8c1bd0c00 484652530200000003e987daed02030161626364 \
        48465253020000000801597d440111a0aeabeb0f00 48465253020000000203f89f5201026566";

    /// The same file with uncompressed sections.
    const OF_THE_FIRST_RELEASE: &str = "48465243 02 00000018 70a2480a 8202020300ac02cdd702010105ac021e0901070806ad0216 \
        48465253010000000d40770bfd0203b7ffacb20301acae85a10f61626364 \
        484652530100000007dd88f2020102f5bfcbdd066566";

    #[test]
    fn a_backup_of_the_first_release_is_read() {
        let text = OF_THE_FIRST_RELEASE.replace(' ', "");
        let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
        let whole = Bytes::from_iter((0..text.len()).step_by(2).map(byte));
        let (head, _): (Head, Bytes) = BACKUP.unseal(&whole).unwrap();
        let read = head.sections.iter().map(|section| {
            let (range, _) = head.find(section.group, section.holds).unwrap();
            frames(&whole.slice(range.start as usize..range.end as usize)).unwrap()
        });
        assert_eq!(Vec::from_iter(read), [&["abc", "d"][..], &["ef"]]);
    }

    #[test]
    fn each_section_is_found_where_the_head_says_and_its_frames_are_what_was_added() {
        let (key, packed, group_progress) = named(file(), 0x0102, 2, 0x77);
        let whole: Bytes = packed.pieces().concat().into();
        let (head, _): (Head, Bytes) = BACKUP.unseal(&whole).expect("what was written");
        assert_eq!(head.sections, group_progress);
        let (generation, listed) = sections_in(0x0102, &key).expect("a valid name");
        assert_eq!(generation, 2);
        let mut found = Vec::new();
        for (group, holds) in listed {
            let (range, _) = head.find(group, holds).expect("what its name says");
            let section = whole.slice(range.start as usize..range.end as usize);
            found.push(frames(&section).expect("what was written"));
            let truncated = section.slice(..section.len() - 1);
            assert_eq!(frames(&truncated), Err(BadObject::Damaged("truncated".into())));
        }
        assert_eq!(
            found,
            [vec![Bytes::from("abc"), Bytes::from("d")], vec![Bytes::from("ef")]]
        );
    }

    #[test]
    fn any_flipped_bit_is_detected() {
        let (_, packed, sections) = named(file(), 1, 0, 1);
        let whole = packed.pieces().concat();
        let head_len = packed.head.len();
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 1;
            let bytes: Bytes = bytes.into();
            let mut start = head_len;
            let mut is_noticed = BACKUP.unseal::<Head>(&bytes).is_err();
            for section in &sections {
                let end = start + section.len as usize;
                is_noticed |= frames(&bytes.slice(start..end)).is_err();
                start = end;
            }
            assert!(is_noticed, "byte {at}");
        }
    }

    #[test]
    fn a_name_takes_sections_for_as_long_as_every_store_takes_the_name() {
        for (holds, at_least) in [
            (
                SectionContent::Log {
                    from: 1 << 40,
                    to: u64::MAX,
                },
                10,
            ),
            (
                SectionContent::Log {
                    from: 1 << 20,
                    to: 1 << 21,
                },
                16,
            ),
            (
                SectionContent::State {
                    state: StateName {
                        index: u64::MAX,
                        nonce: u64::MAX,
                    },
                    part: u32::MAX,
                    is_last: true,
                },
                7,
            ),
        ] {
            let (mut file, mut count) = (FileBuilder::default(), 0);
            while file.takes_another() {
                file.begin(GroupId(u32::MAX), holds, 1, 1);
                file.add(vec![Bytes::from("a")]);
                count += 1;
            }
            assert!(count >= at_least, "{holds:?}: {count}");
            let (key, ..) = named(file, u128::MAX, u64::MAX, u64::MAX);
            storage::cold::check_key(&key).expect("a valid key");
            assert_eq!(
                sections_in(u128::MAX, &key).map(|(_, sections)| sections.len()),
                Some(count)
            );
        }
    }

    #[test]
    fn names_of_other_files_are_ignored() {
        let nonce = "0000000000000001";
        for name in [
            nonce.to_owned(),
            format!("{nonce}/"),
            format!("{nonce}/l1.2"),
            format!("{nonce}/l1.3.2"),
            format!("{nonce}/l1.2.3.last"),
            format!("{nonce}/l01.2.3"),
            format!("{nonce}/x1.2.3"),
            format!("{nonce}/l1.2.3/y"),
            format!("{nonce}/é"),
            format!("{nonce}-0/l1.2.3"),
            format!("{nonce}-01/l1.2.3"),
            format!("{nonce}/s1.2.3.4"),
            "1/l1.2.3".to_owned(),
        ] {
            assert_eq!(sections_in(7, &format!("{}{name}", file_prefix(7))), None, "{name}");
        }
        let valid = format!("{}{nonce}/l1.2.3", file_prefix(7));
        assert!(sections_in(7, &valid).is_some());
        assert_eq!(sections_in(8, &valid), None);
    }
}
