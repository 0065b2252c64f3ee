//! Snapshots, bootstrap and trimming: the effect of each request, and its response. Both forms of the routes behave alike.

use std::sync::Arc;

use super::expected::{Expected, differs, first, precondition_failed};
use super::stream::Stream;
use super::{Exchange, Kind, Mismatch};
use crate::history::OwnReply;
use crate::history::Policy;

/// The content type of a snapshot that is published without one, and of the empty part that replaces a missing snapshot.
const BLOB_TYPE: &str = "application/octet-stream";

impl Stream {
    pub(super) fn publish(&mut self, at: u64, blob: &[u8], exchange: Exchange<'_>) -> Expected {
        let Exchange {
            name,
            call,
            known,
            moment,
            ..
        } = exchange;
        let refused = |status, code| Expected::refused(status, code);
        let content_type = call.options.blob_type.as_deref().unwrap_or(BLOB_TYPE);
        let is_own = |etag: &String| etag == "*" || known.tagged(name, etag).iter().any(|it| it.is_of(self));
        match &self.snapshot {
            _ if at > self.tail => return Expected::at(409, self).with_code("snapshot_beyond_tail"),
            _ if at < self.earliest => return refused(410, "offset_trimmed"),
            Some((newest, _)) if at < *newest => return refused(409, "snapshot_older"),
            _ if self.splits_a_message(at) => return refused(400, "bad_offset"),
            _ if !call.if_match.iter().all(is_own) => return precondition_failed(self),
            Some((newest, known)) if at == *newest && (**known != blob || self.snapshot_type != content_type) => {
                return refused(409, "snapshot_exists");
            }
            Some((newest, _)) if at == *newest => return refused(204, ""),
            _ => {}
        }
        self.snapshot = Some((at, Arc::new(blob.to_vec())));
        self.snapshot_type = content_type.into();
        // With `http.on_snapshot`, the data before it is trimmed.
        self.may_begin_at.push(at);
        self.records_snapshot |= exchange.reply.is_some();
        self.had_snapshot = true;
        self.covered = self.covered.max(at);
        self.renew(moment.span);
        refused(204, "")
    }

    pub(super) fn fetch(&self, at: u64, reply: Option<&OwnReply>) -> Expected {
        match &self.snapshot {
            Some((newest, blob)) if *newest == at => {
                let is_same = reply.is_none_or(|reply| reply.body == **blob);
                let objection = (!is_same).then_some(Mismatch::SnapshotContent);
                Expected::refused(200, "").objecting(objection)
            }
            _ => Expected::refused(404, "snapshot_not_found"),
        }
    }

    pub(super) fn trim(&mut self, at: u64, reply: Option<&OwnReply>) -> Expected {
        let is_covered = self.snapshot.as_ref().is_some_and(|(newest, _)| at <= *newest);
        match (self.splits_a_message(at), is_covered) {
            (true, true) => return Expected::refused(400, "bad_offset"),
            (true, false) => return Expected::refused(400, "bad_offset").or_codes(&["no_snapshot"]),
            (false, false) => return Expected::refused(409, "no_snapshot"),
            (false, true) => {}
        }
        self.forget(at);
        let earliest = self.earliest;
        let is_same = reply.is_none_or(|reply| reply.earliest == Some(earliest));
        let objection = (!is_same).then_some(Mismatch::EarliestOffset(earliest));
        Expected::refused(204, "").objecting(objection)
    }

    pub(super) fn delete_snapshot(&self, at: u64) -> Expected {
        match &self.snapshot {
            Some((newest, _)) if *newest == at => Expected::refused(409, "snapshot_is_newest"),
            _ => Expected::refused(404, "snapshot_not_found"),
        }
    }

    /// The rejection after retention has deleted the snapshot. It is optional if the publication was indeterminate,
    /// and for a fork, whose source may publish one at any time.
    fn lost_snapshot(&self, reply: &OwnReply) -> Option<Expected> {
        self.lost_beginning(reply).filter(|_| self.snapshot.is_none())
    }

    /// The rejection of a read from the beginning, which would omit what a snapshot has replaced.
    pub(super) fn lost_beginning(&self, reply: &OwnReply) -> Option<Expected> {
        let may_be_trimmed =
            self.earliest > 0 || self.may_begin_at.iter().any(|at| *at > 0) || self.keeps != Policy::default();
        let may_be_incomplete = self.had_snapshot || (self.base.is_some() && may_be_trimmed);
        let is_incomplete = match self.snapshot {
            Some(_) => self.earliest > 0,
            None => self.records_snapshot || may_be_incomplete && reply.status == 410,
        };
        is_incomplete.then(|| Expected::refused(410, "offset_trimmed"))
    }

    /// The response to `offset=snapshot`; `None` if it reads from the beginning.
    pub(super) fn read_snapshot(&self, reply: &OwnReply) -> Option<Expected> {
        let Some((at, blob)) = &self.snapshot else {
            return self.lost_snapshot(reply);
        };
        let objection = first([
            (reply.body != **blob, Mismatch::SnapshotContent),
            (reply.up_to_date, Mismatch::UpToDate),
            (
                reply.closed && !(self.closed && *at == self.tail),
                Mismatch::Closed(false),
            ),
            (!reply.details.no_store, Mismatch::Storable),
        ]);
        Some(Expected {
            status: 200,
            next: Some(*at),
            objection,
            ..Expected::default()
        })
    }

    pub(super) fn bootstrap(&self, Exchange { reply, moment, .. }: Exchange<'_>) -> Expected {
        let Some(reply) = reply else { return Expected::default() };
        let newest = self.snapshot.as_ref().map(|(at, _)| *at);
        if let Some(rejection) = self.lost_snapshot(reply) {
            return rejection;
        }
        let content_type = reply.content_type.as_deref().unwrap_or_default();
        let boundary = content_type
            .strip_prefix("multipart/mixed; boundary=")
            .unwrap_or_default();
        // The response does not say where it starts.
        let starts = match newest {
            Some(at) => vec![at],
            None => self.possible_beginnings(moment.span.ended_ns, moment.clocks),
        };
        let differences = starts
            .into_iter()
            .map(|start| differs(&reply.body, &self.multipart(start, boundary)));
        let objection = first([
            (reply.snapshot != newest, Mismatch::SnapshotOffset(newest)),
            (!reply.up_to_date, Mismatch::UpToDate),
        ]);
        let difference = differences
            .collect::<Option<Vec<_>>>()
            .and_then(|all| all.into_iter().next());
        Expected::at(200, self).objecting(objection.or(difference))
    }

    /// The snapshot, and a part for each record from `start` on.
    fn multipart(&self, start: u64, boundary: &str) -> Vec<u8> {
        let mut body = Vec::new();
        let mut add = |content_type: &str, content: &[u8]| {
            let head = format!("--{boundary}\r\nContent-Type: {content_type}\r\n\r\n");
            body.extend([head.as_bytes(), content, b"\r\n"].concat());
        };
        match &self.snapshot {
            Some((_, blob)) => add(&self.snapshot_type, blob),
            None => add(BLOB_TYPE, &[]),
        }
        let terminator = u64::from(self.kind() == Kind::Json);
        for record in self.records(start, self.tail) {
            add(&self.content_type, &self.slice(record.start, record.end - terminator));
        }
        body.extend(format!("--{boundary}--\r\n").bytes());
        body
    }
}
