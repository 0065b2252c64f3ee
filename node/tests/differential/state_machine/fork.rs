//! Forks in the state machine alone: the steps of creating one, and releasing the source when a fork is deleted.

use node::ids::GroupId;
use node::stream::{
    AddReference, CommitFork, Condition, ForkBase, ForkOp, ForkOutcome, ForkRefusal, ForkRequest, Narrow, Offset, Op,
    Outcome, PendingRelease, PrepareFork, ReadPosition, Refusal, Retention, StreamName, Token, is_json,
    same_content_type,
};

use super::{StateMachine, closed, lifetime, messages, name};
use crate::{
    answer::Answer,
    step::{Fork, Step, TokenRef},
};

/// The group of all streams.
const GROUP: GroupId = GroupId(0);

impl StateMachine {
    /// Answers a PUT of a fork; `None` if it is malformed.
    pub(super) fn fork(&mut self, step: &Step, fork: &Fork, if_match: Option<Condition>) -> Option<Answer> {
        let offset = match &fork.at {
            None => None,
            Some(at) => {
                let source = self.streams.entry(fork.from).or_default();
                let text = match at {
                    TokenRef::Literal(text) => text,
                    TokenRef::Answered(ago) => source.offsets.answered(*ago),
                };
                match Offset::parse(text).ok()? {
                    ReadPosition::At(offset) => Some(offset),
                    _ => return None,
                }
            }
        };
        let sub = match step.header("stream-fork-sub-offset") {
            None => 0,
            Some("01") => return None,
            Some(digits) => digits.parse().ok()?,
        };
        if sub > 0 && offset.is_none() {
            return None;
        }
        let own = step.header("stream-ttl").is_some() || step.header("stream-expires-at").is_some();
        let request = ForkRequest {
            source: name(fork.from),
            offset,
            sub,
            content_type: step.header("content-type").map(str::to_owned),
            closed: closed(step),
            if_match,
            lifetime: if own { Some(lifetime(step)?) } else { None },
            retention: Retention::default(),
            retention_default: Retention::default(),
        };
        let mut answer = Answer::default();
        answer.headers.insert("x-content-type-options", "nosniff".to_owned());
        let outcome = match self.create_fork(step, fork.from, request)? {
            Ok(outcome) => outcome,
            Err((status, tail)) => {
                answer.status = status;
                if let Some(tail) = tail {
                    let known = &mut self.streams.entry(fork.from).or_default().offsets;
                    answer
                        .headers
                        .insert("stream-next-offset", known.name(&tail.to_string()));
                }
                return Some(answer);
            }
        };
        if matches!(outcome, Outcome::Created { .. }) {
            let source = self.streams[&fork.from].offsets.clone();
            let known = match &fork.at {
                None => source.up_to(None),
                Some(TokenRef::Answered(ago)) => source.up_to(Some(source.answered(*ago))),
                Some(TokenRef::Literal(_)) => source.up_to(Some("")),
            };
            self.streams.entry(step.stream).or_default().offsets = known;
        }
        Some(
            self.streams
                .entry(step.stream)
                .or_default()
                .answer_write(step, &outcome),
        )
    }

    /// Creates a fork, or returns the status (and the tail, if the answer has it) of a refusal.
    fn create_fork(
        &mut self,
        step: &Step,
        from: usize,
        request: ForkRequest,
    ) -> Option<Result<Outcome, (u16, Option<Offset>)>> {
        if let Some(row) = &self.streams.entry(step.stream).or_default().row {
            return Some(Ok(row
                .match_fork_request(&request, &node::stream::LifecycleOptions::default())
                .unwrap_or_else(Outcome::Refused)));
        }
        if request.if_match.is_some() {
            return Some(Ok(Outcome::Refused(Refusal::IfMatch { position: None })));
        }
        let (fork_offset, offset) = match self.origin(from, &request) {
            Ok(found) => found,
            Err(refused) => return Some(Err(refused)),
        };
        let source = self.streams[&from].row.clone()?;
        let body = match is_json(&source.content_type) && !step.body.is_empty() {
            true => messages(&step.body)?,
            false => step.body.clone(),
        };
        let prepare = ForkOp::Prepare(Box::new(PrepareFork {
            request: request.clone(),
            incarnation: source.incarnation,
        }));
        let Outcome::Fork(ForkOutcome::Prepared { token: index }) = self.step(step.stream, prepare) else {
            panic!("the name is free");
        };
        let token = Token { group: GROUP, index };
        let add_reference = ForkOp::AddReference(Box::new(AddReference {
            token,
            fork: name(step.stream),
            incarnation: source.incarnation,
            offset,
        }));
        let Outcome::Fork(ForkOutcome::ReferenceAdded {
            reference_index,
            earliest,
        }) = self.step(from, add_reference)
        else {
            panic!("the source may be forked there");
        };
        let base = ForkBase {
            source: name(from),
            incarnation: source.incarnation,
            offset,
            fork_offset,
            sub: request.sub,
            token: index,
            reference_index,
            depth: source.depth() + 1,
            has_own_lifetime: request.lifetime.is_some(),
        };
        let commit = CommitFork {
            lifetime: request.lifetime.unwrap_or(source.lifetime),
            request,
            base,
            earliest,
            content_type: source.content_type,
            registry_index: 0,
        };
        self.inherit(step.stream, from, offset);
        let created = self.apply(step.stream, Op::Fork(ForkOp::Commit(Box::new(commit))), body);
        let confirm = ForkOp::Narrow(Box::new(Narrow {
            token,
            incarnation: source.incarnation,
            reference_index,
            needed: (earliest..offset).into(),
        }));
        self.step(from, confirm);
        Some(Ok(created))
    }

