//! The response that the model predicts for a request.

use super::Mismatch;
use super::stream::Stream;
use crate::history::OwnReply;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Expected {
    pub(super) status: u16,
    /// The status if the server has retried the request internally, where that is possible and makes a difference.
    pub(super) status_after_retry: Option<u16>,
    pub(super) code: &'static str,
    /// The codes of other rejections that apply, where their order is not documented.
    pub(super) other_codes: &'static [&'static str],
    pub(super) next: Option<u64>,
    pub(super) closed: Option<bool>,
    pub(super) producer: Option<(u64, u64)>,
    /// Further headers of a rejection.
    pub(super) numbers: Vec<(&'static str, Option<u64>)>,
    /// What is wrong with the rest of the answer.
    pub(super) objection: Option<Mismatch>,
}

impl Expected {
    pub(super) fn refused(status: u16, code: &'static str) -> Self {
        Self {
            status,
            code,
            ..Self::default()
        }
    }

    /// An answer that says where the stream ends.
    pub(super) fn at(status: u16, stream: &Stream) -> Self {
        Self {
            status,
            next: Some(stream.tail),
            closed: Some(stream.closed),
            ..Self::default()
        }
    }

    pub(super) fn with_code(self, code: &'static str) -> Self {
        Self { code, ..self }
    }

    pub(super) fn with_number(mut self, header: &'static str, value: u64) -> Self {
        self.numbers.push((header, Some(value)));
        self
    }

    pub(super) fn objecting(self, objection: Option<Mismatch>) -> Self {
        Self { objection, ..self }
    }

    pub(super) fn or_codes(self, other_codes: &'static [&'static str]) -> Self {
        Self { other_codes, ..self }
    }

    /// Compares it with the answer that came.
    pub(super) fn check(&self, reply: &OwnReply) -> Result<(), Mismatch> {
        let Self { status, code, .. } = self;
        if self.other_codes.contains(&&*reply.code) {
            return Ok(());
        }
        let is_status = reply.status == *status || Some(reply.status) == self.status_after_retry;
        if !is_status || reply.code != *code {
            return Err(Mismatch::Status { status: *status, code });
        }
        if let Some(next) = self.next
            && reply.next != Some(next)
        {
            return Err(Mismatch::NextOffset(next));
        }
        if let Some(closed) = self.closed
            && reply.closed != closed
        {
            return Err(Mismatch::Closed(closed));
        }
        if let Some((epoch, seq)) = self.producer
            && reply.producer != self.producer
        {
            return Err(Mismatch::Producer { epoch, seq });
        }
        self.objection.clone().map_or(Ok(()), Err)
    }
}

/// The first objection whose condition holds.
pub(super) fn first<const N: usize>(objections: [(bool, Mismatch); N]) -> Option<Mismatch> {
    let found = objections.into_iter().find(|(holds, _)| *holds);
    found.map(|(_, objection)| objection)
}

pub(super) fn differs(got: &[u8], wanted: &[u8]) -> Option<Mismatch> {
    (got != wanted).then(|| {
        let common = got.iter().zip(wanted).take_while(|(one, other)| one == other).count();
        Mismatch::Body {
            at: common,
            got: got.len(),
            expected: wanted.len(),
        }
    })
}

pub(super) fn precondition_failed(stream: &Stream) -> Expected {
    Expected::at(412, stream).with_code("precondition_failed")
}
