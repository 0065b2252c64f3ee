//! Decides which items of an archive are intact.

use std::io;

use node_model::stream::{StreamName, subscription::SubscriptionId};
use serde::{Deserialize, de::DeserializeOwned};

use super::{
    checksum::{is_sealed, sha256},
    damage::{OnDamage, corrupt},
    index::{Check, Index, Member},
    member::{MemberId, Part},
    record::{self, Manifest, Record, StreamRecord, VERSION},
    stream::ArchivedStream,
};
use crate::{BucketInfo, Item, Protection, SubscriptionItem, turn::Turn};

/// An archive whose items have been checked.
pub(super) struct Verified {
    pub(super) index: Index,
    /// The default if it is lost.
    pub(super) manifest: Manifest,
    /// The records of the intact items, in order.
    pub(super) items: Vec<MemberId>,
    /// How many of them are complete, but have no checksum.
    pub(super) unverified: u64,
    turn: Turn,
}

/// The fields that identify a record, of which the others may be corrupt.
#[derive(Deserialize)]
struct Label {
    archive: Option<String>,
    sha256: Option<String>,
    name: Option<String>,
    #[serde(default)]
    protected: bool,
}

/// Why an item is taken for intact.
#[derive(PartialEq, Eq)]
enum Evidence {
    Checksum,
    /// `SHA256SUMS` does not confirm it, but its seal does.
    Seal,
    /// A truncated archive of version 1 has no checksums.
    Completeness,
}

impl Verified {
    /// Verifies the members that `scan` finds.
    pub(super) fn new(mut index: Index, scan: impl FnOnce(&mut Index) -> io::Result<()>) -> io::Result<Self> {
        let scanned = scan(&mut index);
        index.sort();
        let manifest = read_manifest(&mut index, scanned)?;
        let mut archive = Self {
            index,
            manifest,
            items: Vec::new(),
            unverified: 0,
            turn: Turn::default(),
        };
        let mut next = archive
            .index
            .members
            .partition_point(|member| !member.id.part.is_of_item());
        let mut has_needed_seal = false;
        while let Some(&Member { id, .. }) = archive.index.members.get(next) {
            let members = archive.index.item(id.item);
            next += members.len();
            archive.index.progress(format_args!(
                "validating member {next} of {}",
                archive.index.members.len()
            ));
            match archive.check(members) {
                Ok(evidence) => {
                    archive.items.push(id);
                    has_needed_seal |= evidence == Evidence::Seal;
                    archive.unverified += u64::from(evidence == Evidence::Completeness);
                }
                Err(error) => {
                    let error = io::Error::new(error.kind(), format!("{}{error}", archive.subject(id)));
                    archive.index.damage.add(error)?;
                }
            }
        }
        if has_needed_seal && archive.index.damage.findings.is_empty() {
            let cause = format!("{} is wrong, but all items are intact", MemberId::CHECKSUMS);
            archive.index.damage.add(corrupt(cause))?;
        }
        // All items agree, so one of them stands in for a manifest that is corrupt or lost.
        if let Some(first) = archive.items.first() {
            archive.manifest.is_protected |= parse::<Label>(&archive.index, *first)?.protected;
        }
        Ok(archive)
    }

    pub(super) fn load(&self, id: MemberId) -> io::Result<Item<ArchivedStream>> {
        let invalid_name = || corrupt(format_args!("invalid name in {id}"));
        Ok(match id.part {
            Part::Bucket => {
                let bucket = parse::<Record<BucketInfo>>(&self.index, id)?.item;
                if bucket.name.contains('/') || StreamName::flat(&bucket.name).is_err() {
                    return Err(invalid_name());
                }
                Item::Bucket(bucket)
            }
            Part::Subscription => {
                let item = parse::<Record<SubscriptionItem>>(&self.index, id)?.item;
                SubscriptionId::parse(item.id()).map_err(|_| invalid_name())?;
                Item::Subscription(item)
            }
            // All other parts belong to a stream, whose record may be missing.
            _ => {
                let record: StreamRecord = parse(&self.index, id.item.member(Part::Stream))?;
                let name = StreamName::flat(&record.name).map_err(|_| invalid_name())?;
                Item::Stream(
                    name,
                    ArchivedStream::new(&self.index, id.item, record, self.turn.another())?,
                )
            }
        })
    }

    /// The name in the record of a stream.
    pub(super) fn name(&self, id: MemberId) -> io::Result<StreamName> {
        let name = parse::<Label>(&self.index, id)?.name.unwrap_or_default();
        StreamName::flat(&name).map_err(|_| corrupt(format_args!("invalid name in {id}")))
    }

    pub(super) fn protection(&self) -> Protection {
        Protection::stored(self.manifest.is_protected, self.manifest.revoked_tokens.clone())
    }

