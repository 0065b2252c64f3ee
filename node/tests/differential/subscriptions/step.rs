//! Steps that concern one subscription, and sequences of them.

use net::rng::RngStream;
use rand::RngExt;
use serde_json::{Value, json};

/// The streams of a sequence, below its prefix.
const STREAMS: [&str; 3] = ["events/a", "events/b", "other/c"];

/// The wake stream of a sequence.
pub(super) const WAKES: &str = "wakes";

/// In a body, `$P` stands for the prefix of the sequence, and `$URL` for the receiver.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    CreateStream(&'static str),
    /// Appends a record, and creates the stream with it if that is necessary.
    Append(&'static str),
    DeleteStream(&'static str),
    Put(Value),
    Get,
    Delete,
    Link(&'static str),
    Unlink(&'static str),
    Claim(&'static str),
    /// POST to `ack`, `callback` or `release`.
    Report {
        route: &'static str,
        token: Token,
        acks: Acks,
        done: bool,
    },
    /// Waits for the first wake event.
    AwaitWakeEvent,
    /// Waits for a webhook request, and responds with this body.
    AwaitWebhook(&'static str),
    /// A method, a path below `__ds/` in which `$ID` is the subscription, and a body.
    Raw(&'static str, &'static str, &'static str),
}

/// The token and the wake that a report names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token {
    Latest,
    Previous,
    Malformed,
    Missing,
}

/// What a report acknowledges, of the streams that its wake lists as pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Acks {
    Nothing,
    Tails,
    /// The first stream, at its first record: a regression if the cursor is further.
    FirstRecord,
    MinusOne,
    BeyondTail,
    /// A stream that is not subscribed.
    Unsubscribed,
}

/// A random sequence for a pull-wake subscription.
pub(super) fn random_sequence(mut rng: RngStream) -> Vec<Step> {
    let rng = &mut rng;
    let configuration = valid_configuration(rng);
    let mut steps = vec![Step::CreateStream(WAKES)];
    for _ in 0..rng.random_range(0..3) {
        steps.push(Step::Append(pick(rng, &STREAMS)));
    }
    steps.push(Step::Put(configuration.clone()));
    for _ in 0..30 {
        let stream = pick(rng, &STREAMS);
        steps.push(match rng.random_range(0..100) {
            0..28 => Step::Append(stream),
            28..48 => Step::Claim(pick(rng, &["one", "two"])),
            48..76 => random_report(rng),
            76..78 => Step::CreateStream(stream),
            78..81 => Step::DeleteStream(stream),
            81..85 => Step::Link(stream),
            85..88 => Step::Unlink(stream),
            88..90 => Step::Delete,
            90..96 => Step::Put(configuration.clone()),
            _ => Step::Put(valid_configuration(rng)),
        });
    }
    steps
}

/// Sequences for what random ones can't compare: invalid requests, and wakes that arrive asynchronously.
pub(super) fn directed_sequences(has_webhooks: bool) -> Vec<Vec<Step>> {
    let pull = json!({ "type": "pull-wake", "pattern": "$P/events/*", "wake_stream": "$P/wakes" });
    let with = |key: &str, value: Value| {
        let mut body = pull.clone();
        body[key] = value;
        Step::Put(body)
    };
    let to_webhook = |url: &str| Step::Put(json!({ "type": "webhook", "pattern": "$P/**", "webhook": { "url": url } }));
    let subscribe = [Step::CreateStream(WAKES), Step::Put(pull.clone())];
    let singles = [
        with("type", json!("push")),
        with("type", json!("webhook")),
        with("pattern", Value::Null),
        with("wake_stream", Value::Null),
        with("streams", json!([1])),
        with("streams", json!(["$P/wakes"])),
        with("lease_ttl_ms", json!(999)),
        with("lease_ttl_ms", json!(600_001)),
        with("lease_ttl_ms", json!(1000.5)),
        with("lease_ttl_ms", json!("1000")),
        with("description", json!(7)),
        with("unknown", json!(true)),
        to_webhook("nonsense"),
        to_webhook("ftp://127.0.0.1/"),
        Step::Raw("PUT", "subscriptions/$ID", "{"),
        Step::Raw("PUT", "subscriptions/$ID", "[]"),
        Step::Raw("GET", "nothing", ""),
        Step::Raw("GET", "jwks.json", ""),
        Step::Raw("POST", "jwks.json", ""),
    ];
    let after_creation = [
        Step::Raw("POST", "subscriptions/$ID", "{}"),
        Step::Raw("POST", "subscriptions/$ID/nothing", "{}"),
        Step::Raw("POST", "subscriptions/$ID/claim", "{}"),
        Step::Raw("POST", "subscriptions/$ID/claim", r#"{"worker":""}"#),
        Step::Raw("POST", "subscriptions/$ID/streams", "{}"),
        Step::Raw("POST", "subscriptions/$ID/streams", r#"{"streams":[""]}"#),
        Step::Raw("GET", "subscriptions/$ID/streams", ""),
    ];
    let append = Step::Append(STREAMS[0]);
    let finish = |route| Step::Report {
        route,
        token: Token::Latest,
        acks: Acks::Tails,
        done: true,
    };
    let mut sequences: Vec<Vec<Step>> = singles.into_iter().map(|step| vec![step]).collect();
    let subscribed = |steps: &[Step]| [&subscribe[..], steps].concat();
    sequences.push(subscribed(&after_creation));
    sequences.push(subscribed(&[append.clone(), Step::AwaitWakeEvent]));
    sequences.push(subscribed(&[append.clone(), Step::Claim("one"), finish("callback")]));
    if has_webhooks {
        sequences.push(vec![
            to_webhook("$URL"),
            to_webhook("$URL"),
            Step::Claim("one"),
            append.clone(),
            Step::AwaitWebhook("{}"),
            finish("ack"),
            finish("release"),
            finish("callback"),
            finish("callback"),
            append,
            Step::AwaitWebhook(r#"{"done":true}"#),
            finish("callback"),
        ]);
    }
    sequences
}

fn valid_configuration(rng: &mut RngStream) -> Value {
    let mut body = pick(
        rng,
        &[
            json!({ "pattern": "$P/events/*" }),
            json!({ "pattern": "$P/**/b", "description": "text" }),
            json!({ "pattern": "$P/*/*", "streams": ["$P/events/a"] }),
            json!({ "streams": ["$P/events/a", "$P/other/c"], "lease_ttl_ms": 600_000 }),
            json!({ "streams": ["$P/other/c", "$P/events/a", "$P/other/c"], "lease_ttl_ms": 600_000 }),
        ],
    );
    body["type"] = json!("pull-wake");
    body["wake_stream"] = json!("$P/wakes");
    body
}

fn random_report(rng: &mut RngStream) -> Step {
    let token = match rng.random_range(0..4) {
        0 => pick(
            rng,
            &[Token::Previous, Token::Previous, Token::Malformed, Token::Missing],
        ),
        _ => Token::Latest,
    };
    let unusual = [
        Acks::Nothing,
        Acks::FirstRecord,
        Acks::MinusOne,
        Acks::BeyondTail,
        Acks::Unsubscribed,
    ];
    let acks = match rng.random_bool(0.5) {
        true => Acks::Tails,
        false => pick(rng, &unusual),
    };
    Step::Report {
        route: pick(rng, &["ack", "ack", "ack", "release"]),
        token,
        acks,
        done: rng.random_bool(0.7),
    }
}

fn pick<T: Clone>(rng: &mut RngStream, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())].clone()
}