    /// The requested fork offset, and with the sub-offset added.
    fn origin(&self, from: usize, request: &ForkRequest) -> Result<(Offset, Offset), (u16, Option<Offset>)> {
        let state = &self.streams.get(&from).ok_or((404, None))?;
        let source = state.row.as_ref().ok_or((404, None))?;
        let differs = |request: &String| !same_content_type(request, &source.content_type);
        if source.is_tombstone || request.content_type.as_ref().is_some_and(differs) {
            return Err((409, None));
        }
        let fork_offset = request.offset.unwrap_or(source.tail);
        source.check_fork_offset(fork_offset).map_err(|refusal| match refusal {
            ForkRefusal::BeyondTail { tail } => (400, Some(tail)),
            ForkRefusal::Trimmed { .. } => (410, None),
            _ => (409, None),
        })?;
        if request.sub == 0 {
            return Ok((fork_offset, fork_offset));
        }
        let append = state
            .ends
            .iter()
            .copied()
            .find(|end| *end > fork_offset.0)
            .ok_or((400, None))?;
        let bytes = &state.bytes[fork_offset.0 as usize..append as usize];
        let len = if is_json(&source.content_type) {
            let ends = (1..).zip(bytes).filter(|(_, byte)| **byte == b'\n');
            ends.map(|(len, _)| len).nth(request.sub as usize - 1)
        } else {
            Some(request.sub).filter(|sub| *sub <= bytes.len() as u64)
        };
        let len = len.ok_or((400, None))?;
        Ok((fork_offset, Offset(fork_offset.0 + len)))
    }

    /// Copies the bytes of the source up to the fork offset, and the ends of its appends.
    fn inherit(&mut self, fork: usize, source: usize, offset: Offset) {
        let source = &self.streams[&source];
        let bytes = source.bytes[..offset.0 as usize].to_vec();
        let ends = source.ends.iter().copied().filter(|end| *end < offset.0);
        let ends = ends.chain((offset.0 > 0).then_some(offset.0)).collect();
        let state = self.streams.entry(fork).or_default();
        (state.bytes, state.ends) = (bytes, ends);
    }

    /// Releases the source of a deleted fork, and the sources that are deleted by that.
    pub(super) fn release_sources(&mut self, outcome: Outcome) -> Outcome {
        let Outcome::Fork(ForkOutcome::Deleted { pending_release }) = outcome else {
            return outcome;
        };
        let mut next = Some(pending_release);
        while let Some(pending_release) = next.take() {
            let PendingRelease { token: index, intent } = *pending_release;
            let release = ForkOp::Release {
                token: Token { group: GROUP, index },
                incarnation: intent.incarnation,
            };
            let Outcome::Fork(ForkOutcome::Released { pending_release }) = self.step(number(&intent.source), release)
            else {
                panic!("a reference can always be released");
            };
            next = pending_release;
            self.step(number(&intent.fork), ForkOp::Finish { token: index });
        }
        Outcome::Deleted
    }

    fn step(&mut self, stream: usize, op: ForkOp) -> Outcome {
        self.apply(stream, Op::Fork(op), String::new())
    }
}

/// The number of a stream.
fn number(stream: &StreamName) -> usize {
    (0..crate::step::STREAMS)
        .find(|number| name(*number) == *stream)
        .expect("a stream of the sequence")
}
