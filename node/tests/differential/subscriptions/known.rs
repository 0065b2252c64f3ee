//! Accepted differences in subscriptions, from which their section of `docs/reference/other-servers.md` is generated.

use std::fmt::Write;

use super::{
    remote::Answer,
    step::{Acks, Step},
};

pub(super) struct KnownDifference {
    pub(super) request: &'static str,
    ours: &'static str,
    theirs: &'static str,
    reason: &'static str,
    /// Whether the servers have different states afterwards, which ends the sequence.
    pub(super) diverges: bool,
    pub(super) explains: fn(&Case<'_>) -> bool,
}

/// A key in which the responses to a step differ.
pub(super) struct Case<'a> {
    pub(super) step: &'a Step,
    pub(super) earlier: &'a [Step],
    pub(super) key: &'a str,
    pub(super) ours: &'a Answer,
    pub(super) theirs: &'a Answer,
}

impl Case<'_> {
    /// Holdfast's and the reference server's value of a key; empty if it is absent.
    fn values(&self, key: &str) -> [&str; 2] {
        [self.ours, self.theirs].map(|answer| answer.get(key).map_or("", String::as_str))
    }

    fn statuses(&self, ours: &str, theirs: &str) -> bool {
        self.key == "status" && self.values("status") == [ours, theirs]
    }

    fn is_only_ours(&self) -> bool {
        !self.theirs.contains_key(self.key)
    }

    /// Whether a report, or the subscription right after it, differs.
    fn is_of_report(&self) -> bool {
        let last = if *self.step == Step::Get {
            self.earlier.last()
        } else {
            Some(self.step)
        };
        matches!(last, Some(Step::Report { .. }))
    }

    /// The values of another field of the stream that the key belongs to.
    fn of_stream(&self, field: &str) -> [&str; 2] {
        let stream = self.key.rsplit_once('/').map_or("", |(stream, _)| stream);
        self.values(&format!("{stream}/{field}"))
    }
}

