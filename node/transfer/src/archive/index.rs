//! Where each member of an archive is, and whether it matches `SHA256SUMS`.
//!
//! A repacked archive has its members in any order, so they are indexed before any is used, at 24 bytes each.

use std::{
    fmt,
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::PathBuf,
    rc::Rc,
};

use super::{
    checksum::{parse_line, sha256},
    compression::Compression,
    damage::{Damage, OnDamage, corrupt, unsupported},
    extent::Extent,
    member::{ItemId, MemberId, is_system_file},
};
use crate::{Console, Notice};

/// Longer than any line of `SHA256SUMS`.
const LINE_BYTES_MAX: u64 = 4096;

#[derive(Debug, Clone, Copy)]
pub(super) struct Member {
    pub(super) id: MemberId,
    pub(super) check: Check,
    start: u64,
    len: u64,
}

const _: () = assert!(size_of::<Member>() == 24);

/// How a member relates to `SHA256SUMS`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Unlisted,
    Matches,
    Differs,
    /// It is listed, but the archive lacks it.
    Missing,
}

/// Where the contents of members are.
pub(super) enum Contents {
    /// The tar file itself, or a temporary copy if that cannot be read at arbitrary positions.
    Packed(Extent),
    /// The files below a directory.
    Unpacked(PathBuf),
}

pub(super) struct Index {
    pub(super) contents: Contents,
    pub(super) compression: Compression,
    pub(super) members: Vec<Member>,
    /// The directory that all members are in.
    root: Option<String>,
    /// Whether a part of the tar file was unreadable. What seems to be a member after such a gap may be the data of a
    /// stream, which can itself hold an archive.
    pub(super) has_gap: bool,
    pub(super) damage: Damage,
    console: Option<Rc<dyn Console>>,
}

impl Index {
    pub(super) fn new(on_damage: OnDamage, console: Option<Rc<dyn Console>>) -> Self {
        Self {
            contents: Contents::Packed(Extent::of_bytes("")),
            compression: Compression::None,
            members: Vec::new(),
            root: None,
            has_gap: false,
            damage: Damage::new(on_damage),
            console,
        }
    }

    /// A large archive is read for minutes before its first stream is copied.
    pub(super) fn progress(&self, progress: fmt::Arguments<'_>) {
        if let Some(console) = &self.console {
            console.notice(Notice::Progress(&progress));
        }
    }

    /// Decides whether a file is a member, before any of it is read.
    pub(super) fn admit(&mut self, path: &str, len: u64) -> io::Result<Option<MemberId>> {
        if is_system_file(path) {
            return Ok(None);
        }
        let member = MemberId::parse(path).filter(|(root, _)| root == self.root.get_or_insert_with(|| root.clone()));
        let error = match member {
            Some((_, id)) if len <= id.part.bytes_max() => return Ok(Some(id)),
            Some((_, id)) => corrupt(format_args!(
                "{id} has {len} bytes, which exceeds its limit of {}",
                id.part.bytes_max()
            )),
            None => unsupported(format_args!(
                "unexpected member {path:.200}, which is not part of a Holdfast archive"
            )),
        };
        self.damage.add(error).map(|()| None)
    }

    pub(super) fn push(&mut self, id: MemberId, start: u64, len: u64) -> io::Result<()> {
        try_push(
            &mut self.members,
            Member {
                id,
                check: Check::Unlisted,
                start,
                len,
            },
        )
    }

    /// Sorts the members. Of two with the same path the later one counts, as for `tar --extract`; after a gap the
    /// earlier one, except for `SHA256SUMS`, which is written last.
    pub(super) fn sort(&mut self) {
        self.members.sort_unstable_by_key(|member| (member.id, member.start));
        self.members.dedup_by(|later, earlier| {
            let is_same = later.id == earlier.id;
            if is_same && (!self.has_gap || later.id == MemberId::CHECKSUMS) {
                *earlier = *later;
            }
            is_same
        });
    }

    pub(super) fn get(&self, id: MemberId) -> Option<&Member> {
        self.item(id.item)
            .iter()
            .find(|member| member.id == id && member.check != Check::Missing)
    }

