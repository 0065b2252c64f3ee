//! Forks: several groups whose streams fork each other, one step at a time.
//!
//! The last test matters most. Attempts to create forks are interrupted anywhere, and steps are repeated late and out
//! of order, while streams are created and deleted. At any time, each fork has its source; and after a clean-up,
//! nothing is left over.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::ids::GroupId;

pub(super) const GROUPS: u32 = 3;

pub(super) fn short(done: &ForkOutcome) -> String {
    match done {
        ForkOutcome::Prepared { token } => format!("prepared {token}"),
        ForkOutcome::ReferenceAdded {
            reference_index,
            earliest,
        } => format!("referenced at {reference_index} from {}", earliest.0),
        ForkOutcome::Aborted { pending_release } => format!("aborted{}", releases(pending_release.as_deref())),
        ForkOutcome::Released { pending_release } => format!("released{}", releases(pending_release.as_deref())),
        ForkOutcome::Confirmed => "confirmed".to_owned(),
        ForkOutcome::Finished => "finished".to_owned(),
        ForkOutcome::Deleted { pending_release } => format!("deleted{}", releases(Some(pending_release))),
        ForkOutcome::Detached => "detached".to_owned(),
    }
}

fn releases(pending_release: Option<&PendingRelease>) -> String {
    pending_release
        .map(|pending_release| {
            format!(
                ", to release {} for {}",
                pending_release.intent.source.name(),
                pending_release.token
            )
        })
        .unwrap_or_default()
}

/// One group, as the replicated state machine stores it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Group {
    pub(super) index: u64,
    now_ms: u64,
    pub(super) rows: BTreeMap<StreamName, StreamRow>,
    pub(super) intents: BTreeMap<u64, ForkIntent>,
    pub(super) references: BTreeMap<(u64, Token), Reference>,
    /// The own bytes of every incarnation that is not garbage.
    pub(super) bytes: BTreeMap<u64, Vec<u8>>,
}

/// All groups, and all commands that they were given.
#[derive(Debug, Clone, Default)]
pub(super) struct Groups {
    pub(super) groups: [Group; GROUPS as usize],
    pub(super) commands: Vec<Command>,
    /// The bytes of every incarnation at its last write, by group and incarnation.
    pub(super) held: BTreeMap<(usize, u64), Vec<u8>>,
}

pub(super) fn name(text: &str) -> StreamName {
    StreamName::flat(text).expect("legal")
}

pub(super) fn group_index(stream: &StreamName) -> usize {
    group_of(stream, GROUPS).index()
}

pub(super) fn request(source: &str) -> ForkRequest {
    ForkRequest {
        source: name(source),
        offset: None,
        sub: 0,
        content_type: None,
        closed: false,
        if_match: None,
        lifetime: None,
        retention: Retention::default(),
        retention_default: Retention::default(),
    }
}

fn on(stream: &str, op: Op) -> Command {
    Command {
        stream: name(stream),
        ..command(op)
    }
}

fn op(stream: &StreamName, op: ForkOp) -> Command {
    Command {
        stream: stream.clone(),
        ..command(Op::Fork(op))
    }
}

impl Group {
    pub(super) fn apply(&mut self, command: &Command) -> Outcome {
        let read = StateRead {
            row: self.rows.get(&command.stream),
            producer_state: None,
            intent: command.intent().and_then(|token| self.intents.get(&token)),
            reference: command.reference().and_then(|key| self.references.get(&key)),
            ..StateRead::default()
        };
        self.index += 1;
        let log_position = LogPosition {
            index: self.index,
            last_now_ms: self.now_ms,
        };
        let transition = apply(read, command, log_position);
        self.now_ms = transition.now_ms;
        match transition.row {
            RowChange::Keep => {}
            RowChange::Put(row) => drop(self.rows.insert(command.stream.clone(), row)),
            RowChange::Delete => drop(self.rows.remove(&command.stream)),
        }
        if let Some(stored) = transition.stored {
            self.bytes.entry(stored.incarnation).or_default().extend(&command.body);
        }
        if let Some(dropped) = transition.dropped {
            self.bytes.remove(&dropped);
            assert!(
                !self.references.keys().any(|(incarnation, _)| *incarnation == dropped)
                    || matches!(command.op, Op::Fork(ForkOp::Release { .. })),
                "a stream with references is not deleted"
            );
        }
        for change in transition.forks {
            match change {
                ForkChange::ForkIntent(token, Some(intent)) => drop(self.intents.insert(token, intent)),
                ForkChange::ForkIntent(token, None) => drop(self.intents.remove(&token)),
                ForkChange::Reference(incarnation, token, Some(reference)) => {
                    self.references.insert((incarnation, token), reference);
                }
                ForkChange::Reference(incarnation, token, None) => drop(self.references.remove(&(incarnation, token))),
            }
        }
        transition.outcome
    }
}

