//! `create-close-at-most-once`: a create or a close is sent once, while a rival undoes its effect when it appears.
//! If the effect appears again, a repeat by the server has revived a deleted stream, or closed a recreated one.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join;
use http::StatusCode;
use rand::RngExt;

use super::client::{Call, Client};
use super::violation::{AT_MOST_ONCE, CheckError, CheckResult};

impl Client {
    pub(super) async fn race_with_repeats(&mut self, rival: &mut Self) -> CheckResult {
        let (number, epoch) = (self.observations().next_number(), self.epoch());
        let (stream, closes) = (format!("repeats/{number}"), self.rng.random_bool(0.5));
        let call = |method| Call::to(AT_MOST_ONCE, method, &stream);
        let rival_node = rival.any_node();
        let (request, expected) = if closes {
            self.call(rival_node, call("PUT")).await?;
            (call("POST").header("Stream-Closed", "true"), StatusCode::NO_CONTENT)
        } else {
            (call("PUT"), StatusCode::CREATED)
        };
        let request = request.body("application/octet-stream", self.one_of(&["", "data"]).into());
        let has_ended = AtomicBool::new(false);
        let sending = async {
            let reply = self.call_any(request).await;
            has_ended.store(true, Ordering::Relaxed);
            reply
        };
        let (reply, effects) = join(sending, rival.undo_until(rival_node, &has_ended, &stream, closes)).await;
        if self.epoch() != epoch {
            return Err(CheckError::Interrupted("the cluster was rolled back".into()));
        }
        let effects = effects?;
        if effects > 1 {
            let what = if closes { "close" } else { "create" };
            return Err((
                AT_MOST_ONCE,
                format!("{stream}: one {what} took effect {effects} times"),
            )
                .into());
        }
        match reply? {
            reply if reply.status != expected => Err(reply.unexpected()),
            reply if effects == 0 => Err(reply.violation("it was acknowledged, but had no effect").into()),
            _ => Ok(()),
        }
    }

    /// Undoes the effects of a request until it has ended, and counts them.
    async fn undo_until(
        &mut self,
        node: usize,
        has_ended: &AtomicBool,
        stream: &str,
        closes: bool,
    ) -> CheckResult<u32> {
        let mut effects = 0;
        loop {
            self.pause(20..200).await;
            let is_last = has_ended.load(Ordering::Relaxed);
            let head = Call::to(AT_MOST_ONCE, "HEAD", &format!("{stream}?consistency=linearizable"));
            let head = self.call(node, head).await?;
            if head.status == StatusCode::OK && head.header("Stream-Closed").is_some() == closes {
                effects += 1;
                self.call(node, Call::to(AT_MOST_ONCE, "DELETE", stream)).await?;
                if closes && !is_last {
                    self.call(node, Call::to(AT_MOST_ONCE, "PUT", stream)).await?;
                }
            }
            if is_last {
                return Ok(effects);
            }
        }
    }
}
