//! Error messages for the command line. The server's own hints name HTTP methods and headers; these name commands and
//! flags.

use serde_json::Value;

/// The message for an error of the server, given its code, its message and its other fields.
pub(super) fn message(code: &str, original: String, fields: &Value) -> String {
    let field = |name: &str| match &fields[name] {
        Value::Null => "?".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    if let Some(what) = missing(code) {
        return format!("{what} not found: create it with `holdfast {what} create`");
    }
    match code {
        "bad_bucket" => "invalid bucket name: use 4 to 64 characters from a-z, 0-9, _ and -".into(),
        "method_not_allowed" => "this path is reserved, and cannot name a stream or a bucket: use another name".into(),
        "not_a_stream" => "this path names a bucket: omit the leading slash of the stream name".into(),
        "bucket_exists" => "the bucket already exists: change its retention policy with `holdfast bucket update`".into(),
        "incarnation_mismatch" => "the stream was deleted and created again, or restored: its offsets are no longer valid".into(),
        "bucket_not_empty" => {
            "the bucket is not empty: delete its streams with `holdfast stream rm --prefix BUCKET/`. \
             Expired streams, and deleted streams with forks, count until they are collected"
                .into()
        }
        "stream_exists" => {
            "the stream already exists with a different --content-type, --closed, expiry or retention: inspect it with \
             `holdfast stream info`, or delete it with `holdfast stream rm`"
                .into()
        }
        "content_type_mismatch" => format!("the stream's content type is {}: correct or omit -t", field("expected")),
        "bad_content_type" => "invalid content type: -t takes text, json, bytes, or a media type such as text/csv".into(),
        "bad_offset" => "invalid --offset: use -1, now, or an offset that the server returned".into(),
        "offset_trimmed" if fields["snapshot"].is_string() => {
            "the beginning of this stream is only in its snapshot: read it with --offset snapshot".into()
        }
        "offset_trimmed" => format!("this data was trimmed: continue with --offset {}", field("earliest")),
        "offset_beyond_tail" => format!("--offset is past the end of the stream, which is {}", field("tail")),
        "body_too_large" | "json_message_too_large" => {
            let setting = if code == "body_too_large" { "http.max_body" } else { "http.json_max_message" };
            format!("a message exceeds the server's limit of {} bytes ({setting})", field("max_bytes"))
        }
        "bad_producer" => "invalid --producer or --epoch: the id has 1 to 256 bytes, and the epoch is below 2^53".into(),
        "producer_fenced" => format!("this producer has already written with epoch {}: use a higher --epoch", field("epoch")),
        "producer_seq_conflict" | "producer_seq_not_zero" | "producer_forgotten" => {
            "the stream no longer has this producer's state: check which data is stored, and append the rest with a higher \
             --epoch"
                .into()
        }
        "too_many_producers" => "the stream has too many producers: reuse one with --producer".into(),
        "INVALID_REQUEST" => with_flag(original),
        "bad_header" if original.starts_with("Stream-Mode") => {
            "--mode json needs a content type that ends in +json, such as -t application/ld+json".into()
        }
        "SUBSCRIPTION_ALREADY_EXISTS" => {
            "the subscription already exists with a different configuration: inspect it with `holdfast subscription show`, or \
             delete it with `holdfast subscription delete`"
                .into()
        }
        "outcome_unknown" => "the outcome is unknown: the write may or may not have been applied".into(),
        "bad_query" if original.contains("envelope") => "--timestamps and --offsets need a JSON stream".into(),
        _ => original.replace("consistency=local", "--consistency local"),
    }
}

/// What does not exist, as the name of its command.
pub(super) fn missing(code: &str) -> Option<&'static str> {
    match code {
        "stream_not_found" => Some("stream"),
        "bucket_not_found" => Some("bucket"),
        "SUBSCRIPTION_NOT_FOUND" => Some("subscription"),
        _ => None,
    }
}

/// Replaces the field of a subscription that begins a message with its flag.
fn with_flag(message: String) -> String {
    let (field, rest) = message.split_at(message.find([' ', ':']).unwrap_or(0));
    match field {
        "lease_ttl_ms" => "--lease must be from 1s to 10m".to_owned(),
        "webhook.url" => format!("--webhook{rest}"),
        "concurrency" | "description" | "max_attempts" | "max_streams" | "offset" | "pattern" | "wake_stream" => {
            format!("--{}{rest}", field.replace('_', "-"))
        }
        _ => message,
    }
}

/// The options of a server, and their counterparts for the source of a copy.
pub(super) const SOURCE_OPTIONS: [(&str, &str); 7] = [
    ("--token-file", "--from-token-file"),
    ("--url or HOLDFAST_URL", "--from"),
    ("--url", "--from"),
    ("--ca", "--from-ca"),
    ("--cert", "--from-cert"),
    ("--key", "--from-key"),
    ("HOLDFAST_TOKEN", "HOLDFAST_FROM_TOKEN"),
];