impl Groups {
    fn apply(&mut self, command: Command) -> Outcome {
        let group = group_index(&command.stream);
        let outcome = self.groups[group].apply(&command);
        self.check();
        if !command.body.is_empty()
            && let Some(row) = self.row(&command.stream)
        {
            let held = self.bytes(&command.stream, row, row.tail);
            self.held.insert((group, row.incarnation), held);
        }
        self.commands.push(command);
        outcome
    }

    pub(super) fn row(&self, stream: &StreamName) -> Option<&StreamRow> {
        self.groups[group_index(stream)].rows.get(stream)
    }

    /// The bytes that a reader gets; `None` if there is no such stream.
    fn text(&self, stream: &StreamName) -> Option<String> {
        let row = self.row(stream)?;
        Some(String::from_utf8(self.bytes(stream, row, row.tail)).expect("tests write text"))
    }

    /// The bytes of a stream up to `to`, including deleted ones.
    fn bytes(&self, stream: &StreamName, row: &StreamRow, to: Offset) -> Vec<u8> {
        let own = self.groups[group_index(stream)].bytes.get(&row.incarnation);
        let own = own.map_or(&[][..], Vec::as_slice);
        let Some(base) = &row.base else {
            // A detached fork has lost the bytes before its own.
            let mut bytes = vec![b'?'; row.tail.0 as usize - own.len()];
            bytes.extend(own);
            bytes.truncate(to.0 as usize);
            return bytes;
        };
        let source = self.row(&base.source).expect("a fork has its source");
        let mut bytes = self.bytes(&base.source, source, base.offset.min(to));
        bytes.extend(&own[..to.0.saturating_sub(base.offset.0) as usize]);
        bytes
    }

    /// Checks what is true after every step.
    fn check(&self) {
        for (number, group) in self.groups.iter().enumerate() {
            for (stream, row) in &group.rows {
                let references = group.references.keys().filter(|(of, _)| *of == row.incarnation);
                assert_eq!(references.count(), row.refs as usize, "references of {stream}");
                assert!(!row.is_tombstone || row.refs > 0, "{stream} is kept without need");
                let Some(base) = &row.base else { continue };
                let token = Token {
                    group: GroupId(number as u32),
                    index: base.token,
                };
                let source = self.row(&base.source).expect("a fork has its source");
                assert_eq!(source.incarnation, base.incarnation, "the source of {stream}");
                let references = &self.groups[group_index(&base.source)].references;
                let reference = references
                    .get(&(base.incarnation, token))
                    .expect("a fork has its reference");
                assert!(
                    reference.reference_index >= base.reference_index,
                    "a replica that has applied it has the source's bytes"
                );
                assert!(base.offset <= row.tail && row.earliest <= row.tail);
                let lost = row.readable().intersection(&reference.kept().complement());
                assert!(!lost.overlaps(&(Offset(0)..base.offset)), "{stream} has lost {lost:?}");
            }
            let alive = |of: &u64| group.rows.values().any(|row| row.incarnation == *of);
            assert!(
                group.references.keys().all(|(of, _)| alive(of)),
                "a reference to a missing stream"
            );
        }
    }

    /// Runs all steps, and returns the outcome of the last one.
    pub(super) fn fork(&mut self, fork: &str, request: &ForkRequest, body: &str) -> Outcome {
        let fork = name(fork);
        let mut attempt = match Attempt::begin(self, &fork, request, body) {
            Ok(attempt) => attempt,
            Err(outcome) => return outcome,
        };
        loop {
            if let Some(outcome) = attempt.step(self) {
                return outcome;
            }
        }
    }

    fn delete(&mut self, stream: &str) -> Outcome {
        self.apply(on(stream, Op::Delete(Delete { if_match: None })))
    }

    pub(super) fn append(&mut self, stream: &str, body: &str) -> Outcome {
        let Op::Append(append) = append(body).op else {
            unreachable!()
        };
        self.apply(on(stream, Op::Append(append)).body(body))
    }

