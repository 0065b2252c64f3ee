//! An undo leaves the streams of other writers alone, whenever they arrive.

use std::{cell::Cell, rc::Rc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join;
use http::{Response, request::Builder};
use net::{clock::Clock, rt};
use net_testkit::TestClock;
use node::copy_api::Page;
use node_testkit::server::{Server, header};
use node_transfer::{
    Failure, Remote, Transfer, Transport,
    archive::Archive,
    backup::{Moment, Undo},
};

use super::{
    fixture::Deployment,
    operations::{open_backup, write_archive},
};
use crate::client::{Notices, call, observed, remote, send, transport};

const TEXT: &str = "content-type=text/plain";
const CLAIM: &str = "stream-claim=true stream-seq=1";

/// The deleted stream `old`: `<start>`, and then so many bytes. Its writer had the numbers that a new one has too.
async fn with_deleted(len: usize, test: impl AsyncFnOnce(&Rc<Server>, &Undo)) {
    let cluster = Deployment::start(1).await;
    let (server, since) = (&cluster.server, Moment::DeletedSince(TestClock.now_ms()));
    call(server, &format!("PUT old {TEXT}"), "").await;
    for (seq, body) in ["<start>", &"x".repeat(len / 2), &"y".repeat(len / 2)]
        .iter()
        .enumerate()
    {
        let numbers = format!("stream-seq=1.{seq} producer-id=p producer-epoch=0 producer-seq={seq}");
        call(server, &format!("POST old {TEXT} {numbers}"), body).await;
    }
    call(server, "DELETE old", "").await;
    rt::sleep(Duration::from_millis(10)).await;
    let undo = open_backup(&cluster, &observed("old").0, since, Some(&remote(server))).await;
    let server = Rc::new(cluster.server);
    test(&server, &undo).await;
    undo.shutdown().await;
    server.node.shutdown(Duration::ZERO).await;
}

fn renamed(name: &str) -> (Transfer, Rc<Notices>) {
    let (mut transfer, notices) = observed("old");
    transfer.renamed = transfer.selection.renamed(Some(name)).unwrap();
    (transfer, notices)
}

async fn extract(undo: &Undo, name: &str, to: &Remote) -> Result<(), Failure> {
    let (transfer, _) = renamed(name);
    Box::pin(transfer.import(undo.source(&transfer)?, to)).await
}

async fn page(server: &Server, name: &str) -> Page {
    let response = send(server, &format!("GET /v1/copy/{name}?producers=&max_bytes=0"), "").await;
    Page::decode(response.body()).unwrap().0
}

/// Creates and claims a stream. Returns the offset from which its writer continues, if the claim succeeds.
async fn claim(server: &Server, name: &str) -> Option<u64> {
    send(server, &format!("PUT {name} {TEXT}"), "").await;
    let response = send(server, &format!("POST {name} {CLAIM}"), "").await;
    let offset = || header(response.headers(), "stream-next-offset").parse().unwrap();
    response.status().is_success().then(offset)
}

#[test]
fn a_name_is_in_use_once_another_writer_has_claimed_it_or_written_to_it() {
    net_testkit::run(Box::pin(with_deleted(2, async |server, undo| {
        let (export, _) = observed("old");
        let file = write_archive(&export, undo.source(&export).unwrap()).await;
        let producer = "producer-id=p producer-epoch=0 producer-seq=0";
        let table = [
            ("claimed", CLAIM, ""),
            ("claimed-by-a-producer", &format!("{CLAIM} {producer}"), ""),
            ("produced", producer, "<start>"),
            ("appended", "prefer=none", "<start>"),
            ("equal", "prefer=none", "<start>xy"),
            ("longer", "prefer=none", "<start>xyz"),
        ];
        for (name, headers, body) in table {
            call(server, &format!("PUT {name} {TEXT}"), "").await;
            call(server, &format!("POST {name} {TEXT} {headers}"), body).await;
            let (before, to, (transfer, notices)) = (page(server, name).await, remote(server), renamed(name));
            let undone = Box::pin(transfer.import(undo.source(&transfer).unwrap(), &to)).await;
            assert!(undone.is_err() && notices.0.borrow().contains("in use"), "{name}");
            // An import accepts any stream that has its data.
            let (transfer, _) = renamed(name);
            let imported = Box::pin(transfer.import(Archive::from_bytes(file.clone()).unwrap(), &to)).await;
            assert_eq!(imported.is_ok(), body.contains("xy"), "{name}");
            assert_eq!(page(server, name).await, before, "{name}");
        }
        call(server, &format!("PUT blank {TEXT}"), "").await;
        extract(undo, "blank", &remote(server)).await.unwrap();
        // Its writers continue, which a repetition accepts.
        call(server, "POST blank stream-claim=true stream-seq=2", "").await;
        extract(undo, "blank", &remote(server)).await.unwrap();
        call(server, &format!("POST blank {TEXT} stream-seq=2.0"), "z").await;
        extract(undo, "blank", &remote(server)).await.unwrap();
        assert_eq!(call(server, "GET blank", "").await, "<start>xyz");
    })));
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Claim,
    /// The claim is in flight together with the request.
    ConcurrentClaim,
    Interruption,
    InterruptionAndClaim,
}

/// Makes an event happen at one request of a command.
struct Disturbed {
    server: Rc<Server>,
    name: String,
    event: Event,
    /// Otherwise it presents the access token as one without `operate`.
    has_history: bool,
    /// The requests before the event.
    left: Rc<Cell<i32>>,
    claimed_at: Rc<Cell<Option<u64>>>,
    url: String,
}

#[async_trait(?Send)]
impl Transport for Disturbed {
    fn url(&self) -> &str {
        &self.url
    }

    async fn send(&self, request: Builder, body: Bytes, timeout: Duration) -> Result<Response<Bytes>, Failure> {
        let (left, inner) = (self.left.replace(self.left.get() - 1), transport(&self.server));
        let is_capabilities = request.uri_ref().unwrap().path() == "/v1/copy";
        let sent = inner.send(request, body, timeout);
        let response = match self.event {
            Event::Interruption | Event::InterruptionAndClaim if left <= 0 => {
                return Err(Failure::no_response(true, "interrupted").never_reached());
            }
            Event::Claim if left == 0 => {
                self.claimed_at.set(claim(&self.server, &self.name).await);
                sent.await
            }
            Event::ConcurrentClaim if left == 0 => {
                let line = format!("POST {} {CLAIM}", self.name);
                let (claimed, response) = join(send(&self.server, &line, ""), sent).await;
                let offset = || header(claimed.headers(), "stream-next-offset").parse().unwrap();
                self.claimed_at.set(claimed.status().is_success().then(offset));
                response
            }
            _ => sent.await,
        };
        let deny = |body: Bytes| String::from_utf8_lossy(&body).replace(r#"permitted":true"#, r#"permitted":false"#);
        match is_capabilities && !self.has_history {
            true => Ok(response?.map(|body| deny(body).into())),
            false => response,
        }
    }
}

#[test]
fn no_data_follows_a_claim_and_an_interrupted_undo_is_completed_unless_there_is_one() {
    // It takes several writes.
    const LEN: usize = 2_200_000;
    const TAIL: u64 = LEN as u64 + 7;
    let events = [
        Event::Claim,
        Event::ConcurrentClaim,
        Event::Interruption,
        Event::InterruptionAndClaim,
    ];
    net_testkit::run(Box::pin(with_deleted(LEN, async |server, undo| {
        for (event, has_history) in events.into_iter().flat_map(|event| [(event, true), (event, false)]) {
            let mut has_split = false;
            for at in 0.. {
                let (name, claimed_at) = (format!("{event:?}-{has_history}-{at}"), Rc::default());
                let connect = |left| {
                    let connection = Disturbed {
                        server: server.clone(),
                        name: name.clone(),
                        event,
                        has_history,
                        left,
                        claimed_at: Rc::clone(&claimed_at),
                        url: remote(server).url().to_owned(),
                    };
                    Remote::new(Box::new(connection), Rc::new(Notices::default()))
                };
                let left = Rc::new(Cell::new(at));
                let first = extract(undo, &name, &connect(left.clone())).await;
                if left.get() >= 0 {
                    first.unwrap();
                    break;
                }
                if event == Event::InterruptionAndClaim {
                    claimed_at.set(claim(server, &name).await);
                }
                let second = extract(undo, &name, &connect(Rc::new(Cell::new(i32::MAX)))).await;
                let tail = page(server, &name).await.stream.tail_offset;
                assert_eq!(tail, claimed_at.get().unwrap_or(TAIL), "{name}");
                assert_eq!(second.is_ok(), tail == TAIL, "{name}: {second:?}");
                has_split |= 0 < tail && tail < TAIL;
                call(server, &format!("DELETE {name}"), "").await;
            }
            assert_eq!(
                has_split,
                event != Event::Interruption,
                "{event:?}: a claim between two writes"
            );
        }
    })));
}
