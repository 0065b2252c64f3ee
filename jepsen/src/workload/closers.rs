//! Appends that race with closes. A client that finds a stream closed goes on to the next one.

use std::sync::Arc;

use rand::RngExt;

use super::ClientTask;
use crate::history::{Append, Ending, Refusal};

/// The same append, which also closes the stream.
fn closing(append: Append) -> Append {
    Append { close: true, ..append }
}

pub(super) async fn run(mut task: ClientTask) {
    let producer = format!("closer-{}", task.client.id);
    let mut number = 0;
    // The next sequence number on the present stream.
    let mut seq = 0;
    while task.next_turn().await {
        let stream: Arc<str> = format!("{}{number}", task.state.family("closing-")).into();
        let ending = match task.rng.random_range(0..16) {
            0 => task.append(&stream, closing(Append::default())).await,
            1 => {
                let last = closing(task.new_append(&stream));
                task.append(&stream, last).await
            }
            2 => {
                let last = closing(task.new_producer_append(&stream, producer.clone(), 0, seq));
                let ending = task.append(&stream, last.clone()).await;
                // The same append closes once, however often it is sent.
                if matches!(ending, Ending::Unknown(_)) {
                    task.node = task.random_node();
                    task.append(&stream, last).await
                } else {
                    ending
                }
            }
            3..6 => {
                let append = task.new_producer_append(&stream, producer.clone(), 0, seq);
                let ending = task.append(&stream, append).await;
                if !matches!(ending, Ending::Refused(_)) {
                    // If the outcome is unknown this may leave a gap. The server refuses it then, and the stream is closed soon.
                    seq += 1;
                }
                ending
            }
            6..9 => task.client.head(task.node, &stream).await,
            9..11 => {
                let mut cursor = task.client.from_the_beginning();
                task.client.read_to_tail(task.node, &stream, &mut cursor, false).await
            }
            _ => task.append_new(&stream).await,
        };
        match ending {
            Ending::Refused(Refusal::Closed { .. }) => (number, seq) = (number + 1, 0),
            Ending::Refused(Refusal::NotFound) => {
                task.create_new(&stream).await;
            }
            _ => {}
        }
    }
}