    fn release(&mut self, pending_release: PendingRelease) {
        let mut pending = Some(pending_release);
        while let Some(PendingRelease { token, intent }) = pending.take() {
            let group = group_of(&intent.fork, GROUPS);
            let release = ForkOp::Release {
                token: Token { group, index: token },
                incarnation: intent.incarnation,
            };
            if let Outcome::Fork(ForkOutcome::Released { pending_release }) = self.apply(op(&intent.source, release)) {
                pending = pending_release.map(|pending_release| *pending_release);
            }
            self.apply(op(&intent.fork, ForkOp::Finish { token }));
        }
    }

    /// The bytes of a stream that it or its forks can read.
    fn kept(&self, stream: &StreamName, row: &StreamRow) -> RangeSet {
        let references = self.groups[group_index(stream)].references.iter();
        let own = references.filter(|((of, _), _)| *of == row.incarnation);
        own.fold(row.readable(), |kept, (_, reference)| kept.union(&reference.kept()))
    }

    /// Narrows the references of the existing forks of a stream.
    pub(super) fn narrow(&mut self, source: &StreamName) {
        for ((incarnation, token), reference) in self.groups[group_index(source)].references.clone() {
            let fork = self.row(&reference.fork).filter(|row| row.is_based_on(token.index));
            if let Some(fork) = fork.filter(|_| reference.source == *source) {
                let inherited = RangeSet::from(Offset(0)..fork.inherited());
                let narrow = Narrow {
                    token,
                    incarnation,
                    reference_index: reference.reference_index,
                    needed: self.kept(&reference.fork, fork).intersection(&inherited),
                };
                self.apply(op(source, ForkOp::Narrow(Box::new(narrow))));
            }
        }
    }

    /// Aborts and releases all that is left over.
    pub(super) fn clean_up(&mut self) {
        for _ in 0..100 {
            let before = self.groups.clone();
            for number in 0..GROUPS as usize {
                for (token, intent) in self.groups[number].intents.clone() {
                    let abandoned = self.apply(op(&intent.fork, ForkOp::Abort { token }));
                    if let Outcome::Fork(ForkOutcome::Aborted {
                        pending_release: Some(pending_release),
                    }) = abandoned
                    {
                        self.release(*pending_release);
                    }
                }
                for ((incarnation, token), reference) in self.groups[number].references.clone() {
                    if !reference.confirmed {
                        self.check_reference(incarnation, token, &reference);
                    }
                }
            }
            let same = |(one, other): (&Group, &Group)| {
                (&one.rows, &one.intents, &one.references) == (&other.rows, &other.intents, &other.references)
            };
            if self.groups.iter().zip(&before).all(same) {
                return;
            }
        }
        panic!("the clean-up does not end");
    }

    fn check_reference(&mut self, incarnation: u64, token: Token, reference: &Reference) {
        let group = &self.groups[token.group.index()];
        if group
            .intents
            .get(&token.index)
            .is_some_and(|intent| !intent.release_pending)
        {
            return;
        }
        let exists = group
            .rows
            .get(&reference.fork)
            .is_some_and(|row| row.is_based_on(token.index));
        let reference_index = reference.reference_index;
        let next = if exists {
            ForkOp::Confirm {
                token,
                incarnation,
                reference_index,
            }
        } else {
            ForkOp::Release { token, incarnation }
        };
        if let Outcome::Fork(ForkOutcome::Released {
            pending_release: Some(pending_release),
        }) = self.apply(op(&reference.source, next))
        {
            self.release(*pending_release);
        }
    }

    /// Checks that nothing is left over.
    pub(super) fn check_nothing_leaks(&self) {
        let forks: usize = self
            .groups
            .iter()
            .flat_map(|group| group.rows.values())
            .filter(|row| row.base.is_some())
            .count();
        let references: usize = self.groups.iter().map(|group| group.references.len()).sum();
        assert_eq!(references, forks);
        for group in &self.groups {
            assert_eq!(group.intents, BTreeMap::new());
            assert!(group.references.values().all(|reference| reference.confirmed));
            let with_lifetime: Vec<u64> = group.rows.values().map(|row| row.incarnation).collect();
            assert!(
                group
                    .bytes
                    .keys()
                    .all(|incarnation| with_lifetime.contains(incarnation))
            );
        }
    }
}

