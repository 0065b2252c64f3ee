//! Extracts and imports against a node in virtual time.

mod jobs;
mod streams;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use http::{Response, request::Builder};
use http_body_util::Full;
use net::rt;
use node::backup::restore::{self, Scratch, Target};
use node::config::{ColdBackend, Config};
use node::server::Environment;
use node_testkit::server::{Server, environment, single_node, within};
use node_testkit::three_nodes::until_status;
use node_transfer::archive::{Archive, ArchiveWriter, MemoryArchive};
use node_transfer::backup::{Moment, Undo, UndoRequest};
use node_transfer::{Console, Failure, Notice, Remote, Selection, Transfer, Transport};
use serde_json::{Value, json};

const SUBSCRIPTION: &str = "__ds/subscriptions/billing";

/// A node with a backup, and what the transfers to it have said.
struct Site {
    server: Server,
    url: String,
    config: Config,
    environment: Environment,
    notices: RefCell<String>,
    /// How many more requests of transfers arrive.
    requests_left: Cell<u32>,
    /// Whether their requests for a backup get 503.
    is_backup_failing: Cell<bool>,
    /// If it is set, a worker runs before each of them, and records its jobs here.
    jobs: RefCell<Option<Vec<String>>>,
}

impl Console for Site {
    fn notice(&self, notice: Notice<'_>) {
        match notice {
            Notice::Warning(warning) => *self.notices.borrow_mut() += &format!("{warning}\n"),
            Notice::Failed(failure) => *self.notices.borrow_mut() += &format!("{failure}\n"),
            _ => {}
        }
    }
}

struct Connection(Rc<Site>);

#[async_trait(?Send)]
impl Transport for Connection {
    fn url(&self) -> &str {
        &self.0.url
    }

    async fn send(&self, request: Builder, body: Bytes, _: Duration) -> Result<Response<Bytes>, Failure> {
        let site = &self.0;
        let left = site.requests_left.get().checked_sub(1);
        site.requests_left
            .set(left.ok_or_else(|| Failure::no_response(true, "interrupted").never_reached())?);
        if site.is_backup_failing.get() && request.uri_ref().unwrap().path() == "/cluster/backup" {
            let body = br#"{"error":{"code":"cold_unreachable","message":"the backup is failing"}}"#;
            return Err(Failure::response(
                503,
                &http::HeaderMap::new(),
                &Bytes::from_static(body),
            ));
        }
        let has_worker = site.jobs.borrow().is_some();
        if has_worker {
            let jobs = site.work().await;
            site.jobs.borrow_mut().get_or_insert_default().extend(jobs);
        }
        let response = site.server.send(request.body(Full::new(body)).unwrap()).await;
        match response.status().as_u16() {
            200..300 => Ok(response),
            status => Err(Failure::response(status, response.headers(), response.body())),
        }
    }
}

fn with_site(test: impl AsyncFnOnce(&Rc<Site>)) {
    within(async {
        let site = Site::start(Some(Duration::from_secs(3600))).await;
        test(&site).await;
        site.stop().await;
    });
}

fn scratch() -> Scratch {
    let Environment { disk, index, clock, .. } = environment();
    Scratch { disk, index, clock }
}

impl Site {
    async fn start(retention: Option<Duration>) -> Rc<Self> {
        let mut config = single_node();
        config.cold.backend = ColdBackend::S3;
        config.cold.backup_retention = retention;
        config.s3.bucket = Some("bucket".into());
        config.subscriptions.webhook_networks = vec!["127.0.0.0/8".into()];
        Self::start_in(config, environment()).await
    }

    async fn start_in(config: Config, environment: Environment) -> Rc<Self> {
        let server = Server::start(config.clone(), environment.clone()).await;
        until_status(&server, "/readyz/cluster", 200).await;
        let url = format!("http://{}", server.node.address());
        let site = Self {
            server,
            url,
            config,
            environment,
            notices: RefCell::default(),
            requests_left: Cell::new(u32::MAX),
            is_backup_failing: Cell::new(false),
            jobs: RefCell::default(),
        };
        site.http("POST /cluster/backup", "").await;
        Rc::new(site)
    }

    async fn stop(self: Rc<Self>) {
        Rc::into_inner(self).unwrap().server.node.shutdown(Duration::ZERO).await;
    }

    /// Replaces the node by a restore of its backup to a time. Also returns a time just before its start.
    async fn roll_back(self: Rc<Self>, at_ms: u64) -> (Rc<Self>, u64) {
        let (config, cold) = (self.config.clone(), self.environment.cold.clone().unwrap());
        self.script("POST /cluster/backup").await;
        self.stop().await;
        let node = Environment {
            cold: Some(cold.clone()),
            ..environment()
        };
        let target = Target {
            cluster: None,
            at_ms: Some(at_ms),
        };
        let request = restore::Request::new(target, node.clock.now_ms(), scratch);
        Box::pin(restore::prepare(&config, node.disk.clone(), cold, request, &mut ()))
            .await
            .unwrap();
        rt::sleep(Duration::from_millis(10)).await;
        let prepared_ms = node.clock.now_ms() - 4;
        (Self::start_in(config, node).await, prepared_ms)
    }

