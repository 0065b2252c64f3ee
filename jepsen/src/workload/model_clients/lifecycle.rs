//! Random options of writes: claims, keep-alives, discards, close reasons, idle timeouts, transient producers and start offsets.
//!
//! Each is drawn on its own, mostly where it is valid. The model predicts which combinations are rejected.

use super::options::Chooser;
use crate::history::Action;
use crate::history::OwnCall;

/// One of so many writes has an option, although the rest of the request may exclude it.
const STRAY: u32 = 200;

impl Chooser<'_> {
    pub(super) fn extend_write(&mut self, call: &mut OwnCall) {
        let options = &mut call.options;
        let may_create = options.create.is_some() || matches!(call.action, Action::Create(_));
        let (write, may_start) = match &mut call.action {
            Action::Create(new) => (&mut new.write, new.source.is_none()),
            Action::Append(write) => (write, false),
            Action::Delete => {
                options.discard = self.task.one_in(2);
                options.incarnation = (options.discard && !self.task.one_in(20)).then(|| self.token_for(self.name));
                return;
            }
            _ => return,
        };
        options.claim = self.draw(!may_create, 8);
        options.keep_alive = self.draw(!may_create && !options.claim, 15);
        if (options.claim || options.keep_alive) && !self.task.one_in(10) {
            (write.sent, write.stored, write.gzip, write.close) = (Vec::new(), Vec::new(), false, false);
            write.seq = options.claim.then(|| super::stream_seq(self.task, self.stream()));
            write.producer.take_if(|_| options.keep_alive || self.task.one_in(3));
        }
        if self.draw(write.close, 2) {
            options.close_reason = Some(self.pick(&["complete", "failed", "cancelled", "abandoned"]).into());
        }
        options.transient = self.draw(write.producer.is_some(), 3);
        options.retry_age_s = self.draw(options.transient, 4).then(|| self.pick(&[0, 3, u32::MAX]));
        options.idle_s = self.draw(may_create, 5).then(|| self.pick(&[1, 2, 60, 60, 31_536_000]));
        if self.draw(may_start, 8) {
            let earliest = self.stream().map_or(777, |stream| stream.earliest.min(1 << 52));
            options.start = Some(self.pick(&[0, 1, earliest, earliest, 1 << 52]));
        }
        options.snapshot_lost = self.draw(options.start.is_some(), 2);
        options.discard = self.draw(false, 1);
    }

    /// Whether to add an option: to one of so many requests for which it is valid, and rarely to another.
    fn draw(&mut self, is_valid: bool, one_in: u32) -> bool {
        self.task.one_in(if is_valid { one_in } else { STRAY })
    }
}