/// An attempt to create a fork, and its progress.
#[derive(Debug, Clone)]
struct Attempt {
    fork: StreamName,
    request: ForkRequest,
    body: String,
    source: StreamRow,
    offset: Offset,
    token: Option<u64>,
    reference: Option<(u64, Offset)>,
}

impl Attempt {
    fn begin(groups: &Groups, fork: &StreamName, request: &ForkRequest, body: &str) -> Result<Self, Outcome> {
        let refused = |refusal: ForkRefusal| Outcome::Refused(refusal.into());
        let source = groups.row(&request.source).ok_or(refused(ForkRefusal::NoSource))?;
        let offset = request.offset.unwrap_or(source.tail);
        source.check_fork_offset(offset).map_err(refused)?;
        Ok(Self {
            fork: fork.clone(),
            request: request.clone(),
            body: body.to_owned(),
            source: source.clone(),
            offset,
            token: None,
            reference: None,
        })
    }

    /// Runs the next step, and returns the outcome if it was the last one.
    fn step(&mut self, groups: &mut Groups) -> Option<Outcome> {
        let incarnation = self.source.incarnation;
        let Some(index) = self.token else {
            let prepare = PrepareFork {
                request: self.request.clone(),
                incarnation,
            };
            return match groups.apply(op(&self.fork, ForkOp::Prepare(Box::new(prepare)))) {
                Outcome::Fork(ForkOutcome::Prepared { token }) => {
                    self.token = Some(token);
                    None
                }
                other => Some(other),
            };
        };
        let group = group_of(&self.fork, GROUPS);
        let token = Token { group, index };
        let Some((reference_index, earliest)) = self.reference else {
            let add = AddReference {
                token,
                fork: self.fork.clone(),
                incarnation,
                offset: self.offset,
            };
            return match groups.apply(op(&self.request.source, ForkOp::AddReference(Box::new(add)))) {
                Outcome::Fork(ForkOutcome::ReferenceAdded {
                    reference_index,
                    earliest,
                }) => {
                    self.reference = Some((reference_index, earliest));
                    None
                }
                other => Some(other),
            };
        };
        let base = ForkBase {
            source: self.request.source.clone(),
            incarnation,
            offset: self.offset,
            fork_offset: self.offset,
            sub: 0,
            token: index,
            reference_index,
            depth: self.source.depth() + 1,
            has_own_lifetime: self.request.lifetime.is_some(),
        };
        let commit = CommitFork {
            request: self.request.clone(),
            base,
            earliest,
            content_type: self.source.content_type.clone(),
            lifetime: self.request.lifetime.unwrap_or(self.source.lifetime),
            registry_index: 0,
        };
        Some(groups.apply(op(&self.fork, ForkOp::Commit(Box::new(commit))).body(&self.body)))
    }
}

fn request_at(source: &str, offset: u64) -> ForkRequest {
    ForkRequest {
        offset: Some(Offset(offset)),
        ..request(source)
    }
}

/// A stream `a` with the bytes `0123456789`.
pub(super) fn ten() -> Groups {
    let mut groups = Groups::default();
    groups.apply(on("a", create("text/plain").op).body("0123456789"));
    groups
}

#[test]
fn a_fork_has_the_bytes_of_its_source_and_then_its_own() {
    let mut groups = ten();
    assert_eq!(short_of(groups.fork("b", &request_at("a", 4), "xy")), "created 6");
    groups.append("a", "later");
    groups.append("b", "z");
    assert_eq!(groups.text(&name("b")).unwrap(), "0123xyz");
    assert_eq!(groups.text(&name("a")).unwrap(), "0123456789later");
    // Forks of the fork, at inherited and at own bytes.
    assert_eq!(short_of(groups.fork("c", &request_at("b", 2), "")), "created 2");
    assert_eq!(short_of(groups.fork("d", &request_at("b", 5), "!")), "created 6");
    assert_eq!(groups.text(&name("c")).unwrap(), "01");
    assert_eq!(groups.text(&name("d")).unwrap(), "0123x!");
    assert_eq!(groups.row(&name("d")).unwrap().depth(), 2);
}

fn short_of(outcome: Outcome) -> String {
    super::short(&outcome)
}

