//! Client of one server for one sequence. It sends steps, and normalises the responses.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use net::{conn::HyperIo, rt, serve::Client};
use node_testkit::server::positions;
use serde_json::{Value, json};

use super::step::{Acks, Step, Token, WAKES};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Every record is the same, so an offset stands for the same number of records in every stream.
const RECORD: &str = "[1]";

/// The status, and each value of the body by its path, as in `streams/P/events/a/acked_offset`.
pub(super) type Answer = BTreeMap<String, String>;

pub(super) struct Remote<'a> {
    client: &'a Client,
    origin: &'a str,
    /// The id of the subscription, and the first segment of each stream.
    prefix: &'a str,
    receiver: rt::TcpListener,
    url: String,
    /// The number of records in each stream.
    lengths: BTreeMap<&'static str, usize>,
    /// The offset after each number of records.
    offsets: BTreeMap<usize, String>,
    /// The claim responses and webhook requests so far.
    wakes: Vec<Value>,
}

impl<'a> Remote<'a> {
    pub(super) async fn new(client: &'a Client, origin: &'a str, prefix: &'a str) -> Result<Self, String> {
        let receiver = rt::TcpListener::bind("127.0.0.1:0").await.map_err(|e| e.to_string())?;
        let url = format!("http://{}/webhook", receiver.local_addr().map_err(|e| e.to_string())?);
        Ok(Self {
            client,
            origin: origin.trim_end_matches('/'),
            prefix,
            receiver,
            url,
            lengths: BTreeMap::new(),
            offsets: BTreeMap::new(),
            wakes: Vec::new(),
        })
    }

    pub(super) async fn send(&mut self, step: &Step) -> Result<Answer, String> {
        let response = match step {
            Step::CreateStream(stream) => self.to_stream("PUT", stream, "").await?,
            Step::Append(stream) => self.append(stream).await?,
            Step::DeleteStream(stream) => {
                self.lengths.remove(stream);
                self.to_stream("DELETE", stream, "").await?
            }
            Step::Put(body) => self.to_subscription("PUT", "", &body.to_string(), None).await?,
            Step::Get => self.to_subscription("GET", "", "", None).await?,
            Step::Delete => self.to_subscription("DELETE", "", "", None).await?,
            Step::Link(stream) => {
                let body = json!({ "streams": [format!("$P/{stream}")] }).to_string();
                self.to_subscription("POST", "/streams", &body, None).await?
            }
            Step::Unlink(stream) => {
                let suffix = format!("/streams/{}/{stream}", self.prefix);
                self.to_subscription("DELETE", &suffix, "", None).await?
            }
            Step::Claim(worker) => {
                let body = json!({ "worker": worker }).to_string();
                self.to_subscription("POST", "/claim", &body, None).await?
            }
            Step::Report {
                route,
                token,
                acks,
                done,
            } => self.report(route, *token, *acks, *done).await?,
            Step::AwaitWakeEvent => within_timeout("wake event", self.first_wake_events()).await?,
            Step::AwaitWebhook(reply) => within_timeout("webhook request", self.webhook(reply)).await?,
            Step::Raw(method, path, body) => {
                let path = format!("__ds/{}", path.replace("$ID", self.prefix));
                self.call(method, &path, body, None).await?
            }
        };
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let mut answer = Answer::from([("status".to_owned(), response.status().as_str().to_owned())]);
        // The other test compares the bodies of stream requests.
        if !matches!(step, Step::CreateStream(_) | Step::Append(_) | Step::DeleteStream(_)) {
            self.flatten("", &body, &mut answer);
        }
        if body.get("wake_id").is_some() {
            self.wakes.push(body);
        }
        Ok(answer)
    }

    async fn append(&mut self, stream: &'static str) -> Result<Response<Bytes>, String> {
        let mut response = self.to_stream("POST", stream, RECORD).await?;
        if response.status() == StatusCode::NOT_FOUND {
            response = self.to_stream("PUT", stream, RECORD).await?;
        }
        let length = self.lengths.entry(stream).or_default();
        *length += 1;
        let offset = response.headers().get("stream-next-offset");
        let offset = offset.and_then(|offset| offset.to_str().ok());
        self.offsets
            .insert(*length, offset.ok_or("an append has no offset")?.to_owned());
        Ok(response)
    }

