//! The model of a stream with an idle timeout and a single writer: how and when it may end. Pure.

/// The resolution of the nodes' clocks.
const MILLISECOND_NS: u64 = 1_000_000;

/// What the writer of a stream knows.
#[derive(Clone, Debug, Default)]
pub(super) struct EndingModel {
    pub(super) stream: String,
    /// The number of rollbacks before its creation.
    pub(super) epoch: usize,
    pub(super) timeout_s: u64,
    /// The reason of the close that was sent, whatever its outcome.
    pub(super) requested: Option<&'static str>,
    /// The stream must not be abandoned before this time.
    pub(super) alive_until_ns: u64,
    /// The reason that a response has reported.
    pub(super) ended: Option<String>,
}

impl EndingModel {
    /// Records an acknowledged write, whose first attempt was sent at this time.
    pub(super) fn written(&mut self, sent_ns: u64) {
        let until_ns = sent_ns + (self.timeout_s * 1000 - 1) * MILLISECOND_NS;
        self.alive_until_ns = self.alive_until_ns.max(until_ns);
    }

    /// Records that no node runs. A writer that is not late yet gets a whole timeout after the outage.
    /// By the clocks of the nodes it may be `spread_ns` later.
    pub(super) fn outage(&mut self, now_ns: u64, spread_ns: u64) {
        if now_ns.saturating_add(spread_ns) < self.alive_until_ns {
            self.written(now_ns);
        }
    }

    /// Checks the reason in a response, which is `None` for an open stream. `now_ns` includes the spread of the clocks.
    pub(super) fn observe(&mut self, reason: Option<&str>, now_ns: u64) -> Result<(), String> {
        if self.ended.is_some() && self.ended.as_deref() != reason {
            return Err(format!("the close reason was {:?}, and is now {reason:?}", self.ended));
        }
        self.ended = reason.map(str::to_owned);
        match reason {
            Some("abandoned") if now_ns < self.alive_until_ns => {
                let early_ms = (self.alive_until_ns - now_ns) / MILLISECOND_NS;
                Err(format!("the stream was abandoned at least {early_ms} ms early"))
            }
            None | Some("abandoned") => Ok(()),
            _ if reason == self.requested => Ok(()),
            _ => Err(format!(
                "the close reason is {reason:?}, but the writer sent {:?}",
                self.requested
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_ends_once_as_requested_or_after_its_timeout() {
        let at = |second: u64| second * 1_000_000_000;
        for (outage, reason, second, is_valid) in [
            (0, "failed", 1, true),
            (0, "complete", 9, false),
            (0, "abandoned", 2, false),
            (0, "abandoned", 3, true),
            (2, "abandoned", 4, false),
            (3, "abandoned", 4, true),
        ] {
            let mut model = EndingModel {
                timeout_s: 3,
                requested: Some("failed"),
                ..EndingModel::default()
            };
            model.written(0);
            model.outage(at(outage), 0);
            assert_eq!(model.observe(Some(reason), at(second)).is_ok(), is_valid, "{model:?}");
            assert!(model.observe(None, 0).is_err());
        }
    }
}