    /// The records of the intact streams.
    pub(super) fn streams(&self) -> impl Iterator<Item = MemberId> {
        self.items.iter().copied().filter(|id| id.part == Part::Stream)
    }

    fn check(&self, members: &[Member]) -> io::Result<Evidence> {
        let evidence = match members.iter().try_for_each(Member::verified) {
            // One flipped bit of a compressed archive can garble the name of a member in its header and in `SHA256SUMS`
            // alike. Only the seal then shows that the member is missing.
            Ok(()) if self.index.has_gap && self.breaks_seal(members) => {
                return Err(corrupt(format_args!("a member beside {} is missing", members[0].id)));
            }
            Ok(()) => Evidence::Checksum,
            Err(error) if self.index.damage.policy == OnDamage::Reject => return Err(error),
            Err(error) => self.other_evidence(members).ok_or(error)?,
        };
        match (self.load(members[0].id)?, members.get(1)) {
            (Item::Stream(_, stream), _) => stream.validate()?,
            (_, Some(extra)) => return Err(corrupt(format_args!("unexpected member {}", extra.id))),
            (_, None) => {}
        }
        Ok(evidence)
    }

    /// Checks an item without `SHA256SUMS`, which may itself be what is corrupt or lost.
    fn other_evidence(&self, members: &[Member]) -> Option<Evidence> {
        let (index, first) = (&self.index, members.first()?);
        let label: Label = parse(index, first.id).ok()?;
        if label.archive.is_none() && label.sha256.is_none() {
            let is_only_truncated = !index.has_gap && index.get(MemberId::CHECKSUMS).is_none();
            return is_only_truncated.then_some(Evidence::Completeness);
        }
        let is_own = !index.has_gap || label.archive == self.manifest.id;
        (is_own && self.matches_seal(members).ok()?).then_some(Evidence::Seal)
    }

    /// Whether the record of an item has a seal that its members do not match.
    fn breaks_seal(&self, members: &[Member]) -> bool {
        let has_seal = parse::<Label>(&self.index, members[0].id).is_ok_and(|label| label.sha256.is_some());
        has_seal && !self.matches_seal(members).unwrap_or(false)
    }

    fn matches_seal(&self, members: &[Member]) -> io::Result<bool> {
        let checksums = members[1..]
            .iter()
            .map(|member| sha256(&self.index.content(member.id)?));
        let checksums = checksums.collect::<io::Result<Vec<_>>>()?;
        Ok(is_sealed(&self.index.content(members[0].id)?.to_vec()?, &checksums))
    }

    /// What a user knows an item by, as far as its record is readable.
    fn subject(&self, id: MemberId) -> String {
        match (
            id.part,
            parse::<Label>(&self.index, id).ok().and_then(|label| label.name),
        ) {
            (Part::Subscription, _) => "a subscription or its positions: ".to_owned(),
            (Part::Bucket, Some(name)) => format!("bucket {name:.1100}: "),
            (_, Some(name)) => format!("{name:.1100}: "),
            (_, None) => String::new(),
        }
    }
}

/// Reads the manifest, and compares all members with their checksums.
fn read_manifest(index: &mut Index, scanned: io::Result<()>) -> io::Result<Manifest> {
    if index.members.is_empty() {
        scanned?;
        return Err(io::Error::other(format!(
            "not a Holdfast archive: it lacks {}",
            MemberId::MANIFEST
        )));
    }
    let manifest = parse::<Manifest>(index, MemberId::MANIFEST);
    let checked = scanned.and_then(|()| index.check());
    let member = index.get(MemberId::MANIFEST).copied();
    let differs = member.is_some_and(|member| member.check == Check::Differs);
    // Before any other error, because a later version may have other members and checksums.
    if let Ok(Manifest { version, .. }) = manifest
        && !(1..=VERSION).contains(&version)
        && !(differs && index.damage.policy == OnDamage::Salvage)
    {
        let message = format!("the archive has version {version}, and this binary reads versions 1 to {VERSION}");
        return Err(io::Error::other(message));
    }
    checked?;
    let mut manifest = match manifest {
        Ok(manifest) => manifest,
        Err(error) => return index.damage.add(error).map(|()| Manifest::default()),
    };
    if let (Some(Err(error)), Some(_)) = (member.as_ref().map(Member::verified), index.get(MemberId::CHECKSUMS)) {
        index.damage.add(error)?;
        (manifest.exported_ms, manifest.revoked_tokens) = (None, None);
        // These may be the checksums of an archive inside a stream, so only seals count.
        if index.has_gap && manifest.id.is_some() {
            index.forget_checks();
        }
    }
    Ok(manifest)
}

fn parse<T: DeserializeOwned>(index: &Index, id: MemberId) -> io::Result<T> {
    // The first member of a corrupt item may be any part, of any size.
    if id.part > Part::Stream {
        return Err(corrupt(format_args!("{id} is not a record")));
    }
    record::parse(id, &index.content(id)?.to_vec()?)
}