    async fn report(&self, route: &str, token: Token, acks: Acks, done: bool) -> Result<Response<Bytes>, String> {
        let none = json!({ "wake_id": "w_none", "generation": 1, "token": "none", "streams": [] });
        let wake = self.wakes.iter().rev().nth(usize::from(token == Token::Previous));
        let wake = wake.unwrap_or(&none);
        let listed = wake["streams"].as_array().into_iter().flatten();
        let mut pending: Vec<&Value> = listed.filter(|stream| stream["has_pending"] == true).collect();
        pending.sort_by_key(|stream| stream["path"].as_str());
        let ack = |stream: &Value, offset: &Value| json!({ "stream": stream["path"], "offset": offset });
        let of_first = |offset: Value| pending.iter().take(1).map(|stream| ack(stream, &offset)).collect();
        // The position is the same in every stream, but the token is not.
        let first_record = json!(positions(self.offsets.get(&1).map_or("0", String::as_str)));
        let acks: Vec<Value> = match acks {
            Acks::Nothing => Vec::new(),
            Acks::Tails => pending
                .iter()
                .map(|stream| ack(stream, &stream["tail_offset"]))
                .collect(),
            Acks::FirstRecord => of_first(first_record),
            Acks::MinusOne => of_first(json!("-1")),
            Acks::BeyondTail => of_first(json!("00000009999999999999")),
            Acks::Unsubscribed => vec![json!({ "stream": "nowhere", "offset": first_record })],
        };
        let body = json!({ "wake_id": wake["wake_id"], "generation": wake["generation"], "acks": acks, "done": done });
        let token = match token {
            Token::Latest | Token::Previous => wake["token"].as_str().or(wake["callback_token"].as_str()),
            Token::Malformed => Some("nonsense"),
            Token::Missing => None,
        };
        self.to_subscription("POST", &format!("/{route}"), &body.to_string(), token)
            .await
    }

    async fn first_wake_events(&self) -> Result<Response<Bytes>, String> {
        loop {
            let response = self.to_stream("GET", WAKES, "").await?;
            if response.body().as_ref() != b"[]" {
                return Ok(response);
            }
            rt::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Serves one webhook request, and returns its body.
    async fn webhook(&self, reply: &'static str) -> Result<Response<Bytes>, String> {
        let (socket, _) = self.receiver.accept().await.map_err(|e| e.to_string())?;
        let received = Mutex::new(Bytes::new());
        let service = service_fn(|request: Request<Incoming>| async {
            let body = request.into_body().collect().await?.to_bytes();
            *received.lock().unwrap() = body;
            Ok::<_, hyper::Error>(Response::new(Full::new(Bytes::from_static(reply.as_bytes()))))
        });
        let connection = http1::Builder::new()
            .keep_alive(false)
            .serve_connection(HyperIo::new(socket), service);
        connection.await.map_err(|e| e.to_string())?;
        Ok(Response::new(received.into_inner().unwrap()))
    }

    async fn to_stream(&self, method: &str, stream: &str, body: &str) -> Result<Response<Bytes>, String> {
        self.call(method, &format!("{}/{stream}", self.prefix), body, None)
            .await
    }

    async fn to_subscription(
        &self,
        method: &str,
        suffix: &str,
        body: &str,
        token: Option<&str>,
    ) -> Result<Response<Bytes>, String> {
        let path = format!("__ds/subscriptions/{}{suffix}", self.prefix);
        self.call(method, &path, body, token).await
    }

    async fn call(&self, method: &str, path: &str, body: &str, token: Option<&str>) -> Result<Response<Bytes>, String> {
        let url = format!("{}/v1/stream/{path}", self.origin);
        let mut request = Request::builder().method(method).uri(&url);
        request = request.header("content-type", "application/json");
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let body = body.replace("$P", self.prefix).replace("$URL", &self.url);
        let request = request.body(Full::new(Bytes::from(body))).map_err(|e| e.to_string())?;
        let response = self.client.call(request, TIMEOUT).await;
        response.map_err(|error| format!("{method} {url}: {error}"))
    }

    /// Adds all values within `value`. Streams are keyed by their path, since their order is unspecified.
    fn flatten(&self, path: &str, value: &Value, answer: &mut Answer) {
        match value {
            Value::Null => {}
            Value::Object(fields) => {
                for (key, field) in fields {
                    self.flatten(&format!("{path}/{key}"), field, answer);
                }
            }
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    let key = item["path"].as_str().map(|stream| stream.replace(self.prefix, "P"));
                    self.flatten(&format!("{path}/{}", key.unwrap_or(index.to_string())), item, answer);
                }
            }
            scalar => {
                let key = path.rsplit('/').next().unwrap_or_default();
                answer.insert(path.to_owned(), self.normalise(key, scalar));
            }
        }
    }

    fn normalise(&self, key: &str, value: &Value) -> String {
        let text = value.as_str().map_or(value.to_string(), str::to_owned);
        match key {
            "wake_id" | "token" | "callback_token" | "generation" | "created_at" | "ts" | "kid" | "x" | "message" => {
                if value.is_string() { "a string" } else { "a number" }.to_owned()
            }
            "acked_offset" | "tail_offset" if positions(&text).chars().all(|digit| matches!(digit, '0' | '_')) => {
                "0".to_owned()
            }
            "acked_offset" | "tail_offset" => {
                let text = positions(&text);
                let known = self.offsets.iter().find(|(_, offset)| positions(offset) == text);
                known.map_or(text, |(records, _)| format!("{records} records"))
            }
            _ => text
                .replace(&self.url, "$URL")
                .replace(self.origin, "")
                .replace(self.prefix, "P"),
        }
    }
}

async fn within_timeout<T>(what: &str, future: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let result = rt::timeout(TIMEOUT, future).await;
    result.unwrap_or_else(|_| Err(format!("no {what} arrived")))
}