#[test]
fn inherited_bytes_expire_without_an_append() {
    let mut groups = ten();
    let with_retention = ForkRequest {
        retention: Retention {
            age_ms: Some(8_000),
            bytes: None,
        },
        ..request("a")
    };
    assert_eq!(short_of(groups.fork("b", &with_retention, "")), "created 10");
    let row = groups.row(&name("b")).unwrap();
    assert_eq!(row.due_ms(), Some(row.marks[0].last_ms + 8_000));
    assert_eq!(row.deadline_key_ms, row.due_ms());
}

#[test]
fn a_fork_needs_a_source_with_the_bytes() {
    let mut groups = ten();
    assert_eq!(short_of(groups.fork("b", &request("none"), "")), "refused: NoSource");
    assert_eq!(
        short_of(groups.fork("b", &request_at("a", 11), "")),
        "refused: BeyondTail { tail: Offset(10) }"
    );
    let below = Offset(4);
    groups.apply(on("a", Op::Trim(Trim { incarnation: 1, below })));
    assert_eq!(
        short_of(groups.fork("b", &request_at("a", 3), "")),
        "refused: Trimmed { earliest: Offset(4) }"
    );
    assert_eq!(short_of(groups.fork("b", &request_at("a", 4), "")), "created 4");
    groups.delete("a");
    assert_eq!(
        short_of(groups.fork("c", &request_at("a", 4), "")),
        "refused: SourceGone"
    );
    assert_eq!(
        groups.groups.iter().map(|group| group.references.len()).sum::<usize>(),
        1
    );
}

#[test]
fn a_repeated_put_must_ask_for_the_same_fork() {
    let mut groups = ten();
    let at = ForkRequest {
        offset: Some(Offset(4)),
        lifetime: Some(Lifetime::Ttl { ms: 100_000 }),
        ..request("a")
    };
    assert_eq!(short_of(groups.fork("b", &at, "")), "created 4");
    let table = [
        (at.clone(), "exists 4"),
        (
            ForkRequest {
                offset: None,
                ..at.clone()
            },
            "exists 4",
        ),
        (
            ForkRequest {
                content_type: Some("TEXT/plain".into()),
                ..at.clone()
            },
            "exists 4",
        ),
        (
            ForkRequest {
                content_type: Some("a/b".into()),
                ..at.clone()
            },
            "refused: conflict",
        ),
        (ForkRequest { sub: 1, ..at.clone() }, "refused: conflict"),
        (
            ForkRequest {
                offset: Some(Offset(5)),
                ..at.clone()
            },
            "refused: conflict",
        ),
        (
            ForkRequest {
                closed: true,
                ..at.clone()
            },
            "refused: conflict",
        ),
        (
            ForkRequest {
                lifetime: None,
                ..at.clone()
            },
            "refused: conflict",
        ),
    ];
    for (request, answer) in table {
        assert_eq!(short_of(groups.fork("b", &request, "")), answer, "{request:?}");
    }
    let plain = on("b", create("text/plain").op);
    assert_eq!(short_of(groups.apply(plain)), "refused: conflict");
    assert_eq!(short_of(groups.fork("a", &request("b"), "")), "refused: conflict");
}

#[test]
fn a_deleted_source_is_kept_until_its_last_fork_is_deleted() {
    let mut groups = ten();
    groups.fork("b", &request("a"), "b");
    groups.fork("c", &request("b"), "c");
    assert_eq!(short_of(groups.delete("a")), "deleted");
    assert_eq!(short_of(groups.delete("b")), "deleted");
    let again = on("a", create("text/plain").op);
    assert_eq!(short_of(groups.apply(again)), "refused: gone");
    assert_eq!(short_of(groups.append("b", "x")), "refused: gone");
    assert_eq!(short_of(groups.delete("a")), "refused: gone");
    assert_eq!(groups.text(&name("c")).unwrap(), "0123456789bc");
    let Outcome::Fork(ForkOutcome::Deleted { pending_release }) = groups.delete("c") else {
        panic!("a deleted fork has a pending release");
    };
    groups.release(*pending_release);
    assert!(groups.groups.iter().all(|group| group.rows.is_empty()));
    groups.check_nothing_leaks();
}

