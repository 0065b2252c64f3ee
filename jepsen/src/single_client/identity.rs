//! Incarnation tokens and qualified offsets.
//!
//! A token is opaque, so the model adopts the first one that it sees for an incarnation. That token must be new, and every later response
//! must repeat it.

use std::ops::Range;

use super::expected::{Expected, first};
use super::stream::Stream;
use super::{Exchange, Mismatch, World, source};
use crate::history::Action;
use crate::history::extensions::Operation;
use crate::history::{OwnCall, OwnReply};

pub(super) const MISMATCH: &str = "incarnation_mismatch";

const TOKENS: Range<u64> = 1 << 52..1 << 53;

pub(super) fn incarnation_mismatch(Exchange { call, reply, .. }: Exchange<'_>) -> Expected {
    // The response to HEAD has no body, and so no code of its own.
    let code = if call.action == Action::Head {
        "precondition_failed"
    } else {
        MISMATCH
    };
    let is_storable = reply.is_some_and(|reply| !reply.details.no_store);
    Expected::refused(412, code).objecting(is_storable.then_some(Mismatch::Storable))
}

impl Stream {
    /// Whether a request names another incarnation. A client cannot know the token before a response has shown it.
    pub(super) fn rejects(&self, token: Option<u64>) -> bool {
        token.is_some() && token != self.token
    }
}

/// The highest offset in a request.
fn highest_offset(call: &OwnCall) -> u64 {
    let own = match (call.options.operation, &call.action) {
        (Some(Operation::DeleteSnapshot { at }), _) => Some(at),
        (_, Action::Publish { at, .. } | Action::Fetch { at } | Action::Trim { at }) => Some(*at),
        (_, Action::Read { from, .. }) => from.parse().ok(),
        (_, Action::Create(new)) => new.source.as_ref().and_then(|source| source.offset),
        _ => None,
    };
    own.max(call.options.before).unwrap_or(0)
}

impl World {
    /// Whether the offsets of a request are of another stream than this one. A fork accepts those of its sources, as far as it has
    /// their data.
    pub(super) fn rejects_offsets(&self, name: &str, call: &OwnCall) -> bool {
        let (mut stream, offset) = (self.streams.get(name), highest_offset(call));
        // Bounded, because the name of a source may be in use again, even by a fork of its own fork.
        for _ in 0..=self.streams.len() {
            let Some(fork) = stream.filter(|stream| stream.rejects(call.options.qualifier)) else {
                return stream.is_none();
            };
            let Some((source, _)) = fork.base.as_ref().filter(|_| offset <= fork.inherited) else {
                return true;
            };
            stream = self.streams.get(&source.stream);
        }
        true
    }

    /// Checks the token, the mode and the form of offsets in a response, after the request has been executed.
    pub(super) fn identify(&mut self, exchange: Exchange<'_>) -> Option<Mismatch> {
        let Exchange { name, call, known, .. } = exchange;
        let reply = exchange.reply?;
        let details = &reply.details;
        // The rejection of a fork may describe its source. A deleted stream leaves nothing to compare with.
        if source(call).is_some() && reply.status >= 400 || call.action == Action::Delete && reply.status == 204 {
            return None;
        }
        let stream = match self.streams.get_mut(name) {
            Some(stream) if stream.is_deleted => return None,
            Some(stream) => stream,
            None => return details.token.map(|_| Mismatch::Token(None)),
        };
        let Some(token) = details.token else {
            return requires_token(reply, exchange).then_some(Mismatch::NoToken);
        };
        if stream.token.is_none() && (!TOKENS.contains(&token) || known.has_token(token)) {
            return Some(Mismatch::NewToken(token));
        }
        let current = *stream.token.get_or_insert(token);
        let has_mode = matches!(reply.status, 200 | 201)
            && match call.action {
                Action::Create(_) | Action::Head => true,
                Action::Read { .. } => reply.snapshot.is_none() && call.options.operation.is_none(),
                _ => false,
            };
        first([
            (token != current, Mismatch::Token(Some(current))),
            (
                details.qualifiers.iter().any(|it| *it != Some(current)),
                Mismatch::Qualifier(current),
            ),
            (
                has_mode && details.json_mode != stream.json_mode,
                Mismatch::JsonMode(stream.json_mode),
            ),
        ])
    }
}

/// Whether a response about an existing stream must have its token: if it succeeds or has an offset, or rejects another
/// token.
fn requires_token(reply: &OwnReply, Exchange { call, .. }: Exchange<'_>) -> bool {
    let has_offset = !reply.details.qualifiers.is_empty();
    call.options.is_extended && (reply.code == MISMATCH || reply.status < 400 || has_offset)
}
