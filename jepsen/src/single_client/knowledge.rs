//! What responses have revealed, in all candidate states alike: the meaning of entity tags, and the tokens in use.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Mismatch;
use super::stream::Stream;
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
}

impl Knowledge {
    /// What a tag may stand for. A client cannot know a tag before a response has shown it, so any other matches nothing.
    pub(super) fn tagged(&self, name: &str, etag: &str) -> &[Tagged] {
        self.tags
            .get(name)
            .and_then(|tags| tags.get(etag))
            .map_or(&[], Vec::as_slice)
    }

    pub(super) fn has_token(&self, token: u64) -> bool {
        self.tokens.iter().any(|(_, known)| *known == token)
    }

    /// Learns from a valid response. `streams` has the stream in each candidate state.
    pub(super) fn learn(
        &mut self,
        name: &Arc<str>,
        call: &OwnCall,
        reply: &OwnReply,
        streams: &[&Stream],
    ) -> Result<(), Mismatch> {
        let is_adopted = |token: &u64| streams.iter().any(|stream| stream.token == Some(*token));
        if let Some(token) = reply
            .details
            .token
            .filter(|token| is_adopted(token) && !self.has_token(*token))
        {
            self.tokens.push((name.clone(), token));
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