#[test]
fn an_expired_source_is_kept_for_its_forks() {
    let mut groups = Groups::default();
    let made = create("text/plain")
        .with_lifetime(Lifetime::Ttl { ms: 1_600 })
        .body("abc");
    groups.apply(Command {
        stream: name("a"),
        ..made
    });
    groups.fork(
        "b",
        &ForkRequest {
            lifetime: Some(Lifetime::Forever),
            ..request("a")
        },
        "",
    );
    groups.fork("c", &request("a"), "");
    let late = |stream: &str| on(stream, Op::Expire).at(9_000);
    assert_eq!(short_of(groups.apply(late("a"))), "refused: gone");
    assert_eq!(groups.text(&name("b")).unwrap(), "abc");
    // `c` has the TTL of its source, `b` a lifetime of its own.
    groups.apply(late("c"));
    assert!(groups.row(&name("c")).is_none());
    assert_eq!(short_of(groups.apply(late("b"))), "alive 3 since 1000");
    groups.clean_up();
    groups.check_nothing_leaks();
    assert_eq!(groups.row(&name("a")).unwrap().refs, 1);
}

#[test]
fn trimming_a_source_keeps_the_bytes_of_its_forks() {
    let mut groups = ten();
    groups.fork("b", &request("a"), "");
    let below = Offset(8);
    groups.apply(on("a", Op::Trim(Trim { incarnation: 1, below })));
    assert_eq!(groups.row(&name("a")).unwrap().earliest, Offset(8));
    assert_eq!(groups.row(&name("b")).unwrap().earliest, Offset(0));
    assert_eq!(groups.text(&name("b")).unwrap(), "0123456789");
}

#[test]
fn the_effects_of_late_steps_are_cleaned_up() {
    let mut groups = ten();
    let mut attempt = Attempt::begin(&groups, &name("b"), &request("a"), "x").expect("valid");
    attempt.step(&mut groups);
    let token = attempt.token.expect("prepared");
    groups.clean_up();
    // The reference is added and the fork committed only now.
    assert_eq!(attempt.step(&mut groups), None);
    assert_eq!(attempt.step(&mut groups).map(short_of).unwrap(), "refused: IntentGone");
    assert_eq!(groups.row(&name("a")).unwrap().refs, 1);
    groups.clean_up();
    groups.check_nothing_leaks();
    // A late confirmation must not confirm a reference that was added again after the fork was deleted.
    assert_eq!(short_of(groups.fork("b", &request("a"), "")), "created 10");
    let commands = groups.commands.clone();
    let add_reference = commands
        .iter()
        .rfind(|commands| matches!(commands.op, Op::Fork(ForkOp::AddReference(_))))
        .cloned();
    let index = groups.row(&name("b")).unwrap().base.as_ref().unwrap().token;
    let reference_index = groups.row(&name("b")).unwrap().base.as_ref().unwrap().reference_index;
    let Outcome::Fork(ForkOutcome::Deleted { pending_release }) = groups.delete("b") else {
        panic!()
    };
    groups.release(*pending_release);
    groups.apply(add_reference.expect("there was one"));
    let group = group_of(&name("b"), GROUPS);
    let token_of_b = Token { group, index };
    assert_ne!(token, index);
    let confirm = ForkOp::Confirm {
        token: token_of_b,
        incarnation: 1,
        reference_index,
    };
    groups.apply(op(&name("a"), confirm));
    groups.clean_up();
    groups.check_nothing_leaks();
    assert_eq!(groups.row(&name("a")).unwrap().refs, 0);
}

#[test]
fn a_reference_only_shrinks_and_takes_the_producers_of_a_deleted_source_along() {
    let mut groups = ten();
    groups.fork("d", &request_at("a", 4), "");
    let kept = |groups: &Groups| groups.kept(&name("a"), groups.row(&name("a")).unwrap());
    groups.delete("a");
    let rows = &mut groups.groups[group_index(&name("a"))].rows;
    rows.get_mut(&name("a")).unwrap().producers = 2;
    assert_eq!(kept(&groups), (Offset(0)..UNBOUNDED).into());

    groups.narrow(&name("a"));
    assert_eq!(kept(&groups), (Offset(0)..Offset(4)).into());
    assert_eq!(groups.row(&name("a")).unwrap().producers, 0);

    let first = groups.commands.last().unwrap().clone();
    let (incarnation, below) = (groups.row(&name("d")).unwrap().incarnation, Offset(3));
    groups.apply(on("d", Op::Trim(Trim { incarnation, below })));
    groups.narrow(&name("a"));
    groups.apply(first);
    assert_eq!(kept(&groups), (Offset(3)..Offset(4)).into());
}