    pub(super) fn item(&self, item: ItemId) -> &[Member] {
        let rest = &self.members[self.members.partition_point(|member| member.id.item < item)..];
        &rest[..rest.iter().take_while(|member| member.id.item == item).count()]
    }

    #[expect(clippy::disallowed_methods, reason = "a file of the user")]
    pub(super) fn content(&self, id: MemberId) -> io::Result<Extent> {
        let member = self.get(id).ok_or_else(|| corrupt(format_args!("{id} is missing")))?;
        match &self.contents {
            Contents::Packed(whole) => Ok(whole.slice(member.start, member.len)),
            Contents::Unpacked(directory) => {
                let path = directory
                    .join(self.root.as_deref().unwrap_or_default())
                    .join(id.to_string());
                let content = File::open(path).and_then(Extent::of_file);
                match content.map_err(|error| io::Error::other(format!("{id}: {error}")))? {
                    content if content.len == member.len => Ok(content),
                    _ => Err(corrupt(format_args!("{id} changed while it was read"))),
                }
            }
        }
    }

    /// Compares the members with `SHA256SUMS`, whose lines may be in any order.
    pub(super) fn check(&mut self) -> io::Result<()> {
        let mut list = match self.content(MemberId::CHECKSUMS) {
            Ok(list) => BufReader::new(list),
            Err(error) => return self.damage.add(error),
        };
        let (mut line, mut missing) = (Vec::new(), Vec::new());
        for number in 1_u64.. {
            line.clear();
            if list.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
                break;
            }
            self.progress(format_args!("verifying member {number} of {}", self.members.len()));
            let listed = str::from_utf8(&line).ok().and_then(parse_line);
            if listed.is_some_and(|(_, path)| is_system_file(path)) {
                continue;
            }
            let Some((checksum, (_, id))) = listed.and_then(|(sum, path)| Some((sum, MemberId::parse(path)?))) else {
                self.damage.add(corrupt(format_args!(
                    "line {number} of {} is invalid",
                    MemberId::CHECKSUMS
                )))?;
                continue;
            };
            match self.members.binary_search_by_key(&id, |member| member.id) {
                // Each member is read once, however often it is listed.
                Ok(at) if self.members[at].check != Check::Unlisted => {}
                Ok(at) => {
                    let actual = match self.content(id).and_then(|content| sha256(&content)) {
                        Ok(actual) => actual,
                        Err(error) => self.damage.add(error).map(|()| String::new())?,
                    };
                    self.members[at].check = if actual == checksum {
                        Check::Matches
                    } else {
                        Check::Differs
                    };
                }
                Err(_) => try_push(
                    &mut missing,
                    Member {
                        id,
                        check: Check::Missing,
                        start: 0,
                        len: 0,
                    },
                )?,
            }
        }
        missing
            .into_iter()
            .try_for_each(|member| try_push(&mut self.members, member))?;
        self.sort();
        Ok(())
    }

    /// Undoes [`Index::check`].
    pub(super) fn forget_checks(&mut self) {
        self.members.retain(|member| member.check != Check::Missing);
        for member in &mut self.members {
            member.check = Check::Unlisted;
        }
    }
}

/// Fails instead of aborting the process if the memory is not available.
fn try_push(members: &mut Vec<Member>, member: Member) -> io::Result<()> {
    let count = members.len();
    if count == members.capacity() && members.try_reserve_exact(count / 2 + 16).is_err() {
        return Err(io::Error::other(format!(
            "out of memory at {}, after {count} members",
            member.id
        )));
    }
    members.push(member);
    Ok(())
}

impl Member {
    /// Fails unless `SHA256SUMS` confirms it.
    pub(super) fn verified(&self) -> io::Result<()> {
        Err(corrupt(match self.check {
            Check::Matches => return Ok(()),
            Check::Unlisted => format!("{} has no checksum in {}", self.id, MemberId::CHECKSUMS),
            Check::Differs => format!("checksum mismatch in {}", self.id),
            Check::Missing => format!("{} is missing", self.id),
        }))
    }
}
