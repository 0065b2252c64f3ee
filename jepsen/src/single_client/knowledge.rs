//! What responses have revealed, in all candidate states alike: the meaning of entity tags, the tokens in use, and the end of the upgrade.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::stream::Stream;
use super::{Mismatch, STABLE_NS, Span};
use crate::client::BEGINNING;
use crate::history::Action;
use crate::history::{OwnCall, OwnReply};

/// What an entity tag stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tagged {
    /// The stream, by the call that created it.
    stream: u32,
    end: u64,
    closed: bool,
    /// Whether the answer reached the tail.
    is_tail: bool,
    has_envelopes: bool,
}

impl Tagged {
    /// Whether it satisfies the condition of a snapshot.
    pub(super) fn is_of(self, stream: &Stream) -> bool {
        self.stream == stream.id && !self.has_envelopes
    }

    /// Whether it satisfies the condition of a write.
    pub(super) fn is_tail_of(self, stream: &Stream) -> bool {
        self == Self {
            stream: stream.id,
            end: stream.tail,
            closed: stream.closed,
            is_tail: true,
            has_envelopes: false,
        }
    }
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Knowledge {
    /// A tag has several meanings if the candidate states differed when a response showed it.
    tags: BTreeMap<Arc<str>, BTreeMap<String, Vec<Tagged>>>,
    /// Each token with its stream, oldest first.
    pub(super) tokens: Vec<(Arc<str>, u64)>,
    /// Since when each name's group certainly records commit times, in nanoseconds of the run.
    history_ns: BTreeMap<Arc<str>, u64>,
    /// Since when the cluster certainly supports transient producers, and the other options of log format 10.
    pub(super) endings_ns: Option<u64>,
}

impl Knowledge {
    /// What a tag may stand for. A client cannot know a tag before a response has shown it, so any other matches nothing.
    pub(super) fn tagged(&self, name: &str, etag: &str) -> &[Tagged] {
        self.tags
            .get(name)
            .and_then(|tags| tags.get(etag))
            .map_or(&[], Vec::as_slice)
    }

    /// Whether every node of a stable cluster has learned of log format 10 by this time.
    pub(super) fn has_endings_everywhere(&self, at_ns: u64) -> bool {
        self.endings_ns.is_some_and(|since_ns| since_ns + STABLE_NS <= at_ns)
    }

    pub(super) fn has_token(&self, token: u64) -> bool {
        self.tokens.iter().any(|(_, known)| *known == token)
    }

    /// Whether an append to this name that begins at `at_ns` certainly gets a commit time.
    pub(super) fn has_history(&self, name: &str, at_ns: u64) -> bool {
        self.history_ns.get(name).is_some_and(|since_ns| *since_ns <= at_ns)
    }

    /// Learns from a valid response. `streams` has the stream in each candidate state.
    pub(super) fn learn(
        &mut self,
        name: &Arc<str>,
        call: &OwnCall,
        reply: &OwnReply,
        streams: &[&Stream],
        span: Span,
    ) -> Result<(), Mismatch> {
        let is_adopted = |token: &u64| streams.iter().any(|stream| stream.token == Some(*token));
        if let Some(token) = reply
            .details
            .token
            .filter(|token| is_adopted(token) && !self.has_token(*token))
        {
            self.tokens.push((name.clone(), token));
        }
        // `since` succeeds only once the group records commit times.
        if let (Action::Read { from, .. }, 200) = (&call.action, reply.status)
            && from == BEGINNING
            && call.options.since_ms.is_some()
        {
            self.history_ns.entry(name.clone()).or_insert(span.ended_ns);
        }
        if call.options.transient && reply.status < 300 {
            self.endings_ns.get_or_insert(span.ended_ns);
        }
        self.learn_tag(name, call, reply, streams)
    }

    fn learn_tag(
        &mut self,
        name: &Arc<str>,
        call: &OwnCall,
        reply: &OwnReply,
        streams: &[&Stream],
    ) -> Result<(), Mismatch> {
        let (Some(etag), Some(next), [_, ..]) = (&reply.etag, reply.next, streams) else {
            return Ok(());
        };
        let meaning = |stream: &&Stream| {
            let (end, closed, is_tail) = match &call.action {
                // The offset is that of the snapshot, and the tag that of the stream.
                Action::Fetch { .. } => (stream.tail, stream.closed, true),
                Action::Read { .. } => (next, reply.closed, next == stream.tail),
                _ => (next, reply.closed, true),
            };
            Tagged {
                stream: stream.id,
                end,
                closed,
                is_tail,
                has_envelopes: call.options.envelope,
            }
        };
        let mut meanings: Vec<Tagged> = streams.iter().map(meaning).collect();
        meanings.dedup();
        let tags = self.tags.entry(name.clone()).or_default();
        let known = tags.entry(etag.clone()).or_insert_with(|| meanings.clone());
        known.retain(|tagged| meanings.contains(tagged));
        match known.is_empty() {
            true => Err(Mismatch::ReusedEtag(etag.clone())),
            false => Ok(()),
        }
    }
}
