//! `create-close-at-most-once`: a create, a close or a delete is sent once. When its effect appears, a rival changes the
//! stream at random. If the effect appears again, or the response is another, the server has repeated the request.

use std::cell::Cell;

use futures_util::future::join;
use http::StatusCode;
use rand::RngExt;
use sim::actor::Violation;

use self::Write::{Append, Close, Create, CreateOther, Delete};
use super::client::{Call, Client};
use super::violation::{AT_MOST_ONCE, CheckResult};

/// The content type of the stream that a [`Write::Create`] creates.
const ORIGINAL: &str = "application/octet-stream";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Write {
    Create,
    /// A create with another content type.
    CreateOther,
    Append,
    Close,
    Delete,
}

impl Write {
    fn call(self, stream: &str, body: &str) -> Call {
        let call = |method| Call::to(AT_MOST_ONCE, method, stream);
        match self {
            Self::Create => call("PUT").body(ORIGINAL, body.into()),
            Self::CreateOther => call("PUT").body("text/plain", body.into()),
            Self::Append => call("POST").body(ORIGINAL, "more".into()),
            Self::Close => call("POST").header("Stream-Closed", "true").body(ORIGINAL, body.into()),
            Self::Delete => call("DELETE"),
        }
    }

    /// What a rival may do once it sees the effect of this write. None of that has the same effect.
    fn reactions(self) -> &'static [&'static [Self]] {
        match self {
            Close => &[
                &[],
                &[Delete],
                &[Delete, Create],
                &[Delete, Create, Append],
                &[Delete, CreateOther],
            ],
            Delete => &[&[], &[Create], &[Create, Close], &[CreateOther]],
            _ => &[
                &[],
                &[Append],
                &[Close],
                &[Delete],
                &[Append, Delete],
                &[Delete, CreateOther],
            ],
        }
    }
}

impl Client {
    pub(super) async fn race_with_repeats(&mut self, rival: &mut Self) -> CheckResult {
        let (number, epoch) = (self.observations().next_number(), self.epoch());
        let stream = format!("repeats/{number}");
        let write = self.one_of(&[Create, Create, Close, Close, Delete]);
        let expected = if write == Write::Create {
            StatusCode::CREATED
        } else {
            self.call_any(Write::Create.call(&stream, "")).await?;
            StatusCode::NO_CONTENT
        };
        let request = write.call(&stream, self.one_of(&["", "data"]));
        let has_ended = Cell::new(false);
        let sending = async {
            let reply = self.call_any(request).await;
            has_ended.set(true);
            reply
        };
        let (reply, effects) = join(sending, rival.interfere(&has_ended, &stream, write)).await;
        self.stay_in(epoch)?;
        let effects = effects?;
        if effects > 1 {
            let because = format!("{stream}: one {write:?} took effect {effects} times");
            return Err(Violation::new(AT_MOST_ONCE, because).into());
        }
        match reply? {
            reply if reply.status != expected => Err(reply.unexpected()),
            reply if effects == 0 => reply.fail("it was acknowledged, but had no effect"),
            _ => Ok(()),
        }
    }

    /// Reacts to the effects of a write until it has ended, and counts them.
    async fn interfere(&mut self, has_ended: &Cell<bool>, stream: &str, write: Write) -> CheckResult<u32> {
        let (mut effects, mut is_undone, mut node) = (0, true, self.any_node());
        loop {
            self.pause(20..200).await;
            let is_last = has_ended.get();
            let head = Call::to(AT_MOST_ONCE, "HEAD", &format!("{stream}?consistency=linearizable"));
            let head = match self.call(node, head).await {
                // Repeats follow failovers, so the rival must outlast one.
                Err(_) if !is_last => {
                    node = self.any_node();
                    continue;
                }
                head => head?,
            };
            let has_effect = match write {
                Close => head.header("Stream-Closed").is_some(),
                Delete => head.is_missing(),
                _ => head.header("Content-Type") == Some(ORIGINAL),
            };
            effects += u32::from(has_effect && is_undone);
            if is_last {
                return Ok(effects);
            }
            if has_effect {
                let reaction = self.one_of(write.reactions());
                is_undone = reaction.iter().any(|it| matches!(it, Create | CreateOther | Delete));
                // It mostly stays with the node that has just responded.
                if self.rng.random_bool(0.2) {
                    node = self.any_node();
                }
                for step in reaction {
                    self.call(node, step.call(stream, "")).await?;
                }
            }
        }
    }
}
