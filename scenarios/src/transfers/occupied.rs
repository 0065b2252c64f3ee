//! Deleted streams whose names other writers take, before or while they are brought back.

use futures_util::future::{join, join_all};
use node_transfer::archive::MemoryArchive;
use sim::actor::Violation;

use super::commands::{Command, UNLIMITED_MS};
use super::round::{KEPT, Round};
use super::{ISOLATION, OCCUPIED};

const TEXT: (&str, &str) = ("content-type", "text/plain");
/// Every writer begins with it, so a new stream is a prefix of the deleted one.
const START: &str = "<start>";

impl Round {
    /// A writer's stream must stay as its last response has shown it.
    pub(super) async fn undo_beside_writers(&self) -> Result<(), Violation> {
        let (client, file) = (&self.client, MemoryArchive::default());
        let paths = KEPT.map(|name| format!("{}/{name}", self.source));
        for path in &paths {
            client.send(&format!("PUT /v1/stream/{path}"), &[TEXT], START).await;
            client.append(path, client.one_in(2)).await;
        }
        while !self.pass(&Command::Export(&file)).await {}
        let undo = self.delete(&paths.each_ref(), None).await?;
        let command = undo.as_ref().map_or(Command::Import(&file), Command::Undo);
        let writers = join_all(paths.iter().map(|path| self.occupy(path)));
        let (tails, _) = join(writers, self.attempt(&command, false, client.draw(0..300))).await;
        self.attempt(&command, false, UNLIMITED_MS).await;
        for (path, tail) in paths.iter().zip(tails).filter(|(_, tail)| tail.is_some()) {
            let state = client.state(path).await;
            if state.as_ref().map(|it| it.tail_offset) != tail {
                let because = format!("{path} had a writer at {tail:?}, and became {state:?}");
                return Err(Violation::new(ISOLATION, because));
            }
            client.context.count(OCCUPIED);
        }
        if let Some(undo) = undo {
            undo.shutdown().await;
        }
        Ok(())
    }

    /// Creates a stream with data, or claims it. Returns its tail if that has succeeded.
    async fn occupy(&self, path: &str) -> Option<u64> {
        let (client, url) = (&self.client, format!("/v1/stream/{path}"));
        client.pause(0..client.one_of(&[1, 20, 100])).await;
        let body = client.one_of(&["", "", START]);
        let mut response = client.send(&format!("PUT {url}"), &[TEXT], body).await;
        if body.is_empty() || response.status() != 201 {
            // Below and above the `Stream-Seq` of the deleted stream.
            let claim = [("stream-claim", "true"), ("stream-seq", client.one_of(&["0", "9"]))];
            response = client.send(&format!("POST {url}"), &claim, "").await;
        }
        let offset = response.headers().get("stream-next-offset")?.to_str().ok()?;
        let tail = offset.split('~').next()?.parse().ok();
        tail.filter(|_| response.status().is_success())
    }
}
