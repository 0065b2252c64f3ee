//! A snapshot of all rows that owns its database, so that it can be kept for as long as a transfer takes.
//!
//! A snapshot of RocksDB borrows the database. A suspended future can hold both without `unsafe`: each poll of it performs one scan.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use rocksdb::DB;
use storage::index::{Page, View};

use super::{reads, recent::Recent};

/// A consistent snapshot of all rows: those of RocksDB, and the changes that it has not taken.
pub(crate) struct SnapshotView {
    scanner: Mutex<Pin<Box<dyn Future<Output = ()> + Send>>>,
    exchange: Arc<Mutex<Exchange>>,
    unwritten: Recent,
}

/// The bounds and the limit of a scan.
type Request = (Vec<u8>, Vec<u8>, usize);

/// The arguments of a scan, and its result.
#[derive(Default)]
struct Exchange {
    request: Option<Request>,
    response: Option<io::Result<Page>>,
}

impl SnapshotView {
    /// Takes a snapshot of the database now.
    pub(crate) fn new(db: Arc<DB>, unwritten: Recent) -> Self {
        let exchange = Arc::new(Mutex::new(Exchange::default()));
        let shared = exchange.clone();
        let scanner = async move {
            let snapshot = db.snapshot();
            let scan = |_: &mut Context<'_>| {
                let mut exchange = lock(&shared);
                let request = exchange.request.take();
                let open = |options| snapshot.raw_iterator_opt(options);
                exchange.response = request.map(|(from, to, limit)| reads::scan(open, &from, &to, limit));
                Poll::Pending
            };
            poll_fn(scan).await
        };
        let view = Self {
            scanner: Mutex::new(Box::pin(scanner)),
            exchange,
            unwritten,
        };
        view.poll(None);
        view
    }

    fn poll(&self, request: Option<Request>) -> Option<io::Result<Page>> {
        let mut scanner = lock(&self.scanner);
        lock(&self.exchange).request = request;
        let _pending = scanner.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        lock(&self.exchange).response.take()
    }
}

impl View for SnapshotView {
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        self.unwritten.laid_over(from, to, limit, |from, to, limit| {
            let response = self.poll(Some((from.to_vec(), to.to_vec(), limit)));
            response.expect("each poll with a request yields a response")
        })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