    /// Sends `METHOD PATH HEADER=VALUE…` with a JSON body. A relative path names a stream.
    async fn call(&self, line: &str, body: &str) -> Response<Bytes> {
        let words: Vec<&str> = line.split(' ').collect();
        let root = if words[1].starts_with('/') { "" } else { "/v1/stream/" };
        let mut headers = vec![("content-type", "application/json")];
        headers.extend(words[2..].iter().filter_map(|header| header.split_once('=')));
        let path = format!("{root}{}", words[1]);
        self.server.call_at(words[0], &path, &headers, body.as_bytes()).await
    }

    /// The same for a request that must succeed. Returns the JSON of its response.
    async fn http(&self, line: &str, body: &str) -> Value {
        let response = self.call(line, body).await;
        assert!(response.status().is_success(), "{line}: {response:?}");
        serde_json::from_slice(response.body()).unwrap_or_default()
    }

    /// Sends `LINE < BODY` requests that are separated by semicolons.
    async fn script(&self, script: &str) {
        for request in script.split("; ") {
            let (line, body) = request.split_once(" < ").unwrap_or((request, ""));
            self.http(line, body).await;
        }
    }

    /// The messages of a stream, or the status of its read.
    async fn read(&self, path: &str) -> Value {
        let response = self.call(&format!("GET {path}?offset=-1"), "").await;
        match response.status().as_u16() {
            200 => serde_json::from_slice(response.body()).unwrap(),
            status => json!(status),
        }
    }

    /// A time between the earlier and the later writes.
    async fn now_ms(&self) -> u64 {
        rt::sleep(Duration::from_millis(10)).await;
        self.environment.clock.now_ms() - 4
    }

    fn remote(self: &Rc<Self>) -> Remote {
        Remote::new(Box::new(Connection(self.clone())), self.clone())
    }

    /// The transfer of `SELECTION` or `SELECTION NEW_NAME`.
    fn transfer(self: &Rc<Self>, selection: &str) -> Transfer {
        let mut words = selection.split(' ');
        let selection = Selection::parse(words.next().unwrap()).unwrap();
        let mut transfer = Transfer::new(selection, self.environment.clock.clone(), self.clone());
        transfer.renamed = transfer.selection.renamed(words.next()).unwrap();
        transfer
    }

    async fn open(&self, transfer: &Transfer, moment: Moment, destination: Option<&Remote>) -> Result<Undo, Failure> {
        let cold = self.environment.cold.clone().unwrap();
        let request = UndoRequest {
            config: &self.config,
            cold,
            cluster: None,
            scratch: &|| Ok(scratch()),
            moment,
            transfer,
            destination,
        };
        Box::pin(Undo::open(request, &mut ())).await
    }

    async fn extract(self: &Rc<Self>, selection: &str, moment: Moment) -> Result<(), Failure> {
        self.notices.take();
        let (transfer, remote) = (self.transfer(selection), self.remote());
        let undo = self.open(&transfer, moment, Some(&remote)).await?;
        let result = Box::pin(transfer.import(undo.source(&transfer)?, &remote)).await;
        undo.shutdown().await;
        result
    }

    #[track_caller]
    fn assert_said(&self, part: &str) {
        assert!(
            self.notices.borrow().contains(part),
            "{part}: {}",
            self.notices.borrow()
        );
    }

    async fn claim(&self) -> Option<Value> {
        let response = self
            .call(&format!("POST {SUBSCRIPTION}/claim"), r#"{"worker":"w"}"#)
            .await;
        (response.status() == 200).then(|| serde_json::from_slice(response.body()).unwrap())
    }

    /// Acknowledges a wake, and returns its jobs as `PATH FROM..TO`.
    async fn finish(&self, wake: &Value) -> Vec<String> {
        let streams = wake["streams"].as_array().unwrap().iter();
        let pending = streams.filter(|stream| stream["has_pending"] == true);
        let ack = |stream: &Value| json!({ "stream": stream["path"], "offset": stream["tail_offset"] });
        let acks: Value = pending.clone().map(ack).collect();
        let body = json!({ "wake_id": wake["wake_id"], "generation": wake["generation"], "acks": acks, "done": true });
        let (path, token) = (
            format!("{SUBSCRIPTION}/ack"),
            format!("Bearer {}", wake["token"].as_str().unwrap()),
        );
        let response = self
            .server
            .call("POST", &path, &[("authorization", &token)], body.to_string().as_bytes())
            .await;
        assert_eq!(response.status(), 200, "{response:?}");
        let job = |stream: &Value| {
            let [from, to] = ["acked_offset", "tail_offset"]
                .map(|key| node::stream::byte_offset(stream[key].as_str().unwrap()).unwrap());
            format!("{} {from}..{to}", stream["path"].as_str().unwrap())
        };
        pending.map(job).collect()
    }

    /// Does all pending jobs, and returns them sorted.
    async fn work(&self) -> Vec<String> {
        let mut jobs = Vec::new();
        while let Some(wake) = self.claim().await {
            jobs.extend(self.finish(&wake).await);
        }
        jobs.sort();
        jobs
    }
}