/// One event, in any order.
#[derive(Debug, Clone)]
pub(super) enum Event {
    Create(u8),
    Append(u8),
    Delete(u8),
    /// Delete, and release the reference at once.
    DeleteAndRelease(u8),
    Begin(u8, u8, u64),
    Step(usize),
    Abandon(usize),
    /// An earlier command arrives again.
    Repeat(usize),
    CleanUp,
    Expire(u8, u64),
    Trim(u8),
    /// Narrow the references to a stream to what their forks need now.
    Narrow(u8),
}

pub(super) fn any_event() -> impl Strategy<Value = Event> {
    let stream = 0..4_u8;
    prop_oneof![
        2 => stream.clone().prop_map(Event::Create),
        2 => stream.clone().prop_map(Event::Append),
        2 => stream.clone().prop_map(Event::Delete),
        1 => stream.clone().prop_map(Event::DeleteAndRelease),
        4 => (stream.clone(), stream.clone(), 0..6_u64).prop_map(|(fork, source, offset)| Event::Begin(fork, source, offset)),
        12 => any::<usize>().prop_map(Event::Step),
        1 => any::<usize>().prop_map(Event::Abandon),
        4 => any::<usize>().prop_map(Event::Repeat),
        1 => Just(Event::CleanUp),
        1 => (stream.clone(), 0..3_u64).prop_map(|(stream, late)| Event::Expire(stream, late)),
        1 => stream.clone().prop_map(Event::Trim),
        3 => stream.prop_map(Event::Narrow),
    ]
}

/// The groups after these events.
pub(super) fn run(events: Vec<Event>) -> Groups {
    let stream = |number: u8| format!("s{number}");
    let mut groups = Groups::default();
    let mut attempts: Vec<Attempt> = Vec::new();
    for (number, event) in events.into_iter().enumerate() {
        match event {
            Event::Create(to) => {
                let made = create("text/plain")
                    .with_lifetime(Lifetime::ExpiresAt { ms: 5_000 })
                    .body("ab");
                let made = if number % 3 == 0 {
                    made
                } else {
                    made.with_lifetime(Lifetime::Forever)
                };
                groups.apply(Command {
                    stream: name(&stream(to)),
                    ..made
                });
            }
            Event::Append(to) => drop(groups.append(&stream(to), "cd")),
            Event::Delete(of) => drop(groups.delete(&stream(of))),
            Event::DeleteAndRelease(of) => {
                if let Outcome::Fork(ForkOutcome::Deleted { pending_release }) = groups.delete(&stream(of)) {
                    groups.release(*pending_release);
                }
            }
            Event::Begin(fork, source, offset) => {
                let request = ForkRequest {
                    offset: (offset > 0).then(|| Offset(offset - 1)),
                    ..request(&stream(source))
                };
                attempts.extend(Attempt::begin(&groups, &name(&stream(fork)), &request, "x"));
            }
            Event::Step(which) if !attempts.is_empty() => {
                let which = which % attempts.len();
                if attempts[which].step(&mut groups).is_some() {
                    attempts.remove(which);
                }
            }
            Event::Abandon(which) if !attempts.is_empty() => drop(attempts.remove(which % attempts.len())),
            Event::Repeat(which) if !groups.commands.is_empty() => {
                let again = groups.commands[which % groups.commands.len()].clone();
                if matches!(again.op, Op::Fork(_)) {
                    groups.apply(again);
                }
            }
            Event::CleanUp => groups.clean_up(),
            Event::Expire(of, late) => {
                let now_ms = 1_000 + late * 3_000;
                groups.apply(on(&stream(of), Op::Expire).at(now_ms));
            }
            Event::Trim(of) => {
                let of = name(&stream(of));
                if let Some(StreamRow { incarnation, .. }) = groups.row(&of).cloned() {
                    let below = Offset(2);
                    groups.apply(Command {
                        stream: of,
                        ..command(Op::Trim(Trim { incarnation, below }))
                    });
                }
            }
            Event::Narrow(of) => groups.narrow(&name(&stream(of))),
            Event::Step(_) | Event::Abandon(_) | Event::Repeat(_) => {}
        }
    }
    groups
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn nothing_leaks_and_every_fork_has_its_source(
        events in prop::collection::vec(any_event(), 0..120),
    ) {
        let mut groups = run(events);
        groups.clean_up();
        groups.check_nothing_leaks();
        for number in 0..4 {
            groups.text(&name(&format!("s{number}")));
        }
    }
}