pub(super) const KNOWN: &[KnownDifference] = &[
    KnownDifference {
        request: "PUT and GET of a subscription",
        ours: "one page of at most 1,000 `streams`, with `has_more` and `next_cursor`",
        theirs: "all streams",
        reason: "a pattern can match millions of streams",
        diverges: false,
        explains: |case| case.key == "/has_more" && case.is_only_ours(),
    },
    KnownDifference {
        request: "a claim or a webhook request",
        ours: "`streams` has the pending and the explicit links, at most 1,000",
        theirs: "also the idle links of a pattern",
        reason: "the size of a wake is bounded; remaining streams are in the next one",
        diverges: false,
        explains: |case| case.of_stream("link_type") == ["", "glob"] && case.of_stream("has_pending") == ["", "false"],
    },
    KnownDifference {
        request: "PUT and GET of a subscription without `fork_start`",
        ours: "`fork_start` is `fork_offset`",
        theirs: "no such field",
        reason: "a fork must not repeat the jobs of its source",
        diverges: false,
        explains: |case| case.key == "/fork_start" && case.is_only_ours(),
    },
    KnownDifference {
        request: "a wake",
        ours: "has `attempt` and `fence`, and `lease_ttl_ms`, `response_acks` and `provisional_results` in a webhook",
        theirs: "no such fields",
        reason: "handlers bound their work",
        diverges: false,
        explains: |case| {
            [
                "/attempt",
                "/fence",
                "/response_acks",
                "/provisional_results",
                "/lease_ttl_ms",
            ]
            .iter()
            .any(|key| case.key.ends_with(key))
                && case.is_only_ours()
        },
    },
    KnownDifference {
        request: "acknowledging the offset `-1` while the cursor is at the beginning",
        ours: "200",
        theirs: "409 `INVALID_OFFSET`",
        reason: "an acknowledgement accepts every offset that a read accepts",
        diverges: true,
        explains: |case| {
            case.statuses("200", "409")
                && matches!(
                    case.step,
                    Step::Report {
                        acks: Acks::MinusOne,
                        ..
                    }
                )
        },
    },
    KnownDifference {
        request: "a wake that ends without moving a cursor",
        ours: "`status` is `failed`; the next wakes are smaller, and repeated failures are delayed",
        theirs: "the same wake follows at once",
        reason: "a consumer that cannot make progress must not spin, or block other streams",
        diverges: true,
        explains: |case| case.key == "/status" && case.values(case.key) == ["failed", "active"] && case.is_of_report(),
    },
    KnownDifference {
        request: "a matching stream that was created after the subscription",
        ours: "`acked_offset` is the offset of its beginning",
        theirs: "`-1`",
        reason: "`acked_offset` is always the offset at which the next read starts",
        diverges: false,
        explains: |case| case.key.ends_with("/acked_offset") && case.values(case.key) == ["0", "-1"],
    },
    KnownDifference {
        request: "GET of a subscription, after a matching stream was created empty",
        ours: "lists the stream",
        theirs: "lists it after its first append",
        reason: "the streams of a pattern come from a listing",
        diverges: false,
        explains: |case| {
            let is_created = |step: &Step| matches!(step, Step::CreateStream(stream) if case.key.contains(stream));
            case.of_stream("link_type") == ["glob", ""]
                && case.of_stream("acked_offset") == ["0", ""]
                && case.earlier.iter().any(is_created)
        },
    },
    KnownDifference {
        request: "DELETE of an explicitly linked stream",
        ours: "the link remains, at the beginning",
        theirs: "the link is removed",
        reason: "appends to a recreated stream must wake the subscription",
        diverges: true,
        explains: |case| {
            matches!(case.earlier.last(), Some(Step::DeleteStream(_)))
                && case.of_stream("link_type") == ["explicit", ""]
                && case.of_stream("acked_offset") == ["0", ""]
        },
    },
    KnownDifference {
        request: "a claim right after appends to several streams",
        ours: "may list only some of them as pending; the others are in the next wake",
        theirs: "lists all",
        reason: "appends reach a subscription asynchronously; only `NO_PENDING_WORK` waits for all of them",
        diverges: true,
        explains: |case| match (case.of_stream("link_type"), case.of_stream("has_pending")) {
            (["", "glob"], ["", "true"]) => true,
            // A wake also lists the explicit streams that it takes for idle.
            (["explicit", "explicit"], ["false", "true"]) => {
                let is_of_tail = matches!(case.key.rsplit('/').next(), Some("has_pending" | "tail_offset"));
                is_of_tail && matches!(case.step, Step::Claim(_))
            }
            _ => false,
        },
    },
    KnownDifference {
        request: "`done` right after an append to a stream that it does not acknowledge",
        ours: "`next_wake` may be `false`, although a wake follows",
        theirs: "`true`",
        reason: "appends reach a subscription asynchronously; `next_wake` is exact for the acknowledged streams",
        diverges: false,
        explains: |case| case.key == "/next_wake" && case.values(case.key) == ["false", "true"],
    },
    KnownDifference {
        request: "an ack for a stream that was deleted or unlinked after the wake began",
        ours: "200; that ack is ignored while the stream is subscribed",
        theirs: "409 `INVALID_OFFSET`, or it moves the cursor of the new link",
        reason: "the offset may belong to another incarnation, whose data the worker has not read",
        diverges: true,
        explains: |case| {
            let is_removal = |step: &Step| matches!(step, Step::DeleteStream(_) | Step::Unlink(_));
            let is_ignored = case.statuses("200", "409")
                || matches!(case.key.rsplit('/').next(), Some("acked_offset" | "next_wake"));
            case.is_of_report() && is_ignored && case.earlier.iter().any(is_removal)
        },
    },
    KnownDifference {
        request: "a token of a deleted subscription whose id was reused",
        ours: "401 `TOKEN_INVALID`",
        theirs: "409 `FENCED`",
        reason: "each subscription has its own token secret",
        diverges: false,
        explains: |case| case.statuses("401", "409") && case.earlier.contains(&Step::Delete),
    },
    KnownDifference {
        request: "`callback` for a pull-wake subscription",
        ours: "400 `INVALID_REQUEST`",
        theirs: "the same as `ack`",
        reason: "each type has its own routes; both servers reject `ack` for a webhook subscription",
        diverges: true,
        explains: |case| case.statuses("400", "200") && matches!(case.step, Step::Report { route: "callback", .. }),
    },
    KnownDifference {
        request: "a subscription to its own wake stream",
        ours: "400 `INVALID_REQUEST`; a pattern ignores wake events",
        theirs: "201",
        reason: "each wake would cause the next",
        diverges: true,
        explains: |case| {
            case.statuses("400", "201")
                && matches!(case.step, Step::Put(body) if body["streams"][0] == body["wake_stream"])
        },
    },
    KnownDifference {
        request: "a `description` that is not a string",
        ours: "400 `INVALID_REQUEST`",
        theirs: "201, without a description",
        reason: "an invalid value is rejected, not dropped",
        diverges: true,
        explains: |case| {
            case.statuses("400", "201") && matches!(case.step, Step::Put(body) if body["description"].is_number())
        },
    },
    KnownDifference {
        request: "a request with status 405, or 409 `ALREADY_CLAIMED`",
        ours: "an error with `code` and `message`",
        theirs: "no JSON body for 405; no `message` for 409",
        reason: "all errors have the same shape",
        diverges: false,
        explains: |case| {
            let is_rejected = case.values("status")[0] == "405" || case.values("/error/code")[1] == "ALREADY_CLAIMED";
            is_rejected && case.is_only_ours() && matches!(case.key, "/error/code" | "/error/message")
        },
    },
];

/// The section of `docs/reference/other-servers.md`.
pub(crate) fn section() -> String {
    let mut section = String::from(HEAD);
    for known in KNOWN {
        let KnownDifference {
            request,
            ours,
            theirs,
            reason,
            ..
        } = known;
        let _ = writeln!(section, "| {request} | {ours} | {theirs} | {reason} |");
    }
    section + TAIL
}

const HEAD: &str = "
### Subscriptions

| request | Holdfast | reference server | reason |
|---|---|---|---|
";

const TAIL: &str = "
These differences depend on time or configuration:

- Holdfast retries a wake event if the wake stream is missing or closed. The reference server drops it.
- Holdfast repeats a wake event until its wake is claimed.
- Holdfast never responds `TOKEN_EXPIRED`. A token is valid until its wake ends, and is `FENCED` afterwards.
- Holdfast sends webhooks to loopback or private addresses only if `subscriptions.webhook_networks` admits them. The reference server always
  admits loopback.
";
